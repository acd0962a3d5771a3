"""Measures how long `recover` leaves clients without service: `make bench NAME=recovery`.

Three simulated DC/OS masters run real etcd. While the cluster runs, a client writes to all of them, and each round
restarts the members, recovers them, and restores them with the steps of DC/OS. `outage.py` does the same for a cluster
that is down. Progress goes to stderr, and Markdown tables go to stdout.
"""

from __future__ import annotations

import http.client
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

import pytest

from bench import PACK
from dcos.machines import old_tool
from fill import key_name
from outage import DCOS_ARCHIVE, Outage
from report import Run, format_comparisons, format_mib, format_table
from runner import HERE, Benchmark, MeasurementError, create_parser, open_benchmark, print_progress
from support.etcd.gateway import Gateway, GatewayError, put_op
from support.machines.bed import DATA_DIR, DcosTestBed, Master
from support.machines.etcd_machines import ManagedMachine, ManagedMachines
from support.machines.hosts import BUNDLE, TEMPORARY
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from pathlib import Path

    from support.machines.hosts import Host

KEYS = 565_000
"""Number of keys that gives a database of 1.3 GiB."""

SETTINGS = {"ETCD_UNSAFE_NO_FSYNC": "false", "ETCD_QUOTA_BACKEND_BYTES": str(16 << 30)}

PUT_PAUSE = 0.05
"""Seconds between two puts to one member."""

PUT_TIMEOUT = 0.5
"""Seconds after which the client gives up a put. etcd does not stop while a client waits for an answer."""

MARKER = b"/bench/after-the-backup"

ARCHIVE = f"{TEMPORARY}/etcd.tar.zst"
USAGE = "/var/log/usage"

RECOVER, RESTART, DCOS_STEPS = "`recover`", "plain restart", "DC/OS steps"
COMMAND = "`recover`, whole command"
RECOVER_START, BY_HAND = "start in `recover`, with kubespray's settings", "start by hand"

PARTS = ("running", "down", "starts")

START_PAUSE = 1.5
"""Seconds between two starts by hand. Members that start together wait 15 s for each other."""


class Client:
    """Writes a key through each member again and again, and records the times of the successes in nanoseconds."""

    def __init__(self, host: Host, urls: list[str]) -> None:
        self.host = host
        self.urls = urls
        self.successes: list[int] = []
        self.ended = threading.Event()

    @contextmanager
    def running(self) -> Generator[None]:
        """Write from before the block until after it."""
        with ThreadPoolExecutor(len(self.urls)) as pool:
            writers = [pool.submit(self.write, url) for url in self.urls]
            try:
                self.wait_for_success()
                yield
                self.wait_for_success()
            finally:
                self.ended.set()
        for writer in writers:
            writer.result()

    def write(self, url: str) -> None:
        """Write to one member until the end, with a new connection after each failure."""
        while not self.ended.wait(PUT_PAUSE):
            with suppress(OSError, http.client.HTTPException, GatewayError, ValueError):
                gateway = Gateway(self.host.machine.open_connection(url, timeout=PUT_TIMEOUT))
                while not self.ended.is_set():
                    gateway.call("kv/txn", {"success": [put_op(b"/bench/client", b"value")]}, retries=0)
                    self.successes.append(time.time_ns())
                    time.sleep(PUT_PAUSE)

    def wait_for_success(self) -> None:
        """Wait until the next put has succeeded."""
        count = len(self.successes)
        wait_until(lambda: len(self.successes) > count)

    def find_pauses(self, moment: int) -> tuple[float, float]:
        """Return the seconds between the two successes around a moment, and the longest time between two others."""
        pairs = list(itertools.pairwise(sorted(self.successes)))
        [outage] = [after - before for before, after in pairs if before <= moment < after]
        longest = max(after - before for before, after in pairs if not before <= moment < after)
        return outage / 1e9, longest / 1e9


class RecoveryBenchmark:
    """The ways to restore one cluster, and their downtimes while it runs."""

    def __init__(self, bench: Benchmark, bed: DcosTestBed) -> None:
        self.bench = bench
        self.bed = bed
        self.workstation = bed.enable_ssh()
        self.other_pauses: dict[str, list[float]] = {}
        self.agent_peak = 0

    def prepare(self) -> None:
        """Start a cluster with the aged database, and put its backups where each procedure reads them."""
        database = self.bench.database()
        print_progress("starting three members and taking their backups")
        first, snapshot = self.bed.leader, f"{TEMPORARY}/etcd.db"
        for master in self.bed.masters:
            master.configure(**SETTINGS)
            shutil.copyfile(database, master.host_path(snapshot))
            master.run_cli_checked("restore", snapshot)
            master.host_path(snapshot).unlink()
        self.bed.start()
        self.back_up()
        first.run_cli_checked("backup", snapshot)
        pack: list[str | Path] = [sys.executable, "-c", PACK, first.host_path(snapshot), first.host_path(DCOS_ARCHIVE)]
        subprocess.run(pack, check=True)
        first.host_path(snapshot).unlink()
        self.bed.copy_to_all(DCOS_ARCHIVE)
        measure = f"{sys.executable} -I -S {HERE / 'measure.py'} - {sys.executable} -B"
        for master in self.bed.masters:
            script = f'#!/bin/sh\nexec 3>> {USAGE}\necho started >&3\nexec {measure} "$@"\n'
            master.write(f"{BUNDLE}/python/bin/python3", script, 0o755)

    def back_up(self) -> None:
        """Take a backup for all machines. A plan compares a backup with the members only if it is of their cluster."""
        first = self.bed.leader
        first.host_path(ARCHIVE).unlink(missing_ok=True)
        first.run_cli_checked("backup", ARCHIVE)
        self.bed.copy_to_all(ARCHIVE)
        shutil.copyfile(first.host_path(ARCHIVE), self.workstation.host_path(ARCHIVE))

    def mark(self) -> None:
        """Write a key that no backup has."""
        self.bed.leader.connect().put(MARKER, b"value")

    def check(self, title: str, *, is_marked: bool) -> None:
        """Check the data of every member, and delete what the procedure has left."""
        for master in self.bed.masters:
            found = [bool(master.connect().range(key)) for key in (key_name(0).encode(), MARKER)]
            if found != [True, is_marked]:
                raise MeasurementError(f"{master.name} has the wrong data after {title}")
            for kept in master.path(DATA_DIR).glob("recovery-*"):
                shutil.rmtree(kept)
        self.bed.leader.etcdctl("del", MARKER.decode())

    def measure(self, title: str, procedure: Callable[[], None]) -> None:
        """Record the time without service during a procedure, and check its result on every member."""
        if title == RECOVER:
            self.back_up()
        self.mark()
        os.sync()
        client = Client(self.workstation, [master.client_url for master in self.bed.masters])
        with client.running():
            procedure()
            self.bed.wait()
        self.check(title, is_marked=title == RESTART)
        exits = (event.time for master in self.bed.masters for event in master.read_events() if event.action == "exit")
        outage, other_pause = client.find_pauses(max(exits))
        self.bench.record(title, Run(outage))
        self.other_pauses.setdefault(title, []).append(other_pause)

    def stop(self) -> None:
        """Stop the members in the fastest order: both followers at once, then the leader."""
        leaders = [master for master in self.bed.masters if master.is_leader()]
        self.bed.run_on_each(Master.stop, [master for master in self.bed.masters if master not in leaders])
        self.bed.run_on_each(Master.stop, leaders)

    def start(self) -> None:
        """Start all members at once."""
        self.bed.run_on_each(Master.start)

    def restore_by_hand(self) -> None:
        """Run our `restore` on all stopped members at once, and start them."""
        self.bed.run_on_each(lambda master: master.run_cli_checked("restore", ARCHIVE))
        self.start()

    def restore_like_dcos(self) -> None:
        """Restore all stopped members at once with the steps of the old tool, and start them."""
        self.bed.run_on_each(partial(old_tool.restore, path=DCOS_ARCHIVE))
        self.start()

    def stop_for(self, procedure: Callable[[], None]) -> None:
        """Stop all members, and run a procedure that starts them."""
        self.stop()
        procedure()

    def command(self, *flags: str) -> list[str | Path]:
        """Return the command that runs `recover` on the workstation, from the backup unless the flags name a member."""
        for master in self.bed.masters:
            master.write(USAGE, "")
        machine, source = self.workstation.machine, [] if "--from-member" in flags else [ARCHIVE]
        variables = [f"{name}={value}" for name, value in machine.environment.items()]
        words = ["dcos-etcdctl", "recover", *source, "--hosts", ",".join(self.bed.ips), *flags]
        return [*machine.enter("env", "-i", *variables, *words)]

    def read_agent_peak(self) -> int:
        """Return the memory of the largest agent since the last call of `command`."""
        return max(max(wait_until(partial(read_peaks, master))) for master in self.bed.masters)

    def recover(self) -> None:
        """Run `recover`, and record its memory and that of the agents."""
        self.bench.measure(COMMAND, self.command("--yes"))
        self.agent_peak = max(self.agent_peak, self.read_agent_peak())

    def compare_downtimes(self) -> str:
        """Measure each procedure on the running cluster, and return the tables."""
        procedures: dict[str, Callable[[], None]] = {
            RECOVER: self.recover,
            RESTART: partial(self.stop_for, self.start),
            DCOS_STEPS: partial(self.stop_for, self.restore_like_dcos),
        }
        self.bench.repeat([partial(self.measure, *procedure) for procedure in procedures.items()])
        return self.report()

    def report(self) -> str:
        """Return the tables."""
        steps = [self.bench[title] for title in (RECOVER, RESTART, DCOS_STEPS)]
        recover, restart, dcos_steps = steps
        outages = format_table(
            ["without service during", "median, s", "shortest, s", "longest, s", "longest other pause, s"],
            [
                [
                    step.title,
                    *(f"{pick(run.wall for run in step.runs):.2f}" for pick in (statistics.median, min, max)),
                    f"{max(self.other_pauses[step.title]):.2f}",
                ]
                for step in steps
            ],
        )
        peaks = {"coordinator": self.bench[COMMAND].peak, "largest agent": self.agent_peak}
        memory = format_table(["process", "memory, MiB"], [[name, format_mib(peak)] for name, peak in peaks.items()])
        summary = (
            f"difference between {RECOVER} and a {RESTART}: {recover.wall - restart.wall:+.2f} s\n"
            f"{COMMAND}: {self.bench[COMMAND].wall:.2f} s\n"
        )
        return "\n".join([outages, format_comparisons([(recover, restart), (recover, dcos_steps)]), memory, summary])


def read_peaks(master: Master) -> list[int]:
    """Return the peak memory in bytes of each agent that has run on a master. The list is empty while one runs."""
    lines = master.host_path(USAGE).read_text().splitlines()
    peaks = [int(line.split()[2]) * 1024 for line in lines if line != "started"]
    return peaks if len(peaks) == lines.count("started") else []


def compare_starts(bench: Benchmark) -> str:
    """Measure the start with kubespray's settings, in which each member compares its hash with those of the others."""
    settings: dict[str, str | None] = {"election-timeout": "5000", "heartbeat-interval": "250"}
    with ManagedMachines(bench.directory / "kubespray", "m", "3.6", settings, layout="kubespray") as cluster:
        cluster.enable_ssh()
        first = cluster.machines[0]

        def start_by_hand() -> None:
            for machine in sorted(cluster.machines, key=ManagedMachine.is_leader):
                machine.systemctl("stop", "etcd")
            for machine in cluster.machines:
                machine.systemctl("start", "--no-block", "etcd")
                time.sleep(START_PAUSE)

        def read_times(name: str) -> list[float]:
            words = ("show", "--value", f"--property={name}TimestampMonotonic", "etcd")
            return [int(machine.systemctl(*words)) / 1e6 for machine in cluster.machines]

        def measure(title: str, procedure: Callable[[], object]) -> None:
            procedure()
            cluster.run("systemctl start etcd")
            bench.record(title, Run(max(read_times("ActiveEnter")) - min(read_times("InactiveExit"))))

        start_by_hand()
        cluster.wait()
        first.run(f"dcos-etcdctl backup {ARCHIVE}")
        procedures: dict[str, Callable[[], object]] = {
            RECOVER_START: partial(first.run, f"dcos-etcdctl recover {ARCHIVE} --yes"),
            BY_HAND: start_by_hand,
        }
        bench.repeat([partial(measure, *procedure) for procedure in procedures.items()])
    return format_comparisons([(bench[RECOVER_START], bench[BY_HAND])])


def main() -> None:
    """Run the measurements and print the tables."""
    parser = create_parser(__doc__)
    parser.set_defaults(keys=KEYS)
    parser.add_argument("--only", choices=PARTS, action="append", help="measure only this part (repeatable)")
    try:
        with open_benchmark(parser, gib=14) as bench, DcosTestBed(bench.directory / "bed") as bed:
            parts = bench.options.only or PARTS
            starts = [compare_starts(bench)] if "starts" in parts else []
            cluster = RecoveryBenchmark(bench, bed)
            cluster.prepare()
            size = format_mib(bed.leader.path(f"{DATA_DIR}/member/snap/db").stat().st_size)
            print(f"three members with a database of {size} MiB, etcd {bed.release.version}", end="\n\n")
            if "running" in parts:
                print(cluster.compare_downtimes(), flush=True)
            if "down" in parts:
                print(Outage(cluster).compare())
            print(*starts)
    except pytest.skip.Exception as missing:
        parser.exit(1, f"{missing}\n")


if __name__ == "__main__":
    main()
