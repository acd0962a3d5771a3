"""Reports as lists of fields and tables. Terminals, files, notebooks and HTML pages print the same lists and tables.

Names in a report come from a cluster or an archive, so each output format must escape all text.
"""

from collections.abc import Iterable
from typing import Literal

from dcos_etcd._base.model import model

Highlight = Literal["plain", "good", "info", "warning", "critical"]


class ShellLine(str):
    """A command in a report. A terminal shows it alone on a line and never wraps it, so that it can be pasted."""

    __slots__ = ()


class RemoteShellLine(ShellLine):
    """A command for another machine. Its label names the machine, so a terminal shows the label above it."""

    __slots__ = ()


class Prose(str):
    """A message that can contain commands. A terminal shows each of them as a `ShellLine`."""

    __slots__ = ()


class FieldList:
    """A list of names with their values.

    Attributes:
        pairs: Each name with its value as text. `None` is shown as a dash.
        heading: The line above the list, or an empty string.
        highlight: The color of the heading. Without a heading, the last value has this color.
    """

    def __init__(self, pairs: Iterable[tuple[str, object]], heading: str = "", highlight: Highlight = "plain") -> None:
        self.pairs = [(name, _format_value(value)) for name, value in pairs]
        self.heading = heading
        self.highlight: Highlight = highlight


class ReportTable:
    """A table of text cells.

    Attributes:
        title: The title of the table. Only HTML output shows it.
        columns: The column names.
        rows: The cells as text, row by row. `None` is shown as a dash.
        right_aligned: The names of the columns that are aligned to the right.
        has_borders: True if text output draws borders around the cells, as etcdctl does.
        bar_lengths: The length of the bar next to each row, in bytes or in versions. Only HTML output draws these bars.
    """

    def __init__(
        self,
        title: str,
        columns: tuple[str, ...],
        rows: Iterable[Iterable[object]],
        *,
        right_aligned: Iterable[str] = (),
        has_borders: bool = False,
        bar_lengths: Iterable[int] = (),
    ) -> None:
        self.title = title
        self.columns = columns
        self.rows = [tuple(map(_format_value, row)) for row in rows]
        self.right_aligned = set(right_aligned)
        self.has_borders = has_borders
        self.bar_lengths = list(bar_lengths)


ReportBlock = FieldList | ReportTable


@model(kw_only=False)
class PrintableReport:
    """A report as field lists and tables, which can be printed as text or HTML.

    Attributes:
        title: The title of the report. Only HTML output shows it.
        blocks: The parts of the report, from top to bottom.
        warnings: The warnings. A command prints them to stderr.
        terminal_blocks: A shorter form of `blocks` for a terminal, if the report must fit the screen.
    """

    title: str
    blocks: tuple[ReportBlock, ...]
    warnings: tuple[str, ...] = ()
    terminal_blocks: tuple[ReportBlock, ...] = ()

    def all_blocks(self) -> tuple[ReportBlock, ...]:
        """Return the blocks of the report, followed by one block for each warning."""
        return (*self.blocks, *(FieldList((), f"warning: {warning}", "warning") for warning in self.warnings))


def _format_value(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return str(value).lower()
    return "-" if value is None else str(value)
