"""Makes the warnings of `backup`, the job, `record`, `check` and `prune`. `src/base/warning.rs` has their ids."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any, TypeVar

from dcos_etcd import _core
from dcos_etcd.models.problem import Problem

R = TypeVar("R")


def make_warning(warning_id: str, message: str) -> Problem:
    """Return a warning with the severity of its class. An id that the table lacks raises `KeyError`."""
    is_note = _core.warning_classes()[warning_id] == "note"
    fails = warning_id in _core.failing_warnings()
    return Problem(id=warning_id, severity="note" if is_note else "warning", message=message, fails=fails)


def add_warnings(report: R, warnings: Iterable[Problem]) -> R:
    """Return a report with these warnings before its own. A report without fields for ids gets only the messages."""
    added = list(warnings)
    fields: dict[str, list[Any]] = {
        "warnings": [warning.message for warning in added],
        "named_warnings": [warning for warning in added if warning.severity != "note"],
        "notes": [warning for warning in added if warning.severity == "note"],
    }
    model: Any = report
    extended: R = replace(
        model, **{name: (*new, *getattr(model, name)) for name, new in fields.items() if hasattr(model, name)}
    )
    return extended


def list_warnings(report: object) -> list[Problem]:
    """Return all warnings of a report.

    The reports of other commands, and those that a program has built itself, have messages without an id. These count
    as notes.
    """
    known = [*getattr(report, "named_warnings", ()), *getattr(report, "notes", ())]
    messages = {warning.message for warning in known}
    others = (message for message in getattr(report, "warnings", ()) if message not in messages)
    return [*known, *(Problem(id="unnamed", severity="note", message=message) for message in others)]
