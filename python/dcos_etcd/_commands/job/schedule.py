"""Runs the job of `backup` once, or again and again."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, NoReturn

from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import format_age
from dcos_etcd._base.output.options import either, option
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import to_seconds
from dcos_etcd._calls.steps import Pause, Steps
from dcos_etcd._calls.urls import locate_url, may_be_repository
from dcos_etcd._commands.job.advice import advising_prune, warn_about_restarts
from dcos_etcd._commands.job.upkeep import REFRESH_SECONDS, Upkeep, describe_failure
from dcos_etcd._commands.ping import send_result
from dcos_etcd.exceptions import CorruptSnapshotError, EtcdError, InvalidArgumentError, JobError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dcos_etcd._calls.arguments import Duration, StrPath
    from dcos_etcd._calls.steps import Runner
    from dcos_etcd._calls.tasks import Task
    from dcos_etcd._commands.job.settings import JobSettings
    from dcos_etcd.models import BackupReport

    BackupFactory = Callable[[str], Task[BackupReport]]

# The pause after a failed backup doubles between these seconds. A service often starts before its etcd.
_FIRST_RETRY, _LAST_RETRY = 10.0, 600.0


def schedule(
    path: StrPath,
    back_up: BackupFactory,
    settings: JobSettings,
    every: Duration | None,
    before_retry: Callable[[], None] = lambda: None,
) -> Task[BackupReport]:
    """Check the arguments, and return the job. With `every`, only an exception ends it.

    After a failed step, a service calls `before_retry` before its next backup or check.
    """
    check_schedule(path, settings, every)
    if every is None:
        return Steps(partial(_run_once, path, back_up, Upkeep(path, settings)))
    upkeep = Upkeep(path, settings, "backup")
    return Steps(partial(_serve, partial(_back_up, path, back_up), upkeep, to_seconds("every", every), before_retry))


def check_schedule(path: StrPath, settings: JobSettings, every: Duration | None) -> None:
    """Raise `InvalidArgumentError` for arguments with which a job can't start."""
    if not may_be_repository(path):
        given = either("--keep-*, --every and the flags for alerts and metrics", "the arguments of a job")
        # A `Path` drops the slash at its end.
        fix = either("end the path with a slash", "pass a `Repository`, or a string that ends with a slash")
        raise InvalidArgumentError(f"{given} need a repository, and not a single file: {fix}")
    settings.check()
    if every is not None:
        warn_about_restarts(settings.retention)
        to_seconds("every", every)
    elif settings.metrics_address is not None:
        raise InvalidArgumentError(
            f"{option('metrics_address')} needs {option('every')}; a single run can write {option('textfile')}"
        )


def monitor(back_up: Task[BackupReport], settings: JobSettings) -> Task[BackupReport]:
    """Return a backup to a single file, which sends its result to `ping_url`."""

    async def work(run: Runner) -> BackupReport:
        try:
            report = await run(back_up)
        except Exception as error:
            await send_result(run, settings.ping_url, describe_failure("backup", error).message)
            raise
        await send_result(run, settings.ping_url, None)
        return report

    settings.check()
    return Steps(work)


async def _back_up(path: StrPath, back_up: BackupFactory, run: Runner) -> BackupReport:
    repository, warnings = await run(locate_url(path, "repository"))
    with advising_prune():
        report = await run(back_up(repository))
    return replace(report, warnings=(*warnings, *report.warnings))


async def _run_once(path: StrPath, back_up: BackupFactory, upkeep: Upkeep, run: Runner) -> BackupReport:
    try:
        backup = await _back_up(path, back_up, run)
    except Exception as error:
        await upkeep.finish(run, describe_failure("backup", error))
        raise
    report = await upkeep.finish(run, backup)
    if failure := report._describe_failure():
        raise JobError(failure, report=report)
    return replace(backup, warnings=report.warnings, named_warnings=report.all_problems)


async def _serve(
    back_up: Callable[[Runner], Awaitable[BackupReport]],
    upkeep: Upkeep,
    interval: float,
    before_retry: Callable[[], None],
    run: Runner,
) -> NoReturn:
    async def pause(seconds: float) -> None:
        await run(Pause(seconds))
        if upkeep.has_failed:
            before_retry()

    retry, is_first = _FIRST_RETRY, True
    with upkeep.serve_metrics(interval):
        while True:
            due = clock.monotonic() + interval
            try:
                backup = await back_up(run)
            except (EtcdError, OSError) as error:
                if is_first and isinstance(error, InvalidArgumentError):
                    raise
                await upkeep.finish(run, describe_failure("backup", error))
                # Each early attempt would store the corrupt database once more.
                if not isinstance(error, CorruptSnapshotError):
                    due, retry = min(due, clock.monotonic() + retry), min(2 * retry, _LAST_RETRY)
            else:
                await upkeep.finish(run, backup)
                retry = _FIRST_RETRY
            is_first = False
            log.info("job", f"next backup in {format_age(timedelta(seconds=round(due - clock.monotonic())))}")
            while due - clock.monotonic() > REFRESH_SECONDS:
                await pause(REFRESH_SECONDS)
                await upkeep.refresh(run)
            await pause(max(0.0, due - clock.monotonic()))
