"""Passes the warnings of a result on to a program that does not read them."""

from collections.abc import Iterable
from contextvars import ContextVar

from dcos_etcd import _core
from dcos_etcd._base.notes import warn_caller
from dcos_etcd._calls import log
from dcos_etcd.exceptions import SnapshotWarning

_ISSUED: ContextVar[tuple[str, ...]] = ContextVar("_ISSUED", default=())
"""The last Python warnings of the running call."""


def issue_warnings(messages: Iterable[str]) -> None:
    """Issue Python warnings. A released function must get no new one, because `-W error` would make it fail."""
    issued = tuple(messages)
    for message in issued:
        if _is_only_logged(message):
            log.warning("call", f"warning: {message}")
        else:
            warn_caller(message, SnapshotWarning)
    _ISSUED.set(issued)


def _is_only_logged(message: str) -> bool:
    """A program that reads a repository after a rebuild must keep working. The command line prints Python warnings."""
    return _core.names_arguments() and _core.is_takeover_warning(message)


def log_warnings(result: object) -> None:
    """Log the warnings of the result of a public function."""
    if issued := _ISSUED.get():
        _ISSUED.set(())
    named = {warning.message: warning for warning in getattr(result, "named_warnings", ())}
    for message in getattr(result, "warnings", ()):
        if message in issued and _is_only_logged(message):
            continue
        # Python has already printed a warning that was issued, unless the program filters it.
        log.warning("call", f"warning: {named.get(message, message)}", is_shown=message in issued)
