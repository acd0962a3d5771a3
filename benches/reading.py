"""Measures how fast two million small keys are read from a database file and from archives.

A second table shows the same for a fragmented database, whose pages a real server has reused after many compactions.

Run by `make bench-reading`; prints Markdown tables. There is no comparison, because no other tool reads keys without a
server.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from gateway import connect, put_op

KEYS = 2_000_000
VALUE_LEN = 40

FRAGMENTED_KEYS = 60_000
COMPACTIONS = 16
KEYS_PER_TRANSACTION = 50

TABLE = "for batch in pyarrow.RecordBatchReader.from_stream(snapshot.to_arrow({})): pass"
WORK = {
    "to_arrow()": TABLE.format(""),
    "to_arrow(keys_only=True)": TABLE.format("keys_only=True"),
    "to_arrow(history=True)": TABLE.format("history=True"),
    "for entry in range()": "for entry in snapshot.range(): pass",
    "stats()": "snapshot.stats()",
    "compare() with itself": "dcos_etcd.compare(path, path)",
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


def write_snapshot_files(directory: Path) -> list[Path]:
    """Write the same keys to a database file and to an archive of each format."""
    random_numbers = random.Random(1)  # noqa: S311 - the data must be the same in every run
    keys = {
        f"/registry/pods/{number % 997:04d}/{number:08d}": random_numbers.randbytes(VALUE_LEN) for number in range(KEYS)
    }
    bare = directory / "small.db"
    make_snapshot(bare, keys)
    archives = [directory / "small.tar.zst", directory / "small.tar.gz"]
    with tempfile.TemporaryDirectory(dir=directory) as data, Cluster(members=1, directory=data) as cluster:
        [member] = cluster.members
        member.stop()
        cluster.remove_data()
        dcos_etcd.restore(bare, **member.restore_arguments)
        member.start()
        for archive in archives:
            dcos_etcd.backup(archive, **cluster.access)
    return [bare, *archives]


def write_fragmented_files(directory: Path) -> list[Path]:
    """Back up a server that has repeatedly overwritten a tenth of its keys, and compacted the old versions."""
    random_numbers = random.Random(1)  # noqa: S311 - the data must be the same in every run
    keys = [b"/registry/pods/%06d" % number for number in range(FRAGMENTED_KEYS)]
    paths = [directory / "fragmented.db", directory / "fragmented.tar.zst"]

    def make_value() -> bytes:
        return (random_numbers.randbytes(300).hex().encode() * 5)[: random_numbers.randint(600, 3000)]

    with tempfile.TemporaryDirectory(dir=directory) as data, Cluster(members=1, directory=data) as cluster:
        gateway = connect(cluster)
        for count in [len(keys), *[len(keys) // 10] * COMPACTIONS]:
            puts = [put_op(key, make_value()) for key in random_numbers.sample(keys, count)]
            for first in range(0, count, KEYS_PER_TRANSACTION):
                gateway.transact(puts[first : first + KEYS_PER_TRANSACTION])
            gateway.compact(gateway.read_revision())
        for path in paths:
            dcos_etcd.backup(path, **cluster.access)
    return paths


def main() -> None:
    """Run the measurements and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directory", type=Path, help="directory on a disk with 2 GiB of free space")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.directory) as directory:
        print_table(write_snapshot_files(Path(directory)), KEYS, args.rounds)
        print_table(write_fragmented_files(Path(directory)), FRAGMENTED_KEYS, args.rounds)


def print_table(paths: list[Path], keys: int, rounds: int) -> None:
    """Measure each kind of work with each file, and print the results. Each file has `keys` keys."""
    print("\n| work | file | seconds | million keys per second | memory without Python and pyarrow, MiB |")
    print("| --- | --- | ---: | ---: | ---: |")
    for name, code in WORK.items():
        for path in paths:
            seconds, memory = measure_seconds_and_memory(code, path, rounds)
            print(f"| `{name}` | {path.suffix} | {seconds:.2f} | {keys / seconds / 1e6:.2f} | {memory:.0f} |")


def measure_seconds_and_memory(code: str, path: Path, rounds: int) -> tuple[float, float]:
    """Return the median time in seconds, and the maximum memory in MiB above that of the started program."""
    command = [sys.executable, "-c", PROGRAM.format(code), str(path)]
    runs = [subprocess.check_output(command, text=True).split() for _ in range(rounds)]
    return median(float(run[0]) for run in runs), max(int(run[2]) - int(run[1]) for run in runs) / 1024


if __name__ == "__main__":
    main()
