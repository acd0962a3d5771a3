"""Times the commands against a distant etcd and a distant bucket: `make bench NAME=distance`."""

import itertools
import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import dcos_etcd
from dcos_etcd.testing import Cluster
from fill import run_server
from link import far_away
from report import MIB, format_table
from runner import OURS, Benchmark, create_parser, open_benchmark, remove_path
from support.etcd.gateway import connect
from support.stores.object_stores import BUCKET, PROGRAMS, run_minio

ROUND_TRIPS = (0, 0.02, 0.1)
STORE_RATE, ETCD_RATE = 20 * MIB, 400 * MIB
BACKUPS, CHANGE_FILES, LARGE_MIB = 60, 75, 300
RCLONE = PROGRAMS / "bin/rclone"
NUMBERS = itertools.count()

type Command = Sequence[str | Path]


class Work(NamedTuple):
    """A command of ours, and the commands that do the same with other tools, if there are any."""

    title: str
    ours: Command
    theirs: Sequence[Command] = ()


def fill_repositories(directory: Path, cluster: Cluster) -> None:
    """Write one repository with small backups, and one with change files that are not merged, as after a lost host."""
    gateway = connect(cluster)
    for number in range(BACKUPS):
        gateway.put(f"/app/{number}".encode(), b"value")
        dcos_etcd.backup(f"{directory}/backups/", **cluster.access)
    recorded = dcos_etcd.Repository(directory / "recording")
    with recorded.record_in_background(max_delay=0.05, **cluster.access):
        while len(list(directory.glob("recording/changes/*.r*"))) < CHANGE_FILES:
            gateway.put(f"/recorded/{next(NUMBERS)}".encode(), b"value")
            time.sleep(0.1)
        dcos_etcd.copy(recorded, f"s3://{BUCKET}/changes/")
    dcos_etcd.copy(directory / "backups", f"s3://{BUCKET}/backups/")


def list_store_work(scratch: Path, endpoint: str) -> Iterator[Work]:
    """The other way to read a repository is to download it, and to run the same command on the disk."""
    readers: list[tuple[str, str, Command]] = [
        ("restore", "changes", ["--data-dir", scratch / "member"]),
        ("get", "changes", ["/app/1"]),
        ("log", "changes", []),
        ("verify", "backups", ["--all"]),
        ("list", "backups", []),
        ("check", "backups", []),
        ("drill", "backups", ["--members=1"]),
    ]
    for name, repository, flags in readers:
        download: Command = [RCLONE, "copy", "--transfers=16", f"STORE:{BUCKET}/{repository}", scratch / "local"]
        ours: Command = [OURS, name, f"s3://{BUCKET}/{repository}/", *flags]
        yield Work(f"`{name}` of {repository}", ours, [download, [OURS, name, f"{scratch}/local/", *flags]])
    backups = f"s3://{BUCKET}/backups/"
    download = [RCLONE, "copy", "--transfers=16", f"STORE:{BUCKET}/backups", scratch / "local"]
    yield Work("`copy` to a disk", [OURS, "copy", backups, f"{scratch}/copy/"], [download])
    yield Work("the job", [OURS, "backup", backups, "--keep-last=1000", "--endpoints", endpoint])


def list_etcd_work(scratch: Path, endpoint: str, etcdctl: Path, backup: Path) -> Iterator[Work]:
    """`backup` is a small one of this cluster."""
    flags = ["--endpoints", endpoint, "--command-timeout=5m"]
    save: Command = [etcdctl, *flags, "snapshot", "save", scratch / "theirs.db"]
    yield Work(f"`backup` of {LARGE_MIB} MiB", [OURS, "backup", scratch / "ours.db", *flags], [save])
    yield Work("`diagnostic`", [OURS, "diagnostic", *flags])
    yield Work("`put-back`", [OURS, "put-back", backup, "--prefix=/app/", "--yes", *flags])


def measure(bench: Benchmark, work: Work, round_trip: float) -> None:
    """Run both ways, each in an empty directory."""
    for way, commands in (("ours", [work.ours]), ("theirs", work.theirs)):
        remove_path(bench.directory / "scratch")
        (bench.directory / "scratch").mkdir()
        for step, command in enumerate(commands):
            bench.measure(f"{work.title}, {round_trip} s, {way} {step}", command)


def format_row(bench: Benchmark, work: Work) -> list[str]:
    """The time that the farthest link adds gives the round trips for which a command waits in a row."""
    ours = [bench[f"{work.title}, {round_trip} s, ours 0"].wall for round_trip in ROUND_TRIPS]
    theirs = sum(bench[f"{work.title}, {ROUND_TRIPS[-1]} s, theirs {step}"].wall for step in range(len(work.theirs)))
    in_a_row = f"{max(0, ours[-1] - ours[0]) / ROUND_TRIPS[-1]:.0f}"
    return [work.title, *(f"{wall:.2f}" for wall in ours), in_a_row, f"{ours[-1] / theirs:.2f}" if theirs else ""]


def compare(bench: Benchmark) -> None:
    """Measure each work at each distance."""
    directory, works = bench.directory, list[Work]()
    (directory / "minio").mkdir()
    with run_minio(directory / "minio") as store, run_server(directory) as small, run_server(directory) as large:
        os.environ.update(store.environment)
        fill_repositories(directory, small)
        large.put("/app/1", "value")
        backup = dcos_etcd.backup(directory / "small.db", **large.access).path
        for number in range(LARGE_MIB):
            connect(large).put(f"/large/{number}".encode(), os.urandom(MIB))
        for round_trip in ROUND_TRIPS:
            with (
                far_away(store.endpoint, round_trip, STORE_RATE) as bucket,
                far_away(large.endpoints[0], round_trip, ETCD_RATE) as etcd,
            ):
                remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": bucket}
                os.environ.update({f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()})
                os.environ["AWS_ENDPOINT_URL"] = bucket
                works = [
                    *list_store_work(directory / "scratch", small.endpoints[0]),
                    *list_etcd_work(directory / "scratch", etcd, large.binaries.etcdctl, backup),
                ]
                for work, _ in itertools.product(works, range(bench.options.rounds)):
                    measure(bench, work, round_trip)
    times = [f"s at {round_trip * 1000:.0f} ms" for round_trip in ROUND_TRIPS]
    headings = ["work", *times, "round trips in a row", "ours / other tools"]
    print(format_table(headings, [format_row(bench, work) for work in works]))


if __name__ == "__main__":
    with open_benchmark(create_parser(__doc__), gib=3) as benchmark:
        compare(benchmark)
