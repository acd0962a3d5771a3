"""Diagnoses the cluster of this machine's member, and chooses the smallest repair for that member."""

from __future__ import annotations

from concurrent import futures
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS, Command, Need, UserFlags, using
from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, ClusterAccess
from dcos_etcd._calls.tasks import BlockingTask, Task, make_blocking, run_quietly
from dcos_etcd._commands.diagnose import diagnose, diagnose_with_repairs
from dcos_etcd._commands.examine import causes, restart
from dcos_etcd._commands.examine.situation import PLAN_NOTE, Situation
from dcos_etcd._commands.recover import membership, peers
from dcos_etcd._commands.recover.survey import inspect
from dcos_etcd._machine.discovery.api import discover_member
from dcos_etcd._machine.service import find_service
from dcos_etcd._machine.system import is_loopback
from dcos_etcd._machine.unfinished import add_recovery_finding
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError
from dcos_etcd.models import DataDirInspection, Finding, MemberSetup

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dcos_etcd._calls.arguments import Duration
    from dcos_etcd._commands.diagnose import Repair
    from dcos_etcd._machine.service import Service
    from dcos_etcd.models import Diagnosis, Member

_ABOUT_SILENCE = ("cluster-unreachable", "member-unreachable", "endpoint-unreachable")


@make_blocking
def diagnose_member(
    setup: MemberSetup | None = None,
    *,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
) -> Task[Diagnosis]:
    """Check the etcd of this machine and its cluster, as `dcos-etcdctl diagnostic` does without `--endpoints`.

    Beyond the findings of `diagnose`, it says why this member does not start, or would not start again, and advises
    the smallest repair. That needs root, and a member of systemd or of the kubelet; any other one is only queried. On a
    DC/OS master, use `dcos_etcd.dcos.diagnostic`.

    Args:
        setup: A result of `discover_member`. `None` searches the member.
        user: As in `diagnose`.
        dial_timeout: As in `diagnose`.
        command_timeout: As in `diagnose`.

    Raises:
        DiscoveryError: No member was found, or its settings can't be read.
    """
    if not isinstance(setup, MemberSetup | None):
        raise InvalidArgumentError("setup: pass a result of discover_member(); for endpoints, call diagnose()")
    connection = {"user": user, "dial_timeout": dial_timeout, "command_timeout": command_timeout}
    return BlockingTask(lambda: _examine(setup or discover_member(), connection))


def _examine(setup: MemberSetup, connection: Mapping[str, Any]) -> Diagnosis:
    flags = USER_FLAGS.get()
    if _core.names_arguments():  # the command line has set the flags of its user
        flags = _to_flags(setup, ClusterAccess(setup.client_url, setup.tls, **connection))
    with using(flags):
        if not (setup.unit or setup.manifest):
            return diagnose(setup.client_url, tls=setup.tls, **connection)
        return add_recovery_finding(_Examination(setup, connection).run())


def _to_flags(setup: MemberSetup, access: ClusterAccess) -> UserFlags:
    """Return the flags with which advised commands reach the member."""
    login = {name: getattr(access.tls, name, None) for name in ("cacert", "cert", "key")}
    login["user"] = user = access.user[0] if access.user else None
    return UserFlags(
        endpoints=setup.client_url,
        login={name: value for name, value in login.items() if value},
        members=(f"--user={user}",) if user else (),
    )


class _Examination:
    def __init__(self, setup: MemberSetup, connection: Mapping[str, Any]) -> None:
        self._setup, self._connection = setup, connection
        service = find_service(setup)
        # After too many starts in a row, systemd ignores the next ones.
        reset = [Command("systemctl", "reset-failed", setup.unit)] if setup.unit and _has_failed(service) else []
        self._start = " && ".join(map(str, [*reset, service.start_command()]))

    def run(self) -> Diagnosis:
        setup = self._setup
        diagnosis, repairs = self._diagnose(())
        own = next(one for one in diagnosis.endpoints if one.given)
        if not own.reachable and not own.denied:
            return self._examine_silent()
        if not self._is_in_use():
            return diagnosis  # another etcd answers, or this user can't see the data
        found = [*self._find_split(diagnosis), *restart.check(setup, diagnosis)]
        return _merge(diagnosis, found, self._shorten(diagnosis, repairs))

    def _is_in_use(self) -> bool:
        try:
            return find_service(self._setup).is_started() or bool(_core.find_users(str(self._setup.data_dir)))
        except (EtcdError, OSError):
            return False

    def _diagnose(self, others: Iterable[str]) -> tuple[Diagnosis, dict[Finding, Repair]]:
        endpoints = list(dict.fromkeys((self._setup.client_url, *others)))
        arguments = (self._connection[name] for name in ("user", "dial_timeout", "command_timeout"))
        user = USER_FLAGS.get()
        with using(user._replace(endpoints=",".join(endpoints[1:]) or user.endpoints)):
            return diagnose_with_repairs(ClusterAccess(endpoints, self._setup.tls, *arguments), (), "")

    def _ask_peers(self, urls: Iterable[str]) -> dict[str, peers.Probe]:
        """Return the answers at the peer URLs of other members."""

        def ask(url: str) -> peers.Probe:
            try:
                return peers.probe(self._setup.peer, [url], self._connection["dial_timeout"])
            except (EtcdError, OSError):  # the certificate of this member can't be used
                return peers.Probe(reach="rejected")

        others = [url for url in dict.fromkeys(urls) if url not in self._setup.peer_urls]
        with futures.ThreadPoolExecutor(len(others) or 1) as pool:
            return dict(zip(others, pool.map(ask, others), strict=True))

    def _replace_steps(self, name: str | None = None) -> str:
        return f"{PLAN_NOTE}:\n  {Command(PROGRAM, 'replace-member', name or self._setup.name, Need.MEMBERS)}"

    def _shorten(self, diagnosis: Diagnosis, repairs: Mapping[Finding, Repair]) -> Iterator[Finding]:
        """Put `replace-member` in the place of the steps by hand, if each member has a machine of its own."""
        hosts = [membership.host_of(member) for member in diagnosis.members]
        has_machines = len(set(hosts)) == len(hosts) and not any(map(is_loopback, hosts))
        for finding in diagnosis.findings:
            repair = repairs[finding]
            member = next((one for one in diagnosis.members if one.id == repair.member_id), None)
            if not has_machines or member is None or repair.action != "replace":
                yield finding
                continue
            name = member.name or member.id
            first = f"Run this diagnosis on {membership.host_of(member)}, which names the cause. Only if it says so,"
            lead = first if finding.id in _ABOUT_SILENCE else "The other members are right. So"
            gone = " If its machine is gone, add --host with a new one." * (finding.id in _ABOUT_SILENCE)
            yield replace(finding, advice=f"{lead} replace {name}.{gone} {self._replace_steps(name)}")

    def _find_split(self, diagnosis: Diagnosis) -> Iterator[Finding]:
        """Report members in the settings that this member does not list, but that list this one."""
        setup = self._setup
        listed = {url for member in diagnosis.members for url in member.peer_urls}
        missing = [url for url in (setup.peer.initial_urls if setup.peer and listed else ()) if url not in listed]
        answers = self._ask_peers(missing)
        expecting = [
            url for url, one in answers.items() if any(set(setup.peer_urls) & set(x.peer_urls) for x in one.members)
        ]
        if expecting:
            yield Finding(
                id="own-cluster",
                severity="critical",
                message="this member serves a cluster of its own",
                evidence=f"it does not list {', '.join(expecting)}, but the cluster there lists it",
                advice=f"Its clients see other keys. Give it the data of the others. {self._replace_steps()}",
            )
        elif len(diagnosis.members) == 1 and len(missing) > 1:
            yield Finding(
                id="members-missing",
                severity="warning",
                message="this member is alone, but its settings list others",
                evidence=f"{setup.source} also has {', '.join(missing)}",
                advice="If the cluster was made smaller, correct initial-cluster. Otherwise this member has formed a "
                "cluster of its own: run this diagnosis on the others.",
            )

    def _examine_silent(self) -> Diagnosis:
        setup = self._setup
        data, unreadable = self._read_data()
        known = data.members_at_start if data else ()
        own = next((one for one in known if data and one.id == data.member_id), None)
        urls = [url for one in known if one != own for url in one.peer_urls[:1]]
        answers = self._ask_peers(urls if own else [*urls, *(setup.peer.initial_urls if setup.peer else ())])
        listed = [one for answer in answers.values() for one in answer.members if not self._is_own(one, own)]
        diagnosis, repairs = self._diagnose(url for one in listed for url in _remote(one.client_urls)[:1])
        situation = Situation(setup, data, own, diagnosis, repairs, is_alone=not answers)
        problems = [*unreadable, *self._find_causes(situation)]
        silent = self._describe_silence(situation, is_explained=any(one.severity == "critical" for one in problems))
        own_urls = {
            setup.client_url,
            *(url for one in diagnosis.members if self._is_own(one, own) for url in one.client_urls),
        }
        remote = [
            one
            for one in self._shorten(diagnosis, repairs)
            if one.id not in _ABOUT_SILENCE or one.endpoint not in (None, *own_urls)
        ]
        return _merge(diagnosis, [*problems, silent], remote)

    def _is_own(self, member: Member, own: Member | None) -> bool:
        return (own is not None and member.id == own.id) or bool(set(member.peer_urls) & set(self._setup.peer_urls))

    def _read_data(self) -> tuple[DataDirInspection | None, list[Finding]]:
        data_dir = self._setup.data_dir
        try:
            if _core.find_users(str(data_dir)):
                return inspect(data_dir), []
            task = _core.inspect_member_dir(str(data_dir), wal_dir=None, check_pages=True)
            return run_quietly(DataDirInspection, task), []
        except OSError as error:
            finding = Finding(
                id="data-dir-unreadable",
                severity="warning",
                message="the data directory of etcd on this machine cannot be read",
                evidence=f"{error.filename}: {error.strerror}",
                advice=f"Run this diagnosis as root:\n  {Command(PROGRAM, 'diagnostic', Need.MEMBERS)}",
            )
            return None, [finding]

    def _find_causes(self, situation: Situation) -> Iterator[Finding]:
        """The repairs in place come first, because a replacement needs them too."""
        setup, data = self._setup, situation.data
        yield from causes.check_machine(setup, data, self._start)
        yield from restart.check_certificates(setup)
        if setup.peer is not None and setup.peer.forces_new_cluster:
            yield restart.describe_forcing(setup, is_alone=situation.is_alone)
        if data is None:
            return
        replacing = f"Give this member the data of the others. {self._replace_steps()}"
        if not (setup.data_dir / "member").exists():
            if situation.is_alone:
                return  # it has never started, or only a backup can help
            yield Finding(
                id="data-dir-missing",
                severity="critical",
                message="this member has no etcd data",
                evidence=f"{setup.data_dir / 'member'}: no such directory",
                advice="Do not start etcd here: members without data can form an empty cluster, which replaces "
                "the data of the others. "
                + (replacing if situation.has_quorum else situation.advise_recovery(can_salvage=False)),
            )
        elif outsider := situation.explain_outsider():
            yield Finding(
                id="member-removed",
                severity="critical",
                message="the cluster does not have this member any more",
                evidence=outsider,
                advice=replacing,
            )
        elif damage := causes.check_data(
            data, "this machine", replacing if situation.has_quorum else situation.advise_recovery(can_salvage=True)
        ):
            yield damage
        elif (own := situation.listed or situation.own) is not None and not situation.is_alone:
            with using(USER_FLAGS.get()._replace(endpoints=situation.endpoints)):
                update = f"{restart.advise_update(setup, own)} && {self._start}"
            repair = update if situation.has_quorum else situation.advise_new_addresses()
            yield from filter(None, [restart.describe_move(setup, own, repair)])

    def _describe_silence(self, situation: Situation, *, is_explained: bool) -> Finding:
        setup, service = self._setup, find_service(self._setup)
        # After a regular stop, the log has no cause.
        line = causes.read_log(setup) if self._is_in_use() or _has_failed(service) else None
        state = f"{service.describe()}; data: {setup.data_dir}; settings: {setup.source}"
        has_data = situation.data is None or (setup.data_dir / "member").exists()
        if is_explained:
            advice = "Follow the advice of the findings before this one."
        elif situation.may_be_empty:
            advice = "Before you start it, read the finding member-unstarted."
        elif not has_data:
            advice = (
                f"It has no data. If it had some, {situation.advise_backup()}\nOtherwise start it:\n  {self._start}"
            )
        else:
            advice = f"Start it, also on the other members that have their data:\n  {self._start}"
            if situation.data is not None and situation.data.in_use:
                advice = "It runs, so it may wait for a quorum: run this diagnosis on the other members."
            if situation.has_quorum:
                advice += (
                    f"\nOnly if it fails again, and its log names no other way, replace it. {self._replace_steps()}"
                )
            elif not situation.is_alone:
                advice += f"\nOnly if most members have lost their data: {situation.advise_own_data()}"
        return Finding(
            id="local-etcd-silent",
            severity="critical",
            endpoint=setup.client_url,
            message="etcd on this machine does not answer",
            evidence=f"{state}; its log says: {line}" if line else state,
            advice=advice,
        )


def _has_failed(service: Service) -> bool:
    try:
        return service.has_failed()
    except EtcdError:
        return False


def _remote(urls: Iterable[str]) -> list[str]:
    return [url for url in urls if not any(map(is_loopback, membership.url_hosts([url])))]


def _merge(diagnosis: Diagnosis, local: Iterable[Finding], remote: Iterable[Finding]) -> Diagnosis:
    findings = sorted((*local, *remote), key=lambda one: causes.SEVERITIES.index(one.severity))
    healthy = diagnosis.healthy and all(one.severity != "critical" for one in findings)
    return replace(diagnosis, findings=tuple(findings), healthy=healthy)
