"""Times the commands against a distant bucket, a distant etcd, and distant hosts: `make bench NAME=distance`."""

import itertools
import os
import random
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import dcos_etcd
from dcos_etcd.testing import Cluster
from fill import run_server
from link import far_away
from report import MIB, format_table
from runner import HERE, OURS, Benchmark, create_parser, open_benchmark, remove_path
from support.etcd.gateway import connect, put_op
from support.machines.bed import DcosTestBed
from support.machines.hosts import TEMPORARY
from support.stores.object_stores import BUCKET, PROGRAMS, run_minio

PARTS = ("store", "etcd", "ssh")
ROUND_TRIPS = (0, 0.02, 0.1)
STORE_RATE, ETCD_RATE, SSH_RATE = 20 * MIB, 400 * MIB, 100 * MIB
BACKUPS, CHANGE_FILES, LARGE_MIB, SSH_MIB, DELETED_KEYS = 60, 75, 300, 30, 5000
DAY_FILES, DAY_FILE_LEN = 58, 1_500_000
"""What the recorder leaves after a day of ten puts per second."""

RCLONE = PROGRAMS / "bin/rclone"
NUMBERS = itertools.count()

type Command = Sequence[str | Path]


class Work(NamedTuple):
    """A command of ours, and the commands that do the same with other tools, if there are any.

    `prepare` is called before each run, and returns further arguments.
    """

    title: str
    ours: Command
    theirs: Sequence[Command] = ()
    prepare: Callable[[], Command] = tuple


class Distance:
    """Measures each part at all distances, and collects the rows of the table."""

    def __init__(self, bench: Benchmark) -> None:
        self.bench, self.directory, self.scratch = bench, bench.directory, bench.directory / "scratch"
        self.dice = random.Random(bench.options.seed)  # noqa: S311 - the data must be repeatable
        self.works: dict[str, Work] = {}

    def fill(self, cluster: Cluster, mib: int) -> None:
        """Write values of which half can be compressed, like those of Kubernetes."""
        for number in range(mib):
            connect(cluster).put(f"/large/{number}".encode(), self.dice.randbytes(MIB // 2).hex().encode())

    def fill_repositories(self, cluster: Cluster) -> None:
        """Write small backups, and change files that are not merged, as after a lost host."""
        gateway = connect(cluster)
        for number in range(BACKUPS):
            gateway.put(f"/app/{number}".encode(), self.dice.randbytes(100))
            dcos_etcd.backup(f"{self.directory}/backups/", **cluster.access)
        dcos_etcd.copy(self.directory / "backups", f"s3://{BUCKET}/backups/")
        recorded = dcos_etcd.Repository(self.directory / "changes")
        with recorded.record_in_background(max_delay=0.05, **cluster.access):
            while len(list(self.directory.glob("changes/changes/*.r*"))) < CHANGE_FILES:
                gateway.put(f"/recorded/{next(NUMBERS)}".encode(), b"value")
                time.sleep(0.1)
            dcos_etcd.copy(recorded, f"s3://{BUCKET}/changes/")

    def record_day(self, cluster: Cluster) -> None:
        """Each start of the recorder begins a new merged file, as 25 minutes would."""
        gateway = connect(cluster)
        gateway.put(b"/other", b"value")
        for _ in range(DAY_FILES):
            with dcos_etcd.Repository(f"s3://{BUCKET}/day/").record_in_background(**cluster.access):
                for number in range(50):
                    gateway.put(f"/recorded/{number}".encode(), self.dice.randbytes(DAY_FILE_LEN // 50))

    def list_readers(self) -> Iterator[Work]:
        """The other way to read a repository is to download it, and to run the same command on the disk."""
        local, member = f"{self.scratch}/local/", [f"--data-dir={self.scratch}/member"]
        readers: list[tuple[str, str, Command]] = [
            ("restore", "changes", member),
            ("restore", "day", member),
            ("export", "changes", [self.scratch / "exported.db"]),
            ("get", "changes", ["/app/1"]),
            ("log", "changes", []),
            ("verify", "backups", ["--all"]),
            ("list", "backups", []),
            ("check", "backups", []),
            ("prune", "backups", ["--keep-last=1", "--dry-run"]),
            ("drill", "backups", ["--members=1"]),
            ("copy", "backups", [local]),
        ]
        for name, repository, flags in readers:
            download: Command = [RCLONE, "copy", "--transfers=16", f"STORE:{BUCKET}/{repository}", local]
            theirs = [download] if name == "copy" else [download, [OURS, name, local, *flags]]
            yield Work(f"`{name}` of {repository}", [OURS, name, f"s3://{BUCKET}/{repository}/", *flags], theirs)

    def list_jobs(self, small: Cluster, large: Cluster) -> Iterator[Work]:
        """The other way to run a job is etcdctl, zstd and rclone, which neither read the backup back nor check it."""
        for title, cluster, folder in (
            ("the job, small", small, "backups"),
            (f"the job, {LARGE_MIB} MiB", large, "large"),
        ):
            endpoint, saved = f"--endpoints={cluster.endpoints[0]}", self.scratch / "saved.db"
            theirs: list[Command] = [
                [cluster.binaries.etcdctl, endpoint, "snapshot", "save", saved],
                ["zstd", "-1", "-T0", saved],
                [RCLONE, "copy", "--ignore-times", f"{saved}.zst", f"STORE:{BUCKET}/theirs"],
            ]
            yield Work(title, [OURS, "backup", f"s3://{BUCKET}/{folder}/", "--keep-last=1000", endpoint], theirs)

    def compare_store(self) -> None:
        """The bucket is far away, and etcd is near."""
        (self.directory / "minio").mkdir()
        with run_minio(self.directory / "minio") as store, run_server(self.directory) as small:
            os.environ.update(store.environment)
            self.fill_repositories(small)
            with run_server(self.directory) as busy:
                self.record_day(busy)
            with run_server(self.directory) as large:
                self.fill(large, LARGE_MIB)
                for round_trip in ROUND_TRIPS:
                    with far_away(store.endpoint, round_trip, STORE_RATE) as bucket:
                        remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": bucket}
                        os.environ.update({f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()})
                        os.environ["AWS_ENDPOINT_URL"] = bucket
                        self.measure([*self.list_readers(), *self.list_jobs(small, large)], round_trip)

    def compare_etcd(self) -> None:
        """Etcd is far away, and the files are on the disk."""
        backup, mistake = self.directory / "keys.tar.zst", self.directory / "mistake.tar.zst"
        with run_server(self.directory) as large, run_server(self.directory) as small:
            self.fill(large, LARGE_MIB)
            gateway = connect(small)
            gateway.put(b"/other", b"value")
            for numbers in itertools.batched(range(DELETED_KEYS), 100, strict=True):
                gateway.transact([put_op(f"/app/{number}".encode(), self.dice.randbytes(200)) for number in numbers])
            dcos_etcd.backup(backup, **small.access)

            def delete_keys() -> Command:
                small.etcdctl("del", "--prefix", "/app/")
                return []

            def make_mistake() -> Command:
                delete_keys()
                remove_path(mistake)
                return [f"--revisions={dcos_etcd.backup(mistake, **small.access).revision}"]

            for round_trip in ROUND_TRIPS:
                with (
                    far_away(large.endpoints[0], round_trip, ETCD_RATE) as far_large,
                    far_away(small.endpoints[0], round_trip, ETCD_RATE) as far_small,
                ):
                    of_large, of_small = ["--endpoints", far_large, "--command-timeout=5m"], ["--endpoints", far_small]
                    etcdctl = large.binaries.etcdctl
                    save: Command = [etcdctl, *of_large, "snapshot", "save", self.scratch / "theirs.db"]
                    writing = ["--prefix=/app/", "--yes", *of_small]
                    works = [
                        Work(
                            f"`backup` of {LARGE_MIB} MiB",
                            [OURS, "backup", self.scratch / "ours.db", *of_large],
                            [save],
                        ),
                        Work("`diagnostic`", [OURS, "diagnostic", *of_small]),
                        Work("`diff`", [OURS, "diff", backup, far_small, "--prefix=/other"]),
                        Work("`defrag`", [OURS, "defrag", "--yes", *of_small], [[etcdctl, *of_small, "defrag"]]),
                        Work(
                            f"`put-back` of {DELETED_KEYS:,} keys",
                            [OURS, "put-back", backup, *writing],
                            (),
                            delete_keys,
                        ),
                        Work(
                            f"`revert` of {DELETED_KEYS:,} keys", [OURS, "revert", mistake, *writing], (), make_mistake
                        ),
                    ]
                    self.measure(works, round_trip)

    def compare_ssh(self) -> None:
        """Three masters are far away from the operator's machine, which has the backup. This needs root."""
        archive = f"{TEMPORARY}/etcd.tar.zst"
        with DcosTestBed(self.directory / "bed") as bed:
            workstation = bed.enable_ssh()
            bed.create_cluster()
            for number in range(SSH_MIB):
                bed.leader.connect().put(f"/large/{number}".encode(), self.dice.randbytes(MIB))

            def back_up() -> Command:
                bed.wait()
                bed.leader.run_cli_checked("backup", archive)
                bed.leader.host_path(archive).move(workstation.host_path(archive))
                return []

            variables = [f"{name}={value}" for name, value in workstation.machine.environment.items()]
            for round_trip in ROUND_TRIPS:
                proxy = f"{sys.executable} -I -S {HERE / 'link.py'} %h %p {round_trip} {SSH_RATE}"
                flags = ["--hosts", ",".join(bed.ips), "--ssh", shlex.join(["ssh", f"-oProxyCommand={proxy}"]), "--yes"]
                command = workstation.machine.enter("env", "-i", *variables, "dcos-etcdctl", "recover", archive, *flags)
                self.measure([Work(f"`recover` of {SSH_MIB} MiB over SSH", command, (), back_up)], round_trip)

    def measure(self, works: Iterable[Work], round_trip: float) -> None:
        """Run both ways of each work. The other tools are compared only at the greatest distance."""
        for work in works:
            self.works[work.title] = work
            ways = ("ours", "theirs") if round_trip == ROUND_TRIPS[-1] else ("ours",)
            self.bench.repeat([partial(self.run, work, way, round_trip) for way in ways])

    def run(self, work: Work, way: str, round_trip: float) -> None:
        """Run one way in an empty directory."""
        remove_path(self.scratch)
        self.scratch.mkdir()
        for step, command in enumerate([[*work.ours, *work.prepare()]] if way == "ours" else work.theirs):
            self.bench.measure(f"{work.title}, {round_trip} s, {way} {step}", command)

    def format_row(self, work: Work) -> list[str]:
        """The time that the farthest link adds gives the round trips for which a command waits in a row."""
        ours = [self.bench[f"{work.title}, {round_trip} s, ours 0"].wall for round_trip in ROUND_TRIPS]
        steps = (f"{work.title}, {ROUND_TRIPS[-1]} s, theirs {step}" for step in range(len(work.theirs)))
        theirs = sum(self.bench[step].wall for step in steps)
        in_a_row = f"{max(0, ours[-1] - ours[0]) / ROUND_TRIPS[-1]:.0f}"
        return [work.title, *(f"{wall:.2f}" for wall in ours), in_a_row, f"{ours[-1] / theirs:.2f}" if theirs else ""]


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="measure only this part (repeatable)")
    parser.add_argument("--seed", type=int, default=1, help="the same seed gives the same data (default %(default)s)")
    with open_benchmark(parser, gib=5) as bench:
        distance = Distance(bench)
        parts = {"store": distance.compare_store, "etcd": distance.compare_etcd, "ssh": distance.compare_ssh}
        for part in bench.options.only or PARTS:
            parts[part]()
    times = [f"s at {round_trip * 1000:.0f} ms" for round_trip in ROUND_TRIPS]
    headings = ["work", *times, "round trips in a row", "ours / other tools"]
    print(format_table(headings, [distance.format_row(work) for work in distance.works.values()]))


if __name__ == "__main__":
    main()
