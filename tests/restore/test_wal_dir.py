"""Tests of `--wal-dir`: restores with the write-ahead log outside the data directory."""

from __future__ import annotations

import shutil
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import ClusterFactory, NotReadyError
from support.etcd.flags import QUICK_START
from support.faults.kill_points import TracedCommand
from support.faults.move_hooks import FailingHooks, HookError
from support.file_trees import read_tree

UNFINISHED = ".restore-unfinished.wal"
"""Name of the WAL segment until the restore is complete. etcd does not start with it."""
SEGMENT = "0000000000000000-0000000000000000.wal"


def list_names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


def read_value(data_dir: Path) -> bytes | None:
    """Returns the value of `key` in the database of a stopped member, or None without a database."""
    path = data_dir / "member" / "snap" / "db"
    if not path.exists():
        return None
    with pytest.warns(dcos_etcd.SnapshotWarning), dcos_etcd.open(path) as snapshot:
        return snapshot["key"].value


def test_member_starts_with_a_separate_wal_dir(archive: Path, etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    wal_dir = tmp_path / "wal"
    wal_dir.mkdir()  # the WAL directory may exist, for example as a mount point
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, f"--wal-dir={wal_dir}"])
    dcos_etcd.restore(archive, wal_dir=wal_dir, **cluster.members[0].restore_arguments)

    assert list_names(wal_dir) == [SEGMENT]
    cluster.start()
    assert cluster.etcdctl("get", "key", "--print-value-only") == "restored\n"


@pytest.mark.parametrize(
    "spelling", ["{0}/data/member/wal2", "./data/member/wal2", "x/../data/member/wal2", "link/data/member/wal2"]
)
def test_accepts_any_path_to_a_wal_dir_in_the_data_directory(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spelling: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "link").symlink_to(".")

    dcos_etcd.restore(archive, data_dir="data", wal_dir=spelling.format(tmp_path))

    assert list_names(tmp_path / "data" / "member") == ["restored-from.json", "snap", "wal2"]
    assert list_names(tmp_path) == ["data", "link"]


@pytest.mark.parametrize(("release_line", "old"), [("3.4", False), ("3.7", True)], ids=["lost data", "old data"])
def test_etcd_does_not_start_after_a_kill_between_wal_and_database(
    archive: Path, etcd_cluster: ClusterFactory, tmp_path: Path, release_line: str, *, old: bool
) -> None:
    """etcd must not start with the new WAL while the new database is missing."""
    wal_dir = tmp_path / "wal"
    cluster = etcd_cluster(1, release_line, extra_args=[*QUICK_START, f"--wal-dir={wal_dir}"])
    [member] = cluster.members
    if old:
        cluster.start()
        cluster.etcdctl("put", "key", "old")
        cluster.stop()
        wal_dir.rename(tmp_path / "moved")
    options = {"wal_dir": wal_dir, **member.restore_arguments}
    dcos_etcd.restore(archive, **{**options, "data_dir": tmp_path / "other"})
    (wal_dir / SEGMENT).rename(wal_dir / UNFINISHED)

    with pytest.raises(NotReadyError):
        member.start()

    assert list_names(wal_dir) == [UNFINISHED]
    assert not old or read_value(member.data_dir) == b"old"
    # The failed start of etcd may leave an incomplete database.
    dcos_etcd.restore(archive, existing="keep" if old else "discard", accept="other-cluster", **options)
    assert list_names(wal_dir) == [SEGMENT]
    cluster.start()
    assert cluster.etcdctl("get", "key", "--print-value-only") == "restored\n"


@pytest.mark.parametrize("existing", [False, True], ids=["absent", "empty"])
@pytest.mark.parametrize("moment", ["before", "after"])
def test_failing_move_hook_leaves_no_usable_wal(archive: Path, tmp_path: Path, moment: str, *, existing: bool) -> None:
    wal_dir, data_dir = tmp_path / "wal", tmp_path / "data"
    if existing:
        wal_dir.mkdir()

    with pytest.raises(HookError):
        dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir, move_hooks=FailingHooks(moment))

    assert not data_dir.exists()
    if moment == "after":
        assert list_names(wal_dir) == [UNFINISHED]
    else:
        assert (wal_dir.exists(), list(tmp_path.glob("wal/*"))) == (existing, [])
    dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir)
    assert list_names(wal_dir) == [SEGMENT]


def test_keeps_the_wal_of_a_member_that_ran(archive: Path, etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    wal_dir = tmp_path / "wal"
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, f"--wal-dir={wal_dir}"])
    [member] = cluster.members
    dcos_etcd.restore(archive, wal_dir=wal_dir, **member.restore_arguments)
    cluster.start()
    cluster.etcdctl("put", "key", "precious")
    cluster.stop()
    (wal_dir / UNFINISHED).touch()
    member.data_dir.rename(tmp_path / "moved")
    before = read_tree(wal_dir)

    for dry_run in (True, False):
        with pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError, match="wal-dir"):
            dcos_etcd.restore(archive, wal_dir=wal_dir, dry_run=dry_run, **member.restore_arguments)

    assert read_tree(wal_dir) == before
    assert not member.data_dir.exists()


def test_asks_for_replace_after_a_kill_before_the_last_rename(archive: Path, tmp_path: Path) -> None:
    """The restore was killed after the data directory was renamed, and before the WAL segment was renamed."""
    wal_dir, data_dir = tmp_path / "wal", tmp_path / "data"
    options: dict[str, Any] = {"data_dir": data_dir, "wal_dir": wal_dir}
    dcos_etcd.restore(archive, **options)
    (wal_dir / SEGMENT).rename(wal_dir / UNFINISHED)
    before = [read_tree(data_dir), read_tree(wal_dir)]

    for dry_run in (True, False):
        with pytest.raises(
            dcos_etcd.RestoreDestinationNotEmptyError, match=r"incomplete WAL in .*wal.* existing=.keep"
        ) as caught:
            dcos_etcd.restore(archive, dry_run=dry_run, **options)
        assert str(caught.value).startswith(f'data-dir "{data_dir}" is not an empty directory')
    damaged = tmp_path / "damaged.tar.gz"
    damaged.write_bytes(archive.read_bytes()[:1000])
    with pytest.raises(dcos_etcd.CorruptSnapshotError):
        dcos_etcd.restore(damaged, existing="keep", **options)
    assert [read_tree(data_dir), read_tree(wal_dir)] == before

    dcos_etcd.restore(archive, existing="keep", **options)
    assert (list_names(data_dir), list_names(wal_dir)) == (["member"], [SEGMENT])


@pytest.mark.parametrize("existing", [False, True], ids=["absent", "empty"])
def test_repeated_restore_leaves_no_hidden_directory(archive: Path, tmp_path: Path, *, existing: bool) -> None:
    wal_dir, data_dir = tmp_path / "wal", tmp_path / "data"
    flags = [f"--data-dir={data_dir}", f"--wal-dir={wal_dir}", "--discard-old"]
    command = TracedCommand(tmp_path, [sys.executable, "-m", "dcos_etcd", "restore", archive, *flags])

    def reset() -> None:
        for directory in (wal_dir, data_dir):
            shutil.rmtree(directory, ignore_errors=True)
            if existing:
                directory.mkdir()

    reset()
    for points in command.kill_at_chosen_points():
        # The restore is refused if the killed one was complete.
        with suppress(dcos_etcd.RestoreDestinationNotEmptyError):
            dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir, existing="discard")

        names = [list_names(directory) for directory in (tmp_path, data_dir, wal_dir)]
        assert names == [["data", "wal"], ["member"], [SEGMENT]], points[-1:]
        reset()
