"""Tests of the result of a restore on a master, and of its errors."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos.fake_master.master import MASTERS, OWNER, FakeMaster, FakeMesosDns, restore_on_master
from dcos_etcd._machine import lock
from dcos_etcd._machine.dcos import liveness
from dcos_etcd.testing import Cluster, ClusterFactory
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.small_disk import mount_volume
from support.file_trees import read_tree
from support.needs import needs
from support.waiting import wait_for_time_between_changes, wait_until

pytestmark = needs("root")


def test_restore_writes_data_and_start_files(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    old = read_tree(machine.data_dir)

    report = restore_on_master(machine, archive)

    assert machine.read_text("initial-nodes") == ",".join(f"etcd-{ip}=https://{ip}:2380" for ip in MASTERS)
    assert machine.read_text("initial-state") == "new"
    assert [(member.name, member.peer_urls) for member in report.members if member.id == report.member_id] == [
        ("etcd-10.93.0.1", ("https://10.93.0.1:2380",))
    ]
    assert {member.name for member in report.members} == {f"etcd-{ip}" for ip in MASTERS}
    assert report.initial_cluster_token.startswith(f"etcd-cluster-{dcos_etcd.verify(archive).sha256}-")
    assert report.bumped_revision == report.revision + 1_000_000_000
    assert report.replaced is not None
    [old_data_dir] = machine.list_old_data_dirs()
    assert report.replaced == machine.state_dir / old_data_dir
    assert read_tree(report.replaced) == old
    new = read_tree(machine.data_dir)
    key = new["fixtures/client/key.pem"]
    assert (key.mode, key.content) == (0o100600, b"old fixtures/client/key.pem")
    assert {file.owner for file in new.values()} == {OWNER}
    assert (new["."].mode, new["member/snap/db"].mode) == (0o40700, 0o100600)
    after = machine.read_state_dir()
    assert {(after[name].mode, after[name].owner) for name in ("initial-nodes", "initial-state")} == {(0o100644, OWNER)}
    assert sorted(path.name for path in machine.state_dir.iterdir()) == sorted(
        ["default.etcd", old_data_dir, "initial-nodes", "initial-state"]
    )


@pytest.mark.parametrize("discard_old", [False, True])
def test_restore_replaces_the_member_on_a_volume(machine: FakeMaster, archive: Path, *, discard_old: bool) -> None:
    with mount_volume(machine.data_dir) as volume:
        machine.write_old_member()
        old = {name: read_tree(volume / name) for name in ("fixtures", "lost+found", "member")}

        report = restore_on_master(machine, archive, discard_old=discard_old)

        assert machine.read_text("initial-state") == "new"
        assert {file.owner for file in read_tree(volume / "member").values()} == {OWNER}
        assert all(read_tree(volume / name) == old[name] for name in ("fixtures", "lost+found"))
        kept = list(volume.glob("data.old-*"))
        assert kept == ([] if discard_old else [report.replaced])
        assert all(read_tree(directory / "member") == old["member"] for directory in kept)


def test_all_masters_get_the_same_cluster_id(tmp_path: Path, archive: Path) -> None:
    reports = [restore_on_master(FakeMaster(tmp_path / ip, ip), archive) for ip in MASTERS]

    assert len({report.cluster_id for report in reports}) == 1
    assert len({report.member_id for report in reports}) == 3
    given = restore_on_master(FakeMaster(tmp_path / "given", MASTERS[0]), archive, initial_cluster_token="etcd-dcos")
    assert given.cluster_id != reports[0].cluster_id
    assert given.initial_cluster_token == reports[0].initial_cluster_token.replace("etcd-cluster", "etcd-dcos")


def test_the_same_archive_can_be_restored_again_before_the_start(machine: FakeMaster, archive: Path) -> None:
    first = restore_on_master(machine, archive, discard_old=True)
    second = restore_on_master(machine, archive, discard_old=True)

    assert (second.cluster_id, second.warnings) == (first.cluster_id, first.warnings)
    assert machine.list_old_data_dirs() == []


@pytest.mark.parametrize("name", ["default.etcd.bak", "broken"])
def test_old_data_that_was_moved_aside_stops_no_restore(machine: FakeMaster, archive: Path, name: str) -> None:
    restore_on_master(machine, archive)
    moved = machine.data_dir.rename(machine.state_dir / name)
    old = read_tree(moved)

    done = call_main("restore", archive, "--root", machine.root)

    assert done.returncode == 0, done.stderr
    assert (machine.data_dir / "member/snap/db").exists()
    assert read_tree(moved) == old


def test_says_how_dockers_network_comes_back_if_calico_is_enabled(machine: FakeMaster, archive: Path) -> None:
    without = restore_on_master(machine, archive)
    (settings := machine.root / "opt/mesosphere/etc/calico").mkdir()
    (settings / "calico_enabled").touch()

    reports = (without, restore_on_master(machine, archive, discard_old=True))

    assert ["docker network create" in " ".join(report.warnings) for report in reports] == [False, True]


def test_fails_if_the_revision_would_go_back(machine: FakeMaster, archive: Path, etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    dcos_etcd.restore(archive, **cluster.members[0].restore_arguments | {"bump_revision": 3_000_000_000})
    cluster.start()
    cluster.stop()
    shutil.copytree(cluster.members[0].data_dir, machine.data_dir)
    before = machine.read_state_dir()

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="every member with bump_revision=4000000000"):
        restore_on_master(machine, archive, masters=MASTERS, discard_old=True)
    assert machine.read_state_dir() == before
    assert restore_on_master(machine, archive, masters=MASTERS, bump_revision=4_000_000_000).replaced is not None


@pytest.mark.parametrize("state", ["active", "activating", "deactivating", "reloading"])
def test_fails_if_the_unit_runs(machine: FakeMaster, archive: Path, state: str) -> None:
    machine.write_old_member()
    machine.set_unit_state(state)
    before = machine.read_state_dir()

    with pytest.raises(dcos_etcd.DataDirInUseError, match=f"the unit dcos-etcd is {state}; stop it"):
        restore_on_master(machine, archive)
    assert machine.read_state_dir() == before


def test_does_not_run_a_systemctl_on_the_path(
    machine: FakeMaster, archive: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (machine.root / "usr/bin/systemctl").unlink()
    machine.write("hostile/systemctl", '#!/bin/sh\n: > "$0.was-run"\n', 0o755)
    monkeypatch.setenv("PATH", str(machine.root / "hostile"), prepend=os.pathsep)

    restore_on_master(machine, archive)

    assert not (machine.root / "hostile/systemctl.was-run").exists()


@pytest.mark.parametrize("state", ["inactive", "failed", "unknown", ""])
def test_accepts_a_stopped_or_unknown_unit(machine: FakeMaster, archive: Path, state: str) -> None:
    machine.set_unit_state(state)

    restore_on_master(machine, archive)

    assert machine.read_text("initial-state") == "new"


def test_fails_if_another_etcd_locks_the_data_dir(machine: FakeMaster, archive: Path, etcd_state: Cluster) -> None:
    machine.data_dir.symlink_to(etcd_state.members[0].data_dir)

    with pytest.raises(dcos_etcd.DataDirInUseError, match=r"is locked by etcd \(pid \d+\)"):
        restore_on_master(machine, archive)


@pytest.mark.parametrize("file", ["member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"])
def test_fails_if_another_program_locks_a_file(machine: FakeMaster, archive: Path, file: str) -> None:
    machine.write_old_member()
    before = machine.read_state_dir()
    with (machine.data_dir / file).open("rb") as locked:
        fcntl.flock(locked, fcntl.LOCK_EX)

        with pytest.raises(dcos_etcd.DataDirInUseError, match="is locked by"):
            restore_on_master(machine, archive)
    assert machine.read_state_dir() == before


def test_replaces_a_member_that_has_lost_its_wal(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    segment = machine.data_dir / "member/wal/0000000000000000-0000000000000000.wal"
    segment.unlink()

    restore_on_master(machine, archive)

    assert segment.exists()


def test_fails_if_the_port_of_etcd_is_in_use(
    machine: FakeMaster, mesos_dns: FakeMesosDns, archive: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liveness, "CLIENT_PORT", mesos_dns.server_port)

    with pytest.raises(dcos_etcd.DataDirInUseError, match=r"a process listens on 127\.0\.0\.1:"):
        restore_on_master(machine, archive)


def test_fails_if_this_master_is_not_listed(tmp_path: Path, archive: Path) -> None:
    unlisted = FakeMaster(tmp_path / "root", "10.93.0.9")
    unlisted.write_old_member()
    (unlisted.state_dir / "initial-nodes").unlink()
    before = unlisted.read_state_dir()

    with pytest.raises(dcos_etcd.DcosError, match=r"10\.93\.0\.9, is not in the list of masters 10\.93\.0\.1"):
        restore_on_master(unlisted, archive)
    with pytest.raises(dcos_etcd.DcosError, match=r"10\.93\.0\.9, is not in the list of masters 10\.93\.0\.1"):
        restore_on_master(unlisted, archive, masters=MASTERS[0])
    assert unlisted.read_state_dir() == before


def test_fails_if_not_run_as_root(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    before = machine.read_state_dir()
    os.seteuid(65534)
    try:
        with pytest.raises(PermissionError, match="only root can restore"):
            restore_on_master(machine, archive)
    finally:
        os.seteuid(0)
    assert machine.read_state_dir() == before


@pytest.mark.parametrize("lost", [False, True], ids=["member there", "data lost"])
def test_damaged_archive_changes_nothing(machine: FakeMaster, archive: Path, tmp_path: Path, *, lost: bool) -> None:
    machine.write_old_member()
    if lost:
        shutil.rmtree(machine.data_dir)
        machine.write("var/lib/dcos/etcd/initial-state", "new")
    before = machine.read_state_dir()

    damaged = Path(shutil.copy(archive, tmp_path / "damaged.tar.gz"))
    os.truncate(damaged, damaged.stat().st_size // 2)
    with pytest.raises(dcos_etcd.SnapshotError):
        restore_on_master(machine, damaged)
    assert machine.read_state_dir() == before


def test_dry_run_changes_nothing(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    before = machine.read_state_dir()

    report = restore_on_master(machine, archive, dry_run=True)

    assert report.dry_run
    assert any("initial-nodes" in step for step in report.steps)
    assert machine.read_state_dir() == before


def test_restores_a_recorded_time_or_revision(machine: FakeMaster, etcd_state: Cluster, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(tmp_path / "backups")
    with repository.record_in_background(max_delay=0.01, **etcd_state.access):
        wanted = connect(etcd_state).put(b"key", b"wanted")
        wait_until(lambda: any(changes.last_revision == wanted for changes in repository.list().spans))
        at = f"{wait_for_time_between_changes(etcd_state):%Y-%m-%dT%H:%M:%SZ}"
        etcd_state.put("key", "mistake")

    by_time = call_main("restore", repository.path, "--at", at, "--root", machine.root, "-w", "json")
    report = restore_on_master(machine, tmp_path / "backups", revision=wanted)

    assert by_time.returncode == 0, by_time.stderr
    assert json.loads(by_time.stdout)["revision"] == report.revision == wanted
    assert not [warning for warning in report.warnings if "SHA-256" in warning]
    with pytest.warns(match="the database file of a member"):
        restored = dcos_etcd.open(report.data_dir / "member/snap/db")
    with restored:
        assert restored["key"].value == b"wanted"


def test_restore_is_refused_while_a_recovery_holds_the_member(machine, archive, tmp_path, monkeypatch) -> None:
    machine.write_old_member()
    old = read_tree(machine.data_dir)
    monkeypatch.setattr(lock, "_PATH", path := tmp_path / "recovery.lock")

    with path.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        with pytest.raises(dcos_etcd.DataDirInUseError, match="a recovery is running on this master"):
            restore_on_master(machine, archive)

    assert read_tree(machine.data_dir) == old
    assert restore_on_master(machine, archive).replaced is not None
