"""Runs a command as on a new machine: with its own network and processes, no variables, and no settings of an etcd.

The default endpoint is then never the developer's etcd. A user namespace makes this work the same without root.
This file is also the first process in the namespaces.
"""

import fcntl
import functools
import json
import os
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

UNSHARE = ("unshare", "--map-root-user", "--net", "--mount", "--pid", "--mount-proc", "--kill-child")

HIDDEN = (
    *("/etc/etcd", "/etc/kubernetes", "/etc/rancher", "/opt/mesosphere", "/run", "/var/lib", "/var/snap"),
    *("/etc/systemd", "/lib/systemd", "/usr/lib/systemd", "/usr/local/lib/systemd"),
)
"""The directories in which commands search for the member of a machine, or keep a journal."""

SIOCSIFFLAGS, IFF_UP = 0x8914, 1


@functools.cache
def find_obstacle():
    """Returns why this machine has no user namespaces, or `None`."""
    try:
        done = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return "unshare of util-linux is not installed"
    return done.stderr.strip() if done.returncode else None


def run(command, directory, *, etcd, starts_etcd, stop_at=""):
    """Runs a command in a directory. `stdout` of the result also has its stderr.

    The binary `etcd` is on the `PATH`. With `starts_etcd`, it also runs, without flags. If the command prints
    `stop_at`, it gets SIGTERM.
    """
    plan = {"command": command, "etcd": etcd, "starts_etcd": starts_etcd, "stop_at": stop_at}
    first_process = [sys.executable, "-I", "-S", __file__, json.dumps(plan, default=str)]
    return subprocess.run(
        [*UNSHARE, *first_process], cwd=directory, input="", stdout=subprocess.PIPE, text=True, check=False
    )


def _prepare(needed):
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    for directory in HIDDEN:
        if Path(directory).is_dir() and not any(Path(path).resolve().is_relative_to(directory) for path in needed):
            subprocess.run(["mount", "--no-mtab", "-t", "tmpfs", "empty", directory], check=True)


def _start(etcd):
    directory = Path("server")
    directory.mkdir()
    with (directory / "log").open("w") as log:
        server = subprocess.Popen([etcd], cwd=directory, env={}, stderr=log)
    while "ready to serve client requests" not in (directory / "log").read_text():
        assert server.poll() is None, (directory / "log").read_text()
        time.sleep(0.02)


def _main(command, etcd, starts_etcd, stop_at):
    _prepare([Path.cwd(), sys.executable, __file__, etcd])
    if starts_etcd:
        _start(etcd)
    variables = {"PATH": f"{Path(etcd).parent}:{os.defpath}", "HOME": str(Path.cwd())}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        for line in process.stdout:
            sys.stdout.buffer.write(line)
            if stop_at and stop_at.encode() in line:
                process.terminate()
                stop_at = ""
    return process.returncode


if __name__ == "__main__":
    sys.exit(_main(**json.loads(sys.argv[1])))
