"""Reads the backup of a plan on its own thread, while the planner talks to the members."""

import contextvars
import threading
from collections.abc import Callable
from typing import Self

from dcos_etcd._calls.tasks import StartableTask, run_task
from dcos_etcd._calls.waiting import CALLER, Caller, CancelledError, wait_for
from dcos_etcd.models import RecoveryProgress
lazy from dcos_etcd._cluster.recover.export import ChosenData
lazy from dcos_etcd.models import Member, Progress


class Reading:
    """A context in which the backup is read. Leaving it early cancels the work, and waits for its end.

    Args:
        export: `export_snapshot`, with all arguments but `progress` and `on_members`.
        caller: Gets the progress.
        packs: True if the archive is needed, so that it is made on this thread too.
    """

    def __init__(self, export: Callable[..., StartableTask[ChosenData]], caller: Caller, *, packs: bool) -> None:
        self._export, self._caller, self._packs = export, caller, packs
        self._own_caller = Caller()
        self._listed: tuple[str, tuple[Member, ...]] | None = None
        self._outcome: ChosenData | BaseException = CancelledError()
        self._ended = threading.Event()

    def __enter__(self) -> Self:
        self._caller.report(RecoveryProgress(host=None, step="reading"))
        threading.Thread(target=contextvars.copy_context().run, args=(self._read,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._own_caller.is_cancelled = True
        self._ended.wait()

    def wait_for_members(self) -> tuple[str, tuple[Member, ...]] | None:
        """Return the path and the members of the backup as soon as its manifest is read, or `None` if it has none."""
        wait_for(lambda seconds: self._listed or self._ended.wait(seconds))
        return self._listed

    def wait(self) -> ChosenData:
        """Return the verified data."""
        wait_for(self._ended.wait)
        if isinstance(self._outcome, BaseException):
            raise self._outcome
        return self._outcome

    def _read(self) -> None:
        CALLER.set(self._own_caller)
        try:
            data = run_task(self._export(progress=self._report, on_members=self._note_members))
            if self._packs:
                data.pack()
            self._outcome = data
        except BaseException as error:  # noqa: BLE001 - `wait` raises it
            self._outcome = error
        finally:
            self._ended.set()

    def _report(self, progress: Progress) -> None:
        self._caller.report(RecoveryProgress(host=None, step="reading", done=progress.done, total=progress.total))

    def _note_members(self, source: str, members: tuple[Member, ...]) -> None:
        self._listed = (source, members) if members else None
