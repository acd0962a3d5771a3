"""The result of verifying the backups in a repository."""

from collections import Counter
from collections.abc import Iterator
from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.options import option
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.repository import StoredBackup

_PASSED = {"content": "valid", "hash": "unchanged (hash only)", "nothing": "not checked"}


@model
class VerifiedBackup:
    """The result of `Repository.verify` for one backup.

    Attributes:
        backup: The backup.
        checked: How far it was checked. `content`: as by `dcos_etcd.verify`. `hash`: no private key fits, so the file
            was only compared with the hash that `backup` stored. `nothing`: not even that was possible.
        failure: Why the backup is corrupt or could not be read, or `None`.
        corrupt: True if the failure proves that the file is bad. A file that could not be read may be good.
    """

    backup: StoredBackup
    checked: Literal["content", "hash", "nothing"]
    failure: str | None
    corrupt: bool

    def __fspath__(self) -> str:
        """Return the path or URL of the backup, so that `open`, `verify` and `restore` accept this object."""
        return str(self.backup.path)

    def _describe(self) -> str:
        if self.failure is None:
            return _PASSED[self.checked]
        return "corrupt" if self.corrupt else "failed"


@model
class RepositoryVerification(WithProblems, TabularReport):
    """The result of `Repository.verify`. The verdict is `ok`.

    Attributes:
        backups: The result for each backup. The oldest backup is the first.
        failures: The failures that belong to none of these: missing archives, corrupt change files, and a private key
            that fits no backup.
        problems: What could not be checked or marked, with the reason.
    """

    backups: tuple[VerifiedBackup, ...]
    failures: tuple[str, ...]
    problems: tuple[Problem, ...]

    @property
    def ok(self) -> bool:
        """True if there is no failure, and at least one backup could be checked."""
        has_failure = bool(self.failures) or any(result.failure for result in self.backups)
        return not has_failure and any(result.checked != "nothing" for result in self.backups)

    def __iter__(self) -> Iterator[VerifiedBackup]:
        """Iterate over `backups`, oldest first."""
        return iter(self.backups)

    def _summarize(self) -> str:
        counts = Counter(result._describe() for result in self.backups) + Counter(failed=len(self.failures))
        return ", ".join(f"{count} {outcome}" for outcome, count in counts.items())

    def _printable(self) -> PrintableReport:
        rows = ((result.backup.name, format_size(result.backup.size), result._describe()) for result in self.backups)
        table = ReportTable("backups", ("NAME", "SIZE", "RESULT"), rows, right_aligned=["SIZE"])
        pairs = [(result._describe(), result.failure) for result in self.backups if result.failure]
        pairs += [("failed", failure) for failure in self.failures]
        if any(result.checked == "hash" and not result.failure for result in self.backups):
            pairs.append(("not checked", f"the data inside encrypted backups (needs {option('identity')})"))
        summary = FieldList([*pairs, ("verdict", self._summarize())], highlight="good" if self.ok else "critical")
        return PrintableReport("Verified backups", (table, summary), self.warnings)
