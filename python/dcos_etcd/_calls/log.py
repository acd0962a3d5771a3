"""Passes the log records of the Rust core to `logging`, below the logger `dcos_etcd`.

The import of `logging` takes longer than a small restore. So this module uses it only if the program has imported it,
or if there is a warning that somebody must see.
"""

import atexit
import functools
import re
import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager
lazy import logging

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.notes import note_printed
from dcos_etcd._calls.progress import clear_progress_line

ROOT = "dcos_etcd"

TIMING = ".timing"
"""The suffix of the loggers that get the time of each phase, such as `dcos_etcd.restore.timing`."""

# The loggers whose warnings can't wait for a report: settings that are not followed, and outages of an object store.
_NOTICES = (f"{ROOT}.storage.settings", f"{ROOT}.storage.outage")

# The loggers whose warnings go to stderr if the program has no handler for them. The command line prints them too.
_LOUD = (f"{ROOT}.call", f"{ROOT}.job", f"{ROOT}.record")

# Levels of `logging`.
_DEBUG, _INFO, _WARNING = 10, 20, 30

# The functions that get the messages of `_NOTICES`, with or without `logging`.
_listeners: list[Callable[[str], None]] = []

# Seconds after which a running task gets a changed level.
_LEVEL_INTERVAL = 1.0


@functools.cache
def _root_logger() -> logging.Logger:
    class LastResort(logging.NullHandler):
        """Without any handler, `logging` would print all warnings to stderr, even each retry of a request."""

        def handle(self, record: logging.LogRecord) -> bool:
            if is_due(record) and logging.lastResort and _list_handlers(logging.getLogger(record.name)) == [self]:
                logging.lastResort.handle(record)
                note_printed(re.sub(r"^warning: | \[[\w-]+\]$", "", record.getMessage()))
            return True

    logger = logging.getLogger(ROOT)
    logger.addHandler(LastResort())
    # A method of a snapshot is no task, so its records can still be in the queue at the end.
    atexit.register(forward_records)
    return logger


def is_due(record: logging.LogRecord) -> bool:
    """Return whether a record goes to stderr if the program has no handler. The client for Python 3.6 asks too."""
    return _is_loud(record.name, record.levelno) and not getattr(record, "is_shown", False)


def _is_loud(name: str, level: int) -> bool:
    """Return whether a record must reach a Python program that has not configured `logging`."""
    return level >= _WARNING and name in _LOUD and _core.names_arguments()


def _list_handlers(logger: logging.Logger) -> list[logging.Handler]:
    return logger.handlers + (_list_handlers(logger.parent) if logger.propagate and logger.parent else [])


def _update_level() -> None:
    """Make the core log at the lowest level that one of our loggers accepts."""
    if "logging" not in sys.modules:
        _core.set_log_level(_WARNING)
        return
    root = _root_logger()
    # The entries without a level are placeholders.
    below = [
        getattr(one, "level", 0) for name, one in root.manager.loggerDict.copy().items() if name.startswith(f"{ROOT}.")
    ]
    lowest = min([root.getEffectiveLevel(), *filter(None, below)])
    level = max(lowest, root.manager.disable + 1)
    _core.set_log_level(min(level, _WARNING) if _listeners else level)


def forward_records() -> None:
    """Pass all waiting records of the core to their loggers."""
    while entry := _core.next_log_record():
        name, level, created, message, file, line = entry
        if name in _NOTICES and _listeners:
            clear_progress_line()
            _listeners[-1](message)
        if "logging" not in sys.modules and not _is_loud(name, level):
            continue
        logger = _root_logger().manager.getLogger(name)
        if logger.isEnabledFor(level):
            record = logger.makeRecord(name, level, file, line, message, (), None)
            record.relativeCreated += (created - record.created) * 1000
            record.created, record.msecs = created, float(int(created % 1 * 1000))
            clear_progress_line()
            logger.handle(record)


@contextmanager
def forwarding() -> Generator[Callable[[], None]]:
    """Yield the function to call at each event of a task. The last records follow at the end, also after an error."""
    _update_level()
    updated = clock.monotonic()

    def forward() -> None:
        nonlocal updated
        if clock.monotonic() - updated > _LEVEL_INTERVAL:
            _update_level()
            updated = clock.monotonic()
        forward_records()

    try:
        yield forward
    finally:
        forward_records()


@contextmanager
def reporting_notices(report: Callable[[str], None]) -> Generator[None]:
    """During a `with` block, call `report` once for each setting that is not followed, and for each outage."""
    listener = functools.cache(report)
    _listeners.append(listener)
    _update_level()
    try:
        yield
    finally:
        forward_records()
        _listeners.remove(listener)


def _log(level: int, topic: str, message: str, *, is_shown: bool = False) -> None:
    """Log a message of the Python code, after the waiting records of the core. `is_shown` keeps it from stderr."""
    if "logging" in sys.modules or _is_loud(f"{ROOT}.{topic}", level):
        forward_records()
        _root_logger().getChild(topic).log(level, "%s", message, stacklevel=2, extra={"is_shown": is_shown})


debug = functools.partial(_log, _DEBUG)
info = functools.partial(_log, _INFO)
warning = functools.partial(_log, _WARNING)


def notice(topic: str, message: str) -> None:
    """Log a warning that can't wait for a report. The command line prints it at once."""
    warning(topic, message)
    if _listeners:
        _listeners[-1](message)


@contextmanager
def timed(topic: str, phase: str) -> Generator[None]:
    """Log the time of a `with` block, as the macro `timed` of the core does."""
    started, verb = clock.monotonic(), "failed after"
    try:
        yield
        verb = "took"
    finally:
        debug(topic + TIMING, f"{phase} {verb} {clock.monotonic() - started:.3f} s")
