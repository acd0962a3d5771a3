"""Chooses the steps for the broken members of a cluster that serves."""

from collections.abc import Sequence
from dataclasses import replace

from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings, Unknown, list_unexamined
from dcos_etcd._cluster.judge.problems import Problem
from dcos_etcd._cluster.judge.verdict import Step, Verdict
from dcos_etcd.models import Member

OTHER_DATABASE = Unknown("its database differs from theirs, although the logs agree")
"""The loss of a member that has either dropped a write, or keeps the writes of a log that no member has any more."""


def list_steps(verdict: Verdict) -> list[Step]:
    """Return the steps that are safe now, the most urgent one first."""
    serving, problems = verdict.serving, verdict.problems
    has_files = any(member.database != "deleted" for member in serving)
    # A minority, or a cluster that began empty, serves too. No member gets its data before all others were seen.
    is_sure = has_files and copies.is_majority(serving, verdict.members) and not copies.may_be_empty(serving[0])
    unknown = list_unexamined(member for member in verdict.members if member not in serving)
    if problems and unknown and not is_sure:
        return [Step("gather", problems[0], unknown=unknown)]
    # Only processes have the keys, so any step that restarts etcd would lose them.
    if not has_files and (deleted := verdict.problem_of(serving[0])):
        return [Step("back-up", deleted, serving[0])]

    wanted = [step for problem in problems if (step := choose_step(verdict, problem))]
    steps = [step for step in wanted if step.action not in ("replace", "gather")]
    first_steps = [first for step in wanted if step.action == "replace" for first in prepare(verdict, step)[:1]]
    steps += [step for step in first_steps if step.action == "replace"]
    # A preparation can remove a member. So it waits for the other steps, which may make it unnecessary.
    if not steps:
        steps = first_steps[:1]
    return steps + [step for step in wanted if step.action == "gather" and step not in steps]


def choose_step(verdict: Verdict, problem: Problem) -> Step | None:
    """Return the step for one member, whatever the other broken members need."""
    member = problem.member
    if member is None or verdict.cluster is None:
        return None
    if problem.id == "member-is-learner":
        return Step("promote", problem, member)
    # A member that was added, and whose machine does not exist, has no data. It only raises the quorum.
    has_no_machine = member.answer == "times-out" or member.is_gone
    if problem.id == "member-unstarted" and not member.name and has_no_machine:
        return Step("remove", problem, member)
    if member.is_gone:
        return Step("replace", problem, member) if member.find_in(verdict.cluster) else None
    if not member.is_examined:
        return Step("gather", problem, unknown=(member,))
    return _choose_for_examined(verdict, problem, member)


def _choose_for_examined(verdict: Verdict, problem: Problem, member: Evidence) -> Step:
    replacement = plan_replacement(problem, member, verdict.serving)
    comparison = Step("gather", problem, unknown=tuple(verdict.serving))
    are_logs_unread = all(isinstance(other.log, Unknown) for other in verdict.serving if other is not member)
    can_learn_more = are_logs_unread and not verdict.assumed
    if problem.needs_data:
        # `replace-member` compares the logs itself. But if it would refuse, the other timeline may be the right one.
        is_contested = isinstance(replacement.loss, Gap) or problem.id == "own-cluster"
        return comparison if is_contested and can_learn_more else replacement
    if problem.id == "address-changed":
        return Step("update", problem, member, starts=not member.is_running and replacement.loss is None)
    if not member.is_running:
        # A start can lose the same writes as a replacement, because the leader overwrites the log.
        may_lose_writes = replacement.loss is not None
        return comparison if may_lose_writes and can_learn_more else replace(replacement, action="start")
    # Nobody has tried the connections of an assumed member, so they are the first suspect, and not its data.
    if problem.id == "partition" or member in verdict.assumed:
        return Step("reconnect", problem, member)
    return Step("wait" if member.process == "starting" else "investigate", problem, member)


def plan_replacement(problem: Problem, member: Evidence, serving: Sequence[Evidence]) -> Step:
    """Return the step that gives a member the data of the others, with the writes that this drops."""
    return Step("replace", problem, member, loss=_find_loss(member, serving))


def _find_loss(member: Evidence, serving: Sequence[Evidence]) -> Gap | Unknown | None:
    is_live = member.answer in ("serves", "follows")
    # A follower has only what its leader has sent, even if its log was read later and is longer.
    is_follower = is_live and any(copies.are_together(member, other) for other in serving)
    loss = None if is_follower else copies.find_missed(member, serving) or copies.find_gap_in(member, serving)
    if isinstance(loss, Unknown) and copies.is_apart(member, serving):
        return Gap(f"{member.name} is in a cluster without the others, and {loss.reason}", is_fork=True)
    if loss is None and (differing := [other for other in serving if copies.find_hidden_fork(member, other)]):
        return copies.find_surplus(member, differing[0]) or OTHER_DATABASE
    return loss


def prepare(verdict: Verdict, replacement: Step) -> list[Step]:
    """Return the steps without which the new member could not join, and then the replacement itself.

    Without them, a replacement would stop halfway: the old member is removed, and etcd refuses the new one.
    """
    member, cluster = replacement.member, verdict.cluster
    if member is None or cluster is None:
        return []
    others = [other for other in verdict.serving if other is not member]
    steps = _check_version(member, others)
    broken = _list_broken(verdict, cluster, member)

    is_needed_for_quorum = 2 * len(others) <= len(cluster.voters)
    if is_needed_for_quorum:
        # The cluster would stop with this member. So other broken ones come first, or it leaves while it still votes.
        can_leave = member.answer == "serves" and bool(others) and not broken
        return [*steps, replace(replacement, action="remove"), replacement] if can_leave else []

    for problem, listed in broken:
        # etcd allows only one learner, and a member with other keys could become the leader that sends the data.
        is_in_the_way = listed.is_learner or problem.id == "key-space-mismatch" or all(map(is_strict, others))
        if is_in_the_way:
            first = choose_step(verdict, problem)
            can_be_kept = first is not None and first.action != "replace"
            steps.append(first if first and can_be_kept else Step("remove", problem, problem.member))
    return [*steps, replacement]


def _check_version(member: Evidence, others: Sequence[Evidence]) -> list[Step]:
    """An etcd of an older minor version than its cluster ends at its start."""
    versions = [other.version[:2] for other in others if isinstance(other.version, tuple)]
    if not (isinstance(member.version, tuple) and versions and member.version[:2] < min(versions)):
        return []
    found = f"{member.name} has etcd {_join(member.version)}, and the cluster needs {_join(min(versions))}"
    return [Step("upgrade", Problem("etcd-too-old", member, found), member)]


def _list_broken(verdict: Verdict, cluster: Ids, replaced: Evidence) -> list[tuple[Problem, Member]]:
    """Return the other listed members that don't serve."""
    own_entries = (replaced.find_in(cluster), replaced.find_at(cluster))
    broken = []
    for problem in verdict.problems:
        other = problem.member
        if other is None or other is replaced or other in verdict.serving:
            continue
        listed = other.find_in(cluster) or other.find_at(cluster)
        if listed is None or listed in own_entries:
            continue
        # `replace-member` itself removes a learner that has never started.
        is_removed_anyway = listed.is_learner and listed.id in cluster.unstarted and not verdict.assumed
        if not is_removed_anyway:
            broken.append((problem, listed))
    return broken


def is_strict(member: Evidence) -> bool:
    """Return whether this member may refuse to add one while another voter is down."""
    if isinstance(member.settings, Settings) and not member.settings.is_strict:
        return False
    if isinstance(member.version, Unknown):
        return True
    is_lenient = (3, 5, 30) <= member.version < (3, 6) or member.version >= (3, 6, 11)
    return not is_lenient


def _join(version: Sequence[int]) -> str:
    return ".".join(map(str, version))
