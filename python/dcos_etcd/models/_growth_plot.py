"""Draws what has grown and shrunk between the sides of a comparison."""

from collections.abc import Sequence

lazy from matplotlib.axes import Axes

from dcos_etcd._base.output import charts
from dcos_etcd._base.output.formats import format_size
from dcos_etcd.models.comparison import Growth

_MAX_BARS = 12


def plot_growth(groups: Sequence[Growth], ax: Axes | None) -> Axes:
    """Draw a bar for each of the largest changes, and one for all others. Its colour shows the direction."""
    bars = [(charts.format_label(one._name()), [one]) for one in groups[:_MAX_BARS]]
    if others := list(groups[_MAX_BARS:]):
        bars.append((f"{len(others)} others", others))
    sizes = [sum(one.size_change for one in part) for _, part in bars]
    keys = [sum(one.added - one.removed for one in part) for _, part in bars]
    axes = charts.ensure_axes(ax, max(len(bars), 1), "comparison.plot()")
    for label, color, sign in (("larger in B", charts.HISTORY_COLOR, 1), ("smaller in B", charts.LIVE_COLOR, -1)):
        axes.barh(range(len(bars)), [max(0, sign * size) for size in sizes], color=color, label=label)
    notes = (
        f" {'-' if size < 0 else '+'}{format_size(abs(size))}, {count:+,} keys"
        for size, count in zip(sizes, keys, strict=True)
    )
    charts.label_bars(axes, [name for name, _ in bars], list(notes), list(map(abs, sizes)))
    axes.set_title("Change of keys and values from A to B")
    charts.add_legend(axes)
    return axes
