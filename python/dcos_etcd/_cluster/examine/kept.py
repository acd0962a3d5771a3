"""Keeps the keys of a stopped member open after its survey, so that the next questions need no second read."""

from collections.abc import Callable
from contextlib import suppress

from dcos_etcd import _core
from dcos_etcd._machine import separate_wal
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._commands import read
lazy from dcos_etcd.models import MemberSetup

MAX_IDLE = 10.0
"""Seconds without a call, after which an agent closes the keys. Other commands refuse to touch an open database."""


class KeptKeys:
    """The keys of the last survey, with the writes of their WAL."""

    def __init__(self) -> None:
        self._snapshot: read.Snapshot | None = None

    def keep(self, setup: MemberSetup, keys: _core.SnapshotReader | None) -> None:
        """The keys lack the writes of a separate WAL, so they are of no use with one."""
        self._snapshot = read.Snapshot(keys, str(setup.data_dir)) if keys and not separate_wal.find(setup) else None

    def close(self) -> None:
        self._snapshot = None

    def ask[R](self, question: Callable[[read.Snapshot], R]) -> R | None:
        """Return `None` if no keys are open, or if etcd has changed them since."""
        with suppress(EtcdError, OSError):
            return None if self._snapshot is None else question(self._snapshot)
        return None
