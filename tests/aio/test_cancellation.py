"""Tests of cancellation: the work has ended when the `await` ends, and no incomplete files are left."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from aio.tasks import SLOW_RATE, TIMEOUT, expect_cancelled, list_names, start_task
from dcos_etcd import aio
from dcos_etcd.testing import Cluster, Member, make_snapshot
from support.command_line import run_program
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.faulty_servers import SilentServer, StallingProxy
from support.processes import list_open_files
from support.waiting import wait_until


@pytest.mark.parametrize("compact", [False, True], ids=["copied database", "rewritten database"])
@pytest.mark.parametrize("stage", ["read", "check", "sync"])
def test_cancelling_a_restore_in_any_stage_leaves_nothing_or_a_complete_member(
    archive: Path, tmp_path: Path, stage: str, *, compact: bool
) -> None:
    """The event loop gets the progress event later than the stage starts. The restore can be complete by then."""

    async def check() -> None:
        def cancel(event: dcos_etcd.Progress) -> None:
            if event.stage == stage:
                task.cancel()

        task = asyncio.ensure_future(
            aio.restore(archive, data_dir=tmp_path / "m.etcd", compact=compact, progress=cancel)
        )
        await expect_cancelled(task)

    asyncio.run(check())

    if list_names(tmp_path):
        member_dir = tmp_path / "m.etcd" / "member"
        dcos_etcd.verify(member_dir / "snap" / "db", skip_hash_check=True)
        assert list((member_dir / "wal").glob("*.wal"))


@pytest.mark.parametrize("function", ["backup", "member_list", "diagnose", "compare", "plan_put_back", "put_back"])
def test_cancelling_works_if_the_server_does_not_answer(
    silent_server: SilentServer, archive: Path, tmp_path: Path, function: str
) -> None:
    patient: dict[str, Any] = {"dial_timeout": 600, "command_timeout": 600}
    endpoint = silent_server.url
    works: dict[str, Callable[[], Coroutine[Any, Any, object]]] = {
        "backup": lambda: aio.backup(tmp_path / "etcd.tar.zst", endpoints=endpoint, **patient),
        "member_list": lambda: aio.member_list(endpoint, **patient),
        "diagnose": lambda: aio.diagnose(endpoint, **patient),
        "compare": lambda: aio.compare(archive, [endpoint], **patient),
        "plan_put_back": lambda: aio.plan_put_back(archive, endpoint, prefix="/", **patient),
        "put_back": lambda: aio.put_back(archive, endpoint, prefix="/", **patient),
    }

    async def check() -> None:
        task = asyncio.ensure_future(works[function]())
        await asyncio.to_thread(silent_server.wait_for_connection)
        task.cancel()
        await expect_cancelled(task)

    asyncio.run(check())
    assert list_names(tmp_path) == []


def test_a_cancelled_put_back_can_be_continued_by_another_run(tmp_path: Path) -> None:
    path = tmp_path / "snapshot.db"
    make_snapshot(path, {f"/{number}": b"x" * 300_000 for number in range(20)})

    async def check(cluster: Cluster) -> None:
        with StallingProxy(cluster.endpoints[0], limit=3_000_000) as server:
            plan = await aio.plan_put_back(path, server.url, prefix="/", dial_timeout=TIMEOUT, command_timeout=600)
            task = asyncio.ensure_future(aio.apply(plan))
            assert await asyncio.to_thread(server.stalled.wait, TIMEOUT)
            task.cancel()
            await expect_cancelled(task)
        await aio.put_back(path, prefix="/", **cluster.access)
        compared = await aio.compare(path, cluster.endpoints, ignore_rewritten=True, only_keys=True, **LONG_TIMEOUTS)
        assert compared.equal

    with Cluster(1, extra_args=QUICK_START) as cluster:
        asyncio.run(check(cluster))


def test_a_cancelled_recording_saves_all_changes(tmp_path: Path) -> None:
    async def record_one_change(cluster: Cluster) -> int:
        started = asyncio.Event()
        # Only the cancellation can save the change, because the delay is long.
        task = asyncio.create_task(
            aio.Repository(tmp_path).record(max_delay=600, on_start=started.set, **cluster.access)
        )
        await asyncio.wait_for(started.wait(), TIMEOUT)
        revision = connect(cluster).put(b"key", b"value")
        task.cancel()
        await expect_cancelled(task)
        return revision

    with Cluster(1, extra_args=QUICK_START) as cluster:
        revision = asyncio.run(record_one_change(cluster))

    with dcos_etcd.open(tmp_path, revision=revision) as snapshot:
        assert snapshot["key"].value == b"value"


def test_cancelling_again_does_not_skip_the_cleanup(member: Cluster, tmp_path: Path) -> None:
    async def check() -> None:
        task = await start_task(aio.backup, tmp_path / "etcd.tar.zst", max_rate=SLOW_RATE, **member.access)
        assert len(list_open_files(os.getpid(), tmp_path)) == 1
        for _ in range(5):
            task.cancel()
            await asyncio.sleep(0)
        await expect_cancelled(task)
        assert list_open_files(os.getpid(), tmp_path) == []
        assert list_names(tmp_path) == []

    asyncio.run(check())


def test_closing_a_coroutine_stops_its_work(member: Cluster, tmp_path: Path) -> None:
    """A closed coroutine can't wait for the cleanup, which then ends shortly after."""

    async def check() -> None:
        work = aio.backup(tmp_path / "etcd.tar.zst", max_rate=SLOW_RATE, **member.access)
        work.send(None)
        while not list_open_files(os.getpid(), tmp_path):  # noqa: ASYNC110 - there is no event for open files
            await asyncio.sleep(0.01)
        work.close()
        while list_open_files(os.getpid(), tmp_path):  # noqa: ASYNC110 - there is no event for open files
            await asyncio.sleep(0.01)
        assert list_names(tmp_path) == []

    asyncio.run(asyncio.wait_for(check(), TIMEOUT))


def test_ctrl_c_in_asyncio_run_cancels_a_backup(member: Cluster, tmp_path: Path) -> None:
    program = f"""
import asyncio, sys
from dcos_etcd import aio
def report(progress):
    if progress.done:
        print("started", flush=True)
asyncio.run(aio.backup(sys.argv[1], max_rate={SLOW_RATE}, **{member.access}, progress=report))
"""
    with subprocess.Popen(
        [sys.executable, "-c", program, tmp_path / "etcd.tar.zst"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "started\n"
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=TIMEOUT)

    assert process.returncode == -signal.SIGINT
    assert errors.splitlines()[-1] == "KeyboardInterrupt"
    assert list_names(tmp_path) == []


def test_an_interpreter_that_exits_during_a_backup_prints_no_error(member: Cluster, tmp_path: Path) -> None:
    program = f"""
import asyncio, sys, threading
from dcos_etcd import aio
started = threading.Event()
work = aio.backup(sys.argv[1], max_rate={SLOW_RATE}, **{member.access}, progress=lambda _: started.set())
threading.Thread(target=asyncio.run, args=(work,), daemon=True).start()
started.wait()
"""
    ran = run_program(program, tmp_path / "etcd.tar.zst")

    assert (ran.returncode, ran.stderr) == (0, "")
    assert not (tmp_path / "etcd.tar.zst").exists()


def test_cancelling_a_test_restore_stops_its_servers(
    member: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcos_etcd.Repository(tmp_path).backup(**member.access)
    servers: list[Member] = []

    def is_never_ready(server: Member) -> bool:
        servers.append(server)
        return False

    async def check() -> None:
        task = asyncio.ensure_future(aio.Repository(tmp_path).drill(members=1))
        await asyncio.to_thread(wait_until, lambda: servers)
        task.cancel()
        await expect_cancelled(task)

    monkeypatch.setattr(Member, "ready", is_never_ready)
    asyncio.run(check())

    assert (servers[0].running, servers[0].data_dir.exists()) == (False, False)
