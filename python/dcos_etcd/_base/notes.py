"""Issues warnings, and adds notes to exceptions, also in Python 3.10, whose exceptions have no method `add_note`."""

import sys
import warnings


def add_note(error: BaseException, note: str) -> None:
    """Add a note to an exception. Python 3.11 and later print it below the message."""
    existing: list[str] = error.__dict__.setdefault("__notes__", [])
    existing.append(note)


def get_notes(error: BaseException) -> tuple[str, ...]:
    return tuple(getattr(error, "__notes__", ()))


def warn_caller(message: str, category: type[Warning]) -> None:
    """Issue a warning that points to the line that called this package."""
    level, frame = 1, sys._getframe()
    # `__name__` may be missing from the globals of code that is run with `exec`.
    while frame.f_back is not None and str(frame.f_globals.get("__name__", "")).partition(".")[0] == "dcos_etcd":
        level, frame = level + 1, frame.f_back
    warnings.warn(message, category, stacklevel=level)
