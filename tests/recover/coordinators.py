"""Runs `recover` in the background, and holds it at a chosen step through `relay.py`."""

from __future__ import annotations

import os
import secrets
import shlex
import signal
import socket
import subprocess
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from recover.sites import build_command
from support.machines.hosts import TEMPORARY
from support.waiting import TIMEOUT, wait_until

if TYPE_CHECKING:
    from recover.sites import Site
    from support.machines.hosts import Host

RELAY = Path(__file__).with_name("relay.py")


class Step(NamedTuple):
    """A message between the coordinator and a host: the call (`before`) or its answer (`after`)."""

    host: str
    moment: str
    call: str


class Point(NamedTuple):
    """The moment at which so many members have carried out a call, and the others have not got it."""

    call: str
    done: int = 0

    def __str__(self) -> str:
        return f"{self.call}-on-{self.done}" if self.done else f"before-{self.call}"


class Coordinator:
    """A running command with `--yes`. As a context manager, it waits for the point, and kills it at the end.

    Attributes:
        steps: All messages so far.
        passed: The hosts that were allowed to carry out the call of the point.
    """

    timeout = TIMEOUT

    def __init__(self, site: Site, point: Point, *words: str, on: Host | None = None, command: str = "recover") -> None:
        host = on or site.workstation
        self.steps: list[Step] = []
        self.passed: list[str] = []
        self._point: Point | None = point
        self._held: dict[Step, socket.socket] = {}
        self._lock = threading.Lock()
        address = f"{TEMPORARY}/relay-{secrets.token_hex(4)}"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(host.machine.path(address)))
        host.machine.path(address).chmod(0o666)
        self._listener.listen()
        threading.Thread(target=self._serve, daemon=True).start()
        host.install(RELAY, f"{TEMPORARY}/relay.py")
        relay = shlex.join(["/usr/lib/stand-ins/python", "-I", "-S", f"{TEMPORARY}/relay.py", address])
        self._output, self._errors = (tempfile.TemporaryFile("w+") for _ in range(2))  # noqa: SIM115
        self._process = subprocess.Popen(
            host.machine.enter(*self.build_command(host, relay, command, *words, "--yes")),
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._errors,
            env=host.machine.environment,
        )

    def build_command(self, host: Host, relay: str, *words: str) -> list[str | Path]:
        """Return the command line that reaches the agents through the relay."""
        return build_command(host, *words, "--ssh", relay)

    def __enter__(self) -> Self:
        try:
            wait_until(self._has_arrived, self.timeout)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self._listener.shutdown(socket.SHUT_RDWR)
        for resource in (self._listener, self._output, self._errors):
            resource.close()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                relay, _ = self._listener.accept()
                with relay.makefile() as lines, self._lock:
                    step = Step(*lines.readline().split() or ("", "", ""))
                    self.steps.append(step)
                    if self._holds(step):
                        if cut := self._held.get(step):
                            cut.close()
                        self._held[step] = relay
                    else:
                        _answer(relay)

    def _holds(self, step: Step) -> bool:
        if self._point is None or step.call != self._point.call:
            return False
        if step.moment == "before" and len(self.passed) < self._point.done:
            self.passed.append(step.host)
            return False
        return True

    def _has_arrived(self) -> bool:
        assert self._process.poll() is None, self.finish()
        assert self._point
        with self._lock:
            return bool(self._held) and sum(step.moment == "after" for step in self._held) >= self._point.done

    def wait_for(self, host: str) -> None:
        """Wait until this host has reached the point too."""
        wait_until(lambda: any(step.host == host for step in [*self._held]))

    def go_on(self, point: Point | None = None, *, cut: str | None = None) -> None:
        """Let the coordinator run to the next point or to its end. The connection to the host `cut` ends instead."""
        if cut:
            self.wait_for(cut)
        with self._lock:
            self._point, self.passed = point, []
            for step, relay in self._held.items():
                if step.host == cut:
                    relay.close()
                else:
                    _answer(relay)
            self._held.clear()
        if point:
            wait_until(self._has_arrived)

    def finish(self) -> subprocess.CompletedProcess[str]:
        """Let the coordinator run to its end, and return its exit status and output."""
        self.go_on()
        status = self._process.wait(180)
        for file in (self._output, self._errors):
            file.seek(0)
        return subprocess.CompletedProcess(self._process.args, status, self._output.read(), self._errors.read())

    def send_signal(self, number: int) -> None:
        # The coordinator is the child of nsenter, which stops whenever its child stops.
        pid = self._process.pid
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            with suppress(ProcessLookupError):
                os.kill(int(child), number)
        if number in {signal.SIGCONT, signal.SIGKILL}:
            self._process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        """Kill the coordinator. The messages that are held never arrive."""
        if self._process.poll() is None:
            self.send_signal(signal.SIGKILL)
            self._process.wait()
        with self._lock:
            self._point = None
            for relay in self._held.values():
                relay.close()
            self._held.clear()


def _answer(relay: socket.socket) -> None:
    with relay, suppress(OSError):
        relay.sendall(b"\n")


def kill_at(site: Site, point: Point, *words: str, on: Host | None = None) -> None:
    """Run `recover --yes`, and kill it at a point."""
    with Coordinator(site, point, *words, on=on) as coordinator:
        coordinator.kill()
