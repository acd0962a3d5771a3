"""Draws charts of statistics, changes and diagnoses with matplotlib."""

from __future__ import annotations

from datetime import datetime, timezone
from typing import TYPE_CHECKING, Literal

from dcos_etcd._base.output.formats import escape_bytes, format_size
from dcos_etcd.display import largest_prefixes
from dcos_etcd.exceptions import InvalidArgumentError, MissingDependencyError

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from dcos_etcd.models import ChangeLog, Diagnosis, EndpointFacts, SnapshotStats

# The chart colors are readable on light and dark backgrounds, and also for people with color blindness.
_LIVE_COLOR, _HISTORY_COLOR, _FREE_COLOR = "#4a90d9", "#e0913a", "#9aa5b1"
_SECONDS_PER_DAY = 86400
_MAX_LABEL_LENGTH = 40
_BAR_HEIGHT, _MARGIN_HEIGHT = 0.32, 1.4
# The distance between two axis ticks is 1, 2, 5 or 10 times a power of ten. So the ticks have round numbers, and their
# short labels are exact.
_TICK_STEPS = (1, 2, 5, 10)


def plot_used_space(
    stats: SnapshotStats, ax: Axes | None, *, by: Literal["prefix", "revision"], max_prefix_bars: int
) -> Axes:
    """Draw the used space by prefix or by revision.

    `max_prefix_bars` is the maximum number of prefixes with their own bar. It has no effect on a chart by revision.
    """
    if by not in ("prefix", "revision"):
        raise InvalidArgumentError(f"by: {by!r} is neither 'prefix' nor 'revision'")
    if max_prefix_bars < 1:
        raise InvalidArgumentError(f"max_prefix_bars: {max_prefix_bars} is too small; at least one bar is needed")
    if by == "revision":
        return _plot_revisions(stats, ax)
    return _plot_prefixes(stats, ax, max_prefix_bars)


def _plot_prefixes(stats: SnapshotStats, ax: Axes | None, max_prefix_bars: int) -> Axes:
    prefixes = largest_prefixes(stats)
    if len(prefixes) == max_prefix_bars + 1:
        # A single prefix beyond the limit gets its own bar, instead of a summary bar for the remaining prefixes.
        max_prefix_bars += 1
    labels = [_format_label(escape_bytes(group.prefix) or "(none)") for group in prefixes[:max_prefix_bars]]
    bars = [[group] for group in prefixes[:max_prefix_bars]]
    if others := prefixes[max_prefix_bars:]:
        labels.append(f"{len(others)} others")
        bars.append(others)
    live = [sum(group.key_bytes + group.value_bytes for group in bar) for bar in bars]
    old = [sum(group.version_bytes - group.value_bytes for group in bar) for bar in bars]
    axes = _ensure_axes(ax, len(bars), "stats.plot()")
    axes.barh(range(len(bars)), live, color=_LIVE_COLOR, label="live keys and values")
    axes.barh(range(len(bars)), old, left=live, color=_HISTORY_COLOR, label="old versions")
    ends = [sum(both) for both in zip(live, old, strict=True)]
    _label_bars(axes, labels, [f" {format_size(end)}" for end in ends], ends)
    axes.set_title(f"Used space at revision {stats.revision}")
    _add_legend(axes)
    return axes


def _plot_revisions(stats: SnapshotStats, ax: Axes | None) -> Axes:
    axes = _ensure_axes(ax, 10, "stats.plot()")
    widths = [span.last - span.first + 1 for span in stats.spans]
    axes.bar(
        [span.first for span in stats.spans],
        [span.version_bytes for span in stats.spans],
        widths,
        align="edge",
        color=_LIVE_COLOR,
        edgecolor=axes.get_facecolor(),
    )
    axes.yaxis.set_major_formatter(_size_tick)
    axes.xaxis.set_major_formatter(_revision_tick)
    axes.locator_params(axis="y", nbins=5, steps=_TICK_STEPS)
    axes.set_xlabel("revision")
    axes.set_ylabel("size of the values in the file")
    axes.set_title(f"Written data by revision, up to revision {stats.revision}")
    return axes


def plot_changes(log: ChangeLog, ax: Axes | None) -> Axes:
    """Draw the writes above the axis and the deletions below it, so that a few deletions are still seen."""
    axes = _ensure_axes(ax, 8, "log.plot()")
    starts, width = [float(one.start) for one in log.counts], float(log.step)
    if log.has_times:
        from matplotlib import dates  # noqa: PLC0415 - matplotlib is an optional dependency

        starts = [dates.date2num(datetime.fromtimestamp(start, timezone.utc)) for start in starts]  # type: ignore[no-untyped-call]
        width /= _SECONDS_PER_DAY
        locator = dates.AutoDateLocator(tz=timezone.utc, minticks=2)  # type: ignore[no-untyped-call]
        axes.xaxis.set_major_locator(locator)
        axes.xaxis.set_major_formatter(dates.ConciseDateFormatter(locator, tz=timezone.utc))  # type: ignore[no-untyped-call]
    else:
        axes.xaxis.set_major_formatter(_revision_tick)
    changed, created = [one.changed for one in log.counts], [one.created for one in log.counts]
    axes.bar(starts, changed, width, align="edge", color=_FREE_COLOR, label="changed")
    axes.bar(starts, created, width, bottom=changed, align="edge", color=_LIVE_COLOR, label="created")
    axes.bar(starts, [-one.deleted for one in log.counts], width, align="edge", color=_HISTORY_COLOR, label="deleted")
    axes.set_yscale("symlog", linthresh=1)
    axes.yaxis.set_major_formatter(lambda count, _position: f"{abs(count):,.0f}")
    unit = "second" if log.has_times else "revision"
    axes.set_ylabel(f"keys per {unit}" if log.step == 1 else f"keys per {log.step:,} {unit}s")
    axes.set_title("Changes over time (UTC)" if log.has_times else "Changes by revision")
    _add_legend(axes, columns=3)
    return axes


def plot_database_sizes(diagnosis: Diagnosis, ax: Axes | None) -> Axes:
    """Draw a bar for each member with the size of its database, split into used and free space."""
    endpoints = diagnosis.endpoints
    sizes = [facts.db_size or 0 for facts in endpoints]
    in_use = [(facts.db_size or 0) if facts.db_size_in_use is None else facts.db_size_in_use for facts in endpoints]
    axes = _ensure_axes(ax, len(endpoints), "diagnosis.plot()")
    axes.barh(range(len(endpoints)), in_use, color=_LIVE_COLOR, label="in use")
    free = [size - used for size, used in zip(sizes, in_use, strict=True)]
    axes.barh(range(len(endpoints)), free, left=in_use, color=_FREE_COLOR, label="free")
    notes = [f" {_bar_note(facts)}" for facts in endpoints]
    _label_bars(axes, [_format_label(facts.name or facts.endpoint) for facts in endpoints], notes, sizes)
    databases = f"Databases of {len(endpoints)} members" if len(endpoints) != 1 else "Database of one member"
    axes.set_title(f"{databases}: {'healthy' if diagnosis.healthy else 'unhealthy'}")
    _add_legend(axes)
    return axes


def _bar_note(endpoint: EndpointFacts) -> str:
    """Return the text next to the bar of an endpoint: its size, role and revision, or why the size is missing."""
    if endpoint.db_size is None:
        return "did not answer" if not endpoint.reachable else "size unknown"
    role = ["leader"] if endpoint.leader and endpoint.leader == endpoint.member_id else []
    revision = [] if endpoint.revision is None else [f"revision {endpoint.revision}"]
    return ", ".join([format_size(endpoint.db_size), *role, *revision])


def _ensure_axes(ax: Axes | None, bar_count: int, plot_method_name: str) -> Axes:
    """Return the given axes, or create a figure that is high enough for the bars.

    `pyplot` creates the figure, so that notebooks show the figure automatically. If matplotlib is missing, the error
    message contains `plot_method_name`.
    """
    if ax is not None:
        return ax
    try:
        from matplotlib import pyplot as plt  # noqa: PLC0415 - matplotlib is an optional dependency
    except ImportError:
        raise MissingDependencyError(
            f"{plot_method_name} needs matplotlib: pip install matplotlib",
            package="matplotlib",
            extra="notebook",
        ) from None
    _, axes = plt.subplots(figsize=(8, bar_count * _BAR_HEIGHT + _MARGIN_HEIGHT), layout="constrained")
    return axes


def _label_bars(ax: Axes, labels: list[str], notes: list[str], bar_lengths: list[int]) -> None:
    """Add a label to the left of each bar and a note to its right. The first bar is at the top."""
    ax.set_yticks(range(len(labels)), labels)
    ax.invert_yaxis()
    for position, (note, bar_length) in enumerate(zip(notes, bar_lengths, strict=True)):
        ax.text(bar_length, position, note, va="center", fontsize="small")
    # The horizontal axis is longer than the longest bar, so that there is space for the text next to the bar.
    ax.set_xlim(0, max([*bar_lengths, 1]) * 1.45)
    ax.xaxis.set_major_formatter(_size_tick)
    ax.locator_params(axis="x", nbins=5, steps=_TICK_STEPS)


def _add_legend(ax: Axes, columns: int = 2) -> None:
    ax.legend(loc="upper center", bbox_to_anchor=(0.5, 0), borderaxespad=2.2, ncols=columns, frameon=False)


def _size_tick(size: float, _position: object = None) -> str:
    return format_size(round(size)) if size >= 0 else ""


def _revision_tick(revision: float, _position: object = None) -> str:
    return f"{revision:.0f}" if revision == round(revision) else ""


def _format_label(text: str) -> str:
    """Shorten a long name in the middle, and escape dollar signs, which begin a formula in matplotlib."""
    if len(text) > _MAX_LABEL_LENGTH:
        half = (_MAX_LABEL_LENGTH - 1) // 2
        text = f"{text[:half]}…{text[-half:]}"
    return text.replace("$", r"\$")
