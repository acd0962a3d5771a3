"""Makes up the evidence that is missing, so that an operator without agents gets the steps of the same judge."""

from collections.abc import Sequence
from dataclasses import replace

from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import NOT_ASKED, Evidence, Ids, Log
from dcos_etcd.models import Member
lazy from dcos_etcd._cluster.judge.verdict import Assumption, Step, Verdict

_LOST_WAL = Log(is_whole=False)


def is_silent(member: Evidence) -> bool:
    """Return whether neither an answer nor an examination shows the data of a member."""
    return not (member.is_examined or member.is_gone or member.answers_clients)


def list_assumptions(verdict: Verdict, gather: Step) -> list[Assumption]:
    """Return what can be true of the members that a step asks for. The most harmless case comes first."""
    # Without a quorum, even a member that has no data yet matters, because its vote may be the missing one.
    silent = [member for member in (gather.unknown if verdict.serving else verdict.members) if is_silent(member)]
    if _may_serve_unseen(verdict) or _are_strangers(verdict.members):
        return []
    if not silent:
        return ["wal-lost" if gather.problem.id == "requests-time-out" else "as-shown"]
    if all(_was_only_added(member, verdict) for member in silent):
        return ["new", "mistake"]
    if verdict.serving and copies.may_be_empty(verdict.serving[0]):
        return ["intact", "new", "lost"]
    return ["intact", "lost"]


def _was_only_added(member: Evidence, verdict: Verdict) -> bool:
    """A member that was added to a running cluster has no name and no data before its first start."""
    problem = verdict.problem_of(member)
    is_unstarted = problem is not None and problem.id == "member-unstarted"
    return not member.name and (is_unstarted or not verdict.serving)


def _may_serve_unseen(verdict: Verdict) -> bool:
    """Return whether a majority runs, but was reached only at its peer URLs. It may work, and need no repair at all."""
    running = [member for member in verdict.members if member.is_running]
    return not verdict.serving and any(map(is_silent, running)) and 2 * len(running) > len(verdict.members)


def _are_strangers(members: Sequence[Evidence]) -> bool:
    """Return whether only a list of endpoints joins several clusters. A repair would wipe one that is healthy."""
    if any(member.is_examined for member in members):
        return False
    known = [(member, member.ids) for member in members if isinstance(member.ids, Ids)]
    are_related = [
        member.find_at(other_ids) is not None
        for member, ids in known
        for _, other_ids in known
        if ids.cluster != other_ids.cluster
    ]
    return bool(are_related) and not any(are_related)


def assume(assumption: Assumption, member: Evidence, verdict: Verdict) -> Evidence:
    """Return a member as an examination would find it if the assumption holds."""
    if member.is_examined or member.is_gone:
        return member
    if member.answers_clients:
        has_lost_wal = assumption == "wal-lost" and member.answer == "stuck"
        return replace(member, database="unchecked", log=_LOST_WAL if has_lost_wal else member.log)
    is_unlisted = bool(verdict.serving) and verdict.problem_of(member) is None
    if is_unlisted or (_was_only_added(member, verdict) and assumption != "new"):
        return replace(member, is_gone=True)
    stopped = replace(member, answer="refuses", process="stopped")
    if assumption == "lost":
        return replace(stopped, database="none", log=Log(), ids=NOT_ASKED)
    ids = _assume_ids(member, verdict)
    if assumption == "new":
        return replace(stopped, ids=ids, database="whole", log=Log(), revision=1)
    revision = _assume_revision(verdict.members)
    # Its log stays unknown, so that each step says which writes nobody has compared.
    intact = member if member.is_running else stopped
    return replace(intact, ids=ids, database="whole", revision=revision, applied=revision + len(ids.members))


def _assume_ids(member: Evidence, verdict: Verdict) -> Ids:
    """Return the ids under which another member lists this one, or else those of a cluster of all machines."""
    if isinstance(member.ids, Ids):
        return member.ids
    for other in (*verdict.serving, *verdict.members):
        if isinstance(other.ids, Ids) and (listed := member.find_at(other.ids)):
            return replace(other.ids, member=listed.id, unstarted=())
    machines = tuple(Member(id=other.name, name=other.name, peer_urls=other.peer_urls) for other in verdict.members)
    return Ids(cluster="unknown", member=member.name, members=machines)


def _assume_revision(members: Sequence[Evidence]) -> int:
    """A member is taken to have keys, unless a cluster that knows it has none. Otherwise wiped members would pass."""
    highest = max(member.known_revision for member in members)
    is_shown = any(member.answers_clients and not copies.may_be_empty(member) for member in members)
    return max(highest, 1 if is_shown else 2)
