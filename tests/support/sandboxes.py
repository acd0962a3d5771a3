"""Sandboxes stand in for containers and hosts: each has its own network, processes, settings and data. Needs root.

Unlike a test machine, a sandbox boots no system, so it starts at once and has no systemd.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest

from dcos_etcd._servers.processes import spawn_process
from support.bare_machine import HIDDEN
from support.command_line import check_diagnostic
from support.etcd.flags import GO_VARIABLES
from support.needs import check_declared
from support.waiting import wait_until

NAMESPACES = ("--net", "--mount", "--pid", "--uts")
VARIABLES = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **GO_VARIABLES}

FIRST_PROCESS = """
echo "$0" > /proc/sys/kernel/hostname
mount -n -t tmpfs layers /run
for directory in /etc /opt; do
    mkdir -p /run/upper$directory /run/work$directory
    mount -n -t overlay -o lowerdir=$directory,upperdir=/run/upper$directory,workdir=/run/work$directory own $directory
done
for directory in "$@"; do
    [ ! -d "$directory" ] || mount -n -t tmpfs -o mode=755 empty "$directory"
done
rm -f /etc/hosts /etc/hostname /etc/resolv.conf
echo "$0" > /etc/hostname
ip link set lo up
mkfifo /run/entrypoint
echo ready
. /run/entrypoint
"""


class Sandbox:
    """Files may be written below /etc, /opt, /run, /var/lib and /var/log. All others are those of the host."""

    def __init__(self, name: str, address: str, log: Path) -> None:
        self.name, self.address, self.log = name, address, log
        self.variables = dict(VARIABLES)
        self._children: list[subprocess.Popen[bytes]] = []
        needed = [Path(path).resolve() for path in (sys.executable, __file__, log)]
        hidden = (*HIDDEN, "/var/log")
        if any(path.is_relative_to(directory) for path in needed for directory in hidden):
            pytest.skip("a sandbox would hide Python, the tests or their temporary directory")
        unshare = [str(shutil.which("unshare")), *NAMESPACES, "--mount-proc", "--kill-child"]
        self._process = spawn_process([*unshare, "sh", "-ec", FIRST_PROCESS, name, *hidden], log)
        assert wait_until(log.read_text) == "ready\n", log.read_text()
        self.pid = int(Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text())

    def close(self) -> None:
        """The kernel ends all processes of the sandbox with the first one."""
        if self._process.poll() is None:
            os.kill(self.pid, signal.SIGKILL)
        for process in (*self._children, self._process):
            process.send_signal(signal.SIGCONT)  # nsenter stops when its child does
            process.wait()

    def path(self, path: str) -> Path:
        return Path(f"/proc/{self.pid}/root{path}")

    def write(self, path: str, text: str) -> None:
        file = self.path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o700 if text.startswith("#!") else 0o600)

    def mount(self, volume: Path, path: str) -> None:
        volume.mkdir(mode=0o700, exist_ok=True)
        self.path(path).mkdir(parents=True, exist_ok=True)
        self.check("mount", "-n", "--bind", volume, path)

    def run(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self._enter(*words), input="", capture_output=True, text=True, timeout=120, check=False)
        return check_diagnostic(words, done)

    def check(self, *words: str | Path) -> None:
        done = self.run(*words)
        assert done.returncode == 0, done

    def spawn(self, *words: str | Path) -> subprocess.Popen[bytes]:
        """Starts a service of a host. Its output goes to `log`."""
        self._children.append(spawn_process(self._enter(*words), self.log))
        return self._children[-1]

    def become(self, *words: str | Path) -> None:
        """Replaces the first process, as the entrypoint of a container does."""
        self.path("/run/entrypoint").write_text(f"exec {shlex.join(self._command(*words))}\n")

    def _command(self, *words: str | Path) -> list[str]:
        return ["env", "-i", "-C", "/var/lib", *map("=".join, self.variables.items()), *map(str, words)]

    def _enter(self, *words: str | Path) -> list[str]:
        return [str(shutil.which("nsenter")), f"--target={self.pid}", *NAMESPACES, *self._command(*words)]


def address_of(number: int) -> str:
    return f"10.78.0.{number + 1}"


class Network(ExitStack):
    """Sandboxes on a bridge without a route out. At the end, they are killed and `directory` is deleted."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        check_declared("root")
        if os.geteuid() != 0 or not all(map(shutil.which, ("ip", "unshare", "nsenter"))):
            pytest.skip("sandboxes need root, iproute2 and util-linux")
        if subprocess.run(["unshare", *NAMESPACES, "true"], capture_output=True, check=False).returncode:
            pytest.skip("sandboxes need namespaces, which a container may forbid")
        self.directory, self._count = directory, 0
        self.callback(shutil.rmtree, directory)
        self._switch = Sandbox("switch", "", directory / "switch.log")
        self.callback(self._switch.close)
        self._switch.check("ip", "link", "add", "name", "bridge0", "up", "type", "bridge")

    def add(self, name: str, hosts: Mapping[str, str] | None = None) -> Sandbox:
        """Starts a sandbox with the next address. `hosts` has the addresses of the names that it can resolve."""
        sandbox = Sandbox(name, address_of(self._count), self.directory / f"{self._count}.log")
        self.callback(sandbox.close)
        self._count += 1
        wire = f"ip link add wire{self._count} up master bridge0 type veth peer name eth0 netns {sandbox.pid}"
        subprocess.run(["nsenter", f"--target={self._switch.pid}", "--net", *wire.split()], check=True)
        sandbox.check("sh", "-ec", f"ip addr add {sandbox.address}/24 dev eth0; ip link set eth0 up")
        known = {"localhost": "127.0.0.1", name: sandbox.address, **(hosts or {})}
        sandbox.write("/etc/hosts", "".join(f"{address} {host}\n" for host, address in known.items()))
        return sandbox
