"""Keeps the state of each key of a plan. A key that needs a write is not back until it was read back."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from dcos_etcd.models import RevertReport, RevertStep
from dcos_etcd.models._problems import make_problems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.revert import FAULTS, WRITES, Code, State


class Ledger:
    """The only source of the word "complete".

    Attributes:
        written: The steps that have changed the cluster, by their keys.
        revisions: The revisions of the cluster before and after the writes.
        problems: What is different from before, although it is not left.
    """

    def __init__(self, planned: Iterable[RevertStep]) -> None:
        self._entries: dict[bytes, tuple[RevertStep, State | None]] = {}
        self.written: dict[bytes, RevertStep] = {}
        self.revisions: list[int] = []
        self.problems: list[Problem] = []
        # What the plan has found comes first, because other steps can fail for it.
        for step in sorted(planned, key=lambda one: one.action not in FAULTS):
            if step.action in WRITES or step.action == "unchanged":
                self._entries[step.key] = step, None
            else:
                self.enter(step)

    def enter(self, step: RevertStep, state: State | None = None) -> None:
        """Enter what a key needs by its last reading."""
        if step.action in WRITES:
            return self.refuse(step, "it was changed while it was written")
        if step.action == "unchanged":
            step, state = self.written.get(step.key, step), "back"
        self._entries[step.key] = step, state or ("not-back" if step.action in FAULTS else "left-alone")
        return None

    def confirm(self, steps: Iterable[RevertStep]) -> None:
        """Enter the steps whose writes were read back."""
        for step in steps:
            self.written[step.key], self._entries[step.key] = step, (step, "back")

    def warn(self, problem_id: str, *messages: str | None) -> None:
        self.problems += make_problems(problem_id, messages)

    def refuse(self, step: RevertStep, detail: str, code: Code = "") -> None:
        self.enter(replace(step, action="blocked", detail=detail, code=code))

    @property
    def is_complete(self) -> bool:
        return all(state not in (None, "not-back") for _, state in self._entries.values())

    def report(self, span: tuple[int, int]) -> RevertReport:
        unread = partial(replace, action="blocked", detail="it was not read back", code="", state="not-back")
        entries = tuple(_with_state(step, state) if state else unread(step) for step, state in self._entries.values())
        left = tuple(one for one in entries if one.state == "not-back")
        return RevertReport(
            complete=self.is_complete,
            done=tuple(one for one in entries if one.state == "back" and one.key in self.written),
            left=left,
            problems=tuple(dict.fromkeys(self.problems)),
            revisions=span,
            ledger=entries,
        )


def _with_state(step: RevertStep, state: State) -> RevertStep:
    """`dataclasses.replace` takes three times as long, and a plan can have millions of steps."""
    return RevertStep(
        key=step.key,
        action=step.action,
        resource=step.resource,
        namespace=step.namespace,
        name=step.name,
        detail=step.detail,
        fields=step.fields,
        state=state,
        code=step.code,
    )
