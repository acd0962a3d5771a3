"""Computes medians and ratios of the measurements and formats them as Markdown tables."""

from __future__ import annotations

import statistics
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

MIB = 1 << 20

MEMORY_TARGET = 96 * MIB
"""Maximum peak memory for each command of dcos-etcd, in bytes."""


@dataclass(frozen=True)
class Run:
    """Measurements of one run of a program.

    Attributes:
        wall: Elapsed time in seconds.
        cpu: CPU time of all threads in seconds, including system time.
        peak: Peak resident memory in bytes.
        size: Size of the created files in bytes.
        packing: CPU time of the compression threads in seconds; 0 for programs without such threads.
        disk: Maximum disk space of the files that were open for writing, in bytes. Includes temporary files.
    """

    wall: float
    cpu: float
    peak: int
    size: int
    packing: float = 0.0
    disk: int = 0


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
    def packing(self) -> float:
        """Median CPU time of the compression threads in seconds."""
        return statistics.median(run.packing for run in self.runs)

    @property
    def peak(self) -> int:
        """Maximum memory of all runs in bytes."""
        return max(run.peak for run in self.runs)

    @property
    def disk(self) -> int:
        """Maximum disk space of all runs in bytes."""
        return max(run.disk for run in self.runs)

    @property
    def size(self) -> int:
        """Size of the files that the last run created, in bytes."""
        return self.runs[-1].size


def combine_steps(steps: Sequence[Step]) -> Step:
    """Combine programs that run one after the other.

    Times are added for each round. The result size is that of the last program.
    """
    rounds = zip(*(step.runs for step in steps), strict=True)
    return Step(
        " + ".join(step.title for step in steps),
        [
            Run(sum(r.wall for r in runs), sum(r.cpu for r in runs), max(r.peak for r in runs), runs[-1].size)
            for runs in rounds
        ],
    )


@dataclass(frozen=True)
class Comparison:
    """Comparison of one of our commands with another program.

    Attributes:
        work: Name of the task.
        ours: Runs of our command.
        peer: Runs of the other program.
        times: Target for the speed, as a multiple of the other program's speed; `None` without a target.
        size: Target for the result size, as a multiple of the other program's result.
        seconds: Target for the time in seconds, independent of the other program.
        less_cpu: True if our CPU time without compression must be less than that of the other program.
    """

    work: str
    ours: Step
    peer: Step
    times: float | None = None
    size: float | None = None
    seconds: float | None = None
    less_cpu: bool = False

    @property
    def target_results(self) -> dict[str, bool]:
        """All targets with their results. The memory target is included only if it was missed."""
        ratio, target_results = self.peer.wall / self.ours.wall, {}
        if self.times is not None:
            target_results[f"{self.times:.3g}x"] = ratio >= self.times
        if self.size is not None:
            target_results[f"size {self.size:.3g}x"] = self.ours.size <= self.size * self.peer.size
        if self.seconds is not None:
            target_results[f"{self.seconds * 1000:.0f} ms"] = self.ours.wall <= self.seconds
        if self.less_cpu:
            target_results["less CPU"] = self.ours.cpu - self.ours.packing < self.peer.cpu
        if self.ours.peak > MEMORY_TARGET:
            target_results["96 MiB"] = False
        return target_results

    def format_table_row(self) -> list[str]:
        """Return the cells of this comparison in the Markdown table."""
        ratio = self.peer.wall / self.ours.wall
        target_results = self.target_results
        verdict = ("yes" if all(target_results.values()) else "**no**") if target_results else ""
        without_packing = f" ({self.ours.cpu - self.ours.packing:.2f})" if self.ours.packing else ""
        return [
            self.work,
            self.peer.title,
            _format_seconds(self.ours.wall),
            _format_seconds(self.peer.wall),
            f"{ratio:.2f}x",
            ", ".join(target_results),
            verdict,
            f"{self.ours.cpu:.2f}{without_packing} / {self.peer.cpu:.2f}",
            f"{_format_mib(self.ours.peak)} / {_format_mib(self.peer.peak)}",
            " / ".join(_format_mib(step.size) for step in (self.ours, self.peer) if step.size),
        ]


HEADINGS = [
    "work",
    "against",
    "ours, s",
    "peer, s",
    "ratio",
    "target",
    "reached",
    "CPU, s",
    "peak, MiB",
    "result, MiB",
]


def format_comparison_table(comparisons: Iterable[Comparison]) -> str:
    """Return a Markdown table of comparisons."""
    return format_table(HEADINGS, [row.format_table_row() for row in comparisons])


def summarize_targets(comparisons: Sequence[Comparison]) -> str:
    """Return a list of the missed targets and the number of reached ones."""
    results = [(row, target, reached) for row in comparisons for target, reached in row.target_results.items()]
    missed = [
        f"- missed: {row.work} against {row.peer.title}, {target}" for row, target, reached in results if not reached
    ]
    peak = max(row.ours.peak for row in comparisons)
    return "\n".join(
        [
            f"- {len(results) - len(missed)} of {len(results)} targets are reached",
            *missed,
            f"- maximum memory of our programs: {_format_mib(peak)} MiB",
        ]
    )


def format_step_table(steps: Iterable[Step]) -> str:
    """Return a Markdown table of the measured programs, with the range of their times."""
    return format_table(
        ["program", "runs", "median, s", "range, s", "CPU, s", "peak, MiB", "result, MiB", "disk, MiB"],
        [
            [
                step.title,
                str(len(step.runs)),
                _format_seconds(step.wall),
                " to ".join(_format_seconds(limit(run.wall for run in step.runs)) for limit in (min, max)),
                f"{step.cpu:.2f}",
                _format_mib(step.peak),
                _format_mib(step.size) if step.size else "",
                _format_mib(step.disk) if step.disk >= MIB else "",
            ]
            for step in steps
        ],
    )


def _format_seconds(value: float) -> str:
    return f"{value:.3f}" if value < 1 else f"{value:.2f}"


def _format_mib(size: int) -> str:
    return f"{size / MIB:.1f}" if size < 100 * MIB else f"{size / MIB:.0f}"


def format_table(headings: list[str], rows: list[list[str]]) -> str:
    """Format a Markdown table. All columns except the first two are right-aligned."""
    widths = [max(len(line[column]) for line in [headings, *rows]) for column in range(len(headings))]

    def line(cells: list[str]) -> str:
        padded = [
            cell.ljust(w) if n < 2 else cell.rjust(w) for n, (cell, w) in enumerate(zip(cells, widths, strict=True))
        ]
        return f"| {' | '.join(padded)} |"

    rule = [("-" * w) if n < 2 else "-" * (w - 1) + ":" for n, w in enumerate(widths)]
    return "\n".join([line(headings), line(rule), *map(line, rows)])
