"""Parses the options of a benchmark, creates its temporary directory, and measures programs."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd.testing import BinariesNotFoundError
from fill import KEYS, write_aged_database
from report import MIB, Run, Step

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

HERE = Path(__file__).resolve().parent

OURS = str(Path(sys.executable).parent / "dcos-etcdctl")


class MeasurementError(Exception):
    """A measured program failed."""


class Benchmark:
    """Runs programs and collects their measurements by title.

    Args:
        directory: Directory for all files.
        options: The parsed options of `create_parser`.
    """

    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self.directory = directory
        self.options = options
        self.steps: dict[str, Step] = {}

    def database(self) -> Path:
        """Return the snapshot of the aged database. It is created if it is missing."""
        path: Path = self.options.database or self.directory / "aged.db"
        if not path.exists():
            print_progress(f"filling and aging a database of {self.options.keys} keys")
            write_aged_database(path, self.options.keys)
        return path

    def repeat(self, works: Sequence[Callable[[], object]]) -> None:
        """Call each function once per round. Every second round has the opposite order."""
        for number in range(self.options.rounds):
            for work in reversed(works) if number % 2 else works:
                work()

    def measure(
        self, title: str, command: Sequence[str | Path], created: Path | None = None, *, status: int = 0
    ) -> None:
        """Run a program once and record its time, memory and output size.

        Args:
            title: Title in the tables.
            command: The program and its arguments.
            created: File or directory that the program creates. An old one is deleted first.
            status: The exit status that it must have.

        Raises:
            MeasurementError: The program failed or did not create this file.
        """
        if created:
            remove_path(created)
        # Write cached data to disk first, so that it doesn't slow down the measured program.
        os.sync()
        output = self.directory / "output"
        program = shutil.which(command[0])
        if program is None:
            raise MeasurementError(f"{command[0]} is not installed")
        measure = [sys.executable, "-I", "-S", HERE / "measure.py", output, program, *command[1:]]
        usage = subprocess.check_output(measure, env=create_clean_environment(), stdin=subprocess.DEVNULL, text=True)
        wall, cpu, peak, found = usage.split()
        if int(found) != status or (created and not created.exists()):
            raise MeasurementError(
                f"{title} failed with exit status {found}: {output.read_text(errors='replace')[-2000:]}"
            )
        size = created.stat().st_size if created and created.is_file() else 0
        self.record(title, Run(float(wall), float(cpu), int(peak) * 1024, size))

    def record(self, title: str, run: Run) -> None:
        """Add a run to the step with this title."""
        self.steps.setdefault(title, Step(title)).runs.append(run)
        print_progress(f"{title}: {run.wall:.2f} s")

    def __getitem__(self, title: str) -> Step:
        """Return all recorded runs of a program."""
        return self.steps[title]


def create_parser(description: str | None, *, rounds: int = 3) -> argparse.ArgumentParser:
    """Return a parser with the options of every benchmark."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--directory", type=Path, help="directory on a disk for all files (default $TMPDIR or /tmp)")
    parser.add_argument("--rounds", type=int, default=rounds, help="runs of each program (default %(default)s)")
    parser.add_argument("--keys", type=int, default=KEYS, help="keys in the database (default %(default)s)")
    parser.add_argument("--database", type=Path, help="file in which the database is kept for the next run")
    return parser


@contextmanager
def open_benchmark(parser: argparse.ArgumentParser, *, gib: float) -> Generator[Benchmark]:
    """Parse the options, describe the machine, and create the directory of a benchmark.

    Args:
        parser: A result of `create_parser`.
        gib: Free disk space that the benchmark needs with the default number of keys.
    """
    options = parser.parse_args()
    if _core.IS_DEV_BUILD:
        parser.exit(1, "the installed module is the slow development build: run 'make build-release' first\n")
    # Exit normally on Ctrl-C and SIGTERM, so that the temporary directory is deleted.
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-bench-", dir=options.directory) as name:
        directory = Path(name).resolve()
        filesystem = subprocess.check_output(["df", "--output=fstype", directory], text=True).split()[-1]
        if filesystem in {"tmpfs", "ramfs"}:
            parser.exit(1, f"{directory.parent} is in memory: set --directory or TMPDIR to a directory on a disk\n")
        needed, free = gib * options.keys / KEYS, shutil.disk_usage(directory).free / MIB / 1024
        if free < needed:
            parser.exit(1, f"{directory.parent} has {free:.1f} GiB of free space, the benchmark needs {needed:.1f}\n")
        print(f"{describe_machine()}, {filesystem}; {options.rounds} rounds", end="\n\n")
        try:
            yield Benchmark(directory, options)
        except (MeasurementError, BinariesNotFoundError) as error:
            parser.exit(1, f"{error}\n")


def describe_machine() -> str:
    """Describe the processor and the memory."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    model = re.search(r"^model name\s*: (.*)$", cpuinfo, re.MULTILINE)
    sha = "with" if re.search(r"\b(sha_ni|sha2)\b", cpuinfo) else "without"
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / MIB / 1024
    processor = f"{model[1] if model else os.uname().machine} {sha} SHA instructions"
    return f"{len(os.sched_getaffinity(0))} cores ({processor}), {memory:.0f} GiB of memory"


def print_progress(message: str) -> None:
    """Print a progress message with the time."""
    print(f"[{time.strftime('%H:%M:%S')}] {message}", file=sys.stderr, flush=True)


def remove_path(path: Path) -> None:
    """Delete a file, or a directory with its contents."""
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def create_clean_environment() -> dict[str, str]:
    """Return the environment without variables that configure etcd, dcos-etcd or Python."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "DCOS_ETCD", "PYTHON"))}
