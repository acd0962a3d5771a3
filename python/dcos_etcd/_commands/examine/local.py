"""Examines the member of this machine, and asks the others at their ports. Changes nothing."""

from __future__ import annotations

import os
import time
from concurrent import futures
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS, Command, Need, using
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._commands.diagnose import ask_cluster
from dcos_etcd._commands.examine import causes, restart
from dcos_etcd._commands.judge import copies, sources
from dcos_etcd._commands.judge.evidence import Evidence, Ids, Settings, Unknown
from dcos_etcd._commands.judge.sources import Answers
from dcos_etcd._commands.recover import peers
from dcos_etcd._machine import data_dir, server_log, system
from dcos_etcd._machine.discovery.process import find_holder
from dcos_etcd._machine.journal import read_journal
from dcos_etcd._machine.service import find_service
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Finding, Member

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dcos_etcd._commands.judge.evidence import Answer, Process
    from dcos_etcd._machine.journal import Recovery
    from dcos_etcd.models import DataDirInspection, MemberSetup

_FAULTS = ("certificate-expired", "disk-full", "force-new-cluster")
"""The findings of `restart` that are repaired in place."""

_START_TIME, _START_RATE = 20.0, 30 << 20
"""The seconds that a start may take, and the bytes of the database that make it one second longer."""

_JOIN_TIME = 10.0
"""The seconds that a member may need to find its leader after a partition has ended."""

_SMALL_SIZE = 64 << 20
"""Only for a smaller database, the log is searched for a start without data."""

_ANSWERS: dict[str, Answer] = {"closed": "refuses", "unreachable": "times-out", "silent": "hangs"}


@dataclass(frozen=True, kw_only=True, slots=True)
class Controls:
    """What the commands for one machine need.

    Attributes:
        login: The certificates for its etcd, by the names of their flags.
        log: The command that shows the log of etcd, or an empty text.
        descriptor: The file descriptor of a deleted database.
        obstacles: Why `recover` and `replace-member` would refuse this machine.
    """

    start: str
    stop: str
    data_dir: Path
    login: tuple[tuple[str, str], ...] = ()
    log: str = ""
    descriptor: int | None = None
    obstacles: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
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


def read_login(setup: MemberSetup) -> dict[str, str]:
    paths = {name: getattr(setup.tls, name, None) for name in ("cacert", "cert", "key")}
    return {name: os.fspath(path) for name, path in paths.items() if path}


class Examiner:
    """Reads the data and the log only if something is wrong.

    Attributes:
        data: The data directory, if it was read.
    """

    def __init__(self, setup: MemberSetup, connection: Mapping[str, Any], root: Path = Path("/")) -> None:
        self._setup, self._connection, self._root = setup, connection, root
        self._is_here = root == Path("/")  # users, disks and ports say nothing about a mounted file system
        self._probes: dict[str, peers.Probe] = {}
        self._findings: list[Finding] = []
        self.data: DataDirInspection | None = None

    def ask(self, endpoints: Iterable[str] = ()) -> Answers:
        """Diagnose the cluster through this member, and through these endpoints."""
        urls = list(dict.fromkeys((self._setup.client_url, *endpoints)))
        arguments = (self._connection[name] for name in ("user", "dial_timeout", "command_timeout"))
        user = USER_FLAGS.get()
        with using(user._replace(endpoints=",".join(urls[1:]) or user.endpoints)):
            return ask_cluster(ClusterAccess(urls, self._setup.tls, *arguments))

    def run(self, answers: Answers, expected: Sequence[Member] = ()) -> Examination:
        """`expected` are the members that the platform wants, whatever the lists say."""
        setup, own = self._setup, self._find_own(answers)
        if own.is_running and self._is_here:
            self._findings += restart.check(setup, answers.diagnosis)
            size = next((one.db_size for one in answers.diagnosis.endpoints if one.endpoint == own.endpoint), None)
            if isinstance(own.ids, Ids) and size is not None and size < _SMALL_SIZE:
                self._findings += filter(None, [causes.check_new_start(setup, own.ids.member)])
        is_gone = own.is_running and self._is_here and data_dir.is_missing(setup.data_dir / "member/snap/db")
        if own.answer != "serves" or not answers.diagnosis.healthy or is_gone or self._find_split(own):
            own = self._add_data(own)
            answers = self._ask_others(own, answers, expected)
            own = self._add_data(self._find_own(answers))
        others = self._list_others(own, answers, expected)
        own = self._add_machine(own, others)
        if self._is_joining(own, others):
            own = replace(own, process="starting")
        faults = [one for one in self._findings if one.id in _FAULTS]
        if isinstance(own.settings, Settings):
            own = replace(own, settings=replace(own.settings, faults=(*own.settings.faults, *faults)))
        return Examination(
            own=own,
            others=others,
            answers=answers,
            findings=(*(one for one in self._findings if one not in faults), *self._check_alone(own, others)),
            controls=self._read_controls(own),
            configured=tuple(system.url_hosts(self._configured())),
        )

    # The other members

    def _find_own(self, answers: Answers) -> Evidence:
        own = sources.from_setup(self._setup)
        live = next((one for one in sources.from_answers(answers) if one.endpoint == own.endpoint), None)
        if live is None:
            return replace(own, process="stopped")
        urls = own.peer_urls if any(map(_is_remote, own.peer_urls)) else live.peer_urls or own.peer_urls
        host = next(iter(system.url_hosts(urls)), own.host)
        return replace(live, host=host, name=own.name, peer_urls=urls, settings=own.settings, database="unchecked")

    def _configured(self) -> list[str]:
        urls = self._setup.peer.initial_urls if self._setup.peer else ()
        return [url for url in urls if url not in self._setup.peer_urls and _is_remote(url)]

    def _find_split(self, own: Evidence) -> list[str]:
        """Return the configured peer URLs that this member does not list, and at which a relative of it answers."""
        if not (isinstance(own.ids, Ids) and own.ids.members):
            return []
        listed = {url for member in own.ids.members for url in member.peer_urls}
        return [
            url
            for url, probe in self._probe(url for url in self._configured() if url not in listed).items()
            if probe.cluster_id == own.ids.cluster or any(_is_at(one, own) for one in probe.members)
            if not any(set(one.peer_urls) & listed and url in one.peer_urls for one in probe.members)
        ]

    def _ask_others(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> Answers:
        """Ask at the peer URLs, and then at the client URLs that are in the answers."""
        members = self._list_members(own, answers, expected)
        listed = [
            one
            for probe in self._probe(url for one in members for url in one.peer_urls[:1]).values()
            for one in probe.members
        ]
        asked = {one.endpoint for one in answers.diagnosis.endpoints}
        urls = [
            url for one in listed if not self._is_own(one, own) for url in list(filter(_is_remote, one.client_urls))[:1]
        ]
        return (
            self.ask([*(one.endpoint for one in answers.diagnosis.endpoints if one.given), *urls])
            if set(urls) - asked and not expected
            else answers
        )

    def _list_members(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> list[Member]:
        """Return the other members that any list has. The settings count only if the data says little."""
        stored = own.ids.members if isinstance(own.ids, Ids) else ()
        members = [*(one for details in answers.details for one in details.members), *stored]
        hosts = {own.host, *(host for one in members for host in system.url_hosts(one.peer_urls))}
        members += [one for one in expected if hosts.isdisjoint(system.url_hosts(one.peer_urls))]
        members += [one for probe in self._probes.values() if self._is_relative(probe, own) for one in probe.members]
        urls = self._find_split(own) if stored else self._configured()
        if len(stored) == 1 and own.answer != "serves":
            urls += [url for url, probe in self._probe(self._configured()).items() if probe.reach != "unreachable"]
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
        is_same = isinstance(own.ids, Ids) and member.id == own.ids.member
        return is_same or _is_at(member, own) or (member.name == own.name and not own.is_running)

    def _list_others(self, own: Evidence, answers: Answers, expected: Sequence[Member]) -> tuple[Evidence, ...]:
        live = [one for one in sources.from_answers(answers) if one.is_running and one.endpoint != own.endpoint]
        rest = [
            self._add_probe(sources.from_list(member), member)
            for member in self._list_members(own, answers, expected)
            if not any(
                _is_at(member, one) or (isinstance(one.ids, Ids) and one.ids.member == member.id) for one in live
            )
        ]
        return (*live, *rest)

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
        # DC/OS has one certificate for clients and members.
        peer = setup.peer and (replace(setup.peer, tls=setup.tls) if setup.kind == "dcos" else setup.peer)
        if new := [url for url in urls if url not in self._probes]:
            with futures.ThreadPoolExecutor(len(new)) as pool:
                found = pool.map(lambda url: peers.ask(peer, [url], self._connection["dial_timeout"]), new)
                self._probes.update(zip(new, found, strict=True))
        return {url: self._probes[url] for url in urls}

    def _is_joining(self, own: Evidence, others: Sequence[Evidence]) -> bool:
        """Return whether a member without a leader gets one soon, so that nothing needs a repair."""
        is_apart = own.answer == "no-quorum" and own.process == "running" and not own.unreached
        if not is_apart or not any(one.answer == "serves" and copies.are_together(own, one) for one in others):
            return False
        deadline = time.monotonic() + _JOIN_TIME
        while self._find_own(self.ask()).answer == "no-quorum":
            if time.monotonic() > deadline:
                return False
            time.sleep(0.5)
        return True

    def _check_alone(self, own: Evidence, others: Sequence[Evidence]) -> Iterator[Finding]:
        if not others and own.answer == "serves" and len(missing := self._configured()) > 1:
            compare = Command(PROGRAM, "diagnostic", "--all-members", Need.MEMBERS)
            yield Finding(
                id="members-missing",
                severity="warning",
                message="this member is alone, but its settings list others",
                evidence=f"{self._setup.source} also has {', '.join(missing)}",
                advice="If the cluster was made smaller, correct initial-cluster. Otherwise this member has formed a "
                f"cluster of its own. Only in that case, compare it with the others:\n  {compare}",
            )

    # This machine

    def _add_data(self, own: Evidence) -> Evidence:
        setup = self._setup
        try:
            if self.data is None:
                is_idle = not own.is_running and not _core.find_users(str(setup.data_dir))
                self.data = data_dir.read_data(setup.data_dir, setup.wal_dir, check_pages=is_idle)
        except OSError as error:
            return sources.add_data(own, Unknown(f"{error.filename}: {error.strerror}"))
        found = sources.add_data(own, self.data, _read_origin(self.data) if self._is_here else None)
        if found.database == "deleted" and not self.data.exists and data_dir.find_deleted_database() is None:
            return sources.add_data(own, Unknown(f"etcd answers, but does not use {setup.data_dir}"))
        return found

    def _add_machine(self, own: Evidence, others: Sequence[Evidence]) -> Evidence:
        """Add the process, the faults and the check of the keys."""
        setup, data = self._setup, self.data
        groups = copies.find_groups([*others, own])
        lists = [one.ids for one in (*max(groups, key=len, default=()), own) if isinstance(one.ids, Ids)]
        listed = next(filter(None, (own.find_in(ids) for ids in lists if isinstance(own.ids, Ids))), None)
        settings = Settings(
            is_moved=self._is_here and listed is not None and restart.is_moved(setup, listed),
            is_strict=setup.peer is None or setup.peer.is_strict,
        )
        unreached = tuple(url for url, probe in self._probes.items() if probe.reach in ("unreachable", "rejected"))
        own = replace(own, settings=settings, unreached=unreached)
        if own.answer not in ("serves", "follows"):
            own = self._add_process(own, settings, is_alone=not others)
        if data is None:
            return own
        self._findings += filter(None, [causes.check_cut_write(data)])
        is_doubted = own.answer != "serves" or not isinstance(own.keys, Unknown)
        if own.database not in ("whole", "unchecked") or not is_doubted or own.process == "starting":
            return own
        from dcos_etcd._commands.examine.held import read_keys  # noqa: PLC0415 - slow, and mostly not needed

        serving = [
            one.endpoint for one in copies.choose_serving(others) if isinstance(one.ids, Ids) and own.find_in(one.ids)
        ]
        reading = read_keys(data, serving, {**self._connection, "tls": setup.tls})
        if reading.damage is not None:
            return replace(own, database="damaged", damage=own.damage or reading.damage)
        return replace(own, database="whole" if reading.is_read else own.database, is_held=reading.is_held)

    def _add_process(self, own: Evidence, settings: Settings, *, is_alone: bool) -> Evidence:
        setup, data = self._setup, self.data
        process, state = self._read_process(is_answering=own.is_running)
        # After a regular stop, the log has no cause.
        line = causes.read_log(setup) if self._is_here and process != "stopped" else None
        version = own.version if isinstance(own.version, tuple) or not self._is_here else causes.read_version(setup)
        if self._is_here and not own.is_running:
            self._findings += [*restart.check_certificates(setup), *restart.check_forcing(setup, is_alone=is_alone)]
            settings = replace(settings, faults=tuple(causes.check_machine(setup, data, version, line)))
        state = f"{state}; data: {setup.data_dir}; settings: {setup.source}"
        is_open = process in ("running", "starting")
        return replace(
            own,
            answer=own.answer if own.is_running else "hangs" if is_open else "refuses",
            process=process,
            version=version,
            settings=settings,
            has_crashed=not is_open and server_log.is_crash(line),
            state=f"{state}; its log says: {line}" if line else state,
        )

    def _read_process(self, *, is_answering: bool) -> tuple[Process, str]:
        setup, service = self._setup, find_service(self._setup)
        if setup.manifest:
            state, text = "active" if service.is_started() else "inactive", service.describe()
        else:
            state = system.unit_state(self._root, setup.unit or "") or "unknown"
            text = f"the unit {setup.unit} is {state}"
        if is_answering or (self.data and self.data.in_use):
            pid = find_holder(setup.data_dir)
            age = data_dir.read_age(pid) if pid else None
            limit = _START_TIME + ((self.data and self.data.database_size) or 0) / _START_RATE
            return "starting" if age is not None and age < limit else "running", text
        return "restarting" if state in system.RUNNING else "failed" if state == "failed" else "stopped", text

    def _read_controls(self, own: Evidence) -> Controls:
        setup, service = self._setup, find_service(self._setup)
        # After too many starts in a row, systemd ignores the next ones.
        reset = [Command("systemctl", "reset-failed", setup.unit)] if setup.unit and own.process == "failed" else []
        is_forcing = setup.peer is not None and setup.peer.forces_new_cluster
        return Controls(
            start=" && ".join(map(str, [*reset, service.start_command()])),
            stop=service.stop_command(),
            data_dir=setup.data_dir,
            login=tuple(read_login(setup).items()),
            log=str(Command("journalctl", "-u", setup.unit)) if setup.unit else "",
            descriptor=data_dir.find_deleted_database() if own.database == "deleted" else None,
            obstacles=() if is_forcing else setup.obstacles,
        )


def _read_origin(data: DataDirInspection) -> Recovery | None:
    try:
        journal = read_journal()
    except (EtcdError, OSError):
        return None
    return journal.recovery if journal and journal.staged and journal.staged.cluster_id == data.cluster_id else None


def _is_at(member: Member, one: Evidence) -> bool:
    return not set(member.peer_urls).isdisjoint(one.peer_urls)


def _is_remote(url: str) -> bool:
    return any(not system.is_loopback(host) for host in system.url_hosts([url]))
