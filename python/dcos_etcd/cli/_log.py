"""Prints the log to stderr: for `--verbose` and `--debug`, and the lines of the recorder."""

import logging
from collections.abc import Generator
from contextlib import contextmanager
from datetime import datetime, timezone

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._calls.log import ROOT, forward_records
from dcos_etcd.cli._output import format_message, write_line

_RECORDER = f"{ROOT}.record"


class _Printer(logging.Handler):
    """Prints each record as one line that begins with its time."""

    def __init__(self, label: str) -> None:
        super().__init__()
        self._label = label

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == _RECORDER and record.levelno >= logging.INFO:
            text = format_message(self._label, record.getMessage())
        else:
            topic = record.name.removeprefix(f"{ROOT}.")
            text = f"{record.levelname} [{topic}] {escape_line(record.getMessage())}"
        time = datetime.fromtimestamp(record.created, timezone.utc)
        write_line(f"{time:%Y-%m-%dT%H:%M:%S}.{time.microsecond // 1000:03}Z {text}")


@contextmanager
def print_log(command: str, *, verbose: bool, debug: bool) -> Generator[None]:
    """Print the log during a `with` block. Without `verbose` and `debug`, only the recorder's messages are printed.

    Args:
        command: The name that was typed. The messages of the recorder have it, because filters can depend on it.
        verbose: Print all records from the level INFO on.
        debug: Print all records.
    """
    logger = logging.getLogger(ROOT if verbose or debug else _RECORDER)
    printer, old_level = _Printer(command), logger.level
    logger.addHandler(printer)
    logger.setLevel(logging.DEBUG if debug else logging.INFO)
    try:
        yield
    finally:
        forward_records()
        logger.setLevel(old_level)
        logger.removeHandler(printer)
