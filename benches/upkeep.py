"""Compares `export` with a restore, and `defrag` with that of etcdctl: `make bench NAME=upkeep`."""

from __future__ import annotations

import http.client
import itertools
import statistics
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import dcos_etcd
from bench import PRODUCTION_FLAGS, measure_restore
from dcos_etcd.testing import Cluster, EtcdBinaries
from fill import ETCD_RELEASE, SERVER_FLAGS
from report import combine_steps, format_mib, format_table
from runner import OURS, Benchmark, create_parser, open_benchmark
from support.etcd.gateway import GatewayError, connect, put_op

PUT_PAUSE = 0.05

PUT_TIMEOUT = 1.0
"""Seconds after which the client gives up a put, and tries the next member."""

MAX_START_SECONDS = 300


class Writes(NamedTuple):
    """What a client has seen."""

    failed: int
    longest_pause: float


def write_until(ended: threading.Event, cluster: Cluster, endpoints: Sequence[str]) -> Writes:
    """Write through the first endpoint, and through the next one after each failure."""
    failed, successes = 0, [time.perf_counter()]
    for endpoint in itertools.cycle(endpoints):
        gateway = connect(cluster, endpoint)
        gateway.connection.timeout = PUT_TIMEOUT
        try:
            while not ended.wait(PUT_PAUSE):
                gateway.call("kv/txn", {"success": [put_op(b"/bench/client", b"value")]}, retries=0)
                successes.append(time.perf_counter())
            break
        except OSError, http.client.HTTPException, GatewayError:
            failed += 1
    pairs = itertools.pairwise([*successes, time.perf_counter()])
    return Writes(failed, max(after - before for before, after in pairs))


def measure_defrag(bench: Benchmark, title: str, command: list[str | Path], seen: list[Writes]) -> None:
    """Run a command on three new members with the aged database.

    Each order of the endpoints has a client, so that it does not matter in which order the command takes the members.
    """
    flags, ended = [*SERVER_FLAGS, *PRODUCTION_FLAGS], threading.Event()
    with (
        tempfile.TemporaryDirectory(dir=bench.directory) as data,
        closing(Cluster(3, ETCD_RELEASE, directory=Path(data), extra_args=flags)) as cluster,
        ThreadPoolExecutor(6) as pool,
    ):
        for member in cluster.members:
            dcos_etcd.restore(bench.database(), **member.restore_arguments)
        for member in cluster.members:
            member.start(wait=False)
        cluster.wait(MAX_START_SECONDS)
        clients = [
            pool.submit(write_until, ended, cluster, order) for order in itertools.permutations(cluster.endpoints)
        ]
        try:
            bench.measure(title, [*command, "--endpoints", cluster.endpoints[0]])
        finally:
            ended.set()
        seen.extend(client.result() for client in clients)


def compare_defrags(bench: Benchmark) -> str:
    """Return the table of both programs."""
    etcdctl = EtcdBinaries.find(ETCD_RELEASE).etcdctl
    commands: dict[str, list[str | Path]] = {
        "`defrag`": [OURS, "defrag", "--yes"],
        "`etcdctl defrag --cluster`": [etcdctl, "defrag", "--cluster", "--command-timeout=10m"],
    }
    seen: dict[str, list[Writes]] = {title: [] for title in commands}
    bench.repeat([partial(measure_defrag, bench, title, commands[title], seen[title]) for title in commands])
    rows = [
        [
            title,
            f"{bench[title].wall:.1f}",
            f"{statistics.mean(one.failed for one in writes):.1f}",
            f"{max(one.longest_pause for one in writes):.1f}",
        ]
        for title, writes in seen.items()
    ]
    return format_table(["work", "seconds", "failed writes of a client, mean", "longest pause, s"], rows)


def compare_export(bench: Benchmark) -> str:
    """Return the table of an export, and of the least that could do the same."""
    source, new = bench.database(), bench.directory / "exported.db"
    bench.repeat(
        [
            partial(bench.measure, "`export` to `.db`", [OURS, "export", source, new], new),
            partial(measure_restore, bench, "`restore`", [OURS, "restore", source]),
            partial(bench.measure, "SHA-256", ["openssl", "sha256", source]),
        ]
    )
    new.unlink()
    steps = [bench["`export` to `.db`"], combine_steps("`restore` and SHA-256", bench["`restore`"], bench["SHA-256"])]
    return format_table(
        ["work", "seconds", "memory, MiB"], [[step.title, f"{step.wall:.2f}", format_mib(step.peak)] for step in steps]
    )


def main() -> None:
    """Run the measurements and print the tables."""
    with open_benchmark(create_parser(__doc__, rounds=3), gib=9) as bench:
        print(compare_export(bench))
        print(compare_defrags(bench))


if __name__ == "__main__":
    main()
