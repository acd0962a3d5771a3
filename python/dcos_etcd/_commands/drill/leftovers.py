"""Creates the private directory of a drill, and deletes those that killed drills have left."""

import errno
import os
import shutil
import tempfile
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path

from dcos_etcd._base import clock
from dcos_etcd.exceptions import NoDiskSpaceError

DIRECTORY_PREFIX = "dcos-etcd-drill-"
MORE_SPACE = "set TMPDIR to a directory on a private disk with more free space"


_MAX_TEST_SECONDS = 24 * 3600
"""The age in seconds after which the directory of a test restore counts as left over from a killed test."""


def _temp_dir() -> Path:
    """`tempfile` would replace an unusable directory by another one, even by the working directory with the backups."""
    return Path(os.environ.get("TMPDIR") or "/tmp").absolute()  # noqa: S108


@contextmanager
def private_directory() -> Generator[str]:
    """Create a directory in `$TMPDIR` that only this user can enter, and delete it after the `with` block."""
    try:
        temporary = tempfile.TemporaryDirectory(prefix=DIRECTORY_PREFIX, dir=_temp_dir())
    except OSError as error:
        error.add_note("set TMPDIR to a writable directory on a private disk")
        raise
    with temporary as directory:
        try:
            yield directory
        except NoDiskSpaceError as error:
            error.message += f". A drill restores into {_temp_dir()}: {MORE_SPACE}"
            raise
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                error.add_note(f"a drill restores into {_temp_dir()}: {MORE_SPACE}")
            raise


def delete_leftovers() -> None:
    """Delete the directories that killed test restores have left. They are large, and their keys are not encrypted."""
    for directory in _temp_dir().glob(f"{DIRECTORY_PREFIX}*"):
        with suppress(OSError):
            found = directory.lstat()
            if found.st_uid == os.getuid() and clock.unix_time() - found.st_mtime > _MAX_TEST_SECONDS:
                shutil.rmtree(directory)
