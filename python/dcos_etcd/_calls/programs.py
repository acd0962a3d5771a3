"""Runs another program, and ends it if the work is cancelled."""

import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from dcos_etcd._calls.waiting import wait_for


def run_program(words: Sequence[str | Path], timeout: float, **options: Any) -> subprocess.CompletedProcess[Any]:  # noqa: ANN401
    """Return the status and the output of a program. `options` are those of `Popen`; by default it gets no input.

    Raises:
        subprocess.TimeoutExpired: The program was killed after the timeout.
    """
    outputs: list[Any] = []

    def collect(seconds: float) -> bool:
        with suppress(subprocess.TimeoutExpired):
            outputs.extend(process.communicate(timeout=seconds))
        return bool(outputs)

    options.setdefault("stdin", subprocess.DEVNULL)
    pipe = subprocess.PIPE
    with subprocess.Popen(words, stdout=pipe, stderr=pipe, **options) as process:  # noqa: S603
        try:
            if not wait_for(collect, timeout):
                raise subprocess.TimeoutExpired(words, timeout)
        finally:
            process.kill()
    return subprocess.CompletedProcess(words, process.returncode, *outputs)
