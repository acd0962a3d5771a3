"""Gives this machine an endpoint for the etcd of a container, which needs no published port for it."""

from __future__ import annotations

import itertools
import select
import socket
import tempfile
import threading
from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from dcos_etcd._base.output.commands import UserFlags, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.fleet import calls
from dcos_etcd._cluster.fleet.access import TIMEOUT, Choice, check_access
from dcos_etcd._cluster.fleet.hosts import Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.relay import Relay
from dcos_etcd._cluster.fleet.surveys import check_one_cluster
from dcos_etcd._cluster.fleet.wire import Channel, ChannelLostError
from dcos_etcd._machine.hosting import TLS_FILES, Certificates
from dcos_etcd.exceptions import InvalidArgumentError, NoEndpointAvailableError, RecoveryError
from dcos_etcd.models import Tls

_POLL_INTERVAL = 0.1


@contextmanager
def open_tunnel(
    *,
    containers: str | Iterable[str] | None = None,
    statefulset: str | None = None,
    image: str | None = None,
    client_tls: Tls | None = None,
    user: tuple[str, str] | None = None,
) -> Generator[dict[str, Any]]:
    """Reach one member in a container, without a published port, for the time of a `with` block.

    The block gets the arguments `endpoints`, `tls` and `user`, as in `dcos_etcd.backup("backups/", **access)`. The
    socket and a copy of the certificates are in a private directory. `dcos_etcd.recovering` describes the arguments.

    Raises:
        NoEndpointAvailableError: No member answers.
        RecoveryError: No agent can be started, or the containers are different clusters.
    """
    choice = Choice(containers=containers, statefulset=statefulset, image=image, client_tls=client_tls)
    access = check_access(None, None, user, TIMEOUT, choice)
    if access.runtime is None:
        raise InvalidArgumentError(f"give {option('containers')} or {option('statefulset')}")
    with Fleet(access, Caller()) as fleet, tempfile.TemporaryDirectory(prefix="dcos-etcd-") as name:
        with using(UserFlags(members=access.flags())):
            host, found = _choose_member(fleet)
        path = Path(name, host.name[-30:])  # the path of a socket has only about 100 bytes
        tls = _write_certificates(found.certificates, Path(name)) if found.certificates else None
        with _forward(host.channel, path):
            yield {"endpoints": [f"{'unixs' if tls else 'unix'}://{path}"], "tls": tls, "user": access.login}


def _choose_member(fleet: Fleet) -> tuple[Host, calls.Forwarding]:
    """Prefer the cluster that most members serve. An emptied member can serve one of its own."""
    found, failures = fleet.attempt(
        fleet.access.choose_hosts(None) or (), lambda host: (host, host.call(calls.forward))
    )
    if not found:
        raise RecoveryError(describe_failures(failures))
    statuses = {name: forwarding.status for name, (_, forwarding) in found.items()}
    check_one_cluster(
        fleet,
        {
            name: (status.cluster_id, status.member_id) if status.cluster_id and status.member_id else None
            for name, status in statuses.items()
        },
    )
    answering = {name: status for name, status in statuses.items() if status.answers or status.denied}
    if not answering:
        failures |= {name: f"etcd does not answer ({status.error})" for name, status in statuses.items()}
        raise NoEndpointAvailableError(describe_failures(failures), tried=tuple(failures.items()))

    def rank(name: str) -> tuple[bool, int, int]:
        own = answering[name]
        followers = sum(
            (other.cluster_id, other.leader) == (own.cluster_id, own.leader) for other in answering.values()
        )
        return own.has_quorum, followers, own.revision or 0

    return found[max(answering, key=rank)]


def _write_certificates(certificates: Certificates, directory: Path) -> Tls:
    paths: dict[str, Any] = {name: directory / f".{name}" for name in TLS_FILES if getattr(certificates, name)}
    for name, path in paths.items():
        path.write_text(getattr(certificates, name), encoding="utf-8")
    return Tls(**paths, server_name=certificates.server_name)


@contextmanager
def _forward(channel: Channel, path: Path) -> Generator[None]:
    relay, is_over = Relay(channel), threading.Event()

    def accept(listener: socket.socket) -> None:
        numbers = itertools.count()
        while not is_over.is_set():
            if select.select([listener], [], [], _POLL_INTERVAL)[0]:
                relay.add(next(numbers), listener.accept()[0])

    def check() -> None:
        if is_over.is_set():
            raise ChannelLostError

    def receive() -> None:
        with suppress(ChannelLostError):
            while True:
                relay.deliver(*channel.receive(check))
        relay.close()

    with ExitStack() as stack:
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind(str(path))
        listener.listen()
        for thread in (threading.Thread(target=accept, args=(listener,)), threading.Thread(target=receive)):
            thread.daemon = True
            thread.start()
            stack.callback(thread.join)
        stack.callback(relay.close)
        stack.callback(is_over.set)
        yield
