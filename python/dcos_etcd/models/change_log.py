"""The result of `log`, which lists the changes of a span of time."""

from collections.abc import Iterator
from dataclasses import InitVar, asdict, field
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from dcos_etcd._base.model import model
from dcos_etcd._base.output import charts
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.formats import (
    escape_bytes,
    format_large_count,
    format_span,
    format_time,
)
from dcos_etcd._base.output.frames import table_frame
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable, ShellLine
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem

_SECONDS_PER_DAY = 86400
_MIN_SHOWN_SECONDS = 2
_DAY = "%a %m-%d %H:%MZ"


class LoggedChange(NamedTuple):
    """One put or deletion.

    Attributes:
        time: When the recorder received it, or `None` in a backup.
        is_late: True if it may have been made long before `time`, because the recorder was not connected.
        revision: The revision.
        action: `created`, `changed` or `deleted`.
        key: The key.
        size: The size of the new value in bytes, or 0 for a deletion.
    """

    time: datetime | None
    is_late: bool
    revision: int
    action: Literal["created", "changed", "deleted"]
    key: bytes
    size: int


@model
class ChangeGroup:
    """Similar changes, which are one line of the log. Other changes can lie between them.

    Attributes:
        started_at: When the recorder received the first change, or `None` in a backup.
        ended_at: When it received the last one.
        is_late: True if the changes may have begun long before `started_at`, because the recorder was not connected.
        first_revision: The revision of the first change.
        last_revision: The revision of the last change.
        kind: `write`, `deletion`, `leased` for deleted keys that had a lease, `transient` for deletions that are normal
            work, such as those of a queue, or `routine` for the heartbeats and Events of Kubernetes.
        summary: A text such as `8 keys deleted below /team/`. It never contains a value.
        prefix: The longest common prefix of the keys.
        created: The number of puts that created a key.
        changed: The number of other puts.
        deleted: The number of deletions.
        undo: For a single deletion, a shell command that undoes only this group, if there is one. For Kubernetes
            objects it does not ask. `Mistake.revert` is the command for people.
        note: What the command leaves out, or why a single deletion has none.
        is_routine: True for the normal work of programs, which is printed only on request.
        made_after: Without recorded changes, the time of the last backup before it, if there is one.
        made_before: The time of the first backup after it.
    """

    started_at: datetime | None
    ended_at: datetime | None
    is_late: bool
    first_revision: int
    last_revision: int
    kind: Literal["write", "deletion", "leased", "transient", "routine"]
    summary: str
    prefix: bytes
    created: int
    changed: int
    deleted: int
    undo: str | None = None
    note: str | None = None
    is_routine: bool = False
    made_after: datetime | None = None
    made_before: datetime | None = None


@model
class Mistake:
    """One operation: what was changed and deleted in one place, without a pause of 10 seconds.

    `plan_revert` takes it in place of a path.

    Attributes:
        summary: A text such as `namespace shop deleted with 51 objects`.
        started_at: When the recorder received the first change, or `None` in a backup.
        first_revision: The revision of the first change.
        last_revision: The revision of the last change.
        deleted: The number of deleted keys or objects.
        changed: The number of those that were only changed.
        revert: The shell command that undoes it. It prints its plan, and asks.
        note: What to know about the command, or why there is none.
        created: The number of new webhooks, policies, quotas and default classes.
        manager: The field manager that has made a change. It is `None` for kubectl, and deletions show none.
        taken_back_at: When `revert` has undone it, by its note in the repository.
        made_after: Without recorded changes, the time of the last backup before it, if there is one.
        made_before: The time of the first backup after it.
    """

    summary: str
    started_at: datetime | None
    first_revision: int
    last_revision: int
    deleted: int
    changed: int
    revert: str | None
    note: str | None
    created: int = 0
    manager: str | None = None
    taken_back_at: datetime | None = None
    made_after: datetime | None = None
    made_before: datetime | None = None
    _is_suspect: bool = field(default=True, repr=False, metadata={"json": False})
    if TYPE_CHECKING:
        _arguments: dict[str, Any] | None = None
    else:
        # `replace` passes an `InitVar` on.
        _arguments: InitVar[dict[str, Any] | None] = None

        def __post_init__(self, arguments: dict[str, Any] | None) -> None:
            vars(self)["_arguments"] = arguments

    def __reduce__(self) -> tuple[object, ...]:
        """Keep the arguments of `plan_revert` in a copy."""
        return partial(type(self), **asdict(self), _arguments=self._arguments), ()

    def _choose(self) -> dict[str, Any]:
        """Return the arguments of `plan_revert` that `revert` stands for."""
        if self._arguments is None:
            cause = self.note if self.revert is None else "it is not from a result of log()"
            raise InvalidArgumentError(f'"{self.summary}" can\'t be undone: {cause}')
        return self._arguments


@model
class ChangeCounts:
    """The changes in one step of a `ChangeLog`.

    Attributes:
        start: The first second of the step as a Unix time. Without times, its first revision.
        created: The number of puts that created a key.
        changed: The number of other puts.
        deleted: The number of deletions.
    """

    start: int
    created: int
    changed: int
    deleted: int


@model
class ChangeLog(WithProblems, ReportDisplay):
    """The result of `log`.

    Attributes:
        path: The repository, or the backup that was read.
        has_times: True for recorded changes. A backup has no times.
        groups: The changes, in the order in which the groups begin.
        operations: What is not routine, and can be undone with one command each: first those with changes,
            then those that only delete, each oldest first.
        hidden_operations: The number of further ones, above the limit.
        hidden_mistakes: The number of `mistakes` among those.
        undo: A command as in `ChangeGroup` that undoes the last deletion, if there is one. If its operation has
            changed a key and then deleted it, the key gets its value from before both steps.
        step: The length of each item of `counts`, in seconds. Without times, it is in revisions.
        counts: The changes over time, in at most 240 steps. Steps without changes and `routine` changes are left out.
        compact_revision: In a backup, the revision before which etcd has removed the history. Otherwise 0.
        problems: All warnings, each with its id.
        ends_at: The time of the backup that was read, if it lies in a repository. Later changes are missing.
    """

    path: str
    has_times: bool
    groups: tuple[ChangeGroup, ...]
    undo: str | None
    step: int
    counts: tuple[ChangeCounts, ...]
    compact_revision: int
    problems: tuple[Problem, ...]
    hidden_mistakes: int = 0
    operations: tuple[Mistake, ...] = ()
    hidden_operations: int = 0
    ends_at: datetime | None = None
    _ending: tuple[str, str | None] | None = field(default=None, repr=False, compare=False, metadata={"json": False})
    _hints: tuple[str, ...] = field(default=(), repr=False, compare=False, metadata={"json": False})

    _DERIVED = ("mistakes", "gaps", "damaged", "warnings")

    @property
    def gaps(self) -> tuple[str, ...]:
        """A message for each part of the span that was not recorded or was compacted."""
        return tuple(problem.message for problem in self.problems if problem.id == "changes-missing")

    @property
    def damaged(self) -> tuple[str, ...]:
        """A message for each change file of the span that can't be read, so that its changes are missing."""
        return tuple(problem.message for problem in self.problems if problem.id == "changes-damaged")

    @property
    def mistakes(self) -> tuple[Mistake, ...]:
        """The `operations` that are most likely accidents.

        These are deletions, changes of Kubernetes objects, and rare overwrites among keys that clients rewrite all the
        time, such as heartbeats. To see every overwrite, use `operations`.
        """
        return tuple(operation for operation in self.operations if operation._is_suspect)

    @property
    def ok(self) -> bool:
        """True if no change file of the span is corrupt."""
        return not self.damaged

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `groups`, `counts`, `operations` or `mistakes` as a `pandas.DataFrame`. The default is `groups`.

        The prefixes are text, as `dcos-etcdctl keys` prints keys.
        """
        frame = table_frame(self, table)
        if "prefix" in frame:
            frame["prefix"] = [escape_bytes(group.prefix) for group in self.groups]
        return frame

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw the numbers of created, changed and deleted keys over time, or by revision if there are no times.

        Args:
            ax: The axes to draw on. `None` creates a new figure.

        Raises:
            MissingDependencyError: matplotlib is not installed.
        """
        return plot_changes(self, ax)

    def _list_changes(self, *, with_routine: bool = False) -> list[ReportTable | FieldList]:
        rows = [(_period(one), _span(one), one.summary) for one in self.groups if with_routine or not one.is_routine]
        start = 0 if self.has_times or self.ends_at else 1
        table = ReportTable("Changes", ("TIME", "REVISION", "CHANGES")[start:], (row[start:] for row in rows))
        hidden = len(self.groups) - len(rows)
        note = f"Not shown: {format_large_count(hidden, 'row')} of routine changes. See {either('--all', '`groups`')}."
        return [*[table] * bool(rows), *[FieldList((), note)] * bool(hidden)]

    def _advice(self) -> list[tuple[str, str | None]]:
        """Return a text and a command for each operation, between what has no command and the end of the data."""
        advice: list[tuple[str, str | None]] = [(text, None) for text in _explain_others(self)]
        for one in sorted(self.operations, key=lambda entry: (entry.started_at or 0, entry.first_revision)):
            time = f"{when}, " if (when := _when(one)) else ""
            name = f'"{one.summary}" ({time}revision {_span(one)})'
            if one.taken_back_at:
                advice.append((f"{name} was undone at {format_time(one.taken_back_at)}.", None))
            elif one.revert is None:
                advice.append((f"No command can undo {name}: {one.note}.", None))
            else:
                advice.append((f"To undo {name}{f'; {one.note}' if one.note else ''}:", one.revert))
        return [*advice, self._ending] if self._ending else advice

    def _printable(self) -> PrintableReport:
        advice = (FieldList([("run", ShellLine(command))] if command else [], text) for text, command in self._advice())
        changes = self._list_changes() if self.groups or self.operations else [FieldList((), "no changes were found")]
        return PrintableReport(f"Changes in {self.path}", (*changes, *advice), self.warnings)


def format_arrival(time: datetime | None, *, is_late: bool) -> str:
    """Format the time at which the recorder received a change."""
    return "" if time is None else f"{'before ' if is_late else ''}{format_time(time)}"


def _when(entry: ChangeGroup | Mistake) -> str:
    after, before = entry.made_after, entry.made_before
    if before is None:
        return format_arrival(entry.started_at, is_late=isinstance(entry, ChangeGroup) and entry.is_late)
    return f"between {after:{_DAY}} and {before:{_DAY}}" if after else f"before {before:{_DAY}}"


def _span(group: ChangeGroup | Mistake) -> str:
    return format_span(group.first_revision, group.last_revision)


def _period(group: ChangeGroup) -> str:
    """Return the times of the first and the last change. The date is repeated only if it differs."""
    first, last = group.started_at, group.ended_at
    if first is None or last is None or (last - first).total_seconds() < _MIN_SHOWN_SECONDS:
        return _when(group)
    end = format_time(last).removeprefix(f"{first:%Y-%m-%d}T")
    return f"{format_time(first)}{' or earlier' * group.is_late} to {end}"


def _explain_others(log: ChangeLog) -> Iterator[str]:
    reasons = {
        "leased": "the lease has probably expired. If it is still alive, revert can undo the deletion",
        "transient": "this looks like routine activity of an application or controller",
    }
    listing = f"To list all deleted keys, pass {either('--deleted --keys', 'deleted=True and `on_change`')}."
    for kind, reason in reasons.items():
        if count := sum(one.deleted for one in log.groups if one.kind == kind):
            yield f"No undo command for {format_large_count(count, 'deleted key')}: {reason}. {listing}"
    if log.hidden_operations:
        filters = f"{option('prefix')}, {option('since')} or {option('revisions')}"
        yield f"For the commands of {log.hidden_operations:,} more mistakes, narrow the log with {filters}."
    yield from log._hints


def plot_changes(log: ChangeLog, ax: Axes | None) -> Axes:
    """Draw the bars side by side on a logarithmic axis, so that a few deletions are still seen."""
    axes = charts.ensure_axes(ax, 8, "log.plot()")
    starts, width = [float(one.start) for one in log.counts], float(log.step)
    if log.has_times:
        starts = [charts.time_position(datetime.fromtimestamp(start, UTC)) for start in starts]
        width /= _SECONDS_PER_DAY
        charts.show_times(axes)
    else:
        axes.xaxis.set_major_formatter(charts.revision_tick)
    series = (("created", charts.LIVE_COLOR), ("changed", charts.FREE_COLOR), ("deleted", charts.HISTORY_COLOR))
    width, most = width / len(series), 0
    for position, (name, color) in enumerate(series):
        heights = [getattr(one, name) for one in log.counts]
        axes.bar([start + position * width for start in starts], heights, width, align="edge", color=color, label=name)
        most = max([most, *heights])
    axes.set_yscale("symlog", linthresh=1, subs=range(2, 10))
    axes.set_ylim(0, 10 ** len(str(most)))  # only powers of ten have a label
    axes.yaxis.set_major_formatter(lambda count, _position: f"{count:,.0f}")
    unit = "second" if log.has_times else "revision"
    period = unit if log.step == 1 else f"{log.step:,} {unit}s"
    axes.set_ylabel(f"keys per {period}\n(logarithmic scale)")
    axes.set_title("Changes over time (UTC)" if log.has_times else "Changes by revision")
    charts.add_legend(axes, columns=3)
    return axes
