"""Reads the versions of keys back in time, as far as a repository has them.

A snapshot has every version since its last compaction. Then the core opens the data before that, in the same history.
Only that snapshot and the one after it are open at a time.
"""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_time
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import ProgressArgument
from dcos_etcd._calls.tasks import run_quietly, run_raw
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Entry
from dcos_etcd.models._problems import make_problem, read_problems
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd.kubernetes._keys import Keys


@model(kw_only=False)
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


class Spans:
    """The spans of a snapshot and of the older data in its repository, newest first.

    Attributes:
        not_read: After the iteration, why it has ended before the first revision of the cluster, or `None`.
        problems: The older data that can't be read.
    """

    def __init__(
        self,
        snapshot: Keys,
        prefix: bytes,
        is_wanted: Callable[[bytes], bool],
        since: datetime | None,
        progress: ProgressArgument,
    ) -> None:
        self._snapshot, self._prefix, self._is_wanted = snapshot, prefix, is_wanted
        self._since, self._progress = since, progress
        # The end of the older data that was read last.
        self._read_at: datetime | None = None
        self.not_read: str | None = None
        self.problems: list[Problem] = []

    def __iter__(self) -> Iterator[Span]:
        found: tuple[_core.SnapshotReader, int] | None = (self._snapshot._core, self._snapshot.revision)
        while found is not None:
            yield (span := self._read(*found))
            found = self._open_before(found[0], span) if span.first > 1 else None

    def _read(self, reader: _core.SnapshotReader, last: int) -> Span:
        first, origin = max(1, reader.properties()["compact_revision"]), self._snapshot._origin
        task = reader.versions({"prefix": self._prefix, "start": None, "end": None}, revision=last)
        entries = [entry for entry in run_quietly(tuple[Entry, ...], task) if self._is_wanted(entry.key)]
        revisions = {first, *(entry.mod_revision for entry in entries)}
        at = self._snapshot._at if reader is self._snapshot._core else None
        times, problems = origin.find_times(reader, revisions, at) if origin else ({}, ())
        self.problems += problems
        return Span(first, last, entries, times)

    def _open_before(self, reader: _core.SnapshotReader, newer: Span) -> tuple[_core.SnapshotReader, int] | None:
        """Open the newest data before a span, and return it with its last revision. Otherwise set `not_read`."""
        before, origin = f"the changes before revision {newer.first}", self._snapshot._origin
        if origin is None or not _core.is_repository(origin.path):
            self.not_read = f"{before}, which etcd has compacted; an older backup or a repository can have them"
            return None
        if self._since and any(time and time < self._since for time in (self._read_at, newer.times.get(newer.first))):
            self.not_read = f"{before}, which are older than the given time"
            return None
        task = _core.open_earlier(reader, path=origin.path, at=self._snapshot._at, identities=origin.identities)
        try:
            found, seconds, errors = run_raw(task, self._progress)
        except (EtcdError, OSError) as error:
            found, seconds, errors = None, None, [str(error)]
        time = datetime.fromtimestamp(seconds, UTC) if seconds else None
        self.problems += (make_problem("file-skipped", f"older data can't be read: {error}") for error in errors)
        if found is not None:
            self._read_at = time
            self.problems += read_problems(found[0].properties()["problems"])
        elif errors:
            self.not_read = f"{before}, because the older data can't be read"
        elif time:
            self.not_read = (
                f"{before}, because the cluster was restored; {option('at', format_time(time))} reads the old cluster"
            )
        else:
            self.not_read = f"{before}, which etcd has compacted; the repository has no older data"
        return found
