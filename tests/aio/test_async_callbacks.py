"""An `async def` callback is awaited by a coroutine, and reported by a blocking function."""

import asyncio

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import make_snapshot
from support.waiting import TIMEOUT


async def fail(_):
    await asyncio.sleep(0)
    raise ZeroDivisionError


def test_the_job_awaits_its_callback(etcd, tmp_path):
    with pytest.raises(ZeroDivisionError):
        asyncio.run(aio.backup(tmp_path, on_report=fail, **etcd.access))


def test_differences_are_awaited_in_order(tmp_path):
    make_snapshot(tmp_path / "a.db", dict.fromkeys("abc", "old"))
    make_snapshot(tmp_path / "b.db", dict.fromkeys("abc", "new"))
    seen = []

    async def note(difference):
        seen.append(difference.key)
        await asyncio.sleep(0)
        seen.append(b",")

    asyncio.run(aio.compare(tmp_path / "a.db", tmp_path / "b.db", on_difference=note))

    assert b"".join(seen) == b"a,b,c,"


def test_a_recorder_awaits_its_callback_and_cancels_it(etcd, tmp_path):
    async def main():
        states = asyncio.Queue()

        async def hang(_):
            states.put_nowait("called")
            try:
                await asyncio.Event().wait()
            finally:
                states.put_nowait("cancelled")

        recorder = asyncio.create_task(aio.Repository(tmp_path).record(on_report=hang, **etcd.access))
        assert await states.get() == "called"
        recorder.cancel()
        with pytest.raises(asyncio.CancelledError):
            await recorder
        assert await states.get() == "cancelled"

    asyncio.run(asyncio.wait_for(main(), TIMEOUT))


@pytest.mark.filterwarnings("error")
def test_a_blocking_function_logs_a_warning_and_does_its_work(etcd, tmp_path, caplog):
    assert dcos_etcd.backup(tmp_path, on_report=fail, **etcd.access).path.exists()
    assert "`on_report` is async, so it does not run" in caplog.text
