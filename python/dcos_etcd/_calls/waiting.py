"""Waits that a cancellation ends. Only `Caller.shield` puts that off."""

import math
import time
from collections import deque
from collections.abc import Callable, Generator
from contextlib import contextmanager
from contextvars import ContextVar
lazy from concurrent import futures  # an atexit handler can't import the class itself

from dcos_etcd._base import clock
from dcos_etcd._base.settings import SETTINGS

POLL_INTERVAL = 0.05


class CancelledError(Exception):
    """The caller has asked the work to stop."""


class Caller:
    """What the threads of the work share with its caller.

    Attributes:
        note: The state of the cluster and the fix, if the work ends now. It is added to the caller's exception.
    """

    def __init__(self) -> None:
        self.note = "nothing was changed"
        self.events: deque[object] = deque()
        self.is_cancelled = False
        self._is_shielded = False

    def check(self) -> None:
        """Raise `CancelledError` if the caller has asked for it, and the work may stop."""
        if self.is_cancelled and not self._is_shielded:
            raise CancelledError

    def report(self, progress: object) -> None:
        self.events.append(progress)
        self.check()

    @contextmanager
    def shield(self) -> Generator[None]:
        """Put off a cancellation until the end of the block."""
        was_shielded, self._is_shielded = self._is_shielded, True
        try:
            yield
        finally:
            self._is_shielded = was_shielded


CALLER: ContextVar[Caller | None] = ContextVar("CALLER", default=None)
"""The caller for whom this thread works. The main thread has none, because signals interrupt its waits."""


def wait_for(poll: Callable[[float], object], timeout: float = math.inf) -> bool:
    """Return true as soon as `poll` does, or false after the timeout. `poll` may block for the seconds that it gets.

    Raises:
        CancelledError: The caller of this thread has asked the work to stop.
    """
    deadline, caller = clock.monotonic() + timeout, CALLER.get()
    while not poll(max(0, min(POLL_INTERVAL, deadline - clock.monotonic()))):
        if caller:
            caller.check()
        if clock.monotonic() >= deadline:
            return False
    return True


def pause(seconds: float) -> None:
    wait_for(time.sleep, seconds)


def open_pool(threads: int) -> futures.ThreadPoolExecutor:
    """Return threads whose waits end together with those of this thread."""
    caller, settings = CALLER.get(), SETTINGS.get()
    return futures.ThreadPoolExecutor(threads or 1, initializer=lambda: (CALLER.set(caller), SETTINGS.set(settings)))
