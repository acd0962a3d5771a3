"""Runs another program, and ends it if the work is cancelled.

The timeouts of `subprocess` never expire under a frozen clock, so nothing here uses them.
"""

import io
import os
import selectors
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Any

from dcos_etcd._calls.waiting import pause, wait_for

_EXIT_INTERVAL = 0.002
_PIPE_SIZE = 1 << 16


def run_program(words: Sequence[str | Path], timeout: float, **options: Any) -> subprocess.CompletedProcess[Any]:  # noqa: ANN401
    """Return the status and the output of a program. `options` are those of `Popen`; by default it gets no input.

    Raises:
        subprocess.TimeoutExpired: The program was killed after the timeout.
    """

    def collect(seconds: float) -> bool:
        for key, _ in pipes.select(seconds) if pipes.get_map() else ():
            if not key.data.write(os.read(key.fd, _PIPE_SIZE)):
                pipes.unregister(key.fd)
        return not pipes.get_map() and _has_exited(process)

    options.setdefault("stdin", subprocess.DEVNULL)
    pipe = subprocess.PIPE
    with selectors.PollSelector() as pipes, subprocess.Popen(words, stdout=pipe, stderr=pipe, **options) as process:  # noqa: S603
        try:
            outputs = {stream: io.BytesIO() for stream in (process.stdout, process.stderr) if stream}
            for stream, output in outputs.items():
                pipes.register(stream, selectors.EVENT_READ, output)
            if not wait_for(collect, timeout):
                raise subprocess.TimeoutExpired(words, timeout)
        finally:
            process.kill()
    return subprocess.CompletedProcess(words, process.returncode, *(_decode(*pair) for pair in outputs.items()))


def wait_for_exit(process: subprocess.Popen[Any], timeout: float) -> bool:
    """Return whether a process has ended within the timeout."""
    return wait_for(lambda _: _has_exited(process), timeout)


def _has_exited(process: subprocess.Popen[Any]) -> bool:
    if process.poll() is None:
        pause(_EXIT_INTERVAL)
    return process.poll() is not None


def _decode(stream: IO[Any], output: io.BytesIO) -> str | bytes:
    """Return text if the options of `Popen` have asked for it."""
    data = output.getvalue()
    return data.decode(stream.encoding, stream.errors or "strict") if isinstance(stream, io.TextIOWrapper) else data
