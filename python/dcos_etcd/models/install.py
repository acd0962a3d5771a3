"""The result of `install_etcd`."""

from pathlib import Path
from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay


@model
class InstallReport(ReportDisplay):
    """An etcd release in the cache.

    Attributes:
        version: Its full version.
        directory: The directory of its binaries.
        state: `not installed` only after a dry run.
    """

    version: str
    directory: Path
    state: Literal["installed", "already installed", "not installed"]

    def _printable(self) -> PrintableReport:
        fields = FieldList([("version", self.version), ("directory", self.directory), ("state", self.state)])
        return PrintableReport("etcd", (fields,))
