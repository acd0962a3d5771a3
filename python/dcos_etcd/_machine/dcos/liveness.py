"""Checks whether etcd runs on this master, by its systemd unit and its ports.

The Rust core checks the file locks of etcd.
"""

import errno
import socket

from dcos_etcd._machine import system
from dcos_etcd._machine.dcos.local_master import CLIENT_PORT, PEER_PORT, UNIT, LocalMaster


def unit_state(master: LocalMaster) -> str | None:
    """Return the state of etcd's systemd unit, such as `active` or `failed`, or `None` if systemd does not answer."""
    return system.unit_state(master.root, UNIT)


def signs_of_etcd(master: LocalMaster) -> list[str]:
    """Return one text for each sign that etcd runs: an active unit, or a process that listens on its ports."""
    found: list[str] = []
    state = unit_state(master)
    if state in system.RUNNING:
        found.append(f"the unit {UNIT} is {state}")
    addresses = [(host, port) for host in ("127.0.0.1", master.address) for port in (CLIENT_PORT, PEER_PORT)]
    return found + [f"a process listens on {host}:{port}" for host, port in addresses if _has_listener(host, port)]


def _has_listener(host: str, port: int) -> bool:
    """Return whether a process listens on an address, by testing whether Linux refuses to bind a socket to it."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False
