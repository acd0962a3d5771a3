"""What a run of `copy` has moved."""

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_count, format_size, list_some
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models._problems import WithNamedWarnings
from dcos_etcd.models.problem import Problem


@model
class CopyReport(WithNamedWarnings, ReportDisplay):
    """The files that a copy has got, or would get. The verdict is `ok`.

    Attributes:
        original: The repository that was read.
        path: The copy.
        backups: The names of the new backups, oldest first.
        change_files: The number of new files with recorded changes.
        repaired: The names of the backups and files that have replaced broken ones.
        size: The size of all these in bytes.
        missed: A message for each backup or file that the copy needs, and that the original can't deliver. Also a
            message if the destination is to be pruned, but is not marked as a copy.
        encrypted: True if the newest backup is encrypted.
        follows_original: True if the destination is marked as a copy, and no backup job has written to it since. Only
            then is it pruned.
        duration_seconds: The duration of the transfer.
        dry_run: True if nothing was written.
        problems: The warnings, each with its id.
    """

    original: str
    path: str
    backups: tuple[str, ...]
    change_files: int
    repaired: tuple[str, ...]
    size: int
    missed: tuple[str, ...]
    encrypted: bool
    follows_original: bool
    duration_seconds: float
    dry_run: bool
    problems: tuple[Problem, ...] = ()

    @property
    def ok(self) -> bool:
        """True if nothing was missed."""
        return not self.missed

    def _describe(self) -> list[tuple[str, str]]:
        counts = ((len(self.backups), "backup"), (self.change_files, "change file"))
        moved = " and ".join(format_count(count, noun) for count, noun in counts if count)
        return [
            ("copy", self.path),
            ("to copy" if self.dry_run else "copied", f"{moved}, {format_size(self.size)}" if moved else "nothing new"),
            *([("to repair" if self.dry_run else "repaired", list_some(self.repaired))] if self.repaired else []),
        ]

    def _printable(self) -> PrintableReport:
        pairs = [("original", self.original), *self._describe(), *(("missed", message) for message in self.missed)]
        return PrintableReport("Copy", (FieldList(pairs),), self.warnings)
