"""Examines the member of this machine, and asks the others at their ports. Changes nothing."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import DIAGNOSE, USER_FLAGS, UserFlags, using
from dcos_etcd._calls.arguments import ClusterAccess, to_seconds
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.examine import causes, identity, intent, login, restart, sources
from dcos_etcd._cluster.examine.answers import ask_cluster
from dcos_etcd._cluster.examine.member import MemberExaminer
from dcos_etcd._cluster.examine.neighbours import Neighbours
from dcos_etcd._cluster.examine.sources import NO_ANSWERS, Answers
from dcos_etcd._cluster.findings import traits_of
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Elsewhere, Evidence, Ids, Settings
from dcos_etcd._machine import data_dir, system
from dcos_etcd._machine.discovery.process import find_holder
from dcos_etcd._machine.platforms.base import Condition, read_login
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Finding, Member, MemberSetup
from dcos_etcd.models.advice import (
    condition,
    in_shell,
    join,
)

_JOIN_TIME = 10.0
"""The seconds that a member may need to find its leader after a partition has ended."""

_PATIENCE = 10.0
"""The seconds after which an etcd that runs counts as silent, and not as slow."""
_TIMEOUTS = ("dial_timeout", "command_timeout")


@model
class Examination:
    """What one machine has found.

    Attributes:
        others: The other members, as far as their ports show them.
        findings: Those about this machine that are no faults of `own`.
        configured: The hosts in its `initial-cluster`.
        unfinished: The finding about a recovery or a replacement that was interrupted on it.
    """

    own: Evidence
    others: tuple[Evidence, ...]
    answers: Answers
    findings: tuple[Finding, ...]
    controls: Controls
    configured: tuple[str, ...]
    unfinished: Finding | None = None


class _View(NamedTuple):
    """The members, as one round of answers shows them."""

    answers: Answers
    expected: Sequence[Member]
    own: Evidence
    others: tuple[Evidence, ...]


class Examiner:
    """Reads the data and the log only if something is wrong.

    Attributes:
        member: The examination of the files and the process.
    """

    def __init__(
        self, setup: MemberSetup, connection: Mapping[str, Any], root: Path = Path("/"), wanted: Sequence[str] = ()
    ) -> None:
        """`wanted` are the values of `--expect`."""
        self._setup, self._connection, self._wanted = setup, connection, wanted
        self._platform = find_platform(setup)
        self._neighbours = Neighbours(setup, connection["dial_timeout"])
        self.member = MemberExaminer(setup, root)
        self._is_here = self.member.is_here
        self._is_in_doubt = False
        self._findings: list[Finding] = []
        self._strangers: set[str] = set()

    def ask(self, endpoints: Iterable[str] = ()) -> Answers:
        """Diagnose the cluster through this member, and through these endpoints."""
        urls = [url for url in dict.fromkeys((self._setup.client_url, *endpoints)) if url not in self._strangers]
        if not urls:
            return NO_ANSWERS
        user = USER_FLAGS.get()
        with using(user._replace(endpoints=",".join(urls[1:]) or user.endpoints)):
            return ask_cluster(self._access(urls), self._wanted, "--expect", quota=self._setup.quota)

    def ignore_guessed_url(self) -> None:
        """Do not take whatever answers at a guessed URL for a member that is known to be stopped."""
        setup = self._setup
        if setup.data_doubt and self._platform.read_state(setup, Path("/")).name in system.STOPPED:
            self._strangers.add(setup.client_url)

    def identify(self, answers: Answers) -> Answers:
        """Find the member of a volume among the answers by its ids, and leave out unrelated servers.

        The URLs in its settings and its data can lead elsewhere from this container, or nowhere.
        """
        setup = self._setup
        data = data_dir.inspect(setup.data_dir, setup.wal_dir)
        if data is None or (data.database_size is None and data.member_id is None):
            return answers
        given = [facts.endpoint for facts in answers.diagnosis.endpoints if facts.given]
        own_url, strangers = identity.sort_answers(setup, data, answers)
        if own_url is None and not data.in_use:
            own_url = identity.find_unlocked(setup, data, answers, self._connection)
            strangers = [url for url in strangers if url != own_url]
        if own_url is None and data.in_use and (published := data_dir.read_client_urls(data)):
            own_url, _ = identity.sort_answers(setup, data, self.ask(published))
        self._findings += [identity.describe_stranger(setup, url) for url in strangers if url in given]
        self._strangers.update(strangers)
        if own_url and own_url != setup.client_url:
            self._strangers.add(setup.client_url)
            self._setup = replace(setup, client_url=own_url)
        return self.ask(given) if self._strangers else answers

    def run(self, answers: Answers, expected: Sequence[Member] = ()) -> Examination:
        """`expected` are the members that the platform wants, whatever the lists say."""
        setup = self._setup
        if self._is_here and not self._find_own(answers).is_running and self._platform.wait_for_manager(setup):
            answers = self._ask_again(answers)
        self._check_running(answers)
        view = self._look(answers, expected)
        # Each of these has a reason to ask the cluster again, or returns `None`.
        for ask_again in (self._ask_others, self._ask_after_election, self._ask_patiently):
            if newer := ask_again(view):
                view = self._look(newer, expected)
        own = self._add_search(self._add_machine(view.own, view.others, view.answers))
        if self._is_joining(own, view.others):
            own = replace(own, process="starting")
        if self._is_here and own.answer == "serves" and not view.others:
            own = replace(own, has_old_peers=intent.has_old_peers(setup))
        return self._conclude(own, view.others, view.answers)

    def _look(self, answers: Answers, expected: Sequence[Member]) -> _View:
        own = self._find_own(answers)
        self._is_in_doubt = self._is_in_doubt or not self._seems_healthy(own, answers)
        if self._is_in_doubt:
            own = self._add_data(own)
        return _View(answers, expected, own, self._neighbours.list_others(own, answers, expected))

    def _seems_healthy(self, own: Evidence, answers: Answers) -> bool:
        is_gone = self._is_here and data_dir.is_missing(self._setup.data_dir / "member/snap/db")
        is_serving = own.answer == "serves" and answers.diagnosis.healthy
        return is_serving and not is_gone and not self._neighbours.find_split(own)

    def _conclude(self, own: Evidence, others: tuple[Evidence, ...], answers: Answers) -> Examination:
        """Add the checks of the platform, and give the faults among all findings to the judge."""
        setup = self._setup
        faults = [finding for finding in self._findings if traits_of(finding.id).is_fault]
        hosts = tuple(sorted({member.host for member in (own, *others)}))
        checks = list(self._platform.check(setup, Condition(own.is_running, own.answer == "serves", hosts)))
        if self._is_here:
            checks += filter(None, [causes.check_mount(setup, own)])
        self._findings += checks
        faults = [*(finding for finding in checks if finding.severity == "critical"), *faults]
        if isinstance(own.settings, Settings):
            own = replace(own, settings=replace(own.settings, faults=(*own.settings.faults, *faults)))
        return Examination(
            own=own,
            others=others,
            answers=answers,
            findings=(
                *(finding for finding in self._findings if finding not in faults),
                *self._check_alone(own, others),
                *intent.check(setup, own),
            ),
            controls=self._read_controls(own),
            configured=tuple(system.url_hosts(self._neighbours.configured())),
        )

    # The cluster

    def _access(self, urls: Sequence[str]) -> ClusterAccess:
        arguments = (self._connection[name] for name in ("user", "dial_timeout", "command_timeout"))
        return ClusterAccess(urls, self._setup.tls, *arguments)

    def _find_own(self, answers: Answers) -> Evidence:
        own = sources.from_setup(self._setup)
        live = next((member for member in sources.from_answers(answers) if member.endpoint == own.endpoint), None)
        if live is None:
            return replace(own, process="stopped")
        urls = sources.choose_peer_urls(replace(own, ids=live.ids), live.peer_urls)
        host = next(iter(system.url_hosts(urls)), own.host)
        return replace(live, host=host, name=own.name, peer_urls=urls, settings=own.settings, database="unchecked")

    def _ask_again(self, answers: Answers, more: Iterable[str] = ()) -> Answers:
        given = [facts.endpoint for facts in answers.diagnosis.endpoints if facts.given]
        return self.ask([*given, *more])

    def _ask_others(self, view: _View) -> Answers | None:
        """Ask the members whose client URLs only their peer ports have shown."""
        if not self._is_in_doubt:
            return None
        urls = self._neighbours.find_endpoints(view.own, view.answers, view.expected)
        if view.expected or set(urls) <= {facts.endpoint for facts in view.answers.diagnosis.endpoints}:
            return view.answers  # the peers may have listed further members
        return self._ask_again(view.answers, urls)

    def _ask_after_election(self, view: _View) -> Answers | None:
        return self._ask_again(view.answers) if _may_be_election(view.own, view.others) else None

    def _is_hanging(self, own: Evidence, others: Sequence[Evidence]) -> bool:
        """Return whether etcd runs without an answer, although it is not starting, and does not wait for a quorum."""
        is_open = not own.is_running and self.member.read_process(is_answering=False)[0] == "running"
        return is_open and (not others or any(member.answer == "serves" for member in others))

    def _ask_patiently(self, view: _View) -> Answers | None:
        """Give a member that hangs more time. It may only be slow, or about to end."""
        own, answers = view.own, view.answers
        if not self._is_hanging(own, view.others):
            return None
        limits = {name: max(to_seconds(name, self._connection[name]), _PATIENCE) for name in _TIMEOUTS}
        access = ClusterAccess([own.endpoint or self._setup.client_url], self._setup.tls, None, *limits.values())
        holder, deadline = find_holder(self._setup.data_dir), clock.monotonic() + _PATIENCE
        if not run_raw(_core.request_status(access=access))["answers"]:
            # An etcd that ends closes its ports some seconds before it releases its data.
            while holder and holder == find_holder(self._setup.data_dir) and clock.monotonic() < deadline:
                pause(0.2)
            self.member.data = None
            return answers
        self._findings.append(
            Finding(
                id="member-slow",
                severity="critical",
                message="etcd on this machine answers, but too late",
                evidence=f"it has missed the timeout, and has then answered within {_PATIENCE:g} s",
                steps=join(
                    "Its data needs no repair. Check the load and the disk of this machine, and run this again."
                ),
            )
        )
        self._connection = {**self._connection, **limits}
        return self._ask_again(answers)

    def _is_joining(self, own: Evidence, others: Sequence[Evidence]) -> bool:
        """Return whether a member without a leader gets one soon, so that nothing needs a repair."""
        is_apart = own.answer == "no-quorum" and own.process == "running" and not own.unreached
        if not is_apart or not any(member.answer == "serves" and copies.are_together(own, member) for member in others):
            return False
        deadline = clock.monotonic() + _JOIN_TIME
        while self._find_own(self.ask()).answer == "no-quorum":
            if clock.monotonic() > deadline:
                return False
            pause(0.5)
        return True

    def _check_alone(self, own: Evidence, others: Sequence[Evidence]) -> Iterator[Finding]:
        if not others and own.answer == "serves" and len(missing := self._neighbours.configured()) > 1:
            yield Finding(
                id="members-missing",
                severity="warning",
                message="this member is alone, but its settings list others",
                evidence=f"{self._setup.source} also has {', '.join(missing)}",
                steps=join(
                    "If the cluster was made smaller, correct initial-cluster. Otherwise this member has formed a "
                    "cluster of its own.",
                    condition("Only in that case"),
                    "Compare it with the others:",
                    in_shell(DIAGNOSE),
                ),
            )

    # This machine

    def _check_running(self, answers: Answers) -> None:
        setup, own = self._setup, self._find_own(answers)
        if not (own.is_running and self._is_here):
            return
        if isinstance(own.ids, Ids) and len(own.ids.members) == 1:
            self._neighbours.add_unlisted()
        self._findings += filter(
            None, [*restart.check(setup, answers.diagnosis), causes.check_stored_members(setup, own)]
        )

    def _add_data(self, own: Evidence) -> Evidence:
        own = self.member.add_data(own)
        if self.member.data is not None:
            self._neighbours.in_database = self.member.data.members
        return own

    def _add_machine(self, own: Evidence, others: Sequence[Evidence], answers: Answers) -> Evidence:
        """Add the settings, the connections, the process and the check of the keys."""
        setup, neighbours = self._setup, self._neighbours
        listed = _find_entry(own, others)
        settings = Settings(
            is_moved=self._is_here and listed is not None and restart.is_moved(setup, listed),
            is_strict=setup.peer is None or setup.peer.is_strict,
            joins=setup.peer is not None and setup.peer.joins,
        )
        if settings.is_moved:
            own = replace(own, peer_urls=setup.peer_urls)
        own = replace(own, settings=settings, unreached=neighbours.unreached(), refusals=neighbours.refusals())
        own = self.member.add_clues(self.member.add_process(own, is_alone=not others))
        if self._is_here and own.is_running and listed is not None:
            self._findings += restart.check_peer_urls(setup, answers.diagnosis, listed, has_moved=settings.is_moved)
        # Equal keys in a cluster that does not list this member say nothing about its writes.
        serving = copies.choose_serving(others)
        endpoints = [other.endpoint for other in serving if isinstance(other.ids, Ids) and own.find_in(other.ids)]
        own = self.member.add_keys(own, endpoints, {**self._connection, "tls": setup.tls})
        self._findings += self.member.findings
        data, endpoint_facts = self.member.data, answers.diagnosis.endpoints
        size = next((facts.db_size for facts in endpoint_facts if facts.endpoint == own.endpoint), None)
        own = self.member.add_empty_start(own, size or (data.database_size if data is not None else None))
        return self._add_key_count(own) if data is not None and own.answers_clients else own

    def _add_key_count(self, own: Evidence) -> Evidence:
        with suppress(EtcdError):
            return replace(own, key_count=run_raw(_core.request_key_count(access=self._access([own.endpoint]))))
        return own

    def _add_search(self, own: Evidence) -> Evidence:
        """Look for data that the member lacks, before anybody calls it lost."""
        data = self.member.data
        if not self._is_here or own.database == "deleted":
            return own
        has_begun_anew = bool(own.empty_start) and own.is_running
        found: tuple[Elsewhere, ...] = ()
        if data is not None and any(defect.code in ("wal-missing", "wal-behind-database") for defect in data.defects):
            found = tuple(self.member.search.find_wal())
        # With a separate WAL, a new data directory looks like a lost or an outdated database.
        is_split = self._setup.wal_dir is not None and (own.is_damaged or own.has_crashed)
        if not found and (has_begun_anew or is_split or (own.is_blank and own.answer != "serves")):
            found = self.member.search.find_data(newer_than=1 if is_split else max(own.known_revision, 1))
        # The operator may have wanted a new start.
        if has_begun_anew and found and own.answer == "serves" and not found[0].is_in_place:
            return replace(own, empty_start=f"{own.empty_start}; {found[0]}")
        return replace(own, elsewhere=found, unsearched=tuple(self.member.search.unread))

    def _needs_user(self, own: Evidence) -> bool:
        if self._connection["user"] or self.member.data is None:
            return False
        access = self._access([own.endpoint]) if own.answers_clients else None
        return login.needs_user(self._setup, self.member.data, access)

    def _read_controls(self, own: Evidence) -> Controls:
        setup = self._setup
        controls = self._platform.read_controls(setup, has_failed=own.process == "failed")
        is_forcing = setup.peer is not None and setup.peer.forces_new_cluster
        has_member_list = own.is_running or bool(self.member.data is not None and self.member.data.members)
        return replace(
            controls,
            login=(*controls.login, ("user", "root")) if self._needs_user(own) else controls.login,
            descriptor=data_dir.find_deleted_database() if own.database == "deleted" else None,
            obstacles=() if is_forcing else setup.obstacles or controls.obstacles,
            may_have_peers=controls.may_have_peers and not has_member_list,
            unit=setup.unit,
            others=setup.others,
            ambiguity=setup.ambiguity,
            successor=setup.successor,
        )


def to_flags(setup: MemberSetup, user: tuple[str, str] | None) -> UserFlags:
    """Return the flags with which advised commands reach the member."""
    flags = UserFlags(endpoints=setup.client_url, login=read_login(setup))
    return flags.with_user(user[0]) if user else flags


def _may_be_election(own: Evidence, others: Sequence[Evidence]) -> bool:
    """Return whether the others may just have replaced this member as their leader. A read during that fails once."""
    answering = [member for member in others if member.answers_clients]
    is_majority = 2 * len(answering) > len(others) + 1
    return not own.is_running and is_majority and any(member.answer == "no-quorum" for member in answering)


def _find_entry(own: Evidence, others: Sequence[Evidence]) -> Member | None:
    """Return this member as the largest cluster that serves lists it, or else as its own data does."""
    if not isinstance(own.ids, Ids):
        return None
    for member in (*max(copies.find_groups([*others, own]), key=len, default=()), own):
        if isinstance(member.ids, Ids) and (listed := own.find_in(member.ids)):
            return listed
    return None
