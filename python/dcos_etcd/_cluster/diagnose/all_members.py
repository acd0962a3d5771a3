"""Diagnoses a whole cluster through the agents of its machines. Changes nothing."""

import socket
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Unpack

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import REBUILD_HINT, USER_FLAGS, name_members_option, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import to_list, to_seconds
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Login, Machines
from dcos_etcd._calls.tasks import make_blocking
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.advice.situation import add_unit
from dcos_etcd._cluster.diagnose.doubts import read_doubts, require_certainty
from dcos_etcd._cluster.diagnose.report import Report, place_finding
from dcos_etcd._cluster.diagnose.viewpoints import add_viewpoints
from dcos_etcd._cluster.examine import peers, sources
from dcos_etcd._cluster.examine.local import Examination
from dcos_etcd._cluster.fleet import examination, membership
from dcos_etcd._cluster.fleet.access import TIMEOUT, check_hosts, planning, read_access
from dcos_etcd._cluster.fleet.hosts import Access, Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.progress import ProgressArgument, open_progress
from dcos_etcd._cluster.fleet.surveys import check_one_cluster, survey_hosts
from dcos_etcd._cluster.fleet.transport import is_host, is_refusal
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Log, Unknown
from dcos_etcd._cluster.judge.steps import can_replace, judge
from dcos_etcd._cluster.judge.verdict import Verdict
from dcos_etcd._machine.system import is_local, resolve, url_hosts
from dcos_etcd._machine.unfinished import WAIT_FOR_REPLACEMENT, put_first
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models.advice import (
    join,
)
from dcos_etcd.models.diagnosis import LATER


@model
class _Request:
    hosts: list[str] | None
    without: list[str]
    unit: str | None
    timeouts: Mapping[str, Any]


class _Options(Machines, Login, closed=True): ...


@make_blocking
@takes(_Options)
def diagnose_all_members(
    hosts: str | Iterable[str] | None = None,
    *,
    without: str | Iterable[str] = (),
    accept: str | Iterable[str] = (),
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[Diagnosis]:
    """Examine every member, as `dcos-etcdctl diagnostic --all-members` does. Nothing is changed.

    >>> diagnosis = dcos_etcd.diagnose_all_members(hosts=["m1", "m2", "m3"])
    >>> diagnosis.ok
    True

    The logs of the members are compared, and the first finding has the next step for the whole cluster. Its commands
    belong on `Finding.host`. A machine that can't be examined is a finding, and no exception.

    Args:
        hosts: The machines. By default, they are the masters of DC/OS, or else this machine and those that it lists.
        without: Members that are gone for good.
        accept: As in `diagnose`.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RecoveryError: No machine could be examined, or the named members are in different clusters.
    """
    timeouts = {
        "dial_timeout": to_seconds("dial_timeout", options["dial_timeout"]),
        "command_timeout": to_seconds("command_timeout", options["command_timeout"]),
    }
    request = _Request(hosts=check_hosts(hosts), without=to_list(without), unit=options["unit"], timeouts=timeouts)
    access = read_access(hosts, options, TIMEOUT)
    return Job(partial(_diagnose, access, request, read_doubts(accept)), open_progress(progress))


def _diagnose(access: Access, request: _Request, accepted: list[str], caller: Caller) -> Diagnosis:
    request = replace(request, hosts=access.choose_hosts(request.hosts))
    with planning(access, caller, request.unit) as fleet:
        return require_certainty(_Cluster(fleet, request).diagnose(), accepted)


class _Cluster:
    def __init__(self, fleet: Fleet, request: _Request) -> None:
        self._fleet, self._request = fleet, request
        self._found: dict[str, Examination] = {}
        self._failures: dict[str, str] = {}
        self._asked: set[str] = set()
        self._here: tuple[str, ...] = ()

    def diagnose(self) -> Diagnosis:
        self._examine(self._first_hosts())
        while hosts := self._next_hosts():
            self._examine(hosts)
        if self._request.unit is None and (unit := self._settle_unit()):
            with using(add_unit(unit)):
                return _Cluster(self._fleet, replace(self._request, unit=unit)).diagnose()
        if not self._found:
            raise RecoveryError(describe_failures(self._failures) or f"{option('without')} leaves no member")
        # The cluster is described by the machine that has heard the most.
        main = max(
            self._found.values(),
            key=lambda one: (one.own.answer == "serves", sum(it.reachable for it in one.answers.diagnosis.endpoints)),
        )
        self._found = {host: _add_identity(one, main) for host, one in self._found.items()}
        owns = self._refresh({host: _add_keys(one.own, main) for host, one in self._found.items()})
        absent = list(self._list_absent(main))
        here = next((one for one in owns.values() if one.peer_urls == self._here), None)
        adviser = Adviser(
            verdict=judge([*owns.values(), *absent]),
            controls={one: self._found[host].controls for host, one in owns.items()},
            here=here,
            is_local=False,
            hosts=tuple(self._request.hosts or ()),
        )
        others = [
            place_finding(finding, owns[host], here) for host, one in self._found.items() for finding in one.findings
        ]
        others += [_describe_absent(one) for one in absent if one.answer == "serves"]
        if self._request.hosts and not absent:
            others += [_describe_failure(host, text) for host, text in self._failures.items()]
        # The commands in the findings of the core have the endpoint and the certificates of that machine.
        flags, host = USER_FLAGS.get(), None if main.own.peer_urls == self._here else main.own.host
        with using(flags._replace(endpoints=main.own.endpoint, login={**dict(main.controls.login), **flags.login})):
            diagnosis = Report(adviser, main.answers).build(others, host)
        views = {owns[name]: found.answers for name, found in self._found.items()}
        diagnosis = add_viewpoints(diagnosis, adviser, main.answers, views)
        transport = self._fleet.access.transport
        placed = (transport.place(finding, self._fleet.access.user, main.own.host) for finding in diagnosis.findings)
        diagnosis = replace(diagnosis, findings=tuple(placed))
        for name, found in self._found.items():
            if found.unfinished:
                return _add_unfinished(found.unfinished, owns[name], adviser.verdict, diagnosis)
        return diagnosis

    def _settle_unit(self) -> str | None:
        """Return the meant unit if a machine may have shown the member of its other cluster.

        A machine that lacks the meant unit does that.
        """
        shown = {found.controls.unit for found in self._found.values()}
        for found in self._found.values():
            controls = found.controls
            other_units = {source.partition(" ")[0] for source in controls.others}
            if controls.ambiguity and (None in shown or other_units & shown):
                return controls.unit
        return None

    def _first_hosts(self) -> list[str]:
        request = self._request
        if self._fleet.access.runtime:
            return request.hosts or []
        setup, data, absence = membership.find_own_member(request.unit)
        self._here = setup.peer_urls if setup else ()
        if (hosts := request.hosts or membership.find_masters(request.without)) is not None:
            return hosts
        if setup is None:
            raise InvalidArgumentError(f"{absence}; list its hosts with {option('hosts')}. {REBUILD_HINT}")
        own = sources.from_setup(setup)
        listed = [
            one
            for one in (data.members_at_start if data is not None else ())
            if data is not None and one.id != data.member_id and not membership.is_named(one, request.without)
        ]
        configured = url_hosts(
            setup.peer.initial_urls if setup.peer and not (data is not None and data.members_at_start) else ()
        )
        is_lost = any(peers.check_addresses(setup))
        return [
            socket.gethostname() if is_lost else own.host,
            *_remote((*map(membership.host_of, listed), *configured)),
        ]

    def _next_hosts(self) -> list[str]:
        """Return the machines that the examined ones know of. A member that has moved shows in its client URL."""
        if self._request.hosts is not None:
            return []
        hosts = []
        for found in self._found.values():
            others = [one for one in found.others if not self._is_examined(one) and not self._is_gone(one)]
            hosts += [
                host
                for one in others
                for host in ([one.host] if one.host not in self._asked else url_hosts([one.endpoint]))
            ]
            if not found.others or len(found.others) % 2:  # it has left the others, or a member is missing
                hosts += found.configured
        return [host for host in dict.fromkeys(_remote(hosts)) if host not in (*self._asked, *self._request.without)]

    def _examine(self, hosts: Iterable[str]) -> None:
        request = self._request
        hosts = [host for host in dict.fromkeys(hosts) if host not in request.without]
        self._asked.update(hosts)

        def examine(host: Host) -> Examination:
            found = host.call(
                examination.examine,
                unit=request.unit,
                flags=self._fleet.access.flags(),
                dial_timeout=request.timeouts["dial_timeout"],
                command_timeout=request.timeouts["command_timeout"],
            )
            return replace(found, own=replace(found.own, host=host.name))

        self._fleet.report(hosts, "checking")
        found, failures = self._fleet.attempt(hosts, examine, is_optional=True)
        self._failures |= failures
        if request.hosts:
            ids = {host: _read_ids(examined.own) for host, examined in found.items()}
            check_one_cluster(self._fleet, ids, request.unit)
        for host, one in found.items():
            is_twice = any(
                (it.own.name, it.own.peer_urls) == (one.own.name, one.own.peer_urls)
                and any(_remote(url_hosts(it.own.peer_urls)))
                for it in self._found.values()
            )
            if not is_twice and one.own.name not in request.without:
                self._found[host] = one

    def _refresh(self, owns: dict[str, Evidence]) -> dict[str, Evidence]:
        """Read the logs of the members that run once more, so that they are not older than those of the others."""
        if (
            all(one.own.answer == "serves" and one.answers.diagnosis.healthy for one in self._found.values())
            and len({one.ids.members for one in owns.values() if isinstance(one.ids, Ids)}) == 1
        ):
            return owns
        running = [host for host, one in owns.items() if one.is_running and one.database != "deleted"]
        surveys, _ = survey_hosts(self._fleet, running, self._request.unit, as_is=True)
        for host, survey in surveys.items():
            one, now = owns[host], survey.to_evidence(host)
            if one.answer in ("hangs", "no-quorum") and now.answer == "serves":
                owns[host] = replace(one, process="starting")
            elif one.answer in ("serves", "follows") and isinstance(now.log, Log):
                ids = (
                    replace(now.ids, members=one.ids.members, unstarted=one.ids.unstarted)
                    if isinstance(one.ids, Ids) and isinstance(now.ids, Ids)
                    else one.ids
                )
                owns[host] = replace(
                    one,
                    log=now.log,
                    revision=now.revision,
                    ids=ids,
                    lost_log=now.lost_log,
                    has_failed_proof=now.has_failed_proof,
                )
        return owns

    def _is_examined(self, other: Evidence) -> bool:
        owns = [one.own for one in self._found.values()]
        return any(
            not set(own.peer_urls).isdisjoint(other.peer_urls)
            or (
                isinstance(own.ids, Ids)
                # A member that has moved is still listed at its old address. If an etcd runs there, this is a clone.
                and not (own.has_foreign_data or (other.is_running and not other.endpoint))
                and any(one.id == own.ids.member and one.peer_urls == other.peer_urls for one in own.ids.members)
            )
            or own.name == other.name
            for own in owns
        )

    def _is_gone(self, one: Evidence) -> bool:
        return not {one.name, one.host}.isdisjoint(self._request.without)

    def _explain_absence(self, member: Evidence) -> str:
        if self._is_gone(member):
            return f"it is in {option('without')}"
        if self._request.hosts:
            return f"it is not in {option(name_members_option())}"
        return f"no examined machine is set up with its peer URL {', '.join(member.peer_urls)}"

    def _list_absent(self, main: Examination) -> Iterator[Evidence]:
        """Yield the members that were not examined, as the others see them."""
        seen: set[str] = set()
        for one in (other for found in (main, *self._found.values()) for other in found.others):
            if not self._is_examined(one) and one.host not in seen:
                seen.add(one.host)
                failure = next(
                    (text for host, text in self._failures.items() if host.rpartition("@")[2] in (one.host, one.name)),
                    None,
                )
                reason = failure or self._explain_absence(one)
                if not failure and self._failures and self._request.hosts:
                    # The operator's name for a machine or a container does not show which member it runs.
                    reason = describe_failures(self._failures)
                # It has never started, and its machine is set up for another peer URL.
                is_mistake = not one.name and one.host in self._found
                is_gone = is_mistake or (self._is_gone(one) and not one.is_running)
                yield replace(one, database=Unknown(reason), is_gone=is_gone, refuses_login=is_refusal(reason))


def _add_unfinished(finding: Finding, own: Evidence, verdict: Verdict, diagnosis: Diagnosis) -> Diagnosis:
    """If `replace-member` can't go on, it refers to this diagnosis. So the steps of the judge then stay first.

    One that runs may still succeed, for example with `--drop-writes`.
    """
    if finding.id == "replacement-unfinished" and verdict.steps and not can_replace(verdict.members, own):
        first, *rest = diagnosis.findings
        first = replace(first, steps=join(WAIT_FOR_REPLACEMENT, first.steps))
        return replace(diagnosis, findings=(first, replace(finding, steps=join(LATER)), *rest), healthy=False)
    return put_first(finding, diagnosis)


def _read_ids(own: Evidence) -> tuple[str, str] | None:
    return (own.ids.cluster, own.ids.member) if isinstance(own.ids, Ids) else None


def _add_identity(found: Examination, main: Examination) -> Examination:
    """A member whose settings are unknown is the one that the others list on its machine."""
    if not found.own.is_hidden or isinstance(found.own.ids, Ids):
        return found
    host = found.own.host.rpartition("@")[2]
    listed = [other for other in main.others if host == other.host or resolve(host) & resolve(other.host)]
    if len(listed) != 1:
        return found
    return replace(found, own=replace(found.own, name=listed[0].name, peer_urls=listed[0].peer_urls))


def _add_keys(own: Evidence, main: Examination) -> Evidence:
    """Only the hashes of one diagnosis can be compared."""
    same = (
        one
        for one in (main.own, *main.others)
        if isinstance(one.ids, Ids) and isinstance(own.ids, Ids) and one.ids.member == own.ids.member
    )
    return replace(own, keys=next((one.keys for one in same), Unknown("its keys were not compared")))


def _describe_absent(one: Evidence) -> Finding:
    return Finding(
        id="member-not-examined",
        severity="warning",
        endpoint=one.endpoint,
        message=f"member {one.name} serves, but its machine was not examined",
        evidence=one.database.reason if isinstance(one.database, Unknown) else "",
        steps=join("Remove this cause, or run the diagnosis on that machine."),
    )


def _describe_failure(host: str, text: str) -> Finding:
    return Finding(
        id="member-not-examined",
        severity="warning",
        message=f"{host} was not examined",
        evidence=text,
        steps=join("Remove this cause, or leave it out."),
    )


def _remote(hosts: Iterable[str]) -> list[str]:
    return [host for host in hosts if is_host(host) and not is_local(host)]
