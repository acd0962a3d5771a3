"""`restore` and the swap of a recovery move or delete no data that is in use, or that they were not given."""

import fcntl
import os
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd import _core
from safeguards.restores import unchanged
from support.file_trees import read_tree

SIDE = "recovery-1"


def make_member(data_dir, content="old"):
    (data_dir / "member/snap").mkdir(parents=True)
    (data_dir / "member/snap/db").write_text(content)
    (data_dir / "member/wal").mkdir()
    (data_dir / "member/wal/0.wal").touch()
    return data_dir


@pytest.fixture
def data_dir(tmp_path):
    return make_member(tmp_path / "parent/data")


@contextmanager
def in_use(data_dir):
    """Holds the lock that a running etcd has on its database."""
    with (data_dir / "member/snap/db").open() as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        yield


def hooks(before=lambda: None, after=lambda: None):
    return SimpleNamespace(on_before_move=before, on_after_move=after)


def test_old_data_that_an_etcd_has_opened_during_the_swap_is_not_deleted(archive, data_dir):
    before = read_tree(data_dir)

    with ExitStack() as locks:
        start_etcd = hooks(after=lambda: locks.enter_context(in_use(*data_dir.parent.glob("data.old-*"))))
        report = dcos_etcd.restore(archive, data_dir=data_dir, existing="discard", move_hooks=start_etcd)

    assert read_tree(report.replaced) == before
    assert "an etcd uses it" in report.warnings[-1]


def test_a_member_whose_lock_can_not_be_checked_is_not_replaced(archive, data_dir):
    os.mkfifo(data_dir / "member/snap/pipe")
    (data_dir / "member/snap/pipe").replace(data_dir / "member/snap/db")

    with unchanged(data_dir.parent), pytest.raises(OSError, match="looking for locks"):
        dcos_etcd.restore(archive, data_dir=data_dir, existing="discard")


def test_a_restore_that_is_cancelled_after_the_last_sync_replaces_nothing(archive, data_dir):
    def cancel(progress):
        if progress.stage == "sync" and progress.done == progress.total:
            raise TimeoutError

    with unchanged(data_dir.parent), pytest.raises(TimeoutError):
        dcos_etcd.restore(archive, data_dir=data_dir, existing="discard", progress=cancel)


def test_nothing_is_replaced_if_the_parent_directory_was_moved(archive, data_dir, tmp_path):
    before = read_tree(data_dir.parent)

    def move_parent():
        data_dir.parent.rename(tmp_path / "moved")
        make_member(data_dir)

    with pytest.raises(OSError, match="moved or replaced this directory"):
        dcos_etcd.restore(archive, data_dir=data_dir, existing="discard", move_hooks=hooks(before=move_parent))

    assert read_tree(tmp_path / "moved") == read_tree(data_dir.parent) == before


def test_a_directory_that_has_taken_the_name_of_the_old_data_is_not_deleted(archive, data_dir, tmp_path):
    def take_name():
        [old] = data_dir.parent.glob("data.old-*")
        old.rename(tmp_path / "moved")
        make_member(old, "other")

    report = dcos_etcd.restore(archive, data_dir=data_dir, existing="discard", move_hooks=hooks(after=take_name))

    databases = [(path / "member/snap/db").read_text() for path in (report.replaced, tmp_path / "moved")]
    assert databases == ["other", "old"]


@pytest.mark.parametrize("wal_dir", [".", "..", "wal", "member", "member/snap", "member/snap/wal"])
def test_a_wal_directory_that_overlaps_the_data_is_refused(archive, data_dir, wal_dir):
    with unchanged(data_dir.parent), pytest.raises(dcos_etcd.InvalidArgumentError, match="is inside of"):
        dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=data_dir / wal_dir, existing="discard")


@pytest.mark.parametrize("existing", ["keep", "discard"])
def test_a_separate_wal_directory_is_never_replaced(archive, data_dir, existing):
    wal_dir = data_dir.with_name("wal")
    wal_dir.mkdir()
    (wal_dir / "0000000000000001-0000000000000009.wal").write_text("old")

    with unchanged(data_dir.parent), pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError, match="wal-dir"):
        dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir, existing=existing)


def test_discard_refuses_to_delete_the_repository_that_it_restores(single, data_dir):
    repository = dcos_etcd.Repository(data_dir / "backups")
    repository.backup(**single.cluster.access)

    with unchanged(data_dir.parent), pytest.raises(dcos_etcd.InvalidArgumentError, match="would delete"):
        repository.restore(data_dir=data_dir, existing="discard")


def test_a_removal_note_that_can_not_be_renamed_has_a_warning(archive, data_dir):
    data_dir.with_name("member_removal.log").touch()
    data_dir.with_name("member_removal.log.old").mkdir()

    report = dcos_etcd.restore(archive, data_dir=data_dir, existing="keep")

    assert "start script deletes the data" in report.warnings[-1]
    assert (report.replaced / "member/snap/db").read_text() == "old"


@pytest.mark.parametrize("used", [".", SIDE])
def test_a_member_that_is_in_use_is_not_swapped(data_dir, used):
    new = _core.member_inode(str(make_member(data_dir / SIDE, "new")))

    with in_use(data_dir / used), unchanged(data_dir), pytest.raises(dcos_etcd.DataDirInUseError):
        _core.place_member(str(data_dir), SIDE, new)


def test_a_member_is_not_swapped_for_other_data_than_the_expected(data_dir, tmp_path):
    new = _core.member_inode(str(make_member(tmp_path / "moved", "new")))
    make_member(data_dir / SIDE, "other")

    with unchanged(data_dir), pytest.raises(OSError, match="the expected data"):
        _core.place_member(str(data_dir), SIDE, new)


def test_a_side_directory_that_is_in_use_is_not_deleted(data_dir):
    side = make_member(data_dir / SIDE)

    with in_use(side), unchanged(data_dir), pytest.raises(dcos_etcd.DataDirInUseError):
        _core.discard_side(str(data_dir), SIDE)


@pytest.mark.parametrize("name", ["member", "data.old-20261123T015900Z", f"{SIDE}/../member"])
def test_only_a_side_directory_of_a_recovery_is_deleted(data_dir, name):
    make_member(data_dir / SIDE)
    make_member(data_dir / "data.old-20261123T015900Z")

    with unchanged(data_dir), pytest.raises(dcos_etcd.InvalidArgumentError, match="is not the name"):
        _core.discard_side(str(data_dir), name)
