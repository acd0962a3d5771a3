"""Runs work in Python on its own thread, for blocking functions and for coroutines.

Signals and exceptions of the progress callback reach only the caller's thread. It asks the work to stop, which happens
at a point of its own choice: in a recovery, never between the first stop and the last start of etcd.
"""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any
lazy import asyncio

from dcos_etcd._base.settings import carry_settings
from dcos_etcd._calls.tasks import Task
from dcos_etcd._calls.waiting import CALLER, POLL_INTERVAL, Caller, CancelledError


class Job[R](Task[R]):
    """Work that was not started yet. `progress` yields the function that gets what the work reports."""

    def __init__(self, work: Callable[[Caller], R], progress: AbstractContextManager[Callable[[Any], object]]) -> None:
        self._work, self._progress = carry_settings(work), progress
        self._caller = Caller()
        self._outcome: list[R] = []
        self._error: BaseException = CancelledError()
        self._ended = threading.Event()

    def run(self) -> R:
        """Block until the work has ended. A second Ctrl-C ends the wait."""
        with self._progress as callback:
            try:
                self._start()
                while not self._ended.wait(POLL_INTERVAL):
                    self._forward(callback)
                self._forward(callback)
            except BaseException as error:
                self._caller.is_cancelled = True
                with suppress(KeyboardInterrupt):
                    self._ended.wait()
                error.add_note(self._caller.note)
                raise
        return self._result()

    async def run_async(self) -> R:
        with self._progress as callback:
            try:
                self._start()
                while not self._ended.is_set():
                    await asyncio.sleep(POLL_INTERVAL)
                    self._forward(callback)
                self._forward(callback)
            except GeneratorExit:
                self._caller.is_cancelled = True
                raise
            except BaseException as error:
                self._caller.is_cancelled = True
                while not self._ended.is_set():
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(POLL_INTERVAL)
                error.add_note(self._caller.note)
                raise
        return self._result()

    def _start(self) -> None:
        threading.Thread(target=self._run_work, daemon=True).start()

    def _run_work(self) -> None:
        CALLER.set(self._caller)
        try:
            self._outcome.append(self._work(self._caller))
        except BaseException as error:  # noqa: BLE001 - the caller raises it
            self._error = error
        finally:
            self._ended.set()

    def _forward(self, callback: Callable[[Any], object]) -> None:
        while self._caller.events:
            callback(self._caller.events.popleft())

    def _result(self) -> R:
        if not self._outcome:
            raise self._error
        return self._outcome[0]
