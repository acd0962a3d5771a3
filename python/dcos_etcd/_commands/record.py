"""Records all changes of a cluster in a repository."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from datetime import timedelta
from functools import wraps
from typing import Concatenate, Unpack

from dcos_etcd import _core
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    Duration,
    ProgressArgument,
    StrPath,
    core_path,
    to_seconds,
)
from dcos_etcd._calls.defaults import applying_settings
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Connection, JobOptions, Saving
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.signatures import Described, read_signature
from dcos_etcd._calls.tasks import StartableTask, make_blocking, task_factory
from dcos_etcd._commands.backup import SaveOptions
from dcos_etcd._commands.job.settings import JobSettings
lazy from dcos_etcd._calls.background import in_background
lazy from dcos_etcd._commands.job.recorder import add_upkeep

CHANGES_SAVED_NOTE = "all changes that were received are saved"


class _Options(Connection, Saving, JobOptions, closed=True): ...


@make_blocking
@takes(_Options)
def record_changes_and_back_up_regularly(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    max_delay: Duration = 1.5,
    backup_every: Duration = timedelta(hours=6),
    on_start: Callable[[], object] | None = None,
    on_notice: Callable[[str], object] | None = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> StartableTask[None]:
    """Record all changes of a cluster, and back it up regularly, until an exception ends the call.

    With the recorded changes, `restore` and `open` can go back to any revision.

    The call ends for example after Ctrl-C, or if another signal handler or `progress` raises an exception. The changes
    that the cluster already has are saved first. This takes a few seconds, or up to a minute if the repository fails.
    Then the exception is raised, with a note (`__notes__`) that says so.

    If a server or the repository fails, the call continues when it works again. Errors at the start are raised,
    and `InvalidArgumentError` if another cluster has replaced the recorded one; see `allow_other_cluster`.

    Each backup is judged on another thread, which also runs the steps of a job and calls `on_report`, as in
    `dcos_etcd.backup`. A failure is logged, and the recording goes on.

    Args:
        endpoints: The members. If one fails, the next one is used.
        recipients: As in `dcos_etcd.backup`. The changes are encrypted too.
        max_delay: The time for which changes are collected until they are written to the repository.
        backup_every: The time between two backups, such as `"6h"`.
        on_start: A function that is called once, without arguments. All changes after this call are recorded.
        on_notice: A function that is called with each message for a log, for example after a server has failed.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        UnsavedChangesError: The call was stopped, but it is not certain that all changes are saved and have a backup.
            For example, the cluster may run but does not answer, or the repository can't be written. The exception
            that has stopped the call is the `__cause__`. The call also ends by itself with this error if it needs new
            credentials: etcd keeps denying the login, or the token for the object store has expired.
    """
    access, saving = ClusterAccess.read(endpoints, options), SaveOptions.read(options)
    issue_problems(warning for warning in saving.warnings if not warning.fails)
    return record_task(
        path,
        access,
        saving,
        JobSettings.read(options),
        max_delay=max_delay,
        backup_every=backup_every,
        on_start=on_start,
        on_notice=on_notice,
        progress=progress,
    )


def record_task(
    path: StrPath,
    access: ClusterAccess,
    options: SaveOptions,
    job: JobSettings,
    *,
    max_delay: Duration,
    backup_every: Duration,
    on_start: Callable[[], object] | None,
    on_notice: Callable[[str], object] | None = None,
    progress: ProgressArgument = None,
) -> StartableTask[None]:
    """Return the recorder of the function and of the command."""
    interval, delay = to_seconds("backup_every", backup_every), to_seconds("max_delay", max_delay)
    core_task = _core.record_changes(
        core_path(path),
        access=access,
        stall_timeout=options.core["stall_timeout"],
        max_rate=options.core["max_rate"],
        recipients=options.core["recipients"],
        no_encryption=options.core["no_encryption"],
        include=options.core["include"],
        allow_other_cluster=options.core["allow_other_cluster"],
        max_delay=delay,
        backup_interval=interval,
        has_job=job.is_set,
    )
    handlers = {"started": on_start, "notice": on_notice}
    task = StartableTask(
        core_task, lambda _: None, progress, handlers, completion_note=CHANGES_SAVED_NOTE, ends_by_cancellation=True
    )
    return add_upkeep(task, path, job, options.warnings, interval=interval, max_delay=delay)


def as_context[**P](
    record: Callable[Concatenate[StrPath, P], None],
) -> Callable[Concatenate[StrPath, P], AbstractContextManager[None]]:
    """Turn `record_changes_and_back_up_regularly` into a context manager with the same arguments."""

    @wraps(record)
    def record_in_background(path: StrPath, /, *args: P.args, **kwargs: P.kwargs) -> AbstractContextManager[None]:
        with applying_settings(record, (path, *args), kwargs, is_inner=False) as (listed, completed):
            return in_background(task_factory(record)(*listed, **completed))

    result = AbstractContextManager[None]
    return Described(record_in_background, lambda: read_signature(record).replace(return_annotation=result))
