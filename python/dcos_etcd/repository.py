"""Repositories: one directory or bucket with all backups of a cluster.

>>> import dcos_etcd
>>> repository = dcos_etcd.Repository("s3://backups/etcd")
>>> repository.backup(endpoints="http://10.0.0.1:2379")  # doctest: +SKIP
>>> repository.list().snapshots[-1].revision  # doctest: +SKIP
1042
"""

from __future__ import annotations

import inspect
from datetime import datetime, timedelta, timezone
from functools import wraps
from typing import TYPE_CHECKING, Final, TypeVar

from dcos_etcd import _core, api, reader
from dcos_etcd._calls.arguments import (
    COMMAND_TIMEOUT,
    DEFAULT_ENDPOINTS,
    DIAL_TIMEOUT,
    STALL_TIMEOUT,
    ClusterAccess,
    check_integer,
    convert_snapshot_path,
    convert_timeout_to_seconds,
    convert_to_string_list,
)
from dcos_etcd._calls.tasks import StartableTask, get_task_creator, make_blocking, make_model_task
from dcos_etcd._output.formats import format_age
from dcos_etcd._paths import clean_repository_path
from dcos_etcd.drilling import drill_backup_and_store_result
from dcos_etcd.models import BackupList, PruneReport, RepositoryAlarm, RepositoryCheck
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._restorable import find_end_of_last_range, list_failed_revision_drills

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from contextlib import AbstractContextManager
    from typing import Concatenate, ParamSpec

    from dcos_etcd._calls.arguments import ProgressArgument, StrPath
    from dcos_etcd.models import StoredBackup, Tls

    P = ParamSpec("P")

__all__ = ["Repository"]

R = TypeVar("R")

_MESSAGES_BY_PROBLEM = {
    "from-future": (
        "{name} is from the future: correct the clock of the machine that backs up, or of this one, or delete this "
        "backup if its time is wrong"
    ),
    "not-restorable": "{name} can't be restored: {failure}",
    "incomplete": "the archive or the manifest of {name} is incomplete: copy both again, or delete this backup",
    "unreadable": "{name} can't be read: {failure}",
}

_MAX_RECORDING_DELAY = timedelta(minutes=10)
"""The time after which a change must be recorded. It is long, because the clocks of the machines can differ."""

_MAX_FIRST_BACKUP_TIME = timedelta(minutes=10)
"""The time after which the first backup of a new history must be complete."""

_MAX_TIME_WITHOUT_BACKUP = timedelta(days=1)
"""The time for which recorded changes count instead of a new backup. They contain no users and roles."""

_MAX_AGE_SECONDS = 10**12
"""An age that no backup reaches. Longer limits mean the same, but do not fit into a `timedelta`."""

_RECORDING_STATUS_FILE = "changes/recording-status.json"
"""The file in a repository that a recorder replaces every minute."""


class RepositoryPath:
    """The path or URL of a repository. The base class of `dcos_etcd.Repository` and `dcos_etcd.aio.Repository`."""

    __slots__ = ("path",)

    def __init__(self, path: StrPath) -> None:
        """Use the repository in a directory or at a URL such as `s3://bucket/etcd`. Nothing is read or created."""
        self.path: Final = clean_repository_path(path)
        """The path or URL, with a slash at the end. All functions that back up or read snapshots accept it."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.path!r})"


def make_repository_method(
    function: Callable[Concatenate[str, P], R], documentation: str | None = None
) -> Callable[Concatenate[RepositoryPath, P], R]:
    """Turn a function whose first argument is a path into a method that passes the path of its repository.

    The method has the documentation of the function, unless `documentation` replaces it.
    """

    @wraps(function)
    def call_with_path(repository: RepositoryPath, /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        return function(repository.path, *args, **kwargs)

    call_with_path.__doc__ = documentation or function.__doc__
    return call_with_path


@make_blocking
def list_backups(path: StrPath) -> StartableTask[BackupList]:
    """List all complete backups. Interrupted backups and unknown files are ignored."""
    return make_model_task(BackupList, _core.list_backups_drills_and_changes(convert_snapshot_path(path)))


@make_blocking
def check_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath, *, max_age: float | timedelta | None = None, max_drill_age: float | timedelta | None = None
) -> StartableTask[RepositoryCheck]:
    """Check the age of the backups, the results of test restores, and whether changes are still recorded.

    The data in the backups is not read. `RepositoryCheck.not_checked` names what the result does not cover.

    Args:
        max_age: The maximum age of the newest saved data, in seconds or as `timedelta`. This data is the newest good
            backup, with the changes that were recorded after it without a gap. `None` means no limit.
        max_drill_age: The maximum age of the last successful test restore. `None` means no limit.
    """
    max_ages = [
        None if age is None else timedelta(seconds=min(convert_timeout_to_seconds(name, age), _MAX_AGE_SECONDS))
        for name, age in (("max_age", max_age), ("max_drill_age", max_drill_age))
    ]

    def check_listed_backups(core_result: object) -> RepositoryCheck:
        listed, now = build_model(BackupList, core_result), datetime.now(timezone.utc)
        return _build_repository_check(listed, now, *max_ages, recording_status_file=f"{path}{_RECORDING_STATUS_FILE}")

    return StartableTask(_core.list_backups_drills_and_changes(convert_snapshot_path(path)), check_listed_backups)


def _find_alarms_about_unrestorable_revisions(listed: BackupList) -> list[RepositoryAlarm]:
    """Return an alarm for each revision whose last test restore has failed, if its changes were not deleted."""
    return [
        RepositoryAlarm(
            id="changes-not-restorable",
            message=f"revision {drill.revision} can't be restored from the recorded changes: {drill.failure}",
        )
        for drill in list_failed_revision_drills(listed)
    ]


def _find_alarms_about_changes_without_backup(
    listed: BackupList, newest: StoredBackup | None, now: datetime
) -> list[RepositoryAlarm]:
    """Return an alarm if the newest changes can't be added to a backup, and the newest backup does not contain them."""
    if newest is None or not listed.spans:
        return []
    last = listed.spans[-1]
    is_backup_expected = last.start_reason != "files-deleted" and now - last.started_at <= _MAX_FIRST_BACKUP_TIME
    if last.backup_names or newest.created_at > last.ended_at or is_backup_expected:
        return []
    message = (
        f"the recorded revisions {last.first_revision} to {last.last_revision} can't be restored, because their backup "
        "or earlier changes are missing: run 'dcos-etcdctl backup REPO/'"
    )
    return [RepositoryAlarm(id="changes-without-backup", message=message)]


def _find_time_of_newest_saved_data(listed: BackupList, backup: StoredBackup) -> datetime:
    """Return the time of a backup, or the time until which all changes after it are recorded."""
    last_range = listed.spans[-1] if listed.spans else None
    if last_range and backup.name in last_range.backup_names:
        saved_until = find_end_of_last_range(listed)
    elif last_range and last_range.ended_at > backup.created_at:
        saved_until = backup.created_at
    else:
        # No change was recorded after the backup. So the cluster was idle from the backup to `changes_saved_until`.
        saved_until = listed.changes_saved_until or backup.created_at
    return min(max(backup.created_at, saved_until), backup.created_at + _MAX_TIME_WITHOUT_BACKUP)


def _list_unchecked_properties(
    listed: BackupList, newest: StoredBackup | None, max_age: timedelta | None, max_drill_age: timedelta | None
) -> tuple[str, ...]:
    """Return the value of `RepositoryCheck.not_checked`."""
    tested = {drill.backup for drill in listed.drills if not drill.failure}
    is_unchecked = {
        "age": max_age is None,
        "drill-age": max_drill_age is None,
        "backup-data": newest is not None and newest.name not in tested,
        "change-data": bool(listed.spans),
        "recording": bool(listed.spans) and listed.changes_saved_until is None,
    }
    return tuple(name for name, applies in is_unchecked.items() if applies)


def _build_repository_check(
    listed: BackupList,
    now: datetime,
    max_age: timedelta | None,
    max_drill_age: timedelta | None,
    *,
    recording_status_file: str,
) -> RepositoryCheck:
    newest = next((backup for backup in reversed(listed.snapshots) if backup.problem is None), None)
    last_drill = next((drill for drill in reversed(listed.drills) if not drill.failure), None)
    last_failures = {drill.backup: drill.failure for drill in listed.drills}
    alarms: list[RepositoryAlarm] = []
    for backup in listed.snapshots:
        # Only the newest backup gets the alarm for a time in the future, because a wrong clock can affect many backups.
        if backup.problem and (backup.problem != "from-future" or backup is listed.snapshots[-1]):
            message = _MESSAGES_BY_PROBLEM[backup.problem]
            message = message.format(name=backup.name, failure=backup.read_error or last_failures.get(backup.name))
            alarms.append(RepositoryAlarm(id=f"backup-{backup.problem}", message=message))
    if newest is None:
        alarms.append(
            RepositoryAlarm(id="no-backup", message="there is no good backup: run 'dcos-etcdctl backup REPO/'")
        )
    elif max_age is not None and now - _find_time_of_newest_saved_data(listed, newest) > max_age:
        message = f"the newest good backup is {format_age(now - newest.created_at)} old: check the job that backs up"
        alarms.append(RepositoryAlarm(id="backup-too-old", message=message))
    if max_drill_age is not None and (last_drill is None or now - last_drill.finished_at > max_drill_age):
        last = f"for {format_age(now - last_drill.finished_at)}" if last_drill else "yet"
        message = f"no test restore was successful {last}: run 'dcos-etcdctl drill REPO'"
        alarms.append(RepositoryAlarm(id="drill-too-old", message=message))
    alarms += _find_alarms_about_unrestorable_revisions(listed)
    alarms += _find_alarms_about_changes_without_backup(listed, newest, now)
    saved_until = listed.changes_saved_until
    if saved_until and now - saved_until > _MAX_RECORDING_DELAY:
        message = (
            f"the changes of the last {format_age(now - saved_until)} are not recorded: check the service that runs "
            f"'dcos-etcdctl record', or delete {recording_status_file} if you have stopped it on purpose"
        )
        alarms.append(RepositoryAlarm(id="changes-not-recorded", message=message))
    return RepositoryCheck(
        healthy=not alarms,
        alarms=tuple(alarms),
        backups=len(listed.snapshots),
        total_size=sum(backup.size for backup in listed.snapshots),
        newest=newest,
        last_drill=last_drill,
        changes_saved_until=saved_until,
        not_checked=_list_unchecked_properties(listed, newest, max_age, max_drill_age),
    )


@make_blocking
def prune_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    keep_last: int = 0,
    keep_hourly: int = 0,
    keep_daily: int = 0,
    keep_weekly: int = 0,
    keep_monthly: int = 0,
    keep_within: float | timedelta = 0,
    dry_run: bool = False,
) -> StartableTask[PruneReport]:
    """Delete the backups that no rule keeps, and old manifests without an archive.

    The newest good backup is always kept. No rule keeps a backup whose last test restore has failed, whose time is in
    the future, or whose archive is incomplete. Such a backup is deleted if there is a newer good one. There is one
    exception: another program may still copy an incomplete archive, so it is not deleted if a rule would keep the
    complete archive. If the repository can't be listed completely, nothing is deleted.

    Args:
        keep_last: Keep so many of the newest backups.
        keep_hourly: Keep the newest backup of each hour, for so many hours. Hours without a backup are not counted.
        keep_daily: Keep the newest backup of each day, for so many days. Days without a backup are not counted. All
            times are in UTC.
        keep_weekly: Keep the newest backup of each week, for so many weeks. Weeks begin on Monday. Weeks without a
            backup are not counted.
        keep_monthly: Keep the newest backup of each month, for so many months. Months without a backup are not counted.
        keep_within: Keep all backups that are at most so much older than the newest one, in seconds or as `timedelta`.
        dry_run: Delete nothing. The report shows which backups would be deleted.

    Raises:
        InvalidArgumentError: No rule is set.
    """
    counts = {
        "last": keep_last,
        "hourly": keep_hourly,
        "daily": keep_daily,
        "weekly": keep_weekly,
        "monthly": keep_monthly,
    }
    rules = {name: check_integer(f"keep_{name}", count, bits=32) for name, count in counts.items()}
    within = convert_timeout_to_seconds("keep_within", keep_within) if keep_within else 0
    rules["within_seconds"] = min(int(within), _MAX_AGE_SECONDS)
    return make_model_task(PruneReport, _core.prune_backups(convert_snapshot_path(path), rules, dry_run=dry_run))


CHANGES_SAVED_NOTE = "all changes that were received are saved"


@make_blocking
def record_changes_and_back_up_regularly(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: float | timedelta = DIAL_TIMEOUT,
    command_timeout: float | timedelta = COMMAND_TIMEOUT,
    stall_timeout: float | timedelta = STALL_TIMEOUT,
    max_rate: int | None = None,
    recipients: str | Iterable[str] = (),
    allow_other_cluster: bool = False,
    max_delay: float | timedelta = 1.5,
    backup_every: float | timedelta = timedelta(hours=6),
    on_start: Callable[[], object] | None = None,
    on_notice: Callable[[str], object] | None = None,
    progress: ProgressArgument = None,
) -> StartableTask[None]:
    """Record all changes of a cluster, and back it up regularly, until an exception ends the call.

    With the recorded changes, `restore` and `open` can go back to any revision.

    The call ends for example after Ctrl-C, or if another signal handler or `progress` raises an exception. The changes
    that the cluster already has are saved first. This takes a few seconds, or up to a minute if the repository fails.
    Then the exception is raised, with a note (`__notes__`) that says so.

    If a server or the repository fails, the call continues when it works again. Only errors at the start are raised,
    and `InvalidArgumentError` if another cluster has replaced the recorded one; see `allow_other_cluster`.

    Arguments that are not listed here are the same as in `dcos_etcd.backup`.

    Args:
        endpoints: The members. If one fails, the next one is used.
        recipients: As in `dcos_etcd.backup`. The changes are encrypted too.
        max_delay: The time for which changes are collected until they are written to the repository, in seconds.
        backup_every: The time between two backups, in seconds or as `timedelta`.
        on_start: A function that is called once, without arguments. All changes after this call are recorded.
        on_notice: A function that is called with each message for a log, for example after a server has failed.
        progress: See `dcos_etcd.api`.

    Raises:
        UnsavedChangesError: The call was stopped, but it is not certain that all changes are saved and have a backup.
            For example, the cluster does not answer, or the repository can't be written. The exception that has
            stopped the call is the `__cause__`.
    """
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    core_task = _core.record_changes_and_back_up(
        convert_snapshot_path(path),
        access=access,
        stall_timeout=convert_timeout_to_seconds("stall_timeout", stall_timeout),
        max_rate=None if max_rate is None else check_integer("max_rate", max_rate, minimum=1, bits=64),
        recipients=convert_to_string_list(recipients),
        allow_other_cluster=allow_other_cluster,
        max_delay=convert_timeout_to_seconds("max_delay", max_delay),
        backup_interval=convert_timeout_to_seconds("backup_every", backup_every),
    )
    handlers = {"started": on_start, "notice": on_notice}
    return StartableTask(
        core_task, lambda _: None, progress, handlers, completion_note=CHANGES_SAVED_NOTE, ends_by_cancellation=True
    )


def make_background_recorder(
    record: Callable[Concatenate[str, P], None],
) -> Callable[Concatenate[str, P], AbstractContextManager[None]]:
    """Turn `record_changes_and_back_up_regularly` into a context manager with the same arguments."""

    @wraps(record)
    def record_in_background(path: str, /, *args: P.args, **kwargs: P.kwargs) -> AbstractContextManager[None]:
        from dcos_etcd._calls.background import run_task_in_background  # noqa: PLC0415 - the command line starts faster

        return run_task_in_background(get_task_creator(record)(path, *args, **kwargs))

    # Copy the signature of `record`, so that the documentation shows its arguments.
    signature = inspect.signature(record).replace(return_annotation="AbstractContextManager[None]")
    record_in_background.__signature__ = signature  # type: ignore[attr-defined] # functions can have any attribute
    return record_in_background


BACKUP_DOCUMENTATION = "Add a backup. The arguments are those of `dcos_etcd.backup` after the path."
RESTORE_DOCUMENTATION = """Restore the newest backup. The arguments are those of `dcos_etcd.restore` after the path.

With the changes that `record` has saved, `at` and `revision` restore the data of any time or revision. If you
pass neither of them, only the backup is restored. The report has a warning if changes were recorded after it.

Without recorded changes, `at` selects the newest backup that started at this time or earlier, and `revision` selects
the oldest backup that has this revision. After a restore of the cluster, `revision` searches only the backups since the
restore. To search the older ones, also pass `at` with a time before the restore.
"""

RECORD_IN_BACKGROUND_DOCUMENTATION = """Record all changes of a cluster during a `with` block, for example in a test.

The arguments are those of `record`. The block begins as soon as changes are recorded. At its end, the last
changes are saved, and the recording stops. Then `open` and `restore` can go back to any revision that the cluster had
in the block. Inside the block, they can do this for changes that are already saved; see `max_delay`.

`on_start`, `on_notice` and `progress` are called on another thread. If one of them raises an exception, the recording
stops, and the end of the block raises the exception. It raises `UnsavedChangesError` if the last changes can't be
saved. So the cluster must still run at the end of the block.

Ten minutes after the block, `check` reports that changes are no longer recorded. To prevent this, delete the file
`changes/recording-status.json` in the repository.
"""


class Repository(RepositoryPath):
    """A directory or a bucket with all backups of a cluster.

    `dcos_etcd.aio.Repository` has the same methods as coroutines, except for `open` and `record_in_background`.
    """

    __slots__ = ()

    backup: Final = make_repository_method(api.backup, BACKUP_DOCUMENTATION)
    record: Final = make_repository_method(record_changes_and_back_up_regularly)
    list: Final = make_repository_method(list_backups)
    prune: Final = make_repository_method(prune_backups)
    check: Final = make_repository_method(check_backups)
    drill: Final = make_repository_method(drill_backup_and_store_result)
    restore: Final = make_repository_method(api.restore, RESTORE_DOCUMENTATION)
    open: Final = make_repository_method(
        reader.open, "Open the newest backup for reading. The arguments are those of `dcos_etcd.open` after the path."
    )
    record_in_background: Final = make_repository_method(
        make_background_recorder(record_changes_and_back_up_regularly), RECORD_IN_BACKGROUND_DOCUMENTATION
    )

    # Released names, which programs may still use.
    archive: Final = record
    archive_in_background: Final = record_in_background
