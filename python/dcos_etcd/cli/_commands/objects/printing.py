"""Writes lists and tables in the layout of kubectl."""

import sys
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Literal, NamedTuple

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd.cli._output import current_outcome

Style = Literal["json", "yaml"]


class _ListLayout(NamedTuple):
    start: str
    before_first: str
    between: str
    after_last: str
    without_items: str
    end: str


_LISTS = {
    "json": _ListLayout(
        '{\n    "apiVersion": "v1",\n    "items": [',
        "\n",
        ",\n",
        "\n    ",
        "",
        '],\n    "kind": "List",\n    "metadata": {\n        "resourceVersion": ""\n    }\n}\n',
    ),
    "yaml": _ListLayout(
        "apiVersion: v1\nitems:", "\n", "", "", " []\n", 'kind: List\nmetadata:\n  resourceVersion: ""\n'
    ),
}
_GAP = 3


def write(text: str) -> None:
    """Write to stdout. Like `print`, it does nothing if the shell has closed stdout."""
    if text:
        # Nothing may follow a document of kubectl, not even an error.
        current_outcome().is_json = False
    if sys.stdout is not None:
        sys.stdout.write(text)


def write_list(items: Iterable[str], style: Style) -> int:
    """Write a `List` while its items are formatted, and return their number.

    If `items` raises an exception, the list has no end and no `kind`, so kubectl refuses it.
    """
    layout, count = _LISTS[style], 0
    for item in items:
        write(layout.between if count else layout.start + layout.before_first)
        write(item)
        count += 1
    write((layout.after_last if count else layout.start + layout.without_items) + layout.end)
    return count


def write_table(headings: Sequence[str], rows: Iterable[Sequence[str]], *, before: str = "") -> int:
    """Write `before` and a table, unless there are no rows. Return the number of rows."""
    # A row is kept as one string, which needs a fifth of the memory of its cells. No escaped cell contains a tab.
    lines, widths = [], [0] * len(headings)
    for row in chain([headings], rows):
        cells = row if "".join(row).isprintable() else list(map(escape_line, row))
        widths = list(map(max, widths, map(len, cells), strict=True))
        lines.append("\t".join(cells))
    if len(lines) > 1:
        write(before)
        template = "".join(f"{{:{width + _GAP}}}" for width in widths[:-1]) + "{}"
        for line in lines:
            write(template.format(*line.split("\t")).rstrip() + "\n")
    return len(lines) - 1
