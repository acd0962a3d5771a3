"""Measures how the memory of backups and restores grows with the database: `make bench NAME=memory`.

The program `large_database` writes the large database, because a server would need an hour. So this database is not
aged.
"""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from bench import RESTORE, find_etcdutl, measure_restore
from fill import run_server
from report import format_mib, format_table
from runner import HERE, OURS, Benchmark, create_parser, open_benchmark

if TYPE_CHECKING:
    from pathlib import Path

LARGE_KEYS = 3_600_000
"""Number of keys for a database of about 8 GiB."""

WRITER = HERE.parent / "target" / "release" / "examples" / "large_database"


def measure_database(bench: Benchmark, database: Path) -> None:
    """Measure each command with one database."""
    archive = bench.directory / "ours.tar.zst"
    with run_server(bench.directory, database) as cluster:
        command: list[str | Path] = [OURS, "backup", archive, f"--endpoints={cluster.endpoints[0]}"]
        bench.repeat([lambda: bench.measure("`backup` to `.tar.zst`", command, archive)])
    bench.repeat(
        [
            lambda: measure_restore(bench, "`restore` of `.tar.zst`", [OURS, "restore", archive]),
            lambda: bench.measure("`verify` of `.tar.zst`", [OURS, "verify", archive]),
            lambda: measure_restore(bench, RESTORE, [find_etcdutl(), "snapshot", "restore", database]),
        ]
    )


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__, rounds=1)
    parser.add_argument("--large-keys", type=int, default=LARGE_KEYS, help="keys in the large database")
    with open_benchmark(parser, gib=22) as aged:
        large, written = Benchmark(aged.directory, aged.options), aged.directory / "large.db"
        measure_database(aged, aged.database())
        subprocess.run([WRITER, written, str(aged.options.large_keys)], check=True)
        measure_database(large, written)
        sizes = [f"{format_mib(path.stat().st_size)} MiB" for path in (aged.database(), written)]
        headings = ["work", *(f"{unit} for {size}" for unit in ("memory, MiB,", "seconds") for size in sizes)]
        rows = [
            [small.title, format_mib(small.peak), format_mib(big.peak), f"{small.wall:.1f}", f"{big.wall:.1f}"]
            for small, big in zip(aged.steps.values(), large.steps.values(), strict=True)
        ]
        print(format_table(headings, rows))


if __name__ == "__main__":
    main()
