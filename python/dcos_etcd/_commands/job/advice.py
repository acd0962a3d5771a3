"""Advice for a job whose backups have filled the disk."""

from collections.abc import Generator
from contextlib import contextmanager
from errno import EDQUOT, ENOSPC

FULL_DISK = (
    "the job deletes old backups only after it has saved a new one, so if they fill this disk, "
    "delete some with 'dcos-etcdctl prune'"
)


@contextmanager
def advising_prune() -> Generator[None]:
    """Add `FULL_DISK` to the error of a full disk."""
    try:
        yield
    except OSError as error:
        if error.errno in (ENOSPC, EDQUOT):
            error.strerror = f"{error.strerror}; {FULL_DISK}"
        raise
