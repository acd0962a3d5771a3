"""Runs `etcd grpc-proxy` in front of a cluster."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from dcos_etcd._servers.processes import ReservedPort, spawn_process
from dcos_etcd.testing import CommandFailedError
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dcos_etcd.testing import Cluster


@contextmanager
def run_grpc_proxy(cluster: Cluster, directory: Path) -> Iterator[str]:
    """Yields the URL of a proxy that forwards requests to all members in turn."""
    port = ReservedPort()
    address = f"127.0.0.1:{port.number}"
    members = ",".join(url.removeprefix("http://") for url in cluster.endpoints)
    flags = [f"--listen-addr={address}", f"--advertise-client-url={address}", f"--data-dir={directory / 'proxy'}"]
    command = [str(cluster.binaries.etcd), "grpc-proxy", "start", f"--endpoints={members}", *flags]
    process = spawn_process(command, directory / "proxy.log")

    def is_ready() -> bool:
        with suppress(CommandFailedError):
            cluster.etcdctl("get", "ready", endpoints=[address])
            return True
        return False

    try:
        wait_until(is_ready)
        yield f"http://{address}"
    finally:
        process.kill()
        process.wait()
        port.release_port()
