"""The steps and the result of `revert`, which undoes a mistake."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from dcos_etcd._base.output.formats import escape_bytes, format_large_count, format_span
from dcos_etcd._base.output.frames import rows_frame, table_frame
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.output.printable import FieldList, PrintableReport, Prose, ReportTable, ShellLine
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models._caches import RESTART_CACHES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dcos_etcd._base.output.printable import Highlight, ReportBlock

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
class NearbyChanges:
    """Changes that `revert` does not undo, although they can belong to the same mistake as the chosen ones.

    Attributes:
        first_revision: The revision of the first change.
        last_revision: The revision of the last change.
        summary: A text such as `/app/limits changed earlier, and that is not undone`.
        keys: The plain keys. It is empty for Kubernetes objects.
        is_doubtful: True if such changes are normal work in their folder. No wider command undoes them.
    """

    first_revision: int
    last_revision: int
    summary: str
    keys: tuple[bytes, ...] = ()
    is_doubtful: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class RevertReport(ReportDisplay):
    """The result of `RevertPlan.apply`. It is true if it is `complete`.

    Attributes:
        complete: True if nothing is `left`. That says nothing about changes that were not chosen, such as `nearby`.
        done: The steps that have changed the cluster, and were read back.
        left: What is not as it was before, each with the reason and a fix as its `detail`.
        warnings: What is different although the result is complete, such as a lost owner.
        revisions: The first and the last revision of the span. Repeat a plan with these, and not with a time.
        ledger: Each key and object of the plan once, with its `state`.
        nearby: The changes next to the chosen ones that are not routine, and were not undone.
        wider: The shell commands that undo the closest of these together with the chosen ones.
        unchecked: Why some changes next to the chosen ones could not be read, and so are missing from `nearby`.
    """

    complete: bool
    done: tuple[RevertStep, ...]
    left: tuple[RevertStep, ...]
    warnings: tuple[str, ...]
    revisions: tuple[int, int]
    ledger: tuple[RevertStep, ...] = ()
    nearby: tuple[NearbyChanges, ...] = ()
    wider: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return self.complete

    @property
    def ok(self) -> bool:
        """The same as `complete`."""
        return self.complete

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `done`, `left`, `ledger` or `nearby` as a `pandas.DataFrame`. The default is the first two."""
        return steps_frame((*self.done, *self.left)) if table is None else table_frame(self, table)

    def _printable(self) -> PrintableReport:
        states = Counter(one.state for one in self.ledger)
        counts = ", ".join(f"{states[state]:,} {text}" for state, text in _STATES.items() if states[state])
        rest = (
            f"INCOMPLETE: {len(self.left):,} could not be restored. Apply the fixes in the table above; "
            f"{advise_repeating(*self.revisions)}"
        )
        scope = "this run did not undo the changes below" if self.nearby else "only the chosen changes were checked"
        verdict = f"{states['back']:,} of {len(self.ledger):,} restored and read back from the cluster; {scope}"
        pairs = [
            ("done", count_actions(self.done) or "nothing"),
            *[("total", counts)] * bool(counts),
            *[("next", RESTART_CACHES)] * bool(self.done),
            ("result", verdict if self.complete else rest),
        ]
        highlight: Highlight = "warning" if self.nearby or self.unchecked else "good"
        summary = FieldList(pairs, highlight=highlight if self.complete else "critical")
        left = [steps_table("Left", self.left)] * (not self.complete)
        edges = nearby_blocks(self.nearby, self.wider, self.unchecked)
        return PrintableReport("Revert result", (*left, summary, *edges), self.warnings)


def nearby_blocks(
    nearby: tuple[NearbyChanges, ...], wider: tuple[str, ...], unchecked: tuple[str, ...]
) -> Iterator[ReportBlock]:
    """Show the changes that are left next to the chosen ones, and the commands that undo more."""
    if nearby:
        rows = (
            (
                format_span(changes.first_revision, changes.last_revision),
                Prose(f"{changes.summary} (probably routine)" if changes.is_doubtful else changes.summary),
            )
            for changes in nearby
        )
        yield ReportTable("Nearby changes", ("REVISION", "NEARBY CHANGES THAT ARE NOT UNDONE"), rows)
    if wider:
        heading = "If the closest of these changes belong to the mistake, undo all of it:"
        yield FieldList([("run", ShellLine(command)) for command in wider], heading)
    if unchecked:
        heading = "Some nearby changes could not be checked, so a part of the mistake may be left:"
        yield FieldList([("cause", Prose(cause)) for cause in unchecked], heading)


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
