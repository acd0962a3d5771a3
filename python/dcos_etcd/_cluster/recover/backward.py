"""The way back: gives the members their old data. A member that fails is left behind, so that the others run again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import PROGRAM, Command
from dcos_etcd._base.output.options import either, option
from dcos_etcd._cluster.fleet.hosts import describe_failures
from dcos_etcd._cluster.fleet.proof import wait_for_quorum
from dcos_etcd._cluster.fleet.surveys import ask_peer, survey_hosts
from dcos_etcd._cluster.recover import calls, loss
from dcos_etcd._cluster.recover.loss import Loss
from dcos_etcd._cluster.recover.run import exchange_step, stop_steps
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import RecoveryError

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from dcos_etcd._cluster.examine.survey import Survey
    from dcos_etcd._cluster.recover.run import Run
    from dcos_etcd.models import RecoveryReport


_AFTER_UNDO = "/root/etcd-after-undo/"


def go_back(run: Run, failure: str | None) -> RecoveryReport:
    """Undo a recovery. `failure` is the reason, or `None` if the operator has asked for it."""
    fleet = run.fleet
    run.set_outcome("unfinished")
    with fleet.caller.shield():
        answers, failures = fleet.attempt(run.hosts, lambda host: host.call(calls.reverse, failure=failure))
        needs = {host: answer for host, answer in answers.items() if answer is not None}
        for hosts, step in (*stop_steps(needs), (list(needs), exchange_step(needs))):
            failures |= fleet.attempt((host for host in hosts if host not in failures), step)[1]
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
    cluster_id, proof = _prove(run, surveys)
    if cluster_id is not None:
        surveys |= survey_hosts(fleet, run.hosts, None, run.recovery.id)[0]
    warnings = []
    if any(survey.has_new_data for survey in run.planned.values()):
        warnings.append("the revision is back too: restart the clients that have used the recovered cluster")
        warnings += _warn_about_watches(run.planned)
    warnings += _warn_about_empty(surveys)
    if run.recovery.earlier is not None and failure is None:
        earlier = either(option("id", run.recovery.earlier), option("recovery_id", run.recovery.earlier))
        warnings.append(f"the recovery before this one stays; to undo it too, add {earlier}")
    return run.report("undone", surveys, cluster_id=cluster_id, proof=proof, warnings=warnings)


def add_warnings(cause: str, report: RecoveryReport) -> str:
    """Return the text of the error that takes the place of a report. It names the loss, as the report would."""
    lost = Loss(report.lost_revisions, report.replaced).describe()
    is_named = not lost or any(lost in warning for warning in report.warnings)
    return "; ".join((cause, *(() if is_named else [f"the cluster has lost {lost}"]), *report.warnings))


def warn_about_undo(surveys: Mapping[str, Survey]) -> list[str]:
    """Return the warnings for the plan of an undo."""
    befores = [survey.before for survey in surveys.values() if survey.before]
    is_serving = any(survey.status.has_quorum and not survey.has_new_data for survey in surveys.values())
    if not befores or is_serving or any(before.had_quorum for before in befores):
        return _warn_about_watches(surveys)
    warning = "the old cluster had no quorum, so after the undo etcd will probably serve no client"
    return [warning] if any(survey.has_new_data for survey in surveys.values()) else []


def _warn_about_watches(surveys: Mapping[str, Survey]) -> list[str]:
    """Return what a lower revision does to Kubernetes."""
    journals = {host: one.journal for host, one in surveys.items() if one.journal and one.has_new_data}
    nodes = [host for host, journal in journals.items() if find_platform(journal.setup).restarts_kubelet]
    hosts = [host for host, one in journals.items() if host in nodes or (one.staged and one.staged.api_servers)]
    if not hosts:
        return []
    backup, recover = (Command(PROGRAM, verb, _AFTER_UNDO) for verb in ("backup", "recover"))
    restarted = "an undo restarts the kubelet only on the members, and " if nodes else ""
    warning = (
        f"{restarted}every other kubelet and every controller then sees no change until it is restarted, because it "
        "waits for a higher revision. To end this for all at once, raise the revision after the undo. That is a "
        f"recovery, which loses the writes of a few seconds. Run this on {hosts[0]}: {backup} && {recover} --yes"
    )
    return [warning]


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
