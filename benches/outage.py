"""Measures the ways out of an outage, for `recovery.py`.

All members are stopped, and the clock runs from the operator's first command until all of them serve.
"""

from __future__ import annotations

import http.client
import os
import re
import shutil
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from fill import key_name
from report import Run, format_mib, format_table
from runner import HERE, MeasurementError
from support.etcd.gateway import GatewayError
from support.machines.bed import BACKUPS, Master
from support.machines.hosts import TEMPORARY
from support.terminal import QUESTION, open_dialog, remove_styles

if TYPE_CHECKING:
    from collections.abc import Callable

    from recovery import RecoveryBenchmark

START, BY_HAND, DCOS_STEPS = "start alone", "`restore` on each master, and the start", "stock DC/OS steps"
RECOVER, ASK = "`recover --yes`", "`recover --ask`, answered at once"
EMPTY, SURVIVOR = "`recover --yes`, empty disks", "`recover --from-member --yes`"
COPYING = "`scp` of the archive to each master"

DCOS_ARCHIVE = f"{BACKUPS}/etcd.tar.gz"

PHASES = ("planning", "locking", "receiving", "staging", "stopping", "exchanging", "starting", "proving")
"""The first phase of `recover` begins with the command, the second with the printed plan, the others with a line."""

PHASE_LINE = re.compile(rf"^plan:|: ({'|'.join(PHASES[2:])})$", re.MULTILINE)

POLL_PAUSE = 0.2
TIMEOUT = 900


class Outage:
    """The times of each way, and those of the phases of `recover`."""

    def __init__(self, cluster: RecoveryBenchmark) -> None:
        self.cluster, self.bench, self.masters = cluster, cluster.bench, cluster.bed.masters
        self.phases: dict[str, list[dict[str, float]]] = {}
        self.peaks: dict[str, list[tuple[int, int]]] = {}

    def compare(self) -> str:
        """Measure all ways, and return the tables."""
        ways: dict[str, Callable[[], None]] = {
            START: self.cluster.start,
            BY_HAND: self.cluster.restore_by_hand,
            DCOS_STEPS: self.cluster.restore_like_dcos,
            RECOVER: partial(self.recover, RECOVER, "--yes"),
            ASK: partial(self.recover, ASK, "--ask"),
            EMPTY: partial(self.recover, EMPTY, "--yes"),
            SURVIVOR: partial(self.recover, SURVIVOR, "--from-member", self.masters[0].ip, "--yes"),
        }
        self.bench.repeat([*(partial(self.measure, *way) for way in ways.items()), self.copy_archive])
        return self.report(list(ways))

    def measure(self, title: str, way: Callable[[], None]) -> None:
        """Stop the cluster, record the time until all members serve again, and check their data."""
        if title in (BY_HAND, RECOVER, ASK):
            self.cluster.back_up()
        self.cluster.mark()
        self.cluster.stop()
        if title == EMPTY:
            self.cluster.bed.run_on_each(Master.lose_data)
        os.sync()
        began = time.perf_counter()
        with ThreadPoolExecutor() as pool:
            work = pool.submit(way)
            while not all(map(serves, self.masters)):
                if work.done():
                    work.result()
                if time.perf_counter() - began > TIMEOUT:
                    raise MeasurementError(f"the members do not serve after {title}")
                time.sleep(POLL_PAUSE)
            self.bench.record(title, Run(time.perf_counter() - began))
            work.result()
        self.cluster.check(title, is_marked=title in (START, SURVIVOR))

    def copy_archive(self) -> None:
        """Record the first step of the procedure of DC/OS, which the other times lack: scp to all masters at once."""
        workstation, target = self.cluster.workstation, f"{TEMPORARY}/copied.tar.gz"
        shutil.copyfile(self.masters[0].host_path(DCOS_ARCHIVE), workstation.host_path(target))
        os.sync()
        began = time.perf_counter()
        # The test machines have no SFTP server, so this is the protocol that scp had in the days of DC/OS.
        self.cluster.bed.run_on_each(
            lambda master: workstation.machine.run_checked("scp", "-O", target, f"{master.ip}:{target}")
        )
        self.bench.record(COPYING, Run(time.perf_counter() - began))
        for host in (workstation, *self.masters):
            host.host_path(target).unlink()

    def recover(self, title: str, *flags: str) -> None:
        """Run `recover` on a terminal, and record its phases and its memory."""
        usage = self.bench.directory / "usage"
        measure = [
            "sh",
            "-c",
            'exec "$@" 3> "$0"',
            str(usage),
            sys.executable,
            "-I",
            "-S",
            str(HERE / "measure.py"),
            "-",
        ]
        command = [*measure, "/usr/bin/env", *self.cluster.command(*flags)]
        starts = {PHASES[0]: time.perf_counter()}
        with open_dialog(command) as dialog:
            while dialog.read():
                output = remove_styles(dialog.output)
                if output.endswith(QUESTION):
                    dialog.type("y\n")
                for step in PHASE_LINE.findall(output):
                    starts.setdefault(step or PHASES[1], time.perf_counter())
            dialog.finish()
        ends = [*list(starts.values())[1:], time.perf_counter()]
        _, _, peak, status = usage.read_text().split()
        if status != "0":
            raise MeasurementError(f"{title} failed with exit status {status}: {dialog.output[-2000:]}")
        seconds = {phase: end - start for (phase, start), end in zip(starts.items(), ends, strict=True)}
        self.phases.setdefault(title, []).append(seconds)
        self.peaks.setdefault(title, []).append((int(peak) * 1024, self.cluster.read_agent_peak()))

    def report(self, titles: list[str]) -> str:
        """Return the tables."""
        stock, copying = self.bench[DCOS_STEPS].wall, self.bench[COPYING].wall
        times = {title: [run.wall for run in self.bench[title].runs] for title in (*titles, COPYING)}
        times[f"{RECOVER}, its plan"] = [run[PHASES[0]] for run in self.phases[RECOVER]]
        ways = format_table(
            [
                "cluster down",
                "median, s",
                "shortest, s",
                "longest, s",
                "share of the DC/OS steps",
                "with their copying",
            ],
            [
                [
                    title,
                    *(f"{pick(runs):.2f}" for pick in (statistics.median, min, max)),
                    *(f"{statistics.median(runs) / total:.2f}" for total in (stock, stock + copying)),
                ]
                for title, runs in times.items()
            ],
        )
        phases = format_table(
            ["median seconds", *PHASES, "coordinator, MiB", "largest agent, MiB"],
            [
                [
                    title,
                    *(f"{statistics.median(run.get(phase, 0) for run in runs):.1f}" for phase in PHASES),
                    *(format_mib(max(peaks)) for peaks in zip(*self.peaks[title], strict=True)),
                ]
                for title, runs in self.phases.items()
            ],
        )
        return f"{ways}\n{phases}"


def serves(master: Master) -> bool:
    """Return whether a member answers a linearizable read."""
    try:
        return bool(master.connect().range(key_name(0).encode()))
    except OSError, http.client.HTTPException, GatewayError, ValueError:
        return False
