"""Runs several tasks in a row, with one piece of code for blocking functions and for coroutines."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Protocol
lazy import asyncio

from dcos_etcd._calls.callbacks import call_async
from dcos_etcd._calls.tasks import Task
from dcos_etcd._calls.waiting import pause

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine


class Runner(Protocol):
    """Runs one task. Only the runner of a coroutine really suspends."""

    async def __call__[R](self, task: Task[R], /) -> R: ...


class Steps[R](Task[R]):
    """Work that awaits nothing but its runner."""

    def __init__(self, work: Callable[[Runner], Coroutine[Any, Any, R]]) -> None:
        self._work = work

    def run(self) -> R:
        __tracebackhide__ = True
        return run_blocking(self._work(_block))

    async def run_async(self) -> R:
        return await self._work(_await)


class Pause(Task[None]):
    """A wait that a signal or a cancellation ends."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds

    def run(self) -> None:
        pause(self._seconds)

    async def run_async(self) -> None:
        await asyncio.sleep(self._seconds)


class Callback(Task[None]):
    """A call of the user's function, on the thread that runs the steps."""

    def __init__[R](self, function: Callable[[R], object], argument: R) -> None:
        self._call = partial(function, argument)

    def run(self) -> None:
        self._call()

    async def run_async(self) -> None:
        await call_async(self._call)


async def _block[R](task: Task[R]) -> R:
    return task.run()


async def _await[R](task: Task[R]) -> R:
    return await task.run_async()


def run_blocking[R](coroutine: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine whose steps block. It is never suspended, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: R = end.value
        return result
    raise AssertionError("the coroutine was suspended")
