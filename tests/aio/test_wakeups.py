"""Tests of how a task wakes its event loop: without timers, and never after the loop or the interpreter has ended."""

from __future__ import annotations

import asyncio
import selectors
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import dcos_etcd
from aio.tasks import SLOW_RATE, TIMEOUT, list_names, start_task
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.command_line import run_program
from support.faults.faulty_servers import SilentServer

pytestmark = pytest.mark.slow


class TimerlessSelector(selectors.DefaultSelector):
    """Fails if the loop sleeps until a timer, or if nothing wakes it."""

    def __init__(self):
        super().__init__()
        self.sleeps = 0

    def select(self, timeout=None):
        if timeout == 0:
            return super().select(0)
        assert timeout is None, "the loop has a timer"
        self.sleeps += 1
        ready = super().select(TIMEOUT)
        assert ready, "nothing has woken the loop"
        return ready


@pytest.fixture
def selector():
    return TimerlessSelector()


@pytest.fixture
def loop(selector):
    loop = asyncio.SelectorEventLoop(selector)
    yield loop
    loop.close()


def test_a_result_and_an_error_wake_the_loop(loop, archive: Path, tmp_path: Path) -> None:
    assert loop.run_until_complete(aio.verify(archive)) == dcos_etcd.verify(archive)
    with pytest.raises(FileNotFoundError):
        loop.run_until_complete(aio.verify(tmp_path / "absent"))


def test_an_event_and_the_end_of_the_cleanup_wake_the_loop(loop, member: Cluster, tmp_path: Path) -> None:
    task = loop.run_until_complete(start_task(aio.backup, tmp_path / "a.tar.zst", max_rate=SLOW_RATE, **member.access))

    assert task.cancel()
    with pytest.raises(asyncio.CancelledError):
        loop.run_until_complete(task)
    assert list_names(tmp_path) == []


def test_an_idle_call_wakes_the_loop_only_at_its_end(loop, selector, silent_server: SilentServer, caplog) -> None:
    caplog.set_level("ERROR", "dcos_etcd")  # the warning about the endpoint would wake the loop too
    with pytest.raises(dcos_etcd.EtcdError):
        loop.run_until_complete(aio.member_list(silent_server.url, dial_timeout=0.5, command_timeout=0.5))

    assert selector.sleeps <= 1


def test_no_wakeup_is_lost_among_many_short_calls(tmp_path: Path) -> None:
    async def list_often() -> list[dcos_etcd.BackupList]:
        return [await aio.Repository(tmp_path).list() for _ in range(100)]

    def count_results(_: int) -> int:
        return len(asyncio.run(asyncio.wait_for(list_often(), TIMEOUT), debug=True))

    (tmp_path / "snapshots").mkdir()
    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(count_results, range(4))) == [100] * 4


def test_closing_the_loop_ends_the_work_and_its_threads_silently(member: Cluster, tmp_path: Path) -> None:
    program = f"""
        import asyncio, gc, os, sys
        from dcos_etcd import aio
        from support.waiting import wait_until
        loop = asyncio.new_event_loop()
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task
        stop = lambda progress: progress.done and loop.call_later(0, loop.call_soon, loop.stop)
        loop.create_task(aio.backup(sys.argv[1], max_rate={SLOW_RATE}, **{member.access}, progress=stop))
        loop.run_forever()
        loop.close()
        def count_threads():
            gc.collect()
            return len(os.listdir("/proc/self/task"))
        wait_until(lambda: count_threads() == 1)
    """
    ran = run_program(program, tmp_path / "etcd.tar.zst")

    assert (ran.returncode, ran.stderr) == (0, "")
    assert list_names(tmp_path) == []


def test_interpreters_end_cleanly_while_calls_wake_their_loops(tmp_path: Path) -> None:
    """Each forked child ends as a normal program does. A fork is much cheaper than a new interpreter."""
    program = """
        import asyncio, contextlib, os, sys, threading
        from dcos_etcd import aio

        async def call(busy):
            while True:
                with contextlib.suppress(FileNotFoundError):
                    await aio.verify(sys.argv[1])
                busy.release()

        async def call_many(busy):
            await asyncio.gather(*(call(busy) for _ in range(4)))

        for number in range(25):
            if os.fork() == 0:
                sys.setswitchinterval(1e-5)
                busy = threading.Semaphore(0)
                for _ in range(2):
                    threading.Thread(target=asyncio.run, args=(call_many(busy),), daemon=True).start()
                for _ in range(10 + number):
                    busy.acquire()
                sys.exit()
            print(os.wait()[1], flush=True)
    """
    ran = run_program(program, tmp_path / "absent")

    assert (ran.stdout.split(), ran.stderr) == (["0"] * 25, "")


@pytest.mark.parametrize(
    "ending",
    [
        "atexit.register(verify)",
        "atexit.register(verify); verify()",
        "verify(); atexit._clear(); verify()",
        "verify(); gc.disable(); last = Last(); last.cycle = last; del last",
    ],
    ids=["first call in a handler", "handler after a call", "cleared handlers", "finalizer"],
)
def test_calls_work_until_the_interpreter_ends(archive: Path, ending: str) -> None:
    program = f"""
        import asyncio, atexit, gc, sys
        from dcos_etcd import aio
        def verify(path=sys.argv[1]):
            print(asyncio.run(aio.verify(path)).sha256)
        class Last:
            def __del__(self):
                verify()
        {ending}
    """
    ran = run_program(program, archive)

    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.split() == [dcos_etcd.verify(archive).sha256] * (1 if ";" not in ending else 2)


def test_a_forked_child_can_cancel_an_inherited_call_and_end(silent_server: SilentServer, archive: Path) -> None:
    program = f"""
        import asyncio, os, selectors, sys, warnings
        from dcos_etcd import aio
        warnings.simplefilter("ignore", DeprecationWarning)
        # Unlike epoll, poll shares no registrations with the child.
        loop = asyncio.SelectorEventLoop(selectors.PollSelector())
        task = loop.create_task(aio.member_list("{silent_server.url}", dial_timeout=600, command_timeout=600))
        loop.run_until_complete(asyncio.sleep(0))
        if os.fork():
            print(os.wait()[1])
        else:
            print(asyncio.run(aio.verify(sys.argv[1])).status.revision)
        task.cancel()
        loop.run_until_complete(asyncio.wait([task]))
        print(task.cancelled())
    """
    ran = run_program(program, archive)

    assert (ran.stdout.split(), ran.stderr) == (["41", "True", "0", "True"], "")
