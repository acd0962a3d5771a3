"""Tests `verify` for all backups of a repository, and for encrypted ones without their private key."""

import json

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.stores.age import KEYS
from support.stores.corruption import flip_bit, make_backups, manifest_of, remove_hash


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


@pytest.fixture
def backups(small_cluster, repository):
    """A plain backup, an encrypted one of an older release, and an encrypted one."""
    make_backups(small_cluster, repository, 1)
    found = make_backups(small_cluster, repository, 2, recipients=KEYS[0].public)
    remove_hash(found[1])
    return found


@pytest.mark.parametrize(
    ("key", "checked", "warnings"),
    [
        (None, ["content", "nothing", "hash"], 1),
        (KEYS[0], ["content", "content", "content"], 0),
        (KEYS[1], ["content", "nothing", "hash"], 2),
    ],
    ids=["no key", "right key", "other key"],
)
def test_says_how_far_each_backup_was_checked(repository, backups, tmp_path, key, checked, warnings):
    events = []

    report = repository.verify(all_backups=True, identity=key and key.write(tmp_path / "key"), progress=events.append)

    assert ([result.checked for result in report.backups], len(report.warnings)) == (checked, warnings)
    assert report.ok == (key != KEYS[1])
    assert [event.done for event in events] == sorted(event.done for event in events)
    assert events[-1].done == events[-1].total == sum(backup.size for backup in backups)


@pytest.mark.parametrize("flags", [[], ["--dry-run"], ["--mark-bad"]])
def test_finds_each_corrupt_backup(repository, backups, flags):
    flip_bit(backups[0])
    flip_bit(backups[2])

    done = call_main("verify", repository.path, "--all", "--json", *flags)

    report = json.loads(done.stdout)
    assert (done.returncode, report["ok"], report["valid"]) == (1, False, None)
    assert [result["corrupt"] for result in report["backups"]] == [True, False, True]
    assert len(repository.check().alarms) == (0 if flags == ["--dry-run"] else 2)


def test_a_flipped_bit_in_the_header_is_not_taken_for_a_wrong_key(repository, backups, tmp_path):
    flip_bit(backups[2], offset=backups[2].path.read_bytes().index(b"X25519"))

    [result] = repository.verify(identity=KEYS[0].write(tmp_path / "key")).backups

    assert result.corrupt
    with pytest.raises(dcos_etcd.CorruptSnapshotError):
        dcos_etcd.verify(repository, identity=tmp_path / "key")


def test_the_newest_backup_needs_no_key(repository, backups):
    done = call_main("verify", repository.path)
    assert (done.returncode, "1 unchanged (hash only)" in done.stdout) == (0, True)

    flip_bit(backups[2])
    assert call_main("verify", repository.path).returncode == 1

    remove_hash(backups[2])
    done = call_main("verify", repository.path)
    assert (done.returncode, "--identity" in done.stderr) == (2, True)


def test_fails_if_nothing_can_be_checked(repository, backups):
    backups[0].path.unlink()
    manifest_of(backups[0]).unlink()
    remove_hash(backups[2])

    assert not repository.verify(all_backups=True).ok


def test_names_the_files_that_a_copy_lacks(repository, backups):
    backups[0].path.unlink()
    manifest_of(backups[1]).unlink()

    report = repository.verify(all_backups=True)

    [failure], [warning] = report.failures, report.warnings
    assert (report.ok, backups[0].name in failure, backups[1].name in warning) == (False, True, True)


def test_the_loss_of_a_pinned_backup_stays_an_alert(repository, backups):
    repository.pin(backups[0].name, "audit")
    backups[0].path.unlink()
    manifest_of(backups[0]).unlink()

    repository.prune(keep_last=1, keep_within=0)

    assert [alarm.id for alarm in repository.check().alarms] == ["backup-incomplete"]
    assert not repository.verify(all_backups=True).ok


def test_does_not_mark_a_backup_that_is_still_copied(repository, backups):
    for backup in backups:
        backup.path.write_bytes(backup.path.read_bytes()[:1000])

    report = repository.verify(all_backups=True)

    assert all(result.failure and not result.corrupt for result in report.backups)
    assert repository.list().drills == ()


def test_leaves_out_a_backup_that_is_pruned_meanwhile(repository, backups):
    def delete(_):
        for path in (backups[2].path, manifest_of(backups[2])):
            path.unlink(missing_ok=True)

    report = repository.verify(all_backups=True, progress=delete)

    assert (report.ok, len(report.backups)) == (True, 2)


def test_checks_the_backups_of_another_tool(tmp_path):
    for day in (1, 2):
        make_snapshot(tmp_path / f"etcd-2020-01-0{day}.db", {"key": "value"})
    older = tmp_path / "etcd-2020-01-01.db"
    older.write_bytes(older.read_bytes().replace(b"value", b"other"))

    report = dcos_etcd.Repository(tmp_path).verify(all_backups=True)

    assert [result.corrupt for result in report.backups] == [True, False]
    assert len(list(tmp_path.iterdir())) == 2
