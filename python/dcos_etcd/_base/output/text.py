"""Formats a report as text, for terminals, files and pipes."""

import os
import re
from collections.abc import Iterable, Sequence

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._base.output.printable import (
    FieldList,
    Highlight,
    Prose,
    RemoteShellLine,
    ReportBlock,
    ReportTable,
    ShellLine,
)
lazy from dcos_etcd._base.output.prose import COMMAND_INDENT, LineBreaker, wrap_prose

_COLORS: dict[Highlight, int] = {"good": 32, "info": 34, "warning": 33, "critical": 31}
# The minimum width of the last column of a table. On a narrower terminal, each table row is printed as a list.
_MIN_LAST_COLUMN_WIDTH = 16
_MAX_UNBROKEN_WORD_LENGTH = 64
_MOVED_CELL_INDENT = "  "
# A URL, or a path that may follow the name of its host.
_LOCATION = re.compile(r"(^\W*|:)/")


def _can_break(word: str) -> bool:
    return len(word) > _MAX_UNBROKEN_WORD_LENGTH and not _LOCATION.search(word)


def format_blocks(blocks: Iterable[ReportBlock], terminal_width: int | None = None) -> str:
    """Format the blocks of a report as text.

    For a terminal, the text has colors and is wrapped. Tables that are too wide are printed as one list for each row.
    """
    return "\n\n".join(
        _format_fields(block, terminal_width) if isinstance(block, FieldList) else _format_table(block, terminal_width)
        for block in blocks
    )


def _format_fields(block: FieldList, terminal_width: int | None) -> str:
    lines = _format_pairs(block.pairs, terminal_width, indent="  " if block.heading else "")
    if block.heading:
        lines.insert(0, _format_text("", block.heading, terminal_width))
    if terminal_width is not None and block.highlight != "plain":
        highlighted = 0 if block.heading else -1
        lines[highlighted] = colorize(lines[highlighted], block.highlight)
    return "\n".join(lines)


def colorize(text: str, highlight: Highlight) -> str:
    """Return text for a terminal, bold and in the color of the highlight. With `NO_COLOR`, it is only bold."""
    color = "" if os.environ.get("NO_COLOR") else f";{_COLORS[highlight]}"
    return f"\x1b[1{color}m{text}\x1b[0m"


def _format_pairs(pairs: Iterable[tuple[str, str]], terminal_width: int | None, indent: str = "") -> list[str]:
    """Format each pair as a line `name: value`, with the values in one column."""
    fields = [(f"{escape_line(name)}: ", value) for name, value in pairs]
    beside_value = (label for label, value in fields if terminal_width is None or not isinstance(value, ShellLine))
    width = max(map(len, beside_value), default=0)
    return [_format_text(indent + label.ljust(width), value, terminal_width) for label, value in fields]


def _format_text(label: str, value: str, terminal_width: int | None) -> str:
    """Escape a value, and lay it out after its label as its type requires."""
    text = escape_line(value)
    if terminal_width is None:
        return (label + text).rstrip()
    if isinstance(value, RemoteShellLine):
        return f"{label.rstrip()}\n{COMMAND_INDENT}{text}"
    if isinstance(value, ShellLine):
        return COMMAND_INDENT + text
    if isinstance(value, Prose):
        return wrap_prose(label, text, terminal_width, len(label))
    return _wrap_line((label + text).rstrip(), terminal_width, len(label))


def _escape_cells(row: Sequence[str]) -> tuple[str, ...]:
    return tuple(type(cell)(escape_line(cell)) for cell in row)


def _format_table(table: ReportTable, terminal_width: int | None) -> str:
    rows = [row if all(map(str.isprintable, row)) else _escape_cells(row) for row in table.rows]
    widths = [max(map(len, cells)) for cells in zip(table.columns, *rows, strict=True)]
    left, gap, right = ("| ", " | ", " |") if table.has_borders else ("", "  ", "")
    last_column_start = sum(widths[:-1]) + len(gap) * len(widths[:-1])
    last_column_width = widths[-1] if table.has_borders else min(widths[-1], _MIN_LAST_COLUMN_WIDTH)
    if terminal_width is not None and last_column_start + last_column_width + len(left + right) > terminal_width:
        return "\n\n".join(
            "\n".join(_format_pairs(zip(table.columns, row, strict=True), terminal_width)) for row in table.rows
        )

    alignments = (">" if column in table.right_aligned else "<" for column in table.columns)
    template = left + gap.join(f"{{:{side}{width}}}" for side, width in zip(alignments, widths, strict=True)) + right

    def format_row(cells: Sequence[str]) -> str:
        row = template.format(*cells).rstrip()
        if terminal_width is None or table.has_borders:
            return row
        return _wrap_row(row, last_column_start, cells[-1], terminal_width)

    lines = [format_row(row) for row in rows]
    if not table.has_borders:
        return "\n".join([format_row(table.columns), *lines])
    border = "+" + "+".join("-" * (width + 2) for width in widths) + "+"
    header = gap.join(column.center(width) for column, width in zip(table.columns, widths, strict=True))
    return "\n".join([border, f"{left}{header}{right}", border, *lines, *([border] if rows else [])])


def _wrap_row(row: str, cell_start: int, last_cell: str, terminal_width: int) -> str:
    """Wrap the last cell of a row. If one of its words is wider than the column, the cell moves below the row."""
    lines, prefix, text = [], row[:cell_start], row[cell_start:]
    if any(cell_start + len(word) > terminal_width for word in last_cell.split()):
        lines, prefix, text = [prefix.rstrip()], _MOVED_CELL_INDENT, last_cell
    if isinstance(last_cell, Prose):
        lines.append(wrap_prose(prefix, text, terminal_width, len(prefix)))
    else:
        lines.append(_wrap_line(prefix + text, terminal_width, len(prefix), can_break_words=True))
    return "\n".join(filter(None, lines))


def _wrap_line(
    line: str, terminal_width: int | None, continuation_indent: int, *, can_break_words: bool = False
) -> str:
    """Wrap a line that is longer than the terminal. Lines after the first begin with `continuation_indent` spaces.

    Without `can_break_words`, URLs, paths and hashes are never broken, so that they can be copied. Other words are
    broken if they are very long.
    """
    if terminal_width is None or len(line) <= terminal_width:
        return line
    start, rest = line[:continuation_indent], line[continuation_indent:]
    width = max(terminal_width - continuation_indent, _MIN_LAST_COLUMN_WIDTH)
    can_break_words = can_break_words or any(map(_can_break, rest.split()))
    wrapper = LineBreaker(width, break_long_words=can_break_words, break_on_hyphens=False)
    return start + f"\n{' ' * continuation_indent}".join(wrapper.wrap(rest))
