"""Makes the warnings of `backup`, the job, `record`, `check` and `prune`. `src/base/warning.rs` has their ids."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from dcos_etcd import _core
from dcos_etcd.models.problem import Problem


class WithWarnings:
    """A report that stores its warnings with their ids, in the field `_problems`."""

    __slots__ = ()
    _DERIVED = ("warnings", "named_warnings", "notes")
    _problems: tuple[Problem, ...]

    @property
    def warnings(self) -> tuple[str, ...]:
        """The messages of all warnings."""
        return tuple(problem.message for problem in self._problems)

    @property
    def named_warnings(self) -> tuple[Problem, ...]:
        """The warnings that reach the monitors of a job, such as a missing key, with their ids."""
        return tuple(problem for problem in self._problems if problem.severity != "note")

    @property
    def notes(self) -> tuple[Problem, ...]:
        """The other warnings, with their ids."""
        return tuple(problem for problem in self._problems if problem.severity == "note")


def make_warning(warning_id: str, message: str) -> Problem:
    """Return a warning with the severity of its class. An id that the table lacks raises `KeyError`."""
    is_note = _core.warning_classes()[warning_id] == "note"
    fails = warning_id in _core.failing_warnings()
    return Problem(id=warning_id, severity="note" if is_note else "warning", message=message, fails=fails)


def add_warnings[R](report: R, warnings: Iterable[Problem]) -> R:
    """Return a report with these warnings before its own. A report without ids gets only the messages."""
    model: Any = report
    if isinstance(report, WithWarnings):
        model = replace(model, _problems=(*warnings, *report._problems))
    elif hasattr(report, "warnings"):
        model = replace(model, warnings=(*(warning.message for warning in warnings), *model.warnings))
    extended: R = model
    return extended


def list_warnings(report: object) -> tuple[Problem, ...]:
    """Return all warnings of a report. Messages without an id count as notes."""
    if isinstance(report, WithWarnings):
        return report._problems
    return tuple(Problem(id="unnamed", severity="note", message=text) for text in getattr(report, "warnings", ()))
