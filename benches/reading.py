"""Measures how fast Python reads the keys of a database file and of a backup: `make bench NAME=reading`."""

from __future__ import annotations

import subprocess
import sys
from statistics import median
from typing import TYPE_CHECKING

import dcos_etcd
from fill import run_server
from report import format_table
from runner import create_parser, open_benchmark

if TYPE_CHECKING:
    from pathlib import Path

TABLE = "for batch in pyarrow.RecordBatchReader.from_stream(snapshot.to_arrow({})): pass"
WORK = {
    "`to_arrow()`": TABLE.format(""),
    "`to_arrow(keys_only=True)`": TABLE.format("keys_only=True"),
    "`to_arrow(history=True)`": TABLE.format("history=True"),
    "`for entry in range()`": "for entry in snapshot.range(): pass",
    "`stats()`": "snapshot.stats()",
    "`compare()` with itself": "dcos_etcd.compare(path, path)",
}

PROGRAM = """
import re, sys, time
import dcos_etcd, pyarrow
path = sys.argv[1]
# getrusage is unusable here, because it starts with the peak memory of the parent.
peak = lambda: re.search("VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]
before = peak()
started = time.perf_counter()
with dcos_etcd.open(path) as snapshot:
    {}
print(time.perf_counter() - started, before, peak())
"""


def main() -> None:
    """Run the measurements and print the table."""
    with open_benchmark(create_parser(__doc__), gib=5) as bench:
        archive = bench.directory / "ours.tar.zst"
        with run_server(bench.directory, bench.database()) as cluster:
            dcos_etcd.backup(archive, **cluster.access)
        rows = []
        for title, code in WORK.items():
            results = [
                measure_seconds_and_memory(code, path, bench.options.rounds) for path in (bench.database(), archive)
            ]
            rows.append([title, *(f"{seconds:.2f}" for seconds, _ in results), *(f"{mib:.0f}" for _, mib in results)])
        headings = [f"`{kind}`, {unit}" for unit in ("seconds", "MiB") for kind in (".db", ".tar.zst")]
        print(format_table(["work", *headings], rows))


def measure_seconds_and_memory(code: str, path: Path, rounds: int) -> tuple[float, float]:
    """Return the median time in seconds, and the maximum memory in MiB above that of the started program."""
    command = [sys.executable, "-c", PROGRAM.format(code), str(path)]
    runs = [subprocess.check_output(command, text=True).split() for _ in range(rounds)]
    return median(float(run[0]) for run in runs), max(int(run[2]) - int(run[1]) for run in runs) / 1024


if __name__ == "__main__":
    main()
