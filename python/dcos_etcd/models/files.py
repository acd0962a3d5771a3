"""The result of `files`."""

from pathlib import Path

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem


@model
class IncludedFile:
    """A file that a backup includes.

    Attributes:
        path: Its absolute path on the machine that made the backup.
        mode: Its permissions, such as `0o600`.
        size: Its size in bytes.
        sha256: Its SHA-256 in hexadecimal.
    """

    path: str
    mode: int
    size: int
    sha256: str


@model
class FilesReport(WithProblems, TabularReport):
    """The files that a backup includes. Each one was compared with its hash. The verdict is `ok`.

    Attributes:
        path: The backup.
        files: The files, sorted by path.
        missed: The paths that the backup could not save, each with the reason.
        directory: The value of `extract`.
        dry_run: True if nothing was written to `directory`.
        problems: The warnings, each with its id.
    """

    path: Path
    files: tuple[IncludedFile, ...]
    missed: tuple[str, ...]
    directory: Path | None = None
    dry_run: bool = False
    problems: tuple[Problem, ...] = ()

    @property
    def ok(self) -> bool:
        """False if the backup has missed a path, or has no files to extract."""
        return not self.missed and (bool(self.files) or self.directory is None)

    def _printable(self) -> PrintableReport:
        rows = [(f"{file.mode:04o}", format_size(file.size), file.path) for file in self.files]
        table = ReportTable("files", ("MODE", "SIZE", "PATH"), rows, right_aligned=["SIZE"])
        pairs: list[tuple[str, object]] = [("backup", self.path), ("files", len(rows) or "none")]
        if rows and self.directory:
            pairs.append(("would extract to" if self.dry_run else "extracted to", self.directory))
        fields = FieldList(pairs)
        return PrintableReport("Included files", (table, fields) if rows else (fields,), self.warnings)
