"""Measures the effect of a backup on the server: how long puts take at a steady rate while a backup runs."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from report import format_table

if TYPE_CHECKING:
    from collections.abc import Callable

LOAD = Path(__file__).resolve().parent / "load.py"

WARM_UP = 2.0
"""Seconds of load before the measurement starts."""

IDLE = 6.0
"""Seconds to measure without a backup."""


class PutLatencies:
    """Collects put latencies for each kind of backup.

    Args:
        url: Client URL of the member that gets the load.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        self.latencies: dict[str, list[float]] = {}
        self.seconds: dict[str, list[float]] = {}

    def measure_during(self, work_name: str, work: Callable[[], object] | None = None) -> None:
        """Measure put latencies while `work` runs, or for a fixed time without it.

        Raises:
            RuntimeError: The load program failed.
        """
        with subprocess.Popen(
            [sys.executable, LOAD, self.url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as load:
            if load.stdin is None or load.stdout is None:
                raise RuntimeError("the load program has no pipes")
            try:
                time.sleep(WARM_UP)
                load.stdin.write("begin\n")
                load.stdin.flush()
                started = time.perf_counter()
                if work:
                    work()
                else:
                    time.sleep(IDLE)
                taken = time.perf_counter() - started
                load.stdin.close()
                output = load.stdout.read()
            except BaseException:
                load.kill()
                raise
        if load.returncode:
            raise RuntimeError(f"the load program failed with exit status {load.returncode}")
        self.latencies.setdefault(work_name, []).extend(json.loads(output))
        self.seconds.setdefault(work_name, []).append(taken)

    def report(self) -> str:
        """Return a Markdown table with the put latencies for each kind of backup."""
        return format_table(
            ["puts during", "seconds", "median, ms", "p99, ms", "slowest, ms"],
            [
                [
                    what,
                    f"{statistics.median(self.seconds[what]):.1f}",
                    *(f"{1000 * value:.1f}" for value in (percentile(latencies, 50), percentile(latencies, 99))),
                    f"{1000 * max(latencies):.1f}",
                ]
                for what, latencies in self.latencies.items()
            ],
        )


def percentile(values: list[float], percent: int) -> float:
    """Return the given percentile of the values."""
    return sorted(values)[max(0, -(-len(values) * percent // 100) - 1)]
