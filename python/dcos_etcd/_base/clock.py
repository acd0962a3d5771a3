"""Clocks that keep running while a user's test freezes `time.monotonic` and `time.time`, as freezegun does."""

import time


def monotonic() -> float:
    """Return the seconds for deadlines and durations."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def unix_time() -> float:
    """Return the time that files, etcd and the core have."""
    return time.clock_gettime(time.CLOCK_REALTIME)
