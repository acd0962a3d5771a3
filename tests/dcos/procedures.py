"""Operations on DC/OS clusters that several tests share, and checks of the result."""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dcos import old_tool
from dcos.bed import BACKUPS, DATA_DIR, OWNER, STATE, Certificates, DcosTestBed, Master, Variant
from dcos_etcd.testing import CommandFailedError, EtcdBinaries
from gateway import ClusterState
from sample_cluster import put_sample_keys
from waiting import wait_until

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

    def copy_to(self, bed: DcosTestBed) -> None:
        """Copy the data and the archives to the masters of another test bed."""
        bed.load(self.directory / "masters")
        for master in bed.masters:
            for path in (ARCHIVE, OLD_ARCHIVE):
                shutil.copyfile(self.archive(path), master.path(path))

    def archive(self, path: str = ARCHIVE) -> Path:
        """Return the path of an archive on the host."""
        return self.directory / path.rpartition("/")[2]


Resume = Callable[..., tuple[DcosTestBed, SavedCluster]]
"""The type of the fixture `resume`."""


def create_saved_cluster(
    machines: type[DcosTestBed], directory: Path, variant: Variant, release: EtcdBinaries
) -> SavedCluster:
    """Create a cluster with some keys, back it up on the leader, change it, and save its files."""
    with machines(directory / "bed", 3, release, variant) as bed:
        bed.create_cluster()
        leader = bed.leader
        put_sample_keys(leader.connect())
        if variant == "enterprise":
            leader.etcdctl("role", "add", "reader")
            leader.etcdctl("role", "grant-permission", "reader", "read", "/calico/", "--prefix")
            leader.etcdctl("user", "add", "alice:wonderland")
            leader.etcdctl("user", "grant-role", "alice", "reader")
        state = leader.read_state()
        result = leader.run_cli_checked("backup", ARCHIVE)
        old_tool.backup(leader, OLD_ARCHIVE)
        leader.etcdctl("put", "after the backup", "must be gone")
        leader.etcdctl("put", "/calico/versioned", "changed after the backup")
        leader.etcdctl("del", "leased/", "--prefix")
        past = SavedCluster(directory, state, leader.read_state(), leader.member_list(), result, bed.certificates)
        for path in (ARCHIVE, OLD_ARCHIVE):
            shutil.copyfile(leader.path(path), past.archive(path))
        bed.save(directory / "masters")
        return past


def restore_all(
    bed: DcosTestBed, archive: str = ARCHIVE, *flags: str, masters: Iterable[Master] | None = None
) -> list[str]:
    """Run `dcos-etcdctl restore` on all masters and return their output."""
    return bed.run_on_masters(lambda master: master.run_cli_checked("restore", archive, *flags), masters)


def check_cluster(bed: DcosTestBed, state: ClusterState, masters: Iterable[Master] | None = None) -> None:
    """Check that all masters have exactly this state, that they are the only members, and that writes work.

    The last check writes keys, so the state is different afterwards.
    """
    chosen = bed.masters if masters is None else list(masters)
    for found in bed.run_on_masters(Master.read_state, chosen):
        assert found == state
    hashes = bed.run_on_masters(lambda master: master.hash_kv(state.revision), chosen)
    assert len(set(hashes)) == 1
    check_members(chosen)
    for master in chosen:
        master.connect().put(master.ip.encode(), b"written")
    for master in chosen:
        assert {other.ip.encode() for other in chosen} <= master.connect().read_keys().keys()


def check_members(masters: list[Master]) -> None:
    """Check that every master lists exactly these masters as started members."""
    expected = [(m.name, [m.peer_url], m.client_urls) for m in sorted(masters, key=lambda m: m.name)]
    for master in masters:
        found = master.member_list()
        assert [(entry["name"], entry["peerURLs"], entry["clientURLs"]) for entry in found] == expected


def diagnose(master: Master, *flags: str) -> dict[str, Any]:
    """Run `dcos-etcdctl diagnostic` on a master, check its exit status, and return its JSON."""
    done = master.run_cli("diagnostic", "-w", "json", *flags)
    result: dict[str, Any] = json.loads(done.stdout)
    assert done.returncode == (0 if result["healthy"] else 1), done.stderr
    return result


def diagnose_until(master: Master, is_expected: Callable[[dict[str, Any]], object], *flags: str) -> dict[str, Any]:
    """Repeat the diagnosis on a master until its JSON is as expected, and return it.

    Masters need some heartbeats to notice a failure or its end, and a new member needs some time to get all data.
    """

    def find() -> dict[str, Any] | None:
        result = diagnose(master, *flags)
        return result if is_expected(result) else None

    result = wait_until(find)
    assert result is not None
    return result


def wait_until_healthy(master: Master, *flags: str) -> dict[str, Any]:
    """Wait until the diagnosis on a master has no critical finding, and return its JSON."""
    return diagnose_until(master, lambda result: result["healthy"], *flags)


def wait_for_finding(master: Master, name: str, command_part: str = "") -> dict[str, Any]:
    """Repeat the diagnosis on a master until it has this finding with commands, and return the finding.

    One of the commands must contain `command_part`. Pass it for commands that need a quorum: if the broken master was
    etcd's leader, the advice omits them until the other masters have elected a new one.
    """

    def find(result: dict[str, Any]) -> dict[str, Any] | None:
        found = (finding for finding in result["findings"] if finding["id"] == name)
        return next((one for one in found if any(command_part in command for command in list_commands(one))), None)

    finding = find(diagnose_until(master, find))
    assert finding is not None
    return finding


def repeat_diagnosis(finding: dict[str, Any], master: Master) -> None:
    """Runs the diagnosis that an advice suggests, until the cluster is healthy and the finding is gone."""
    [command] = list_commands(finding)
    command = command.replace("IP,...", ",".join(master.bed.ips))

    def is_repaired() -> bool:
        repeated = json.loads(master.machine.run("sh", "-c", f"{command} --write-out json").stdout)
        return repeated["healthy"] and finding["id"] not in {found["id"] for found in repeated["findings"]}

    wait_until(is_repaired)


def list_commands(finding: dict[str, Any]) -> list[str]:
    """Returns the commands in an advice, with the archives in the backup directory of the test bed."""
    lines = finding["advice"].replace("/root/", f"{BACKUPS}/").splitlines()
    return [command for line in lines if line.startswith("  ") for command in line.strip().split(" && ")]


def run_command(command: str, master: Master) -> None:
    done = master.machine.run("sh", "-c", command)
    if done.returncode != 0:
        raise CommandFailedError(command, done.returncode, done.stdout, done.stderr)


def read_all_files(master: Master, path: str = STATE) -> dict[str, tuple[str, int, int, str]]:
    """Return type, mode, owner and a hash of the content of all files in a directory of a master."""
    found = {}
    base = master.path(path)
    for place in [base, *sorted(base.rglob("*"))]:
        info = place.lstat()
        kind = "file" if place.is_file() else "directory"
        content = hash_file(place) if kind == "file" else ""
        found[str(place.relative_to(base))] = (kind, info.st_mode & 0o7777, info.st_uid, content)
    return found


def hash_file(path: Path) -> str:
    """Return a hash of the content. Only the first 4 MB of a log file are read, because the rest of its 64 MB is 0."""
    with path.open("rb") as file:
        return hashlib.sha256(file.read(4_000_000 if path.suffix == ".wal" else -1)).hexdigest()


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


ALREADY_CHANGED = ("member not found", "Peer URLs already exists")
"""Errors of etcd if a member was already removed or added."""


def retry_until_accepted(change: Callable[[], object]) -> None:
    """Repeat a change of members until the cluster accepts it.

    A cluster must be healthy for five seconds before that. etcd can also make a change although it reports an error, if
    the leader changes.
    """
    errors: list[CommandFailedError] = []

    def try_change() -> bool:
        try:
            change()
        except CommandFailedError as error:
            errors.append(error)
            return len(errors) > 1 and any(text in error.stderr for text in ALREADY_CHANGED)
        return True

    try:
        wait_until(try_change)
    except AssertionError:
        raise errors[-1] from None
