"""Points warnings and errors to the caller, and reads the notes of exceptions."""

import sys
import warnings
from types import FrameType

_PRINTED: set[tuple[int, str]] = set()


def get_notes(error: BaseException) -> tuple[str, ...]:
    return tuple(getattr(error, "__notes__", ()))


def warn_caller(message: str, category: type[Warning]) -> None:
    """Issue a warning that points to the line that called this package."""
    level, frame = 1, sys._getframe()
    while frame.f_back is not None and _package_of(frame) == "dcos_etcd":
        level, frame = level + 1, frame.f_back
    if _find_cell() is not None:
        frame.f_globals.pop("__warningregistry__", None)  # a cell that runs again has lost its first output
    warnings.warn(message, category, stacklevel=level)


def note_printed(message: str) -> None:
    """Remember a warning that the running cell of a notebook has printed, so that its report does not repeat it."""
    if (cell := _find_cell()) is not None:
        _PRINTED.difference_update([one for one in _PRINTED if one[0] != cell])
        _PRINTED.add((cell, message))


def is_printed(message: str) -> bool:
    return (_find_cell(), message) in _PRINTED


def _find_cell() -> int | None:
    shell = sys.modules["IPython"].get_ipython() if "IPython" in sys.modules else None
    return getattr(shell, "execution_count", None)


def is_inner_call() -> bool:
    """Return whether the function that asks was called by this package, and not by the user's code."""
    caller = sys._getframe(1).f_back
    return caller is not None and _package_of(caller) == "dcos_etcd"


def drop_frames(error: BaseException) -> None:
    """Remove the traceback of an expected error and of its causes, unless a callback of the caller has raised it."""
    if error.__traceback__ and is_from_package(error):
        error.__traceback__ = None
        for earlier in filter(None, (error.__cause__, error.__context__)):
            drop_frames(earlier)


def is_from_package(error: BaseException) -> bool:
    """Return whether an error has passed only through this package and the standard library, and no callback."""
    entry = error.__traceback__
    while entry and ((name := _package_of(entry.tb_frame)) == "dcos_etcd" or name in sys.stdlib_module_names):
        entry = entry.tb_next
    return entry is None


def _package_of(frame: FrameType) -> str:
    # `__name__` may be missing from the globals of code that is run with `exec`.
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]
