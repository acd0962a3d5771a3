"""The undo that the operator asks for. It ends above every revision that clients have seen, if the old data allows it.

A client that watches the recovered cluster waits for a revision that the old data may never reach. So the old data is
put back while etcd stays stopped, and a second recovery, from the best old member, raises its revision.
"""

from collections.abc import Collection
from dataclasses import replace

from dcos_etcd import _core
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.risks import accept_option
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.calls import survey as survey_call
from dcos_etcd._cluster.fleet.hosts import Host, TakenOverError, announce
from dcos_etcd._cluster.fleet.surveys import survey_hosts
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.recover import calls, loss
from dcos_etcd._cluster.recover.backward import (
    add_warnings,
    needs_raise,
    report_undo,
    start_old,
    swap_back,
    warn_about_earlier,
)
from dcos_etcd._cluster.recover.forward import go_forward, stage
from dcos_etcd._cluster.recover.planning import Draft, Request, make_draft
from dcos_etcd._cluster.recover.run import Run
from dcos_etcd._machine.journal import SIDE_PREFIX, Recovery, Undo
from dcos_etcd.exceptions import EtcdError, RecoveryError
from dcos_etcd.models import RecoveryReport
from dcos_etcd.models._problems import make_problem, make_problems

_NOT_RAISED = "revision-not-raised"


class _NotRaisedError(Exception):
    """The revision can't be raised, and the old data is in place as it was."""


def undo(run: Run) -> RecoveryReport:
    """Give the members their old data, with a raised revision if clients may have used the recovered cluster."""
    fleet, problems = run.fleet, []
    with fleet.caller.shield():
        failures = swap_back(run, None)
        if not failures and _may_have_served(run):
            _, failures = fleet.attempt(run.hosts, announce("stopping", calls.hold))
            try:
                if not failures:
                    return _raise(run)
            except _NotRaisedError as error:
                fleet.run(run.hosts, lambda host: host.turn_to(run.recovery.id))
                run.set_outcome("unfinished")
                message = (
                    "the old data is back as it was, with its low revision, so restart all clients that have watched "
                    f"the recovered cluster. The revision could not be raised: {error}"
                )
                problems.append(make_problem(_NOT_RAISED, message))
        surveys = start_old(run, failures)
    return report_undo(run, surveys, [*problems, *warn_about_earlier(run.recovery)])


def require_raise(report: RecoveryReport, accepted: Collection[str]) -> RecoveryReport:
    """Fail an undo after which watchers would miss changes, unless that is accepted."""
    if _NOT_RAISED not in accepted and any(problem.id == _NOT_RAISED for problem in report.problems):
        way_on = f"To raise it, remove that cause and repeat the undo. To do without, add {accept_option(_NOT_RAISED)}"
        raise RecoveryError(f"{add_warnings('the recovery was undone', report)}. {way_on}", outcome="undone")
    return report


def report_raised(recovery: Recovery, report: RecoveryReport) -> RecoveryReport:
    """Turn the report of a recovery that has raised the revision into that of the undo. Any other stays as it is."""
    if (undone := recovery.undoes) is None:
        return report
    side = f"{SIDE_PREFIX}{undone.id}"
    lost = loss.Loss(undone.lost_revisions).describe()
    dropped = [f"the cluster has lost {lost}, which only the data in {side} on each member has"] if lost else []
    return replace(
        report,
        id=undone.id,
        outcome="undone",
        source=undone.source,
        revision=undone.revision,
        time=undone.time,
        proof=f"the members have the old data of {recovery.survivor}, raised to revision {recovery.new_revision}, and "
        f"{report.proof}. The old files are in {SIDE_PREFIX}{recovery.id}",
        members=tuple(replace(one, kept=one.kept and one.kept.with_name(side)) for one in report.members),
        problems=(*make_problems("writes-given-up", dropped), *report.problems, *warn_about_earlier(recovery)),
        lost_revisions=undone.lost_revisions,
        replaced=None,
    )


def _may_have_served(run: Run) -> bool:
    """Ask again after the stop, because the recovered cluster may have got its first leader since the plan."""
    if needs_raise(run.planned.values()):
        return True
    surveys, _ = survey_hosts(run.fleet, run.hosts, None, run.recovery.id)
    return needs_raise(surveys.values())


def _raise(run: Run) -> RecoveryReport:
    """Recover the stopped members from their old data."""
    fleet = run.fleet
    try:
        draft = _plan(run)
    except TakenOverError:
        raise
    except (EtcdError, OSError) as error:
        raise _NotRaisedError(error) from None
    with draft.data.file:
        fleet.run((host for host in run.hosts if host not in draft.surveys), lambda host: host.call(calls.release))
        fleet.run(draft.surveys, lambda host: host.turn_to(draft.recovery.id))
        raising = Run(fleet, draft.recovery, draft.surveys)
        try:
            return report_raised(draft.recovery, go_forward(raising, stage(raising, draft), may_undo=True))
        except RecoveryError as error:
            if isinstance(error, TakenOverError) or raising.outcome == "unfinished":
                raise
            raise _NotRaisedError(error) from None


def _plan(run: Run) -> Draft:
    """Plan a recovery from the best old copy. Raises `RecoveryError` if that could lose a write."""
    recovery = run.recovery

    def check(host: Host) -> Survey:
        host.report("checking")
        return host.call(survey_call, unit=None, recovery_id=recovery.id, is_deep=True)

    surveys = run.fleet.run(run.hosts, check)
    members = judge([survey.to_evidence(host) for host, survey in surveys.items()]).members
    best = copies.choose_survivor(members)
    if best is None:
        raise RecoveryError("no member has usable data")
    if best.is_damaged:
        raise RecoveryError(f"the best copy, on {best.host}, is corrupt")
    if ahead := copies.find_ahead(best, members):
        raise RecoveryError(f"{', '.join(one.host for one in ahead)} has writes that {best.host} lacks")
    lost = loss.count_kept(recovery, surveys, is_undo=True).revisions
    # The hosts that only the recovery has added do not belong to the old cluster.
    listed = surveys[best.host].members
    old = {host: one for host, one in surveys.items() if host == best.host or any(map(one.holds, listed))}
    request = Request(
        path=None,
        survivor=best.host,
        hosts=list(old),
        without=[one.id for one in membership.find_old_members(old, ()) if not membership.is_covered(one, old)],
        unit=None,
        choice={},
        changes=Rewrite(),
        skip_peer_check=True,
        salvage=False,
        undoes=Undo(
            id=recovery.id, source=recovery.source, revision=recovery.revision, time=recovery.time, lost_revisions=lost
        ),
    )
    draft = make_draft(run.fleet, request, old)
    if draft.rivals:
        draft.data.file.close()
        names = ", ".join(one.name for one in draft.rivals)
        raise RecoveryError(f"{names} are a quorum of the old cluster, and may have later writes")
    # The hosts that are not in the old cluster have served the recovered one too.
    seen = max(one.seen_revision for one in (*surveys.values(), *run.planned.values(), *run.released.values()))
    draft.recovery = replace(draft.recovery, new_revision=max(draft.recovery.new_revision, _core.raise_revision(seen)))
    return draft
