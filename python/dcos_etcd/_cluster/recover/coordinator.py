"""Carries out a plan: of a new recovery, or of the rest of an earlier one."""

from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.fleet.hosts import Access, Fleet
from dcos_etcd._cluster.recover import calls
from dcos_etcd._cluster.recover.backward import abandon, add_warnings, go_back
from dcos_etcd._cluster.recover.forward import compare_staged, go_forward, stage
from dcos_etcd._cluster.recover.pending import Pending, find_pending, recheck_skipped
from dcos_etcd._cluster.recover.planning import Draft, refuse_rivals
from dcos_etcd._cluster.recover.run import Outcome, Run
from dcos_etcd._cluster.recover.undo import report_raised, undo
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import RecoveryReport

_REPLACE = "no recovery is unfinished there now, and 'dcos-etcdctl diagnostic' says how to replace such a member"


def carry_out(access: Access, draft: Draft, caller: Caller) -> RecoveryReport:
    if draft.request.dry_run:
        raise InvalidArgumentError("a plan that was made with dry_run=True has no data; make a new one without it")
    with Fleet(access, caller) as fleet:
        run = Run(fleet, draft.recovery, draft.surveys)
        with run.explaining():
            refuse_rivals(fleet, draft.surveys, draft.rivals)
            run.take_over(draft.request.unit)
            return go_forward(run, stage(run, draft), may_undo=True)


def go_on(access: Access, pending: Pending, caller: Caller) -> RecoveryReport:
    if pending.recovery.undoes and not pending.is_forward and pending.surveys:
        pending = _return_to_undo(access, pending, caller)
    with Fleet(access, caller) as fleet:
        run = Run(
            fleet, pending.recovery, pending.surveys, pending.absent, pending.released, is_undo=not pending.is_forward
        )
        outcome: Outcome = "unchanged" if pending.is_finished else "unfinished"
        # After a long question, somebody else may have ended the recovery. Only a new plan shows that.
        run.set_outcome(outcome, "nothing was changed")
        with run.explaining():
            recheck_skipped(fleet, pending)
            run.take_over()
            run.set_outcome(outcome)
            fleet.run(run.released, lambda host: host.call(calls.release))
            report = _end(run, pending) if pending.surveys else None
            if report is None or run.released:
                run.set_outcome("unchanged" if report is None else report.outcome, _REPLACE)
                rest = add_warnings(f". The other members are {report.outcome}", report) if report else ""
                raise RecoveryError(pending.describe_released() + rest)
            return report


def _return_to_undo(access: Access, pending: Pending, caller: Caller) -> Pending:
    """Take back an interrupted raise of the revision, which no client has seen, and plan the rest of its undo."""
    recovery = pending.recovery
    with Fleet(access, caller) as fleet:
        run = Run(fleet, recovery, pending.surveys, pending.absent, is_undo=True)
        run.set_outcome("unfinished")
        with run.explaining():
            run.take_over()
            abandon(run, None)
            run.set_outcome("unfinished")
            without = (*pending.absent, *recovery.left_out)
            return find_pending(fleet, run.hosts, without, recovery.shown_id, None, is_undo=True)


def _end(run: Run, pending: Pending) -> RecoveryReport:
    if pending.is_forward:
        staged = {host: journal.staged for host, journal in pending.journals.items() if journal.staged}
        report = go_forward(run, compare_staged(staged), may_undo=not (pending.is_begun or run.recovery.undoes))
        return report_raised(run.recovery, report)
    if pending.failure is None:
        return undo(run)
    cause = f"this recovery can only be run again from its start, because it has failed: {pending.failure}"
    raise RecoveryError(add_warnings(cause, go_back(run, pending.failure)))
