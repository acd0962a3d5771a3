"""A plugin for pytest that applies the list of a release's tests which fail with today's package.

Each line of the list has a class, and a file, a test function or one of its cases. `#` begins a comment line.
"""

from pathlib import Path

import pytest

CLASSES = ("wording", "private-name", "corrected-result")
"""The only reasons for which a test of a release may fail."""

NOT_RUN = "not-run"
"""The class of the tests that need machines, or that examine the release's checkout and not the package."""


def read_list(path: Path) -> dict[str, str]:
    """Returns the class of each entry."""
    lines = [line.split(maxsplit=1) for line in path.read_text().splitlines() if line and not line.startswith("#")]
    if unknown := {kind for kind, _ in lines} - {*CLASSES, NOT_RUN}:
        raise pytest.UsageError(f"{path} has the unknown classes {', '.join(sorted(unknown))}")
    return {entry: kind for kind, entry in lines}


def covers(entry: str, node: str) -> bool:
    """Returns whether an entry names a test, or something that contains it."""
    return node == entry or node.startswith((f"{entry}/", f"{entry}::", f"{entry}["))


class ExpectedFailures:
    """Marks the listed tests, and fails the run if none of the tests of an entry has failed."""

    def __init__(self, path: Path) -> None:
        self._path, self._entries = path, read_list(path)
        self._has_failed: dict[str, bool] = {}

    def _find(self, node: str) -> str | None:
        return next((entry for entry in self._entries if covers(entry, node)), None)

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        """Leaves out whole files, which may not even be importable."""
        return self._entries.get(str(collection_path.relative_to(config.rootpath))) == NOT_RUN or None

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Marks or removes single tests."""
        for item in [*items]:
            if entry := self._find(item.nodeid):
                if self._entries[entry] == NOT_RUN:
                    items.remove(item)
                else:
                    item.add_marker(pytest.mark.xfail(reason=self._entries[entry], strict=False))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Notes which entries are needed."""
        if entry := self._find(report.nodeid):
            self._has_failed[entry] = self._has_failed.get(entry, False) or report.skipped

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """An entry that is not needed would hide a later break."""
        unneeded = [entry for entry, has_failed in self._has_failed.items() if not has_failed]
        if unneeded and not hasattr(session.config, "workerinput"):
            print(f"\nthese pass, so remove them from {self._path}:", *unneeded, sep="\n")
            session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds `--expected-failures`."""
    parser.addoption("--expected-failures", type=Path, required=True, help="the list")


def pytest_configure(config: pytest.Config) -> None:
    """Reads the list."""
    config.pluginmanager.register(ExpectedFailures(config.getoption("expected_failures")))
