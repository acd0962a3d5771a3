"""Tests of a restore on a disk that reports errors."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import dcos_etcd
from support.faults.kill_points import TracedCommand

SEGMENT = "0000000000000000-0000000000000000.wal"


def trace_restore(archive: Path, directory: Path) -> TracedCommand:
    """Returns a restore of a member with a separate WAL directory."""
    command: list[str | Path] = [sys.executable, "-m", "dcos_etcd", "restore", archive, "--replace"]
    return TracedCommand(directory, [*command, f"--data-dir={directory / 'data'}", f"--wal-dir={directory / 'wal'}"])


def test_failed_fsync_leaves_no_partial_member_and_a_retry_works(archive: Path, tmp_path: Path) -> None:
    clean = tmp_path / "clean"
    clean.mkdir()
    points = trace_restore(archive, clean).list_points()
    last_renames = [number for number, point in enumerate(points, 1) if point.startswith("rename")][-3:]
    syncs = [number for number, point in enumerate(points, 1) if point.startswith("fsync") and number > last_renames[0]]
    assert len(syncs) >= 3, points

    for number in syncs:
        directory = tmp_path / str(number)
        directory.mkdir()
        restore = trace_restore(archive, directory)

        assert restore.run("--fail-at", str(number))[0]["status"] == 1, points[number - 1]

        assert not (directory / "data").exists(), points[number - 1]
        assert not (directory / "wal" / SEGMENT).exists(), points[number - 1]
        dcos_etcd.restore(archive, data_dir=directory / "data", wal_dir=directory / "wal", existing="keep")
        assert (directory / "wal" / SEGMENT).exists()
        with pytest.warns(dcos_etcd.SnapshotWarning), dcos_etcd.open(directory / "data/member/snap/db") as snapshot:
            assert snapshot["key"].value == b"restored"
