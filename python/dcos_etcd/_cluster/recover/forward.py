"""The way forward: stages the new data, puts it in place, and proves the result.

A failure is undone without a question only while no client can have used the new cluster. Later the operator chooses.
"""

from collections.abc import Mapping
from functools import partial
from typing import NoReturn

from dcos_etcd._cluster.examine.survey import LATE_WRITES, Survey
from dcos_etcd._cluster.fleet.hosts import Host, TakenOverError, announce, describe_failures
from dcos_etcd._cluster.fleet.membership import host_of
from dcos_etcd._cluster.fleet.proof import Proof, prove_hash, wait_for_quorum
from dcos_etcd._cluster.fleet.surveys import survey_hosts
from dcos_etcd._cluster.recover import calls, learners, loss
from dcos_etcd._cluster.recover.backward import abandon, add_warnings, discard, go_back
from dcos_etcd._cluster.recover.risks import warn_about_v2_keys
from dcos_etcd._cluster.recover.run import Run, exchange_step, stop_steps
from dcos_etcd._machine.journal import Recovery, Staged
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import HashKv, RecoveryReport
from dcos_etcd.models._problems import make_problem, make_problems
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._cluster.recover.planning import Draft

_PATIENCE = 5.0
"""Seconds after which the members that serve get their dependents back, although another one is late."""


def stage(run: Run, draft: Draft) -> Staged:
    """Send the data to all members, which restore it next to their old data meanwhile. A failure removes it."""
    size, revision = draft.data.measure(), draft.data.export.cut_revision

    def send(host: Host) -> Staged:
        setup = run.planned[host.name].setup
        restore = partial(host.call, calls.stage, revision=revision, changes=draft.request.changes)
        is_survivor = setup.name == run.recovery.survivor
        if host.call(calls.open, recovery=run.recovery, setup=setup, size=size, reuses_export=is_survivor):
            host.report("staging")
            return restore()
        with host.sending(draft.data.file, "staging"):
            return restore()

    try:
        run.set_outcome("unfinished")
        staged = compare_staged(run.fleet.run(run.hosts, send))
        run.fleet.caller.check()
    except TakenOverError:
        raise
    except Exception as error:
        discard(run, str(error) or "it was interrupted")
        raise
    return staged


def compare_staged(staged: Mapping[str, Staged]) -> Staged:
    """Return the staged data of the first member, if all have the same."""
    if len({(one.cluster_id, one.sha256, one.hash) for one in staged.values()}) > 1:
        listed = "; ".join(f"{host}: cluster {one.cluster_id}, database {one.sha256}" for host, one in staged.items())
        raise RecoveryError(
            f"the new data differs between the members ({listed}). Install one version of dcos-etcdctl on all of them, "
            "and check their disks and memory"
        )
    return next(iter(staged.values()))


def go_forward(run: Run, staged: Staged, *, may_undo: bool) -> RecoveryReport:
    """Finish a recovery that is staged on all members. `may_undo` is false if an earlier run may have started it."""
    fleet, quorum = run.fleet, run.recovery.quorum
    run.set_outcome("unfinished")
    with fleet.caller.shield():
        answers, failures = fleet.attempt(run.hosts, lambda host: host.call(calls.begin, absent=run.absent))
        failures = failures or _find_late_writes(run)
        if failures:
            if may_undo:
                discard(run, describe_failures(failures))
            raise RecoveryError(describe_failures(failures))
        _stop(run, answers, may_undo=may_undo)
        exchanged, failures = fleet.attempt(run.hosts, exchange_step(answers))
        if failures and not may_undo:
            raise RecoveryError(describe_failures(failures))
        # Somebody may have started the members that were exchanged.
        if failures and _has_never_led(run):
            _fail_back(run, describe_failures(failures))
        failures |= run.start(exchanged)
    started = [host for host in run.hosts if host not in failures]
    found = wait_for_quorum(fleet, started, staged.cluster_id, quorum, patience=_PATIENCE)
    # Only now is the old cluster given up, and the journals are still unfinished, so that a kill repeats this.
    unretired = learners.retire(run) if found.ready else {}
    if found.late:
        _confirm(run, found.ready, staged)
        found = wait_for_quorum(fleet, started, staged.cluster_id, quorum)
    elif may_undo and not found.ready and not found.may_have_led:
        with fleet.caller.shield():
            if _has_never_led(run):
                _fail_back(run, f"the new cluster did not start. {describe_failures(failures | found.failures)}")
            run.start(started)
    proof = _confirm(run, found.ready, staged)
    failures |= found.failures | proof.failures
    if failures or proof.key_space is None:
        proven = ", ".join(host for host in found.ready if host not in failures)
        raise RecoveryError(describe_failures(failures) + (proven and f". The new cluster is serving on {proven}"))
    run.set_outcome("unfinished", "the recovery is complete")
    return _report(run, staged.cluster_id, proof.key_space, unretired)


def warn_about_left_out(
    recovery: Recovery, surveys: Mapping[str, Survey], unretired: Mapping[str, str] | None = None
) -> list[Problem]:
    """Name the old members that the new cluster lacks. `unretired` has the learners that could not be stopped."""
    voters = [name for name in recovery.left_out if name not in {learner.name for learner in recovery.learners}]
    warning = (
        f"the new cluster is without {', '.join(voters)}. etcd must never start there with its old data: it "
        "would serve outdated keys, or form a second cluster. Keep it off until its data is moved away"
    )
    hosts = {member.name or member.id: host_of(member) for survey in surveys.values() for member in survey.members}
    lost = [hosts.get(name) or name for name in voters]
    for step in {find_platform(survey.setup).wording.forget_machine(*lost) for survey in surveys.values()} - {""}:
        warning += f". {step}"
    messages = [*([warning] if voters else []), *learners.describe(recovery, unretired or {})]
    return make_problems("member-left-out", messages)


def _stop(run: Run, answers: Mapping[str, calls.StopNeeds], *, may_undo: bool) -> None:
    """Stop the members that have old data, and compare them with the plan."""
    try:
        for hosts, step in stop_steps(answers):
            run.fleet.run(hosts, step)
        if failures := _find_late_writes(run):
            raise RecoveryError(describe_failures(failures))  # noqa: TRY301
    except RecoveryError as error:
        if may_undo and not isinstance(error, TakenOverError):
            _fail_back(run, str(error))
        raise


def _find_late_writes(run: Run) -> dict[str, str]:
    """Return the members with writes that the plan has neither kept nor given up."""
    recovery, planned = run.recovery, run.planned
    if run.gives_up_writes or any(survey.has_data_of(recovery) and survey.has_led for survey in planned.values()):
        return {}

    def check(host: Host) -> None:
        # Data that can't be read is no reason to stop: the staged copy may be all that is left of a survivor.
        if (log := host.call(calls.log)) is None:
            return
        if planned[host.name].setup.name == recovery.survivor and recovery.lacks_write_of_survivor(log):
            raise RecoveryError(LATE_WRITES)
        if loss.has_unseen_writes(log, planned.values()):
            raise RecoveryError(
                "etcd has got writes since the plan was made, and they would be lost; check the cluster with "
                "'dcos-etcdctl diagnostic', and make a new plan if it still needs one"
            )

    return run.fleet.attempt((host for host, survey in planned.items() if not survey.has_data_of(recovery)), check)[1]


def _confirm(run: Run, hosts: list[str], staged: Staged) -> Proof:
    """Prove the data of members that serve, and finish those with the right data."""
    proof = prove_hash(run.fleet, hosts, run.recovery.new_revision, staged.hash)
    proven = [host for host in hosts if host not in proof.failures]
    with run.fleet.caller.shield():
        _, failures = run.fleet.attempt(proven, lambda host: host.call(calls.finish))
    return Proof(proof.key_space, proof.failures | failures)


def _has_never_led(run: Run) -> bool:
    """Stop the members, and return whether no write can have reached the new cluster. Each quorum must be asked."""
    has_led, _ = run.fleet.attempt(run.hosts, announce("stopping", calls.halt))
    return len(has_led) > len(run.recovery.members) - run.recovery.quorum and not any(has_led.values())


def _fail_back(run: Run, cause: str) -> NoReturn:
    """Undo the recovery, and raise the error that has caused this."""
    try:
        if run.recovery.undoes:
            abandon(run, cause)
        else:
            cause = add_warnings(cause, go_back(run, cause))
    except TakenOverError:
        raise
    except RecoveryError as error:
        raise RecoveryError(f"{cause}. During the undo: {error}") from None
    raise RecoveryError(cause)


def _report(run: Run, cluster_id: str, key_space: HashKv, unretired: Mapping[str, str]) -> RecoveryReport:
    recovery = run.recovery
    problems = warn_about_left_out(recovery, run.planned, unretired)
    problems += make_problems("v2-keys", warn_about_v2_keys(run.planned))
    who = "every member that was not skipped" if run.absent else "every member"
    proof = f"{who} answers with the new cluster id and the hash of the chosen data"
    if key_space.revision != recovery.new_revision:
        proof = f"{who} answers with the new cluster id, and with one hash at revision {key_space.revision}"
        message = (
            "the hash of the chosen data was compared only before the start: clients have written since, and etcd "
            f"returns no hash for the compacted revision {recovery.new_revision}"
        )
        problems.append(make_problem("hash-unchecked", message))
    surveys, failures = survey_hosts(run.fleet, run.hosts, None, recovery.id)
    if failures:
        problems.append(make_problem("member-error", f"after the last step, {describe_failures(failures)}"))
    return run.report(
        "recovered", surveys, cluster_id=cluster_id, key_hash=key_space.hash, proof=proof, problems=problems
    )
