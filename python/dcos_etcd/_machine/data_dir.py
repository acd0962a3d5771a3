"""Reads the data directory of this machine's member, and the processes that use it."""

import os
import time
from contextlib import suppress
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._calls.tasks import run_quietly, run_raw
from dcos_etcd._machine.separate_wal import is_blocked
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import DataDirInspection
from dcos_etcd.models._convert import build_model

WAL_SEGMENT = 64_000_000
"""The bytes that etcd allocates for the next file of its WAL, at its start and at any later time."""

WAL_SPACE = 140 << 20
"""Bytes for the two first segments of a WAL, and for the small files of a member."""


def read_data(data_dir: Path, wal_dir: Path | None = None, *, check_pages: bool = False) -> DataDirInspection:
    task = _core.inspect_member_dir(str(data_dir), wal_dir=_find_wal(wal_dir), check_pages=check_pages)
    return run_quietly(DataDirInspection, task)


def open_stopped(data_dir: Path, wal_dir: Path | None) -> tuple[DataDirInspection, _core.SnapshotReader | None]:
    """Read a data directory with a check of all pages. If it has no defect, also return its keys."""
    data, keys = run_raw(_core.open_stopped(str(data_dir), wal_dir=_find_wal(wal_dir)))
    return build_model(DataDirInspection, data), keys


def _find_wal(wal_dir: Path | None) -> str | None:
    return str(wal_dir) if wal_dir and not is_blocked(wal_dir) else None


def inspect(data_dir: Path, wal_dir: Path | None = None, *, check_pages: bool = False) -> DataDirInspection | None:
    """Read a data directory. Returns `None` if it can't be read, because such data must still be replaceable."""
    try:
        return read_data(data_dir, wal_dir, check_pages=check_pages)
    except OSError:
        return None


def read_client_urls(data: DataDirInspection) -> list[str]:
    """Return the client URLs that the member has published, or none if its database can't be read."""
    try:
        stored = _core.read_stored_members(str(data.data_dir / "member/snap/db"))
    except EtcdError, OSError:
        return []
    return [url for member in stored if member["id"] == data.member_id for url in member["client_urls"]]


def nearest_dir(path: Path) -> Path:
    """Return the directory itself, or its nearest parent that exists."""
    return next(one for one in (path, *path.parents) if one.is_dir())


def is_missing(path: Path) -> bool:
    """Return whether a file is known not to exist."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def find_deleted_database(data_dir: Path | None = None) -> int | None:
    """Return the number of the descriptor under which a process still has a deleted database open.

    Without `data_dir`, any database counts, because a container has its own path for it.
    """
    ending = f"{data_dir.resolve() if data_dir else ''}/member/snap/db (deleted)"
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            for link in (process / "fd").iterdir():
                with suppress(OSError):
                    if str(link.readlink()).endswith(ending):
                        return int(link.name)
    return None


def _read_stat(pid: int) -> list[bytes]:
    """Return the fields after the name of a process."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()


def is_paused(pid: int) -> bool:
    try:
        return _read_stat(pid)[:1] == [b"T"]
    except OSError:
        return False


def read_age(pid: int) -> float | None:
    """Return the seconds for which a process has run."""
    try:
        ticks = int(_read_stat(pid)[19])
    except OSError, ValueError, IndexError:
        return None
    return time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
