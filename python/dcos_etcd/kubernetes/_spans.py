"""Reads the versions of keys back in time, as far as a repository has them.

A snapshot has every version since its last compaction. In a repository, the revision before that one is opened next,
with an older backup and its recorded changes. Only one more snapshot is open at a time.
"""

from __future__ import annotations

import warnings
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from dcos_etcd import _core, reader
from dcos_etcd._base.output.formats import format_time
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd.exceptions import EtcdError, SnapshotWarning
from dcos_etcd.models import BackupList, Entry

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from datetime import datetime

    from dcos_etcd._calls.arguments import ProgressArgument

# The number of backups that may fail, or belong to another cluster, before the search for older data ends.
_MAX_MISSES = 3


@dataclass(frozen=True)
class Span:
    """The versions in a range of revisions, and the versions that were the newest ones at its start.

    Attributes:
        first: The first revision.
        last: The last revision.
        entries: The versions and deletions, oldest first.
        times: The recorded times of these versions and of `first`, as far as they are known.
    """

    first: int
    last: int
    entries: list[Entry]
    times: dict[int, datetime]


class _Candidate(NamedTuple):
    """Older data in a repository. The greatest one is tried first."""

    revision: int
    is_recorded: bool
    time: datetime
    path: str


class Spans:
    """The spans of a snapshot and of the older data in its repository, newest first.

    Attributes:
        not_read: After the iteration, why it has ended before the first revision of the cluster, or `None`.
        warnings: The older data that can't be read.
    """

    def __init__(
        self,
        snapshot: reader.SnapshotAtRevision,
        key_range: dict[str, bytes | None],
        is_wanted: Callable[[bytes], bool],
        since: datetime | None,
        progress: ProgressArgument,
    ) -> None:
        self._snapshot, self._range, self._is_wanted = snapshot, key_range, is_wanted
        self._since, self._progress = since, progress
        self._listing: BackupList | None = None
        # The end of the older data that was read last.
        self._read_at: datetime | None = None
        self.not_read: str | None = None
        self.warnings: list[str] = []

    def __iter__(self) -> Iterator[Span]:
        span: Span | None = self._read(self._snapshot, self._snapshot.revision)
        while span is not None:
            yield span
            span = self._read_before(span) if span.first > 1 else None

    def _read(self, snapshot: reader.SnapshotAtRevision, last: int) -> Span:
        first = max(1, snapshot._core.properties()["compact_revision"])
        found = run_quietly(tuple[Entry, ...], snapshot._core.versions(self._range, revision=last))
        entries = [entry for entry in found if self._is_wanted(entry.key)]
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", SnapshotWarning)
            times = reader.recorded_times(snapshot, {first, *(entry.mod_revision for entry in entries)})
        self.warnings += [str(one.message) for one in caught if one.category is SnapshotWarning]
        return Span(first, last, entries, times)

    def _read_before(self, newer: Span) -> Span | None:
        """Read the newest data before a span. If there is none, set `not_read`."""
        before = f"the changes before revision {newer.first}"
        origin = self._snapshot._origin
        if origin is None or not _core.is_repository(origin.path):
            self.not_read = f"{before}, which etcd has compacted; an older backup or a repository can have them"
            return None
        if self._since and any(time and time < self._since for time in (self._read_at, newer.times.get(newer.first))):
            self.not_read = f"{before}, which are older than the given time"
            return None
        self.not_read = f"{before}, which etcd has compacted; the repository has no older data"
        misses = 0
        for candidate in self._candidates(origin, newer.first):
            try:
                with self._open(origin, candidate) as older:
                    if max(1, older.compact_revision) >= newer.first:
                        continue
                    if _is_same_cluster(self._snapshot, older):
                        self.not_read, self._read_at = None, candidate.time
                        self.warnings += older.warnings
                        return self._read(older, min(older.revision, newer.first - 1))
                if not misses:
                    time = format_time(candidate.time)
                    self.not_read = f"{before}, because the cluster was restored; --at {time} reads the old cluster"
            except (EtcdError, OSError) as error:
                self.warnings.append(f"older data can't be read: {error}")
                self.not_read = f"{before}, because the older data can't be read"
            misses += 1
            if misses == _MAX_MISSES:
                break
        return None

    def _candidates(self, origin: reader.Origin, first: int) -> list[_Candidate]:
        if self._listing is None:
            task = _core.list_repository(origin.path, identities=origin.identities, read_all=False)
            self._listing = run_quietly(BackupList, task)
        at = self._snapshot._at
        recorded = [
            _Candidate(min(one.last_revision, first - 1), True, one.ended_at, origin.path)
            for one in self._listing.restorable
            if one.first_revision < first and (at is None or one.started_at.timestamp() <= at)
        ]
        backups = [one for one in self._listing.snapshots if not one.problem]
        backups = [one for one in backups if at is None or one.created_at.timestamp() <= at]
        # Of the backups that have reached `first`, the oldest one has compacted the least.
        later = [one for one in backups if one.revision >= first][:1]
        stored = [
            _Candidate(min(one.revision, first - 1), False, one.created_at, str(one.path))
            for one in (*later, *(one for one in backups if one.revision < first))
        ]
        return sorted([*recorded, *stored], reverse=True)

    def _open(self, origin: reader.Origin, candidate: _Candidate) -> reader.Snapshot:
        identity: Any = origin.identities
        at, revision = (candidate.time, candidate.revision) if candidate.is_recorded else (None, None)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SnapshotWarning)
            return reader.open(
                candidate.path, at=at, revision=revision, keep_history=True, identity=identity, progress=self._progress
            )


def _is_same_cluster(a: reader.SnapshotAtRevision, b: reader.SnapshotAtRevision) -> bool:
    """Return whether two snapshots share a member. A restore gives new ids to all members."""
    ids_a, ids_b = ({member["id"] for member in one._core.metadata()["members"]} for one in (a, b))
    return ids_a == ids_b or bool(ids_a & ids_b)
