"""Decides which hosts and members a new recovery has, and refuses a choice that would leave a second cluster."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from dcos_etcd._base.output.commands import hosts_flag, name_members_option
from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.examine import sources
from dcos_etcd._cluster.fleet.transport import check_host
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd._machine.journal import Target
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.platforms.wording import Wording
from dcos_etcd._machine.system import url_hosts
from dcos_etcd.exceptions import DcosError, DiscoveryError, EtcdError, InvalidArgumentError, RecoveryError
from dcos_etcd.models import DataDirInspection, Member, MemberSetup
from dcos_etcd.models.advice import (
    Advice,
    format_inline,
)
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._machine.dcos import local_master, master_lists
lazy from dcos_etcd._machine.discovery.api import discover_member


def find_masters(without: Collection[str]) -> list[str] | None:
    """Return the hosts of a DC/OS cluster, or `None` if this machine is no master or has no list of them."""
    if not local_master.is_master():
        return None
    try:
        found = master_lists.find_masters(local_master.read_local_master(), None, allow_disagreeing_sources=True)
    except DcosError:
        return None
    # A list that is too short is completed from the data of the masters, so its warnings don't apply.
    return [host for host in found.addresses if host not in without and local_master.member_name(host) not in without]


class OwnMember(NamedTuple):
    """The settings and the data of this machine's member. `absence` says why there are no settings."""

    setup: MemberSetup | None = None
    data: DataDirInspection | None = None
    absence: str = ""


def find_own_member(unit: str | None) -> OwnMember:
    """Return this machine's member, as far as it has one that this user can read."""
    try:
        setup = discover_member(unit=unit)
    except (EtcdError, OSError) as error:
        if isinstance(error, DiscoveryError) and error.is_absent:
            return OwnMember(absence="etcd does not run on this host")
        return OwnMember(absence=f"the cluster of this host is unknown ({error})")
    try:
        return OwnMember(setup, inspect(setup.data_dir, setup.wal_dir))
    except EtcdError:
        return OwnMember(setup)


def refuse_server(setup: MemberSetup | None, write_steps: Callable[[Wording, Controls], Advice]) -> None:
    """Raise `RecoveryError` with the steps by hand, if the platform of the member manages its members itself."""
    if setup is not None and (platform := find_platform(setup)).manager:
        steps = format_inline(write_steps(platform.wording, platform.read_controls(setup)))
        raise RecoveryError(
            f"{platform.manager} manages the members of its etcd itself, so nothing was changed. {steps}"
        )


def find_address(name: str, unit: str | None) -> str:
    """Return the host of a member that the data of this machine lists by its name or id, or else the name itself."""
    data = find_own_member(unit).data
    return next(
        (host_of(one) for one in (data.members_at_start if data is not None else ()) if name in (one.name, one.id)),
        name,
    )


def host_of(member: Member) -> str:
    """Return the host in the first peer URL of a member."""
    return next(iter(url_hosts(member.peer_urls)), "")


def is_named(member: Member, names: Collection[str]) -> bool:
    """Return whether one of the names is the member's name, its id, or the host of one of its peer URLs."""
    return any(name in names for name in (member.name, member.id, *url_hosts(member.peer_urls)))


def default_hosts(members: Iterable[Member], without: Collection[str], origin: str) -> list[str]:
    hosts = [host_of(member) for member in sorted(members, key=lambda one: one.name) if not is_named(member, without)]
    if not hosts:
        raise InvalidArgumentError(
            f"{origin} lists no members that can be used; name the machines with {option('hosts')}"
        )
    if len(set(hosts)) < len(hosts):
        raise RecoveryError(
            f"{origin} lists several members on one machine, and 'recover' needs a machine for each; name the machines "
            f"with {option('hosts')}, or use 'dcos-etcdctl restore' for each member"
        )
    return [check_host(host, origin) for host in hosts]


def choose_targets(surveys: Mapping[str, Survey]) -> tuple[Target, ...]:
    """Return the members of the new cluster, in the order of their names."""
    targets = [
        Target(
            host=host,
            name=survey.setup.name,
            peer_urls=choose_peer_urls(survey, is_alone=len(surveys) == 1),
            cluster_id=survey.cluster_id,
        )
        for host, survey in surveys.items()
    ]
    for text, count in Counter(text for target in targets for text in {target.name, *target.peer_urls}).items():
        if count > 1:
            hosts = " and ".join(target.host for target in targets if text in (target.name, *target.peer_urls))
            raise RecoveryError(
                f"{hosts} are both set up as {text}: list each machine only once in {option('hosts')}, and give each "
                "member its own name and peer URL"
            )
    return tuple(sorted(targets, key=lambda target: target.name))


def find_old_members(surveys: Mapping[str, Survey], in_backup: Sequence[Member]) -> list[Member]:
    """Return the members that may still have data of the old cluster.

    Of each cluster id, the member that has applied most has the newest list. If no host has data, the backup's list
    counts, unless all machines are new.
    """
    ordered = sorted((one for one in surveys.values() if one.members), key=lambda one: one.applied_index or 0)
    newest = {survey.cluster_id: survey.members for survey in ordered}
    members = list({member.peer_urls: member for listed in newest.values() for member in listed}.values())
    if not members and any(is_covered(member, surveys) for member in in_backup):
        return list(in_backup)
    return members


def find_learners(surveys: Mapping[str, Survey], in_backup: Sequence[Member]) -> list[Member]:
    """Return the old members that have no vote. A running member has the last word about itself."""
    voters = {one.status.member_id for one in surveys.values() if one.status.has_quorum and not one.status.is_learner}
    return [one for one in find_old_members(surveys, in_backup) if one.is_learner and one.id not in voters]


def is_covered(member: Member, surveys: Mapping[str, Survey]) -> bool:
    """Return whether a member of the old cluster runs on one of the hosts."""
    return any(survey.holds(member) for survey in surveys.values())


def refuse_forgotten(missing: Sequence[Member], surveys: Mapping[str, Survey], without: Collection[str]) -> None:
    """Refuse old members that are on no host, unless they are in `without`."""
    if forgotten := [member for member in missing if not is_named(member, without)]:
        taken = {survey.setup.name for survey in surveys.values()}
        names = ",".join([*without, *(one.name if one.name and one.name not in taken else one.id for one in forgotten)])
        hosts = ",".join([*surveys, *map(host_of, forgotten)])
        listed = ", ".join(f"{member.name or member.id} ({', '.join(member.peer_urls)})" for member in forgotten)
        addition = (
            f"give {option('hosts', hosts)}"
            if hosts_flag([hosts])
            else f"include it in {option(name_members_option())}"
        )
        way_on = "stop its etcd" if taken & {one.name for one in forgotten} else addition
        raise RecoveryError(
            f"the old cluster also has {listed}, which would keep the old data: {way_on}, or "
            f"{option('without', names)} if it is gone for good"
        )


def choose_peer_urls(survey: Survey, *, is_alone: bool) -> tuple[str, ...]:
    """Return the peer URLs that a member has after a repair."""
    urls = survey.moved_urls or survey.setup.peer_urls
    if is_alone or survey.own is None:
        return urls
    return sources.choose_peer_urls(replace(survey.to_evidence(""), peer_urls=urls), survey.own.peer_urls)
