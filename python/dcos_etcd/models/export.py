"""The result of `export`."""

from pathlib import Path

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_bytes
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.restore import LeasedKeys, leased_fields
from dcos_etcd.models.salvage import Salvage


@model
class ExportReport(WithProblems, TabularReport):
    """The result of an export, or the plan if `dry_run` was set.

    Attributes:
        path: The new file.
        source: The snapshot, or the repository if recorded changes were added to a backup.
        kind: The form of the file: `db`, `zip`, `db.gz`, `db.zst`, `tar.zst`, `tar.gz` or `tar`.
        file_size: Its size in bytes, or `None` in a plan.
        sha256: The SHA-256 of its database in hexadecimal, or `None` in a plan.
        revision: The revision of the data, before `bump_revision` raises it.
        bumped_revision: The revision after that, or `None`.
        keys: The number of live keys.
        leased_keys: The keys that have a lease, by prefix.
        changes: How the data differs from that of the source.
        salvage: How the data of a corrupt member was saved, or `None` without `salvage`.
        dry_run: True if nothing was written.
        problems: The warnings, each with its id. Read them before you restore the file.
    """

    path: Path
    source: Path
    kind: str
    file_size: int | None
    sha256: str | None
    revision: int
    bumped_revision: int | None
    keys: int
    leased_keys: tuple[LeasedKeys, ...]
    changes: tuple[str, ...]
    salvage: Salvage | None
    dry_run: bool
    problems: tuple[Problem, ...]

    def __fspath__(self) -> str:
        """Return the path or URL of the new file, so that `open`, `verify` and `restore` accept this object."""
        return str(self.path)

    @property
    def ok(self) -> bool:
        """Always true, because a failure and a risk that is not accepted raise an error."""
        return True

    def _printable(self) -> PrintableReport:
        raised = "" if self.bumped_revision is None else f", raised to {self.bumped_revision}"
        written = [] if self.dry_run else [("file size", format_bytes(self.file_size)), ("sha256", self.sha256)]
        pairs = [
            ("source", self.source),
            ("file", f"{self.path} ({self.kind})"),
            ("revision", f"{self.revision}{raised}"),
            ("keys", self.keys),
            *leased_fields(self.leased_keys),
            *written,
            *(("changed", change) for change in self.changes),
        ]
        heading = "plan, nothing was written:" if self.dry_run else ""
        return PrintableReport("Export", (FieldList(pairs, heading),), self.warnings)
