"""Compares backups in an object store with backups on the local disk, and measures encryption and large repositories.

Run by `make bench NAME=object_store`; prints Markdown tables. The object store is MinIO on the same machine.
"""

from __future__ import annotations

import itertools
import os
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import dcos_etcd
from bench import measure_restore
from fill import key_name, run_server
from report import MIB, format_comparisons, format_steps
from runner import OURS, Benchmark, create_parser, open_benchmark
from support.stores.age import KEYS
from support.stores.object_stores import run_minio

BACKUPS_IN_LARGE_REPOSITORY = 10_000

RECEIVED_BYTES = Path("/sys/class/net/lo/statistics/rx_bytes")
"""Counter of the kernel for all data that is sent between programs on this machine."""


def measure_backups_and_restores(bench: Benchmark, url: str) -> None:
    """Measure a plain backup, an encrypted one and one in the object store, and their restores."""
    identity_file = KEYS[0].write(bench.directory / "identity")
    local, encrypted = bench.directory / "local.tar.zst", bench.directory / "encrypted.tar.zst.age"
    numbers = itertools.count()
    with run_server(bench.directory, bench.database()) as cluster:
        backup: list[str | Path] = [OURS, "backup", "--endpoints", cluster.endpoints[0]]
        encrypt = [*backup, encrypted, "--recipient", KEYS[0].public]
        bench.repeat(
            [
                lambda: bench.measure("`backup` to a local file", [*backup, local], local),
                lambda: bench.measure("`backup` to S3", [*backup, f"{url}/{next(numbers)}.tar.zst"]),
                lambda: bench.measure("`backup`, encrypted", encrypt, encrypted),
            ]
        )
    restore = partial(measure_restore, bench)
    bench.repeat(
        [
            lambda: restore("`restore` of a local file", [OURS, "restore", local]),
            lambda: restore("`restore` from S3", [OURS, "restore", f"{url}/0.tar.zst"]),
            lambda: restore("`restore`, encrypted", [OURS, "restore", encrypted, "--identity", identity_file]),
        ]
    )


def measure_single_key(bench: Benchmark, url: str) -> int:
    """Measure how long it takes to read one key in the object store. Return the received bytes of one read."""
    before, rounds = int(RECEIVED_BYTES.read_text()), int(bench.options.rounds)
    for number in range(rounds):
        bench.measure("`get` of one key from S3", [OURS, "get", f"{url}/0.tar.zst", key_name(number)])
    return (int(RECEIVED_BYTES.read_text()) - before) // rounds


def measure_large_repository(bench: Benchmark) -> None:
    """Measure `list` and `prune` in a repository with an hourly backup for more than a year."""
    repository = bench.directory / "repository"
    with run_server(bench.directory) as cluster:
        dcos_etcd.backup(f"{repository}/", **cluster.access)
    [archive], [manifest] = repository.glob("snapshots/*.tar.zst"), repository.glob("snapshots/*.json")
    newest = datetime.now(UTC)
    for number in range(1, BACKUPS_IN_LARGE_REPOSITORY):
        name = f"{newest - timedelta(hours=number):%Y%m%dT%H%M%SZ}-r1-{number:06x}"
        archive.with_name(f"{name}.tar.zst").hardlink_to(archive)
        manifest.with_name(f"{name}.json").hardlink_to(manifest)
    backups = f"{BACKUPS_IN_LARGE_REPOSITORY:,} backups"
    bench.repeat(
        [
            lambda: bench.measure(f"`list` of {backups}", [OURS, "list", repository]),
            lambda: bench.measure(
                f"plan of `prune` for {backups}", [OURS, "prune", repository, "--keep-daily=30", "--dry-run"]
            ),
        ]
    )


def main() -> None:
    """Run the measurements and print the tables."""
    with open_benchmark(create_parser(__doc__), gib=8) as bench:
        store = bench.directory / "minio"
        store.mkdir()
        with run_minio(store) as server:
            os.environ.update(server.environment)
            measure_backups_and_restores(bench, server.url)
            received = measure_single_key(bench, server.url)
        shutil.rmtree(store)
        measure_large_repository(bench)
    backup, restore = bench["`backup` to a local file"], bench["`restore` of a local file"]
    pairs = [
        (bench["`backup` to S3"], backup),
        (bench["`backup`, encrypted"], backup),
        (bench["`restore` from S3"], restore),
        (bench["`restore`, encrypted"], restore),
    ]
    print(format_comparisons(pairs), format_steps(bench.steps.values()), sep="\n")
    for work, plain in (("`backup`", backup), ("`restore`", restore)):
        factor = bench[f"{work}, encrypted"].wall / plain.wall
        print(f"An encrypted {work} took {factor:.2f} times as long as a plain one")
    print(f"`get` received {received / MIB:.1f} MiB")


if __name__ == "__main__":
    main()
