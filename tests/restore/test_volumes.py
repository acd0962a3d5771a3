"""Tests of restores to a volume, which is a mount point or has `lost+found`, and next to the data of a recovery."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import _core
from support.command_line import call_main
from support.etcd.diagnosing import inspect_data_dir
from support.etcd.flags import QUICK_START
from support.etcd.releases import oldest_and_newest
from support.faults.kill_points import TracedCommand
from support.faults.move_hooks import FailingHooks, HookError
from support.faults.small_disk import mount_tmpfs, mount_volume, unmount
from support.file_trees import read_tree
from support.needs import needs

pytestmark = needs("root")

NOBODY = (65534, 65534)


@pytest.fixture
def volume(tmp_path):
    with mount_volume(tmp_path / "volume") as mounted:
        yield mounted


def list_names(directory):
    return sorted(path.name.partition(".old-")[0] for path in directory.iterdir())


def owners(directory):
    return {state.owner for state in read_tree(directory).values()}


@oldest_and_newest
def test_etcd_runs_with_the_new_and_the_kept_data_of_a_volume(archive, etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member] = cluster.members
    options = {**member.restore_arguments, "initial_cluster_token": None, "accept": "other-cluster"}
    with mount_volume(member.data_dir) as volume:
        try:
            cluster.start()
            cluster.put("key", "old")
            with pytest.raises(dcos_etcd.DataDirInUseError):
                dcos_etcd.restore(archive, existing="keep", **options)
            cluster.stop()
            before = read_tree(volume)
            with pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError):
                dcos_etcd.restore(archive, **options)
            plan = dcos_etcd.restore(archive, existing="keep", dry_run=True, **options)
            assert plan.steps[-1] == f"keep the old data directory as {volume}/data.old-DATE"
            assert read_tree(volume) == before
            old = read_tree(volume / "member")

            report = dcos_etcd.restore(archive, existing="keep", **options)

            assert (len(report.warnings), list_names(volume)) == (1, ["data", "lost+found", "member"])
            assert (report.replaced.parent, read_tree(report.replaced / "member")) == (volume, old)
            cluster.start()
            assert cluster.get("key") == "restored"
            cluster.stop()
            assert "--skip-hash-check" in call_main("verify", report.replaced).stderr
            dcos_etcd.restore(report.replaced, existing="discard", skip_hash_check=True, **options)
            assert list_names(volume) == ["data", "lost+found", "member"]
            cluster.start()
            assert cluster.get("key") == "old"
        finally:
            cluster.stop()


@oldest_and_newest
def test_etcd_starts_with_data_and_wal_on_new_volumes(archive, etcd_cluster, volume):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, f"--wal-dir={volume}"])
    [member] = cluster.members
    options = {**member.restore_arguments, "initial_cluster_token": None}
    with mount_volume(member.data_dir):
        dcos_etcd.restore(archive, wal_dir=volume, **options)
        with cluster:
            assert cluster.get("key") == "restored"


@pytest.mark.parametrize("is_mounted", [True, False])
def test_another_user_restores_to_volumes_of_root(archive, is_mounted):
    with tempfile.TemporaryDirectory() as name, mount_tmpfs(Path(name, "disk"), "1g") as disk:
        Path(name).chmod(0o755)
        source = Path(shutil.copy(archive, disk))
        source.chmod(0o644)
        with mount_volume(disk / "data") as mounted, mount_volume(disk / "wal") as wal_dir:
            data_dir = mounted if is_mounted else Path(shutil.copytree(mounted, disk / "copy"))
            before = [read_tree(directory / "lost+found") for directory in (data_dir, wal_dir)]
            os.seteuid(NOBODY[0])
            try:
                dcos_etcd.restore(source, data_dir=data_dir, wal_dir=wal_dir)
                place = {"data_dir": data_dir, "wal_dir": data_dir / "member/wal"}
                reports = [dcos_etcd.restore(source, **place, existing=how) for how in ("keep", "discard")]
            finally:
                os.seteuid(0)

            assert [report.warnings for report in reports] == [(), ()]
            assert list_names(data_dir) == ["data", "lost+found", "member"]
            assert [read_tree(directory / "lost+found") for directory in (data_dir, wal_dir)] == before


def test_a_bind_mount_of_the_same_file_system_stays_in_place(archive, volume):
    real, window = volume / "real", volume / "window"
    dcos_etcd.restore(archive, data_dir=real)
    window.mkdir()
    subprocess.run(["mount", "--bind", real, window], check=True)
    try:
        assert dcos_etcd.restore(archive, data_dir=window, existing="keep").replaced.parent == window
    finally:
        unmount(window)


def test_a_new_directory_that_the_user_of_the_volume_can_not_read_has_a_warning(archive, volume):
    os.chown(volume, *NOBODY)

    [warning] = dcos_etcd.restore(archive, data_dir=volume / "data").warnings

    assert warning.endswith(f"chown -R 65534:65534 {volume}/data")
    assert not dcos_etcd.restore(archive, data_dir=volume / "other", owner=NOBODY).warnings


def test_new_files_get_the_owner_of_the_old_member(archive, volume):
    dcos_etcd.restore(archive, data_dir=volume, owner=NOBODY)
    os.chown(volume, 0, 0)

    dcos_etcd.restore(archive, data_dir=volume, existing="discard")
    assert (owners(volume / "member"), volume.stat().st_uid) == ({NOBODY}, 0)

    dcos_etcd.restore(archive, data_dir=volume, existing="discard", owner=(7, 7))
    assert (owners(volume / "member"), volume.stat().st_uid, owners(volume / "lost+found")) == ({(7, 7)}, 7, {(0, 0)})


@pytest.mark.parametrize("has_member", [True, False])
@pytest.mark.parametrize("moment", ["before", "after"])
def test_a_failed_restore_changes_nothing(archive, volume, has_member, moment):
    if has_member:
        dcos_etcd.restore(archive, data_dir=volume, bump_revision=0)
    before = read_tree(volume)

    with pytest.raises(HookError):
        dcos_etcd.restore(archive, data_dir=volume, existing="discard", owner=NOBODY, move_hooks=FailingHooks(moment))

    assert read_tree(volume) == before


def test_a_killed_restore_leaves_a_complete_member_and_the_old_data(archive, volume):
    command = TracedCommand(
        volume,
        [
            sys.executable,
            "-m",
            "dcos_etcd",
            "restore",
            archive,
            f"--data-dir={volume}",
            "--replace",
            "--bump-revision=9",
        ],
    )
    old_id = dcos_etcd.restore(archive, data_dir=volume, bump_revision=0).cluster_id
    running_ids = set()

    for points in command.kill_at_chosen_points():
        found = inspect_data_dir(volume)
        assert found.defects == (), points[-1:]
        running_ids.add(found.cluster_id)
        dcos_etcd.restore(archive, data_dir=volume, existing="keep")
        kept = list(volume.glob("data.old-*"))
        assert old_id in {inspect_data_dir(directory).cluster_id for directory in kept}, points[-1:]
        assert set(list_names(volume)) == {"data", "lost+found", "member"}
        for directory in (*kept, volume / "member"):
            shutil.rmtree(directory)
        dcos_etcd.restore(archive, data_dir=volume, bump_revision=0)

    assert len(running_ids) == 2


def test_other_files_of_a_volume_stay(archive, volume):
    (volume / "backups").mkdir()
    source = Path(shutil.copy(archive, volume / "backups"))
    before = read_tree(volume)

    for dry_run in (True, False):
        report = dcos_etcd.restore(source, data_dir=volume, existing="discard", owner=NOBODY, dry_run=dry_run)
        [warning] = report.warnings
        assert "is a mount point that contains backups but no old member" in warning
    assert before.items() <= read_tree(volume).items()

    for existing in ("discard", "keep"):
        assert dcos_etcd.restore(source, data_dir=volume, existing=existing).warnings == ()
    assert source.exists()


def test_a_snapshot_in_the_old_member_is_not_deleted(archive, volume):
    dcos_etcd.restore(archive, data_dir=volume)
    source = Path(shutil.copy(archive, volume / "member"))

    with pytest.raises(dcos_etcd.InvalidArgumentError, match='volume/member, which existing="discard" would delete'):
        dcos_etcd.restore(source, data_dir=volume, existing="discard")
    report = dcos_etcd.restore(source, data_dir=volume, existing="keep")

    moved = report.replaced / "member" / source.name
    assert report.warnings == (f"the snapshot moved with the old data directory to {moved}",)
    assert moved.exists()


def test_a_mount_point_in_the_old_member_is_refused(archive, volume):
    (volume / "member").mkdir()
    with (
        mount_tmpfs(volume / "member/wal", "1m"),
        pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError, match=r"contains the mount point .*member/wal"),
    ):
        dcos_etcd.restore(archive, data_dir=volume, existing="keep")


@pytest.fixture
def served(archive, etcd_cluster):
    """The directory `member` of an etcd that has run at revision 3000000002."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    dcos_etcd.restore(archive, **cluster.members[0].restore_arguments | {"bump_revision": 3_000_000_000})
    cluster.start()
    cluster.stop()
    return cluster.members[0].data_dir / "member"


def check_refusal(archive, evidence, **options):
    with pytest.raises(dcos_etcd.InvalidArgumentError) as caught:
        dcos_etcd.restore(archive, bump_revision=1_000_000_000, **options)
    assert f"{evidence} has revisions up to 3000000002" in str(caught.value)


def test_the_bump_is_compared_with_the_data_that_a_volume_has_kept(archive, volume, served):
    shutil.copytree(served, volume / "member")
    kept = dcos_etcd.restore(archive, data_dir=volume, existing="keep", bump_revision=0).replaced

    check_refusal(archive, kept, data_dir=volume, existing="keep", dry_run=True)


@pytest.mark.parametrize("existing", ["keep", "discard"])
@pytest.mark.parametrize("is_volume", [True, False])
def test_data_of_a_recovery_is_kept_and_counts_for_the_bump(archive, volume, served, existing, is_volume):
    data_dir = volume if is_volume else volume / "plain"
    shutil.copytree(served, data_dir / "member")
    side = data_dir / "recovery-1"
    dcos_etcd.restore(archive, data_dir=side, bump_revision=0)
    _core.place_member(str(data_dir), side.name, _core.member_inode(str(side)))
    before = read_tree(side)

    for dry_run in (True, False):
        options = {"data_dir": data_dir, "existing": existing, "dry_run": dry_run}
        check_refusal(archive, side, **options)
        report = dcos_etcd.restore(archive, bump_revision=4_000_000_000, **options)
        assert any("it also contains recovery-1" in warning for warning in report.warnings) != is_volume

    side = side if is_volume else report.replaced / side.name
    assert read_tree(side) == before
    check_refusal(archive, side, data_dir=data_dir, existing="keep", dry_run=True)


def test_the_removal_note_of_bitnami_does_not_outlive_a_restore_or_an_exchange(archive, tmp_path):
    note, data_dir, side = tmp_path / "member_removal.log", tmp_path / "data", tmp_path / "kept/recovery-1"
    note.write_text("Member 1 removed from cluster 2")
    dcos_etcd.restore(archive, data_dir=data_dir)
    (tmp_path / "member_removal.log.old").rename(note)
    dcos_etcd.restore(archive, data_dir=side)
    old, new = (_core.member_inode(str(path)) for path in (data_dir, side))

    _core.place_member(str(data_dir), side.name, new, str(side.parent))

    assert [_core.member_inode(str(path)) for path in (data_dir, side)] == [new, old]
    assert not note.exists()
