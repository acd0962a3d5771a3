"""Times the commands and their Python calls on data of several shapes and two sizes: `make bench NAME=wide`.

Prints one table, with the worst row first. It has lost the most seconds to its peer, or to linear growth.
"""

from __future__ import annotations

import math
import random
import shlex
import subprocess
import sys
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from fill import run_server
from report import format_mib, format_table
from runner import HERE, OURS, Benchmark, create_parser, open_benchmark, remove_path
from shapes import SHAPES
from support.etcd.gateway import connect, put_op
from support.stores.age import KEYS
from works import WORKS, Work

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dcos_etcd.testing import Cluster
    from report import Step
    from shapes import Keys

GROWTH = 10
"""The larger size as a multiple of the smaller one."""

LEASE_SECONDS = 24 * 3600

SERVICE = '"$@" & until {}; do kill -0 $! || exit; sleep 0.02; done; kill $!; wait $!'
"""Runs a service until a command succeeds."""

OTHER_KEY: Keys = {b"/other": [b""]}
"""It survives the mistake, so that no backup is empty."""


class Row(NamedTuple):
    """One way to do a work at both sizes, and its peer at the larger one."""

    cells: tuple[str, str, str]
    small: Step
    large: Step
    peer: Step | None

    @property
    def growth(self) -> float:
        """The time at the larger size, as a multiple of that at the smaller one."""
        return self.large.wall / self.small.wall

    @property
    def ratio(self) -> float | None:
        """Our time as a multiple of the peer's."""
        return self.large.wall / self.peer.wall if self.peer else None

    @property
    def lost_seconds(self) -> float:
        """A ratio would rank the start of Python first, which is 0.1 s beside the 0.02 s of a tool in Go."""
        return self.large.wall - min(GROWTH * self.small.wall, self.peer.wall if self.peer else math.inf)

    def format(self) -> list[str]:
        """Return the cells."""
        times = (f"{self.small.wall:.2f}", f"{self.large.wall:.2f}", f"{self.growth:.1f}", format_mib(self.large.peak))
        return [*self.cells, *times, *((f"{self.peer.wall:.2f}", f"{self.ratio:.2f}") if self.peer else ("", ""))]


class Scene:
    """A server with the keys of one shape and size, and its backups."""

    def __init__(self, bench: Benchmark, cluster: Cluster, directory: Path, shape: str, keys: Keys) -> None:
        self.bench, self.cluster, self.directory, self.shape = bench, cluster, directory, shape
        files = {"archive": "etcd.tar.zst", "database": "etcd.db", "zstd": "etcd.db.zst", "mistake": "mistake.tar.zst"}
        files |= {"empty": "empty.db", "repository": "repository/", "new": "new/file"}
        files |= {"encrypted": "etcd.tar.zst.age", "identity": "key.txt"}
        self.names = {name: f"{directory}/{file}" for name, file in files.items()}
        for name in ("archive", "database", "repository"):
            dcos_etcd.backup(self.names[name], **cluster.access)
        KEYS[0].write(directory / files["identity"])
        dcos_etcd.backup(self.names["encrypted"], recipients=KEYS[0].public, include=HERE, **cluster.access)
        subprocess.run(["zstd", "-q", "-1", self.names["database"]], check=True)
        make_snapshot(self.names["empty"], OTHER_KEY)
        self.names |= {
            "url": cluster.endpoints[0],
            "prefix": SHAPES[shape].prefix,
            "key": next(iter(keys)).decode(),
            "backup": dcos_etcd.Repository(self.names["repository"]).list().snapshots[0].name,
            "etcdctl": str(cluster.binaries.etcdctl),
            "kubectl": str(HERE.parent / "target/kubernetes/bin/kubectl"),
            "etcdutl": str(cluster.binaries.etcdutl),
        }

    def delete_keys(self) -> None:
        """Make the mistake. Its first time gets a backup."""
        self.cluster.etcdctl("del", "--prefix", "--command-timeout=10m", self.names["prefix"])
        if "revision" not in self.names:
            self.names["revision"] = str(connect(self.cluster).read_revision())
            dcos_etcd.backup(self.names["mistake"], **self.cluster.access)

    def measure(self, work: Work, way: str, title: str) -> None:
        """Run the `command`, the `call` or the `peer` of a work once."""
        if work.needs == "deletion":
            self.delete_keys()
        elif work.needs == "pin":
            dcos_etcd.Repository(self.names["repository"]).pin(self.names["backup"], "test")
        remove_path(self.directory / "new")
        (self.directory / "new").mkdir()
        text = getattr(work, way).format_map(self.names)
        if way == "command" and work.until:
            script = SERVICE.format(work.until.format_map(self.names))
            self.bench.measure(title, ["sh", "-c", script, "sh", OURS, *shlex.split(text)])
        elif way == "command":
            self.bench.measure(title, [OURS, *shlex.split(text)], status=work.status)
        else:
            program = ["sh", "-c", text] if way == "peer" else [sys.executable, "-c", f"import dcos_etcd\n{text}"]
            self.bench.measure(title, program)


def list_works(bench: Benchmark, shape: str) -> Iterator[Work]:
    """Yield the chosen works that fit a shape."""
    return (work for work in WORKS if shape in work.shapes and work.title in (bench.options.work or [work.title]))


def measure_scene(bench: Benchmark, shape: str, size: int) -> None:
    """Measure all works on one shape and size. The peers get only the larger size."""
    directory = bench.directory / f"{shape}-{size}"
    directory.mkdir()
    keys = SHAPES[shape].make(random.Random(f"{bench.options.seed} {shape} {size}"), size)  # noqa: S311 - repeatable
    per_lease = SHAPES[shape].keys_per_lease
    make_snapshot(directory / "seed.db", OTHER_KEY if per_lease else OTHER_KEY | keys)
    with run_server(directory, directory / "seed.db") as cluster:
        gateway, items = connect(cluster), list(keys.items())
        for start in range(0, len(items), per_lease) if per_lease else ():
            lease = gateway.grant_lease(LEASE_SECONDS)
            gateway.transact([put_op(key, value, lease) for key, [value] in items[start : start + per_lease]])
        scene = Scene(bench, cluster, directory, shape, keys)
        ways = ("command", "call", "peer") if size == bench.options.keys else ("command", "call")
        for work in list_works(bench, shape):
            titles = {way: f"{work.title}, {way}, {shape}, {size}" for way in ways if getattr(work, way)}
            bench.repeat([partial(scene.measure, work, way, title) for way, title in titles.items()])
    remove_path(directory)


def list_rows(bench: Benchmark, shape: str, small: int, large: int) -> Iterator[Row]:
    """Yield the results of a shape."""
    for work in list_works(bench, shape):
        peer = bench.steps.get(f"{work.title}, peer, {shape}, {large}")
        for way in filter(partial(getattr, work), ("command", "call")):
            steps = (bench[f"{work.title}, {way}, {shape}, {size}"] for size in (small, large))
            yield Row((f"`{work.title}`", way, shape), next(steps), next(steps), peer)


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__, rounds=1)
    parser.set_defaults(keys=200_000)
    parser.add_argument("--seed", type=int, default=1, help="the same seed gives the same data (default %(default)s)")
    parser.add_argument("--shape", action="append", choices=SHAPES, help="only this shape; can be repeated")
    parser.add_argument("--work", action="append", choices=[work.title for work in WORKS], help="only this work")
    rows: list[Row] = []
    with open_benchmark(parser, gib=10) as bench:
        sizes = (bench.options.keys // GROWTH, bench.options.keys)
        for shape in bench.options.shape or SHAPES:
            for size in sizes:
                measure_scene(bench, shape, size)
            rows += list_rows(bench, shape, *sizes)
    rows.sort(key=lambda row: row.lost_seconds, reverse=True)
    headings = ["work", "way", "shape", "small, s", "large, s", "growth", "MiB", "peer, s", "times the peer's"]
    print(format_table(headings, [row.format() for row in rows]))


if __name__ == "__main__":
    main()
