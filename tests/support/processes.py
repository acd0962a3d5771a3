"""Helpers to wait for processes, to pause them, and to list their open files."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dcos_etcd.testing import Member
from support.waiting import wait_until

EXIT_TIMEOUT = 60.0


def is_running(pid: int) -> bool:
    """Returns whether any thread of a process runs. The first thread can end before the others."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        return state != "Z" or len([*Path(f"/proc/{pid}/task").iterdir()]) > 1
    except FileNotFoundError, ProcessLookupError:
        return False


def is_paused(pid: int) -> bool:
    """Returns whether SIGSTOP has reached all threads of a process."""
    try:
        stats = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/stat")]
    except FileNotFoundError, ProcessLookupError:  # a thread has just ended
        return False
    return {stat.rpartition(")")[2].split()[0] for stat in stats} == {"T"}


def wait_until_ended(pids: list[int]) -> bool:
    """Waits for processes to end. Returns False after a timeout."""
    deadline = time.monotonic() + EXIT_TIMEOUT
    while any(map(is_running, pids)) and time.monotonic() < deadline:
        time.sleep(0.05)
    return not any(map(is_running, pids))


def wait_until_stopped(member: Member) -> None:
    """Waits until a server that crashes has ended."""
    wait_until(lambda: not member.running)


@contextmanager
def pause_process(pid: int | None) -> Iterator[None]:
    """Stops a process within the `with` block. Its sockets stay open, but it does not answer."""
    assert pid
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def list_open_files(pid: int, directory: Path) -> list[str]:
    """Returns the paths of a process's open files in a directory, including deleted and unnamed files."""
    found = []
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            found.append(str(descriptor.readlink()))
    return [path for path in found if path.startswith(f"{directory}/")]
