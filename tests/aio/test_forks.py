"""Tests of `fork`: the parent and the child can both use the package."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import shutil
import socket
import sys
import threading
import uuid
from multiprocessing.connection import Connection
from pathlib import Path

import pytest

import dcos_etcd
from aio.tasks import TIMEOUT, list_names
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.faults.faulty_servers import TcpProxy
from support.stores.object_stores import ObjectStore

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def use_package_in_child(
    answer: Connection, endpoints: list[str], snapshot: dcos_etcd.Snapshot, directory: Path
) -> None:
    """Back up, verify, compare and read in a child process, with its own event loops."""

    async def run_coroutines() -> tuple[int, str, bool]:
        report, verified = await asyncio.gather(
            aio.backup(directory / f"{os.getpid()}.tar.zst", endpoints=endpoints, **LONG_TIMEOUTS),
            aio.verify(snapshot_path),
        )
        compared = await aio.compare(snapshot, endpoints, only_keys=True, **LONG_TIMEOUTS)
        return report.manifest.revision, verified.sha256, compared.equal

    snapshot_path = directory / "parent.tar.zst"
    first = asyncio.run(run_coroutines())
    listed = dcos_etcd.member_list(endpoints, **LONG_TIMEOUTS)
    answer.send((*first, len(listed.members), len(snapshot), snapshot["/7"].value[:20]))


def list_members(endpoints: list[str]) -> None:
    listed = asyncio.run(aio.member_list(endpoints, **LONG_TIMEOUTS))
    sys.exit(6 + len(listed.members))


def test_workers_of_multiprocessing_can_use_the_package(member: Cluster, archive: Path, tmp_path: Path) -> None:
    shutil.copy(archive, tmp_path / "parent.tar.zst")
    dcos_etcd.member_list(**member.access)
    sha256 = asyncio.run(aio.verify(archive)).sha256
    forking = multiprocessing.get_context("fork")
    with dcos_etcd.open(archive) as snapshot:
        value = snapshot["/7"].value[:20]
        workers = []
        for _ in range(2):
            parent_end, child_end = forking.Pipe()
            arguments = (child_end, member.endpoints, snapshot, tmp_path)
            worker = forking.Process(target=use_package_in_child, args=arguments, daemon=True)
            worker.start()
            workers.append((worker, parent_end))
        assert asyncio.run(aio.verify(archive)).sha256 == sha256
        for worker, parent_end in workers:
            assert parent_end.poll(TIMEOUT), "the child does not answer"
            assert parent_end.recv() == (41, sha256, True, 1, 40, value)
            worker.join(TIMEOUT)
            assert worker.exitcode == 0
        assert snapshot["/7"].value[:20] == value


@pytest.mark.parametrize("child_reads", [True, False], ids=["read", "close"])
def test_the_child_and_the_parent_can_read_a_snapshot_in_a_bucket(
    member: Cluster, object_store: ObjectStore, monkeypatch: pytest.MonkeyPatch, *, child_reads: bool
) -> None:
    url = dcos_etcd.backup(f"{object_store.url}/{uuid.uuid4()}/", **member.access).path

    def count_bytes() -> int:
        return sum(len(entry.value) for entry in snapshot.values())

    def use_snapshot() -> None:
        assert not child_reads or count_bytes() == 8_000_000
        snapshot.close()

    with dcos_etcd.open(url) as snapshot:
        # The child must keep the key with which the snapshot was opened.
        monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
        child = multiprocessing.get_context("fork").Process(target=use_snapshot, daemon=True)
        child.start()
        child.join(TIMEOUT)
        child.kill()

        assert (child.exitcode, count_bytes()) == (0, 8_000_000)


class PausingProxy(TcpProxy):
    """A proxy that pauses after the first `limit` bytes, until `resumed` is set."""

    def __init__(self, server: str, limit: int) -> None:
        super().__init__(server)
        self._bytes_left = limit
        self.paused, self.resumed = threading.Event(), threading.Event()

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:  # noqa: ARG002
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            self.paused.set()
            self.resumed.wait(TIMEOUT)
        return False


def test_a_fork_during_a_backup_does_not_affect_the_backup(member: Cluster, tmp_path: Path) -> None:
    child = multiprocessing.get_context("fork").Process(target=list_members, args=(member.endpoints,))

    async def fork_during_backup(proxy: PausingProxy) -> None:
        task = asyncio.ensure_future(aio.backup(tmp_path / "etcd.tar.zst", endpoints=proxy.url, **LONG_TIMEOUTS))
        assert await asyncio.to_thread(proxy.paused.wait, TIMEOUT)
        child.start()
        child.join(TIMEOUT)
        proxy.resumed.set()
        await task

    with PausingProxy(member.endpoints[0], limit=4_000_000) as proxy:
        asyncio.run(fork_during_backup(proxy))

    assert child.exitcode == 7
    assert list_names(tmp_path) == ["etcd.tar.zst"]
    dcos_etcd.verify(tmp_path / "etcd.tar.zst")
