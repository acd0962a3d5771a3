"""Stops and starts etcd through the program that manages it. No method waits for etcd.

A blocking start would hang, because a member is not ready before most members run.
"""

from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Protocol

from dcos_etcd._base import clock
from dcos_etcd.exceptions import RecoveryError

MAX_RESTARTS = 3

_STOP_REPEAT = 2.0
"""Seconds after which the manager is told again to stop etcd, since somebody may have started it."""


class Service(Protocol):
    """etcd on this machine, and its dependents: the services that stop with it."""

    def obstacles(self) -> list[str]:
        """Return the reasons why etcd can't be stopped and started safely."""

    def is_started(self) -> bool:
        """Return whether the manager runs etcd, or is going to."""

    def list_users(self) -> list[str]:
        """Return the processes that have the database open."""

    def has_failed(self) -> bool:
        """Return whether the manager has given up, or has restarted etcd several times since the first call."""

    def dependents(self) -> tuple[str, ...]:
        """Return the dependents that are started."""

    def parked(self) -> tuple[str, ...]:
        """Return the dependents that only wait for a working etcd."""

    def stopped_dependents(self, expected: Collection[str]) -> tuple[str, ...]:
        """Return the dependents that are down, although they are enabled or expected."""

    def stop_dependents(self, names: Collection[str]) -> None:
        """Stop these dependents, as far as they can be stopped without etcd."""

    def are_stopping(self, names: Collection[str]) -> bool:
        """Return whether one of these dependents has not ended yet."""

    def stop(self) -> None:
        """Stop etcd and its dependents."""

    def start(self) -> None:
        """Start etcd."""

    def start_dependents(self, names: Iterable[str]) -> None:
        """Start those of these dependents that can be started."""


def halt(service: Service, data_dir: Path, pause: Callable[[], None], timeout: float) -> None:
    """Stop etcd, and wait until the manager confirms it and no process has the database open."""
    deadline, next_request = clock.monotonic() + timeout, 0.0
    while True:
        if clock.monotonic() >= next_request:
            service.stop()
            next_request = clock.monotonic() + _STOP_REPEAT
        # A lock would not be enough: a second etcd waits for it, and then mixes the old database with the new WAL.
        users = service.list_users()
        if not users and not service.is_started():
            return
        if clock.monotonic() > deadline:
            holder = f"{', '.join(users)} still uses {data_dir}" if users else "it is still being started"
            raise RecoveryError(f"etcd has not stopped within {timeout:g} s: {holder}")
        pause()
