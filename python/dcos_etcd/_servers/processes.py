"""Starts servers that are killed when this process ends, and reserves ports for them."""

import functools
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent import futures  # `ThreadPoolExecutor` itself can't be imported in an atexit handler
from contextlib import nullcontext
from pathlib import Path

from dcos_etcd._calls.job import Job
from dcos_etcd._servers.binaries import clean_environ

_LAUNCHER = """
import ctypes, os, sys
PR_SET_PDEATHSIG = 1
SIGKILL = 9  # the import of `signal` would take a third of the time of this program
ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, SIGKILL)
# If the parent process ended before prctl was called, the kernel sends no signal.
if os.getppid() != int(sys.argv[1]):
    sys.exit("the process that started this one is gone")
os.execv(sys.argv[2], sys.argv[2:])
"""


@functools.cache
def _spawner(_pid: int) -> futures.ThreadPoolExecutor:
    """Return the single thread of this process that starts servers.

    The kernel sends the parent-death signal when the *thread* that started a server ends, not when its process ends. So
    all servers are started from one thread that runs until the interpreter exits. The argument is the process id,
    because a fork of this process needs a new thread.
    """
    return futures.ThreadPoolExecutor(max_workers=1, thread_name_prefix="etcd-spawner")


def spawn_process(
    command: list[str], log: Path, *, has_stdin: bool = False, cwd: Path | None = None
) -> subprocess.Popen[bytes]:
    """Start a server that is killed when this process ends. Its output is appended to a log file."""
    if sys.platform == "linux":
        command = [sys.executable, "-I", "-S", "-c", _LAUNCHER, str(os.getpid()), *command]

    def start() -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            return subprocess.Popen(  # noqa: S603
                command,
                stdin=None if has_stdin else subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=cwd,
                env=clean_environ(),
                start_new_session=True,  # Ctrl-C on the terminal must stop only the tests
            )

    return _spawner(os.getpid()).submit(start).result()


async def run_in_thread[R](function: Callable[[], R]) -> R:
    """Await a blocking function. Unlike with `asyncio.to_thread`, a cancellation ends the waits of the function."""
    return await Job(lambda _caller: function(), nullcontext(lambda _progress: None)).run_async()


class ReservedPort:
    """A reserved port on 127.0.0.1.

    A socket is bound to the port but does not listen. With SO_REUSEADDR on both sockets, Linux still lets a server
    listen on the port (Go sets this option on all listeners), but never returns it as a free port to other programs.
    """

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._socket.bind(("127.0.0.1", 0))
        self.number: int = self._socket.getsockname()[1]

    def release_port(self) -> None:
        self._socket.close()
