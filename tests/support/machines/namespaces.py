"""Simulates machines with Linux namespaces, and a network switch that connects them.

A machine has its own network, processes, mounts and host name, see `machine.py`. On the host only its processes are
visible. They end with the process that created the machine.
"""

from __future__ import annotations

import ctypes
import errno
import functools
import json
import os
import platform
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from dcos_etcd._servers.binaries import clean_environ
from dcos_etcd._servers.processes import spawn_process
from support.command_line import check_diagnostic
from support.etcd.flags import GO_VARIABLES
from support.etcd.gateway import open_connection
from support.machines.machine import CLONE_NEWNET
from support.needs import check_declared
from support.terminal import Dialog, open_dialog

IMAGES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dcos-etcd" / "machines"
"""The Debian systems that `tools/machine_images.sh` builds."""

SUITES = ("bookworm", "trixie")

SUITE = "bookworm" if platform.libc_ver()[1].split(".") <= ["2", "36"] else "trixie"
"""The default system. The machines run the Python of the host, so their C library must not be older."""

NODE = "node"
"""The newest system with a container runtime, which `make nodes` builds."""

START_TIMEOUT = 60.0
"""Seconds to wait until the mounts of a machine are ready."""

POLL_INTERVAL = 0.01
"""Seconds between two checks while waiting."""

PROGRAM = Path(__file__).with_name("machine.py")


def skip_test_without_machines(suite: str = SUITE) -> None:
    check_declared("machines")
    if reason := find_obstacle():
        pytest.skip(f"the test machines need {reason}")
    if suite != NODE and SUITES.index(suite) < SUITES.index(SUITE):
        pytest.skip(f"the Python of this computer does not run on Debian {suite}")


@functools.cache
def find_obstacle() -> str | None:
    """Try to create a switch. Return what is missing, or `None`."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "root on Linux"
    if not all((IMAGES / suite).is_dir() for suite in SUITES):
        return "their Debian systems: run 'make machines' on Debian"
    if shutil.which("nsenter") is None:
        return "nsenter: install util-linux"
    try:
        with tempfile.TemporaryDirectory() as directory:
            Switch(Path(directory)).machine.end()
    except (OSError, RuntimeError) as error:
        return f"namespaces and cgroups version 2, which a container may forbid: {error}"
    return None


class MachineError(RuntimeError):
    """A machine did not start, or a command on it failed."""


@dataclass
class Machine:
    """A simulated machine. It runs as soon as the object is created.

    Args:
        name: The host name.
        directory: The root directory of the machine.
        image: The system that the machine boots. Without one, it is only a network, and has the files of the host.
        binds: Files of the host by the path in the machine at which they are mounted.
        environment: Environment variables for all commands.
    """

    name: str
    directory: Path
    image: Path | None = None
    binds: Mapping[str, Path] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        self._log = self.directory / "machine.log"
        ready = self.directory / "machine.pid"
        ready.unlink(missing_ok=True)
        plan = {
            "name": self.name,
            "root": self.image and str(self.directory),
            "image": str(self.image),
            "variables": GO_VARIABLES,
            "binds": [(str(source), target) for target, source in self.binds.items()],
            "ready": str(ready),
        }
        self._process = spawn_process([sys.executable, "-I", "-S", str(PROGRAM), json.dumps(plan)], self._log)
        self._in_network: ThreadPoolExecutor | None = None
        deadline = time.monotonic() + START_TIMEOUT
        while not ready.exists():
            if self._process.poll() is not None or time.monotonic() > deadline:
                self._process.kill()
                self._process.wait()
                log_lines = self._log.read_text(errors="replace").strip().splitlines()
                raise MachineError(f"{self.name} did not start: {log_lines[-1] if log_lines else 'no error message'}")
            time.sleep(POLL_INTERVAL)
        self.pid = int(ready.read_text())
        """The id of the first process of the machine, on the host."""

    def end(self) -> None:
        """Kill all processes of the machine, like a power loss, and wait until they have ended."""
        if self._in_network:
            self._in_network.shutdown()
            self._in_network = None
        if self.is_on:
            # When the first process ends, the kernel kills all other processes of the machine.
            os.kill(self.pid, signal.SIGKILL)
            self._process.wait()

    def path(self, path: str | Path) -> Path:
        """Return the path on the host for a file of the running machine."""
        return Path(f"/proc/{self.pid}/root{path}")

    @property
    def is_on(self) -> bool:
        return self._process.poll() is None

    def enter(self, *words: str | Path) -> list[str]:
        """Return the command of the host that runs a command on the machine."""
        return [
            "nsenter",
            f"--target={self.pid}",
            "--mount",
            "--uts",
            "--ipc",
            "--net",
            "--pid",
            "--",
            *map(str, words),
        ]

    def run(self, *words: str | Path, timeout: float = 120) -> subprocess.CompletedProcess[str]:
        """Run a command and return its output and exit status.

        A command or a script with `--ask` gets a terminal, whose screen becomes `stdout`, and the answer "y".
        """
        if any(re.search(r"(?<!\S)--ask(?!\S)", str(word)) for word in words):
            return self._confirm(*words, timeout=timeout)
        done = subprocess.run(
            self.enter(*words),
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            env=self.environment,
            timeout=timeout,
        )
        return check_diagnostic(words, done)

    @contextmanager
    def open_dialog(self, *words: str | Path, timeout: float = 120) -> Iterator[Dialog]:
        """Start a command on a terminal. Ctrl-C reaches the command, but not nsenter, which would hang up."""
        variables = (f"{name}={value}" for name, value in self.environment.items())
        command = self.enter("env", "--default-signal=INT", *words)
        with open_dialog(["env", "--ignore-environment", "--ignore-signal=INT", *variables, *command]) as dialog:
            dialog.timeout = timeout
            yield dialog

    def _confirm(self, *words: str | Path, timeout: float) -> subprocess.CompletedProcess[str]:
        with self.open_dialog(*words, timeout=timeout) as dialog:
            if is_asked := dialog.reaches_question():
                dialog.type("y\n")
            status = dialog.finish()
        assert is_asked or status != 0, f"it has succeeded without a question:\n{dialog.screen}"
        return subprocess.CompletedProcess(words, status, dialog.screen, "")

    def spawn(self, log: str, *words: str | Path) -> None:
        """Start a program that runs until the machine ends. Its output is appended to a file of the machine."""
        self.run_checked("sh", "-c", 'setsid --fork "$@" < /dev/null >> "$0" 2>&1', log, *words)

    def run_checked(self, *words: str | Path, timeout: float = 120) -> str:
        """Run a command, which must succeed, and return its output."""
        done = self.run(*words, timeout=timeout)
        if done.returncode != 0:
            output = done.stderr.strip() or done.stdout.strip()
            raise MachineError(
                f"{self.name}: {' '.join(map(str, words))[:200]}: exit status {done.returncode}: {output}"
            )
        return done.stdout

    def get(self, url: str, context: ssl.SSLContext | None = None, timeout: float = 5) -> str:
        """Send a GET request from the network of the machine, and return the text of the answer.

        Raises:
            OSError: The server does not answer.
        """
        with closing(self.open_connection(url, context, timeout)) as connection:
            try:
                connection.request("GET", urlsplit(url).path)
                return str(connection.getresponse().read(), "utf-8")
            except HTTPException as error:
                raise ConnectionError(f"{url}: the server stopped during the answer") from error

    def open_connection(self, url: str, context: ssl.SSLContext | None = None, timeout: float = 30) -> HTTPConnection:
        """Connect to a server from the network of the machine.

        Raises:
            OSError: The server does not accept the connection.
        """
        if self._in_network is None:
            # A separate thread enters the network namespace, because only the calling thread changes its namespace.
            self._in_network = ThreadPoolExecutor(1, initializer=self._enter_network)
        connection = open_connection(url, context, timeout)
        self._in_network.submit(connection.connect).result()
        return connection

    def _enter_network(self) -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        with Path(f"/proc/{self.pid}/ns/net").open("rb") as network:
            if libc.setns(network.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), errno.errorcode[ctypes.get_errno()])


class Switch:
    """A network switch: a machine that contains only a bridge."""

    def __init__(self, directory: Path) -> None:
        self.machine = Machine("switch", directory, environment=clean_environ())
        try:
            _ip(self.machine, "link add bridge0 type bridge forward_delay 0", "link set bridge0 up")
        except BaseException:
            self.machine.end()
            raise

    def connect(self, machine: Machine, address: str) -> None:
        """Connect a machine to the switch with an IP address."""
        wire = f"wire{machine.pid}"
        # The other machines remember the hardware address, so it must be the same after a restart.
        hardware = f"02:00:00:00:00:{int(address.rpartition('.')[2]):02x}"
        # The host's process id is used, because the command enters only the network namespace of the switch.
        _ip(
            self.machine,
            f"link add {wire} type veth peer name eth0 address {hardware} netns {machine.pid}",
            f"link set {wire} master bridge0 up",
        )
        _ip(machine, "link set lo up", f"addr add {address}/24 dev eth0", "link set eth0 up")

    def disconnect(self, machine: Machine) -> None:
        """Remove the cable of a machine. Its connections hang, because the other side gets no reset."""
        _ip(self.machine, f"link del wire{machine.pid}")


def _ip(machine: Machine, *commands: str) -> None:
    done = subprocess.run(
        ["nsenter", f"--target={machine.pid}", "--net", f"--root={IMAGES / SUITE}", "/bin/ip", "-batch", "-"],
        check=False,
        input="\n".join(commands),
        capture_output=True,
        text=True,
        timeout=60,
    )
    if done.returncode != 0:
        raise MachineError(f"{machine.name}: ip {'; '.join(commands)}: {done.stderr.strip()}")
