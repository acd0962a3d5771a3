"""Carries out a replacement. It has no undo, but each run begins with what the cluster and the machine show."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import IO, Literal, NoReturn

from dcos_etcd._base import clock
from dcos_etcd._base.output.commands import DIAGNOSE, UserFlags, using
from dcos_etcd._calls.waiting import Caller, pause
from dcos_etcd._cluster.examine.survey import Status
from dcos_etcd._cluster.fleet.access import advise_put_back
from dcos_etcd._cluster.fleet.calls import prove
from dcos_etcd._cluster.fleet.hosts import Access, Fleet, Host, Step, TakenOverError, describe_failures
from dcos_etcd._cluster.fleet.proof import compare_members
from dcos_etcd._cluster.fleet.recheck import find_changed_fact
from dcos_etcd._cluster.fleet.surveys import survey_hosts
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Unknown
from dcos_etcd._cluster.judge.with_quorum import OTHER_DATABASE
from dcos_etcd._cluster.replace import calls, checks
from dcos_etcd._cluster.replace.finding import Finder, Request, Scene, list_members
from dcos_etcd._cluster.replace.loss import check_consent, find_loss
from dcos_etcd._cluster.replace.seed import Seed
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import HashKv, Member, MemberSetup, RecoveryProgress, ReplacementReport
from dcos_etcd.models._problems import make_problem, make_problems, omit_known
from dcos_etcd.models.problem import Problem

_PAUSE = 0.3

_CHECK_INTERVAL = 15.0
"""The seconds between two checks of the quorum while a step fails. An election takes less."""

_MAX_MISMATCHES = 3
"""The comparisons that a learner must fail. Its files are read while etcd writes them, so one proves nothing."""


class _NotYetError(Exception):
    """A step has not succeeded, but may do so later."""


class _OtherKeysError(Exception):
    """The new member has caught up, and has other keys than the others."""


@contextmanager
def _retrying(subject: str = "") -> Iterator[None]:
    try:
        yield
    except TakenOverError:
        raise
    except RecoveryError as error:
        raise _NotYetError(f"{subject}{error}") from None


def carry_out(
    access: Access, request: Request, planned: Scene, checked: checks.Checked, caller: Caller
) -> ReplacementReport:
    with Fleet(access, caller) as fleet, using(UserFlags(members=access.flags())):
        run = _Run(fleet, request, planned, checked)
        try:
            return run.replace()
        except TakenOverError as error:
            raise RecoveryError(f"{error}, so this one has stopped", outcome="unfinished") from None
        except RecoveryError as error:
            raise RecoveryError(f"{error}; {caller.note}", outcome=run.outcome) from None


def take_step[**P, R](
    host: Host, setup: MemberSetup, step: calls.StepCall[P, R], /, *args: P.args, **kwargs: P.kwargs
) -> R:
    """Send a step inside the call `replace`, and return its result."""
    arguments, _ = step.write_arguments(*args, **kwargs)
    return step.read_result(host.call(calls.replace, step=step.name, setup=setup, **arguments))


def _list_effects(scene: Scene) -> tuple[object, ...]:
    """Return what a plan removes, which member it adds, and with whom."""
    listed = {(one.id, one.peer_urls, one.is_learner) for one in scene.members}
    return scene.cluster_id, listed, scene.old, scene.unstarted, checks.is_joining(scene), scene.peer_urls


class _Run:
    def __init__(self, fleet: Fleet, request: Request, planned: Scene, checked: checks.Checked) -> None:
        self._fleet, self._scene, self._planned = fleet, planned, checked
        hosts = [*planned.others, *planned.namesakes, *planned.old_hosts]
        self._request = replace(request, host=planned.host, hosts=hosts, seeks_old_host=False)
        self._loss: Gap | Unknown | None = None
        self._mismatches = 0
        self._step: Step = "checking"
        self.outcome: Literal["unchanged", "unfinished"] = "unchanged"

    def replace(self) -> ReplacementReport:
        warnings = self._take_over()
        scene, name = self._scene, self._scene.target.setup.name
        self.outcome = "unfinished"
        self._set_note(has_quorum=True)
        self._call(scene.host, calls.begin, host=scene.host, cluster_id=scene.cluster_id)
        for host in scene.others:
            self._call(host, calls.note, name=name, host=scene.host, cluster_id=scene.cluster_id)
        if checks.is_joining(scene):
            [new] = scene.old
        else:
            self._report("stopping")
            self._call(scene.host, calls.halt)
            stopped = checks.survey_again(self._fleet, self._request, scene)
            self._fleet.caller.note = f"{name} is stopped"  # the same command would be refused again
            loss = find_loss(stopped)
            check_consent(self._request, stopped, loss)
            loss.check_growth(self._planned.loss)
            self._set_note(has_quorum=True)
            self._loss = loss.gap
            warnings += omit_known(loss.describe(), warnings)
            warnings += make_problems("writes-given-up", loss.count_late(self._planned.loss))
            self._report("exchanging")
            self._repeat(lambda host: self._remove(host, {one.id for one in (*scene.old, *scene.unstarted)}))
            new = self._repeat(self._add_learner)
        self._join(new)
        self._report("starting")
        self._call(scene.host, calls.start)
        try:
            self._repeat(lambda host: self._prove_learner(host, new))
            self._repeat(lambda host: self._promote(host, new))
            key_space = self._repeat(lambda _: self._prove(new))
        except _OtherKeysError as error:
            self._withdraw(new)
            raise RecoveryError(
                f"the new member has other keys than the others: {error}. Unless its machine is at fault, their log "
                "does not lead to their keys, as after a start without a WAL. Then only "
                f'"{checks.advise_salvage(scene)}" repairs it'
            ) from None
        self._call(scene.host, calls.finish)
        self._fleet.caller.note = "the member is replaced"
        return self._build_report(new, key_space, warnings)

    def _join(self, new: Member) -> None:
        scene, setup = self._scene, self._scene.target.setup
        staying = [one for one in scene.members if one not in (*scene.old, *scene.unstarted)]
        pairs = [
            *((one.name, url) for one in staying for url in one.peer_urls),
            *((setup.name, url) for url in new.peer_urls),
        ]
        initial_cluster = ",".join(f"{name}={url}" for name, url in pairs)
        if not scene.outdated:
            self._call(scene.host, calls.join, member_id=new.id, initial_cluster=initial_cluster)
            return
        with tempfile.TemporaryFile() as file:
            seed = self._repeat(lambda host: self._fetch_seed(host, new, file))

            def join(host: Host) -> None:
                host.send(file, setup)
                take_step(host, setup, calls.join, seed=seed, member_id=new.id, initial_cluster=initial_cluster)

            self._fleet.run([scene.host], join)

    def _fetch_seed(self, name: str, new: Member, file: IO[bytes]) -> Seed:
        def fetch(host: Host) -> Seed:
            seed = host.call(calls.seed, setup=self._scene.others[name].setup)
            host.fetch(file)
            return seed

        seeds, failures = self._fleet.attempt([name], fetch)
        if failures or all(one.id != new.id for one in seeds[name].members):
            raise _NotYetError(describe_failures(failures) or f"{name} does not list the new member")
        return seeds[name]

    def _take_over(self) -> list[Problem]:
        """Lock the machines, and plan again. The new plan must do what the first one has said."""
        planned = self._scene
        claim = self._fleet.lock(planned.surveys, "")
        self._scene = Finder(self._fleet, self._request).find()
        if _list_effects(self._scene) != _list_effects(planned):
            raise RecoveryError("the members have changed since the plan was made; make a new plan")
        checked = checks.check(self._fleet, self._request, self._scene)
        checked.loss.check_growth(self._planned.loss)
        for host, planned_loss in self._planned.old_losses.items():
            checked.old_losses.get(host, planned_loss).check_growth(planned_loss)
        for host, now in self._scene.surveys.items():
            if host in planned.surveys and (change := find_changed_fact(planned.surveys[host], now)):
                raise RecoveryError(f"{host}: {change} since the plan was made; make a new plan")
        known = {risk.id for risk in self._planned.risks}
        if new := [risk.message for risk in checked.risks if risk.id not in known]:
            raise RecoveryError(f"there is a risk that the plan did not show; make a new plan: {'; '.join(new)}")
        claim()
        return [*(make_problem(risk.id, risk.message, risk.id) for risk in checked.risks), *checked.warnings]

    def _repeat[R](self, step: Callable[[str], R]) -> R:
        """Try a step on one serving member after the other, until it succeeds or the time is up."""
        deadline, next_check = clock.monotonic() + self._fleet.access.timeout, clock.monotonic() + _CHECK_INTERVAL
        outage = None
        while True:
            for host in self._scene.others:
                try:
                    result = step(host)
                except _NotYetError as error:
                    failure = str(error)
                else:
                    self._set_note(has_quorum=True)
                    return result
                if clock.monotonic() > next_check:
                    known, outage = outage, self._find_outage()
                    next_check = clock.monotonic() + _CHECK_INTERVAL
                    if outage and not known:
                        way_on = f'If they don\'t come back, stop this command, and run "{DIAGNOSE}"'
                        self._report(self._step, f"{outage}. This waits for them until its timeout. {way_on}")
                if clock.monotonic() > deadline:
                    raise RecoveryError(self._find_outage() or failure)
                pause(_PAUSE)

    def _find_outage(self) -> str | None:
        """Describe the other members if none of them shows a quorum."""
        helpers = self._scene.others

        def probe(host: Host) -> Status:
            return take_step(host, helpers[host.name].setup, calls.probe).status

        statuses, failures = self._fleet.attempt(helpers, probe)
        has_quorum = any(one.has_quorum for one in statuses.values())
        self._set_note(has_quorum=has_quorum)
        if has_quorum:
            return None
        states = describe_failures({host: one.error or "no quorum" for host, one in statuses.items()} | failures)
        return f"the other members no longer show a quorum ({states})"

    def _set_note(self, *, has_quorum: bool) -> None:
        way_on = "To go on, repeat this command" if has_quorum else f'Run "{DIAGNOSE}", which names the repair'
        self._fleet.caller.note = f"{self._scene.target.setup.name} may be stopped. {way_on}"

    def _list(self, host: str) -> tuple[Member, ...]:
        with _retrying():
            return list_members(self._fleet, host, self._scene.others[host])

    def _change[**P](self, host: str, step: calls.StepCall[P, None], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Request a change. Only the next list of members shows whether it was made."""
        with _retrying(f"etcd has refused to {step.name} the member: "):
            self._call(host, step, *args, **kwargs)

    def _remove(self, host: str, ids: set[str]) -> None:
        for member in self._list(host):
            if member.id in ids:
                self._change(host, calls.remove, member_id=member.id)

    def _add_learner(self, host: str) -> Member:
        urls, old = set(self._scene.peer_urls), {one.id for one in self._scene.old}

        def find() -> Member | None:
            return next((one for one in self._list(host) if set(one.peer_urls) == urls and one.id not in old), None)

        if find() is None:
            self._change(host, calls.add, peer_urls=self._scene.peer_urls)
        if (learner := find()) is None:
            raise _NotYetError("the cluster does not list the new member")
        if not learner.is_learner or learner.name:
            raise RecoveryError(f"another program has added the member {learner.id} at this address")
        return learner

    def _is_learner(self, host: str, new: Member) -> bool:
        """A learner accepts no password, so it may not say who it is."""
        status = self._probe()
        listed = next((one for one in self._list(host) if one.id == new.id), None)
        if listed is None:
            raise _NotYetError(f"the cluster no longer lists the new member {new.id}")
        if listed.is_learner and status.member_id not in (None, new.id):
            raise _NotYetError(f"the member {status.member_id} answers instead of {new.id}")
        return listed.is_learner

    def _prove_learner(self, host: str, new: Member) -> None:
        """Compare the keys before the promotion, after which the member answers linearizable reads and can lead."""
        if not self._is_learner(host, new):
            return
        other = self._scene.others[host]
        index, revision = other.status.applied_index or 0, other.status.revision or 0
        with _retrying("the keys of the new member can't be read: "):
            own = self._call(
                self._scene.host, calls.hash_files, index=index, revision=revision, version=other.status.version
            )
        if own is None:
            raise _NotYetError("the new member has not caught up")
        if own.revision < revision:
            self._count_mismatch(f"it has only revision {own.revision}, and {host} had {revision}")
        theirs = self._request_hash(host, 0)
        if theirs.revision != own.revision:
            theirs = self._request_hash(host, own.revision)
        if theirs.compact_revision != own.compact_revision:
            raise _NotYetError(f"the new member and {host} have compacted different revisions")
        if theirs.hash != own.hash:
            self._count_mismatch(f"it has the hash {own.hash} at revision {own.revision}, and {host} has {theirs.hash}")

    def _request_hash(self, name: str, revision: int) -> HashKv:
        setup = self._scene.others[name].setup
        with _retrying():
            return self._fleet.run([name], lambda host: host.call(prove, revision=revision, setup=setup))[name]

    def _count_mismatch(self, evidence: str) -> NoReturn:
        self._mismatches += 1
        raise (_OtherKeysError if self._mismatches >= _MAX_MISMATCHES else _NotYetError)(evidence)

    def _withdraw(self, new: Member) -> None:
        """Stop a new member that has other keys, and remove it, so that no later start lets it serve."""
        scene, name = self._scene, self._scene.target.setup.name
        self._call(scene.host, calls.halt)
        self._repeat(lambda host: self._remove(host, {new.id}))
        for host in scene.others:
            self._call(host, calls.note, name=name, host=scene.host, cluster_id=scene.cluster_id, has_failed_proof=True)
        self._fleet.caller.note = f'{name} is stopped and removed, and its old data is kept. Run "{DIAGNOSE}"'

    def _promote(self, host: str, new: Member) -> None:
        """Request a vote for the learner. etcd refuses that until it has caught up."""
        if self._is_learner(host, new):
            self._change(host, calls.promote, member_id=new.id)

    def _probe(self) -> Status:
        """Return the status of the new member as soon as it answers."""
        answer = self._call(self._scene.host, calls.probe)
        status = answer.status
        if status.answers:
            return status
        cause = f"its log says: {answer.cause}" if answer.cause else "read its log"
        if answer.has_failed:
            raise RecoveryError(f"etcd has failed to start on {self._scene.host}; {cause}")
        raise _NotYetError(f"etcd does not answer on {self._scene.host} ({status.error}); {cause}")

    def _prove(self, new: Member) -> HashKv:
        status, setups = self._probe(), self._scene.setups
        if not status.has_quorum or (status.cluster_id, status.member_id) != (self._scene.cluster_id, new.id):
            raise _NotYetError(f"the new member does not serve this cluster ({status.error})")
        proof = compare_members(self._fleet, setups, setups)
        if proof.key_space is None:
            failure = describe_failures(proof.failures)
            raise (_OtherKeysError if self._lacks_revisions() else _NotYetError)(failure)
        return proof.key_space

    def _lacks_revisions(self) -> bool:
        """After a linearizable read, the new member must have each revision that the others had in the plan."""
        revision = self._probe().revision
        return revision is not None and any(
            revision < (one.status.revision or 0) for one in self._scene.others.values()
        )

    def _build_report(self, new: Member, key_space: HashKv, warnings: list[Problem]) -> ReplacementReport:
        scene = self._scene
        surveys, _ = survey_hosts(self._fleet, scene.surveys, self._request.unit, as_is=True)
        target = surveys.get(scene.host)
        if target and (stopped := target.stopped_dependents):
            message = f"these services are stopped on {scene.host}: {', '.join(stopped)}"
            warnings.append(make_problem("services-stopped", message))
        kept = target.replacement.kept if target and target.replacement else None
        if self._loss is not None and kept:
            is_damaged = scene.target.to_evidence(scene.host).is_damaged
            access, setup = self._fleet.access, scene.target.setup
            # put-back refuses a data directory whose database does not fit its WAL.
            is_hidden = self._loss is OTHER_DATABASE or (isinstance(self._loss, Gap) and self._loss.is_hidden)
            source = kept / "member/snap/db" if is_hidden and not is_damaged else kept
            warnings.append(advise_put_back(scene.host, source, access, setup, is_damaged=is_damaged))
        return ReplacementReport(
            name=scene.target.setup.name,
            host=scene.host,
            cluster_id=scene.cluster_id,
            member_id=new.id,
            revision=key_space.revision,
            hash=key_space.hash,
            kept=kept,
            members=tuple(survey.describe(host, "") for host, survey in surveys.items()),
            problems=tuple(warnings),
        )

    def _report(self, step: Step, obstacle: str | None = None) -> None:
        self._step = step
        self._fleet.caller.report(RecoveryProgress(host=self._scene.host, step=step, obstacle=obstacle))

    def _call[**P, R](self, machine: str, step: calls.StepCall[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        setup = self._scene.surveys[machine].setup
        return self._fleet.run([machine], lambda host: take_step(host, setup, step, *args, **kwargs))[machine]
