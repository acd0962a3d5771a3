"""Waits until the members serve, and compares their key space with the data that was staged."""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from dcos_etcd._base import clock
from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.examine.survey import Status
from dcos_etcd._cluster.fleet import calls
from dcos_etcd.models import HashKv, MemberSetup
lazy from dcos_etcd._cluster.fleet.hosts import Fleet, Host

_POLL_INTERVAL = 0.2
_COMPARISONS = 3
"""Number of tries for a hash at a common revision, which a member may lack yet, or may have compacted already."""


@dataclass
class Readiness:
    """The members that serve, and the reasons of the others.

    Attributes:
        late: The members in `failures` that may still become ready.
        may_have_led: True if an answer suggests that the cluster has had a leader.
    """

    ready: list[str] = field(default_factory=list[str])
    failures: dict[str, str] = field(default_factory=dict[str, str])
    late: list[str] = field(default_factory=list[str])
    may_have_led: bool = False


@model(kw_only=False)
class Proof:
    """The hash that the members have reported, and the reasons of those that have not."""

    key_space: HashKv | None
    failures: dict[str, str]


def wait_for_quorum(
    fleet: Fleet,
    hosts: Iterable[str],
    cluster_id: str | None,
    quorum: int,
    *,
    patience: float = math.inf,
    needs_user: bool = True,
) -> Readiness:
    """Wait until each host answers a linearizable read in this cluster, or has no chance to.

    After the first answer, the others get `patience` seconds. etcd refuses a user only after the majority has confirmed
    the read, so without `needs_user` a refusal counts as an answer.
    """
    found, waiting = Readiness(), dict.fromkeys(hosts, "")
    deadline, end_of_patience = clock.monotonic() + fleet.access.timeout, math.inf
    while waiting:
        answers, failures = fleet.attempt(waiting, lambda host: host.call(calls.probe))
        for host, answer in answers.items():
            status = answer.status
            found.may_have_led |= status.denied or status.leader is not None
            is_anonymous = status.denied and status.cluster_id is None and not needs_user
            if status.has_quorum and (status.cluster_id == cluster_id or is_anonymous):
                found.ready.append(host)
            elif status.denied and (needs_user or not status.answers):
                way_on = f"give {option('user')} with the role root, and the password that this data has"
                failures[host] = f"{status.error}; {way_on}"
            elif answer.has_failed:
                failures[host] = "etcd has failed to start"
            else:
                waiting[host] = _describe(status, cluster_id)
        found.failures |= failures
        waiting = {host: text for host, text in waiting.items() if host not in (*found.ready, *failures)}
        is_hopeless = not found.may_have_led and len(waiting) < quorum
        if is_hopeless or clock.monotonic() > deadline:
            break
        if found.ready:
            end_of_patience = min(end_of_patience, clock.monotonic() + patience)
        if clock.monotonic() > end_of_patience:
            found.late = list(waiting)
            break
        if waiting:
            pause(_POLL_INTERVAL)
    found.failures |= waiting
    found.failures = found.failures if found.late else _add_causes(fleet, found.failures)
    return found


def _add_causes(fleet: Fleet, failures: dict[str, str]) -> dict[str, str]:
    causes, _ = fleet.attempt(failures, lambda host: host.call(calls.explain))
    added = {host: f"; its log says: {cause}" if cause else "; read its log" for host, cause in causes.items()}
    return {host: text + added.get(host, "") for host, text in failures.items()}


def _describe(status: Status, cluster_id: str | None) -> str:
    if not status.answers:
        return f"etcd does not answer ({status.error})"
    if status.cluster_id != cluster_id:
        return f"etcd answers with the cluster id {status.cluster_id} instead of {cluster_id}"
    return "etcd has no quorum"


def prove_hash(fleet: Fleet, hosts: Collection[str], revision: int, expected: int) -> Proof:
    """Compare the hash of each host with that of the staged data.

    The staged revision is marked as compacted. Some releases of etcd hash it only as "the newest one", and none does
    after the next compaction. If clients have written by then, the members are compared with each other.
    """
    wanted = HashKv(hash=expected, revision=revision, compact_revision=revision)
    hashes, failures = _request(fleet, hosts, revision)
    if others := [host for host in hosts if not _is_at(hashes.get(host), revision)]:
        newest, failures = _request(fleet, others, 0)
        hashes = {host: one for host, one in hashes.items() if host not in others} | newest
    for host, one in hashes.items():
        if _is_at(one, revision) and one != wanted:
            failures[host] = f"the key space has the hash {one.hash} instead of {expected}"
    if all(_is_at(one, revision) for one in hashes.values()):
        return Proof(wanted, failures)
    common = compare_members(fleet, [host for host in hashes if host not in failures])
    return Proof(common.key_space, failures | common.failures)


def _is_at(key_space: HashKv | None, revision: int) -> bool:
    return key_space is not None and key_space.revision == key_space.compact_revision == revision


def compare_members(fleet: Fleet, hosts: Collection[str], setups: Mapping[str, MemberSetup] | None = None) -> Proof:
    """Compare the hashes of the hosts at the newest revision of any of them. Without a journal, they need `setups`."""
    failures: dict[str, str] = {}
    for _ in range(_COMPARISONS):
        hashes, failures = _request(fleet, hosts, 0, setups)
        if failures or len(set(hashes.values())) > 1:
            hashes, failures = _request(fleet, hosts, max((one.revision for one in hashes.values()), default=0), setups)
        if not failures and len(set(hashes.values())) == 1:
            return Proof(next(iter(hashes.values())), {})
        listed = ", ".join(f"{host} {one.hash}" for host, one in hashes.items())
        failures = dict.fromkeys(hosts, f"the members have not all reported one hash ({listed})") | failures
        pause(_POLL_INTERVAL)
    return Proof(None, failures)


def _request(
    fleet: Fleet, hosts: Iterable[str], revision: int, setups: Mapping[str, MemberSetup] | None = None
) -> tuple[dict[str, HashKv], dict[str, str]]:
    def prove(host: Host) -> HashKv:
        host.report("proving")
        return host.call(calls.prove, revision=revision, setup=setups[host.name] if setups else None)

    hashes, failures = fleet.attempt(hosts, prove)
    return hashes, {host: f"etcd has returned no hash: {message}" for host, message in failures.items()}
