"""Keeps the program of a pod running, for the stand-in for the kubelet."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

EVENTS = Path("/var/log/events")
"""Has a line `NANOSECONDS ACTION SERVICE` for each `start`, `stop` (the signal) and `exit`."""

RESTART_DELAY, STOP_TIMEOUT = 1, 30


class Service:
    """A program that runs with the command that `poll` gets. Its log has the place and the lines of a container's."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._process: subprocess.Popen[bytes] | None = None
        self._version: str | None = None
        self._deadline: float | None = None
        self._next_start = 0.0

    def poll(self, version: str | None, words: list[str]) -> None:
        """Stop the program if the version of its settings has changed, and start it if there is one."""
        now = time.monotonic()
        if self._process and self._process.poll() is not None:
            self._record("exit")
            self._process, self._next_start = None, now if self._deadline else now + RESTART_DELAY
        if self._process and version != self._version and self._deadline is None:
            self._record("stop")
            self._process.terminate()
            self._deadline = now + STOP_TIMEOUT
        if self._process and self._deadline and now > self._deadline:
            self._process.kill()
        if self._process is None and version is not None and now >= self._next_start:
            self._version, self._deadline = version, None
            self._record("start")
            self._start(words)

    def _start(self, words: list[str]) -> None:
        log = Path(f"/var/log/pods/kube-system_{self.name}-node_1/{self.name}/0.log")
        log.parent.mkdir(parents=True, exist_ok=True)
        script = 'exec "$@" > >(sed -u "s/^/2000-01-01T00:00:00Z stderr F /" >> "$0") 2>&1'
        self._process = subprocess.Popen(["bash", "-c", script, log, *words], cwd="/")

    def _record(self, action: str) -> None:
        with EVENTS.open("a") as file:
            file.write(f"{time.time_ns()} {action} {self.name}\n")
