"""Lets only one coordinator act on a member.

An agent holds an `flock` on one file, and touches the file whenever its coordinator sends something. The agent of a
dead or frozen coordinator ends by itself, so another one waits for that, but gives up at once if the file is touched.

The file contains the last coordinator that had the locks of all members. A coordinator that lost a connection may only
go on if no other one has written itself there.
"""

import fcntl
import os
from collections.abc import Callable

from dcos_etcd._base import clock
from dcos_etcd._machine.hosting import locate
from dcos_etcd._machine.journal import STATE_DIR
from dcos_etcd.exceptions import RecoveryError

SILENCE = 20.0
"""Seconds without a byte after which a coordinator or an agent counts as lost."""

_PATH = STATE_DIR / "recovery.lock"
# The last bytes of a dead coordinator can still touch the file.
_TOUCHES_OF_THE_LIVING = 4


class MemberLock:
    """The lock of this machine. It is released when the process ends."""

    def __init__(self, pause: Callable[[], None]) -> None:
        locate(_PATH).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._fd = os.open(locate(_PATH), os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            _acquire(self._fd, fcntl.LOCK_EX, pause)
        except BaseException:
            os.close(self._fd)
            raise

    @property
    def owner(self) -> str:
        return _read_owner(self._fd)

    def claim(self, coordinator: str) -> None:
        text = coordinator.encode(errors="replace")
        os.pwrite(self._fd, text, 0)
        os.ftruncate(self._fd, len(text))
        os.fsync(self._fd)

    def touch(self) -> None:
        os.utime(self._fd)


def wait_until_free(pause: Callable[[], None]) -> None:
    """Wait until no agent holds the lock. Creates no file."""
    try:
        descriptor = os.open(locate(_PATH), os.O_RDONLY | os.O_NOFOLLOW)
    except FileNotFoundError:
        return
    try:
        _acquire(descriptor, fcntl.LOCK_SH, pause)
    finally:
        os.close(descriptor)


def is_held() -> bool:
    """Return whether an agent holds the lock now. Creates no file."""

    def give_up() -> None:
        raise BlockingIOError

    try:
        wait_until_free(give_up)
    except BlockingIOError:
        return True
    return False


def _acquire(descriptor: int, kind: int, pause: Callable[[], None]) -> None:
    deadline = clock.monotonic() + 2 * SILENCE
    touches: set[int] = set()
    while len(touches) <= _TOUCHES_OF_THE_LIVING and clock.monotonic() < deadline:
        try:
            fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        except BlockingIOError:
            touches.add(os.fstat(descriptor).st_mtime_ns)
            pause()
        else:
            return
    raise RecoveryError(
        f"another recovery is running (the last one to act was {_read_owner(descriptor) or 'none'}); wait until it has "
        "ended, or end it"
    )


def _read_owner(descriptor: int) -> str:
    return os.pread(descriptor, 1024, 0).decode(errors="replace")
