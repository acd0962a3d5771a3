"""Waits for a condition."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import TypeVar

T = TypeVar("T")

TIMEOUT = 60
"""Seconds until a condition must be true."""


def repeat_until(action: Callable[[], T], is_expected: Callable[[T], object]) -> T:
    """Repeats an action until its result is as expected, and returns the result. Raises an error after a minute."""
    deadline = time.monotonic() + TIMEOUT
    while not is_expected(result := action()):
        assert time.monotonic() < deadline, f"unexpected result after {TIMEOUT} s: {result}"
        time.sleep(0.02)
    return result


def wait_until(check: Callable[[], T]) -> T:
    """Repeats a check until its result is true, and returns the result. Raises an error after a minute."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := check()):
        assert time.monotonic() < deadline, f"{check} was not true within {TIMEOUT} s"
        time.sleep(0.02)
    return result


def wait_for_next_second() -> datetime:
    """Waits until the next full second has begun, and returns it. A repository stores times in full seconds."""
    second = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(seconds=1)
    wait_until(lambda: datetime.now(timezone.utc) >= second)
    return second


def wait_for_time_between_changes() -> datetime:
    """Returns a time for `at` that is after all changes that are already recorded, and before all later ones."""
    second = wait_for_next_second()
    # A recorder stores times in steps of 0.1 s.
    wait_until(lambda: datetime.now(timezone.utc) > second + timedelta(seconds=0.1))
    return second
