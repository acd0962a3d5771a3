"""An etcd with any client URLs and TLS flags, and the question whether its own etcdctl connects."""

from __future__ import annotations

import re
import socket
import subprocess
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest

from dcos_etcd._servers.processes import ReservedPort, spawn_process
from support.command_line import call_main, environment
from support.etcd.flags import QUICK_START
from support.etcd.releases import NEWEST, find_etcd
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PATIENT = ("--dial-timeout=60s", "--command-timeout=60s")

# etcdctl tries again until its time is over, so its log shows a refusal first.
_REFUSALS = ("createTransport failed", "remote error: tls", "Error: ")

# After "ready to serve client requests", etcd reads its certificate again, and ends if a test is just replacing it.
_SERVING = re.compile("serving (insecure )?client (traffic|requests on)")


@dataclass
class Server:
    directory: Path
    release: str
    urls: list[str]
    peer_url: str

    def etcdctl_connects(self, *flags: str) -> bool:
        command = [find_etcd(self.release).etcd.with_name("etcdctl"), "--debug", *PATIENT, *flags, "member", "list"]
        options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True, "env": environment()}
        with subprocess.Popen(command, cwd=self.directory, **options) as process:
            if any(text in line for line in process.stderr for text in _REFUSALS):
                process.kill()
            return process.wait() == 0

    def back_up(self, *flags: str, **variables: str) -> subprocess.CompletedProcess[str]:
        path = self.directory / "backup.db"
        path.unlink(missing_ok=True)
        done = call_main("backup", path, *PATIENT, *flags, **variables)
        assert path.exists() == (done.returncode == 0), done.stderr
        return done


def require_ipv6() -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")


@contextmanager
def serve(directory: Path, urls: str, *flags: str, release: str = NEWEST) -> Iterator[Server]:
    """Run etcd in `directory`, with its data in `data`. `{port}` in `urls` is a free port."""
    with ExitStack() as stack:
        client, peer = ReservedPort(), ReservedPort()
        stack.callback(client.release_port)
        stack.callback(peer.release_port)
        urls, peer_url, log = urls.format(port=client.number), f"http://127.0.0.1:{peer.number}", directory / "etcd.log"
        log.write_text("")
        command = [
            *("/bin/sh", "-c", 'cd "$0" && exec "$@"', str(directory), str(find_etcd(release).etcd), *QUICK_START),
            *(f"--{name}-client-urls={urls}" for name in ("listen", "advertise")),
            *(f"--{name}-peer-urls={peer_url}" for name in ("listen", "initial-advertise")),
            *(f"--initial-cluster=default={peer_url}", "--data-dir=data", "--unsafe-no-fsync", *flags),
        ]
        process = stack.enter_context(spawn_process(command, log))
        stack.callback(process.kill)
        wait_until(lambda: process.poll() is not None or _SERVING.search(log.read_text()))
        assert process.poll() is None, log.read_text()
        yield Server(directory, release, urls.split(","), peer_url)
