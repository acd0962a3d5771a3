"""Tests the choice of the data for a whole cluster, and the archive that all members get."""

import os
import re
import shutil
import tempfile
from datetime import datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._cluster.recover.export import export_snapshot
from dcos_etcd.testing import Cluster, make_snapshot
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.exports import pack
from support.stores.backups import save
from support.stores.fake_backups import add_drill_result
from support.waiting import wait_for_next_second, wait_until


def export(path, **options):
    """Returns the result of an export, and the keys that a member gets from it."""
    with tempfile.NamedTemporaryFile() as target:
        result = pack(export_snapshot(path, target, **options))
        report = dcos_etcd.verify(target.name)
        assert (report.kind, report.hash_checked, report.database_size) == ("tar.zst", True, result.database_size)
        with dcos_etcd.open(target.name) as snapshot:
            return result, {entry.key: entry.value for entry in snapshot.range(revision=result.cut_revision)}


def damage(path):
    content = bytearray(Path(path).read_bytes())
    content[len(content) // 3] ^= 0xFF
    Path(path).write_bytes(content)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A repository with backups of the revisions 1 and 2, and a recording up to revision 3."""
    repository = dcos_etcd.Repository(tmp_path_factory.mktemp("export") / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster:
        with repository.record_in_background(**cluster.access):
            connect(cluster).put(b"key", b"2")
            wait_for_next_second()
            repository.backup(**cluster.access)
            wait_for_next_second()
            connect(cluster).put(b"key", b"3")
        wait_until(lambda: repository.list().spans[-1].last_revision == 3)
    return repository


@pytest.fixture
def repository(original, tmp_path):
    return dcos_etcd.Repository(shutil.copytree(original.path, tmp_path / "backups"))


def get_backups(repository):
    return sorted(repository.list().snapshots, key=lambda backup: backup.revision)


def test_a_repository_gives_its_recorded_changes(repository):
    result, keys = export(repository.path)

    assert (result.revision, result.cut_revision, result.highest_revision, keys) == (3, None, 3, {b"key": b"3"})
    assert result.time > get_backups(repository)[1].created_at
    assert ([member.name for member in result.members], result.problems) == (["m1"], ())


def test_a_backup_names_the_highest_revision_around_it(repository):
    backup = get_backups(repository)[1]

    result, keys = export(backup.path)

    assert (result.revision, result.highest_revision, result.time, keys) == (2, 3, backup.created_at, {b"key": b"2"})


def test_changes_are_added_to_an_older_backup_if_the_newest_is_damaged(repository):
    damage(get_backups(repository)[1].path)

    result, keys = export(repository.path)

    assert keys == {b"key": b"3"}
    [warning] = [problem.message for problem in result.problems]
    assert warning.endswith("other files were used")


@pytest.mark.parametrize("fault", ["damaged", "truncated", "failed drill"])
def test_a_bad_newest_backup_is_refused_if_no_other_file_has_its_data(fault, repository):
    shutil.rmtree(Path(repository.path, "changes"))
    old, new = get_backups(repository)
    if fault == "damaged":
        damage(new.path)
    elif fault == "truncated":
        os.truncate(new.path, 100)
    else:
        add_drill_result(Path(repository.path), timedelta(0), new.name, "it failed")

    with pytest.raises(dcos_etcd.SnapshotError, match=f'cut short: .*{new.name}.* 0 keys., pass at="{old.name}"'):
        export(repository.path)

    result, keys = export(repository.path, at=old.name)
    assert (result.revision, result.highest_revision, keys) == (1, 2, {})


def test_the_damage_of_the_newest_backup_is_raised_if_all_are_damaged(repository):
    backups = get_backups(repository)
    for backup in backups:
        damage(backup.path)

    with pytest.raises(dcos_etcd.CorruptSnapshotError, match=backups[1].name):
        export(repository.path)


def test_damaged_changes_are_refused(repository):
    for file in Path(repository.path).glob("changes/*.zst"):
        damage(file)

    with pytest.raises(dcos_etcd.CorruptSnapshotError, match=r"cut short: .*r3-r3.* revision 2, 1 key\), pass at="):
        export(repository.path)


def test_data_after_a_restore_has_a_warning_with_the_way_back(repository):
    wait_for_next_second()
    with Cluster.restored({"key": "restored"}, extra_args=QUICK_START) as cluster:
        repository.backup(allow_other_cluster=True, **cluster.access)

    result, keys = export(repository.path)

    assert keys == {b"key": b"restored"}
    [warning] = [
        warning for warning in [problem.message for problem in result.problems] if "saved after a restore" in warning
    ]
    revision, time = re.search(r'pass revision=(\d+), at="(\S+)Z"$', warning).groups()
    at = datetime.fromisoformat(f"{time}+00:00")
    assert export(repository.path, revision=int(revision), at=at)[1] == {b"key": b"3"}


def test_a_missing_key_is_no_reason_to_take_older_data(repository):
    shutil.rmtree(Path(repository.path, "changes"))
    wait_for_next_second()
    recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        save(repository, recipients=[recipient], allow_other_cluster=True, **cluster.access)

    with pytest.raises(dcos_etcd.InvalidArgumentError, match='identity="FILE"'):
        export(repository.path)


def test_the_options_of_the_members_are_tried(tmp_path):
    path = tmp_path / "snapshot.db"
    make_snapshot(path, {"/a/1": "1", "/a/2": "2", "/b": "3"})

    result, keys = export(path, revision=3, changes=Rewrite((b"/a/2", b"/b")))

    assert (result.revision, result.cut_revision, result.highest_revision) == (3, 3, 4)
    assert (result.time, len(keys)) == (None, 2)
    [risk] = result.problems
    assert (risk.id, risk.message.startswith('`prefix` "/b" matches no live key')) == ("prefix-unmatched", True)
    with pytest.raises(dcos_etcd.FutureRevisionError):
        export(path, revision=5)


def test_a_database_without_a_hash_gets_one(tmp_path):
    path = tmp_path / "snapshot.db"
    make_snapshot(path, {"key": "value"})
    path.write_bytes(path.read_bytes()[:-32])

    with pytest.raises(dcos_etcd.MissingHashError):
        export(path)
    result, keys = export(path, skip_hash_check=True)

    assert keys == {b"key": b"value"}
    assert any("SHA-256 was not checked" in warning for warning in [problem.message for problem in result.problems])
