"""Breaks clusters, diagnoses them, and follows the advice, for `test_advice.py`."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dcos_etcd
from support.etcd.diagnosing import (
    ALLOW_EARLY_RECONFIG,
    LONG_TIMEOUT_VARIABLES,
    SLOW_READ,
    list_commands,
    run_until_accepted,
)
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op, wait_until_writes_are_applied
from support.waiting import repeat_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from dcos_etcd import Diagnosis
    from dcos_etcd.testing import Cluster, ClusterFactory, Member

KEYS = {f"/key/{number}": f"value {number}" for number in range(10)}


@dataclass
class AdviceTester:
    """Breaks clusters, diagnoses them, and follows the advice like an operator.

    Args:
        make: The fixture `etcd_cluster`.
        directory: Working directory of the commands in an advice.
        resources: Context managers that end after the test, for example proxies.
        clusters: The clusters that are diagnosed together.
        options: Arguments of `diagnose` that replace the usual ones.
        expected_members: The expected members.
        harmless: Ids of findings that a repaired cluster may have.
    """

    make: ClusterFactory
    directory: Path
    resources: ExitStack
    clusters: list[Cluster] = field(default_factory=list)
    options: dict[str, Any] = field(default_factory=dict)
    expected_members: list[str] = field(default_factory=list)
    harmless: set[str] = field(default_factory=lambda: {SLOW_READ})

    @property
    def cluster(self) -> Cluster:
        return self.clusters[0]

    def make_cluster(self, members: int = 3, extra_args: Iterable[str] = (), **options: Any) -> Cluster:
        """Creates a cluster that is diagnosed, but does not start it."""
        self.clusters.append(self.make(members, extra_args=[*ALLOW_EARLY_RECONFIG, *extra_args], **options))
        return self.clusters[-1]

    def start_cluster(self, members: int = 3, **options: Any) -> Cluster:
        cluster = self.make_cluster(members, **options)
        cluster.start()
        put_keys(cluster)
        return cluster

    def start_single_member(self, *flags: str, keys: Mapping[str, Any] | None = None, **options: Any) -> Cluster:
        """Starts a cluster that gets no second member. It has `keys` in addition to the usual ones."""
        cluster = self.make_cluster(1, [*QUICK_START, *flags], **options)
        if keys:
            cluster.restore(keys)
        cluster.start()
        put_keys(cluster)
        return cluster

    def diagnose(self) -> Diagnosis:
        endpoints = [url for cluster in self.clusters for url in cluster.endpoints]
        defaults = {"endpoints": endpoints, "expected_members": self.expected_members, "command_timeout": 1}
        return dcos_etcd.diagnose(**{**defaults, **self.options})

    def read_advice(self) -> dict[str, str]:
        """Diagnoses the clusters, and returns the advice of each finding by its id."""
        return {finding.id: finding.advice for finding in self.diagnose().findings}

    def diagnose_until(self, is_expected: Callable[[dict[str, str]], object]) -> dict[str, str]:
        """Repeats `read_advice` until its result is as expected. Members need some heartbeats to notice a change."""
        return repeat_until(self.read_advice, is_expected)

    def wait_for_advice(self, name: str, part: str) -> str:
        """Waits for a finding with this text in its advice, and returns the advice.

        The advice depends on the members that answer in time. For example, it omits commands during an election.
        """
        return self.diagnose_until(lambda advice: part in advice.get(name, ""))[name]

    def follow_advice(self, name: str, part: str, **placeholders: object) -> str:
        """Waits for a finding with this text in its advice, and runs its commands. Returns their output."""
        commands = list_commands(self.wait_for_advice(name, part))
        assert commands
        return "".join(self.run_command(command, **placeholders) for command in commands)

    def run_command(self, command: str, **placeholders: object) -> str:
        """Runs a shell command with etcdctl set up for the cluster. Returns its output."""
        for name, value in placeholders.items():
            command = re.sub(rf"\b{name}\b", str(value), command)
        programs = [self.cluster.binaries.etcdctl.parent, Path(sys.executable).parent]
        variables = {
            **os.environ,
            "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
            "ETCDCTL_ENDPOINTS": ",".join(self.cluster.endpoints),
        }
        if command.startswith("dcos-etcdctl diagnostic"):
            variables |= LONG_TIMEOUT_VARIABLES
        return run_until_accepted(
            lambda: subprocess.run(
                ["sh", "-c", command], cwd=self.directory, env=variables, capture_output=True, text=True, check=False
            )
        )

    def start_added_member(self, member: Member, printed: str) -> None:
        """Starts a member with the settings that `member add` printed, and promotes it."""
        settings = dict(re.findall(r'^ETCD_(\w+)="(.*)"$', printed, re.MULTILINE))
        assert settings["INITIAL_CLUSTER_STATE"] == "existing"
        member.kill()  # a removed member ends only after some time
        shutil.rmtree(member.data_dir, ignore_errors=True)
        # The new member exits if it gets the member list from a member that does not list it yet.
        self.diagnose_until(lambda advice: "member-unstarted" in advice and "member-list-mismatch" not in advice)
        member.extra_args = [f"--{name.lower().replace('_', '-')}={value}" for name, value in settings.items()]
        member.start()
        self.follow_advice("member-is-learner", "etcdctl member promote")

    def back_up_and_restore(self, advice: str, flags: str = "") -> None:
        """Runs the backup commands in an advice, restores all members, and starts them."""
        restore = f"{self.back_up(advice)} {flags}"
        for member in self.cluster.members:
            member.kill()  # a leader that is stopped can try for seconds to transfer its leadership
        for member in self.cluster.members:
            self.run_command(restore, NAME=member.name, DIR=member.data_dir)
        self.cluster.start()

    def back_up(self, advice: str) -> str:
        """Runs the backup commands in an advice. Returns the restore command.

        If the advice makes several archives, the one of the first endpoint is the right one.
        """
        *before, restore = list_commands(advice)
        for command in before:
            if " diff " in command:
                self.run_command(f"{command} || test $? = 1")  # the files differ
            else:
                self.run_command(f"ETCDCTL_COMMAND_TIMEOUT=1s {command}")  # without a quorum, a backup waits this long
        archive = self.directory / restore.split()[2]
        if not archive.exists():
            archive.with_name(archive.name.replace(".", "-1.", 1)).rename(archive)
        return restore

    def check_health_and_keys(self) -> None:
        """Waits until all clusters are healthy, and checks that they have all keys."""
        self.diagnose_until(lambda advice: {*advice} <= self.harmless)
        for cluster in self.clusters:
            for endpoint in cluster.endpoints:
                lines = cluster.etcdctl("get", "/key/", "--prefix", endpoints=[endpoint]).splitlines()
                assert dict(zip(lines[::2], lines[1::2], strict=True)) == KEYS


def put_keys(cluster: Cluster) -> None:
    """Writes the keys, and waits until each member has them."""
    connect(cluster).transact([put_op(key.encode(), value.encode()) for key, value in KEYS.items()])
    wait_until_writes_are_applied(cluster)
