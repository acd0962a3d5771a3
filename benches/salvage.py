"""Compares a salvage by a scan of all pages with a normal restore: `make bench NAME=salvage`."""

from __future__ import annotations

import shutil
from pathlib import Path

import dcos_etcd
from bench import measure_restore
from report import format_mib, format_table
from runner import OURS, create_parser, open_benchmark

PAGE_SIZE = 4096


def main() -> None:
    """Run the measurements and print the table."""
    with open_benchmark(create_parser(__doc__, rounds=3), gib=10) as bench:
        whole, damaged = bench.directory / "whole", bench.directory / "damaged"
        dcos_etcd.restore(bench.database(), data_dir=whole, bump_revision=0)
        database = shutil.copytree(whole, damaged) / "member/snap/db"
        with database.open("r+b") as file:
            file.seek(database.stat().st_size // PAGE_SIZE // 2 * PAGE_SIZE)
            file.write(bytes(256 * PAGE_SIZE))
        with dcos_etcd.open(damaged, salvage=True) as snapshot:
            print(f"way: {snapshot.salvage and snapshot.salvage.way}")
        salvage: list[str | Path] = [OURS, "restore", damaged, "--salvage", "--accept=salvage-inexact"]
        bench.repeat(
            [
                lambda: measure_restore(bench, "`restore` of `.db`", [OURS, "restore", bench.database()]),
                lambda: measure_restore(bench, "`restore DIR`", [OURS, "restore", whole, "--skip-hash-check"]),
                lambda: measure_restore(bench, "`restore DIR --salvage`", salvage),
            ]
        )
        rows = [[step.title, f"{step.wall:.1f}", format_mib(step.peak)] for step in bench.steps.values()]
        print(format_table(["work", "seconds", "memory, MiB"], rows))


if __name__ == "__main__":
    main()
