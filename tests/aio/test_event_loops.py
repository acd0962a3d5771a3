"""Tests of event loops: several tasks, threads, uvloop, and blocking calls in a running loop."""

from __future__ import annotations

import asyncio
import threading
import warnings
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from aio.tasks import SLOW_RATE, expect_cancelled, list_names, start_task
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.needs import needs


def test_several_coroutines_can_run_at_once(member: Cluster, archive: Path, tmp_path: Path) -> None:
    async def check() -> list[Any]:
        return await asyncio.gather(
            *(aio.backup(tmp_path / f"{number}.tar.zst", **member.access) for number in range(3)),
            aio.verify(archive),
            aio.restore(archive, data_dir=tmp_path / "m.etcd"),
            aio.compare(archive, member.endpoints, **LONG_TIMEOUTS),
            *(aio.member_list(**member.access) for _ in range(20)),
        )

    *backups, verified, restored, compared = asyncio.run(check())[:6]

    assert list_names(tmp_path) == ["0.tar.zst", "1.tar.zst", "2.tar.zst", "m.etcd"]
    assert {report.manifest.revision for report in backups} == {verified.status.revision}
    assert restored.sha256 == verified.sha256
    assert compared.counts.same == 40
    for report in backups:
        assert dcos_etcd.verify(report.path).status.total_key == verified.status.total_key


@needs("programs")
def test_uvloop_calls_progress_and_cancels(member: Cluster, tmp_path: Path) -> None:
    uvloop = pytest.importorskip("uvloop")

    async def check() -> None:
        threads: list[int] = []
        await aio.backup(
            tmp_path / "etcd.tar.zst", **member.access, progress=lambda _: threads.append(threading.get_ident())
        )
        assert {*threads} == {threading.get_ident()}
        task = await start_task(aio.backup, tmp_path / "b.tar.zst", max_rate=SLOW_RATE, **member.access)
        task.cancel()
        await expect_cancelled(task)
        assert list_names(tmp_path) == ["etcd.tar.zst"]

    loop = uvloop.new_event_loop()
    try:
        loop.run_until_complete(check())
    finally:
        loop.close()


def test_each_thread_can_have_its_own_event_loop(archive: Path) -> None:
    reports = []

    def verify_archive() -> None:
        reports.append(asyncio.run(aio.verify(archive)))

    threads = [threading.Thread(target=verify_archive) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert reports == [dcos_etcd.verify(archive)] * 3


def test_the_work_starts_only_when_it_is_awaited(member: Cluster, tmp_path: Path) -> None:
    never = aio.backup(tmp_path / "never.tar.zst", **member.access)
    later = aio.backup(tmp_path / "later.tar.zst", **member.access)
    assert list_names(tmp_path) == []

    with pytest.warns(RuntimeWarning, match="coroutine 'backup' was never awaited"):
        del never
    report = asyncio.run(later)

    assert report.path.name == "later.tar.zst"
    assert list_names(tmp_path) == ["later.tar.zst"]


def test_without_an_event_loop_the_error_names_asyncio_run(archive: Path) -> None:
    with pytest.raises(RuntimeError, match=r"no asyncio event loop is running: .* asyncio\.run"):
        aio.verify(archive).send(None)


def test_a_warning_points_to_the_caller(archive: Path, tmp_path: Path) -> None:
    dcos_etcd.restore(archive, data_dir=tmp_path / "m.etcd")
    db = tmp_path / "m.etcd" / "member" / "snap" / "db"

    for compare in (dcos_etcd.compare, lambda *sides: asyncio.run(compare_in_coroutine(*sides))):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            compare(db, archive)
        assert {warning.filename for warning in caught} == {__file__}
        assert {warning.category for warning in caught} == {dcos_etcd.SnapshotWarning}


async def compare_in_coroutine(a: Path, b: Path) -> dcos_etcd.Comparison:
    return await aio.compare(a, b)
