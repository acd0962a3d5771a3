"""Measures what can explain the failure of a member, without being a proof."""

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.service import MAX_RESTARTS
from dcos_etcd.models import Finding
from dcos_etcd.models.advice import join
lazy from dcos_etcd.models import MemberSetup

_SLOW_SYNC, _SYNCS = 0.25, 3
"""Seconds that each of these syncs must exceed. etcd needs 0.01."""

_STABLE_AGE = 600.0
"""Seconds for which a process must have run until its earlier restarts no longer count."""

_CLOCK_ERROR = 2.0
"""Seconds by which a file must be newer than a process. A start script can write it just before it becomes etcd."""


def check_sync(setup: MemberSetup) -> Finding | None:
    """Sync a file that has no name. One fast sync is enough."""
    times: list[float] = []
    try:
        with tempfile.TemporaryFile(dir=setup.data_dir, buffering=0) as file:
            while len(times) < _SYNCS and min(times, default=_SLOW_SYNC) >= _SLOW_SYNC:
                file.write(bytes(512))
                started = time.monotonic()  # noqa: TID251 - no wait depends on it
                os.fdatasync(file.fileno())
                times.append(time.monotonic() - started)  # noqa: TID251
    except OSError:
        return None
    if min(times) < _SLOW_SYNC:
        return None
    return Finding(
        id="disk-slow",
        severity="warning",
        message="the disk of etcd on this machine is slow, which causes timeouts and elections",
        evidence=f"the fastest of three syncs in {setup.data_dir} took {min(times):.2f} s; etcd needs 0.01 s",
        steps=join("Give etcd a faster disk, or one that no other program keeps busy."),
    )


def check_restarts(setup: MemberSetup, age: float) -> Finding | None:
    """Report a crash loop of an etcd whose process has run for `age` seconds."""
    platform = find_platform(setup)
    if age > _STABLE_AGE or (count := platform.count_restarts(setup)) < MAX_RESTARTS:
        return None
    log = platform.read_controls(setup).log
    return Finding(
        id="member-restarts",
        severity="warning",
        message="etcd on this machine was restarted again and again",
        evidence=f"its manager has restarted it {count} times, last {age:.0f} s ago",
        steps=join(
            f"Unless you have just removed the cause, read its log{f' ({log})' if log else ''}, and check whether "
            "it runs out of memory or fails a liveness probe. This warning ends when it has run for ten minutes."
        ),
    )


def list_newer_files(setup: MemberSetup, age: float) -> Iterator[str]:
    """Yield the settings and certificates that have changed since etcd was started, `age` seconds ago."""
    for path in dict.fromkeys((*setup.files, *map(Path, setup.peer.certificates if setup.peer else ()))):
        with suppress(OSError):
            # A copy can keep the old time of its content, but not that of its inode.
            if path.stat().st_ctime > time.time() - age + _CLOCK_ERROR:
                yield str(path)
