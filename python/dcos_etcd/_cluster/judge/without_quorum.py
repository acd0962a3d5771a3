"""Chooses the steps for a cluster that does not serve, or must not go on."""

from collections.abc import Sequence
from dataclasses import replace

from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Unknown, list_unexamined
from dcos_etcd._cluster.judge.problems import Problem, is_newcomer
from dcos_etcd._cluster.judge.verdict import Action, Step, Verdict

_DIVERGED = ("key-space-mismatch", "cluster-split")


def list_steps(verdict: Verdict) -> list[Step]:
    """Return the steps that are safe now. Members are started if they can be, because that replaces no data."""
    members, survivor = verdict.members, verdict.survivor
    writing = [member for member in members if member.answer in ("serves", "stuck")]
    unknown = list_unexamined(members)

    are_all_stuck = {member.answer for member in writing} == {"stuck"}
    if are_all_stuck and not any(problem.needs_data for problem in verdict.problems):
        # They may only be slow, so no data is replaced. But a silent member may be the one that they wait for.
        for problem in verdict.problems:
            if problem.id == "member-unreachable" and problem.member in unknown:
                return [Step("gather", problem, unknown=unknown)]
        return []

    problem = describe_cluster(verdict)
    # Any member that was not examined may have the newest data, which a start or a recovery would overwrite.
    if unknown:
        return [Step("gather", problem, unknown=unknown)]
    # With passwords and no quorum, a member answers but shows nothing. It would pass for one without data.
    for member in verdict.assumed:
        shows_data = isinstance(member.ids, Ids) and bool(member.ids.members) and isinstance(member.revision, int)
        if member.answers_clients and not shows_data:
            return [Step("reconnect", problem, member)]
    if writing:
        is_proven = problem.id in _DIVERGED or any(found.needs_data for found in verdict.problems)
        return _rebuild(verdict, writing, problem) if is_proven else [Step("investigate", problem, writing[0])]
    return _revive(verdict, survivor, problem) if survivor else [Step("restore", problem)]


def _revive(verdict: Verdict, best: Evidence, problem: Problem) -> list[Step]:
    """Return the steps for a cluster without a leader. It is rebuilt only if its data can't give a majority."""
    members = verdict.members
    # The members refuse each other's keys, and no majority shows whose are wrong. Each further start would fail too.
    if any(member.differs_at_start for member in members) and not any(found.needs_data for found in verdict.problems):
        return [Step("choose", replace(problem, id="key-space-mismatch"))]
    intact = [member for member in members if _has_fit_data(member, verdict.problem_of(member), best)]
    intact.sort(key=lambda member: member.log_end, reverse=True)
    voters = best.ids.voters if isinstance(best.ids, Ids) else ()
    quorum = len(voters) // 2 + 1

    def can_elect(team: Sequence[Evidence]) -> bool:
        return len(team) >= quorum and not any(gap.is_committed for gap in copies.find_ahead(team[0], members).values())

    # The only member needs no address.
    moved = [member for member in intact if member.is_moved and len(voters) > 1]
    if can_elect(fit := [member for member in intact if member not in moved]):
        return _start_majority(verdict, fit, quorum, problem)
    rebuild = _rebuild(verdict, (), problem)
    newcomers = [member for member in members if is_newcomer(member, members)]
    running = [member for member in fit if member.is_running]
    if running and newcomers and can_elect([*running, *newcomers]):
        return [Step("start", verdict.problem_of(new) or problem, new, fallback=rebuild[0]) for new in newcomers]
    unstarted = [member for member in members if not (member.name or member.is_gone or member.is_examined)]
    if intact and can_elect([*intact, *unstarted]):
        return [Step("bring-back", problem, unknown=(*moved, *unstarted), fallback=rebuild[0])]
    return rebuild


def _rebuild(verdict: Verdict, writing: Sequence[Evidence], problem: Problem) -> list[Step]:
    """Return the steps towards a new cluster, in which all members have the data of one copy."""
    members, survivor = verdict.members, verdict.survivor
    if survivor is None or (survivor.is_blank and not _is_rightly_blank(verdict, survivor)):
        return [Step("restore", problem)]
    # No examined copy can show that this cluster began empty. Its few keys must not be taken for all data.
    if survivor in verdict.assumed and copies.may_be_empty(survivor):
        return [Step("restore", problem)]
    # Nothing shows which of several intact copies has the correct keys, so a choice here would be a guess.
    intact = [member for member in writing if not (member.is_damaged or member.is_blank)]
    intact = [member for member in intact if not copies.find_outvoting(member, members)]
    if problem.id == "key-space-mismatch" and copies.have_different_keys(intact):
        return [Step("choose", problem)]
    # A recovery reads files, and the stop of this etcd would lose its keys.
    if survivor.database == "deleted":
        return [Step("back-up", problem, survivor)]
    # `recover` refuses a survivor that gets writes after its copy. By hand, its copy is a backup, for which it runs.
    if survivor in writing and not verdict.assumed:
        stopping = [member for member in writing if member is not survivor] or [survivor]
        # The corruption of a member that serves is looked for only while another one has other keys. If an intact
        # member stopped first, the corrupt ones would look healthy at the next diagnosis.
        stopping.sort(key=lambda member: not (member.is_damaged or copies.find_outvoting(member, members)))
        return [Step("stop", problem, member) for member in stopping]
    loss: Gap | Unknown | None = next(iter(copies.find_ahead(survivor, members).values()), None)
    if loss is None and (uncompared := copies.find_uncompared(survivor, members)):
        loss = Unknown(f"the logs of {', '.join(uncompared)} are lost, or could not be compared")
    return [Step("salvage" if survivor.is_damaged else "recover", problem, survivor, loss=loss)]


def _is_rightly_blank(verdict: Verdict, survivor: Evidence) -> bool:
    """Return whether a member has no keys because its cluster had none: it has heard from all that are silent now."""
    return (
        bool(verdict.assumed)
        and survivor.answers_clients
        and not (copies.may_be_empty(survivor) or survivor.empty_start)
    )


def _start_majority(verdict: Verdict, fit: Sequence[Evidence], quorum: int, problem: Problem) -> list[Step]:
    """Return the steps with which the `fit` members elect a leader that has the writes of the first of them."""
    members = verdict.members

    def step_for(action: Action, member: Evidence, loss: Unknown | None = None) -> Step:
        return Step(action, verdict.problem_of(member) or problem, member, loss=loss)

    if voters := [member for member in members if member not in fit and _could_sway_election(member)]:
        return [step_for("stop", member) for member in voters]
    # Only the operator can see which of the assumed members really have their data.
    team = fit if verdict.assumed else _choose_team(fit, quorum)
    if stopped := [member for member in team if not member.is_running]:
        unseen = ", ".join(member.name for member in members if member.is_gone or member in verdict.assumed)
        loss = Unknown(f"{unseen} was not examined") if unseen else None
        return [step_for("start", member, loss) for member in stopped]
    for found in verdict.problems:
        if found.id == "partition":
            return [Step("reconnect", found, found.member)]
    # Nobody has tried the connections of assumed members.
    if verdict.assumed:
        return [Step("reconnect", problem, team[0])]
    waits = [step_for("wait", member) for member in team if member.process == "starting"]
    return waits[:1] or [step_for("investigate", member) for member in team]


def _choose_team(fit: Sequence[Evidence], quorum: int) -> list[Evidence]:
    """Return the members that can start together, in any order. The first of `fit` has the longest log.

    Members that lack its writes must stay a minority, or they could elect one of their own.
    """
    best = fit[0]
    behind = [member for member in fit if member.log_end < best.log_end and copies.find_gap(best, member) is not None]
    stopped = [member for member in behind if not member.may_vote]
    free_seats = max(quorum - 1 - (len(behind) - len(stopped)), 0)
    return [member for member in fit if member not in stopped[free_seats:]]


def _could_sway_election(unfit: Evidence) -> bool:
    """A member that has lost data votes for any other, and can elect one that lacks committed writes."""
    # The first still has its log in memory, and a stop would lose it. Nobody reaches the second.
    is_harmless = unfit.database == "deleted" or unfit.is_moved
    return unfit.may_vote and unfit.is_examined and not is_harmless


def _has_fit_data(member: Evidence, problem: Problem | None, best: Evidence) -> bool:
    """Return whether a member can vote in the cluster of the best copy, with the data that it has."""
    if not (isinstance(member.ids, Ids) and isinstance(best.ids, Ids)):
        return False
    if member.find_in(best.ids) not in best.ids.voters:
        return False
    # After `force-new-cluster`, a member lists nobody else, and would serve alone.
    if len(member.ids.members) <= 1 < len(best.ids.voters):
        return False
    # A member that was wiped and started again has whole files, but has forgotten what it had acknowledged.
    has_ever_run = bool(member.name)
    was_wiped = (has_ever_run and best.has_keys and not member.has_keys) or copies.began_empty(member, best)
    if was_wiped or not member.is_examined or (problem and problem.needs_data):
        return False
    # The leader would overwrite the writes that only this member has.
    gap = copies.find_gap(member, best)
    return not (isinstance(gap, Gap) and gap.is_committed)


def describe_cluster(verdict: Verdict) -> Problem:
    if len(verdict.members) == 1 and verdict.problems:
        return verdict.problems[0]
    states = {found.member: found.id for found in verdict.problems}
    evidence = "; ".join(
        f"{member.name or member.host}: {states.get(member, member.answer)}" for member in verdict.members
    )
    groups = copies.find_groups(verdict.members)
    if any(map(copies.have_different_keys, groups)):
        return Problem("key-space-mismatch", None, evidence)
    if groups and verdict.survivor and isinstance(gap := copies.find_gap_in(verdict.survivor, groups[0]), Gap):
        evidence = gap.evidence
    return Problem("cluster-split" if groups else "quorum-lost", None, evidence)
