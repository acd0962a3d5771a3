"""Tests of the threads that run the network functions: first calls, thread limits and program exit."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import cluster_flags, run_program
from support.etcd.gateway import connect
from support.needs import needs

UNUSED_UID = (1 << 20) + os.getpid()
"""A user id without processes. Parallel test runs use different ids."""

TIMEOUT = 60
"""Seconds after which a program counts as hanging."""


def test_first_calls_can_run_in_many_threads() -> None:
    ran = run_program("""
        import threading
        import dcos_etcd
        results, barrier = [], threading.Barrier(8)
        def call():
            barrier.wait()
            try:
                dcos_etcd.member_list("http://127.0.0.1:1")
            except dcos_etcd.NoEndpointAvailableError:
                results.append("unavailable")
        threads = [threading.Thread(target=call) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        print(*results)
    """)

    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.split() == ["unavailable"] * 8


def run_with_limit(directory: Path, limit: int, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs Python as another user with a thread limit (`ulimit -u`). The user may still access all files."""
    if shutil.which("setpriv") is None:
        pytest.skip("a thread limit needs setpriv")
    user = [f"--reuid={UNUSED_UID}", "--clear-groups", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]
    limited = f'ulimit -u {limit}; exec "$@"'
    command = ["setpriv", *user, "bash", "-c", limited, "bash", sys.executable, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False, cwd=directory)


@pytest.mark.slow
@needs("root")
def test_backup_needs_four_threads(member: Cluster, tmp_path: Path) -> None:
    """The main thread, and one thread each for the network, the writer and the compression."""
    command = ["-m", "dcos_etcd", "backup", "a.tar.gz", *cluster_flags(member.access)]
    for limit in (2, 3):
        ran = run_with_limit(tmp_path, limit, *command)

        assert (ran.returncode, ran.stdout) == (1, "")
        line = ran.stderr.splitlines()[-1]
        assert line.startswith("dcos-etcdctl: error: ")
        assert "can't start another thread" in line
        assert "raise ulimit -u, TasksMax or pids.max" in line
        assert list(tmp_path.iterdir()) == []

    ran = run_with_limit(tmp_path, 4, *command)

    assert ran.returncode == 0, ran.stderr
    assert dcos_etcd.verify(tmp_path / "a.tar.gz").database_size > 0


@needs("root")
def test_raises_an_os_error_and_works_after_the_limit_is_raised(member: Cluster, tmp_path: Path) -> None:
    code = f"""
        import asyncio, errno, resource
        import dcos_etcd
        from dcos_etcd import aio
        access = {member.access}
        soft, hard = resource.getrlimit(resource.RLIMIT_NPROC)
        for limit in (1, 2, 3):
            resource.setrlimit(resource.RLIMIT_NPROC, (limit, hard))
            try:
                dcos_etcd.member_list(**access)
            except OSError as error:
                assert error.errno == errno.EAGAIN, error
        resource.setrlimit(resource.RLIMIT_NPROC, (hard, hard))
        print(len(dcos_etcd.member_list(**access).members))
        resource.setrlimit(resource.RLIMIT_NPROC, (1, hard))
        for work in (aio.member_list(**access), aio.verify("absent")):
            try:
                asyncio.run(work)
            except OSError as error:
                print(errno.errorcode[error.errno])
    """
    ran = run_with_limit(tmp_path, 50, "-c", textwrap.dedent(code))

    assert ran.stderr == ""
    assert ran.stdout.split() == ["1", "EAGAIN", "EAGAIN"]


def test_atexit_handler_can_await_a_backup(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.put("key", "value")  # an empty cluster would print a warning
    ran = run_program(
        f"""
        import asyncio, atexit, sys
        access = {etcd_state.access}
        @atexit.register
        def last():
            report = asyncio.run(dcos_etcd.aio.backup(sys.argv[1], **access))
            print("last", report.manifest.revision)
        import dcos_etcd
        print(len(dcos_etcd.member_list(**access).members))
        """,
        tmp_path / "etcd.tar.gz",
    )

    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.splitlines() == ["1", f"last {connect(etcd_state).read_revision()}"]
    dcos_etcd.verify(tmp_path / "etcd.tar.gz")


def test_nested_calls_in_several_threads(etcd_state: Cluster, tmp_path: Path) -> None:
    """There are more simultaneous calls than runtime threads."""
    all_are_running = threading.Barrier(4, timeout=TIMEOUT)

    def back_up_with_nested_calls(number: int) -> int:
        members: list[object] = []

        def list_members(_progress: dcos_etcd.Progress) -> None:
            if not members:
                all_are_running.wait()
            members.append(dcos_etcd.member_list(**etcd_state.access))

        dcos_etcd.backup(tmp_path / f"{number}.tar.zst", **etcd_state.access, progress=list_members)
        return len(members)

    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(back_up_with_nested_calls, range(4)))
    assert len(list(tmp_path.iterdir())) == 4
