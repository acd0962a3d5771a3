"""The etcd of a DC/OS master. All masters are taken to be set up alike.

If the data directory of a master is missing, DC/OS removes its member and adds it again before it starts etcd
(`join_cluster` in `packages/etcd/extra/etcd_discovery` of DC/OS). This only works if the other masters have a quorum.
A data directory that is a mount point always exists. There DC/OS does the same if `initial-state` is missing.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, quote
from dcos_etcd._base.paths import exists
from dcos_etcd._machine.data_dir import is_missing
from dcos_etcd._machine.dcos import docker_network
from dcos_etcd._machine.dcos.local_master import INITIAL_NODES, INITIAL_STATE, UNIT, build_initial_cluster
from dcos_etcd._machine.dcos.start_file import StartFile
from dcos_etcd._machine.platforms.base import Condition
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.systemd import Systemd, SystemdWording
from dcos_etcd._machine.platforms.wording import Newcomer
from dcos_etcd.models import Finding, MemberSetup, PeerSetup
from dcos_etcd.models.advice import (
    Advice,
    AdviceStep,
    join,
    on_files,
)

START_COMMAND = f"systemctl start {UNIT}"
START_ALL_COMMAND = f"{START_COMMAND} --no-block"
_STOP_COMMAND = f"systemctl stop {UNIT}"


class _Wording(SystemdWording):
    v2_warning = docker_network.WARNING

    def forget_machine(self, *machines: str) -> str:
        # The member of a master has the name etcd-IP.
        addresses = (machine.removeprefix("etcd-") if "." in machine else "ADDRESS" for machine in machines)
        leave = ("dcos-shell", "etcd_discovery.py", "leave-cluster", "--node-ip")
        command = " && ".join(str(Command(*leave, address)) for address in addresses)
        return (
            "DC/OS still lists the old master. Before a new master joins, take each lost one out of ZooKeeper's list: "
            f'run "{command}" on a master'
        )

    def assume_controls(self, known: Controls) -> Controls:
        return replace(known, start=START_ALL_COMMAND)

    def add(self, controls: Controls) -> Advice:
        return join("Run this on it. It keeps the old data aside, and DC/OS adds the master:", _start_anew(controls))

    def rejoin(self, controls: Controls, member: Newcomer) -> Advice:
        if not member.may_have_data:
            return join("Most masters run with their data, so DC/OS can add this one:", on_files(_join(controls)))
        return join(
            f"Run this on {member.label}. It keeps the old data aside, and DC/OS adds the master again:",
            _start_anew(controls),
        )

    def restore(self, controls: Controls, file: str, cluster: str) -> Advice:
        return join(
            f"Copy {file} to every master, and run on each of them:",
            on_files(_STOP_COMMAND, Command(PROGRAM, "restore", file)),
            "When all masters are restored, run on each of them:",
            on_files(START_ALL_COMMAND),
        )

    def name_file(self, purpose: str) -> str:
        return f"/root/etcd-{super().name_file(purpose)}"


class Dcos(Systemd):
    """The member of a master."""

    may_be_unused = False
    ssh = "possible"
    wording = _Wording()

    def peer_access(self, setup: MemberSetup) -> PeerSetup | None:
        """DC/OS has one certificate for clients and members."""
        return replace(setup.peer, tls=setup.tls) if setup.peer else None

    def check(self, setup: MemberSetup, condition: Condition) -> Iterator[Finding]:
        """The start script fails without its two files, although etcd ignores their content if it has a WAL.

        DC/OS writes them itself only if etcd has no data.
        """
        yield from super().check(setup, condition)
        if condition.is_running:
            return
        paths = _list_start_files(setup)
        missing = [path for path in paths if is_missing(path)]
        if not missing or not any(setup.data_dir.glob("member/wal/*.wal")):
            return
        nodes, state = map(quote, paths)
        cluster = quote(build_initial_cluster(condition.hosts))
        yield Finding(
            id="start-file-missing",
            severity="critical",
            message="etcd cannot start, because a file for its start script is missing",
            evidence="; ".join(f"{path}: no such file" for path in missing),
            steps=join(
                "Write the files again. Do not delete its data:",
                on_files(f"echo {cluster} > {nodes}", f"echo existing > {state}", f"chmod 644 {nodes} {state}"),
            ),
        )

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        controls = super().read_controls(setup, has_failed=has_failed)
        return replace(controls, is_mounted=_core.is_mount_point(str(setup.data_dir)))

    def start_command(self, unit: str) -> str:
        return START_ALL_COMMAND

    def read_start_files(self, setup: MemberSetup) -> tuple[StartFile, ...]:
        return tuple(map(StartFile.read, _list_start_files(setup)))

    def forbid_new_cluster(self, setup: MemberSetup) -> None:
        if exists(setup.data_dir.parent):
            _write(setup, INITIAL_STATE, "existing")

    def describe_cluster(self, setup: MemberSetup, initial_cluster: str, state: str = "new") -> None:
        _write(setup, INITIAL_NODES, initial_cluster)
        _write(setup, INITIAL_STATE, state)


def _start_anew(controls: Controls) -> AdviceStep:
    data_dir, stamp = controls.data_dir, _core.now_stamp()
    move = str(Command("mv", str(data_dir), f"{data_dir}.old-{stamp}"))
    if controls.is_mounted:
        kept = str(data_dir / f"data.old-{stamp}")
        move = f"{Command('mkdir', '-m', '700', kept)} && {Command('mv', str(data_dir / 'member'), kept)}"
    return on_files(_STOP_COMMAND, move, _join(controls))


def _join(controls: Controls) -> str:
    state = quote(controls.data_dir.with_name(INITIAL_STATE))
    return f"rm -f {state} && {START_COMMAND}" if controls.is_mounted else START_COMMAND


def _list_start_files(setup: MemberSetup) -> tuple[Path, Path]:
    return setup.data_dir.with_name(INITIAL_NODES), setup.data_dir.with_name(INITIAL_STATE)


def _write(setup: MemberSetup, name: str, content: str) -> None:
    StartFile(path=setup.data_dir.with_name(name), content=content, owner=setup.owner).write()
