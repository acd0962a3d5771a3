"""The base class of reports that display themselves as tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from dcos_etcd._base.output.printable import PrintableReport

    class PrettyPrinter(Protocol):
        """The pretty printer of IPython."""

        def text(self, text: str) -> None:
            """Print text without changes."""


class ReportDisplay:
    """A report that is displayed as HTML tables in a notebook, and as text by `print` and IPython."""

    __slots__ = ()

    def _printable(self) -> PrintableReport:
        raise NotImplementedError

    def __str__(self) -> str:
        """Return the report as text with tables, for `print`."""
        from dcos_etcd._base.output import text  # noqa: PLC0415

        return text.format_blocks(self._printable().all_blocks())

    def _repr_html_(self) -> str:
        from dcos_etcd._base.output import html  # noqa: PLC0415

        return html.html_fragment(self._printable())

    def _repr_pretty_(self, printer: PrettyPrinter, cycle: bool) -> None:  # noqa: FBT001 - IPython's signature
        del cycle  # a report never contains itself
        printer.text(str(self))
