"""Plans a new recovery: chooses the data once, and checks all members. Changes nothing."""

import secrets
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import IO, Any

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.hosts import Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.surveys import ask_peer, check_peers, refuse_loopback, survey_hosts
from dcos_etcd._cluster.fleet.target import check_members, refuse_hosts
from dcos_etcd._cluster.fleet.transport import check_host
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.judge.verdict import Verdict
from dcos_etcd._cluster.recover import calls, identity, learners, loss, old_data, risks
from dcos_etcd._cluster.recover.export import ChosenData, Export, export_snapshot
from dcos_etcd._cluster.recover.reading import Reading
from dcos_etcd._machine.data_dir import WAL_SPACE
from dcos_etcd._machine.journal import Journal, Learner, Recovery, Undo, newest_journals
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Member
from dcos_etcd.models._problems import make_problems
from dcos_etcd.models.problem import Problem


@model
class Request:
    """The checked arguments of a new recovery.

    Attributes:
        choice: The arguments of `export_snapshot` that choose the data.
        changes: The arguments of `restore` that change it.
        dry_run: True if the plan is only shown, so that no archive is needed.
        undoes: As in `Recovery`.
    """

    path: StrPath | None
    survivor: str | None
    hosts: list[str] | None
    without: list[str]
    unit: str | None
    choice: Mapping[str, Any]
    changes: Rewrite
    skip_peer_check: bool
    salvage: bool | str
    dry_run: bool = False
    undoes: Undo | None = None


@dataclass(kw_only=True)
class Draft:
    """A new recovery that can be carried out.

    Attributes:
        rivals: The members that are left out, if they have a quorum together.
    """

    request: Request
    recovery: Recovery
    data: ChosenData
    surveys: dict[str, Survey]
    problems: list[Problem]
    rivals: list[Member]


def refuse_rivals(fleet: Fleet, surveys: Mapping[str, Survey], rivals: Iterable[Member]) -> None:
    """Refuse to start a new cluster beside members that can keep the old one running."""
    for member in rivals:
        if ask_peer(fleet, surveys, member.peer_urls).is_listening:
            raise RecoveryError(
                f"{member.name} is left out, but its etcd still answers at {', '.join(member.peer_urls)}. The members "
                "that are left out have a quorum together, so there would be two clusters: stop their etcd and move "
                "their data away, or recover them too"
            )


def _may_have_host(member: Member) -> bool:
    """A learner that has never started has no data, and maybe no machine."""
    return bool(member.name) or not member.is_learner


def make_draft(fleet: Fleet, request: Request, surveys: Mapping[str, Survey] | None = None) -> Draft:
    """Make the plan. An undo gives the `surveys`, because stopped members can't always be discovered."""
    file = tempfile.TemporaryFile()  # noqa: SIM115 - the plan closes it
    try:
        return _Planner(fleet, request, file, surveys or {}).plan()
    except BaseException:
        file.close()
        raise


class _Planner:
    def __init__(self, fleet: Fleet, request: Request, file: IO[bytes], surveys: Mapping[str, Survey]) -> None:
        self._fleet, self._request, self._file = fleet, request, file
        self._surveys = dict(surveys)
        self._in_backup: Sequence[Member] = ()
        self._problems: list[Problem] = []
        self._known_names: set[str] = {*(request.hosts or ())}
        self._masters = membership.find_masters(request.without)

    def plan(self) -> Draft:
        request = self._request
        hosts = request.hosts
        if hosts is None:
            hosts = self._masters
        if request.survivor is None:
            survivor, data = None, self._read_backup(hosts)
        else:
            if hosts is not None:
                self._add_named(hosts)
            survivor = self._find_survivor(request.survivor, has_hosts=hosts is not None)
            data = self._export_survivor(survivor)
        export = data.export
        target_risks = check_members(self._fleet.access.named, self._surveys)
        standbys = self._find_standbys(export.members, are_named=hosts is not None)
        voters = {host: one for host, one in self._surveys.items() if host not in {one.host for one in standbys}}
        targets = membership.choose_targets(voters)
        voters = {target.host: voters[target.host] for target in targets}
        # The data of a learner is still compared, and can be the source.
        self._surveys = voters | self._surveys
        left_out, rivals = self._leave_out(export.members, standbys)
        refuse_rivals(self._fleet, self._surveys, rivals)
        self._check_members(data, voters)
        if not request.skip_peer_check:
            urls = {one.host: one.peer_urls for one in targets}
            refuse_loopback(self._fleet, voters, urls)
            check_peers(self._fleet, voters, urls, "the new cluster")
        verdict = self._judge()
        source = next((one for one in verdict.members if one.host == survivor), None)
        uncompared = loss.find_uncompared(verdict, source)
        problems = [*target_risks, *self._review(export, verdict, source), *self._problems]
        problems += make_problems("writes-given-up", risks.warn_about_loss(uncompared))
        targets = tuple(loss.compare_target(one, self._surveys, export, verdict, source) for one in targets)
        seen = max(
            export.revision, export.highest_revision or 0, *(one.seen_revision for one in self._surveys.values())
        )
        last = next(iter(self._last_journals().values()), None)
        is_undo = last is not None and (last.is_reversed or last.recovery.undoes is not None)
        recovery = Recovery(
            id=f"{_core.now_stamp()}-{secrets.token_hex(2)}",
            number=last.recovery.number + 1 if last else 1,
            planned_at=datetime.now(UTC).replace(microsecond=0),
            source=export.path if survivor is None else f"{export.path} on {survivor}",
            revision=export.revision,
            time=export.time,
            new_revision=_core.raise_revision(seen),
            token=f"recovery-{secrets.token_hex(16)}",
            members=targets,
            earlier=None if last is None else last.recovery.earlier if is_undo else last.recovery.id,
            left_out=tuple(dict.fromkeys([*(one.name or one.id for one in left_out), *(one.name for one in standbys)])),
            learners=standbys,
            undoes=request.undoes,
            survivor=None if survivor is None else self._surveys[survivor].setup.name,
            last_write_index=export.last_write_index,
            # No step checks a learner for writes since its copy, so its log must not vouch for those of the voters.
            survivor_log=voters[survivor].log if survivor in voters else None,
            source_ids=export.ids,
            uncompared=uncompared or loss.find_wiped(verdict, self._surveys, export),
            former_ids=identity.list_former_ids(export, self._surveys),
            given_up=identity.list_given_up(self._surveys),
        )
        problems += make_problems(
            "recovery-unfinished", loss.warn_about_unfinished(self._last_journals(), self._surveys)
        )
        return Draft(request=request, recovery=recovery, data=data, surveys=voters, problems=problems, rivals=rivals)

    def _warn(self, problem_id: str, *messages: str) -> None:
        self._problems += make_problems(problem_id, messages)

    def _find_standbys(self, in_backup: Sequence[Member], *, are_named: bool) -> tuple[Learner, ...]:
        """Return the learners that the new cluster leaves out.

        If no host has data, only the backup names learners, and they may have been promoted since. Such a host has no
        etcd to stop either, so the operator can only have named it as a member.
        """
        listed = membership.find_learners(self._surveys, in_backup)
        if are_named and not any(survey.members for survey in self._surveys.values()):
            named = [member for member in listed if membership.is_covered(member, self._surveys)]
            self._warn("member-mismatch", *map(learners.warn_about_vote, named))
            listed = [member for member in listed if member not in named]
        return learners.locate(listed, self._surveys)

    def _judge(self) -> Verdict:
        return judge([survey.to_evidence(host) for host, survey in self._surveys.items()])

    def _add_hosts(self, hosts: Iterable[str]) -> None:
        request, hosts = self._request, list(hosts)
        if request.undoes:
            return
        if request.hosts is None and not self._surveys:
            refuse_hosts(self._fleet.access.named, hosts, are_peer_addresses=request.survivor is None)
        self._fleet.report(hosts, "checking")
        surveys, failures = survey_hosts(self._fleet, hosts, request.unit)
        self._known_names |= {survey.setup.name for survey in surveys.values()}
        self._surveys |= {host: one for host, one in surveys.items() if one.setup.name not in request.without}
        gone = [
            one for survey in surveys.values() for one in survey.members if membership.is_named(one, request.without)
        ]
        gone += membership.find_learners(self._surveys, self._in_backup)
        failures = {
            host: message
            for host, message in failures.items()
            if not any(membership.is_named(member, [host.rpartition("@")[2]]) for member in gone)
        }
        if failures:
            absent = [host for host in failures if self._fleet.is_silent(host)]
            is_some = 0 < len(absent) < len(hosts) or (absent and self._surveys)
            skip = option("without", ",".join([*request.without, *absent]))
            way_on = f". Only for machines that are gone for good, add {skip}"
            is_guess = request.hosts is None and any(map(self._fleet.is_lost, failures))
            other_hosts = f". These hosts are the default; {option('hosts')} names others" if is_guess else ""
            if is_guess and request.survivor is not None and not self._surveys:
                other_hosts = f". Check {option('from_member', request.survivor)}, or list all {option('hosts')}"
            raise RecoveryError(describe_failures(failures) + (way_on if is_some else other_hosts))
        if not self._surveys:
            raise InvalidArgumentError(f"{option('without')} leaves no member")
        # The masters of DC/OS belong together whatever their data says.
        if not {host.rpartition("@")[2] for host in self._surveys} <= set(self._masters or ()):
            identity.refuse_strangers(self._surveys, are_named=request.hosts is not None)
        self._refuse_unfinished()

    def _add_listed(self) -> None:
        """Unless the operator has named the hosts, add the members that only the data of the others lists."""
        if self._request.hosts is not None:
            return
        without = self._request.without
        old = (one for one in membership.find_old_members(self._surveys, ()) if not membership.is_named(one, without))
        if others := [member for member in old if _may_have_host(member) and not self._has_host(member)]:
            self._add_hosts(membership.default_hosts(others, without, "the data of the members"))

    def _has_host(self, member: Member) -> bool:
        """Return whether an old member runs on one of the hosts, or is silent and has a successor with its name."""
        if membership.is_covered(member, self._surveys):
            return True
        return any(one.setup.name == member.name for one in self._surveys.values()) and not self._answers(member)

    def _last_journals(self) -> dict[str, Journal]:
        return newest_journals({host: one.journal for host, one in self._surveys.items()})

    def _refuse_unfinished(self) -> None:
        """Refuse to bury an unfinished recovery, as long as it can be undone, and has not lost its new data."""
        journals = self._last_journals()
        # An undo whose raised data has had a leader can't go back.
        if any(one.recovery.undoes and self._surveys[host].has_led for host, one in journals.items()):
            return
        if any(one.before and not self._surveys[host].has_staged for host, one in journals.items()):
            return
        if not journals or any(
            one.is_finished or not self._surveys[host].can_go_back for host, one in journals.items()
        ):
            return
        recovery_id = next(iter(journals.values())).recovery.shown_id
        is_begun = any(journal.before for journal in journals.values())
        action, other = ("--resume", ", or with --undo instead of --resume") if is_begun else ("--undo", "")
        command = self._fleet.access.command(action, self._surveys, self._request.without, recovery_id)
        raise RecoveryError(f'the recovery {recovery_id} is unfinished; first end it with "{command}"{other}')

    def _add_named(self, hosts: Iterable[str]) -> None:
        self._add_hosts(host for host in hosts if host not in self._request.without)
        self._add_listed()

    def _add_members(self, source: str, members: Sequence[Member]) -> None:
        """Survey the members of a backup, in place of those of another one."""
        self._surveys, self._in_backup = {}, members
        self._add_hosts(membership.default_hosts(filter(_may_have_host, members), self._request.without, source))
        self._add_listed()

    def _read_backup(self, hosts: list[str] | None) -> ChosenData:
        """Read the backup, which can take minutes, while the hosts are surveyed. A wrong host ends it at once."""
        request = self._request
        options = {"user": self._fleet.access.login, "changes": request.changes, **request.choice}
        export = partial(export_snapshot, request.path or "", self._file, **options)
        with Reading(export, self._fleet.caller, packs=not request.dry_run) as reading:
            if hosts is not None:
                self._add_named(hosts)
                return reading.wait()
            if listed := reading.wait_for_members():
                self._add_members(*listed)
            data = reading.wait()
        # The file has no manifest, or the first backup was corrupt.
        if listed != (data.export.path, data.export.members):
            self._add_members(data.export.path, data.export.members)
        return data

    def _find_survivor(self, name: str, *, has_hosts: bool) -> str:
        """Return the host of a member. Without a list of hosts, the others are those in its data."""
        request = self._request
        if name in request.without:
            raise InvalidArgumentError(f"{option('from_member', name)} is also in {option('without')}")
        if not has_hosts:
            self._add_hosts([check_host(membership.find_address(name, request.unit), option("from_member"))])
            self._add_listed()
        for host, survey in self._surveys.items():
            is_listed = survey.own is not None and membership.is_named(survey.own, [name])
            if is_listed or name in (host, host.rpartition("@")[2], survey.setup.name):
                break
        else:
            raise InvalidArgumentError(f"{option('from_member', name)} is none of the hosts {', '.join(self._surveys)}")
        # A separate WAL can outlive the data directory.
        if survey.is_empty and not (request.salvage and survey.log and survey.log.has_positions):
            raise RecoveryError(f"{host} has no data in {survey.setup.data_dir}; choose another member, or a backup")
        members = {one.host: one for one in self._judge().members}
        if real := next((one.host for one in members.values() if copies.began_empty(members[host], one)), None):
            raise RecoveryError(
                f"{host} is in a cluster that was started without data, and {real} has the data from before; use "
                f"{option('from_member', real)}. For the keys of {host}, take a backup there and recover from it"
            )
        return host

    def _export_survivor(self, survivor: str) -> ChosenData:
        request, survey = self._request, self._surveys[survivor]
        lender = self._fetch_base(survivor) if request.salvage is True else None

        def fetch(host: Host) -> Export:
            has_base = lender is not None
            if has_base:
                host.send(self._file, survey.setup)
            host.report("reading")
            export = host.call(
                calls.export,
                setup=survey.setup,
                changes=request.changes,
                salvage=request.salvage or False,
                has_base=has_base,
            )
            if not request.dry_run:
                host.fetch(self._file)
            if has_base:
                self._warn("salvaged", f"the salvage had the data of {lender} as its base")
            return export

        export = self._fleet.run([survivor], fetch)[survivor]
        self._add_hosts(list(self._surveys))  # the logs must not be older than the copy
        others = [host for host, one in self._surveys.items() if host != survivor and one.has_keys]
        if export.revision <= 1 and others:
            raise RecoveryError(
                f"{survivor} has never stored a key, so it may have started an empty cluster; use "
                f"{option('from_member', others[0])}, or a backup"
            )
        export = replace(export, cluster_id=self._surveys[survivor].cluster_id)
        fetch_later = partial(self._fleet.run, [survivor], lambda host: host.fetch(self._file))
        return ChosenData(export=export, file=self._file, fill=fetch_later if request.dry_run else None)

    def _fetch_base(self, survivor: str) -> str | None:
        """Copy the data of the best other member of the same timeline, and return its host. It has the older keys."""
        members = {one.host: one for one in self._judge().members}
        damaged = members.pop(survivor)
        whole = [one for one in members.values() if one.has_keys and not one.is_damaged and one.database != "deleted"]
        related = [one for one in whole if not isinstance(copies.find_gap(one, damaged), copies.Gap)]
        if isinstance(own := damaged.ids, Ids):
            # The salvage refuses data that does not list this member, as after `force-new-cluster`.
            related = [one for one in related if isinstance(one.ids, Ids) and one.ids.lists(own)]
        if (lender := copies.choose_survivor(related)) is None:
            return None

        def fetch(host: Host) -> None:
            host.report("reading")
            host.call(calls.export, setup=self._surveys[host.name].setup, changes=Rewrite())
            host.fetch(self._file)

        return None if self._fleet.attempt([lender.host], fetch)[1] else lender.host

    def _leave_out(self, in_backup: Sequence[Member], standbys: Sequence[Learner]) -> tuple[list[Member], list[Member]]:
        """Return the members that the new cluster lacks, and `Draft.rivals`."""
        without = self._request.without
        old = membership.find_old_members(self._surveys, in_backup)
        for name in without:
            if name not in self._known_names and not any(
                membership.is_named(one, [name]) for one in (*old, *in_backup)
            ):
                self._warn("setting-ignored", f"{option('without', name)} is no member of the old cluster")
        if any(membership.is_covered(member, self._surveys) for member in in_backup):
            # A host that has started a cluster of its own no longer lists the others. Removed members don't answer.
            listed = {member.peer_urls for member in old}
            for member in in_backup:
                if member.peer_urls in listed or self._has_host(member):
                    continue
                if membership.is_named(member, without) or self._answers(member):
                    old.append(member)
                else:
                    self._warn(
                        "member-left-out",
                        f"the backup also lists {member.name}, which is on none of the hosts and does not answer. If "
                        "it still has data, its etcd must never start with it",
                    )
        left_out = [member for member in old if not self._has_host(member)]
        # A learner that runs must be among the hosts, so that it can be stopped.
        silent = {one.peer_urls for one in standbys if one.host is None}
        needed = [one for one in left_out if one.peer_urls not in silent or self._answers(one)]
        membership.refuse_forgotten(needed, self._surveys, without)
        moved = (
            f"{member.name} was at {', '.join(member.peer_urls)}, which does not answer. If that machine still has "
            "data, its etcd must never start with it"
            for member in old
            if member not in left_out and not membership.is_covered(member, self._surveys)
        )
        self._warn("member-left-out", *moved)
        quorum = sum(not member.is_learner for member in old) // 2 + 1
        return left_out, left_out if sum(not member.is_learner for member in left_out) >= quorum else []

    def _answers(self, member: Member) -> bool:
        return ask_peer(self._fleet, self._surveys, member.peer_urls).is_listening

    def _check_members(self, data: ChosenData, voters: Mapping[str, Survey]) -> None:
        """Refuse members that lack space, or credentials for the final proof."""
        export, is_rewritten = data.export, any(self._request.changes._replace(disable_auth=False))
        count = 2 if is_rewritten or export.cut_revision else 1
        restored = count * export.database_size + WAL_SPACE
        if export.login_error:
            raise RecoveryError(
                f"the result could not be checked, because {export.path} {export.login_error}; give {option('user')} "
                "with the role root and the password from the time of this data, or restore with "
                f"{switch('disable_auth')}"
            )
        # The new data decides who is root afterwards, whatever the running cluster says.
        is_doubted = export.auth_enabled and any(survey.status.cert_names for survey in self._surveys.values())
        roots = data.list_root_users() if is_doubted else set()
        failures: dict[str, str] = {}
        for host, survey in voters.items():
            setup, status = survey.setup, survey.status
            is_accepted = not roots.isdisjoint(status.cert_names) if status.cert_names else not status.denied
            has_name = setup.tls is not None and setup.tls.cert is not None and is_accepted
            if survey.free_space is not None and not data.fits(survey.free_space - restored):
                needed = restored + data.measure()
                failures[host] = (
                    f"not enough free space in {setup.data_dir}: the new data needs {format_size(needed)} next to the "
                    f"old data, and {format_size(survey.free_space)} are free; free some space or enlarge the volume"
                )
            elif export.auth_enabled and self._fleet.access.login is None and not has_name:
                reason = status.error if status.denied else "etcd needs a user"
                if setup.tls and status.cert_names:
                    cert = self._fleet.access.given_cert or setup.tls.cert
                    reason = f"{cert} is not for a user with the role root in the restored data"
                failures[host] = (
                    f"the result could not be checked, because {reason}; give {option('user')} with the role root, or "
                    f"restore with {switch('disable_auth')}"
                )
            elif status.denied and not status.answers:
                failures[host] = (
                    f"the result could not be checked, because {status.error}; check the certificates in {setup.source}"
                )
        if failures:
            raise RecoveryError(describe_failures(failures))

    def _review(self, export: Export, verdict: Verdict, source: Evidence | None) -> Iterator[Problem]:
        """Yield the risks and the warnings about the data and the members."""
        request, surveys = self._request, self._surveys
        if request.hosts is None:
            yield from risks.check_own_member(surveys, request.without, request.unit)
        if source:
            yield from risks.check_survivor(source, verdict)
            yield from old_data.review_survivor(export, request.changes, surveys)
        else:
            best = verdict.survivor.host if verdict.survivor and verdict.survivor.has_keys else None
            yield from old_data.review_backup(self._fleet, export, request.changes, surveys, best)
            yield from risks.check_empty_hosts(export, surveys)
        yield from make_problems("setting-doubtful", risks.warn_about_settings(surveys))
        yield from make_problems("v2-keys", risks.warn_about_v2_keys(surveys, request.path))
        yield from make_problems("cluster-running", risks.warn_about_members(surveys))
