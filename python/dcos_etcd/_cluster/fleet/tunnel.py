"""Gives this machine an endpoint for each member in a container, which needs no published port for it."""

import itertools
import select
import shutil
import socket
import tempfile
import threading
import weakref
from collections import Counter
from collections.abc import Generator, Iterable
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from dcos_etcd._base.output.commands import UserFlags, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import to_list
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.tasks import hide_frames
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.fleet import calls
from dcos_etcd._cluster.fleet.access import TIMEOUT, Choice, check_access
from dcos_etcd._cluster.fleet.hosts import Access, Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.relay import Relay
from dcos_etcd._cluster.fleet.runtime import Runtime
from dcos_etcd._cluster.fleet.surveys import check_one_cluster
from dcos_etcd._cluster.fleet.wire import Channel, ChannelLostError
from dcos_etcd._machine.hosting import TLS_FILES
from dcos_etcd.exceptions import InvalidArgumentError, NoEndpointAvailableError, RecoveryError
from dcos_etcd.models import RecoveryProgress, Tls

_POLL_INTERVAL = 0.1


@hide_frames
def open_tunnel(
    *,
    containers: str | Iterable[str] | None = None,
    statefulset: str | None = None,
    context: str | None = None,
    image: str | None = None,
    client_tls: Tls | None = None,
    user: tuple[str, str] | None = None,
) -> AbstractContextManager[dict[str, Any]]:
    """Reach the members in containers, without published ports, for the time of a `with` block.

    >>> with dcos_etcd.open_tunnel(containers=["etcd"]) as access:
    ...     len(dcos_etcd.member_list(**access).members)
    1

    The block gets the arguments `endpoints`, `tls` and `user`, as in `dcos_etcd.member_list(**access)`. The
    sockets and a copy of the certificates are in a private directory. `help(dcos_etcd)` describes the arguments.

    Raises:
        NoEndpointAvailableError: No member answers.
        RecoveryError: No agent can be started, or the containers are different clusters.
    """
    return _hold_open(Tunnel(containers, statefulset, context, image, tls=client_tls, user=user))


@contextmanager
def _hold_open(tunnel: Tunnel) -> Generator[dict[str, Any]]:
    with closing(tunnel):
        yield tunnel.open().run()


class Tunnel:
    """Sockets that lead to the members. It can be opened again with the same paths, as for the `apply` of a plan.

    Attributes:
        flags: Those of the commands that are advised while it is open.
        warnings: The members that it has left out.
    """

    def __init__(
        self,
        containers: str | Iterable[str] | None,
        statefulset: str | None,
        context: str | None,
        image: str | None,
        *,
        tls: Tls | None,
        user: tuple[str, str] | None,
        kubeconfig: str | None = None,
    ) -> None:
        names = None if containers is None else to_list(containers)
        self._choice = Choice(
            containers=names,
            statefulset=statefulset,
            context=context,
            image=image,
            client_tls=tls,
            kubeconfig=kubeconfig,
        )
        self._user, self._stack = user, ExitStack()
        self._check_access()
        # The directory outlives a `close`, so that no other user can create one with its name.
        self._directory = Path(tempfile.mkdtemp(prefix="dcos-etcd-"))
        weakref.finalize(self, shutil.rmtree, self._directory, ignore_errors=True)
        self.flags = UserFlags()
        self.warnings: list[str] = []

    def open(self) -> Job[dict[str, Any]]:
        """Return the work that starts the agents. Call `close` even if it fails."""
        return Job(self._open, nullcontext(_show_wait))

    def close(self) -> None:
        self._stack.close()
        for path in self._directory.iterdir():
            path.unlink()

    def _check_access(self) -> tuple[Access, Runtime]:
        access = check_access(None, None, self._user, TIMEOUT, self._choice)
        if access.runtime is None:
            raise InvalidArgumentError(f"give {option('containers')} or {option('statefulset')}")
        return access, access.runtime

    def _open(self, caller: Caller) -> dict[str, Any]:
        access, runtime = self._check_access()  # the containers can have been replaced since the last time
        fleet = self._stack.enter_context(Fleet(access, caller))
        names = access.choose_hosts(None) or []
        with using(UserFlags(members=access.flags())):
            reached, failures = _reach_members(fleet, names)
        self.warnings = [f"{name} was left out: {reason}" for name, reason in failures.items()]
        self.flags = runtime.to_user_flags(access.user, reached[0][0].name)
        tls = _write_certificates([found for _, found in reached], self._directory)
        endpoints = []
        for host, found in reached:
            # The path of a socket has only about 100 bytes.
            path = self._directory / f"{names.index(host.name)}.{host.name[-30:]}"
            self._stack.enter_context(_forward(host.channel, path))
            endpoints.append(f"{'unixs' if found.certificates else 'unix'}://{path}")
        return {"endpoints": endpoints, "tls": tls, "user": access.login}


def _show_wait(event: RecoveryProgress) -> None:
    if event.obstacle:
        log.notice("tunnel", event.obstacle)


def _reach_members(fleet: Fleet, names: list[str]) -> tuple[list[tuple[Host, calls.Forwarding]], dict[str, str]]:
    """Return the members of the cluster that most of them serve, and why each other one is left out."""
    found, failures = fleet.attempt(names, lambda host: (host, host.call(calls.forward)))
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
    answering = {name: status for name, status in statuses.items() if status.answers}
    # If all deny access, the command itself says which login it needs.
    answering = answering or {name: status for name, status in statuses.items() if status.denied}
    failures |= {name: f"etcd does not answer ({statuses[name].error})" for name in statuses if name not in answering}
    if not answering:
        raise NoEndpointAvailableError(describe_failures(failures), tried=tuple(failures.items()))
    # An emptied member can serve a cluster of its own, which must get no writes.
    followers = Counter((status.cluster_id, status.leader) for status in answering.values())
    main = max(
        answering.values(),
        key=lambda status: (status.has_quorum, followers[status.cluster_id, status.leader], status.revision or 0),
    )
    for name, status in answering.items():
        if status.cluster_id != main.cluster_id:
            failures[name] = f"it serves the cluster {status.cluster_id}, and not {main.cluster_id}"
    ordered = sorted(answering, key=lambda name: answering[name].leader != main.leader)
    return [found[name] for name in ordered if name not in failures], failures


def _write_certificates(members: list[calls.Forwarding], directory: Path) -> Tls | None:
    if not (given := [member.certificates for member in members if member.certificates]):
        return None
    first = given[0]
    paths: dict[str, Any] = {name: directory / f".{name}" for name in TLS_FILES if getattr(first, name)}
    for name, path in paths.items():
        path.write_text(getattr(first, name), encoding="utf-8")
    # A client has one name and one CA for all endpoints. If the members differ in these, the check that each agent
    # has just made of its own etcd must do.
    is_checked = all(member.status.answers for member in members)
    are_different = len({(certificates.server_name, certificates.cacert) for certificates in given}) > 1
    return Tls(**paths, server_name=first.server_name, insecure_skip_tls_verify=are_different and is_checked)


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
