"""Draws the restorable times of several repositories on one time axis."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any

lazy from matplotlib.axes import Axes

from dcos_etcd._base.output import charts
lazy from dcos_etcd.models import Overview, RecordingGap, RestorableRange

_BAR_HEIGHT = 0.36
# The marks of drills stand above the bar of their repository.
_DRILL_OFFSET = -0.32


def plot_overview(overview: Overview, ax: Axes | None) -> Axes:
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
