"""Chooses the etcd releases for a test, from the options and marks of `dcos_etcd.pytest_plugin`."""

import os
from collections.abc import Sequence

from dcos_etcd._base.model import model
from dcos_etcd._servers.binaries import BinariesNotFoundError, EtcdBinaries

ALL = "all"
"""The value of `--etcd-version` for all installed releases."""

LINES = "lines"
"""The value of `--etcd-version` for the newest installed release of each line."""


@model(kw_only=False)
class ReleaseChoice:
    """A release to run a test with, or the reason why there is none.

    Attributes:
        name: The version, for the test id in brackets.
        binaries: The programs of the release; `None` if there is none.
        reason: The reason why there is no release.
        skipped: True if a missing release skips the test. Otherwise the test fails.
    """

    name: str
    binaries: EtcdBinaries | None = None
    reason: str = ""
    skipped: bool = False


@model(kw_only=False)
class Releases:
    """The installed etcd releases, as selected by the options. This is the class of the fixture `etcd_releases`.

    Attributes:
        directories: The values of `--etcd-bin`. If empty, the default places of `EtcdBinaries.find` are searched.
        versions: The values of `--etcd-version`.
    """

    directories: Sequence[str | os.PathLike[str]] = ()
    versions: Sequence[str] = ()

    def find(self, version: str | None = None) -> EtcdBinaries:
        """Return the newest matching release, see `EtcdBinaries.find`.

        Raises:
            BinariesNotFoundError: No release matches.
        """
        return EtcdBinaries.find(version, directories=self.directories)

    def available(self) -> list[EtcdBinaries]:
        """Return all installed releases, newest first."""
        return EtcdBinaries.available(self.directories)

    def choose_for_test(self, wanted_versions: Sequence[str | None] = (None,)) -> list[ReleaseChoice]:
        """Return the releases that a test runs with.

        Args:
            wanted_versions: The versions in the mark of the test. With one version, the test runs once, or with each
                matching release that the options select. With several versions, it runs once with each of them.

        Raises:
            ValueError: A version is not a version, a line or a range.
        """
        if not self.versions:
            return list({choice.name: choice for choice in map(self._find_release, wanted_versions)}.values())
        found = [choice for version in self.versions for choice in self._for_option(version)]
        selected = {choice.name: choice for choice in found}.values()
        if missing := [choice for choice in selected if choice.binaries is None]:
            return missing[:1]
        fitting: dict[str, ReleaseChoice] = {}
        for version in wanted_versions:
            matching = [choice for choice in selected if choice.binaries and choice.binaries.fits(version)]
            fitting.update(
                (choice.name, choice) for choice in (matching if len(wanted_versions) == 1 else matching[:1])
            )
        names = " or ".join(map(str, wanted_versions))
        reason = f"needs etcd {names}, but --etcd-version selects {', '.join(choice.name for choice in selected)}"
        return list(fitting.values()) or [ReleaseChoice(names, reason=reason, skipped=True)]

    def _for_option(self, option_value: str) -> list[ReleaseChoice]:
        if option_value not in (ALL, LINES):
            return [self._find_release(option_value, skip_if_missing=False)]
        releases = self.available()
        if option_value == LINES:
            newest: dict[tuple[int, int], EtcdBinaries] = {}
            for release in releases:
                newest.setdefault(release.line, release)
            releases = list(newest.values())
        return [ReleaseChoice(release.version, release) for release in releases] or [self._find_release(None)]

    def _find_release(self, version: str | None, *, skip_if_missing: bool = True) -> ReleaseChoice:
        try:
            found = self.find(version)
        except BinariesNotFoundError as error:
            # Without any installed etcd, tests fail: skipping them all would make the test run look successful.
            is_skipped = skip_if_missing and version is not None and bool(self.available())
            return ReleaseChoice(version or "none", reason=str(error), skipped=is_skipped)
        return ReleaseChoice(found.version, found)
