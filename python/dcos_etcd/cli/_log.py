"""Prints the log to stderr: for `--verbose` and `--debug`, and the lines of a service."""

import logging
from collections.abc import Generator
from contextlib import contextmanager
from datetime import UTC, datetime

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._calls.log import ROOT, TIMING, forward_records
from dcos_etcd.cli._output import format_message, write_line

_SERVICES = (f"{ROOT}.record", f"{ROOT}.job")


class _Printer(logging.Handler):
    """Prints each record as one line that begins with its time."""

    def __init__(self, label: str, lowest_level: int) -> None:
        super().__init__()
        self._label, self._lowest_level = label, lowest_level

    def emit(self, record: logging.LogRecord) -> None:
        # Timings would flood the log of an application, but they are the main reason to type `--verbose`.
        level = logging.INFO if record.name.endswith(TIMING) else record.levelno
        if level < self._lowest_level:
            return
        if record.name in _SERVICES and record.levelno >= logging.INFO:
            text = format_message(self._label, record.getMessage())
        else:
            topic = record.name.removeprefix(f"{ROOT}.").removesuffix(TIMING)
            text = f"{logging.getLevelName(level)} [{topic}] {escape_line(record.getMessage())}"
        time = datetime.fromtimestamp(record.created, UTC)
        write_line(f"{time:%Y-%m-%dT%H:%M:%S}.{time.microsecond // 1000:03}Z {text}")


@contextmanager
def print_log(command: str, *, verbose: bool, debug: bool, quiet: bool = False) -> Generator[None]:
    """Print the log during a `with` block. Without `verbose` and `debug`, only a service's messages are printed.

    Args:
        command: The name that was typed. The messages of a service have it, because filters can depend on it.
        verbose: Print all records from the level INFO on, and the timings.
        debug: Print all records.
        quiet: Without the other two, print only warnings.
    """
    names = (ROOT,) if verbose or debug else _SERVICES
    printer = _Printer(command, logging.DEBUG if debug else logging.INFO)
    old_levels = {logger: logger.level for logger in map(logging.getLogger, names)}
    service_level = logging.WARNING if quiet else logging.INFO
    for logger in old_levels:
        logger.addHandler(printer)
        logger.setLevel(logging.DEBUG if verbose or debug else service_level)
    try:
        yield
    finally:
        forward_records()
        for logger, old_level in old_levels.items():
            logger.setLevel(old_level)
            logger.removeHandler(printer)
