"""Reads a member's database together with its WAL, wherever that is."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import field
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._machine import separate_wal
from dcos_etcd._machine.data_dir import WAL_SPACE, nearest_dir
from dcos_etcd.exceptions import RecoveryError
lazy from dcos_etcd.models import MemberSetup


@model(kw_only=False)
class View:
    """A `path` that can be read as an ordinary data directory, and the real paths for which its parts stand."""

    path: Path
    real_paths: dict[Path, Path] = field(default_factory=dict)

    def translate(self, message: str) -> str:
        """Return a message about the view with the real paths."""
        for path, real in self.real_paths.items():
            message = message.replace(str(path), str(real))
        return message


@contextmanager
def open_view(data_dir: Path, wal_dir: Path | None) -> Iterator[View]:
    """Join a data directory and a separate WAL by links, because the core reads keys only with `member/wal`."""
    if wal_dir is None or wal_dir == data_dir / "member/wal" or separate_wal.is_blocked(wal_dir):
        yield View(data_dir)
        return
    try:
        # The core copies the database into the view, and /tmp is often too small for that.
        temporary = tempfile.TemporaryDirectory(prefix=".view-", dir=data_dir)
    except OSError:
        temporary = tempfile.TemporaryDirectory(prefix="dcos-etcd-view-")
    with temporary as name:
        path = Path(name)
        with separate_wal.pin(path / "member", (-1, -1)) as member:
            os.symlink(data_dir.absolute() / "member/snap", "snap", dir_fd=member)
            os.symlink(wal_dir.absolute(), "wal", dir_fd=member)
        yield View(path, {path / "member/wal": wal_dir, path: data_dir})


def find_unmounted(setup: MemberSetup) -> tuple[Path, str, str] | None:
    """Return a directory of the member whose volume is not mounted, with the device and the mount point."""
    directories = filter(None, (setup.data_dir, setup.wal_dir))
    return next(((path, *volume) for path in directories if (volume := _core.find_unmounted(str(path)))), None)


def check_mounts(setup: MemberSetup) -> None:
    """Raise `RecoveryError` if a later mount would hide the new data, and bring the old data back."""
    if unmounted := find_unmounted(setup):
        path, source, target = unmounted
        raise RecoveryError(
            f"the volume for {path} is not mounted: /etc/fstab mounts {source} at {target}. Stop etcd, keep what it "
            "has written there meanwhile, and mount the volume. If it is gone for good, remove its line"
        )


def check_space(setup: MemberSetup) -> None:
    """Raise `RecoveryError` if a separate WAL can't be kept or replaced. Call it before etcd is stopped."""
    wal_dir = separate_wal.find(setup)
    if wal_dir is None or separate_wal.is_blocked(wal_dir):
        return
    size = separate_wal.measure(setup)
    # A volume that holds a WAL is large enough for the new one.
    directory, needed, purpose = (setup.data_dir, size, "old") if size else (wal_dir, WAL_SPACE, "new")
    space = shutil.disk_usage(nearest_dir(directory))
    if space.total and space.free < needed:
        raise RecoveryError(
            f"{directory} has only {_core.format_size(space.free)} free, and needs {_core.format_size(needed)} for "
            f"the {purpose} WAL; free some space or enlarge the volume"
        )
