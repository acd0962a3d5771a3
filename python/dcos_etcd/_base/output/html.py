"""Formats a report as HTML: a fragment for notebooks, or a complete page for a browser.

The HTML contains no scripts and loads nothing from the network. All text is escaped.
"""

import re
from dataclasses import replace
from datetime import UTC, datetime
lazy from html import escape

from dcos_etcd import _core
from dcos_etcd._base.notes import is_printed
from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportBlock, ReportTable

# The HTML export of Jupyter aligns all cells right, with a more specific selector than these.
_STYLE = """\
.dcos-etcd{overflow-x:auto}
.dcos-etcd table{border-collapse:collapse;margin:0 0 1em}
.dcos-etcd caption{text-align:left;font-weight:bold}
.dcos-etcd :is(th,td){text-align:left!important;vertical-align:top;padding:.2em 1em .2em 0;white-space:pre-wrap}
.dcos-etcd td{max-width:48em;overflow-wrap:break-word}
.dcos-etcd .right{text-align:right!important;white-space:nowrap}
.dcos-etcd .highlight{border-left:.3em solid;padding-left:.5em;font-weight:bold}
.dcos-etcd .good{border-color:#2da44e}
.dcos-etcd .info{border-color:#4493f8}
.dcos-etcd .warning{border-color:#d4a72c}
.dcos-etcd .critical{border-color:#f85149}
"""

# MathJax draws the text between two dollar signs as a formula, except in elements with a class of its version 2 or 3.
_CLASSES = "dcos-etcd tex2jax_ignore mathjax_ignore"

_PAGE_STYLE = ":root{color-scheme:light dark}body{font-family:sans-serif;margin:2em}"

# The maximum number of rows of a table in a notebook. Jupyter stores all shown tables in the notebook file, so long
# tables would make the file large.
_MAX_NOTEBOOK_ROWS = 50

# The content security policy makes browsers block scripts and external files, in case a report contains unescaped HTML.
_CONTENT_SECURITY_POLICY = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"


def html_fragment(report: PrintableReport, max_rows: int | None = _MAX_NOTEBOOK_ROWS) -> str:
    """Format a report as an HTML fragment for a notebook. Tables have at most `max_rows` rows.

    With such a limit, the warnings that the cell has already printed are left out too.
    """
    if max_rows is not None:
        report = replace(report, warnings=tuple(warning for warning in report.warnings if not is_printed(warning)))
    blocks = "".join(_format_block(block, max_rows) for block in report.all_blocks())
    title = _escape(report.title)
    return f'<section class="{_CLASSES}"><style>{_STYLE}</style><h3>{title}</h3>{blocks}</section>'


def html_page(report: PrintableReport, *, generated_by: str) -> str:
    """Format a report as a complete HTML page with the text `generated_by` as its footer."""
    return (
        '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        f'<meta http-equiv="Content-Security-Policy" content="{_CONTENT_SECURITY_POLICY}">\n'
        f"<title>{_escape(report.title)}</title>\n<style>{_PAGE_STYLE}</style>\n</head>\n"
        f"<body>\n{html_fragment(report, None)}\n"
        f"<footer>{_escape(generated_by)}</footer>\n</body>\n</html>\n"
    )


def dated_page(report: PrintableReport) -> str:
    """Format a report as a complete HTML page, with this version and the time as its footer."""
    now = datetime.now(UTC)
    return html_page(report, generated_by=f"dcos-etcd {_core.__version__}, {now:%Y-%m-%d %H:%M:%S} UTC")


def _format_block(block: ReportBlock, max_rows: int | None) -> str:
    if not isinstance(block, FieldList):
        return _format_table(block, max_rows)
    highlight = "" if block.highlight == "plain" else f' class="highlight {block.highlight}"'
    rows = [f"<tr><th>{_escape(name)}</th><td>{_escape(value)}</td></tr>" for name, value in block.pairs]
    heading = f"<p{highlight}>{_escape(block.heading)}</p>" if block.heading else ""
    if rows and not heading:
        rows[-1] = rows[-1].replace("<td>", f"<td{highlight}>")
    return f"{heading}<table>{''.join(rows)}</table>" if rows else heading


def _format_table(table: ReportTable, max_rows: int | None) -> str:
    classes = [' class="right"' if column in table.right_aligned else "" for column in table.columns]

    def format_row(cell_tag: str, cells: tuple[str, ...]) -> str:
        pairs = zip(classes, cells, strict=True)
        return "".join(f"<{cell_tag}{css_class}>{_escape(cell)}</{cell_tag}>" for css_class, cell in pairs)

    header = format_row("th", table.columns)
    rows = [format_row("td", row) for row in table.rows[:max_rows]]
    if table.bar_lengths:
        longest = max(table.bar_lengths)
        header = f"<td></td>{header}"
        rows = [
            f'<td><meter max="{longest}" value="{length}"></meter></td>{row}'
            for row, length in zip(rows, table.bar_lengths, strict=False)
        ]
    if hidden_rows := len(table.rows) - len(rows):
        rows.append(f'<td colspan="{len(table.columns)}">and {hidden_rows} more</td>')
    caption = f"<caption>{_escape(table.title)}</caption>" if table.title else ""
    return f"<table>{caption}<tr>{header}</tr>{''.join(f'<tr>{row}</tr>' for row in rows)}</table>"


def _escape(text: str) -> str:
    """Escape text for one line of HTML. Line feeds, control characters and invalid UTF-8 are written as escapes."""
    # Python represents invalid UTF-8 bytes in a path as lone surrogates, which can't be written to an HTML file.
    valid = re.sub("[\ud800-\udfff]", lambda found: f"\\x{ord(found[0]) & 0xFF:02x}", escape_line(text))
    return escape(valid)
