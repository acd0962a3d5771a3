"""The result of checking the repositories of several clusters."""

from collections.abc import Iterable, Sequence
from dataclasses import field, replace
from datetime import UTC, datetime
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output import charts
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.formats import format_age, format_count, format_size, format_time
from dcos_etcd._base.output.printable import FieldList, PrintableReport, Prose, ReportBlock, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.repository import DrillResult, RecordingGap, RepositoryAlarm, RepositoryCheck, RestorableRange
lazy from dcos_etcd._base.output.frames import import_pandas

_HIDDEN = {"json": False}
_BAR_HEIGHT = 0.36
# The marks of drills stand above the bar of their repository.
_DRILL_OFFSET = -0.32


@model
class CheckedRepository(WithProblems):
    """One row of an `Overview`. The facts are `None` if the repository lacks them, or could not be read.

    Attributes:
        name: The path without the folder that all rows share.
        path: The path or URL.
        restorable_until: As in `RepositoryCheck`.
        last_drill_at: The time at which the last successful drill ended.
        last_drill_seconds: Its duration.
        size: The size of all backups in bytes.
        encrypted: True if the newest good backup is encrypted.
        problems: The alerts and the warnings, or the reason why the repository could not be checked.
        check: The whole result, or `None` if the repository could not be checked.
        restorable: As in `BackupList`.
        gaps: As in `BackupList`.
    """

    name: str
    path: str
    restorable_until: datetime | None = None
    last_drill_at: datetime | None = None
    last_drill_seconds: float | None = None
    size: int | None = None
    encrypted: bool | None = None
    problems: tuple[Problem, ...] = ()
    check: RepositoryCheck | None = None
    restorable: tuple[RestorableRange, ...] = ()
    gaps: tuple[RecordingGap, ...] = ()
    _backup_times: tuple[datetime, ...] = field(default=(), repr=False, compare=False, metadata=_HIDDEN)
    _drills: tuple[DrillResult, ...] = field(default=(), repr=False, compare=False, metadata=_HIDDEN)
    _error: Exception | None = field(default=None, repr=False, compare=False, metadata=_HIDDEN)

    _DERIVED = ("ok",)

    @property
    def ok(self) -> bool:
        """True if the repository was checked, and `RepositoryCheck.ok` is true."""
        return self.check is not None and self.check.ok

    def __bool__(self) -> bool:
        """Return `ok`, so that no failed result passes an `if`."""
        return self.ok

    def __fspath__(self) -> str:
        """Return `path`, so that each function that takes a repository takes this row."""
        return self.path

    def _outcome(self) -> RepositoryCheck | Exception:
        return self.check if self.check is not None else self._error or OSError("the repository was not checked")

    def _name_verdict(self) -> str:
        if self.check is None:
            return "not checked"
        if not self.ok:
            return "FAILED"
        return "warning" if self.check._has_doubts() else "healthy"

    def _list_cells(self, now: datetime) -> tuple[str | None, ...]:
        until, drilled = self.restorable_until, self.last_drill_at
        return (
            self.name,
            self._name_verdict(),
            None if until is None else format_time(until),
            None if until is None else format_age(now - until),
            None if drilled is None else f"{format_time(drilled)}, in {self.last_drill_seconds:.1f} s",
            None if self.size is None else format_size(self.size),
            None if self.encrypted is None else "yes" if self.encrypted else "no",
        )


@model
class Overview(WithProblems, TabularReport):
    """The result of `dcos_etcd.check`. The verdict is `ok`.

    Attributes:
        repositories: One row for each repository, sorted by path.
    """

    repositories: tuple[CheckedRepository, ...]
    _is_single: bool = field(default=False, repr=False, compare=False, metadata=_HIDDEN)
    _notes: tuple[Problem, ...] = field(default=(), repr=False, compare=False, metadata=_HIDDEN)

    _DERIVED = ("healthy", "alarms", "problems")

    @property
    def ok(self) -> bool:
        """True if each repository is `ok`."""
        return all(self.repositories)

    @property
    def healthy(self) -> bool:
        """True if each repository was checked, and `RepositoryCheck.healthy` is true."""
        return all(one.check is not None and one.check.healthy for one in self.repositories)

    @property
    def problems(self) -> tuple[Problem, ...]:  # type: ignore[override] # it is derived here
        """The problems of all repositories. Each message begins with the name of its repository."""
        rows = self.repositories
        return (
            *(replace(one, message=f"{row.name}: {one.message}") for row in rows for one in row.problems),
            *self._notes,
        )

    @property
    def alarms(self) -> tuple[RepositoryAlarm, ...]:
        """The alerts and the failed checks among `problems`."""
        alerts = (problem for problem in self.problems if problem.severity in ("alert", "failure"))
        return tuple(RepositoryAlarm(id=alert.id, message=alert.message) for alert in alerts)

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return a `pandas.DataFrame` with one row for each repository, or with the rows of `"problems"`."""
        if table not in (None, "repositories"):
            return TabularReport.to_pandas(self, table)
        pd, rows = import_pandas(), self.repositories
        time = "datetime64[s, UTC]"
        kinds = {"name": "str", "ok": "bool", "restorable_until": time, "last_drill_at": time}
        kinds |= {"last_drill_seconds": "Float64", "size": "Int64", "encrypted": "boolean", "path": "str"}
        columns = {name: pd.Series([getattr(row, name) for row in rows], dtype=kind) for name, kind in kinds.items()}
        return pd.DataFrame({**columns, "problems": [[problem.id for problem in row.problems] for row in rows]})

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw the restorable times of each repository, with its gaps and its drills. This needs matplotlib.

        Args:
            ax: The axes to draw on. `None` creates a figure.
        """
        return _plot_overview(self, ax)

    def _describe_failure(self) -> str | None:
        """Return the text for the ping of a failed check."""
        failed = [row for row in self.repositories if not row.ok]
        causes = (f"{row.name}: {problem}" for row in failed for problem in row.problems if problem.severity != "note")
        return "; ".join(causes) if failed else None

    def _printable(self) -> PrintableReport:
        now, rows = datetime.now(UTC), self.repositories
        columns = ("NAME", "VERDICT", "RESTORABLE UNTIL", "AGE", "LAST DRILL", "SIZE", "ENCRYPTED")
        cells = (row._list_cells(now) for row in rows)
        blocks: list[ReportBlock] = [ReportTable("repositories", columns, cells, right_aligned=["AGE", "SIZE"])]
        for row in rows:
            pairs = [(one.severity, Prose(f"{one.message} [{one.id}]")) for one in row.problems]
            if pairs:
                blocks.append(FieldList(pairs, f"{row.name} ({row.path})", "warning" if row.ok else "critical"))
        failed = [row.name for row in rows if not row.ok]
        verdict = f"{len(failed)} of {len(rows)} failed" if failed else f"{format_count(len(rows), 'check')} passed"
        blocks.append(FieldList([("verdict", verdict)], highlight="critical" if failed else "good"))
        return PrintableReport("Repositories", tuple(blocks), tuple(note.message for note in self._notes))


def _plot_overview(overview: Overview, ax: Axes | None) -> Axes:
    rows = overview.repositories
    axes = charts.ensure_axes(ax, 2 * len(rows) + 2, "overview.plot()")
    axes.use_sticky_edges = False  # or the oldest backup would lie on the frame
    numbered = list(enumerate(rows))
    ranges = [(position, one) for position, row in numbered for one in row.restorable]
    gaps = [(position, one) for position, row in numbered for one in row.gaps]
    _draw_bars(axes, ranges, "every second", charts.LIVE_COLOR)
    _draw_bars(axes, [gap for gap in gaps if gap[1].reason != "received-late"], "gap", charts.HISTORY_COLOR)
    _draw_bars(axes, [gap for gap in gaps if gap[1].reason == "received-late"], "by revision only", charts.FREE_COLOR)
    backups = [(position, time) for position, row in numbered for time in row._backup_times]
    _draw_marks(axes, backups, "backup", marker="|", markersize=13, color=charts.MARK_COLOR)
    drills = [(position + _DRILL_OFFSET, drill) for position, row in numbered for drill in row._drills]
    passed, failed = ([(y, one.finished_at) for y, one in drills if one.ok is ok] for ok in (True, False))
    _draw_marks(axes, passed, "passed drill", marker="v", color=charts.GOOD_COLOR)
    _draw_marks(axes, failed, "failed drill", marker="X", color=charts.BAD_COLOR)
    axes.axvline(charts.time_position(datetime.now(UTC)), color=charts.FREE_COLOR, linestyle=":", label="now")
    labels = [f"{charts.format_label(row.name)}\n{row._name_verdict()}" for row in rows]
    axes.set_yticks(range(len(rows)), labels)
    for label, row in zip(axes.get_yticklabels(), rows, strict=True):
        if not row.ok:
            label.set_color(charts.BAD_COLOR)
    axes.set_ylim(len(rows) - 0.5, -0.6)
    charts.show_times(axes)
    axes.set_title("Restorable times (UTC)")
    charts.add_legend(axes, columns=3)
    return axes


def _draw_bars(axes: Axes, spans: Sequence[tuple[int, RestorableRange | RecordingGap]], label: str, color: str) -> None:
    """The edge keeps a span of seconds visible on an axis of weeks."""
    if spans:
        starts = [charts.time_position(span.started_at) for _, span in spans]
        widths = [charts.time_position(span.ended_at) - start for (_, span), start in zip(spans, starts, strict=True)]
        axes.barh([y for y, _ in spans], widths, _BAR_HEIGHT, starts, color=color, edgecolor=color, label=label)


def _draw_marks(axes: Axes, marks: Iterable[tuple[float, datetime]], label: str, **style: Any) -> None:  # noqa: ANN401 - of matplotlib
    if points := [(charts.time_position(time), y) for y, time in marks]:
        axes.plot([x for x, _ in points], [y for _, y in points], linestyle="none", label=label, **style)
