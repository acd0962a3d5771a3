"""The steps and the result of `revert`, which undoes a mistake."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Literal, TypeAlias

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import escape_bytes, format_large_count
from dcos_etcd._base.output.frames import rows_frame, table_frame
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.output.printable import (
    FieldList,
    Highlight,
    PrintableReport,
    Prose,
    ReportBlock,
    ReportTable,
    ShellLine,
)
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models._caches import RESTART_CACHES
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem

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

Code: TypeAlias = Literal[
    "", "created", "final", "finished", "heartbeat", "needs-etcd", "released", "renewed", "routine"
]

WRITES = ("rescue", "protect", "wait", "create", "update", "link", "delete")
"""The actions that change the cluster."""
FAULTS = ("conflict", "blocked")
"""The actions of what can't be undone."""

_DISKS = ("persistentvolumes", "persistentvolumeclaims")
_MAX_NAMED = 5


@model
class RevertStep:
    """What `revert` does with one key or Kubernetes object.

    Attributes:
        key: The key in etcd.
        action: `create`, `update` or `delete`. `rescue` stops a deletion in progress. `wait` creates an object when its
            deletion has ended, and `protect` keeps its disk meanwhile. `link` connects an object that is back to its
            owners and its volume. The others write nothing: a `conflict` was changed again later, `blocked` can't be
            undone, `keep` was created, `skip` belongs to a controller or a lease or must be named, and `unchanged`
            is right.
        resource: The type of an object, such as `deployments.apps`, or `None` for a plain key.
        namespace: The namespace of an object, or `None`.
        name: The name of an object, or `None`.
        detail: The reason, or what will be different from before.
        fields: For an update, each field as `path  now -> afterwards`. The values of Secrets are hidden. With
            `values`, a plain key has `- now` and `+ afterwards`.
        state: `None` in a plan. In a report, `back` was read back, and `renewed` was seen to be recreated by its owner.
            `left-alone` loses nothing by staying as it is. Everything else is `not-back`.
        code: The reason for programs, because the wording of `detail` can change. Most steps have none. `created` is
            kept unless `delete_created` is set. No other run can change what is `final`. `finished` is a run that has
            ended, and `released` a volume whose disk is being deleted. A program rewrites a `heartbeat` all the time,
            and has changed a `renewed` key under its lease. `needs-etcd` can be rescued with access to etcd.
            Kubernetes looks after what is `routine`.
    """

    key: bytes
    action: Action
    resource: str | None = None
    namespace: str | None = None
    name: str | None = None
    detail: str = ""
    fields: tuple[str, ...] = ()
    state: State | None = None
    code: Code = ""


@model
class NearbyChanges:
    """Changes that `revert` does not undo, although they can belong to the same mistake as the chosen ones.

    Attributes:
        first_revision: The revision of the first change.
        last_revision: The revision of the last change.
        summary: A text such as `/app/limits changed earlier, and that is not undone`.
        keys: The plain keys. It is empty for Kubernetes objects.
        is_doubtful: True if such changes are normal work in their folder. No wider command undoes them.
        revert: The shell command that undoes these changes. It prints its plan, and asks.
    """

    first_revision: int
    last_revision: int
    summary: str
    keys: tuple[bytes, ...] = ()
    is_doubtful: bool = False
    revert: str = ""


@model
class RevertReport(WithProblems, ReportDisplay):
    """The result of `RevertPlan.apply`.

    Attributes:
        complete: True if nothing is `left`. That says nothing about changes that were not chosen, such as `nearby`.
        done: The steps that have changed the cluster, and were read back.
        left: What is not as it was before, each with the reason and a fix as its `detail`.
        problems: What is different although the result is complete, such as a lost owner.
        revisions: The first and the last revision of the span. Repeat a plan with these, and not with a time.
        ledger: Each key and object of the plan once, with its `state`.
        nearby: The changes next to the chosen ones that are not routine, and were not undone.
        wider: The shell commands that undo the closest of these together with the chosen ones.
        unchecked: Why some changes next to the chosen ones could not be read, and so are missing from `nearby`.
    """

    complete: bool
    done: tuple[RevertStep, ...]
    left: tuple[RevertStep, ...]
    problems: tuple[Problem, ...]
    revisions: tuple[int, int]
    ledger: tuple[RevertStep, ...] = ()
    nearby: tuple[NearbyChanges, ...] = ()
    wider: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()

    @property
    def ok(self) -> bool:
        """The same as `complete`."""
        return self.complete

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `done`, `left`, `ledger` or `nearby` as a `pandas.DataFrame`. The default is the first two."""
        return steps_frame((*self.done, *self.left)) if table is None else table_frame(self, table)

    def _printable(self, shown: Collection[RevertStep] | None = None) -> PrintableReport:
        """After a plan with the steps `shown`, only what is left of disks is repeated."""
        verdict = f"{len(self.done):,} restored and read back from the cluster"
        if not self.complete:
            verdict = f"INCOMPLETE: {len(self.left):,} could not be restored, and {len(self.done):,} were"
            if not all(step.code == "final" for step in self.left):
                verdict += f". Apply the fixes above; {advise_repeating(*self.revisions)}"
        elif not self.done:
            verdict = "nothing had to be written"
        if self.nearby:
            verdict += "; the nearby changes above were not undone"
        highlight: Highlight = "warning" if self.nearby else "good"
        pairs = [*[("next", RESTART_CACHES)] * bool(self.done), ("result", verdict)]
        known = {(step.key, step.detail) for step in shown or () if step.resource not in _DISKS}
        left = [step for step in self.left if (step.key, step.detail) not in known]
        edges = nearby_blocks(self.nearby, self.unchecked) if shown is None else ()
        summary = FieldList(pairs, highlight=highlight if self.complete else "critical")
        return PrintableReport(
            "Revert result", (*edges, *[steps_table("Left", left)] * bool(left), summary), self.warnings
        )


def nearby_blocks(nearby: tuple[NearbyChanges, ...], unchecked: tuple[str, ...]) -> Iterator[ReportBlock]:
    """Show the changes that are left next to the chosen ones, each with its command."""
    for changes in nearby:
        remark = " (probably routine)" if changes.is_doubtful else ""
        heading = f"Nearby: {changes.summary}{remark}. Only if this belongs to the mistake, undo it afterwards:"
        yield FieldList([("run", ShellLine(changes.revert))] if changes.revert else [], heading)
    if unchecked:
        heading = "Some nearby changes could not be checked:"
        yield FieldList([("cause", Prose(cause)) for cause in unchecked], heading)


def advise_repeating(first: int, last: int) -> str:
    """Name the revisions, because a span of time or one without an end would have others by then."""
    if first > last:  # a state has no span
        return "to finish, repeat this"
    revisions = option("revisions", f"{first}-{last}")
    return either(
        f"to finish, run the same command with {revisions}",
        f"to finish, repeat the call with the same Mistake, or with the same path and {revisions}",
    )


def name_step(step: RevertStep) -> str:
    """Return the key, or a text such as `secrets shop/db`."""
    if not step.resource:
        return escape_bytes(step.key) or "(unknown keys)"
    return f"{step.resource} {'/'.join(filter(None, (step.namespace, step.name)))}"


def count_actions(steps: Iterable[RevertStep]) -> str:
    """Return a text such as `3 create, 1 conflict`."""
    return ", ".join(f"{count:,} {action}" for action, count in Counter(one.action for one in steps).items())


def steps_table(title: str, steps: Iterable[RevertStep]) -> ReportTable:
    """Return a row for each step. Skipped ones are counted by their type and reason, unless they are routine."""
    return ReportTable(title, ("ACTION", "KEY OR OBJECT", "DETAIL"), _rows(steps))


def _rows(steps: Iterable[RevertStep]) -> Iterator[tuple[str, str, str]]:
    skipped: dict[tuple[str, str], list[str]] = {}
    for one in steps:
        if one.action == "skip" and one.resource:
            if one.code != "routine":
                skipped.setdefault((one.resource, one.detail), []).append(name_step(one).partition(" ")[2])
        elif one.action != "unchanged" and not one.fields:
            yield one.action, name_step(one), one.detail and Prose(one.detail)
        elif one.action != "unchanged":
            first, *rest = (Prose(one.detail), *one.fields) if one.detail else one.fields
            yield one.action, name_step(one), first
            yield from (("", "", line) for line in rest)
    for (resource, detail), names in skipped.items():
        yield "skip", f"{resource}: {format_large_count(len(names), 'object')}", Prose(detail)
        yield "", "", Prose(", ".join(names[:_MAX_NAMED]) + ", ..." * (len(names) > _MAX_NAMED))


def steps_frame(steps: tuple[RevertStep, ...]) -> Any:  # noqa: ANN401 - pandas has no types
    """Return a `pandas.DataFrame` with a row for each step."""
    return rows_frame(RevertStep, steps)
