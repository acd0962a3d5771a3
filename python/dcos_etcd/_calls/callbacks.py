"""Awaits the coroutines that callbacks such as `on_report` return, or says that it can't.

The code that calls a callback is the same for blocking functions and for `aio`, and awaits nothing. So the public
function wraps each callback, and the wrapper hands the coroutine over to the event loop.
"""

from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any
lazy import asyncio
lazy from asyncio import AbstractEventLoop
lazy from concurrent import futures

from dcos_etcd._calls import log
from dcos_etcd._calls.waiting import wait_for

_PENDING: ContextVar[list[Coroutine[Any, Any, object]] | None] = ContextVar("_PENDING", default=None)
"""The coroutines that `call_async` is about to await."""


def wrap_callbacks[**P, R](function: Callable[P, R], loop: AbstractEventLoop | None = None) -> Callable[P, R]:
    """Return a function whose arguments `on_...` may return a coroutine. It runs on `loop`, if there is one."""

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        for name, value in kwargs.items():
            if name.startswith("on_") and callable(value):
                kwargs[name] = _wrap(name, value, loop)
        return function(*args, **kwargs)

    return call


async def call_async(function: Callable[..., object], *args: object) -> None:
    """Call a function on the thread of the event loop, and await the callbacks that it has called, in their order."""
    pending: list[Coroutine[Any, Any, object]] = []
    token = _PENDING.set(pending)
    try:
        try:
            function(*args)
        finally:
            _PENDING.reset(token)
        for coroutine in pending:
            await coroutine
    finally:
        for coroutine in pending:
            coroutine.close()


def _wrap(name: str, callback: Callable[..., object], loop: AbstractEventLoop | None) -> Callable[..., None]:
    @cache
    def warn_once() -> None:
        log.warning(
            "call", f"warning: `{name}` is async, so it does not run: pass a plain function, or use dcos_etcd.aio"
        )

    @wraps(callback, assigned=(), updated=())
    def call(*args: object) -> None:
        result = callback(*args)
        if not isinstance(result, Coroutine):
            return
        if loop is None:
            result.close()
            warn_once()
        elif (pending := _PENDING.get()) is not None:
            pending.append(result)
        else:
            _run_on(loop, result)

    return call


def _run_on(loop: AbstractEventLoop, coroutine: Coroutine[Any, Any, object]) -> None:
    """Wait on another thread than that of the loop. A cancellation of this thread's work cancels the coroutine."""
    future = asyncio.run_coroutine_threadsafe(coroutine, loop)
    try:
        wait_for(lambda seconds: futures.wait([future], seconds).done)
        future.result()
    finally:
        future.cancel()
