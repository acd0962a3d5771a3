"""Finds the address of each member, and what this machine knows about the member."""

import socket
from contextlib import suppress
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import USER_FLAGS
from dcos_etcd._base.output.options import option
from dcos_etcd._machine.discovery.api import discover_member
from dcos_etcd._machine.discovery.container import find_data_dir
from dcos_etcd._machine.system import is_remote, url_hosts
from dcos_etcd.exceptions import DefragError, DiscoveryError, InvalidArgumentError
from dcos_etcd.models import DefragMember
lazy from dcos_etcd._cluster.defrag.cluster import Cluster
lazy from dcos_etcd.models import Diagnosis, EndpointFacts


def list_members(cluster: Cluster, diagnosis: Diagnosis) -> list[DefragMember]:
    """Return all members, the leader last. Each voter that answers has the action `defragment`."""
    reached = {facts.member_id: facts for facts in diagnosis.endpoints if facts.reachable and not facts.is_proxy}
    leaders = {facts.leader for facts in reached.values()}
    members = [_describe(cluster, diagnosis, facts) for facts in reached.values()]
    members += [
        DefragMember(
            name=member.name or member.id,
            id=member.id,
            endpoint="",
            is_leader=member.id in leaders,
            size=None,
            used=None,
            quota=None,
            action="unreachable",
        )
        for member in diagnosis.members
        if member.id not in reached and not member.is_learner
    ]
    return sorted(members, key=lambda member: (member.is_leader, member.name))


def _describe(cluster: Cluster, diagnosis: Diagnosis, facts: EndpointFacts) -> DefragMember:
    member_id = facts.member_id or ""
    return DefragMember(
        name=facts.name or member_id,
        id=member_id,
        endpoint=facts.endpoint if facts.is_learner else _find_address(cluster, diagnosis, facts),
        is_leader=facts.leader == member_id,
        size=facts.db_size,
        used=facts.db_size_in_use,
        quota=facts.db_size_quota or None,
        action="learner" if facts.is_learner else "defragment",
    )


def _find_address(cluster: Cluster, diagnosis: Diagnosis, facts: EndpointFacts) -> str:
    """Return a URL that leads only to this member.

    A URL that no other member advertises is the best proof. Any other URL may be a load balancer, so it must lead to
    the member more often in a row than there are members.
    """
    advertised = {member.id: member.client_urls for member in diagnosis.members}
    urls = advertised.pop(facts.member_id or "", ())
    own = [url for url in urls if not any(url in others for others in advertised.values())]
    if facts.endpoint in own or not advertised or _is_forwarded():
        return facts.endpoint
    for url in dict.fromkeys((*own, facts.endpoint, *cluster.access.endpoints)):
        tries = 1 if url in own else len(diagnosis.members) + 1
        with suppress(InvalidArgumentError):  # a member can advertise a URL that no client can use
            answers = (cluster.try_address(url) for _ in range(tries))
            if all((status.cluster_id, status.member_id) == (facts.cluster_id, facts.member_id) for status in answers):
                return url
    raise DefragError(
        f"{facts.endpoint} does not always lead to {facts.name}, and no other address of it answers here; give the "
        f"address of each member ({option('endpoints')})"
    )


def find_data_dirs(diagnosis: Diagnosis, members: list[DefragMember]) -> dict[str, Path]:
    """Return the data directories on this machine, by the ids of their members."""
    if _is_forwarded():
        return {}
    peer_urls = {member.id: member.peer_urls for member in diagnosis.members}
    found = {}
    for member in members:
        urls = peer_urls.get(member.id, ())
        # An unrelated etcd of this machine can have the same loopback URL as a member elsewhere.
        is_elsewhere = not any(map(is_remote, urls)) and not _is_here(member.endpoint)
        if not is_elsewhere and (path := find_data_dir(urls)):
            found[member.id] = path
    return found


def _is_forwarded() -> bool:
    """Each socket of a tunnel leads to one member, whose URLs and files are not those of this machine."""
    return bool(USER_FLAGS.get().tunnel)


def _is_here(url: str) -> bool:
    """Only an address of this machine can be bound."""
    if url.startswith("unix") or not is_remote(url):
        return True
    with suppress(OSError, UnicodeError):
        family, kind, _, _, address = socket.getaddrinfo(url_hosts([url])[0], 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind) as probe:
            probe.bind(address)
        return True
    return False


def find_quota(data_dir: Path | None) -> int | None:
    """Return the quota in the settings of this machine's member, if the member has this data directory."""
    with suppress(DiscoveryError, OSError):
        if data_dir and (setup := discover_member()).data_dir.samefile(data_dir):
            # The settings of some distributions are unknown, and then so are the peer URLs.
            return setup.quota or (_core.default_quota() if setup.peer_urls else None)
    return None
