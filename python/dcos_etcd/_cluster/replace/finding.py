"""Finds the machines of a replacement: those that serve the cluster, and the one that gets the new member."""

from collections.abc import Collection, Iterable
from dataclasses import field, replace

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import DIAGNOSE, name_members_option
from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.examine import sources
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.hosts import Fleet, describe_failures
from dcos_etcd._cluster.fleet.surveys import survey_hosts
from dcos_etcd._cluster.fleet.transport import check_host
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Ids, choose_namesakes
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.judge.verdict import Verdict
from dcos_etcd._cluster.replace import calls
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Newcomer, Wording
from dcos_etcd._machine.system import is_local, url_hosts
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Member, MemberSetup, RecoveryProgress
from dcos_etcd.models.advice import (
    Advice,
    join,
)


@model
class Request:
    """The checked arguments of `plan_replacement`.

    Attributes:
        seeks_old_host: False if a plan has already tried the old member's machine, which is slow if that is dead.
    """

    name: str
    host: str | None
    hosts: list[str] | None
    unit: str | None
    drop_writes: bool
    skip_peer_check: bool
    seeks_old_host: bool = True


@model
class Scene:
    """The machines of a replacement.

    Attributes:
        host: The machine of the new member, which `target` describes.
        others: The other machines whose members have a vote and a quorum.
        members: The members of the cluster.
        old: Those of them that the new member replaces. An interrupted replacement may have left none, or a learner.
        namesakes: The machines that show that an entry with the old member's name belongs to another member.
        old_hosts: The machine that the old member leaves for `host`, if it has answered.
    """

    host: str
    target: Survey
    others: dict[str, Survey]
    members: tuple[Member, ...]
    old: tuple[Member, ...]
    namesakes: tuple[str, ...] = ()
    old_hosts: dict[str, Survey] = field(default_factory=dict)

    @property
    def unstarted(self) -> tuple[Member, ...]:
        """The other learners that have never started. They are removed, because etcd allows only one."""
        return tuple(one for one in self.members if one.is_learner and not one.client_urls and one not in self.old)

    @property
    def outdated(self) -> list[str]:
        """The hosts whose `initial-advertise-peer-urls` is not in the list. A new member could not answer them."""
        listed = {one.id: set(one.peer_urls) for one in self.members}
        return [
            host
            for host, one in self.others.items()
            if listed.get(one.status.member_id or "", set()).isdisjoint(one.setup.peer_urls)
        ]

    def judge(self) -> Verdict:
        """Judge the replacement. The new member takes the place of the old one in the list."""
        urls = tuple(url for one in self.old for url in one.peer_urls)
        target = replace(self.target.to_evidence(self.host), peer_urls=urls or self.peer_urls)
        members = [target]
        for host, survey in self.others.items():
            one = survey.to_evidence(host)
            members.append(
                replace(one, ids=replace(one.ids, members=self.members)) if isinstance(one.ids, Ids) else one
            )
        serving = {one.status.member_id for one in self.others.values()}
        members += [sources.from_list(one) for one in self.members if one not in self.old and one.id not in serving]
        return judge(members, replacing=target)

    @property
    def cluster_id(self) -> str:
        return next(iter(self.others.values())).status.cluster_id or ""

    @property
    def setups(self) -> dict[str, MemberSetup]:
        """The settings of all members, by host."""
        return {host: one.setup for host, one in self.surveys.items()}

    @property
    def peer_urls(self) -> tuple[str, ...]:
        return membership.choose_peer_urls(self.target, is_alone=False)

    @property
    def surveys(self) -> dict[str, Survey]:
        return dict(sorted({**self.others, self.host: self.target}.items(), key=lambda pair: pair[1].setup.name))


def list_members(fleet: Fleet, host: str, survey: Survey) -> tuple[Member, ...]:
    return fleet.run([host], lambda agent: agent.call(calls.members, setup=survey.setup))[host]


def refuse_managed(setup: MemberSetup | None, name: str) -> None:
    def write_steps(wording: Wording, controls: Controls) -> Advice:
        return join(f"If most servers work, let {name} rejoin.", wording.rejoin(controls, Newcomer(name, name)))

    membership.refuse_server(setup, write_steps)


class Finder:
    """Surveys each machine at most once."""

    def __init__(self, fleet: Fleet, request: Request) -> None:
        self._fleet, self._request = fleet, request
        self._surveys: dict[str, Survey] = {}
        self._failures: dict[str, str] = {}

    def find(self) -> Scene:
        request = self._request
        self._add(filter(None, [request.host]))
        self._add(self._first_hosts() if request.hosts is None else request.hosts)
        request = self._request = replace(request, name=self._resolve_name())
        for survey in self._surveys.values():
            refuse_managed(survey.setup, request.name)
        if request.hosts is None and not self._serving():
            self._add(self._configured_hosts())
        members = self._list_members()
        named = [one for one in members if membership.is_named(one, [request.name])]
        if request.hosts is None:
            self._add_members(one for one in members if one not in named)
        host = request.host or self._find_host(named, members)
        self._add([host])
        if host in self._failures:
            way_on = "" if request.host else f". If it is gone, name a new machine with {option('host')}"
            raise RecoveryError(describe_failures({host: self._failures[host]}) + way_on)
        target = self._surveys[host]
        if target.obstacle:
            raise RecoveryError(describe_failures({host: target.obstacle}))
        urls = set(membership.choose_peer_urls(target, is_alone=False))
        if request.hosts is None:
            self._add_members(named)
        namesakes = self._find_namesakes(named, host)
        old = self._choose_old(named, target, namesakes.values())
        # A learner has no name before its first start.
        old += [one for one in members if not one.name and one not in old and urls & set(one.peer_urls)]
        if not old and not self._is_named(host, target) and not self._was_named(target):
            raise _unknown(request.name, members)
        others = self._serving(without={one.id for one in old})
        self._check_quorum(members, others)
        return Scene(
            host=host,
            target=target,
            others=others,
            members=members,
            old=tuple(old),
            namesakes=tuple(namesakes),
            old_hosts=self._find_old_hosts([one for one in old if one.name and not target.holds(one)]),
        )

    def _find_old_hosts(self, moved: list[Member]) -> dict[str, Survey]:
        """Return the machines of members that move. One that can't be examined is left out, because it may be gone."""
        if self._request.seeks_old_host and self._fleet.access.transport.reaches_addresses():
            tried = [host.rpartition("@")[2] for host in self._failures]
            self._add_members((one for one in moved if not membership.is_named(one, tried)), is_optional=True)
        holders = (next((host for host, one in self._surveys.items() if one.holds(member)), None) for member in moved)
        return {host: self._surveys[host] for host in holders if host}

    def _find_namesakes(self, named: list[Member], host: str) -> dict[str, str]:
        """Return the other machines whose entries fit the name although their settings don't, with the entries' ids."""
        others = {
            other: survey
            for other, survey in self._surveys.items()
            if other != host and not self._is_named(other, survey)
        }
        return {other: member.id for other, survey in others.items() for member in named if survey.holds(member)}

    def _choose_old(self, named: list[Member], target: Survey, taken: Iterable[str]) -> list[Member]:
        """Return the entries that the new member replaces. At most one of them has ever started.

        The source of a clone must stay even while its machine is off, so the clone's data and journal count too.
        """
        kept, journal = set(taken), target.replacement
        is_old_removed = journal is not None and not journal.is_finished and journal.member_id is not None
        for member in named:
            is_source = member.id == target.server_id and target.own_id is None
            if member.name == self._request.name and (is_source or (is_old_removed and not target.holds(member))):
                kept.add(member.id)
        old = choose_namesakes(named, membership.choose_peer_urls(target, is_alone=False), kept)
        if sum(bool(member.name) for member in old) > 1:
            listed = "; ".join(f"{member.id} at {', '.join(member.peer_urls)}" for member in old)
            raise InvalidArgumentError(
                f"{self._request.name} fits several members ({listed}); give the id of the one to replace"
            )
        return old

    def _resolve_name(self) -> str:
        """Return the member's name for that of its host, unless another host is set up with it too."""
        name, names = self._request.name, [survey.setup.name for survey in self._surveys.values()]
        if name in names or name not in self._surveys or name in url_hosts(self._surveys[name].peer_urls):
            return name
        member = self._surveys[name].setup.name
        return member if names.count(member) == 1 else name

    def _add(self, hosts: Iterable[str], *, is_optional: bool = False) -> None:
        new = [host for host in dict.fromkeys(hosts) if host not in (*self._surveys, *self._failures)]
        for host in new:
            self._fleet.caller.report(RecoveryProgress(host=check_host(host, "the list of members"), step="checking"))
        surveys, failures = survey_hosts(self._fleet, new, self._request.unit, as_is=True, is_optional=is_optional)
        self._surveys |= surveys
        self._failures |= failures

    def _add_members(self, members: Iterable[Member], *, is_optional: bool = False) -> None:
        hosts = [membership.host_of(one) for one in members if not membership.is_covered(one, self._surveys)]
        self._add(hosts, is_optional=is_optional)

    def _first_hosts(self) -> list[str]:
        """Return the masters, or this machine and the members in its data. The old machine may be gone."""
        skipped = [self._request.name]
        if (masters := membership.find_masters(skipped)) is not None:
            return masters
        setup, data, _ = membership.find_own_member(self._request.unit)
        listed = [
            one for one in (data.members_at_start if data is not None else ()) if not membership.is_named(one, skipped)
        ]
        return _remote_hosts([*(setup.peer_urls[:1] if setup else ()), *(one.peer_urls[0] for one in listed)])

    def _configured_hosts(self) -> list[str]:
        setups = [survey.setup for survey in self._surveys.values()]
        known = {url for survey in self._surveys.values() for url in survey.peer_urls}
        return _remote_hosts(url for one in setups if one.peer for url in one.peer.initial_urls if url not in known)

    def _is_named(self, host: str, survey: Survey) -> bool:
        names = (host, host.rpartition("@")[2], survey.setup.name, *url_hosts(survey.peer_urls))
        return self._request.name in (*names, survey.own_id)

    def _was_named(self, target: Survey) -> bool:
        """Return whether a replacement is unfinished on the named machine, whose member has another name."""
        return bool(self._request.host and target.replacement and not target.replacement.is_finished)

    def _serving(self, without: Collection[str] = ()) -> dict[str, Survey]:
        """Return the other members with a quorum, each with the first of its hosts."""
        found: dict[str | None, tuple[str, Survey]] = {}
        for host, survey in self._surveys.items():
            is_other = host != self._request.host and not self._is_named(host, survey)
            if is_other and survey.status.has_quorum and survey.status.member_id not in without:
                found.setdefault(f"{survey.status.cluster_id} {survey.server_id}", (host, survey))
        return dict(found.values())

    def _list_members(self) -> tuple[Member, ...]:
        serving = self._serving()
        if not self._surveys and not self._failures:
            raise InvalidArgumentError(f"this machine has no list of the members; name them with {option('hosts')}")
        if not self._surveys:
            raise RecoveryError(describe_failures(self._failures))
        if not serving:
            raise self._no_quorum("no other member has a quorum")
        if denied := {host: one.status.error or "" for host, one in serving.items() if one.status.denied}:
            raise RecoveryError(f"{describe_failures(denied)}; give {option('user')} with the role root")
        groups = copies.find_groups([survey.to_evidence(host) for host, survey in serving.items()])
        if len(groups) > 1:
            listed = "; ".join(", ".join(one.host for one in group) for group in groups)
            raise RecoveryError(
                f'the others are split into different clusters ({listed}); run "{DIAGNOSE}", or name the machines of '
                f"one with {option('hosts')}"
            )
        return list_members(self._fleet, *next(iter(serving.items())))

    def _find_host(self, named: list[Member], members: tuple[Member, ...]) -> str:
        """Return the machine of the old member. A member that the cluster has removed is searched."""

        def search() -> str | None:
            is_meant = (host for host, one in self._surveys.items() if self._is_named(host, one))
            covering = (host for host, one in self._surveys.items() if any(map(one.holds, named)))
            return next(is_meant, None) or next(covering, None)

        if found := search():
            return found
        if named:
            given = (host for host in self._failures if membership.is_named(named[0], [host.rpartition("@")[2]]))
            return next(given, membership.host_of(named[0]))
        self._add([one.replacement.host for one in self._surveys.values() if one.replacement])
        if not search() and self._request.hosts is None:
            self._add(membership.find_masters(()) or self._configured_hosts())
        if found := search():
            return found
        raise _unknown(self._request.name, members)

    def _check_quorum(self, members: tuple[Member, ...], others: dict[str, Survey]) -> None:
        voters = sum(not member.is_learner for member in members)
        if 2 * len(others) <= voters:
            raise self._no_quorum(f"only {len(others)} of the {voters} members could go on without it")

    def _no_quorum(self, cause: str) -> RecoveryError:
        states = {host: one.describe(host, "").state for host, one in self._surveys.items()}
        return RecoveryError(
            f"{self._request.name} can't be replaced, because {cause} ({describe_failures(states | self._failures)}). "
            f'Run "{DIAGNOSE}", which names the repair, or check {option(name_members_option())}'
        )


def _remote_hosts(urls: Iterable[str]) -> list[str]:
    return [host for host in url_hosts(urls) if not is_local(host)]


def _unknown(name: str, members: Iterable[Member]) -> InvalidArgumentError:
    listed = ", ".join(sorted(member.name or member.id for member in members))
    return InvalidArgumentError(
        f"{name} is no member; the members are {listed}. To bring back one that was removed, give its name and its "
        f"machine ({option('host')})"
    )
