"""Checks the arguments with which a command reaches the members, and connects to them."""

from collections.abc import Generator, Iterable, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, NamedTuple

from dcos_etcd._base.output.commands import PROGRAM, Command, Need, UserFlags, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import Duration, check_pair, to_list, to_seconds
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.examine.local import to_flags
from dcos_etcd._cluster.fleet.hosts import Access, Fleet, Host
from dcos_etcd._cluster.fleet.runtime import Runtime
from dcos_etcd._cluster.fleet.target import NAMED_CLUSTER
from dcos_etcd._cluster.fleet.transport import Transport, check_host, split_command
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import MemberSetup, Tls
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._calls.options import Machines
lazy from dcos_etcd._cluster.fleet.docker import Docker
lazy from dcos_etcd._cluster.fleet.kubectl import Kubectl

# The kubelet waits up to five minutes before it starts a container that has crashed.
TIMEOUT = 360.0

_KEPT: ContextVar[dict[str, Host] | None] = ContextVar("KEPT", default=None)


class Choice(NamedTuple):
    """The arguments that choose the members. `help(dcos_etcd)` describes them."""

    hosts: str | Iterable[str] | None = None
    unit: str | None = None
    containers: str | Iterable[str] | None = None
    statefulset: str | None = None
    image: str | None = None
    client_tls: Tls | None = None
    context: str | None = None
    kubeconfig: str | None = None


def check_hosts(hosts: str | Iterable[str] | None) -> list[str] | None:
    if hosts is None:
        return None
    if not (listed := [check_host(host, option("hosts")) for host in to_list(hosts)]):
        raise InvalidArgumentError(f"{option('hosts')}: at least one host is needed")
    if twice := [host for host in listed if listed.count(host) > 1]:
        raise InvalidArgumentError(f"{option('hosts')}: {twice[0]} is listed twice")
    return listed


def read_access(hosts: str | Iterable[str] | None, options: Machines, timeout: Duration) -> Access:
    """Check the arguments with which a public function reaches the members."""
    chosen: dict[str, Any] = {name: value for name, value in options.items() if name in Choice._fields}
    return check_access(options["ssh"], options["remote_command"], options["user"], timeout, Choice(hosts, **chosen))


def check_access(
    ssh: str | Sequence[str] | None,
    remote_command: str | Sequence[str] | None,
    user: tuple[str, str] | None,
    timeout: Duration,
    choice: Choice | None = None,
) -> Access:
    transport = Transport(split_command("ssh", ssh), split_command("remote_command", remote_command))
    login, seconds = check_pair("user", user, str, '("name", "password")'), to_seconds("timeout", timeout)
    # The agent of a container gets its settings at the start, so only a new agent notices that they have changed.
    if runtime := choice and _choose_runtime(choice, transport, seconds):
        return Access(runtime, login, seconds, NAMED_CLUSTER.get())
    return Access(transport, login, seconds, NAMED_CLUSTER.get(), _KEPT.get())


@contextmanager
def keep_connections() -> Generator[None]:
    """Let a plan that is applied within the block use the SSH connections and the agents that have made it."""
    kept: dict[str, Host] = {}
    token = _KEPT.set(kept)
    try:
        yield
    finally:
        _KEPT.reset(token)
        for host in kept.values():
            host.close()


def _choose_runtime(choice: Choice, ssh: Transport, timeout: float) -> Runtime | None:
    given = [name for name in ("containers", "statefulset") if getattr(choice, name) is not None]
    if choice.context is not None and choice.statefulset is None:
        raise InvalidArgumentError(f"{option('context')} needs {option('statefulset')}")
    if not given:
        if unused := [name for name in ("image", "client_tls") if getattr(choice, name)]:
            raise InvalidArgumentError(f"{option(unused[0])} needs {option('containers')} or {option('statefulset')}")
        return None
    others = {"hosts": choice.hosts, "unit": choice.unit, "ssh": ssh.ssh, "remote_command": ssh.remote_command}
    if conflicts := [*given[1:], *(name for name, value in others.items() if value)]:
        raise InvalidArgumentError(f"{option(given[0])} cannot be used with {option(conflicts[0])}; leave one out")
    if choice.statefulset is not None:
        return Kubectl(
            choice.statefulset,
            choice.image,
            choice.client_tls,
            timeout,
            context=choice.context,
            kubeconfig=choice.kubeconfig,
        )
    return Docker(to_list(choice.containers or ()), choice.image, choice.client_tls, timeout)


@contextmanager
def planning(access: Access, caller: Caller, unit: str | None = None) -> Generator[Fleet]:
    """Connect to the members. The commands that a plan advises reach them in the same way."""
    login = {"user": access.user[0]} if access.user else {}
    flags = UserFlags(login=login, members=(*access.flags(), *(("--unit", unit) if unit else ())))
    try:
        with Fleet(access, caller) as fleet, using(flags):
            yield fleet
            fleet.keep()
    except RecoveryError as error:
        raise RecoveryError(f"{error}; {caller.note}") from None


def advise_put_back(host: str, kept: Path, access: Access, setup: MemberSetup, *, is_damaged: bool) -> Problem:
    """Return the warning for old data with keys that the cluster lacks."""
    source = f"{kept}-saved" if is_damaged else str(kept)
    user = [f"--user={access.user[0]}"] if access.user else []
    flags, program, place = UserFlags(), [PROGRAM], " there"
    if access.runtime:
        # These commands need the files and the network. Next to a container, no settings of a member can be found.
        flags, program = to_flags(setup, access.login), [*access.runtime.launcher(host)]
        user, place = [], ""
    # The copy is only read by a dry run, and an inexact salvage may still have the lost keys.
    salvage = ("--salvage", "--accept", "salvage-inexact", "--accept", "data-doubtful")
    save = [Command(*program, "restore", str(kept), *salvage, "--data-dir", source)] if is_damaged else []
    put_back = Command(*program, "put-back", source, "--prefix", "", "--missing", *user, Need.CLUSTER, "--dry-run")
    with using(flags):
        commands = " && ".join(map(str, [*save, put_back]))
    return make_problem(
        "old-data",
        f'to list the keys that only the old data of {host} has, run{place}: "{commands}". '
        "They include those that the cluster has deleted since. With --yes instead of --dry-run, put-back creates "
        "them. "
        "It brings back no changed value and no deletion: without --missing, and with --delete-extra, it lists these "
        "too",
    )
