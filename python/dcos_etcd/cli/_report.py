"""Prints reports to stdout, and writes them as HTML pages."""

import sys
import warnings
from collections.abc import Generator
from contextlib import contextmanager

from dcos_etcd import _core
from dcos_etcd._base.output.printable import PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._output import IS_QUIET, print_json, print_warnings, would
from dcos_etcd.cli._terminal import terminal_width
from dcos_etcd.exceptions import SnapshotWarning
lazy from dcos_etcd._base.output import html


def print_report(report: PrintableReport, *, is_asked: bool = False) -> None:
    """Print a report, with colors on a terminal. `--quiet` hides it, unless the user is asked about it."""
    if IS_QUIET.get() and not is_asked:
        return
    width = terminal_width(sys.stdout)
    blocks = report.terminal_blocks if width and report.terminal_blocks else report.blocks
    print(format_blocks(blocks, width))


def print_result(
    result: ReportDisplay, output_format: str, json_document: object = None, *, is_asked: bool = False
) -> None:
    """Print the warnings of a result to stderr, and the result to stdout.

    JSON output contains the fields of the result, unless `json_document` replaces them.
    """
    report = result._printable()
    print_warnings(report.warnings)
    if output_format == "json":
        print_json(json_document or result)
    else:
        print_report(report, is_asked=is_asked)


def write_html(path: str, report: PrintableReport, *, dry_run: bool) -> None:
    """Write a report to a file as an HTML page, and replace an existing file."""
    if dry_run:
        would(f"write the report to {path}")
        return
    _core.replace_file(path, html.dated_page(report).encode(), mode=0o600, owner=None)


@contextmanager
def hide_warnings() -> Generator[None]:
    """Hide the Python warnings of a function whose result contains them too."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SnapshotWarning)
        yield
