"""Chooses the data that a drill tests, and the repository that stores the result."""

from __future__ import annotations

import errno
import os
import random
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._calls.arguments import convert_snapshot_path, get_local_path, is_directory_path, read_identities
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.tasks import StartableTask, make_model_task
from dcos_etcd._drill.runner import Drill
from dcos_etcd._output.formats import to_json_value
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import BackupList, StoredBackup
from dcos_etcd.models._restorable import find_restorable_part

if TYPE_CHECKING:
    from typing import Literal

    from dcos_etcd._calls.arguments import StrPath

NOT_STORED = "the result was not stored in the repository, so 'list' and 'check' do not show it: {}"


@dataclass(frozen=True)
class Source:
    """The data that a test restore restores: a backup, or the recorded data of one moment.

    Attributes:
        path: A snapshot, or the repository with the recorded changes.
        backup: The name of the tested backup, or `None` if the data of one moment is tested.
        at: The time of this moment.
        revision: The revision of this moment. `None` means the last revision before `at`.
        is_recorded: True if the revision was recorded. Then the test fails if the restore does not find the revision.
    """

    path: StrPath
    backup: str | None = None
    at: datetime | None = None
    revision: int | None = None
    is_recorded: bool = False

    @property
    def name(self) -> str:
        """The name of the backup, or a description of the moment."""
        if self.backup is not None:
            return self.backup
        return f"the data at {to_json_value(self.at)}" if self.revision is None else f"revision {self.revision}"


async def choose(drill: Drill) -> tuple[StrPath | None, Source]:
    """Return the repository in which the result is stored, if there is one, and the data to test."""
    path, at = drill.path, drill.at
    if at == "random" and drill.revision is not None:
        raise InvalidArgumentError("--at random chooses the revision itself: omit --revision, or omit --at")
    moment = choose_moment(None if at == "random" else at, drill.revision)
    revision = moment.revision
    drill.warnings += moment.warnings
    if moment.at == _core.LATEST:
        at = _get_next_second() if is_directory_path(path) else None
    elif at != "random":
        at = None if moment.at is None else datetime.fromtimestamp(moment.at, timezone.utc)
    if is_directory_path(path):
        return path, choose_drill_source(path, await _list_backups(drill, path), at, revision)
    if at == "random":
        raise InvalidArgumentError(f"--at random needs a repository, but {path} is a single file")
    try:
        if revision is None and (found := await find_backup(drill)):
            repository, backup = found
            if not backup.read_error:
                return repository, Source(path, backup.name, at)
            drill.warnings.append(NOT_STORED.format(backup.read_error))
    except OSError as error:  # for example, the user may only read this archive
        drill.warnings.append(NOT_STORED.format(error))
    return None, Source(path, Path(path).name, at, revision)


async def _list_backups(drill: Drill, repository: StrPath) -> BackupList:
    core_task = _core.list_backups_drills_and_changes(convert_snapshot_path(repository))
    return await drill.run_task(make_model_task(BackupList, core_task))


async def find_backup(drill: Drill) -> tuple[str, StoredBackup] | None:
    """Return the repository that lists `drill.path`, and the listed backup. Return `None` for other files."""
    local_path = get_local_path(drill.path)
    directory, _, file_name = os.fspath(local_path.absolute() if local_path else drill.path).rpartition("/")
    if not directory.endswith("/snapshots"):
        return None
    repository = directory.removesuffix("snapshots")
    listed = await _list_backups(drill, repository)
    return next(((repository, backup) for backup in listed.snapshots if backup.path.name == file_name), None)


def choose_drill_source(
    path: StrPath, listed: BackupList, at: datetime | Literal["random"] | None, revision: int | None
) -> Source:
    """Choose the newest complete backup, or the recorded data of a moment."""
    if at == "random":
        if moment := _choose_random_recorded_moment(path, listed):
            return moment
        at = None
    if revision is not None or (at is not None and any(changes.started_at < at for changes in listed.spans)):
        # With a fixed time, all members are restored from the same backup, even if a new backup appears.
        fixed_time = at or _get_next_second()
        # With `at`, a recorded revision can also be missing because it is later than this time.
        is_recorded = at is None and revision is not None and _is_revision_recorded(listed, revision)
        return Source(path, at=fixed_time, revision=revision, is_recorded=is_recorded)
    for backup in reversed(listed.snapshots):
        if backup.problem not in ("from-future", "incomplete") and (at is None or backup.created_at <= at):
            if backup.read_error:
                raise OSError(errno.EIO, f"{backup.name} was not tested, and no result was stored: {backup.read_error}")
            return Source(backup.path, backup.name)
    # The restore raises an exception that explains why there is no backup.
    return Source(path, at=at)


def _get_next_second() -> datetime:
    """Return a time that includes the newest changes, although it is rounded down."""
    return datetime.now(timezone.utc) + timedelta(seconds=1)


def _is_revision_recorded(listed: BackupList, revision: int) -> bool:
    """True if a range contains the revision. Revisions before the oldest backup of a range are not counted."""
    # A backup that can't be read now still shows where its range begins.
    backups = tuple(replace(backup, problem=None) if backup.read_error else backup for backup in listed.snapshots)
    ranges = (find_restorable_part(replace(listed, snapshots=backups), changes) or changes for changes in listed.spans)
    return any(changes.first_revision <= revision <= changes.last_revision for changes in ranges)


def _choose_random_recorded_moment(path: StrPath, listed: BackupList) -> Source | None:
    """Choose a random revision that was recorded after a good backup. Return `None` if there is none."""
    parts = [part for changes in listed.spans if (part := find_restorable_part(listed, changes))]
    if not parts:
        return None
    [part] = random.choices(parts, [part.last_revision + 1 - part.first_revision for part in parts])  # noqa: S311
    revision = random.randint(part.first_revision, part.last_revision)  # noqa: S311
    return Source(path, at=part.ended_at + timedelta(seconds=1), revision=revision, is_recorded=True)


async def find_revision(drill: Drill, source: Source) -> int:
    """Find the last revision before the time of a moment."""
    core_task = _core.find_approximate_revision_at(
        convert_snapshot_path(source.path),
        unix_seconds=choose_moment(source.at, None).at or 0,
        identities=read_identities(drill.identity),
    )
    return await drill.run_task(StartableTask(core_task, int))
