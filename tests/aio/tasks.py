"""Helpers to start and cancel tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

# A test fails if an operation takes so many seconds. Normally it takes less than one second.
TIMEOUT = 120

SLOW_RATE = 100_000
"""Bytes per second at which a backup of `member` takes more than a minute, so that a test can cancel it."""


async def expect_cancelled(work: Awaitable[object]) -> None:
    """Wait for a task and check that it ends with `CancelledError`."""
    with pytest.raises(asyncio.CancelledError):
        await asyncio.wait_for(work, TIMEOUT)


async def start_task[R](function: Callable[..., Coroutine[Any, Any, R]], *args: Any, **options: Any) -> asyncio.Task[R]:
    """Start a coroutine function as a task, and return the task after its first progress event."""
    started = asyncio.Event()
    task = asyncio.ensure_future(function(*args, progress=lambda _: started.set(), **options))
    await started.wait()
    return task


def list_names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())
