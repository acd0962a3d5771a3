"""Computes medians and ratios of the measurements and formats them as Markdown tables."""

from __future__ import annotations

import statistics
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

MIB = 1 << 20


@dataclass(frozen=True)
class Run:
    """Measurements of one run of a program.

    Attributes:
        wall: Elapsed time in seconds.
        cpu: CPU time of all threads in seconds, including system time.
        peak: Peak resident memory in bytes.
        size: Size of the created file in bytes.
    """

    wall: float
    cpu: float = 0.0
    peak: int = 0
    size: int = 0


@dataclass
class Step:
    """All runs of one program with the same arguments."""

    title: str
    runs: list[Run] = field(default_factory=list)

    @property
    def wall(self) -> float:
        """Median elapsed time of all runs in seconds."""
        return statistics.median(run.wall for run in self.runs)

    @property
    def cpu(self) -> float:
        """Median CPU time of all runs in seconds."""
        return statistics.median(run.cpu for run in self.runs)

    @property
    def peak(self) -> int:
        """Maximum memory of all runs in bytes."""
        return max(run.peak for run in self.runs)

    @property
    def size(self) -> int:
        """Size of the file that the last run created, in bytes."""
        return self.runs[-1].size


def combine_steps(title: str, *steps: Step) -> Step:
    """Combine programs that run one after the other.

    Times are added for each round. The result size is that of the last program.
    """
    rounds = zip(*(step.runs for step in steps), strict=True)
    return Step(
        title,
        [
            Run(sum(r.wall for r in runs), sum(r.cpu for r in runs), max(r.peak for r in runs), runs[-1].size)
            for runs in rounds
        ],
    )


def format_comparisons(pairs: Iterable[tuple[Step, Step]]) -> str:
    """Return a table that compares our steps with other ones. A ratio above 1 means that ours is faster."""
    return format_table(
        ["work", "seconds", "compared with", "seconds", "ratio"],
        [
            [ours.title, f"{ours.wall:.2f}", other.title, f"{other.wall:.2f}", f"{other.wall / ours.wall:.2f}"]
            for ours, other in pairs
        ],
    )


def format_steps(steps: Iterable[Step]) -> str:
    """Return a table of the measured programs, with the range of their times."""
    return format_table(
        ["program", "median, s", "fastest, s", "slowest, s", "CPU, s", "memory, MiB", "file, MiB"],
        [
            [
                step.title,
                f"{step.wall:.2f}",
                *(f"{limit(run.wall for run in step.runs):.2f}" for limit in (min, max)),
                f"{step.cpu:.2f}" if step.cpu else "",
                format_mib(step.peak),
                format_mib(step.size),
            ]
            for step in steps
        ],
    )


def format_mib(size: int) -> str:
    """Format a number of bytes in MiB. 0 gives an empty cell."""
    return f"{size / MIB:.0f}" if size else ""


def format_table(headings: list[str], rows: list[list[str]]) -> str:
    """Format a Markdown table, followed by an empty line. Columns of numbers are right-aligned."""
    is_numeric = [all(cell[:1].isdigit() for cell in column if cell) for column in zip(*rows, strict=True)]
    rule = ["---:" if numeric else "---" for numeric in is_numeric]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in [headings, rule, *rows])
