"""Mounts small file systems, for tests that need a full disk or a mount point."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.needs import check_declared
from support.waiting import wait_until


@contextmanager
def mount_tmpfs(directory: Path, size: str, inodes: int | None = None) -> Iterator[Path]:
    """Creates a directory and mounts a tmpfs on it. Skips the test if this is not allowed.

    Args:
        directory: The mount point.
        size: The size in the syntax of mount(8), such as `100m`.
        inodes: The number of files and directories that fit, with the mount point.
    """
    check_declared("root")
    directory.mkdir()
    options = f"size={size}" if inodes is None else f"size={size},nr_inodes={inodes}"
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(directory)], capture_output=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip(f"can't mount a tmpfs here: {mounted.stderr.decode().strip()}")
    try:
        yield directory
    finally:
        unmount(directory)


@contextmanager
def mount_volume(directory: Path) -> Iterator[Path]:
    """Mounts a file system to which every user can write, with a `lost+found` that only root can read."""
    with mount_tmpfs(directory, "1g"):
        (directory / "lost+found").mkdir(mode=0o700)
        (directory / "lost+found" / "#12").write_text("found by fsck")
        yield directory


def unmount(directory: Path) -> None:
    # A process that was just killed may keep a file open for a moment.
    wait_until(lambda: subprocess.run(["umount", str(directory)], capture_output=True, check=False).returncode == 0)
