"""Measures how much the coroutines of `dcos_etcd.aio` delay other tasks: `make bench NAME=event_loop`.

A periodic timer (heartbeat) runs on the same event loop as each coroutine. For comparison, another heartbeat runs in an
idle process at the same time. Prints a Markdown table.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from functools import partial
from typing import IO, TYPE_CHECKING, Any, NamedTuple

from cost import percentile
from dcos_etcd import Access, aio
from fill import run_server
from heartbeat import Beat, Heartbeat
from report import format_table
from runner import HERE, create_parser, open_benchmark, remove_path

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from pathlib import Path

    from dcos_etcd import Progress

IDLE = 5.0
"""Seconds to measure without a coroutine."""

EXTRA_SECONDS = 0.05
"""Seconds to continue after the coroutine has finished, so that a beat that it delayed is still counted."""


class MeasuredCoroutine(NamedTuple):
    """A coroutine to measure.

    Attributes:
        create: Creates the coroutine.
        created_path: File or directory that the coroutine creates. An old one is deleted first.
    """

    create: Callable[[], Coroutine[Any, Any, object]]
    created_path: Path | None = None


def ignore_progress(_: Progress) -> None:
    """Ignore a progress report. The benchmark includes the time that the event loop needs for the call itself."""


def list_coroutines(directory: Path, database_path: Path, access: Access) -> dict[str, MeasuredCoroutine]:
    """Return the coroutines to measure by name. The backups are first, because the others read their archives."""
    archives = {f".{kind}": directory / f"made.{kind}" for kind in ("tar.gz", "tar.zst")}
    files = {**archives, ".db": database_path}
    restored = directory / "restored"
    backup = partial(aio.backup, **access, progress=ignore_progress)
    return {
        "nothing": MeasuredCoroutine(partial(asyncio.sleep, IDLE)),
        **{f"aio.backup {kind}": MeasuredCoroutine(partial(backup, path), path) for kind, path in archives.items()},
        **{
            f"aio.verify {kind}": MeasuredCoroutine(partial(aio.verify, path, progress=ignore_progress))
            for kind, path in files.items()
        },
        **{
            f"aio.restore {kind}": MeasuredCoroutine(
                partial(aio.restore, path, data_dir=restored, progress=ignore_progress), restored
            )
            for kind, path in files.items()
        },
    }


def measure_coroutine(work: MeasuredCoroutine) -> tuple[list[Beat], list[Beat]]:
    """Run a coroutine. Return the heartbeats of its event loop and those of the idle process."""
    if work.created_path:
        remove_path(work.created_path)
    # Write cached data to disk first, so that it doesn't slow down the measured coroutine.
    os.sync()
    with subprocess.Popen(
        [sys.executable, HERE / "heartbeat.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as idle:
        if idle.stdin is None:
            raise RuntimeError("the idle process has no pipe")
        beats = asyncio.run(run_with_heartbeat(work, idle.stdin))
        output, _ = idle.communicate()
    return beats, [Beat(*beat) for beat in json.loads(output)]


async def run_with_heartbeat(work: MeasuredCoroutine, idle_stdin: IO[str]) -> list[Beat]:
    """Run a coroutine and a heartbeat on the same event loop, and start the heartbeat of the idle process."""
    heartbeat = Heartbeat()
    # After this pause, both processes have started and are idle.
    await asyncio.sleep(1)
    idle_stdin.write("begin\n")
    idle_stdin.flush()
    heartbeat.start_timer()
    await work.create()
    await asyncio.sleep(EXTRA_SECONDS)
    return heartbeat.stop_and_get_beats()


HEADINGS = [
    "while",
    "heartbeat",
    "beats",
    "late p50, ms",
    "p99, ms",
    "max, ms",
    "not queued p99, ms",
    "max, ms",
    "on a processor max, ms",
]


def format_table_row(coroutine_name: str, heartbeat_process: str, beats: list[Beat]) -> list[str]:
    """Return the cells of one Markdown table row: the delays of one heartbeat."""
    late, unexplained = [beat.late for beat in beats], [beat.unexplained for beat in beats]
    figures = [percentile(late, 50), percentile(late, 99), max(late), percentile(unexplained, 99), max(unexplained)]
    figures.append(max(beat.ran for beat in beats))
    return [coroutine_name, heartbeat_process, str(len(beats)), *(f"{1000 * figure:.2f}" for figure in figures)]


def main() -> None:
    """Run the measurements and print the table."""
    beats: dict[tuple[str, str], list[Beat]] = {}
    with (
        open_benchmark(create_parser(__doc__, rounds=2), gib=6) as bench,
        run_server(bench.directory, bench.database()) as cluster,
    ):
        for _ in range(bench.options.rounds):
            for what, work in list_coroutines(bench.directory, bench.database(), cluster.access).items():
                ours, idle = measure_coroutine(work)
                beats.setdefault((what, "the same event loop"), []).extend(ours)
                beats.setdefault((what, "an idle process"), []).extend(idle)
    print(format_table(HEADINGS, [format_table_row(what, process, of) for (what, process), of in beats.items()]))


if __name__ == "__main__":
    main()
