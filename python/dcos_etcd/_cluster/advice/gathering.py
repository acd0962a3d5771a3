"""Words the step that gets missing evidence, and the conditions of the steps for an operator who cannot get it."""

import os
from collections.abc import Callable

from dcos_etcd._base.output.commands import DIAGNOSE, PROGRAM, Command, Need, is_plain
from dcos_etcd._cluster.advice.situation import AGAIN, Situation, label
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Evidence, Log, Unknown
from dcos_etcd._machine.system import is_local
from dcos_etcd.models.advice import (
    Advice,
    condition,
    in_shell,
    join,
)
lazy from dcos_etcd._cluster.judge.verdict import Case, Step, Verdict

NEVER_START = (
    "Never start a member whose data directory is empty or missing: such members can form a new, empty cluster with "
    "the old id, which then replaces the remaining data. If such members run, stop them first."
)
_NEVER_CHANGE = (
    "Do not run 'member remove' or 'member add' now: the command times out, but etcd executes it later and removes a "
    "healthy member permanently."
)
WITHOUT_SSH = condition("Without SSH")


def advise_gathering(situation: Situation, step: Step, word_steps: Callable[[Verdict], Advice]) -> Advice:
    """`word_steps` returns the advice for the steps of a case."""
    wording, who = situation.wording, label(step.unknown)
    if situation.verdict.assumed:
        return join(f"Do not start or remove {who}, whose data may be the only copy.", wording.examine(who))
    if hidden := [member for member in step.unknown if member.is_hidden]:
        return _advise_hidden(situation, hidden)
    if not situation.is_local:
        return _explain_failures(situation, step)
    if situation.here in step.unknown:
        return _advise_unreadable()
    steps = join(_describe_timeouts(step))
    if command := _find_comparison(situation):
        steps += join(
            "The safe step depends on the data of the other members. This compares it over SSH, and changes nothing:",
            in_shell(command),
        )
        if situation.platform.ssh == "usual" and situation.controls:
            return steps
        steps += (WITHOUT_SSH,)
    # The diagnosis of a member that answers would only refer back to this one.
    elif situation.controls and any(case.assumption != "as-shown" for case in step.cases):
        steps += join(f"The safe step depends on the data of {who}.", wording.examine(who))
    cases = [_advise_case(situation, case, word_steps) for case in step.cases]
    return join(steps, cases or _advise_looking(situation, step))


def _advise_unreadable() -> Advice:
    if os.geteuid() == 0:
        return join("Make its data directory readable: check the disk and the mount.", AGAIN)
    return join("Run this diagnosis as root:", in_shell(Command(PROGRAM, "diagnostic", Need.MEMBERS)))


def _advise_hidden(situation: Situation, hidden: list[Evidence]) -> Advice:
    """Return the advice for data that no examination can see. It is neither called lost nor replaced."""
    wording = situation.wording
    caution = f"The data of {label(hidden)} can't be seen from here, so do not move, replace or restore it."
    starts = (situation.controls_of(member).start for member in hidden if not member.may_vote)
    if commands := [wording.control(start) for start in dict.fromkeys(starts) if start]:
        return join(caution, wording.hidden_data, "Unless you know that the data is lost, start etcd:", commands, AGAIN)
    log = situation.controls_of(hidden[0]).log
    return join(caution, wording.hidden_data, f"Read the log of etcd{f' ({log})' if log else ''}.", AGAIN)


def _advise_looking(situation: Situation, step: Step) -> Advice:
    wording, failed = situation.wording, set(situation.here.unreached if situation.here else ())
    if unreached := [member for member in step.unknown if member.is_running and not member.endpoint]:
        # Another endpoint would not help, because the certificates of this machine are used there too.
        if rejecting := [member for member in unreached if failed.intersection(member.peer_urls)]:
            return join(
                f"etcd runs on {label(rejecting)}, but connections from this machine fail. First check that all "
                "members have certificates of the same CA, and trust it.",
                AGAIN,
            )
        return join(f"etcd runs on {label(unreached)}, but was not reached as a client.", wording.reach())
    return join(wording.examine(label(step.unknown)))


def _find_comparison(situation: Situation) -> Command | None:
    """Return the diagnosis of all members, unless it could not reach them."""
    if situation.platform.ssh == "none":
        return None
    if situation.controls:
        return situation.diagnose_all()
    members = situation.verdict.members
    hosts = sorted({member.host for member in members})
    has_own_machines = len(hosts) == len(members) and all(is_plain(host) and not is_local(host) for host in hosts)
    if not has_own_machines:
        return None
    return Command(PROGRAM, "diagnostic", "--all-members", "--hosts", ",".join(hosts), Need.MEMBERS)


def _describe_timeouts(step: Step) -> str:
    silent = [member for member in step.unknown if member.answer == "times-out"]
    if who := label(member for member in silent if _is_unresolved(member)):
        return f"The name of {who} can't be resolved. Check the network's DNS, and /etc/hosts. "
    who = label(silent)
    return who and (
        f"No packet comes back from {who}: the network is partitioned, or the machine is off. Switch it on, or check "
        "the network. "
    )


def _is_unresolved(member: Evidence) -> bool:
    reason = member.database.reason if isinstance(member.database, Unknown) else ""
    return "failed to lookup address" in reason or "Could not resolve hostname" in reason


def _explain_failures(situation: Situation, step: Step) -> Advice:
    """Return the advice for machines that the diagnosis of all members could not examine."""
    keeps_address = situation.platform.keeps_address
    text = _describe_timeouts(step) if keeps_address else ""
    if text:
        text += "If machines have new addresses, name all of them with --hosts. "
    for member in step.unknown:
        if member.answer != "times-out" or not keeps_address:
            reason = member.database.reason if isinstance(member.database, Unknown) else "its keys could not be read"
            text += f"{label([member])} could not be examined: {reason}. "
            # A machine that refuses a login is there, so nobody should give it up.
            if member.refuses_login:
                return join(text, _advise_workstation(situation))
    gone = [member for member in situation.verdict.members if member.is_gone]
    command = situation.diagnose_all(without=(*gone, *step.unknown))
    return join(
        text,
        "Remove this cause.",
        AGAIN,
        condition(f"Only if {label(step.unknown)} can't come back soon"),
        "Go on without:",
        in_shell(command),
    )


def _advise_workstation(situation: Situation) -> Advice:
    hosts = ",".join(sorted(member.host for member in situation.verdict.members if not member.is_gone))
    command = Command(PROGRAM, "diagnostic", "--all-members", "--hosts", hosts, Need.MEMBERS)
    steps = join("Let this user log in to all members as root or with sudo, or name another user in --hosts.", AGAIN)
    if situation.here is not None:
        steps = join(
            "The members need no SSH access to each other. Run this on your workstation, or any machine from which you "
            "can log in to all of them as root or with sudo:",
            in_shell(command),
        )
    return join(
        steps,
        WITHOUT_SSH,
        "Run the diagnosis with --endpoints and the client URLs of the members. It then prints manual steps.",
    )


def _advise_case(situation: Situation, case: Case, word_steps: Callable[[Verdict], Advice]) -> Advice:
    verdict = case.verdict
    if not verdict.serving and verdict.steps[0].action == "start" and case.assumption != "new":
        return _advise_starts(situation, verdict)
    return join(_word_condition(situation, case), word_steps(verdict))


def _advise_starts(situation: Situation, verdict: Verdict) -> Advice:
    """Word the starts of a majority as one step. Each member has its own condition: that it still has its data."""
    members = [step.member for step in verdict.steps if step.member and step.member.peer_urls]
    if not members:  # no endpoint has answered
        start = "Start etcd on all members that have their data. It answers only when most members run."
        return join(condition("If they are right"), start, NEVER_START)
    names = ", ".join(f"{member.name} at {' '.join(member.peer_urls)}" for member in members)
    where = f"on each of these members that has its data, in this order: {names}"
    return join(
        NEVER_START,
        situation.wording.start(situation.controls_of(None), where),
        "The cluster serves again as soon as most members run with their data. If they were set back to an older copy, "
        "the last writes are lost.",
        _NEVER_CHANGE if any(member.answers_clients for member in verdict.members) else None,
    )


def _word_condition(situation: Situation, case: Case) -> Advice:
    """Return what the operator must check before the steps of a case. A step that replaces data always has this."""
    step = case.verdict.steps[-1]
    if step.action == "restore":
        return join(_advise_search(situation), condition("Only if no member has the data of the cluster"))
    if case.assumption == "as-shown":
        return _word_comparison(case.verdict, step)
    if case.assumption == "lost" and step.action in ("recover", "salvage") and step.member:
        log = step.member.log
        end = f", whose log ends at term {log.end[0]}, index {log.end[1]}" if isinstance(log, Log) else ""
        lost = "Only if most members have lost their data for good"
        return join(condition(f"{lost}, and none has newer data than {step.member.name}{end}"))
    return join(condition(_word_assumption(situation, case)))


def _advise_search(situation: Situation) -> Advice:
    """Return how the data of other members is found, before a backup replaces it."""
    if any(member.peer_urls for member in situation.verdict.members):
        return join(situation.wording.examine("any member that still has data"))
    return join(
        condition("If too few members start"), "Run this on one of them. It changes nothing:", in_shell(DIAGNOSE)
    )


def _word_comparison(verdict: Verdict, step: Step) -> Advice:
    """Return the condition of a step that rests only on the answers of the members."""
    if step.member is None or step.action not in ("replace", "recover", "salvage"):
        return ()
    found = f"The members differ: {step.problem.evidence}. " if step.problem.id == "cluster-split" else ""
    if step.problem.id == "key-space-mismatch" and step.action == "replace":
        found = f"Most members agree, so {step.member.name} ({step.member.endpoint}) is wrong. "
    sources = verdict.serving if step.action == "replace" else [step.member]
    return join(
        found,
        "'dcos-etcdctl diff A B' compares the keys of two client URLs or data directories.",
        condition(f"Only if the keys of {label(sources)} are the correct ones"),
    )


def _word_assumption(situation: Situation, case: Case) -> str:
    who = label(case.members)
    conditions = {
        "intact": f"If the data of {who} is intact",
        "new": f"If {who} is set up, and has never run",
        "lost": f"Only if the data of {who} is corrupt or permanently lost",
        "mistake": f"Only if {who} is listed by mistake",
        "wal-lost": "A member also applies no write if its WAL was removed or has lost its end. Only if that is so",
    }
    cluster = case.verdict.cluster
    if cluster and cluster.unstarted and case.verdict.serving[0].has_restored_revisions:
        conditions["intact"] = f"The cluster was restored. If {who} has the restored data"
        conditions["lost"] = f"Only if the restore has skipped {who}, or its data is lost"
    # Even corrupt data is worth more than a cluster that began empty.
    if any(map(copies.may_be_empty, situation.verdict.members)):
        conditions["intact"] = f"If {who} has any data, the others may have started without theirs"
        conditions["lost"] = f"Only if {who} has no data at all"
    return conditions[case.assumption]
