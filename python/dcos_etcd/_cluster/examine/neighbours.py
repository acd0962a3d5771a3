"""Finds the other members of a machine's cluster, and what their ports show."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from dcos_etcd._calls.waiting import open_pool
from dcos_etcd._cluster.examine import peers, sources
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.judge.evidence import Answer, Evidence, Ids, Unknown
from dcos_etcd._machine import system
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.system import is_remote
from dcos_etcd.models import Member
lazy from dcos_etcd.models import MemberSetup

_ANSWERS: dict[str, Answer] = {"closed": "refuses", "unreachable": "times-out", "silent": "hangs"}


class Neighbours:
    """Asks each peer URL once. `expected` are the members that the platform wants, whatever the lists say.

    Attributes:
        in_database: The members in the database of this machine. Without a WAL, nothing else may name them.
    """

    def __init__(self, setup: MemberSetup, timeout: float) -> None:
        self._setup, self._timeout = setup, timeout
        self._probes: dict[str, peers.Probe] = {}
        self._unlisted: list[str] = []
        self.in_database: Sequence[Member] = ()

    def unreached(self) -> tuple[str, ...]:
        return tuple(url for url, probe in self._list_failed().items() if probe.reach != "closed")

    def refusals(self) -> tuple[str, ...]:
        return tuple(f"{url}: {probe.error}" for url, probe in self._list_failed().items())

    def _list_failed(self) -> dict[str, peers.Probe]:
        has_certificate = self._setup.peer is not None and self._setup.peer.cert is not None
        shares_network = find_platform(self._setup).shares_network()

        def has_failed(url: str, probe: peers.Probe) -> bool:
            if probe.reach == "rejected":
                # A probe without the member's address or certificate says nothing about the member's connections.
                return shares_network and (has_certificate or not url.startswith("https://"))
            return probe.reach in ("unreachable", "closed")

        return {url: probe for url, probe in self._probes.items() if has_failed(url, probe)}

    def add_unlisted(self) -> None:
        """Count the members that only the platform shows as configured."""
        self._unlisted += find_platform(self._setup).find_unlisted_peers(self._setup)

    def configured(self) -> list[str]:
        urls = (*(self._setup.peer.initial_urls if self._setup.peer else ()), *self._unlisted)
        return [url for url in dict.fromkeys(urls) if url not in self._setup.peer_urls and is_remote(url)]

    def find_split(self, own: Evidence) -> list[str]:
        """Return the configured peer URLs that this member does not list, and at which a relative of it answers."""
        if not (isinstance(own.ids, Ids) and own.ids.members):
            return []
        listed = {url for member in own.ids.members for url in member.peer_urls}
        places = {url.partition(":")[2] for url in listed}  # another scheme is no other member
        return [
            url
            for url, probe in self._probe(
                url for url in self.configured() if url.partition(":")[2] not in places
            ).items()
            if probe.cluster_id == own.ids.cluster or any(_is_at(one, own) for one in probe.members)
            if not any(set(one.peer_urls) & listed and url in one.peer_urls for one in probe.members)
        ]

    def find_endpoints(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> list[str]:
        """Ask at the peer URLs, and return a client URL of each other member in the answers."""
        probes = self._probe(url for one in self._list_members(own, answers, expected) for url in one.peer_urls[:1])
        listed = (one for probe in probes.values() for one in probe.members if not self._is_own(one, own))
        return [url for one in listed for url in list(filter(is_remote, one.client_urls))[:1]]

    def _list_members(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> list[Member]:
        """Return the other members that any list has. The settings count only if the data says little."""
        stored = own.ids.members if isinstance(own.ids, Ids) else ()
        members = [*(one for details in answers.details for one in details.members), *(stored or self.in_database)]
        hosts = {own.host, *(host for one in members for host in system.url_hosts(one.peer_urls))}
        members += [one for one in expected if hosts.isdisjoint(system.url_hosts(one.peer_urls))]
        members += [one for probe in self._probes.values() if self._is_relative(probe, own) for one in probe.members]
        urls = self.find_split(own) if stored else self.configured()
        if len(stored) == 1 and own.answer != "serves":
            urls += [url for url, probe in self._probe(self.configured()).items() if probe.reach != "unreachable"]
        members += [Member(id="", name=system.url_hosts([url])[0], peer_urls=(url,)) for url in urls]
        found: list[Member] = []
        for member in members:
            is_known = any(
                (one.id and one.id == member.id) or set(one.peer_urls) & set(member.peer_urls) for one in found
            )
            if not is_known and not self._is_own(member, own):
                found.append(member)
        return found

    def _is_relative(self, probe: peers.Probe, own: Evidence) -> bool:
        is_ours = not isinstance(own.ids, Ids) or probe.cluster_id == own.ids.cluster
        return is_ours or any(_is_at(one, own) for one in probe.members)

    def _is_own(self, member: Member, own: Evidence) -> bool:
        is_same = isinstance(own.ids, Ids) and member.id == own.ids.member and not own.has_foreign_data
        return is_same or _is_at(member, own) or (member.name == own.name and not own.is_running)

    def list_others(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> tuple[Evidence, ...]:
        answering = [
            other for other in sources.from_answers(answers) if other.is_running and other.endpoint != own.endpoint
        ]
        # With passwords and no quorum, an endpoint shows no id. It belongs to a listed member, and is no further one.
        anonymous = [other for other in answering if not other.peer_urls and not isinstance(other.ids, Ids)]
        live = [other for other in answering if other not in anonymous]
        rest = []
        for member in self._list_members(own, answers, expected):
            if any(
                _is_at(member, other) or (isinstance(other.ids, Ids) and other.ids.member == member.id)
                for other in live
            ):
                continue
            found = self._add_probe(sources.from_list(member), member)
            if answer := next((other for other in anonymous if self._has_endpoint(member, other.endpoint)), None):
                found = replace(found, endpoint=answer.endpoint, answer=answer.answer, process="running")
            rest.append(replace(found, is_private=answers.is_private(member) and found.is_running))
        is_denial_placed = any(other.answer == "denies" for other in (own, *live, *rest))
        return (*live, *rest, *(other for other in anonymous if other.answer == "denies" and not is_denial_placed))

    def _has_endpoint(self, member: Member, endpoint: str) -> bool:
        if is_remote(endpoint) and system.url_hosts([endpoint]) == system.url_hosts(member.peer_urls[:1]):
            return True
        entries = (listed for probe in self._probes.values() for listed in probe.members if listed.id == member.id)
        return any(endpoint in listed.client_urls for listed in entries)

    def _add_probe(self, one: Evidence, member: Member) -> Evidence:
        probe = next(iter(self._probe(one.peer_urls[:1]).values()), None)
        if probe is None:
            return one
        if probe.reach in _ANSWERS:
            return replace(one, answer=_ANSWERS[probe.reach], database=Unknown(f"{one.peer_urls[0]}: {probe.error}"))
        listed = next((it for it in probe.members if _is_at(it, one)), member)
        ids = sources.to_ids(probe.cluster_id, listed.id or None, probe.members, is_live=True)
        reason = Unknown(probe.error or "it answers only at its peer URL")
        return replace(one, answer=reason, process="running", ids=ids, database=reason)

    def _probe(self, urls: Iterable[str]) -> dict[str, peers.Probe]:
        setup, urls = self._setup, list(dict.fromkeys(urls))
        peer = find_platform(setup).peer_access(setup)
        if new := [url for url in urls if url not in self._probes]:
            with open_pool(len(new)) as pool:
                found = pool.map(lambda url: peers.ask(peer, [url], self._timeout), new)
                self._probes.update(zip(new, found, strict=True))
        return {url: self._probes[url] for url in urls}


def _is_at(member: Member, one: Evidence) -> bool:
    return not set(member.peer_urls).isdisjoint(one.peer_urls)
