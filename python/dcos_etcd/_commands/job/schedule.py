"""Runs the job of `backup` or `copy` once, or again and again."""

import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Literal, NoReturn, Protocol

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import format_age
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.settings import VISIT, setting
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import Duration, StrPath, core_path, to_seconds
from dcos_etcd._calls.steps import Pause, Runner, Steps
from dcos_etcd._calls.tasks import Task
from dcos_etcd._calls.urls import locate_repository, may_be_repository
from dcos_etcd._commands.job.advice import advising_prune
from dcos_etcd._commands.job.failures import describe_failure, report_failure
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.job.upkeep import REFRESH_SECONDS, Upkeep
from dcos_etcd._commands.ping import send_result
from dcos_etcd.exceptions import CorruptSnapshotError, EtcdError, InvalidArgumentError
from dcos_etcd.models import BackupReport, JobReport, Problem
from dcos_etcd.models._problems import add_problems

Name = Literal["backup", "copy"]
"""The name of the first step."""

# The pause after a failed backup doubles between these seconds. A service often starts before its etcd.
_FIRST_RETRY, _LAST_RETRY = 10.0, 600.0


class FirstStep(Protocol):
    """The backup or the copy with which a job begins."""

    @property
    def path(self) -> StrPath:
        """The repository as the user has written it."""

    def read_warnings(self) -> tuple[Problem, ...]:
        """Return the warnings about the settings."""

    def open_source(self) -> _core.Store | None:
        """Return the repository that this step reads, if there is one."""

    def save(self, target: StrPath) -> Task[JobReport]:
        """Return the task of this step. Its report lacks the later steps."""


def schedule(
    backup: FirstStep,
    settings: JobSettings,
    every: Duration | None,
    before_retry: Callable[[], FirstStep | Problem | None],
    name: Name = "backup",
) -> Task[JobReport]:
    """Check the arguments, and return the job. With `every`, only an exception ends it.

    After a failed step, a service calls `before_retry` before its next backup or check. That returns a backup with new
    settings, a warning if they are invalid, or `None` if they are unchanged.
    """
    check_schedule(backup.path, settings, every)
    if every is None:
        return Steps(partial(_run_once, name, backup, Upkeep(backup.path, settings)))
    interval = to_seconds("every", every)
    return Steps(_Service(name, backup, Upkeep(backup.path, settings, name, interval), interval, before_retry).serve)


def check_schedule(path: StrPath, settings: JobSettings, every: Duration | None) -> None:
    """Raise `InvalidArgumentError` for arguments with which a job can't start."""
    if not may_be_repository(path):
        given = either("--keep-*, --every and the flags for alerts and metrics", "the arguments of a job")
        # A `Path` drops the slash at its end.
        fix = either("end the path with a slash", "pass a `Repository`, or a string that ends with a slash")
        raise InvalidArgumentError(f"{given} need a repository, and not a single file: {fix}")
    settings.check()
    if every is not None:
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


async def _back_up(backup: FirstStep, run: Runner, visit: _core.Visit) -> JobReport:
    with setting(VISIT, visit):
        repository, warnings = await run(locate_repository(_core.Store(core_path(backup.path))))
        with advising_prune():
            saved = await run(backup.save(repository))
    return replace(saved, backup=add_problems(saved.backup, warnings), copy=add_problems(saved.copy, warnings))


async def _run_once(name: Name, backup: FirstStep, upkeep: Upkeep, run: Runner) -> JobReport:
    visit = _core.Visit()
    try:
        # The settings are read in this step, so that the monitors learn of a missing file.
        upkeep.own_warnings = backup.read_warnings()
        saved = await _back_up(backup, run, visit)
    except Exception as error:
        await upkeep.finish(run, report_failure(name, error))
        raise
    return await upkeep.conclude(run, saved, visit)


class _Service:
    """Repeats the job."""

    def __init__(
        self,
        name: Name,
        backup: FirstStep,
        upkeep: Upkeep,
        interval: float,
        before_retry: Callable[[], FirstStep | Problem | None],
    ) -> None:
        self._backup, self._upkeep, self._interval, self._before_retry = backup, upkeep, interval, before_retry
        self._name, self._has_rejected_settings = name, False
        self._has_returned = threading.Event()
        upkeep.own_warnings, upkeep.monitor.on_return = backup.read_warnings(), self._has_returned.set

    async def serve(self, run: Runner) -> NoReturn:
        retry, is_first = _FIRST_RETRY, True
        with self._upkeep.monitor.watching():
            while True:
                due, visit = clock.monotonic() + self._interval, _core.Visit()
                try:
                    saved = await self._save(run, visit)
                except (EtcdError, OSError) as error:
                    # Later, nobody watches the start, and the next change of the settings can repair the service.
                    if is_first and isinstance(error, InvalidArgumentError):
                        raise
                    self._upkeep.note_outage(is_outage=isinstance(error, EtcdError) and error._is_outage)
                    await self._upkeep.finish(run, report_failure(self._name, error))
                    # Each early attempt would store the corrupt database once more.
                    if not isinstance(error, CorruptSnapshotError):
                        due, retry = min(due, clock.monotonic() + retry), min(2 * retry, _LAST_RETRY)
                else:
                    self._upkeep.note_outage(is_outage=False)
                    await self._upkeep.finish(run, saved, visit)
                    retry = _FIRST_RETRY
                is_first = False
                del visit  # its connections would stay open until the next run
                pause = timedelta(seconds=round(due - clock.monotonic()))
                log.info("job", f"next {self._name} in {format_age(pause)}")
                if await self._wait(run, due):
                    retry = _FIRST_RETRY

    async def _save(self, run: Runner, visit: _core.Visit) -> JobReport:
        probe = self._upkeep.monitor.source_probe
        self._has_returned.clear()
        try:
            probe.store = self._backup.open_source()
            return await _back_up(self._backup, run, visit)
        finally:
            probe.store = None

    async def _wait(self, run: Runner, due: float) -> bool:
        """Keep the check current until a backup is due. New settings end the wait at once, and return true."""
        while due - clock.monotonic() > REFRESH_SECONDS:
            await run(Pause(REFRESH_SECONDS, self._may_heal))
            if self._reload() or self._may_heal():
                return True
            await self._upkeep.refresh(run)
        await run(Pause(max(0.0, due - clock.monotonic()), self._may_heal))
        return self._reload()

    def _may_heal(self) -> bool:
        """Return whether the store is back after an outage that may have failed the last result."""
        return self._has_returned.is_set() and not self._upkeep.is_ok

    def _reload(self) -> bool:
        """Read the settings again after a failure, and for as long as they are invalid. Return true for new ones."""
        if not (self._upkeep.has_failed or self._has_rejected_settings):
            return False
        old, found = self._backup, self._before_retry()
        rejections = [found] if isinstance(found, Problem) else []
        if not (found is None or isinstance(found, Problem)):
            self._backup = found
            self._upkeep.move_to(found.path)
        self._has_rejected_settings = bool(rejections)
        self._upkeep.own_warnings = (*self._backup.read_warnings(), *rejections)
        return self._backup is not old
