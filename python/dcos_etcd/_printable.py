"""Reports as lists of fields and tables. Terminals, files, notebooks and HTML pages print the same lists and tables.

Names in a report come from a cluster or an archive, so each output format must escape all text.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

Highlight = Literal["plain", "good", "info", "warning", "critical"]


@dataclass(frozen=True, slots=True)
class FieldList:
    """A list of names with their values.

    Attributes:
        pairs: Each name with its value.
        heading: The line above the list, or an empty string.
        highlight: The color of the heading. Without a heading, the last value has this color.
    """

    pairs: tuple[tuple[str, str], ...]
    heading: str = ""
    highlight: Highlight = "plain"


@dataclass(frozen=True, slots=True)
class ReportTable:
    """A table of text cells.

    Attributes:
        title: The title of the table. Only HTML output shows it.
        columns: The column names.
        rows: The cells, row by row.
        right_aligned: The names of the columns that are aligned to the right.
        has_borders: True if text output draws borders around the cells, as etcdctl does.
        bar_lengths: The length of the bar next to each row, in bytes or in versions. Only HTML output draws these bars.
    """

    title: str
    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    right_aligned: frozenset[str] = frozenset()
    has_borders: bool = True
    bar_lengths: tuple[int, ...] = ()


ReportBlock = FieldList | ReportTable


@dataclass(frozen=True, slots=True)
class PrintableReport:
    """A report as field lists and tables, which can be printed as text or HTML.

    Attributes:
        title: The title of the report. Only HTML output shows it.
        blocks: The parts of the report, from top to bottom.
        warnings: The warnings. A command prints them to stderr.
    """

    title: str
    blocks: tuple[ReportBlock, ...]
    warnings: tuple[str, ...] = ()

    def get_blocks_including_warnings(self) -> tuple[ReportBlock, ...]:
        """Return the blocks of the report, followed by one block for each warning."""
        return (*self.blocks, *(FieldList((), f"warning: {warning}", "warning") for warning in self.warnings))


def make_field_list(
    pairs: Iterable[tuple[str, object]], heading: str = "", highlight: Highlight = "plain"
) -> FieldList:
    """Make a field list from names with values of any type. `None` is shown as a dash."""
    return FieldList(tuple((name, _format_none_as_dash(value)) for name, value in pairs), heading, highlight)


def make_table(
    title: str,
    columns: tuple[str, ...],
    rows: Iterable[Iterable[object]],
    *,
    right_aligned: Iterable[str] = (),
    has_borders: bool = True,
    bar_lengths: Iterable[int] = (),
) -> ReportTable:
    """Make a table from cells of any type. `None` is shown as a dash. See `ReportTable` for the other arguments."""
    cells = tuple(tuple(map(_format_none_as_dash, row)) for row in rows)
    return ReportTable(title, columns, cells, frozenset(right_aligned), has_borders, tuple(bar_lengths))


def _format_none_as_dash(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return "-" if value is None else str(value)
