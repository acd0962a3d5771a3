"""Warns about a member that works, but may not be the one that the operator means. Either case can be intended."""

import time
from collections.abc import Iterator

from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.models import Finding
from dcos_etcd.models.advice import condition, in_shell, join, on_files
lazy from dcos_etcd._cluster.judge.evidence import Evidence
lazy from dcos_etcd.models import MemberSetup

_CALL_AGE = 60
"""The seconds of the log that are searched. Peers call many times a second, until they remove the member."""


def has_old_peers(setup: MemberSetup) -> bool:
    return find_platform(setup).has_old_peers(setup, time.time() - _CALL_AGE)


def check(setup: MemberSetup, own: Evidence) -> Iterator[Finding]:
    if own.has_old_peers:
        yield Finding(
            id="old-peers-calling",
            severity="warning",
            message="this member serves alone, but another cluster still lists it",
            evidence="etcd has logged 'request cluster ID mismatch' within the last minute",
            steps=join(
                "If this host has lost its data, its old peers may have all keys, so do not restore a backup. Compare "
                "them first. HOSTS are this host and its old peers:",
                in_shell(Command(PROGRAM, "diagnostic", "--all-members", "--hosts", "HOSTS", Need.MEMBERS)),
                condition("Only if this host has left on purpose"),
                "Remove it from the old cluster with 'etcdctl member remove'.",
            ),
        )
    if own.is_running and setup.unit and setup.successor:
        yield Finding(
            id="unit-disabled",
            severity="warning",
            message="this etcd may have been retired, and may serve old data",
            evidence=f"{setup.unit} is disabled, and {setup.successor} is enabled and runs",
            steps=join(
                condition(f"Only if {setup.unit} was retired"),
                "Stop it, and remove its unit file. Commands without --endpoints use it until then.",
                condition(f"Only if {setup.unit} is still in use"),
                "Enable it:",
                on_files(Command("systemctl", "enable", setup.unit)),
            ),
        )
