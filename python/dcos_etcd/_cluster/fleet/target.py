"""Compares the machines of a repair with the running cluster that the operator has named by its endpoints."""

from __future__ import annotations

from contextvars import ContextVar
from ipaddress import ip_network
from typing import TYPE_CHECKING

from dcos_etcd._base.model import model
from dcos_etcd._machine.system import is_remote, resolve, url_hosts
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models._problems import make_risk
from dcos_etcd.models.problem import Problem

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from dcos_etcd._cluster.examine.survey import Survey
    from dcos_etcd.models import Member

_ANY_MACHINE = frozenset({"127.0.0.1", "127.0.1.1", "::1", "0.0.0.0", "::"})  # noqa: S104 - nothing listens here


@model
class NamedCluster:
    """A cluster that has answered. `source` is the flag or the variable that names it."""

    source: str
    is_inherited: bool
    cluster_id: str
    members: tuple[Member, ...]

    def describe_conflict(self, hosts: Iterable[str]) -> str:
        places = ", ".join(host for member in self.members for host in url_hosts(member.peer_urls[:1]))
        return (
            f"{self.source} names the running cluster {self.cluster_id} on {places}, but this command would change "
            f"another one, on {', '.join(hosts)}. To reach the named cluster, choose its members with --hosts, --unit "
            f"or --containers. Only if you mean the other cluster, leave out {self.source}"
        )


NAMED_CLUSTER: ContextVar[NamedCluster | None] = ContextVar("named_cluster", default=None)
"""Only the command line sets it, because no function that repairs members takes endpoints."""


def refuse_hosts(named: NamedCluster | None, hosts: Collection[str], *, are_peer_addresses: bool) -> None:
    """Refuse machines before any login, if their addresses prove that none has a member of the named cluster."""
    if named is None or named.is_inherited:
        return
    urls = [url for member in named.members for url in (*member.peer_urls, *member.client_urls)]
    known = {address for host in url_hosts(urls) for address in resolve(host)} - _ANY_MACHINE

    def is_stranger(host: str) -> bool:
        addresses = resolve(host.rpartition("@")[2]) - _ANY_MACHINE
        # A member can have a second network for SSH. Only a login shows that.
        is_comparable = are_peer_addresses or not _subnets(addresses).isdisjoint(_subnets(known))
        return bool(addresses and known) and is_comparable and addresses.isdisjoint(known)

    if hosts and all(map(is_stranger, hosts)):
        raise RecoveryError(named.describe_conflict(hosts))


def check_members(named: NamedCluster | None, surveys: Mapping[str, Survey]) -> tuple[Problem, ...]:
    """Refuse members of another cluster. If only an inherited variable names that, return a risk instead."""
    if named is None or any(_belongs_to(named, survey) for survey in surveys.values()):
        return ()
    if not named.is_inherited:
        raise RecoveryError(named.describe_conflict(surveys))
    return (make_risk("other-target", named.describe_conflict(surveys)),)


def _belongs_to(named: NamedCluster, survey: Survey) -> bool:
    urls = {url for member in named.members for url in member.peer_urls if is_remote(url)}
    return named.cluster_id in (survey.cluster_id, survey.status.cluster_id) or bool(urls & survey.peer_urls)


def _subnets(addresses: Iterable[str]) -> set[object]:
    return {ip_network((address, 64 if ":" in address else 24), strict=False) for address in addresses}
