"""Chooses the member of this machine among the places where etcd can be set up."""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dcos_etcd._base.output.commands import REBUILD_HINT
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.arguments import DEFAULT_ENDPOINTS, StrPath
from dcos_etcd._calls.tasks import hide_frames
from dcos_etcd._machine.dcos.local_master import is_master
from dcos_etcd._machine.discovery import managers, pods, process, systemd
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.member import are_exclusive
from dcos_etcd._machine.discovery.settings import DEFAULTS
from dcos_etcd.exceptions import DiscoveryError, InvalidArgumentError
from dcos_etcd.models import MemberSetup
lazy from dcos_etcd.models import Access


@hide_frames
def discover_member(root: StrPath = "/", *, unit: str | None = None) -> MemberSetup:
    """Return the settings with which the etcd of this machine starts, whether it runs or not.

    >>> setup = dcos_etcd.discover_member()
    >>> print(setup.kind, setup.name, setup.data_dir)
    systemd m1 /var/lib/etcd

    The function knows DC/OS masters, static pods as those of kubeadm, and systemd units with `etcd` in their names.
    It recognizes k3s and other distributions that manage etcd themselves. It reads files, and runs none of etcd's.

    Args:
        root: A prefix for all paths, for a mounted file system. Units are then read from their files, without systemd.
        unit: The systemd unit that starts etcd, if there are several or if it has another name.

    Raises:
        DiscoveryError: No member was found, or a file with its settings is invalid or can't be read.
        InvalidArgumentError: `unit` is not the name of a unit.
    """
    machine = Machine(Path(expand_path(root)).absolute())
    name = None if unit is None else _full_name(unit)
    if name in (None, systemd.DCOS_UNIT) and is_master(machine.root):
        return systemd.read_dcos(machine)
    if name:
        return systemd.read_named(machine, name)
    members = _list_members(machine)
    if not members and (moved := pods.find_misplaced(machine)):
        raise DiscoveryError(
            f"the manifest of etcd was moved to {moved.manifest}; move it to {pods.PARKED}/etcd.yaml, where etcd stays "
            f"stopped until 'recover' starts it, or back to {pods.MANIFESTS}",
            is_absent=True,
        )
    if not members and pods.is_reset(machine):
        raise DiscoveryError(f"no etcd was found: {pods.JOIN}. {REBUILD_HINT}", is_absent=True)
    if not members and (server := managers.find_non_member(machine)):
        raise DiscoveryError(server.reason, is_absent=True)
    if not members:
        where = "on this machine" if machine.is_local else f"in {machine.root}"
        raise DiscoveryError(
            f"no etcd was found {where}: it is no DC/OS master, and has neither a manifest of etcd in {pods.MANIFESTS} "
            f"nor a unit like etcd.service; if a unit with another name starts etcd, give it with --unit. "
            f"{REBUILD_HINT}",
            is_absent=True,
        )
    return _choose(members)


@hide_frames
def discover_access(root: StrPath = "/") -> Access:
    """Return the arguments `endpoints` and `tls` for the cluster of this machine: `backup(path, **discover_access())`.

    >>> access = dcos_etcd.discover_access()
    >>> sorted(member.name for member in dcos_etcd.member_list(**access).members)
    ['m1', 'm2', 'm3']

    They are those of its member. On a machine without one, they are those of its Kubernetes API server.

    Args:
        root: As in `discover_member`.

    Raises:
        DiscoveryError: Neither was found, or a file with their settings is invalid or can't be read.
    """
    try:
        setup = discover_member(root)
    except DiscoveryError as error:
        if not error.is_absent:
            raise
        machine = Machine(Path(expand_path(root)).absolute())
        if external := pods.find_external(machine):
            return {"endpoints": external[1], "tls": external[2]}
        server = managers.find_non_member(machine)
        if server is None or server.proxy is None:
            raise
        setup = server.proxy
    return {"endpoints": [setup.client_url], "tls": setup.tls}


def find_among_several(is_meant: Callable[[MemberSetup], bool]) -> MemberSetup | None:
    """Return the member that the user means by its data or its address, if this machine has several."""
    with suppress(DiscoveryError, OSError):
        members = _list_members(Machine(Path("/")))
        meant = [member for member in members if is_meant(member) and not member.data_doubt]
        if len(members) > 1 and len(meant) == 1:
            others = tuple(member.source for member in members if member is not meant[0])
            return replace(meant[0], others=others, ambiguity=_name_several(members, []))
    return None


def find_wal_dir(data_dir: Path, root: Path = Path("/")) -> Path | None:
    """Return where this machine's etcd keeps the WAL of `data_dir`, or `None` if no settings show that.

    A part that etcd gets only when it starts appears as `...`.
    """
    with suppress(DiscoveryError, OSError):
        users = [one for one in _list_members(Machine(root)) if one.data_dir.resolve() == data_dir.resolve()]
        if separate := next((one.wal_dir for one in users if one.wal_dir), None):
            return separate
        if users and not any(one.data_doubt or one.obstacles for one in users):
            return data_dir / "member/wal"
    return None


def _full_name(unit: str) -> str:
    if not re.fullmatch(r"\w[\w:.@\\-]{0,240}", unit, re.ASCII):
        raise InvalidArgumentError(f"--unit: {unit!r} is not the name of a systemd unit, such as etcd.service")
    return f"{unit.removesuffix('.service')}.service"


def _has_run(machine: Machine, setup: MemberSetup) -> bool:
    """Return whether a distribution has started its own etcd. Its data may have been moved aside since."""
    places = (setup.data_dir, *setup.data_dir.parent.glob(f"{setup.data_dir.name}[-._]*"))
    return bool(setup.peer_urls) or any(machine.owner(place / "member") for place in places)


def _list_members(machine: Machine) -> list[MemberSetup]:
    """Return all members of a machine, the most likely one first."""
    managed = managers.find_managed(machine)
    # The manifests of OpenShift and kops describe the managed member again.
    found = [] if any(one.kind in ("openshift", "kops") for one in managed) else pods.find_pods(machine)
    with_data = [one for one in managed if _has_run(machine, one)]
    # A package that was installed for its etcdctl leaves an unused unit on a Kubernetes node.
    found += systemd.find_units(machine, only_running=bool(found or with_data or pods.find_misplaced(machine)))
    # A distribution without data uses another database, such as the etcd of a unit.
    return with_data + found or managed


def _choose(members: list[MemberSetup]) -> MemberSetup:
    """Return the first member, whether it runs or not. Otherwise its failure would lead commands to another cluster.

    Only among set-ups that exclude each other, such as an old unit and its successor, the running one is meant.
    """
    if len(members) == 1:
        return members[0]
    # While the default endpoint answers, the commands use it without a discovery. So its member comes first.
    defaults = (*DEFAULT_ENDPOINTS, DEFAULTS["listen-client-urls"])
    alike = (member for member in members if member.kind == members[0].kind)
    first = next((member for member in alike if member.client_url in defaults), members[0])
    candidates = [member for member in members if are_exclusive(member, first)]
    running = next((member for member in candidates if process.find_holder(member.data_dir)), None)
    chosen = running or candidates[0]
    others = [member for member in members if member is not chosen]
    chosen = replace(chosen, others=tuple(other.source for other in others))
    copies = pods.find_copies(chosen)
    obstacle = _name_several([chosen, *others], copies)
    if len(candidates) == 1 and not copies:
        chosen = replace(chosen, ambiguity=obstacle)
    elif running is None and all(member.unit for member in candidates):
        chosen = replace(chosen, data_doubt=obstacle)
    return replace(chosen, obstacles=(*chosen.obstacles, obstacle))


def _name_several(members: list[MemberSetup], copies: list[str]) -> str:
    names = " and ".join(one.unit or str(one.manifest or one.source) for one in members)
    if all(one.unit for one in members):
        return f"several units start an etcd: {names}; choose one with --unit"
    if copies:
        return (
            f"several manifests start an etcd: {names}; the kubelet reads each file there, even a copy, so move "
            f"{' and '.join(copies)} to another directory, unless that is the right one"
        )
    if all(one.manifest for one in members):
        return f"several manifests start different etcds: {names}; repair the one that is meant by hand, with 'restore'"
    return f"this machine has several etcds: {names}; choose a unit with --unit, or stop the one that is not meant"
