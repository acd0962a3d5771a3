"""Operations on DC/OS clusters that several tests share, and checks of the result."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dcos.machines import old_tool
from dcos_etcd._machine.platforms.dcos import START_COMMAND
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, list_commands, list_manual_commands, run_until_accepted
from support.etcd.gateway import ClusterState, delete_op
from support.etcd.sample_cluster import put_sample_keys
from support.machines.bed import BACKUPS, DATA_DIR, STATE, Certificates, DcosTestBed, Master, Variant, copy_tree
from support.machines.hosts import OWNER
from support.waiting import repeat_until, wait_until

ARCHIVE = f"{BACKUPS}/etcd.tar.gz"
"""The path of our archive on every master."""

OLD_ARCHIVE = f"{BACKUPS}/old.tar.gz"
"""The path of the archive that the old DC/OS tool created at the same time."""


@dataclass(frozen=True)
class SavedCluster:
    """The files of a cluster that was backed up, changed and stopped."""

    directory: Path
    state: ClusterState
    """The state at the time of the backup."""
    last_state: ClusterState
    """The state when the cluster was stopped."""
    members: list[dict[str, Any]]
    backup_output: str
    """The output of `dcos-etcdctl backup`."""
    certificates: Certificates | None

    def make_bed(self, directory: Path) -> DcosTestBed:
        """Create a test bed with the data and the archives of this cluster. etcd is not started."""
        bed = DcosTestBed(directory, 3, self.certificates)
        for master in bed.masters:
            shutil.rmtree(master.path(STATE))
            copy_tree(self.directory / master.name, master.path(STATE))
            for path in (ARCHIVE, OLD_ARCHIVE):
                shutil.copyfile(self.archive(path), master.path(path))
        return bed

    def archive(self, path: str = ARCHIVE) -> Path:
        """Return the path of an archive on the host."""
        return self.directory / path.rpartition("/")[2]


def create_saved_cluster(directory: Path, variant: Variant) -> SavedCluster:
    """Create a cluster with some keys, back it up on the leader, change it, and save its files."""
    with DcosTestBed(directory / "bed", 3, Certificates() if variant == "enterprise" else None) as bed:
        bed.create_cluster()
        leader = bed.leader
        put_sample_keys(leader.connect())
        if variant == "enterprise":
            leader.etcdctl("role", "add", "reader")
            leader.etcdctl("role", "grant-permission", "reader", "read", "/calico/", "--prefix")
            leader.etcdctl("user", "add", "alice:wonderland")
            leader.etcdctl("user", "grant-role", "alice", "reader")
        state = leader.read_state()
        result = leader.run_cli_checked("backup", ARCHIVE, *LONG_TIMEOUT_FLAGS)
        old_tool.backup(leader, OLD_ARCHIVE)
        gateway = leader.connect()
        gateway.put(b"after the backup", b"must be gone")
        gateway.put(b"/calico/versioned", b"changed after the backup")
        gateway.transact([delete_op(b"leased/", b"leased0")])
        past = SavedCluster(directory, state, leader.read_state(), leader.member_list(), result, bed.certificates)
        for path in (ARCHIVE, OLD_ARCHIVE):
            shutil.copyfile(leader.path(path), past.archive(path))
        bed.stop()
        for master in bed.masters:
            copy_tree(master.path(STATE), directory / master.name)
        return past


def restore_all(bed: DcosTestBed, archive: str = ARCHIVE, masters: Iterable[Master] | None = None) -> None:
    """Run `dcos-etcdctl restore` on all masters."""
    bed.run_on_each(lambda master: master.run_cli_checked("restore", archive), masters)


def raise_revision(state: ClusterState) -> ClusterState:
    """Return the state that a restore of this one gives."""
    return replace(state, revision=state.revision + 1_000_000_000)


def check_cluster(bed: DcosTestBed, state: ClusterState) -> None:
    """Check that all masters have exactly this state, that they are the only members, and that writes work.

    The last check writes keys, so the state is different afterwards.
    """
    for found in bed.run_on_each(Master.read_state):
        assert found == state
    check_members(bed.masters)
    for master in bed.masters:
        master.connect().put(master.ip.encode(), b"written")
    for master in bed.masters:
        assert {other.ip.encode() for other in bed.masters} <= master.connect().read_keys().keys()
    # The hash is compared after a write, because etcd 3.4 can't hash a revision that is marked as compacted.
    hashes = bed.run_on_each(lambda master: master.hash_kv(state.revision + 1))
    assert len(set(hashes)) == 1


def check_members(masters: list[Master]) -> None:
    """Check that every master lists exactly these masters as started members."""
    expected = [(m.name, [m.peer_url], m.client_urls) for m in sorted(masters, key=lambda m: m.name)]
    for master in masters:
        found = master.member_list()
        assert [(entry["name"], entry["peerURLs"], entry["clientURLs"]) for entry in found] == expected


def diagnose_until(master: Master, is_expected: Callable[[dict[str, Any]], object], *flags: str) -> dict[str, Any]:
    """Repeat `dcos-etcdctl diagnostic` on a master until its JSON is as expected, and return it.

    Masters need some heartbeats to notice a failure or its end, and a new member needs some time to get all data.
    """

    def diagnose() -> dict[str, Any]:
        done = master.run_cli("diagnostic", "-w", "json", "--command-timeout=2s", *flags)
        result: dict[str, Any] = json.loads(done.stdout)
        assert done.returncode == (0 if result["healthy"] else 1), done.stderr
        return result

    return repeat_until(diagnose, is_expected)


def wait_until_healthy(master: Master) -> dict[str, Any]:
    """Wait until the diagnosis on a master has no critical finding and all key hashes, and return its JSON."""
    return diagnose_until(master, lambda found: found["healthy"] and found["keys_compared"])


def wait_for_finding(master: Master, name: str, advice_part: str = "") -> dict[str, Any]:
    """Repeat the diagnosis on a master until it has this finding with this text in its advice, and return the finding.

    The advice depends on the members that answer in time. For example, it omits commands that need a quorum during an
    election. So pass a part of the commands that the test runs.
    """

    def find(result: dict[str, Any]) -> list[dict[str, Any]]:
        return [one for one in result["findings"] if one["id"] == name and advice_part in one["advice"]]

    return find(diagnose_until(master, find))[0]


def repeat_diagnosis(finding: dict[str, Any], master: Master) -> None:
    """Run the diagnosis that an advice suggests, until the cluster is healthy and the finding is gone."""
    command = list_commands(finding["advice"])[0]
    command = command.replace("IP,...", ",".join(master.bed.ips))

    def is_repaired() -> bool:
        repeated = json.loads(master.machine.run("sh", "-c", f"{command} --write-out json").stdout)
        return repeated["healthy"] and finding["id"] not in {found["id"] for found in repeated["findings"]}

    wait_until(is_repaired)


def follow_advice(finding: dict[str, Any], master: Master) -> None:
    """Run the commands in the advice of a finding on a master, except for `recover`.

    A start may fail: the advice continues with this case, and systemd repeats the start.
    """
    for command in list_manual_commands(finding["advice"]):
        tolerant = re.sub(f"{START_COMMAND}(?! --no-block)", r"{ \g<0> || true; }", command)
        run_command(tolerant.replace("ARCHIVE", ARCHIVE), master)


def run_command(command: str, master: Master) -> str:
    """Run a shell command, and repeat it after temporary errors. The backup directory replaces `/root`."""
    return run_until_accepted(lambda: master.machine.run("sh", "-ec", command.replace("/root/", f"{BACKUPS}/")))


def list_old_data_dirs(master: Master) -> list[str]:
    """Return the old data directories that restores kept, oldest first."""
    return sorted(f"{STATE}/{path.name}" for path in master.path(STATE).glob("default.etcd.old-*"))


def check_owners(master: Master) -> None:
    """Check that all files of etcd belong to its user, and that only this user can read the data."""
    base = master.path(STATE)
    for place in [base, *base.rglob("*")]:
        info = place.lstat()
        assert (info.st_uid, info.st_gid) == (OWNER, OWNER), place
    for place in [master.path(DATA_DIR), *master.path(DATA_DIR).rglob("*")]:
        if place.is_dir():
            assert place.stat().st_mode & 0o777 == 0o700, place
