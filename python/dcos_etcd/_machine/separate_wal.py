"""Lets a WAL in a separate `wal-dir` take part in the exchange of `member`.

Two file systems can't change in one step. So `pack` copies the WAL to `member/wal` and blocks the `wal-dir`, `member`
is exchanged as usual, and `unpack` does the reverse. Kept and staged data are thus ordinary data directories.

| the `wal-dir` | the member's WAL is in | etcd |
|---|---|---|
| has no `BLOCKER` | the `wal-dir` | starts |
| has the `BLOCKER` | `member/wal` | fails |

Each function writes only to the place that does not count, and syncs it before it changes the row. So it can be
repeated after a crash. The directories belong to etcd's user, and the rules of `pinned_dir.rs` apply.
"""

import errno
import fcntl
import itertools
import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO
lazy import shutil

from dcos_etcd._base.paths import exists
from dcos_etcd.exceptions import RecoveryError
lazy from dcos_etcd.models import MemberSetup

BLOCKER = "ffffffffffffffff-ffffffffffffffff.wal"
"""A directory that etcd takes for its newest segment, and can't open. Next to segments, etcd skips an invalid name."""

_PARTIAL = "wal.partial"
_PREALLOCATED = ("0.tmp", "1.tmp")
_MAX_LINKS = 40


def find(setup: MemberSetup) -> Path | None:
    """Return the `wal-dir`, unless it is only a name for `member/wal`."""
    if setup.wal_dir is None or setup.wal_dir == setup.data_dir / "member/wal":
        return None
    return None if setup.wal_dir.resolve() == setup.data_dir.resolve() / "member/wal" else setup.wal_dir


def is_blocked(wal_dir: Path | None) -> bool:
    return wal_dir is not None and os.path.lexists(wal_dir / BLOCKER)


def measure(setup: MemberSetup) -> int:
    """Return the bytes that `pack` would copy."""
    wal_dir, size = find(setup), 0
    if wal_dir is not None and not is_blocked(wal_dir):
        for path in wal_dir.glob("*.wal"):
            with suppress(FileNotFoundError):  # a running etcd deletes old segments
                size += path.lstat().st_size
    return size


def pack(setup: MemberSetup) -> None:
    """Copy the WAL of a stopped etcd to `member/wal`, and block the `wal-dir`. A lone WAL gets a `member` for this."""
    wal_dir = find(setup)
    if wal_dir is None or is_blocked(wal_dir):
        return
    with _explain(wal_dir, setup.data_dir / "member/wal"), ExitStack() as stack:
        outer = stack.enter_context(pin(wal_dir, setup.owner))
        segments = _open_segments(outer, stack)
        if segments or exists(setup.data_dir / "member"):
            member = stack.enter_context(pin(setup.data_dir / "member", setup.owner))
            _delete_partial(member)
            stack.callback(_delete_partial, member)
            _copy(segments, stack.enter_context(pin(Path(_PARTIAL), setup.owner, member)))
            _keep_unused(member)
            os.rename(_PARTIAL, "wal", src_dir_fd=member, dst_dir_fd=member)
            os.fsync(member)
        os.mkdir(BLOCKER, 0o700, dir_fd=outer)
        os.fsync(outer)


def unpack(setup: MemberSetup) -> None:
    """Give a blocked `wal-dir` the WAL of the `member` in place, or none if there is none. etcd can then start."""
    wal_dir = find(setup)
    if wal_dir is None or not is_blocked(wal_dir):
        return
    with _explain(setup.data_dir / "member/wal", wal_dir), ExitStack() as stack:
        outer, member, segments = stack.enter_context(pin(wal_dir)), None, {}
        if exists(setup.data_dir / "member/wal"):
            member = stack.enter_context(pin(setup.data_dir / "member"))
            segments = _open_segments(stack.enter_context(pin(Path("wal"), parent=member)), stack)
        _clear(outer)
        _share(outer, setup.owner)
        _copy(segments, outer)
        os.rmdir(BLOCKER, dir_fd=outer)
        os.fsync(outer)
        if member is not None:
            os.rename("wal", _PARTIAL, src_dir_fd=member, dst_dir_fd=member)
            _delete_partial(member)


@contextmanager
def pin(path: Path, owner: tuple[int, int] | None = None, parent: int | None = None) -> Iterator[int]:
    """Open a directory, and follow only the links of root and of this user. With `owner`, create it if necessary."""
    names, links = list(path.parts), 0
    with ExitStack() as stack:

        def enter(name: str, flags: int, directory: int | None) -> int:
            opened = os.open(name, flags | os.O_NOFOLLOW, dir_fd=directory)
            stack.callback(os.close, opened)
            return opened

        while names:
            name = names.pop(0)
            try:
                entry = enter(name, os.O_PATH, parent)
            except FileNotFoundError:
                if owner is None:
                    raise
                os.mkdir(name, 0o700, dir_fd=parent)
                entry = enter(name, os.O_DIRECTORY, parent)
                os.fchown(entry, *owner)
                os.fsync(enter(".", os.O_DIRECTORY, parent))
            found = os.fstat(entry)
            if not stat.S_ISLNK(found.st_mode):
                parent = entry
            elif found.st_uid in (0, os.geteuid()) and (links := links + 1) <= _MAX_LINKS:
                names[:0] = Path(os.readlink("", dir_fd=entry)).parts
            else:
                raise PermissionError(errno.EACCES, "a link of another user, or a loop of links", name)
        yield enter(".", os.O_DIRECTORY, parent)


@contextmanager
def _explain(source: Path, target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        cause = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        raise RecoveryError(
            f"the WAL can't be copied from {source} to {target} ({cause}); check both volumes and their free space"
        ) from None


def _list_segments(directory: int) -> list[str]:
    return sorted(name for name in os.listdir(directory) if name.endswith(".wal") and name != BLOCKER)


def _open_segments(directory: int, stack: ExitStack) -> dict[str, IO[bytes]]:
    """Open and lock the segments. Otherwise an etcd that starts now could add writes which the copy lacks."""
    segments: dict[str, IO[bytes]] = {}
    for name in _list_segments(directory):
        opened = os.open(name, os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory)
        segments[name] = stack.enter_context(os.fdopen(opened, "rb"))
        if not stat.S_ISREG(os.fstat(opened).st_mode):
            raise OSError(errno.EINVAL, "not a regular file", name)
        try:
            fcntl.lockf(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RecoveryError(f"an etcd still uses {name} in the wal-dir; stop it") from None
    return segments


def _copy(segments: dict[str, IO[bytes]], directory: int) -> None:
    for name, source in segments.items():
        found = os.fstat(source.fileno())
        created = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)
        with os.fdopen(created, "wb") as target:
            shutil.copyfileobj(source, target)
            target.flush()
            os.fchown(created, found.st_uid, found.st_gid)
            os.fchmod(created, found.st_mode & 0o666)
            os.fsync(created)
    os.fsync(directory)


def _clear(directory: int) -> None:
    for name in (*_list_segments(directory), *_PREALLOCATED):
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=directory)


def _delete_partial(member: int) -> None:
    with suppress(FileNotFoundError), pin(Path(_PARTIAL), parent=member) as partial:
        _clear(partial)
        os.rmdir(_PARTIAL, dir_fd=member)


def _keep_unused(member: int) -> None:
    """Rename a `member/wal` that etcd does not use. If `wal-dir` was set by mistake, it is the only real WAL."""
    names = os.listdir(member)
    if "wal" in names:
        free = next(name for number in itertools.count(1) if (name := f"wal.unused-{number}") not in names)
        os.rename("wal", free, src_dir_fd=member, dst_dir_fd=member)


def _share(directory: int, owner: tuple[int, int]) -> None:
    """Give etcd a directory of root that it can't write, such as the mount point of a new volume."""
    found = os.fstat(directory)
    write_bit = stat.S_IWGRP if found.st_gid == owner[1] else stat.S_IWOTH
    if found.st_uid == 0 and owner[0] != 0 and not found.st_mode & write_bit:
        os.fchown(directory, *owner)
