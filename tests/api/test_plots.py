"""Tests of the charts: the length, the order and the labels of the bars."""

from __future__ import annotations

import dataclasses
import io
import sys
from collections.abc import Iterator
from typing import Any

import pytest
lazy import matplotlib as mpl
lazy import matplotlib.pyplot as plt
lazy from matplotlib.axes import Axes
lazy from matplotlib.patches import Rectangle

from dcos_etcd.exceptions import InvalidArgumentError, MissingDependencyError
from support.command_line import run_program
from support.needs import needs
from support.sample_models import HOSTILE, REPORTS, STATS

pytestmark = needs("programs")

DIAGNOSIS = REPORTS["diagnosis"]


@pytest.fixture(autouse=True)
def close_figures() -> Iterator[None]:
    """Draw without a window, and close all figures after each test."""
    with mpl.rc_context({"backend": "agg"}):
        yield
    plt.close("all")


def get_bars(ax: Axes) -> list[tuple[float, float]]:
    """Return the start and the length of each bar, in the order in which they were drawn."""
    return [(bar.get_x(), bar.get_width()) for bar in ax.patches if isinstance(bar, Rectangle)]


def get_labels(ax: Axes) -> list[str]:
    return [label.get_text() for label in ax.get_yticklabels()]


def test_prefixes_have_bars_for_live_keys_and_old_versions() -> None:
    ax = STATS.plot(max_prefix_bars=2)

    others = len(HOSTILE)
    assert get_labels(ax) == ["/apps/", "/calico/", f"{others} others"]
    live = [20_010, 40_010, others * 110]
    older = [6_000_000 - 20_000, 3_000_000 - 40_000, 0]
    assert get_bars(ax) == [*((0, width) for width in live), *zip(live, older, strict=True)]
    assert [text.get_text().strip() for text in ax.texts] == ["6.0 MB", "3.0 MB", "1.2 kB"]
    assert ax.yaxis_inverted()


def test_the_bars_of_revisions_are_as_wide_as_their_ranges() -> None:
    ax = STATS.plot(by="revision")

    assert get_bars(ax) == [(1 + 1000 * n, 1000) for n in range(4)]
    heights = [bar.get_height() for bar in ax.patches if isinstance(bar, Rectangle)]
    assert heights == [900_000, 1_800_000, 2_700_000, 3_600_000]
    assert ax.get_xlabel() == "revision"


def test_each_member_has_a_bar_or_the_note_that_it_did_not_answer() -> None:
    ax = DIAGNOSIS.plot()

    assert get_labels(ax) == ["m1", "http://127.0.0.1:1"]
    assert get_bars(ax) == [(0, 16384), (0, 0), (16384, 4096), (0, 0)]
    assert [text.get_text().strip() for text in ax.texts] == ["20 kB, leader, revision 10", "did not answer"]
    assert ax.get_title() == "Databases of 2 members: unhealthy"


@pytest.mark.parametrize("style", ["default", "dark_background"])
def test_bars_are_separated_by_the_background_color(style: str) -> None:
    with plt.style.context(style):
        ax = STATS.plot(by="revision")

    edges = {bar.get_edgecolor() for bar in ax.patches if isinstance(bar, Rectangle)}
    assert edges == {ax.get_facecolor()}


def test_plots_are_drawn_on_the_given_axes() -> None:
    figure, (left, right) = plt.subplots(1, 2)

    assert STATS.plot(left) is left
    assert DIAGNOSIS.plot(ax=right) is right
    assert STATS.plot(by="revision").figure is not figure


@pytest.mark.filterwarnings("ignore:Glyph:UserWarning")
def test_formulas_and_html_in_names_are_drawn_as_text() -> None:
    """matplotlib reads text after a dollar sign as a formula, and raises an exception for an invalid one."""
    ax = STATS.plot(max_prefix_bars=len(HOSTILE) + 2)
    plt.gcf().savefig(io.BytesIO(), format="png")

    written = get_labels(ax)
    assert r"\$\frac{1}{0}\$" in written
    assert "<script>alert(1)</script>" in written
    assert max(map(len, written)) <= 42
    assert all(name.isprintable() for name in written)


@pytest.mark.parametrize("stats", [dataclasses.replace(STATS, prefixes=(), spans=())])
@pytest.mark.parametrize("by", ["prefix", "revision"])
def test_an_empty_snapshot_can_be_drawn(stats: Any, by: Any) -> None:
    ax = stats.plot(by=by)
    plt.gcf().savefig(io.BytesIO(), format="png")

    assert get_bars(ax) == []


@pytest.mark.parametrize("wrong", [{"by": "size"}, {"max_prefix_bars": 0}])
def test_invalid_arguments_are_rejected(wrong: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgumentError):
        STATS.plot(**wrong)


def test_without_matplotlib_the_error_says_how_to_install_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)

    for plot, name in ((STATS.plot, "stats"), (DIAGNOSIS.plot, "diagnosis")):
        message = rf"{name}\.plot\(\) needs matplotlib: pip install matplotlib$"
        with pytest.raises(MissingDependencyError, match=message) as caught:
            plot()
        assert caught.value.name == caught.value.package == "matplotlib"


def test_reports_are_displayed_without_importing_matplotlib_or_ipython() -> None:
    program = (
        "import sys, support.sample_models as s; [r._repr_html_() for r in s.REPORTS.values()];"
        "sys.exit(sorted({'matplotlib', 'IPython'} & set(sys.modules)))"
    )
    result = run_program(program)

    assert result.stderr == "[]\n"
