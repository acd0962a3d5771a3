"""Tests that the corruption which one command finds is known to all later ones."""

import json
import shutil

import pytest

import dcos_etcd
from support.command_line import call_main
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.stores.age import KEYS
from support.stores.corruption import flip_bit, make_backups, manifest_of, remove_hash


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


def alarm_ids(repository):
    return [alarm.id for alarm in repository.check().alarms]


@pytest.mark.parametrize("recipients", [(), KEYS[0].public], ids=["plain", "encrypted"])
def test_prune_keeps_a_good_backup_and_marks_the_corrupt_one(small_cluster, repository, recipients):
    _, good, corrupt = make_backups(small_cluster, repository, recipients=recipients)
    flip_bit(corrupt)

    repository.prune(keep_last=1, keep_within=0, dry_run=True)
    assert alarm_ids(repository) == []
    repository.prune(keep_last=1, keep_within=0)

    problems = {backup.name: backup.problem for backup in repository.list().snapshots}
    assert problems == {good.name: None, corrupt.name: "not-restorable"}
    assert alarm_ids(repository) == ["backup-not-restorable"]
    make_backups(small_cluster, repository, 1, recipients=recipients)
    repository.prune(keep_last=1, keep_within=0)
    assert alarm_ids(repository) == []


def test_check_fails_after_prune_has_found_no_intact_backup(small_cluster, repository):
    for backup in make_backups(small_cluster, repository):
        flip_bit(backup)

    repository.prune(keep_last=2, keep_within=0)

    assert alarm_ids(repository) == ["backup-not-restorable", "backup-not-restorable", "no-backup"]


def test_prune_warns_about_an_encrypted_backup_without_a_hash(small_cluster, repository):
    _, newest = make_backups(small_cluster, repository, 2, recipients=KEYS[0].public)
    assert repository.prune(keep_last=1, keep_within=0, dry_run=True).warnings == ()
    remove_hash(newest)

    [warning] = repository.prune(keep_last=1, keep_within=0).warnings

    assert f"{newest.name} can't be checked" in warning
    assert len(repository.list().snapshots) == 2


def test_a_failed_restore_names_the_newest_backup_that_is_intact(small_cluster, repository, tmp_path):
    _, good, *corrupt = make_backups(small_cluster, repository, 4)
    for backup in corrupt:
        flip_bit(backup)

    with pytest.raises(dcos_etcd.CorruptSnapshotError) as raised:
        repository.restore(data_dir=tmp_path / "new")

    assert str(raised.value).endswith(f"the newest good backup instead: {good.path}")
    assert repository.list().drills == ()


@pytest.mark.parametrize("with_manifest", [False, True])
def test_the_archive_of_another_backup_is_corruption(small_cluster, repository, tmp_path, with_manifest):
    older, newest = make_backups(small_cluster, repository, 2)
    shutil.copy(older.path, newest.path)
    manifest = json.loads(manifest_of(older if with_manifest else newest).read_text())
    manifest_of(newest).write_text(json.dumps(manifest | {"archive_size": older.size}))

    assert alarm_ids(repository) == ["backup-not-restorable"] * with_manifest
    for command, *more in (["verify"], ["get", "number"], ["drill", "--members=1"]):
        done = call_main(command, repository.path, *more)
        assert (done.returncode, "replaced or renamed" in done.stdout + done.stderr) == (1, True), command
    assert str(older.path) in call_main("restore", repository.path, "--data-dir", tmp_path / "new").stderr
    assert dcos_etcd.restore(newest.path, data_dir=tmp_path / "new").revision == older.revision


def test_a_database_with_another_hash_is_corruption(small_cluster, repository):
    [backup] = make_backups(small_cluster, repository, 1)
    manifest_of(backup).write_text(json.dumps(json.loads(manifest_of(backup).read_text()) | {"sha256": "00" * 32}))

    with pytest.raises(dcos_etcd.CorruptSnapshotError, match="the manifest next to it says 0000"):
        dcos_etcd.verify(backup.path)


def test_a_drill_of_recorded_changes_marks_the_backup_that_it_avoids(small_cluster, repository, tmp_path):
    with record(tmp_path / "backups", small_cluster.endpoints) as recorder:
        _, corrupt = make_backups(small_cluster, repository, 1)
        recorder.wait_for(connect(small_cluster).put(b"later", b""))
        recorder.stop()
    flip_bit(corrupt)

    assert repository.drill(at="now", members=1).ok
    assert alarm_ids(repository) == ["backup-not-restorable"]


def test_a_backup_that_is_still_copied_is_not_marked(small_cluster, tmp_path):
    [backup] = make_backups(small_cluster, tmp_path, 1)
    backup.path.write_bytes(backup.path.read_bytes()[:300])

    assert "was not marked as bad: it is incomplete" in call_main("verify", tmp_path).stderr
    assert not list(tmp_path.glob("drills/*"))
