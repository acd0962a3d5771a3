"""Turns the evidence about all members into the next steps.

1. No step overwrites or drops a committed write that only one copy has, unless `Step.loss` names it.
2. No member is started on data that is missing or corrupt, and a majority that etcd would accept is started.
3. If a step depends on a part that is unknown, the step is to get this part.
4. Data is replaced only with proof: a failed check of the files, a known error of storage or raft, a fork, or a machine
   that the operator has given up. Without proof the cause is unknown, and the step is to `investigate`.

So the steps for the evidence of one machine are safe, whatever the other machines hold. For an operator who can't get
the unknown part, the same rules are applied to each value that it can have. Nothing else chooses a repair.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain

from dcos_etcd._cluster.judge import assumptions, copies, with_quorum, without_quorum
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings, Unknown, list_unexamined
from dcos_etcd._cluster.judge.problems import Problem, find_problem
from dcos_etcd._cluster.judge.verdict import Action, Case, Step, Verdict
from dcos_etcd.models import Finding

_MOVE_DATA = ("replace", "back-up", "recover", "salvage", "restore", "choose")
"""The actions that give members other data than they have."""


def judge(members: Sequence[Evidence], *, replacing: Evidence | None = None) -> Verdict:
    """Judge a cluster. `members` has each machine that one of them lists.

    With `replacing`, the operator has chosen to replace this member. The steps then end with that, if it is possible.
    They have no repair in place, because `replace-member` checks the machine itself.
    """
    if replacing is not None:
        serving = copies.choose_serving([member for member in members if member is not replacing])
        verdict = _assess(members, serving)
        replacement = with_quorum.plan_replacement(Problem("replacement", replacing, ""), replacing, serving)
        return replace(verdict, steps=with_quorum.prepare(verdict, replacement))
    verdict = _decide(members)
    return replace(verdict, steps=[_complete(verdict, step) for step in verdict.steps])


def can_replace(members: Sequence[Evidence], member: Evidence) -> bool:
    """Return whether a replacement needs no step for another member first, and no choice between two timelines."""
    serving = _decide(members).serving
    if not serving or copies.find_logless(serving):
        return False
    steps = judge(members, replacing=member).steps
    is_contested = any(copies.needs_consent(step.loss) for step in steps)
    return bool(steps) and all(step.member is member for step in steps) and not is_contested


def _assess(members: Sequence[Evidence], serving: Sequence[Evidence], assumed: Sequence[Evidence] = ()) -> Verdict:
    problems = [found for member in members if (found := find_problem(member, members, serving))]
    problems.sort(key=lambda found: found.member is not None and found.member.is_gone)
    survivor = copies.choose_survivor(copies.list_candidates(members, serving))
    return Verdict(members=members, serving=serving, survivor=survivor, problems=problems, assumed=assumed)


def _decide(members: Sequence[Evidence], assumed: Sequence[Evidence] = ()) -> Verdict:
    verdict = _assess(members, copies.choose_serving(members), assumed)
    if not members:
        return verdict
    steps = _clear_doubts(verdict)
    if not steps and not verdict.serving:
        steps = without_quorum.list_steps(verdict)
    elif not steps and not (steps := with_quorum.list_steps(verdict)) and _has_false_quorum(verdict):
        verdict = _assess(members, [], assumed)
        steps = without_quorum.list_steps(verdict)
    steps = _avoid_lost_log(verdict, steps)
    steps = list(_repair(verdict, steps)) or steps or _compare_stuck(verdict)
    return replace(
        verdict, steps=steps if assumed else _relocate(verdict, steps) or _hold_back(verdict, steps) or steps
    )


def _avoid_lost_log(verdict: Verdict, steps: list[Step]) -> list[Step]:
    """A new member would get only the keys that the log leads to. So all members get the database of one instead."""
    replacement = next((step for step in steps if step.action == "replace"), None)
    logless = copies.find_logless(verdict.serving)
    if replacement is None or logless is None:
        return steps
    source = verdict.survivor if verdict.survivor in verdict.serving else logless
    loss = replacement.loss if isinstance(replacement.loss, Gap) else None
    # A proof can also fail because of the new machine.
    return [Step("salvage", replacement.problem, source, loss=loss, fallback=None if logless.lost_log else replacement)]


def _hold_back(verdict: Verdict, steps: Sequence[Step]) -> list[Step]:
    """No data is given up while an examination has left open what a copy has, or to which cluster it belongs."""
    unclear = [member for member in verdict.members if member.is_examined and _is_unclear(member)]
    moves = [step for step in steps if step.action in _MOVE_DATA]
    return [Step("investigate", moves[0].problem, unclear[0])] if unclear and moves else []


def _is_unclear(member: Evidence) -> bool:
    """Return whether a fact is unknown although no corruption or deletion of the files explains that."""
    facts: list[object] = [member.settings, member.answer]
    if member.database != "none" and not member.is_damaged:
        facts += [member.ids, member.revision]
    if member.database in ("whole", "damaged"):
        facts.append(member.log)
    return any(isinstance(fact, Unknown) for fact in facts)


def _clear_doubts(verdict: Verdict) -> list[Step]:
    """Return the step without which it is unknown who serves, or who is who."""
    # A member that denies access looks like one without a quorum, but may be healthy.
    if denying := next((member for member in verdict.members if member.answer == "denies"), None):
        return [Step("log-in", Problem("access-denied", denying, ""), denying)]
    for problem in verdict.problems:
        member = problem.member
        # A clone votes and acknowledges in the name of the original. Only a listed machine gets other data afterwards.
        if member and problem.id == "member-cloned" and (member.may_vote or not member.has_foreign_data):
            return [Step("stop", problem, member)]
        if member and problem.id == "data-of-other-member":
            # If no other machine has this id, disks or settings were swapped, and this may be the only copy.
            unknown = list_unexamined(verdict.members)
            return [Step("gather", problem, unknown=unknown) if unknown else Step("investigate", problem, member)]
    if verdict.assumed and _is_split_open(verdict):
        return [Step("choose", without_quorum.describe_cluster(verdict))]
    return []


def _relocate(verdict: Verdict, later: Sequence[Step]) -> list[Step]:
    """Data that a search has found comes before each step that takes it for lost."""
    steps = [Step("relocate", found, found.member) for found in verdict.problems if found.id == "data-dir-elsewhere"]
    if certain := [step for step in steps if step.member and step.member.elsewhere[0].is_in_place]:
        return certain
    if later and later[0].action in (*_MOVE_DATA, "remove", "gather"):
        return [replace(step, fallback=later[0]) for step in steps[:1]]
    return []


def _is_split_open(verdict: Verdict) -> bool:
    """Return whether several clusters serve, and only their logs could show which one has the correct keys."""
    groups = copies.find_groups(verdict.members)
    ids = [(member.ids.cluster, member.ids.member) for member in chain(*groups) if isinstance(member.ids, Ids)]
    # The removal of a copy by its id would remove the original too.
    has_twins = len(set(ids)) < len(ids)
    return len(groups) > 1 and (has_twins or not copies.is_majority(verdict.serving, verdict.members))


def _complete(verdict: Verdict, step: Step) -> Step:
    if step.fallback is not None:
        return replace(step, fallback=_complete(verdict, step.fallback))
    return _add_cases(verdict, step) if step.action == "gather" else replace(step, rival=_find_rival(verdict, step))


def _find_rival(verdict: Verdict, step: Step) -> Evidence | None:
    """Return the copy with writes of its own that a step would drop, although the evidence does not decide."""
    if step.member is None or not isinstance(step.loss, Gap):
        return None
    if step.action == "replace":
        kept, dropped = verdict.serving, {step.member: step.loss}
    elif step.action in ("recover", "salvage"):
        kept, dropped = [step.member], copies.find_ahead(step.member, verdict.members)
    else:
        return None
    rivals = (member for member, gap in dropped.items() if not (gap.is_given_up or gap.is_overruled))
    contested = [rival for rival in rivals if copies.is_contested(rival, kept, verdict.members)]
    return copies.choose_survivor(contested) or next(iter(contested), None)


def _add_cases(verdict: Verdict, gather: Step) -> Step:
    """Judge the cluster once for each assumption about the members that a step asks for."""
    cases = []
    for assumption in assumptions.list_assumptions(verdict, gather):
        examined = {member: assumptions.assume(assumption, member, verdict) for member in verdict.members}
        result = _decide([*examined.values()], [new for old, new in examined.items() if new is not old])
        silent = tuple(new for old, new in examined.items() if assumptions.is_silent(old))
        subject = examined[gather.problem.member] if gather.problem.member else None
        steps = _select_steps(result, subject)
        if assumption != "lost" and any(step.action in _MOVE_DATA and step.member in silent for step in steps):
            # Its data differs from that of the others. Nobody has seen it, so it is neither dropped nor spread.
            steps = [Step("gather", gather.problem, unknown=silent)]
        elif assumption == "lost" and not any(step.action in _MOVE_DATA for step in steps):
            continue  # the same step comes first if they have their data
        affected = tuple(member for member in silent if any(step.member is member for step in steps))
        if steps:
            cases.append(Case(assumption, affected or silent, replace(result, steps=steps)))
    # If all cases have the same steps, the operator has nothing to find out about the silent members.
    if len(cases) > 1 and all(_outline(case) == _outline(cases[0]) for case in cases):
        cases = [replace(cases[0], assumption="as-shown")]
    return replace(gather, cases=tuple(cases))


def _outline(case: Case) -> list[tuple[Action, str | None]]:
    return [(step.action, step.member.name if step.member else None) for step in case.verdict.steps]


def _select_steps(verdict: Verdict, member: Evidence | None) -> Sequence[Step]:
    """Return the steps for one member of a cluster that serves. Each other member has cases of its own."""
    problem = verdict.problem_of(member)
    if not (verdict.serving and verdict.steps and problem):
        return verdict.steps
    step = with_quorum.choose_step(verdict, problem)
    if step is not None and step.action == "replace" and verdict.steps[0].action in ("remove", "replace"):
        prepared = with_quorum.prepare(verdict, step)
        if prepared and all(first.action == "remove" and first.member is not member for first in prepared[:-1]):
            return prepared
    return [step for step in verdict.steps if step.member is member] or verdict.steps[:1]


def _has_false_quorum(verdict: Verdict) -> bool:
    """Return whether the members that serve need the vote of one that can't go on with its data.

    Its replacement would stop the cluster halfway, so the cluster is judged as one without a quorum.
    """
    for problem in verdict.problems:
        member = problem.member
        if member is not None and problem.needs_data and member not in verdict.serving and member.may_vote:
            return not verdict.keeps_quorum()
    return False


def _repair(verdict: Verdict, later: Sequence[Step]) -> Iterator[Step]:
    """The repairs in place come first, because every other step needs them too."""
    for member in verdict.members:
        problem = verdict.problem_of(member) or Problem("", member, "")
        faults = _list_faults(member, problem, can_wait=not later and len(verdict.members) == 1)
        if not faults:
            continue
        # Only the fault keeps this member from joining with bad data. After the repair, it would vote at once.
        would_join = member.may_vote and member.answer != "serves" and member.database != "deleted"
        if problem.needs_data and would_join:
            yield Step("stop", problem, member)
        else:
            is_start_safe = any(
                step.action == "start" and step.member is member and step.loss is None for step in later
            )
            yield Step("repair", problem, member, fault=faults[0], starts=is_start_safe and len(faults) == 1)


def _list_faults(member: Evidence, problem: Problem, *, can_wait: bool) -> list[Finding]:
    """With `can_wait`, a warning needs no step: the only member works, and nothing is going to restart it."""
    faults = []
    for fault in member.settings.faults if isinstance(member.settings, Settings) else ():
        is_fixed_by_new_data = problem.needs_data and fault.id == "data-dir-wrong-owner"
        if not is_fixed_by_new_data and (fault.severity == "critical" or not can_wait):
            faults.append(fault)
    return faults


def _compare_stuck(verdict: Verdict) -> list[Step]:
    """A member that applies no write may be slow, or have committed entries that its leader lacks."""
    has_leaders_log = any(member.is_examined for member in verdict.serving)
    for member in verdict.members:
        unknown = list_unexamined([member] if has_leaders_log else [member, *verdict.serving])
        if member.answer == "stuck" and unknown:
            problem = Problem("requests-time-out", member, f"{member.name} applies no write")
            return [Step("gather", problem, unknown=unknown)]
    return []
