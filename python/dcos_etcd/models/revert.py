"""The steps and the result of `revert`, which undoes a mistake."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from dcos_etcd._base.output.formats import escape_bytes, format_large_count
from dcos_etcd._base.output.frames import rows_frame, table_frame
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.output.printable import FieldList, PrintableReport, Prose, ReportTable
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models._caches import RESTART_CACHES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Action: TypeAlias = Literal[
    "rescue",
    "protect",
    "wait",
    "create",
    "update",
    "link",
    "delete",
    "conflict",
    "blocked",
    "keep",
    "skip",
    "unchanged",
]

State: TypeAlias = Literal["back", "renewed", "left-alone", "not-back"]

WRITES = ("rescue", "protect", "wait", "create", "update", "link", "delete")
"""The actions that change the cluster."""
FAULTS = ("conflict", "blocked")
"""The actions of what can't be undone."""

_STATES: dict[State, str] = {
    "back": "restored",
    "renewed": "recreated by their owners",
    "left-alone": "left alone",
    "not-back": "NOT restored",
}


@dataclass(frozen=True, kw_only=True, slots=True)
class RevertStep:
    """What `revert` does with one key or Kubernetes object.

    Attributes:
        key: The key in etcd.
        action: `create`, `update` or `delete`. `rescue` stops a deletion in progress. `wait` creates an object when its
            deletion has ended, and `protect` keeps its disk meanwhile. `link` connects an object that is back to its
            owners and its volume. The others write nothing: a `conflict` was changed again later, `blocked` can't be
            undone, `keep` was created, `skip` belongs to a controller or a lease, and `unchanged` is right.
        resource: The type of an object, such as `deployments.apps`, or `None` for a plain key.
        namespace: The namespace of an object, or `None`.
        name: The name of an object, or `None`.
        detail: The reason, or what will be different from before.
        fields: For an update, each field as `path  now -> afterwards`. The values of Secrets are hidden.
        state: `None` in a plan. In a report, `back` was read back, and `renewed` was seen to be recreated by its owner.
            `left-alone` loses nothing by staying as it is. Everything else is `not-back`.
    """

    key: bytes
    action: Action
    resource: str | None = None
    namespace: str | None = None
    name: str | None = None
    detail: str = ""
    fields: tuple[str, ...] = ()
    state: State | None = None


@dataclass(frozen=True, kw_only=True, slots=True)
class RevertReport(ReportDisplay):
    """The result of `RevertPlan.apply`. It is true if it is `complete`.

    Attributes:
        complete: True if nothing is `left`.
        done: The steps that have changed the cluster, and were read back.
        left: What is not as it was before, each with the reason and a fix as its `detail`.
        warnings: What is different although the result is complete, such as a lost owner.
        revisions: The first and the last revision of the span. Repeat a plan with these, and not with a time.
        ledger: Each key and object of the plan once, with its `state`.
    """

    complete: bool
    done: tuple[RevertStep, ...]
    left: tuple[RevertStep, ...]
    warnings: tuple[str, ...]
    revisions: tuple[int, int]
    ledger: tuple[RevertStep, ...] = ()

    def __bool__(self) -> bool:
        return self.complete

    @property
    def ok(self) -> bool:
        """The same as `complete`."""
        return self.complete

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `done`, `left` or `ledger` as a `pandas.DataFrame`. The default is the first two."""
        return steps_frame((*self.done, *self.left)) if table is None else table_frame(self, table)

    def _printable(self) -> PrintableReport:
        states = Counter(one.state for one in self.ledger)
        counts = ", ".join(f"{states[state]:,} {text}" for state, text in _STATES.items() if states[state])
        rest = (
            f"INCOMPLETE: {len(self.left):,} could not be restored. Apply the fixes in the table above; "
            f"{advise_repeating(*self.revisions)}"
        )
        pairs = [
            ("done", count_actions(self.done) or "nothing"),
            *[("total", counts)] * bool(counts),
            *[("next", RESTART_CACHES)] * bool(self.done),
            ("result", "complete; the changes were read back from the cluster" if self.complete else rest),
        ]
        summary = FieldList(pairs, highlight="good" if self.complete else "critical")
        left = [steps_table("Left", self.left)] * (not self.complete)
        return PrintableReport("Revert result", (*left, summary), self.warnings)


def advise_repeating(first: int, last: int) -> str:
    """Name the revisions, because a span of time or one without an end would have others by then."""
    revisions = option("revisions", f"{first}-{last}")
    return either(
        f"to finish, run the same command with {revisions}",
        f"to finish, repeat the call with the same Mistake, or with the same path and {revisions}",
    )


def name_step(step: RevertStep) -> str:
    """Return the key, or a text such as `secrets shop/db`."""
    name = "/".join(filter(None, (step.namespace, step.name)))
    return f"{step.resource} {name}" if step.resource else escape_bytes(step.key) or "(unknown keys)"


def count_actions(steps: Iterable[RevertStep]) -> str:
    """Return a text such as `3 create, 1 conflict`."""
    return ", ".join(f"{count:,} {action}" for action, count in Counter(one.action for one in steps).items())


def steps_table(title: str, steps: Iterable[RevertStep]) -> ReportTable:
    """Return a row for each step. Skipped ones are counted by their type and reason."""
    return ReportTable(title, ("ACTION", "KEY OR OBJECT", "DETAIL"), _rows(steps))


def _rows(steps: Iterable[RevertStep]) -> Iterator[tuple[str, str, str]]:
    skipped: Counter[tuple[str, str]] = Counter()
    for one in steps:
        if one.action == "skip" and one.resource:
            skipped[one.resource, one.detail] += 1
        elif one.action != "unchanged":
            first, *rest = (*filter(None, [Prose(one.detail)]), *one.fields) or ("",)
            yield one.action, name_step(one), first
            yield from (("", "", line) for line in rest)
    for (resource, detail), count in skipped.items():
        yield "skip", f"{resource}: {format_large_count(count, 'object')}", detail


def steps_frame(steps: tuple[RevertStep, ...]) -> Any:  # noqa: ANN401 - pandas has no types
    """Return a `pandas.DataFrame` with a row for each step."""
    return rows_frame(RevertStep, steps)
