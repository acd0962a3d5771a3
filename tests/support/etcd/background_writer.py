"""Writes keys to a cluster while a test does something else."""

from __future__ import annotations

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from dcos_etcd.testing import Cluster
from support.etcd.gateway import connect
from support.waiting import wait_until

PAUSE = 0.002
"""Seconds between two writes, in which a test can read the database without a change."""


class BackgroundWriter:
    """Writes keys on a thread within a `with` block, so that the database grows. The block begins after a write."""

    def __init__(self, cluster: Cluster, value_len: int = 9000) -> None:
        self._value_len = value_len
        self._gateway = connect(cluster)
        self._stop = threading.Event()
        self._pool = ThreadPoolExecutor(1)
        self._count = 0

    def _write_keys(self) -> None:
        while not self._stop.is_set():
            self._gateway.put(b"key%d" % (self._count % 7), random.Random(self._count).randbytes(self._value_len))
            self._count += 1
            time.sleep(PAUSE)

    def wait_for_write(self) -> None:
        """Waits until another write has ended."""
        count = self._count
        wait_until(lambda: self._count > count or self._writing.done())

    def __enter__(self) -> Self:
        self._writing = self._pool.submit(self._write_keys)
        self.wait_for_write()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._pool.shutdown()
        self._writing.result()  # raises the error of a failed write
