"""The base classes of reports, which display themselves as tables."""

from typing import TYPE_CHECKING, Any, Protocol

lazy from dcos_etcd._base.output import html, text
lazy from dcos_etcd._base.output.formats import to_json_value
lazy from dcos_etcd._base.output.frames import table_frame
lazy from dcos_etcd._base.output.printable import PrintableReport

if TYPE_CHECKING:

    class PrettyPrinter(Protocol):
        """The pretty printer of IPython."""

        def text(self, text: str) -> None:
            """Print text without changes."""


class ReportDisplay:
    """A report that is displayed as HTML tables in a notebook, and as text by `print` and IPython."""

    __slots__ = ()

    @property
    def ok(self) -> bool:
        """True, because a failure raises an exception instead of returning this report."""
        return True

    def __bool__(self) -> bool:
        """Return `ok`, so that no failed result passes an `if`. A list is false if it is empty, and never fails."""
        return len(self) > 0 if isinstance(self, list) else self.ok

    def _printable(self) -> PrintableReport:
        raise NotImplementedError

    def __str__(self) -> str:
        """Return the report as text with tables, for `print`."""
        return text.format_blocks(self._printable().all_blocks())

    def _content(self) -> object:
        """Return the data of `to_dict`. A report that is no dataclass returns a dictionary."""
        return self

    def to_dict(self) -> dict[str, Any]:
        """Return the attributes and the verdict `ok` as plain data for `json.dumps`.

        Times, paths and keys are written as in `--json`. The layout can differ from that of the command's output, as it
        does for `diagnostic`, `diff` and `put-back`.
        """
        return {**to_json_value(self._content()), "ok": self.ok}

    def to_html(self) -> str:
        """Return the report as a complete HTML page, which has no scripts and loads nothing."""
        return html.dated_page(self._printable())

    def _repr_html_(self) -> str:
        return html.html_fragment(self._printable())

    def _repr_pretty_(self, printer: PrettyPrinter, cycle: bool) -> None:  # noqa: FBT001 - IPython's signature
        del cycle  # a report never contains itself
        printer.text(str(self))


class TabularReport(ReportDisplay):
    """A report with attributes that are tuples of records. Its module must import their classes at run time."""

    __slots__ = ()

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return the attribute that `table` names as a `pandas.DataFrame`, with one row for each item.

        Without `table`, use the first listed attribute that holds rows, such as `snapshots` of a `BackupList`.
        """
        return table_frame(self, table)
