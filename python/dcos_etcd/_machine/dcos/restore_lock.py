"""A lock that allows only one restore at a time on a master.

The core locks the data directory. This is not enough on a master, because a restore also writes `initial-nodes` and
`initial-state`, and the data directory may be missing. Without this lock, a second restore could fail after the first
one has ended, and then restore the two files to their state before the first restore.
"""

import fcntl
import os
from pathlib import Path
from typing import Self

from dcos_etcd._base.paths import exists
from dcos_etcd.exceptions import DataDirInUseError


class RestoreLock:
    """A context manager that holds an exclusive `flock` on the state directory of etcd, or on its nearest parent.

    The parent is locked only while the state directory does not exist. The kernel releases the lock of a killed
    process.
    """

    def __init__(self, state_dir: Path) -> None:
        self._state_dir = state_dir
        self._descriptors: list[int] = []

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, *_: object) -> None:
        for descriptor in self._descriptors:
            os.close(descriptor)
        self._descriptors.clear()

    @property
    def holds_state_dir(self) -> bool:
        """True if this object has locked the state directory of etcd, and not only a parent directory."""
        return any(_is_same_file(descriptor, self._state_dir) for descriptor in self._descriptors)

    def acquire(self) -> None:
        """Lock the state directory of etcd if it exists, else its nearest parent.

        Does nothing if this directory is already locked.

        Raises:
            DataDirInUseError: Another restore holds the lock.
        """
        directory = next(path for path in (self._state_dir, *self._state_dir.parents) if exists(path) and path.is_dir())
        if any(_is_same_file(descriptor, directory) for descriptor in self._descriptors):
            return
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise DataDirInUseError(
                f"another restore is running on this master and has locked {directory}; wait until it ends, and "
                "restore again only if it failed; nothing was changed",
                path=str(directory),
            ) from None
        except OSError:
            # On a file system that does not support locks, the restore continues without a lock.
            pass
        self._descriptors.append(descriptor)


def _is_same_file(descriptor: int, path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
