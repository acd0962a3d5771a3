"""The repository from which a snapshot was opened, and what it has beyond that snapshot."""

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.settings import SETTINGS, find_settings, using_settings
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd.models._problems import read_problems
from dcos_etcd.models.problem import Problem


class Origin(NamedTuple):
    """The file or repository from which a snapshot was opened, and the private keys for its other files."""

    path: str
    identities: _core.Identities

    def open_newest(self) -> _core.SnapshotReader:
        """Open the newest data. Its warnings are not issued, because the user has not asked for this data."""
        moment = choose_moment(None, "latest" if _core.is_repository(self.path) else None)
        task = _core.open_snapshot(
            moment.source(self.path),
            at_unix_seconds=moment.at,
            revision=moment.revision,
            keep_history=False,
            salvage=False,
            identities=self.identities,
        )
        return run_raw(task)

    def find_times(
        self, reader: _core.SnapshotReader, revisions: Iterable[int], at: int | None
    ) -> tuple[dict[int, datetime], tuple[Problem, ...]]:
        """Return the times of the revisions that were recorded without delay, and warnings about unreadable files."""
        task = _core.find_times(reader, list(revisions), path=self.path, at=at, identities=self.identities)
        with using_settings(find_settings(self.path) or SETTINGS.get()):
            times, warnings = run_raw(task)
        by_revision = {revision: datetime.fromtimestamp(one / 1000, UTC) for revision, one in times.items()}
        return by_revision, read_problems(warnings)
