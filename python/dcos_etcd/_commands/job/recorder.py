"""Runs the steps after each backup of a recorder on their own thread, where they can't delay or stop the recording."""

import math
import threading
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, suppress
from dataclasses import replace
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING

from dcos_etcd._base import clock
from dcos_etcd._base.settings import carry_settings
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._calls.steps import run_blocking
from dcos_etcd._calls.tasks import StartableTask, Task
from dcos_etcd._calls.waiting import CALLER, Caller, CancelledError
from dcos_etcd._commands.job import state
from dcos_etcd._commands.job.advice import FULL_DISK, advising_prune
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.job.upkeep import REFRESH_SECONDS, Upkeep
from dcos_etcd.models import BackupReport, FailedStep, JobReport, Problem
from dcos_etcd.models._convert import build_model

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data


# A working recorder writes its status every minute, and `check` alerts if the status is ten minutes old.
_STATUS_INTERVAL, _MAX_STATUS_AGE = 60.0, 300.0


def add_upkeep(
    recorder: StartableTask[None],
    path: StrPath,
    settings: JobSettings,
    warnings: Iterable[Problem],
    *,
    interval: float,
    max_delay: float,
) -> StartableTask[None]:
    """Return the task of a recorder whose backups are followed by the steps of the job. Each run repeats `warnings`."""
    upkeep = Upkeep(path, settings, "record", interval)
    upkeep.own_warnings = tuple(warnings)
    worker, on_start = _Worker(upkeep, interval), recorder.handlers["started"]
    saving = _Saving(upkeep.state, max_delay)

    def note_start() -> None:
        saving.expect(clock.monotonic())
        # A recorder that continues its recording may need no backup for hours.
        worker.backups.put(None)
        if on_start is not None:
            on_start()

    def note_backup(report: Data[BackupReport]) -> None:
        upkeep.note_outage(is_outage=False)
        worker.backups.put(JobReport(backup=build_model(BackupReport, report)))

    def note_failure(message: str, is_disk_full: bool, is_outage: bool) -> None:  # noqa: FBT001 - an event of the core
        upkeep.note_outage(is_outage=is_outage)
        failure = FailedStep(step="backup", message=f"{message}; {FULL_DISK}" if is_disk_full else message)
        worker.backups.put(JobReport(failed_steps=(failure,)))

    upkeep.monitor.on_return = lambda: worker.backups.put(None)
    handlers: dict[str, Callable[..., object]] = {
        "started": note_start,
        "saved": saving.note,
        "status": worker.note_status,
        "backing-up": worker.has_begun_backup.set,
        "backup": note_backup,
        "backup-failed": note_failure,
    }
    return replace(recorder, handlers={**recorder.handlers, **handlers}, companion=worker.running)


class _Saving:
    """Fails the state of a recorder whose saved changes end more than a minute ago, whatever the cause is."""

    def __init__(self, job_state: state.JobState, max_delay: float) -> None:
        # The recorder collects changes for that time on purpose, but for no longer than until its next status.
        self._state, self._max_delay = job_state, min(max_delay, _STATUS_INTERVAL)
        self._saved_at = -math.inf

    def note(self, unix_millis: int, has_backup: bool) -> None:  # noqa: FBT001 - an event of the core
        if has_backup:
            self._state.note_saved(unix_millis / 1000)
        self.expect(clock.monotonic() - max(0, clock.unix_time() - unix_millis / 1000))

    def expect(self, saved_at: float) -> None:
        """`saved_at` is on the monotonic clock. It never goes back, so that a step of the other clock fails nothing."""
        self._saved_at = max(self._saved_at, saved_at)
        seconds = self._saved_at + self._max_delay + state.GRACE_SECONDS - clock.monotonic()
        message = "the changes of the last minute are not saved: the log of the service names etcd or the store"
        self._state.expect("changes", seconds, FailedStep(step="record", message=message))


class _Worker:
    """The thread for the steps. `None` in `backups` asks only for a check."""

    def __init__(self, upkeep: Upkeep, interval: float) -> None:
        self.backups: SimpleQueue[JobReport | None] = SimpleQueue()
        self._upkeep, self._interval = upkeep, interval
        self._caller = Caller()
        self.has_begun_backup = threading.Event()
        self._status_due = clock.monotonic()
        self._wake = threading.Event()

    def note_status(self) -> None:
        self._status_due = clock.monotonic() + _MAX_STATUS_AGE
        self._wake.set()

    @contextmanager
    def running(self) -> Generator[None]:
        """Run the thread during a `with` block. Its end cancels the current step, which the next backup repeats."""
        thread = threading.Thread(target=carry_settings(self._work), name="dcos-etcd job", daemon=True)
        with self._upkeep.monitor.watching(), advising_prune():
            thread.start()
            try:
                yield
            finally:
                self._caller.is_cancelled = True
                self.backups.put(None)
                self._wake.set()
                thread.join()

    def _work(self) -> None:
        CALLER.set(self._caller)
        # A backup that is due at the start brings the first result. A check before its end could call it overdue.
        backup = self._next_backup()
        if backup is None and self.has_begun_backup.is_set():
            backup = self._next_backup()
        while not self._caller.is_cancelled:
            try:
                if backup is None:
                    run_blocking(self._upkeep.refresh(self._run))
                else:
                    run_blocking(self._upkeep.finish(self._run, backup))
            except BaseException as error:  # noqa: BLE001 - a panic of the core is no `Exception`
                if not self._caller.is_cancelled:
                    # The end of the recorder can cancel this report too.
                    with suppress(CancelledError):
                        run_blocking(self._upkeep.report_crash(self._run, error))
            backup = self._next_backup()

    def _next_backup(self) -> JobReport | None:
        """Wait for a backup. Of several, the last one counts, because `prune` may have deleted the others.

        The repository has their events, so the run still reports these.
        """
        if self._caller.is_cancelled:
            return None
        try:
            backup = self.backups.get(timeout=min(REFRESH_SECONDS, 2 * self._interval))
        except Empty:
            backup = None
        if backup is None or not backup.failed_steps:
            self._await_status()
        while not self.backups.empty():
            # A failed report is false.
            backup = backup if (later := self.backups.get()) is None else later
        return backup

    def _await_status(self) -> None:
        """After a start or an outage, let the recorder renew its status, so that no check reports it as dead."""
        self._wake.clear()
        if clock.monotonic() >= self._status_due and not self._caller.is_cancelled:
            self._wake.wait(_STATUS_INTERVAL)

    async def _run[R](self, task: Task[R]) -> R:
        self._caller.check()
        return task.run()
