"""Passes the warnings of a result on to a program that does not read them."""

from collections.abc import Iterable
from contextvars import ContextVar

from dcos_etcd._base.notes import note_printed, warn_caller
from dcos_etcd._calls import log
from dcos_etcd.exceptions import SnapshotWarning
from dcos_etcd.models import Problem
from dcos_etcd.models._problems import list_problems

_ISSUED: ContextVar[tuple[Problem, ...]] = ContextVar("_ISSUED", default=())
"""The last Python warnings of the running call."""


def issue_problems(problems: Iterable[Problem]) -> None:
    """Issue a Python warning for each problem."""
    issued = tuple(dict.fromkeys(problems))
    for problem in issued:
        warn_caller(problem.message, SnapshotWarning)
        note_printed(problem.message)
    _ISSUED.set(issued)


def log_problem(topic: str, problem: Problem, *, is_error: bool = False, is_shown: bool = False) -> None:
    """Log a problem. `is_error` is true if it fails the run of a job. `is_shown` keeps it from stderr."""
    log.warning(topic, f"{'error' if is_error else 'warning'}: {problem}", is_shown=is_shown)


def log_warnings(result: object) -> None:
    """Log the warnings of the result of a public function."""
    issued = _ISSUED.get()
    _ISSUED.set(())
    for warning in list_problems(result):
        # Python has already printed an issued warning, unless the program filters it.
        log_problem("call", warning, is_shown=warning in issued)
