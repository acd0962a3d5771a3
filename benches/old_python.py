"""Compares the module for Python 3.6 with the package, in the same bundle: `make bench NAME=old_python`."""

from __future__ import annotations

import subprocess
from pathlib import Path
from statistics import median

import dcos_etcd
from fill import run_server
from report import format_table
from runner import create_parser, open_benchmark, remove_path

TARGET = Path(__file__).resolve().parent.parent / "target"
PYTHONS = (TARGET / "bundle/python/bin/python3", TARGET / "python36/bin/python")

READ = "with dcos_etcd.open('ours.tar.zst') as snapshot: started = time.perf_counter(); {}"
WORK = {
    "the start": "dcos_etcd.__version__",
    "`backup`": "dcos_etcd.backup('result', endpoints=sys.argv[1])",
    "`restore`": "dcos_etcd.restore('ours.tar.zst', data_dir='result')",
    "100,000 entries of `range()`": READ.format("sum(len(one.value) for one in snapshot.range(limit=100000))"),
    "1,000 single keys": READ.format("[snapshot[key] for key in itertools.islice(snapshot, 1000)]"),
}

PROGRAM = """
import itertools, sys, time
sys.path[:0] = [{client!r}] * (sys.version_info < (3, 15))
started = time.perf_counter()
import dcos_etcd
{code}
print(time.perf_counter() - started)
"""


def main() -> None:
    """Run the measurements and print the table."""
    with open_benchmark(create_parser(__doc__, rounds=5), gib=5) as bench:
        with run_server(bench.directory, bench.database()) as cluster:
            dcos_etcd.backup(bench.directory / "ours.tar.zst", **cluster.access)
            runs = {
                title: [
                    [measure(python, code, bench.directory, cluster.endpoints[0]) for python in PYTHONS]
                    for _ in range(bench.options.rounds)
                ]
                for title, code in WORK.items()
            }
        medians = {title: list(map(median, zip(*pairs, strict=True))) for title, pairs in runs.items()}
        rows = [[title, f"{own:.2f}", f"{old:.2f}", f"{old / own:.2f}"] for title, (own, old) in medians.items()]
        print(format_table(["work", "package, seconds", "Python 3.6, seconds", "ratio"], rows))


def measure(python: Path, code: str, directory: Path, endpoint: str) -> float:
    """Return the seconds that the code takes, with the import unless it restarts the clock."""
    program = PROGRAM.format(client=str(TARGET / "bundle/client"), code=code)
    seconds = float(subprocess.check_output([python, "-I", "-c", program, endpoint], cwd=directory))
    remove_path(directory / "result")
    return seconds


if __name__ == "__main__":
    main()
