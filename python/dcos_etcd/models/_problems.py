"""Makes and joins the problems of results. `src/base/problem/table.rs` has their ids."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Any

from dcos_etcd import _core
from dcos_etcd.models._convert import build_model
from dcos_etcd.models.problem import Problem

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data

_read_table = cache(_core.problem_table)


class WithProblems:
    """A result that stores one list, `problems`. Its other lists of warnings are derived from that one."""

    __slots__ = ()
    _DERIVED: tuple[str, ...] = ("warnings",)
    if TYPE_CHECKING:
        problems: tuple[Problem, ...]

    @property
    def warnings(self) -> tuple[str, ...]:
        """The messages of `problems`, without the alerts."""
        return tuple(problem.message for problem in list_problems(self))

    def _list_risks(self) -> tuple[Problem, ...]:
        return tuple(problem for problem in self.problems if problem.severity == "risk")

    def _omit_risks(self) -> tuple[str, ...]:
        """Return `warnings` for a report that shows the risks in a place of their own."""
        return tuple(problem.message for problem in self.problems if problem.severity in ("warning", "note"))


class WithNamedWarnings(WithProblems):
    """The result of a step of the job."""

    __slots__ = ()
    _DERIVED: tuple[str, ...] = ("warnings", "named_warnings", "notes")

    @property
    def named_warnings(self) -> tuple[Problem, ...]:
        """The warnings that reach the monitors of a job, such as a missing key, with their ids."""
        return tuple(problem for problem in self.problems if problem.severity == "warning")

    @property
    def notes(self) -> tuple[Problem, ...]:
        """The other warnings, with their ids."""
        return tuple(problem for problem in self.problems if problem.severity == "note")


def make_problem(problem_id: str, message: str, subject: str = "") -> Problem:
    """Return a warning about an event or a state, and a note about anything else. An unknown id raises `KeyError`."""
    kind, fails = _read_table()[problem_id]
    if kind in ("event", "state"):
        return Problem(id=problem_id, severity="warning", message=message, fails=fails, _subject=subject)
    return Problem(id=problem_id, severity="note", message=message, _subject=subject)


def make_problems(problem_id: str, messages: Iterable[str | None]) -> list[Problem]:
    """Return a problem for each message that is not empty."""
    return [make_problem(problem_id, message) for message in messages if message]


def make_risk(problem_id: str, message: str) -> Problem:
    """Return a problem that stops or fails the command, unless it is accepted."""
    return replace(make_problem(problem_id, message, problem_id), severity="risk")


def read_problems(found: Iterable[Data[Problem]]) -> tuple[Problem, ...]:
    """Convert the problems of the core."""
    return tuple(build_model(Problem, problem) for problem in found)


def omit_known(problems: Iterable[Problem], known: Sequence[Problem]) -> list[Problem]:
    """Return the problems that are new. One that is found a second time is recognized by its id and its subject."""
    subjects = {(problem.id, problem._subject) for problem in known if problem._subject}
    carried = set(map(id, known))
    return [one for one in problems if id(one) not in carried and (one.id, one._subject) not in subjects]


def join_problems(earlier: Sequence[Problem], later: Iterable[Problem]) -> tuple[Problem, ...]:
    return (*earlier, *omit_known(later, earlier))


def add_problems[R](result: R, problems: Iterable[Problem]) -> R:
    """Return a result with these problems before its own. A result without problems stays as it is."""
    model: Any = result
    if isinstance(result, WithProblems):
        model = replace(model, problems=(*problems, *result.problems))
    extended: R = model
    return extended


def list_problems(result: object) -> tuple[Problem, ...]:
    """Return the problems behind the `warnings` of any result."""
    return tuple(one for one in result.problems if one.severity != "alert") if isinstance(result, WithProblems) else ()
