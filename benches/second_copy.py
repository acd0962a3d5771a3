"""Compares `copy` with `rclone copy`, and measures its memory, and the requests of a run that finds nothing new.

Run by `make bench NAME=copy`; prints Markdown tables. The object store is MinIO on the same machine.
"""

from __future__ import annotations

import itertools
import os
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import dcos_etcd
from fill import run_server
from report import MIB, format_comparisons, format_mib, format_steps
from runner import OURS, Benchmark, create_parser, open_benchmark, remove_path
from support.etcd.gateway import connect
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.object_stores import BUCKET, PROGRAMS, S3Server, run_minio

LARGE_MIB, LARGE_BACKUPS = 100, 20
SMALL_FILES, MANY_BACKUPS = 5000, 5000
ROUTES = (("disk", "disk"), ("disk", "S3"), ("S3", "disk"), ("S3", "S3"))
RCLONE = PROGRAMS / "bin/rclone"
NUMBERS = itertools.count()


def take_backups(directory: Path) -> None:
    """Write three repositories with one backup each: of an empty cluster, a large one, and ten times that."""
    with run_server(directory) as cluster:
        for name, added_mib in (("small", 0), ("large", LARGE_MIB), ("huge", 9 * LARGE_MIB)):
            for number in range(added_mib):
                connect(cluster).put(f"/{name}/{number}".encode(), os.urandom(MIB))
            dcos_etcd.backup(f"{directory / name}/", **cluster.access)


def multiply(repository: Path, count: int) -> None:
    """Link the newest backup under earlier names, one for each hour, until the repository has so many."""
    files = sorted(repository.glob("snapshots/*"))[-2:]
    now = datetime.now(UTC)
    for hours in range(len(list(repository.glob("snapshots/*.json"))), count):
        for file in files:
            stamp = f"{now - timedelta(hours=hours):%Y%m%dT%H%M%SZ}"
            file.with_name(f"{stamp}-{file.name.partition('-')[2]}").hardlink_to(file)


def compare(bench: Benchmark, work: str, repository: Path) -> list[tuple[str, str]]:
    """Measure the first copy on each route with both programs. Return the pairs of titles."""
    stored, pairs = f"s3://{BUCKET}/{repository.name}/", []
    dcos_etcd.copy(repository, stored)

    def measure(title: str, program: str | Path, source: str, target: str) -> None:
        number = next(NUMBERS)
        paths = [str(repository) if source == "disk" else stored]
        paths.append(f"{bench.directory}/copy-{number}/" if target == "disk" else f"s3://{BUCKET}/copy-{number}/")
        if program == RCLONE:
            paths = [path.replace("s3://", remote) for path, remote in zip(paths, ("ORIGINAL:", "COPY:"), strict=True)]
        bench.measure(title, [program, "copy", *paths])
        remove_path(bench.directory / ("" if target == "disk" else f"minio/{BUCKET}") / f"copy-{number}")

    for source, target in ROUTES:
        ours, theirs = (f"`{program} copy` of {work}, {source} to {target}" for program in ("dcos-etcdctl", "rclone"))
        runs: list[tuple[str, str | Path, str, str]] = [(ours, OURS, source, target), (theirs, RCLONE, source, target)]
        bench.repeat([partial(measure, *run) for run in runs])
        pairs.append((ours, theirs))
    return pairs


def measure_memory(bench: Benchmark, repository: Path) -> int:
    """Return the peak memory of a copy of one backup between two buckets."""
    stored, title = f"s3://{BUCKET}/one-{repository.name}/", f"`dcos-etcdctl copy` of one {repository.name} backup"
    dcos_etcd.copy(repository, stored)
    bench.measure(title, [OURS, "copy", stored, f"s3://{BUCKET}/copy-{next(NUMBERS)}/"])
    return bench[title].peak


def count_idle_requests(server: S3Server, repository: Path) -> int:
    """Return the requests to both stores of a job that finds nothing new, and keeps all backups."""
    first, second = (f"s3://{BUCKET}/{name}/" for name in ("many", "idle"))
    dcos_etcd.copy(repository, first)
    dcos_etcd.copy(repository, second)  # a copy of a copy would not be pruned
    requests: list[str] = []
    with FaultyHttpProxy(server.endpoint, requests.append) as proxy:
        os.environ["AWS_ENDPOINT_URL"] = proxy.url
        dcos_etcd.copy(first, second, keep_last=MANY_BACKUPS)
    return len(requests)


def main() -> None:
    """Run the measurements and print the tables."""
    with open_benchmark(create_parser(__doc__), gib=12) as bench:
        small, large, huge, store = (bench.directory / name for name in ("small", "large", "huge", "minio"))
        store.mkdir()
        take_backups(bench.directory)
        with run_minio(store) as server:
            remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": server.endpoint}
            # Each side has its own remote, as two accounts would. Within one, rclone would let the server copy.
            for side in ("ORIGINAL", "COPY"):
                os.environ.update({f"RCLONE_CONFIG_{side}_{name}": value for name, value in remote.items()})
            os.environ.update(server.environment)
            peaks = [measure_memory(bench, repository) for repository in (large, huge)]
            shutil.rmtree(huge)
            multiply(large, LARGE_BACKUPS)
            multiply(small, SMALL_FILES // 2)
            pairs = compare(bench, f"{LARGE_BACKUPS} backups of {LARGE_MIB} MiB", large)
            pairs += compare(bench, f"{SMALL_FILES:,} small files", small)
            multiply(small, MANY_BACKUPS)
            requests = count_idle_requests(server, small)
    print(format_comparisons((bench[ours], bench[theirs]) for ours, theirs in pairs))
    print(format_steps(bench.steps.values()))
    print(f"Memory for a backup of {LARGE_MIB} MiB, and for ten times that: {' and '.join(map(format_mib, peaks))} MiB")
    print(f"A run that finds nothing new among {MANY_BACKUPS:,} backups sends {requests} requests")


if __name__ == "__main__":
    main()
