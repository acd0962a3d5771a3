"""Waits for a condition."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from dcos_etcd.testing import Cluster, Member

TIMEOUT = 60
"""Seconds until a condition must be true."""

FIRST_PAUSE, MAX_PAUSE = 0.02, 0.2
"""Seconds between two checks of a condition."""


def repeat_until[T](action: Callable[[], T], is_expected: Callable[[T], object], timeout: float = TIMEOUT) -> T:
    """Repeats an action until its result is as expected, and returns the result. Raises an error after a minute.

    The pauses grow, because an action such as reading the metrics of a server needs much CPU time.
    """
    deadline, pause = time.monotonic() + timeout, FIRST_PAUSE
    while not is_expected(result := action()):
        assert time.monotonic() < deadline, f"unexpected result of {action} after {timeout} s: {result}"
        time.sleep(pause)
        pause = min(pause * 1.25, MAX_PAUSE)
    return result


def wait_until[T](check: Callable[[], T], timeout: float = TIMEOUT) -> T:
    """Repeats a check until its result is true, and returns the result. Raises an error after a minute."""
    return repeat_until(check, bool, timeout)


def wait_for_next_second() -> datetime:
    """Waits until the next full second has begun, and returns it. A repository stores times in full seconds."""
    second = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
    wait_until(lambda: datetime.now(UTC) >= second)
    return second


def count_requests(member: Member, method: str) -> int:
    """Returns the number of gRPC requests of one kind that a member has received."""
    counts = re.findall(rf'^grpc_server_started_total.*"{method}".* (\d+)$', member.metrics(), re.MULTILINE)
    return sum(map(int, counts))


def wait_for_time_between_changes(cluster: Cluster) -> datetime:
    """Returns a time for `at` that is after all changes that are already recorded, and before all later ones.

    A change has the time at which the recorder receives it, which can be in a later second than the write. So first
    wait until the last write is recorded.
    """

    def count_reads() -> int:
        return sum(count_requests(member, "Range") for member in cluster.members)

    second = wait_for_next_second()
    # The recorder reads the revision once a second. If it stalls before a read that began after `second`, the next
    # change gets no exact time. The first two reads may have begun earlier, or belong to a request for a hash.
    reads = count_reads()
    wait_until(lambda: count_reads() >= reads + 3)
    return second
