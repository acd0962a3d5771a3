"""Tests of restores that replace a data directory: the swap is atomic, and the old directory is kept or deleted."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, ClusterFactory
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.faults.move_hooks import FailingHooks, HookError
from support.faults.small_disk import mount_tmpfs
from support.file_trees import read_tree
from support.needs import needs

pytestmark = pytest.mark.etcd(extra_args=QUICK_START)

NOBODY = (65534, 65534)
"""User id and group id of `nobody`."""


@pytest.fixture
def stopped_cluster(etcd_cluster: ClusterFactory) -> Cluster:
    """A stopped member with certificates in its data directory. `key` has the value `old`."""
    cluster = etcd_cluster(1)
    cluster.start()
    cluster.etcdctl("put", "key", "old")
    cluster.stop()
    fixtures = cluster.members[0].data_dir / "fixtures" / "client"
    fixtures.mkdir(parents=True)
    (fixtures / "key.pem").write_text("key")
    (fixtures / "key.pem").chmod(0o600)
    return cluster


def replace_options(cluster: Cluster) -> dict[str, Any]:
    return {
        "existing": "keep",
        "copy_entries": ["fixtures"],
        "accept": "other-cluster",
        **cluster.members[0].restore_arguments,
    }


def list_related_dirs(data_dir: Path) -> list[str]:
    """Returns the data directory and its old and temporary versions in the same parent directory."""
    siblings = (path.name for path in data_dir.parent.iterdir() if path.name != f"{data_dir.name}.log")
    return sorted(name for name in siblings if data_dir.name in name)


def read_value(cluster: Cluster) -> str:
    cluster.start()
    found = cluster.etcdctl("get", "key", "--print-value-only").strip()
    cluster.stop()
    return found


def test_replace_keeps_the_old_directory(archive: Path, stopped_cluster: Cluster) -> None:
    data_dir = stopped_cluster.members[0].data_dir
    old = read_tree(data_dir)

    report = dcos_etcd.restore(archive, **replace_options(stopped_cluster))

    assert report.replaced is not None
    assert report.replaced.parent == data_dir.parent
    assert report.replaced.name.startswith(f"{data_dir.name}.old-20")
    assert list_related_dirs(data_dir) == [data_dir.name, report.replaced.name]
    assert read_tree(report.replaced) == old
    assert (data_dir / "fixtures/client/key.pem").read_text() == "key"
    assert (data_dir / "fixtures/client/key.pem").stat().st_mode & 0o777 == 0o600
    assert read_value(stopped_cluster) == "restored"

    data_dir.rename(data_dir.with_name("moved"))
    report.replaced.rename(data_dir)
    assert read_value(stopped_cluster) == "old"


def test_discard_deletes_the_old_directory(archive: Path, stopped_cluster: Cluster) -> None:
    data_dir = stopped_cluster.members[0].data_dir

    report = dcos_etcd.restore(archive, **{**replace_options(stopped_cluster), "existing": "discard"})

    assert report.replaced is None
    assert list_related_dirs(data_dir) == [data_dir.name]
    assert read_value(stopped_cluster) == "restored"


def test_rejects_the_directory_of_a_running_etcd(archive: Path, etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1)
    cluster.start()
    cluster.etcdctl("put", "key", "old")
    data_dir = cluster.members[0].data_dir

    for dry_run in (True, False):
        with pytest.raises(dcos_etcd.DataDirInUseError, match=r"is locked by etcd \(pid \d+\): stop") as caught:
            dcos_etcd.restore(archive, dry_run=dry_run, **replace_options(cluster))
        assert caught.value.errno == 16

    assert list_related_dirs(data_dir) == [data_dir.name]
    assert cluster.etcdctl("get", "key", "--print-value-only") == "old\n"


def test_detects_an_etcd_started_during_the_restore(archive: Path, stopped_cluster: Cluster) -> None:
    class StartEtcdHooks:
        def on_before_move(self) -> None:
            stopped_cluster.start()

        def on_after_move(self) -> None:
            pytest.fail("the directory of a running etcd was replaced")

    with pytest.raises(dcos_etcd.DataDirInUseError):
        dcos_etcd.restore(archive, move_hooks=StartEtcdHooks(), **replace_options(stopped_cluster))

    data_dir = stopped_cluster.members[0].data_dir
    assert list_related_dirs(data_dir) == [data_dir.name]
    assert stopped_cluster.etcdctl("get", "key", "--print-value-only") == "old\n"


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("state", ["absent", "empty", "filled"])
def test_failing_move_hook_rolls_back(archive: Path, tmp_path: Path, moment: str, state: str) -> None:
    data_dir = tmp_path / "m.etcd"
    if state != "absent":
        data_dir.mkdir()
    if state == "filled":
        (data_dir / "file").write_text("old")
    inode = data_dir.stat().st_ino if data_dir.exists() else None

    with pytest.raises(HookError):
        dcos_etcd.restore(archive, data_dir=data_dir, existing="keep", move_hooks=FailingHooks(moment))

    assert [path.name for path in tmp_path.iterdir()] == ([] if state == "absent" else ["m.etcd"])
    assert (data_dir.stat().st_ino if data_dir.exists() else None) == inode
    if state == "filled":
        assert (data_dir / "file").read_text() == "old"
    else:
        assert not data_dir.exists() or list(data_dir.iterdir()) == []


def test_rejects_a_second_restore_of_the_same_directory(archive: Path, tmp_path: Path) -> None:
    data_dir = tmp_path / "m.etcd"
    data_dir.mkdir()
    (data_dir / "file").write_text("old")

    class SecondRestoreHooks:
        def on_before_move(self) -> None:
            with pytest.raises(dcos_etcd.DataDirInUseError, match="another restore is replacing"):
                dcos_etcd.restore(archive, data_dir=data_dir, existing="keep")

        on_after_move = on_before_move

    report = dcos_etcd.restore(archive, data_dir=data_dir, existing="keep", move_hooks=SecondRestoreHooks())

    assert report.replaced is not None
    assert (report.replaced / "file").read_text() == "old"
    assert len(list(tmp_path.iterdir())) == 2


@needs("root")
def test_checks_free_space_before_writing(archive: Path, tmp_path: Path) -> None:
    with mount_tmpfs(tmp_path / "small", "100m") as small_disk:
        data_dir = small_disk / "m.etcd"
        data_dir.mkdir()
        (data_dir / "file").write_text("old")
        before = read_tree(small_disk)

        with pytest.raises(dcos_etcd.NoDiskSpaceError, match=r"needs \d+ MB, and \d+ MB are free") as caught:
            dcos_etcd.restore(archive, data_dir=data_dir, existing="keep")

        assert caught.value.errno == 28
        assert 128_000_000 < caught.value.needed < 140_000_000
        assert 90 << 20 < caught.value.free <= 100 << 20
        assert read_tree(small_disk) == before


@needs("root")
@pytest.mark.parametrize("inodes", range(1, 9))
def test_leaves_nothing_on_a_disk_without_free_inodes(archive: Path, tmp_path: Path, inodes: int) -> None:
    with mount_tmpfs(tmp_path / "small", "1g", inodes) as small_disk:
        with pytest.raises(OSError, match="No space left on device"):
            dcos_etcd.restore(archive, data_dir=small_disk / "parent" / "data")

        assert list(small_disk.iterdir()) == []


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """The mount point of a separate file system."""
    with mount_tmpfs(tmp_path / "disk", "1g") as mount:
        yield mount


@pytest.fixture
def elsewhere(disk: Path) -> Path:
    """A directory that the tests mount in the data directory `m.etcd` on the same disk."""
    (disk / "elsewhere").mkdir()
    (disk / "elsewhere" / "file").write_text("precious")
    (disk / "m.etcd" / "member" / "snap").mkdir(parents=True)
    (disk / "m.etcd" / "member" / "wal").mkdir()
    (disk / "m.etcd" / "member" / "wal" / "0.wal").touch()
    (disk / "m.etcd" / "extra").mkdir()
    return disk / "elsewhere"


@needs("root")
def test_rejects_a_mount_point_in_the_old_directory(archive: Path, tmp_path: Path) -> None:
    """A mounted WAL directory can't be replaced: after a reboot, the old WAL would be mounted over the new one."""
    data_dir = tmp_path / "m etcd"
    (data_dir / "member").mkdir(parents=True)
    with mount_tmpfs(data_dir / "member" / "wal", "1m") as mount:
        (mount / "log").write_text("old")

        for existing in ("keep", "discard"):
            with pytest.raises(
                dcos_etcd.RestoreDestinationNotEmptyError, match=r"contains the mount point .*member/wal"
            ):
                dcos_etcd.restore(archive, data_dir=data_dir, existing=existing)

        assert (mount / "log").read_text() == "old"
        assert [path.name for path in tmp_path.iterdir()] == ["m etcd"]


class MountBeforeMoveHooks:
    """Hooks that mount a directory in the old data directory during the restore."""

    def __init__(self, source: Path, target: Path) -> None:
        self.source = source
        self.target = target

    def on_before_move(self) -> None:
        subprocess.run(["mount", "--bind", str(self.source), str(self.target)], check=True)

    def on_after_move(self) -> None:
        pytest.fail("a mount point was moved with the old data")


@needs("root")
def test_detects_a_mount_during_the_restore(archive: Path, disk: Path, elsewhere: Path) -> None:
    data_dir = disk / "m.etcd"
    try:
        for existing in ("keep", "discard"):
            with pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError, match=r"contains the mount point .*extra"):
                dcos_etcd.restore(
                    archive,
                    data_dir=data_dir,
                    existing=existing,
                    move_hooks=MountBeforeMoveHooks(elsewhere, data_dir / "extra"),
                )
            subprocess.run(["umount", str(data_dir / "extra")], check=True)
            assert list_related_dirs(data_dir) == ["m.etcd"]
    finally:
        subprocess.run(["umount", str(data_dir / "extra")], check=False, capture_output=True)
    assert (elsewhere / "file").read_text() == "precious"


@needs("root")
def test_does_not_delete_a_mount_made_after_the_swap(archive: Path, disk: Path, elsewhere: Path) -> None:
    data_dir = disk / "m.etcd"

    class MountAfterMoveHooks:
        def on_before_move(self) -> None:
            pass

        def on_after_move(self) -> None:
            [old] = disk.glob("m.etcd.old-*")
            MountBeforeMoveHooks(elsewhere, old / "extra").on_before_move()

    report = dcos_etcd.restore(archive, data_dir=data_dir, existing="discard", move_hooks=MountAfterMoveHooks())

    assert report.replaced is not None
    try:
        assert (elsewhere / "file").read_text() == "precious"
        [warning] = report.warnings
        assert f"the old data directory was kept as {report.replaced}" in warning
        assert "extra is mounted" in warning
        assert (report.replaced / "member" / "snap").is_dir()
    finally:
        subprocess.run(["umount", str(report.replaced / "extra")], check=True)


# Snapshots inside the data directory, and directories without a member


def make_member_with_archive(data_dir: Path, archive: Path) -> Path:
    """Restores a member and copies the archive into its data directory. Returns the path of the copy."""
    dcos_etcd.restore(archive, data_dir=data_dir)
    (data_dir / "backups").mkdir()
    return Path(shutil.copy(archive, data_dir / "backups" / archive.name))


@pytest.mark.parametrize("way", ["plain", "symlink", "indirect path", "database"])
def test_discard_rejects_a_snapshot_in_the_old_directory(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    monkeypatch.chdir(tmp_path)
    data_dir = tmp_path / "m.etcd"
    only = make_member_with_archive(data_dir, archive)
    (tmp_path / "link").symlink_to(only)
    (tmp_path / "dir").symlink_to(data_dir)
    source, destination = {
        "plain": (only, data_dir),
        "symlink": (tmp_path / "link", Path("dir")),
        "indirect path": (Path("dir/member/../backups") / only.name, Path("./m.etcd")),
        "database": (data_dir / "member/snap/db", data_dir),
    }[way]
    before = read_tree(data_dir)

    for dry_run in (True, False):
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=r'is in .*, which existing="discard" would delete'):
            dcos_etcd.restore(
                source, data_dir=destination, existing="discard", skip_hash_check=True, prefix="zzz", dry_run=dry_run
            )

    assert read_tree(data_dir) == before
    assert list_related_dirs(data_dir) == ["m.etcd"]


@needs("root")
@pytest.mark.parametrize("bound", ["m.etcd", "m.etcd/backups"])
def test_discard_finds_the_snapshot_through_a_bind_mount(archive: Path, disk: Path, bound: str) -> None:
    data_dir, window = disk / "m.etcd", disk / "window"
    only = make_member_with_archive(data_dir, archive)
    window.mkdir()
    subprocess.run(["mount", "--bind", str(disk / bound), str(window)], check=True)
    try:
        [source] = window.rglob(only.name)
        with pytest.raises(dcos_etcd.InvalidArgumentError, match='"discard" would delete'):
            dcos_etcd.restore(source, data_dir=data_dir, existing="discard")
        assert only.exists()
    finally:
        subprocess.run(["umount", str(window)], check=True)


def test_discard_allows_a_snapshot_with_another_hard_link(archive: Path, tmp_path: Path) -> None:
    data_dir = tmp_path / "m.etcd"
    (tmp_path / "kept.tar").hardlink_to(make_member_with_archive(data_dir, archive))

    report = dcos_etcd.restore(tmp_path / "kept.tar", data_dir=data_dir, existing="discard")

    assert (report.replaced, report.warnings) == (None, ())
    assert (tmp_path / "kept.tar").read_bytes() == archive.read_bytes()


def test_warns_if_the_snapshot_moved_with_the_old_directory(archive: Path, tmp_path: Path) -> None:
    data_dir = tmp_path / "m.etcd"
    only = make_member_with_archive(data_dir, archive)

    report = dcos_etcd.restore(only, data_dir=data_dir, existing="keep")

    assert report.replaced is not None
    moved = report.replaced / "backups" / only.name
    assert report.warnings == (f"the snapshot moved with the old data directory to {moved}",)
    assert not only.exists()
    assert dcos_etcd.restore(moved, data_dir=data_dir, existing="keep").warnings == ()


def test_rejects_a_snapshot_in_a_stale_staging_directory(archive: Path, tmp_path: Path) -> None:
    data_dir, stale = tmp_path / "m.etcd", tmp_path / ".m.etcd.restore-0123456789abcdef"
    stale.mkdir()
    only = Path(shutil.copy(archive, stale))

    for destination in (data_dir, stale):
        source = only
        if destination == stale:
            (stale / ".restore-0123456789abcdef").mkdir()
            source = only.rename(stale / ".restore-0123456789abcdef" / only.name)
        with pytest.raises(dcos_etcd.InvalidArgumentError, match="move the snapshot to another directory"):
            dcos_etcd.restore(source, data_dir=destination)
        assert source.exists()


def test_discard_rejects_a_directory_without_a_member(archive: Path, tmp_path: Path) -> None:
    home = tmp_path / "home"
    (home / "docs").mkdir(parents=True)
    (home / "docs" / "thesis").write_text("years")
    before = read_tree(tmp_path)

    for dry_run in (True, False):
        with pytest.raises(
            dcos_etcd.RestoreDestinationNotEmptyError, match=r"contains docs but no etcd member.*use existing=.keep"
        ):
            dcos_etcd.restore(archive, data_dir=home, existing="discard", dry_run=dry_run)
    assert read_tree(tmp_path) == before

    report = dcos_etcd.restore(archive, data_dir=home, existing="discard", copy_entries=["docs"])
    assert report.replaced is None
    assert (home / "docs" / "thesis").read_text() == "years"


@needs("root")
@pytest.mark.parametrize("state", ["absent", "empty", "filled"])
def test_owner_option_sets_the_owner_of_all_files(archive: Path, tmp_path: Path, state: str) -> None:
    data_dir = tmp_path / "made" / "m.etcd"
    if state != "absent":
        data_dir.mkdir(parents=True)
    if state == "filled":
        (data_dir / "fixtures").mkdir()
        (data_dir / "fixtures" / "key.pem").write_text("key")

    result = call_main("restore", archive, f"--data-dir={data_dir}", "--replace", "--owner=65534:65534")

    assert result.returncode == 0, result.stderr
    for path in (data_dir, *data_dir.rglob("*")):
        status = path.lstat()
        assert (status.st_uid, status.st_gid) == NOBODY, path
        assert status.st_mode & 0o777 == (0o700 if path.is_dir() else 0o600), path
    parent = data_dir.parent.stat()
    assert (parent.st_uid, parent.st_gid) == (NOBODY if state == "absent" else (0, 0))


@needs("root")
@pytest.mark.parametrize("state", ["empty", "filled"])
def test_keeps_owner_and_mode_of_the_old_directory(archive: Path, tmp_path: Path, state: str) -> None:
    data_dir, wal_dir = tmp_path / "m.etcd", tmp_path / "wal"
    data_dir.mkdir()
    if state == "filled":
        (data_dir / "member").mkdir()
    data_dir.chmod(0o750)
    os.chown(data_dir, *NOBODY)

    result = call_main("restore", archive, f"--data-dir={data_dir}", f"--wal-dir={wal_dir}", "--replace")

    assert result.returncode == 0, result.stderr
    assert data_dir.stat().st_mode & 0o777 == 0o750
    for path in (data_dir, *data_dir.rglob("*"), wal_dir, *wal_dir.rglob("*")):
        assert (path.stat().st_uid, path.stat().st_gid) == NOBODY, path


@needs("root")
def test_root_does_not_restore_without_proc(archive: Path, tmp_path: Path) -> None:
    """Without `/proc`, root could follow a path that another user changes."""
    data_dir = tmp_path / "m.etcd"
    restore = [sys.executable, "-m", "dcos_etcd", "restore", str(archive), f"--data-dir={data_dir}"]
    with mount_tmpfs(tmp_path / "empty", "1m") as empty:
        hide_proc = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /proc && exec "$@"', str(empty)]
        done = subprocess.run([*hide_proc, *restore], capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "run 'mount -t proc proc /proc'" in done.stderr
    assert not data_dir.exists()


def test_copy_entries_rejects_paths_and_the_member_directory(archive: Path, tmp_path: Path) -> None:
    for name in ("member", "", "..", "a/b", "/etc"):
        with pytest.raises(dcos_etcd.InvalidArgumentError, match="copy_entries"):
            dcos_etcd.restore(archive, data_dir=tmp_path / "m.etcd", existing="keep", copy_entries=[name])


@needs("root")
def test_new_files_get_the_owner_of_the_old_member(archive: Path, tmp_path: Path) -> None:
    """In Bitnami's image, the directories belong to root, and the group of etcd can write to them."""
    data_dir, wal_dir = tmp_path / "data", tmp_path / "wal"
    (data_dir / "member").mkdir(parents=True)
    (data_dir / "secret").touch(0o600)
    data_dir.chmod(0o775)
    wal_dir.mkdir()
    os.chown(data_dir / "member", 1001, 0)

    dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir, existing="keep", copy_entries=["secret"])

    restored = (data_dir / "member", *(data_dir / "member").rglob("*"), *wal_dir.iterdir())
    assert {(path.stat().st_uid, path.stat().st_gid) for path in restored} == {(1001, 0)}
    assert {path.stat().st_uid for path in (data_dir, data_dir / "secret", wal_dir)} == {0}
    assert data_dir.stat().st_mode & 0o777 == 0o775
