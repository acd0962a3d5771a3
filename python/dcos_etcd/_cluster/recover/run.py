"""What the way forward and the way back have in common: the locks, the exchange, errors and the report."""

from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Literal

from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet.access import advise_put_back
from dcos_etcd._cluster.fleet.hosts import Fleet, Host, TakenOverError, announce, describe_failures
from dcos_etcd._cluster.fleet.recheck import find_changed_fact
from dcos_etcd._cluster.fleet.surveys import survey_hosts
from dcos_etcd._cluster.recover import calls, loss
from dcos_etcd._machine.journal import Recovery
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import RecoveryReport
from dcos_etcd.models._problems import make_problem, make_problems
from dcos_etcd.models.problem import Problem

Outcome = Literal["unchanged", "undone", "unfinished", "recovered"]


class Run:
    """The work of one coordinator on a recovery. Each step ends on all members before the next one begins.

    Attributes:
        planned: The members as the plan has seen them, by host.
        absent: The names of the members that the operator skips.
        released: The members that can't get the wanted data, by host. Only their journals are ended.
        outcome: What an error would leave behind now.
        gives_up_writes: True if the plan has said that the writes until the stop are lost too.
    """

    def __init__(
        self,
        fleet: Fleet,
        recovery: Recovery,
        planned: Mapping[str, Survey],
        absent: tuple[str, ...] = (),
        released: Mapping[str, Survey] | None = None,
        *,
        is_undo: bool = False,
    ) -> None:
        self.fleet, self.recovery, self.planned, self.absent = fleet, recovery, planned, absent
        self.hosts, self.released = list(planned), dict(released or {})
        self.gives_up_writes = loss.gives_up_writes(recovery, planned, is_undo=is_undo)
        self._is_undo = is_undo
        self.outcome: Outcome = "unchanged"

    def command(self, action: str) -> str:
        """Return the command that goes on."""
        return self.fleet.access.command(action, self.hosts, self.absent, self.recovery.shown_id)

    def set_outcome(self, outcome: Outcome, note: str = "") -> None:
        """Say what an error would leave behind from now on."""
        self.outcome = outcome
        notes = {
            "unchanged": "nothing was changed",
            "undone": "the recovery was undone, and the members have their old data",
            "unfinished": f'the recovery is unfinished: run "{self.command("--resume")}", or the same with --undo '
            "instead of --resume. --without NAME skips a member that is down or broken",
        }
        if self.recovery.undoes:
            lost = loss.Loss(self.recovery.undoes.lost_revisions).describe()
            state = f"the undo is unfinished{lost and f', and the cluster has lost {lost}'}"
            notes["unfinished"] = f'{state}: run "{self.command("--undo")}". --without NAME skips a member that is down'
        self.fleet.caller.note = note or notes[outcome]

    @contextmanager
    def explaining(self) -> Generator[None]:
        """Add the state of the cluster to an error."""
        try:
            yield
        except TakenOverError as error:
            raise RecoveryError(f"{error}, so this one has stopped", outcome="unfinished") from None
        except RecoveryError as error:
            raise RecoveryError(f"{error}; {self.fleet.caller.note}", outcome=self.outcome) from None

    def take_over(self, unit: str | None = None) -> None:
        """Lock all members, and check that the plan still fits them."""
        planned = {**self.planned, **self.released}
        self.fleet.report(planned, "checking")
        claim = self.fleet.lock(sorted(planned, key=lambda host: planned[host].setup.name), self.recovery.id)
        surveys, failures = survey_hosts(self.fleet, planned, unit, self.recovery.id)
        for host, now in surveys.items():
            if change := find_changed_fact(planned[host], now) or self._find_new_loss(now, planned.values()):
                failures[host] = f"{change} since the plan was made; make a new plan"
        if failures:
            raise RecoveryError(describe_failures(failures))
        claim()

    def _find_new_loss(self, now: Survey, planned: Collection[Survey]) -> str | None:
        """Return why a member would lose more than the plan has said. It may stop, or rejoin a cluster that serves."""
        serving = [survey for survey in planned if survey.status.has_quorum]
        if now.status.has_quorum and now.status.cluster_id not in {survey.status.cluster_id for survey in serving}:
            return "its cluster has got a quorum"
        revisions = [survey.revision or 0 for survey in serving if survey.cluster_id == now.cluster_id]
        if revisions and (self.gives_up_writes or not loss.is_replaced(self.recovery, now, is_undo=self._is_undo)):
            has_writes = False
        elif revisions and self.recovery.survivor and not self._is_undo:
            has_writes = False  # compared with the survivor's copy, before the stop
        elif revisions and now.status.answers:
            has_writes = (now.revision or 0) > max(revisions)
        else:
            has_writes = now.log is not None and loss.has_unseen_writes(now.log, planned)
        return "its cluster has accepted writes" if has_writes else None

    def report(
        self,
        outcome: Literal["recovered", "undone"],
        surveys: Mapping[str, Survey],
        *,
        cluster_id: str | None = None,
        key_hash: int | None = None,
        proof: str,
        problems: Iterable[Problem],
    ) -> RecoveryReport:
        recovery, is_undo = self.recovery, outcome == "undone"
        lost = loss.count_kept(recovery, surveys, is_undo=is_undo)
        is_more = lost != loss.count_planned(recovery, self.planned, is_undo=is_undo)
        place = loss.name_place(recovery, (survey.setup for survey in surveys.values()))
        dropped = [f"the cluster has lost {lost.describe()}, which only the data in {place} has"]
        return RecoveryReport(
            id=recovery.id,
            outcome=outcome,
            source=recovery.source,
            revision=recovery.revision,
            time=recovery.time,
            new_revision=recovery.new_revision,
            cluster_id=cluster_id,
            hash=key_hash,
            proof=proof,
            members=tuple(survey.describe(host, recovery.id) for host, survey in surveys.items()),
            problems=(
                *make_problems("writes-given-up", dropped if lost.describe() and (is_more or is_undo) else ()),
                *([] if is_undo else self._advise_put_back(surveys)),
                *warn_about_absent(self.absent),
                *problems,
                *make_problems("services-stopped", _warn_about_services(surveys)),
            ),
            lost_revisions=lost.revisions,
            replaced=lost.replaced,
        )

    def _advise_put_back(self, surveys: Mapping[str, Survey]) -> Iterator[Problem]:
        """Name the old data that has, or may have, writes which the survivor lacks."""
        recovery = self.recovery
        unknown = set(recovery.uncompared) - {recovery.survivor} if recovery.survivor else set()
        for target in recovery.members:
            survey, planned = surveys.get(target.host), self.planned.get(target.host)
            if not (survey and survey.journal and planned):
                continue
            old = planned.to_evidence(target.host)
            if target.has_own_writes or (target.name in unknown and old.has_keys):
                kept, access = survey.journal.side_dir, self.fleet.access
                yield advise_put_back(target.host, kept, access, survey.setup, is_damaged=old.is_damaged)

    def start(self, hosts: Iterable[str]) -> dict[str, str]:
        """Start etcd, and return the failures.

        A member that compares hashes waits for each peer whose port is open, but which does not serve it yet. So such
        members start one by one.
        """
        hosts, start = list(hosts), announce("starting", calls.start)
        if not any(survey.setup.peer and survey.setup.peer.compares_hashes for survey in self.planned.values()):
            return self.fleet.attempt(hosts, start)[1]

        def start_first(host: Host) -> None:
            start(host)
            if host.name != hosts[-1]:
                host.call(calls.wait_for_port)

        return {name: text for host in hosts for name, text in self.fleet.attempt([host], start_first)[1].items()}


def stop_steps(answers: Mapping[str, calls.StopNeeds]) -> Iterator[tuple[list[str], Callable[[Host], object]]]:
    """Yield the steps that stop the members, with their hosts. `answers` are to `begin` or `reverse`."""
    changing = [host for host, answer in answers.items() if answer.needs_exchange]
    yield [host for host in changing if answers[host].has_dependents], announce("stopping", calls.stop_dependents)
    # A leader that stops with its followers tries for seconds to hand over to one of them.
    for is_leader in (False, True):
        yield [host for host in changing if answers[host].is_leader == is_leader], announce("stopping", calls.stop)


def exchange_step(answers: Mapping[str, calls.StopNeeds]) -> Callable[[Host], None]:
    """Return the step that puts the wanted data in place."""

    def exchange(host: Host) -> None:
        if answers[host.name].needs_exchange:
            host.report("exchanging")
        host.call(calls.exchange)

    return exchange


def _warn_about_services(surveys: Mapping[str, Survey]) -> Iterator[str]:
    for host, survey in surveys.items():
        if names := survey.stopped_dependents:
            way_on = find_platform(survey.setup).wording.revive_dependents(names)
            yield f"on {host}, these dependents of etcd are down: {', '.join(names)}; {way_on}"
    journals = [survey.journal for survey in surveys.values() if survey.journal and survey.before]
    addresses = next((one.staged.api_servers for one in journals if one.staged), ())
    stopped = [
        host for host, one in surveys.items() if one.before and "kube-apiserver" in " ".join(one.before.dependents)
    ]
    if len(addresses) > len(stopped):
        others = f", but those on {', '.join(stopped)}" if stopped else ""
        yield (
            "an API server of Kubernetes that was not stopped keeps serving what it has cached. Restart all of them"
            f"{others}, with their controller managers and schedulers; the data lists {', '.join(addresses)}"
        )


def warn_about_absent(absent: Iterable[str]) -> list[Problem]:
    step = f"repeat this command without {option('without')} when it is up"
    return [
        make_problem("member-left-out", f"{name} is skipped, and may come back with other data: {step}")
        for name in absent
    ]
