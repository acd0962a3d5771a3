"""Runs the steps after each backup of a recorder on their own thread, where they can't delay or stop the recording."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from dataclasses import replace
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, TypeVar

from dcos_etcd._calls import log
from dcos_etcd._calls.steps import run_blocking
from dcos_etcd._calls.tasks import StartableTask
from dcos_etcd._calls.waiting import CALLER, Caller
from dcos_etcd._commands.job.upkeep import REFRESH_SECONDS, Upkeep, describe_failure
from dcos_etcd.models import BackupReport, FailedStep
from dcos_etcd.models._convert import build_model

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from dcos_etcd._calls.arguments import StrPath
    from dcos_etcd._calls.tasks import Task
    from dcos_etcd._commands.job.settings import JobSettings

R = TypeVar("R")


def add_upkeep(
    recorder: StartableTask[None], path: StrPath, settings: JobSettings, interval: float
) -> StartableTask[None]:
    """Return the task of a recorder whose backups are followed by the steps of the job."""
    upkeep = Upkeep(path, settings, "record")
    worker, on_start = _Worker(upkeep, interval), recorder.handlers["started"]

    def note_start() -> None:
        # A recorder that continues its recording may need no backup for hours.
        worker.backups.put(None)
        if on_start is not None:
            on_start()

    handlers: dict[str, Callable[..., object]] = {
        "started": note_start,
        "connected": upkeep.note_connection,
        "backup": lambda report: worker.backups.put(build_model(BackupReport, report)),
        "backup-failed": lambda message: worker.backups.put(FailedStep(step="backup", message=message)),
    }
    return replace(recorder, handlers={**recorder.handlers, **handlers}, companion=worker.running)


class _Worker:
    """The thread for the steps. `None` in `backups` asks only for a check."""

    def __init__(self, upkeep: Upkeep, interval: float) -> None:
        self.backups: SimpleQueue[BackupReport | FailedStep | None] = SimpleQueue()
        self._upkeep, self._interval = upkeep, interval
        self._caller = Caller()

    @contextmanager
    def running(self) -> Generator[None]:
        """Run the thread during a `with` block. Its end cancels the current step, which the next backup repeats."""
        thread = threading.Thread(target=self._work, name="dcos-etcd job", daemon=True)
        with self._upkeep.serve_metrics(self._interval):
            thread.start()
            try:
                yield
            finally:
                self._caller.is_cancelled = True
                self.backups.put(None)
                thread.join()

    def _work(self) -> None:
        CALLER.set(self._caller)
        while not self._caller.is_cancelled:
            backup = self._next_backup()
            try:
                if backup is None:
                    run_blocking(self._upkeep.refresh(self._run))
                else:
                    run_blocking(self._upkeep.finish(self._run, backup))
            except BaseException as error:  # noqa: BLE001 - a panic of the core is no `Exception`
                if not self._caller.is_cancelled:
                    log.warning("job", f"error: {describe_failure('the job', error)}")

    def _next_backup(self) -> BackupReport | FailedStep | None:
        """Wait for a backup. Of several, the last one counts, because `prune` may have deleted the others."""
        try:
            backup = self.backups.get(timeout=min(REFRESH_SECONDS, 2 * self._interval))
        except Empty:
            return None
        while not self.backups.empty():
            backup = self.backups.get() or backup
        return backup

    async def _run(self, task: Task[R]) -> R:
        self._caller.check()
        return task.run()
