"""Tests that killed or interrupted calls, and full disks, leave no partial files."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._base.notes import get_notes
from dcos_etcd.testing import Cluster
from support.command_line import cluster_flags
from support.faults.kill_points import TracedCommand
from support.faults.small_disk import mount_tmpfs
from support.needs import needs


@pytest.fixture(scope="module")
def large_archive(member: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("archive") / "etcd.tar.zst"
    dcos_etcd.backup(path, **member.access)
    return path


def trace_command(directory: Path, *arguments: str | Path) -> TracedCommand:
    return TracedCommand(directory, [sys.executable, "-m", "dcos_etcd", *arguments])


def trace_backup(cluster: Cluster, directory: Path, *arguments: str | Path) -> TracedCommand:
    return trace_command(directory, "backup", *arguments, *cluster_flags(cluster.access))


def test_killed_backup_leaves_no_partial_file(etcd_state: Cluster, tmp_path: Path) -> None:
    target = tmp_path / "etcd.tar.gz"
    backup = trace_backup(etcd_state, tmp_path, target)
    for done in backup.kill_at_chosen_points():
        if any(point.startswith("linkat ") for point in done):
            dcos_etcd.verify(target)
            target.unlink()
        assert list(tmp_path.iterdir()) == []


def test_killed_backup_to_a_repository_is_complete_or_not_listed(etcd_state: Cluster, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(tmp_path)
    backup = trace_backup(etcd_state, tmp_path, repository.path)
    for _ in backup.kill_at_chosen_points():
        listed = {backup.path for backup in repository.list().snapshots}
        for path in listed:
            dcos_etcd.verify(path)

        new = repository.backup(**etcd_state.access)

        assert {backup.path for backup in repository.list().snapshots} == {*listed, new.path}
        shutil.rmtree(tmp_path / "snapshots")


@pytest.mark.parametrize("separate_wal", [False, True], ids=["one directory", "separate WAL directory"])
def test_killed_restore_leaves_a_complete_member_or_none(archive: Path, tmp_path: Path, *, separate_wal: bool) -> None:
    """With a separate WAL directory, the data directory exists before the restore, and is empty."""
    parent = tmp_path / "parent"
    data_dir, wal_dir = parent / "data" / "m.etcd", parent / "wal" / "m"
    if separate_wal:
        data_dir.mkdir(parents=True)
    flags = [f"--data-dir={data_dir}", *([f"--wal-dir={wal_dir}"] if separate_wal else [])]
    for _ in trace_command(tmp_path, "restore", archive, *flags).kill_at_chosen_points():
        if (data_dir / "member").exists():
            assert is_complete(data_dir, wal_dir if separate_wal else data_dir / "member" / "wal")
            shutil.rmtree(parent)

        dcos_etcd.restore(archive, data_dir=data_dir, wal_dir=wal_dir if separate_wal else None)

        assert [path.name for path in data_dir.parent.iterdir()] == ["m.etcd"]
        assert [path.name for path in data_dir.iterdir()] == ["member"]
        shutil.rmtree(parent)
        if separate_wal:
            data_dir.mkdir(parents=True)


def test_killed_restore_with_replace_keeps_the_old_data(archive: Path, tmp_path: Path) -> None:
    """The data directory always contains the old or the new member, and the next restore keeps both."""
    data_dir = tmp_path / "m.etcd"

    def make_old_member() -> None:
        (data_dir / "member" / "snap").mkdir(parents=True)
        (data_dir / "member" / "snap" / "precious").touch()
        (data_dir / "member" / "wal").mkdir()
        (data_dir / "member" / "wal" / "0.wal").touch()

    make_old_member()
    for _ in trace_command(tmp_path, "restore", archive, f"--data-dir={data_dir}", "--replace").kill_at_chosen_points():
        assert (data_dir / "member" / "snap" / "precious").exists() or is_complete(
            data_dir, data_dir / "member" / "wal"
        )

        dcos_etcd.restore(archive, data_dir=data_dir, existing="keep")

        assert is_complete(data_dir, data_dir / "member" / "wal")
        kept = [path for path in tmp_path.iterdir() if path != data_dir]
        assert all(path.name.startswith("m.etcd.old-") for path in kept)
        assert len([path for path in kept if (path / "member" / "snap" / "precious").exists()]) == 1
        for path in (data_dir, *kept):
            shutil.rmtree(path)
        make_old_member()


def is_complete(data_dir: Path, wal_dir: Path) -> bool:
    """Returns whether a data directory has a valid database, a WAL and a raft snapshot."""
    dcos_etcd.verify(data_dir / "member" / "snap" / "db", skip_hash_check=True)
    return bool(list(wal_dir.glob("*.wal"))) and bool(list((data_dir / "member" / "snap").glob("*.snap")))


def test_ctrl_c_stops_a_backup(member: Cluster, tmp_path: Path) -> None:
    """With 1 byte per second, the second message would be read after nine hours."""
    report, errors = trace_backup(member, tmp_path, tmp_path / "etcd.tar.gz", "--max-rate=1").run("--interrupt-at", "1")

    assert (report["status"], errors) == (130, "dcos-etcdctl: error: interrupted\n")
    assert list(tmp_path.iterdir()) == []


def test_ctrl_c_stops_a_restore_or_comes_too_late(archive: Path, tmp_path: Path) -> None:
    data_dir = tmp_path / "m.etcd"

    report, _ = trace_command(tmp_path, "restore", archive, f"--data-dir={data_dir}").run("--interrupt-at", "2")

    if data_dir.exists():
        assert is_complete(data_dir, data_dir / "member" / "wal")
    else:
        assert (report["status"], list(tmp_path.iterdir())) == (130, [])


@pytest.mark.parametrize(
    ("how", "status", "word"), [("--interrupt-at", 130, "interrupted"), ("--terminate-at", 143, "terminated")]
)
def test_late_signal_reports_a_complete_archive(
    etcd_state: Cluster, tmp_path: Path, how: str, status: int, word: str
) -> None:
    """The signal comes while the archive gets its name."""
    path = tmp_path / "etcd.tar.gz"

    report, errors = trace_backup(etcd_state, tmp_path, path).run(how, "linkat")

    assert report["status"] == status
    assert errors.splitlines()[-1] == f"dcos-etcdctl: error: {word}; the archive {path} is complete"
    assert list(tmp_path.iterdir()) == [path]
    dcos_etcd.verify(path)


def test_late_signal_reports_a_complete_data_directory(archive: Path, tmp_path: Path) -> None:
    """The signal comes while the old and the new directory are exchanged."""
    data_dir = tmp_path / "m.etcd"
    (data_dir / "member" / "wal").mkdir(parents=True)
    flags = [f"--data-dir={data_dir}", "--discard-old"]

    report, errors = trace_command(tmp_path, "restore", archive, *flags).run("--interrupt-at", "exchange")

    assert report["status"] == 130
    complete = f"the restore is complete: the new data directory is {data_dir}"
    assert errors.splitlines()[-1] == f"dcos-etcdctl: error: interrupted; {complete}"
    assert is_complete(data_dir, data_dir / "member" / "wal")


def test_exception_of_a_progress_callback_leaves_no_files(member: Cluster, large_archive: Path, tmp_path: Path) -> None:
    class CallbackError(Exception):
        pass

    def raise_error(progress: dcos_etcd.Progress) -> None:
        if progress.done > 1_000_000:
            raise CallbackError

    with pytest.raises(CallbackError) as caught:
        dcos_etcd.backup(tmp_path / "etcd.tar.gz", **member.access, progress=raise_error)
    assert get_notes(caught.value) == ()
    with pytest.raises(CallbackError):
        dcos_etcd.restore(large_archive, data_dir=tmp_path / "m.etcd", progress=raise_error)
    assert [] == list(tmp_path.iterdir())


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A temporary file system of 12 MB."""
    with mount_tmpfs(tmp_path / "small", "12m") as mount:
        yield mount


class TestDiskFull:
    """Tests with a full disk. The error is an OSError with errno ENOSPC."""

    @needs("root")
    def test_disk_full_during_a_backup(self, member: Cluster, small_disk: Path) -> None:
        with pytest.raises(OSError, match="No space left") as caught:
            dcos_etcd.backup(small_disk / "etcd.tar.zst", **member.access)

        assert caught.value.errno == 28
        assert str(small_disk) in str(caught.value.filename)
        assert [] == list(small_disk.iterdir())

    @needs("root")
    def test_disk_full_during_a_restore(self, large_archive: Path, small_disk: Path) -> None:
        """A file of another program fills the disk after the restore has checked the free space."""
        subprocess.run(["mount", "-o", "remount,size=250m", str(small_disk)], check=True)
        filled = False

        def fill_disk(_progress: dcos_etcd.Progress) -> None:
            nonlocal filled
            if not filled:
                filled = True
                # dd writes zeros until the disk is full, and then fails.
                subprocess.run(["dd", "if=/dev/zero", f"of={small_disk / 'filler'}", "bs=1M"], check=False)

        with pytest.raises(OSError, match="No space left") as caught:
            dcos_etcd.restore(large_archive, data_dir=small_disk / "m.etcd", progress=fill_disk)

        assert caught.value.errno == 28
        assert [small_disk / "filler"] == list(small_disk.iterdir())

    @needs("root")
    def test_verify_works_on_a_full_disk(self, large_archive: Path, small_disk: Path) -> None:
        """`verify` finds the truncated archive although there is no space for a temporary file next to it."""
        copy = small_disk / "etcd.tar.zst"
        with copy.open("wb") as out:
            out.write(large_archive.read_bytes()[: 10 << 20])

        with pytest.raises(dcos_etcd.SnapshotError):
            dcos_etcd.verify(copy)
