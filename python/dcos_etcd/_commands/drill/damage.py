"""Marks a corrupt backup without a drill, as `verify` does."""

from dcos_etcd import _core
from dcos_etcd._calls.arguments import StrPath, core_path
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd.exceptions import EtcdError, SnapshotError


def shows_damage(error: Exception) -> bool:
    """Return whether an error of reading a snapshot proves that it is corrupt."""
    return isinstance(error, EtcdError) and error._is_damage


def mark_bad(error: SnapshotError) -> str | None:
    """Mark the file if it is a backup in a repository, and the error proves that it is corrupt.

    Return a warning if the mark can't be stored.
    """
    try:
        if shows_damage(error) and run_raw(_core.find_backup(core_path(error.path))):
            mark_damaged(error.path, error.message)
    except (EtcdError, OSError) as reason:
        return f"{error.path} was not marked as bad: {reason}"
    return None


def mark_damaged(archive: StrPath, failure: str) -> None:
    """Store a failed test restore for a corrupt archive.

    Raises:
        InvalidArgumentError: The archive is not a complete backup in a repository.
    """
    run_raw(_core.mark_corrupt(core_path(archive), failure))
