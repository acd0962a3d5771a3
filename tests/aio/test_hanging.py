"""A cancellation ends each wait for a program or an etcd that hangs. No timeout can end it: they are an hour long."""

import asyncio
import os
from contextlib import closing

import pytest

from aio.tasks import expect_cancelled
from dcos_etcd import aio
from support.faults.faulty_servers import SilentServer
from support.paths import ROOT
from support.waiting import wait_until

HOUR = 3600


def cancel_when(has_begun, coroutine):
    async def run():
        task = asyncio.ensure_future(coroutine)
        await asyncio.to_thread(wait_until, lambda: has_begun() or task.done())
        task.cancel()
        await expect_cancelled(task)

    asyncio.run(run())


@pytest.mark.parametrize("function", [aio.diagnose_all_members, aio.defrag])
@pytest.mark.parametrize(
    ("program", "target"), [("docker", {"containers": "etcd"}), ("kubectl", {"statefulset": "a/etcd"})]
)
def test_a_hanging_program_is_ended(tmp_path, monkeypatch, function, program, target):
    script, pid = tmp_path / program, tmp_path / "pid"
    script.write_text(f"#!/bin/sh\necho $$ >{pid}.new\nmv {pid}.new {pid}\nexec sleep {HOUR}\n")
    script.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    cancel_when(pid.exists, function(**target))

    with pytest.raises(ProcessLookupError):
        os.kill(int(pid.read_text()), 0)


def test_defrag_does_not_wait_for_a_silent_member():
    with closing(SilentServer()) as server:
        work = aio.defrag(endpoints=server.url, dial_timeout=HOUR, command_timeout=HOUR)

        cancel_when(lambda: server.wait_for_connection() or True, work)


def test_no_module_has_a_wait_of_its_own():
    sources = {path: path.read_text() for path in (ROOT / "python/dcos_etcd").rglob("*.py")}

    assert [path for path, text in sources.items() if "time.sleep(" in text or "subprocess.run(" in text] == []
