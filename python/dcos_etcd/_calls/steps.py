"""Runs several tasks in a row, with one piece of code for blocking functions and for coroutines."""

from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import Any, Protocol
lazy import asyncio

from dcos_etcd._base import clock
from dcos_etcd._calls.callbacks import call_async
from dcos_etcd._calls.tasks import Task
from dcos_etcd._calls.waiting import pause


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
    """A wait that a signal or a cancellation ends. It also ends soon after `is_over` returns true."""

    def __init__(self, seconds: float, is_over: Callable[[], bool]) -> None:
        self._seconds, self._is_over = seconds, is_over

    def run(self) -> None:
        for seconds in self._divide():
            pause(seconds)

    async def run_async(self) -> None:
        for seconds in self._divide():
            await asyncio.sleep(seconds)

    def _divide(self) -> Iterator[float]:
        end = clock.monotonic() + self._seconds
        yield min(self._seconds, 1)  # even no wait lets a cancellation through
        while (left := end - clock.monotonic()) > 0 and not self._is_over():
            yield min(left, 1)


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
