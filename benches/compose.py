"""Measures the downtime of three members under Docker Compose: `make bench NAME=compose`.

Each round recovers the containers, and restarts them in two ways. The downtime is the longest pause between two
successful writes of a client that tries all members.
"""

from __future__ import annotations

import itertools
import os
from functools import partial
from typing import TYPE_CHECKING

import pytest

from recovery import RECOVER, Client
from report import Run, format_comparisons, format_mib
from runner import Benchmark, MeasurementError, create_parser, open_benchmark
from support.etcd.gateway import Gateway, put_op
from support.machines.containers.compose import Project, start_docker

if TYPE_CHECKING:
    from collections.abc import Callable

KEYS, VALUE_SIZE, BATCH = 50_000, 1900, 100
"""These give a database of about 100 MB."""

ADDRESSES = {f"etcd{number}": f"172.30.0.{100 + number}" for number in (1, 2, 3)}
URLS = [f"http://{address}:2379" for address in ADDRESSES.values()]

FIXED_ADDRESSES = {
    "networks": {"default": {"ipam": {"config": [{"subnet": "172.30.0.0/24"}]}}},
    "services": {name: {"networks": {"default": {"ipv4_address": address}}} for name, address in ADDRESSES.items()},
}


def fill(project: Project, keys: int) -> None:
    """Write keys with random values."""
    gateway = Gateway(project.host.machine.open_connection(URLS[0]))
    for first in range(0, keys, BATCH):
        puts = [put_op(b"/filling/%d" % number, os.urandom(VALUE_SIZE)) for number in range(first, first + BATCH)]
        gateway.call("kv/txn", {"success": puts})


def stop_and_start(project: Project) -> None:
    """Restart the members so that all are down at one moment, as in a recovery."""
    project.compose("stop")
    project.compose("start")


def measure(bench: Benchmark, project: Project, title: str, procedure: Callable[[], object]) -> None:
    """Record the downtime during a procedure, and check its result on every member."""
    project.put("later")
    os.sync()
    client = Client(project.host, URLS)
    with client.running():
        procedure()
    if project.read() != {"saved" if title == RECOVER else "later"}:
        raise MeasurementError(f"the members have the wrong data after {title}")
    pauses = (after - before for before, after in itertools.pairwise(sorted(client.successes)))
    bench.record(title, Run(max(pauses) / 1e9))


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.set_defaults(keys=KEYS)
    try:
        with (
            open_benchmark(parser, gib=40) as bench,
            start_docker(bench.directory / "docker") as host,
            Project(host, "trio", FIXED_ADDRESSES) as project,
        ):
            fill(project, bench.options.keys)
            project.put("saved")
            project.run("backup", backup := f"{project.directory}/backup.db")
            restarts: dict[str, Callable[[], object]] = {
                "`docker compose restart`": partial(project.compose, "restart"),
                "`docker compose stop` and `start`": partial(stop_and_start, project),
            }
            recover: Callable[[], object] = partial(project.run, "recover", backup, "--yes")
            procedures = {RECOVER: recover, **restarts}
            bench.repeat([partial(measure, bench, project, *procedure) for procedure in procedures.items()])
            print(f"three members with a database of {format_mib(host.host_path(backup).stat().st_size)} MiB\n")
            print(format_comparisons([(bench[RECOVER], bench[title]) for title in restarts]))
    except pytest.skip.Exception as missing:
        parser.exit(1, f"{missing}\n")


if __name__ == "__main__":
    main()
