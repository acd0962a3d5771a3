"""Tests the ways to keep a backup for long: pins, and the yearly rule."""

from datetime import UTC, datetime

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.stores.corruption import flip_bit, make_backups
from support.stores.fake_backups import add_fake_backup


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


def prune(repository):
    return [decision.keep for decision in repository.prune(keep_last=1, keep_within=0).decisions]


def test_a_pinned_backup_stays_until_it_is_unpinned(small_cluster, repository):
    call_main("backup", repository.path, "--pin", "before 3.6", *cluster_flags(small_cluster.access))
    pinned, *_ = make_backups(small_cluster, repository, 2)

    assert prune(repository) == [("pinned",), (), ("newest", "last")]
    assert "pinned: before 3.6" in call_main("list", repository.path).stdout
    assert call_main("unpin", pinned.name, DCOS_ETCD_REPOSITORY=repository.path).returncode == 0
    assert prune(repository) == [(), ("newest", "last")]


def test_a_reason_stays_text(small_cluster, repository):
    [backup] = make_backups(small_cluster, repository, 1, pin="first")
    reason = 'the "größte" <b>\x1b[2J\nupgrade'

    printed = call_main("pin", repository.path, backup.path, "--reason", reason).stdout

    listed = repository.list()
    assert listed.snapshots[0].pin_reason == reason
    assert "\x1b" not in printed + str(listed)
    assert "<b>" not in listed.to_html()


def test_a_pin_holds_even_if_it_and_its_backup_are_corrupt(small_cluster, repository):
    [pinned] = make_backups(small_cluster, repository, 1, pin="audit")
    pinned.path.with_name(f"{pinned.name}.pin").write_text("")
    flip_bit(pinned)
    repository.verify()
    make_backups(small_cluster, repository, 1)

    assert prune(repository) == [("pinned",), ("newest", "last")]


@pytest.mark.parametrize("reason", ["", " ", "x" * 201], ids=["empty", "blank", "long"])
def test_a_bad_reason_is_refused(small_cluster, repository, reason):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="1 to 200 characters"):
        repository.backup(pin=reason, **small_cluster.access)


def test_a_single_file_needs_no_pin(small_cluster, tmp_path):
    [warning] = dcos_etcd.backup(tmp_path / "etcd.db", pin="upgrade", **small_cluster.access).warnings

    assert warning.startswith("`pin` has no effect")


def test_keeps_the_last_backup_of_each_year(tmp_path):
    days = [(2017, 5, 1), (2019, 1, 1), (2019, 12, 31), (2020, 1, 1), (2020, 6, 1)]
    names = [add_fake_backup(tmp_path, datetime(*day, tzinfo=UTC)) for day in days]

    call_main("prune", tmp_path, "--keep-yearly=3", "--keep-within=0", "--yes")

    assert [backup.name for backup in dcos_etcd.Repository(tmp_path).list().snapshots] == names[::2]


def test_a_bad_backup_is_pinned_with_a_warning(small_cluster, repository):
    [backup] = make_backups(small_cluster, repository, 1)
    flip_bit(backup)
    repository.verify()

    with pytest.warns(dcos_etcd.SnapshotWarning, match="can't be restored"):
        assert repository.pin(backup.name, "the last copy").pinned


def test_the_pin_of_a_vanished_backup_can_be_removed(small_cluster, repository):
    gone, _ = make_backups(small_cluster, repository, 2, pin="audit")
    gone.path.unlink()
    [alarm] = repository.check().alarms

    assert call_main(*alarm.message.partition("dcos-etcdctl ")[2].split()).returncode == 0
    assert repository.check().ok
