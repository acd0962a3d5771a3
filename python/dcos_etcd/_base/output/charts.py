"""The parts that all charts share: colors, axes and labels. matplotlib is imported at the first use."""

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from dcos_etcd._base.errors import MissingDependencyError
from dcos_etcd._base.output.formats import format_size

if TYPE_CHECKING:
    from matplotlib.axes import Axes as Axes  # noqa: PLC0414 - other modules take it from here
else:
    Axes = Any  # the signature of a method `plot` can be read without matplotlib

# The chart colors are readable on light and dark backgrounds, and also for people with color blindness.
LIVE_COLOR, HISTORY_COLOR, FREE_COLOR = "#4a90d9", "#e0913a", "#9aa5b1"
GOOD_COLOR, BAD_COLOR, MARK_COLOR = "#2a9d6f", "#d1495b", "#5c6773"
_MAX_LABEL_LENGTH = 40
_BAR_HEIGHT, _MARGIN_HEIGHT = 0.32, 1.4
# The distance between two axis ticks is 1, 2, 5 or 10 times a power of ten. So the ticks have round numbers, and their
# short labels are exact.
TICK_STEPS = (1, 2, 5, 10)


def ensure_axes(ax: Axes | None, bar_count: int, plot_method_name: str) -> Axes:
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


def label_bars(ax: Axes, labels: list[str], notes: list[str], bar_lengths: list[int]) -> None:
    """Add a label to the left of each bar and a note to its right. The first bar is at the top."""
    ax.set_yticks(range(len(labels)), labels)
    ax.invert_yaxis()
    for position, (note, bar_length) in enumerate(zip(notes, bar_lengths, strict=True)):
        ax.text(bar_length, position, note, va="center", fontsize="small")
    # The horizontal axis is longer than the longest bar, so that there is space for the text next to the bar.
    ax.set_xlim(0, max([*bar_lengths, 1]) * 1.45)
    ax.xaxis.set_major_formatter(size_tick)
    ax.locator_params(axis="x", nbins=5, steps=TICK_STEPS)


def add_legend(ax: Axes, columns: int = 2) -> None:
    ax.legend(loc="upper center", bbox_to_anchor=(0.5, 0), borderaxespad=2.2, ncols=columns, frameon=False)


def time_position(time: datetime) -> float:
    """Return the place of a time on an axis. Its unit is one day."""
    from matplotlib import dates  # noqa: PLC0415 - matplotlib is an optional dependency

    return float(dates.date2num(time))  # type: ignore[no-untyped-call]


def show_times(ax: Axes) -> None:
    """Label the horizontal axis with times in UTC."""
    from matplotlib import dates  # noqa: PLC0415 - matplotlib is an optional dependency

    locator = dates.AutoDateLocator(tz=UTC, minticks=2)  # type: ignore[no-untyped-call]
    ax.xaxis.set_major_locator(locator)
    # By default, a day is a bare number.
    formats = ["%Y", "%b", "%b %d", "%H:%M", "%H:%M", "%S.%f"]
    ax.xaxis.set_major_formatter(dates.ConciseDateFormatter(locator, tz=UTC, formats=formats))  # type: ignore[no-untyped-call]


def size_tick(size: float, _position: object = None) -> str:
    return format_size(round(size)) if size >= 0 else ""


def revision_tick(revision: float, _position: object = None) -> str:
    return f"{revision:.0f}" if revision == round(revision) else ""


def format_label(text: str) -> str:
    """Shorten a long name in the middle, and escape dollar signs, which begin a formula in matplotlib."""
    if len(text) > _MAX_LABEL_LENGTH:
        half = (_MAX_LABEL_LENGTH - 1) // 2
        text = f"{text[:half]}…{text[-half:]}"
    return text.replace("$", r"\$")
