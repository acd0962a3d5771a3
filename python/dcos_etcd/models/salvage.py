"""The report of a salvage."""

from typing import Literal

from dcos_etcd._base.model import model


@model
class Salvage:
    """How the data of a corrupt member was saved, and what it lacks.

    Attributes:
        way: The database to which the WAL was added. `last-commit` and `earlier-commit`: a commit of the member's own.
            `backup`: the named backup. `wal`: an empty one. `scan`: the entries on all pages.
        is_exact: True if the result has all data that the member had, and the WAL or a backup proves all of it. Other
            members may have had more.
        revision: The revision of the result.
        wal_writes: The number of writes that were taken from the WAL.
        missing_revisions: The first and the last revision of each range whose changes are missing, or may be.
        uncertain_keys: The first 1,000 keys that may have been deleted, or be of another timeline. Bytes outside of
            ASCII are escaped.
        uncertain_count: The number of such keys.
        doubts: The other reasons why the result is not exact.
        is_complete: True if no check has found a loss. The values may still be unchecked.
        suspect_keys: The first 1,000 keys whose last write in the WAL has another result. They are missing, corrupt or
            out of date, unless etcd has rejected this write or its condition was false. They are escaped likewise.
        suspect_count: The number of such keys.
        unchecked_keys: The first 1,000 keys whose value is neither in the WAL nor in the backup, escaped likewise.
        unchecked_count: The number of such keys.
    """

    way: Literal["last-commit", "earlier-commit", "backup", "wal", "scan"]
    is_exact: bool
    revision: int
    wal_writes: int
    missing_revisions: tuple[tuple[int, int], ...]
    uncertain_keys: tuple[str, ...]
    uncertain_count: int
    doubts: tuple[str, ...]
    is_complete: bool = False
    suspect_keys: tuple[str, ...] = ()
    suspect_count: int = 0
    unchecked_keys: tuple[str, ...] = ()
    unchecked_count: int = 0

    @property
    def ok(self) -> bool:
        """The same as `is_exact`."""
        return self.is_exact

    def __bool__(self) -> bool:
        return self.ok
