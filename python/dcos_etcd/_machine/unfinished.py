"""Reports an unfinished recovery or replacement on this machine. Other repairs would do harm before it has ended."""

from dataclasses import replace

from dcos_etcd._base.output.commands import PROGRAM, Command, Need, hosts_flag
from dcos_etcd._machine import replacement
from dcos_etcd._machine.hosting import locate
from dcos_etcd._machine.journal import PATH, Journal, read_journal
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.advice import (
    condition,
    join,
    with_plan,
)
from dcos_etcd.models.problem import Problem

WAIT_FOR_REPLACEMENT = "If 'dcos-etcdctl replace-member' still runs, wait for it."


def add_recovery_finding(diagnosis: Diagnosis) -> Diagnosis:
    """Put a finding about an unfinished recovery or replacement first, and withhold the advice of critical findings."""
    return _add_recovery(_add_replacement(diagnosis))


def find_unfinished(diagnosis: Diagnosis) -> Finding | None:
    return next((one for one in add_recovery_finding(diagnosis).findings if one.id.endswith("-unfinished")), None)


def _add_replacement(diagnosis: Diagnosis) -> Diagnosis:
    try:
        journal = replacement.read_replacement()
    except OSError:
        return diagnosis
    # Without a leader, a replacement can't go on. A learner starts no election, so it keeps the name of a lost one.
    voters = [one for one in diagnosis.endpoints if one.leader is not None and not one.is_learner]
    cluster_ids = {one.cluster_id for one in voters or diagnosis.endpoints if one.leader not in (None, "0")}
    if journal is None or journal.is_finished or journal.cluster_id not in cluster_ids:
        return diagnosis
    finding = Finding(
        id="replacement-unfinished",
        severity="critical",
        message=f"the replacement of {journal.name} is unfinished",
        evidence=f"{locate(replacement.PATH)}: it is in the state {journal.state}",
        steps=join(
            WAIT_FOR_REPLACEMENT,
            "Otherwise repeat it, and confirm its plan:",
            with_plan(Command(PROGRAM, "replace-member", journal.name, "--host", journal.host, Need.MEMBERS)),
        ),
    )
    return put_first(finding, diagnosis)


def put_first(finding: Finding, diagnosis: Diagnosis) -> Diagnosis:
    later = f"First end the {finding.id.partition('-')[0]}, and run this diagnosis again."
    healthy = diagnosis.healthy and finding.severity != "critical"
    others = (
        replace(one, steps=join(later), host=None) if one.severity == "critical" else one for one in diagnosis.findings
    )
    return replace(diagnosis, findings=(finding, *others), healthy=healthy)


def _add_recovery(diagnosis: Diagnosis) -> Diagnosis:
    try:
        journal = read_journal()
    except (OSError, RecoveryError) as error:
        if diagnosis.healthy:
            return diagnosis
        findings = sorted((_unknown(error), *diagnosis.findings), key=lambda one: one.severity != "critical")
        return replace(diagnosis, findings=tuple(findings))
    if journal is None or journal.is_finished or _is_other_cluster(diagnosis, journal):
        return diagnosis
    # While the data is only staged, the old cluster may serve as always.
    healthy = diagnosis.healthy and journal.state in ("staging", "staged")
    resume = join(
        "Finish what was begun:", with_plan(_command("--resume", journal)), condition("Or go back to the old data")
    )
    if healthy and journal.recovery.is_old:
        resume = join("Its data is outdated, so remove it:")
    finding = Finding(
        id="recovery-unfinished",
        severity="warning" if healthy else "critical",
        message=f"the recovery {journal.recovery.shown_id} is unfinished",
        evidence=f"{locate(PATH)}: {journal.setup.name} is in the state {journal.state}; the data is from "
        f"{journal.recovery.source}, and was chosen on {journal.recovery.planned_at:%Y-%m-%d}",
        steps=join(
            "Do not start, restore or replace a member by hand: some may have the old data, and others the new. If "
            "'dcos-etcdctl recover' still runs, wait for it. Each command below changes nothing until you confirm "
            "its plan.",
            resume,
            with_plan(_command("--undo", journal)),
            condition("Only if you have restored all members by hand since then"),
            f"Delete {locate(PATH)} on each.",
        ),
    )
    return put_first(finding, diagnosis)


def recovery_warnings() -> tuple[Problem, ...]:
    """Return the warning for a restore on a member with an unfinished recovery."""
    try:
        journal = read_journal()
    except OSError, RecoveryError:
        return ()
    if journal is None or journal.is_finished:
        return ()
    warning = (
        f"the recovery {journal.recovery.shown_id} is unfinished on this machine, and can't be resumed or undone "
        f"after a restore to {journal.setup.data_dir}; {advise_ending(journal)}"
    )
    return (make_problem("recovery-unfinished", warning, journal.recovery.shown_id),)


def advise_ending(journal: Journal) -> str:
    return f'first end it with "{_command("--resume", journal)} --yes", or with --undo instead of --resume'


def _command(action: str, journal: Journal) -> Command:
    hosts = hosts_flag(member.host for member in journal.recovery.members)
    return Command(PROGRAM, "recover", action, *hosts, "--id", journal.recovery.shown_id, Need.MEMBERS)


def _is_other_cluster(diagnosis: Diagnosis, journal: Journal) -> bool:
    listed = {url for member in diagnosis.members for url in member.peer_urls}
    return bool(listed) and listed.isdisjoint(url for member in journal.recovery.members for url in member.peer_urls)


def _unknown(error: OSError | RecoveryError) -> Finding:
    is_damaged = isinstance(error, RecoveryError)
    return Finding(
        id="recovery-unknown",
        severity="warning",
        message="it is unknown whether a recovery is unfinished on this machine",
        evidence=f"{locate(PATH)}: {error.strerror}" if isinstance(error, OSError) else str(error),
        steps=join(
            f"Before you repair anything, run this diagnosis {'on another member' if is_damaged else 'as root'}."
        ),
    )
