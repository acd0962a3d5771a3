"""Lets a coroutine sleep until a task of the Rust core has sent an event or has ended."""

import asyncio
import atexit
import os
import sys
from collections.abc import Callable
from contextvars import Context
from functools import lru_cache

from dcos_etcd import _core


class _ExitGuard:
    """Closes a gate after the last `atexit` handler, because any handler may still await a call.

    `atexit` holds the only reference, and releases it when all handlers have run. This is also true for a guard that
    was registered by a handler, and is never called.
    """

    def __init__(self, gate: _core.Gate) -> None:
        self._gate = gate
        self._pid = os.getpid()

    def __del__(self) -> None:
        if self._pid != os.getpid():
            return  # the threads inside this gate exist only in the parent
        if sys._getframe().f_back is None:
            self._gate.close()
        else:
            _open_gate.cache_clear()  # the program has cleared the handlers, and continues


@lru_cache(maxsize=1)
def _open_gate(_pid: int) -> _core.Gate:
    """Return the gate of this process."""
    gate = _core.Gate()
    atexit.register(lambda _guard: None, _ExitGuard(gate))
    return gate


class Bridge:
    """Connects a task to the running event loop.

    `pyo3-async-runtimes` gets this object in place of the loop, because it prints a traceback if a loop is closed.
    """

    def __init__(self, task: _core.StartableTask[object]) -> None:
        self._task = task
        self._loop = asyncio.get_running_loop()
        self._gate = _open_gate(os.getpid())
        self._bridge = _core.Bridge(self._gate)

    async def wait(self) -> None:
        """Wait until the task has sent an event or has ended, counted from the start of the previous wait."""
        future = self._bridge.wait(self._task, self)
        # Behind a closed gate, the loop of a daemon thread sleeps until the process ends.
        await (self.create_future() if future is None else future)

    def close(self) -> None:
        self._bridge.close()

    def create_future(self) -> asyncio.Future[None]:
        return self._loop.create_future()

    def call_soon_threadsafe(self, callback: Callable[..., object], *args: object, context: Context | None) -> None:
        try:
            self._loop.call_soon_threadsafe(self._gate.call, callback, *args, context=context)
        except RuntimeError:
            self._task.cancel()  # the loop is closed, so nothing can receive the result
