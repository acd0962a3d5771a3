"""The way back: gives the members their old data. A member that fails is left behind, so that the others run again."""

from collections.abc import Collection, Mapping

from dcos_etcd._base.output.options import either, option
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet.hosts import Host, describe_failures
from dcos_etcd._cluster.fleet.proof import wait_for_quorum
from dcos_etcd._cluster.fleet.surveys import ask_peer, survey_hosts
from dcos_etcd._cluster.recover import calls, loss
from dcos_etcd._cluster.recover.loss import Loss
from dcos_etcd._cluster.recover.run import Run, exchange_step, stop_steps
from dcos_etcd._machine.journal import Recovery
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import RecoveryReport
from dcos_etcd.models._problems import make_problem, make_problems
from dcos_etcd.models.problem import Problem


def go_back(run: Run, failure: str) -> RecoveryReport:
    """Undo a recovery that has failed before a client could use its cluster."""
    with run.fleet.caller.shield():
        surveys = start_old(run, swap_back(run, failure))
    return report_undo(run, surveys, [])


def abandon(run: Run, failure: str | None) -> None:
    """Take back a recovery that was to raise the revision. Its undo goes on, so etcd stays stopped."""
    with run.fleet.caller.shield():
        if failures := swap_back(run, failure):
            raise RecoveryError(describe_failures(failures))
        run.fleet.run(run.hosts, lambda host: host.call(calls.finish))
    run.set_outcome("undone")


def swap_back(run: Run, failure: str | None) -> dict[str, str]:
    """Put the old data in place, and return the failures. `failure` is `None` if the operator has asked for this."""
    fleet = run.fleet
    run.set_outcome("unfinished")
    answers, failures = fleet.attempt(run.hosts, lambda host: host.call(calls.reverse, failure=failure))
    needs = {host: answer for host, answer in answers.items() if answer is not None}
    for hosts, step in stop_steps(needs):
        failures |= fleet.attempt((host for host in hosts if host not in failures), step)[1]
    if failure is None and not run.gives_up_writes:
        failures |= _refuse_late_writes(run, [host for host in needs if host not in failures])
    return failures | fleet.attempt((host for host in needs if host not in failures), exchange_step(needs))[1]


def _refuse_late_writes(run: Run, hosts: Collection[str]) -> dict[str, str]:
    """Call the undo off if the recovered cluster has got a write that the plan has not given up.

    Returns the failures of the members that could not be asked. They must keep their data, which may have such a write.
    """
    recovered = {host: run.planned[host] for host in hosts if run.planned[host].has_new_data}
    logs, unread = run.fleet.attempt(recovered, lambda host: host.call(calls.log))
    late = [host for host, log in logs.items() if log and loss.has_unseen_writes(log, run.planned.values())]
    if not late:
        return unread

    def call_off(host: Host) -> None:
        then = run.planned[host.name]
        if then.journal is not None:
            host.call(calls.call_off, state=then.journal.state, was_started=then.is_started and then.has_new_data)

    _, failures = run.fleet.attempt(run.hosts, call_off)
    if not failures and all(one.journal and one.journal.is_finished for one in run.planned.values()):
        run.set_outcome("unchanged", "the members have kept the recovered data")
    reason = "etcd has got writes since the plan was made, and they would be lost; make a new plan"
    raise RecoveryError(describe_failures(dict.fromkeys(late, reason) | failures))


def start_old(run: Run, failures: dict[str, str]) -> dict[str, Survey]:
    """Start the members that have their old data again, and end their journals. Raises the `failures` of the others."""
    fleet = run.fleet
    # After a recovery to more members, the others can be a quorum of the old cluster.
    if len(failures) + len(run.absent) < run.recovery.quorum or not _serves_on(run, failures):
        failures |= run.start(host for host in run.hosts if host not in failures)
        started = [host for host in run.hosts if host not in failures]
        failures |= fleet.attempt(started, lambda host: host.call(calls.finish))[1]
    surveys, unread = survey_hosts(fleet, (one for one in run.hosts if one not in failures), None, run.recovery.id)
    failures |= unread
    failures |= {host: "its data is not the old data" for host, one in surveys.items() if not one.has_old_data}
    if failures:
        if undone := ", ".join(host for host in run.hosts if host not in failures):
            lost = loss.count_kept(run.recovery, surveys, is_undo=True).describe()
            way_on = f'to finish the undo, run "{run.command("--undo")}"; --without NAME skips a member that is down'
            run.set_outcome(
                "unfinished", f"the recovery was undone on {undone}{lost and f', which has lost {lost}'}; {way_on}"
            )
        raise RecoveryError(describe_failures(failures))
    run.set_outcome("undone")
    return surveys


def report_undo(run: Run, surveys: dict[str, Survey], problems: list[Problem]) -> RecoveryReport:
    """Prove that the old cluster serves again, as far as it did before."""
    cluster_id, proof = _prove(run, surveys)
    if cluster_id is not None:
        surveys |= survey_hosts(run.fleet, run.hosts, None, run.recovery.id)[0]
    problems = [*make_problems("member-left-out", _warn_about_empty(surveys)), *problems]
    return run.report("undone", surveys, cluster_id=cluster_id, proof=proof, problems=problems)


def warn_about_earlier(recovery: Recovery) -> list[Problem]:
    if recovery.earlier is None:
        return []
    earlier = either(option("id", recovery.earlier), option("recovery_id", recovery.earlier))
    return [make_problem("undo-limited", f"the recovery before this one stays; to undo it too, add {earlier}")]


def needs_raise(surveys: Collection[Survey]) -> bool:
    """Return whether clients may have seen the revisions of the recovered cluster, which the old data lacks."""
    journals = [survey.journal for survey in surveys if survey.journal]
    if all(journal.state == "undone" and journal.recovery.is_old for journal in journals):
        return False  # the clients have long been using the low revision
    return any(journal.recovery.undoes or journal.state == "done" for journal in journals) or any(
        map(_has_led, surveys)
    )


def _has_led(survey: Survey) -> bool:
    """Return whether a leader has added to the recovered data, be it in place or aside."""
    staged, kept = survey.journal and survey.journal.staged, survey.side_log
    return survey.has_led or bool(
        staged and kept and kept.cluster_id == staged.cluster_id and kept.end[1] > staged.last_index
    )


def add_warnings(cause: str, report: RecoveryReport) -> str:
    """Return the text of the error that takes the place of a report. It names the loss, as the report would."""
    lost = Loss(report.lost_revisions, report.replaced).describe()
    is_named = not lost or any(problem.id == "writes-given-up" for problem in report.problems)
    return "; ".join((cause, *(() if is_named else [f"the cluster has lost {lost}"]), *report.warnings))


def warn_about_undo(surveys: Mapping[str, Survey]) -> list[str]:
    """Return the warnings for the plan of an undo."""
    befores = [survey.before for survey in surveys.values() if survey.before]
    is_serving = any(survey.status.has_quorum and not survey.has_new_data for survey in surveys.values())
    if not befores or is_serving or any(before.had_quorum for before in befores):
        return []
    unless = ", unless its revision can be raised" if needs_raise(surveys.values()) else ""
    warning = f"the old cluster had no quorum, so after the undo etcd will probably serve no client{unless}"
    return [warning] if any(survey.has_new_data for survey in surveys.values()) else []


def _warn_about_empty(surveys: Mapping[str, Survey]) -> list[str]:
    empty = ", ".join(host for host, survey in surveys.items() if survey.before and survey.is_empty)
    warning = f"etcd must stay stopped on {empty}: members without data can form an empty cluster with the old id"
    return [warning] if empty else []


def discard(run: Run, failure: str) -> None:
    """Remove the new data of a recovery that has stopped no member."""
    with run.fleet.caller.shield():
        _, failures = run.fleet.attempt(run.hosts, lambda host: host.call(calls.discard, failure=failure))
    rest = f'etcd was not touched; to remove the new data on {", ".join(failures)}, run "{run.command("--undo")}"'
    run.set_outcome("unchanged", rest if failures else "")


def _serves_on(run: Run, failed: Collection[str]) -> bool:
    """Return whether the recovered cluster answers on a member that the undo has not reached."""
    if not (reached := {host: survey for host, survey in run.planned.items() if host not in failed}):
        return False
    ids = {survey.journal.staged.cluster_id for survey in reached.values() if survey.journal and survey.journal.staged}
    try:
        return any(ask_peer(run.fleet, reached, [*run.planned[host].peer_urls]).cluster_id in ids for host in failed)
    except RecoveryError:
        return False


def _prove(run: Run, surveys: Mapping[str, Survey]) -> tuple[str | None, str]:
    """Wait for the members that had a quorum together. Returns their cluster id, and what was checked."""
    befores = {host: survey.before for host, survey in surveys.items() if survey.before}
    if not befores:
        return None, "etcd was never stopped, and has the data that it had before this recovery"
    serving = {host: before for host, before in befores.items() if before.had_quorum}
    first = next(iter(serving.values()), None)
    if first is None or len(serving) <= first.voters // 2:
        reason = "they had none before" if first is None else "too few of them were stopped and started"
        return None, f"the members have their old data; no quorum was checked, because {reason}"
    found = wait_for_quorum(run.fleet, serving, first.cluster_id, first.voters // 2 + 1, needs_user=False)
    if found.failures:
        raise RecoveryError(f"the old cluster does not serve. {describe_failures(found.failures)}")
    verb = "answers" if len(serving) == 1 else "answer"
    return first.cluster_id, f"the members have their old data, and {', '.join(serving)} {verb} with the old cluster id"
