"""Names what is wrong with each member. The names are the ids of findings."""

from collections.abc import Sequence

from dcos_etcd._base.model import model
from dcos_etcd._cluster.findings import traits_of
from dcos_etcd._cluster.judge.copies import (
    Gap,
    are_together,
    describe_outvoting,
    find_gap_in,
    find_outvoting,
    have_different_keys,
    is_majority,
)
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings, Unknown

type Found = tuple[str, ...]
"""The id of a problem, and the facts that show it."""


@model(kw_only=False)
class Problem:
    """What is wrong with a member, or with the whole cluster. With `quotes_state`, its state is in `evidence`."""

    id: str
    member: Evidence | None
    evidence: str
    quotes_state: bool = False

    @property
    def needs_data(self) -> bool:
        """True if the member can't go on with the data that it has."""
        return traits_of(self.id).needs_data


def find_problem(member: Evidence, members: Sequence[Evidence], serving: Sequence[Evidence]) -> Problem | None:
    cluster = serving[0].ids if serving else None
    if not serving and is_newcomer(member, members):
        return _make_problem(member, "member-unstarted", "it was added, and is set up to join", member.state)
    found = _check_place(member, serving) or _check_data(member, serving) or _check_identity(member, members)
    found = found or _check_hash(member, members, serving)
    if found is None and isinstance(cluster, Ids) and member not in serving:
        is_unlisted = isinstance(member.ids, Unknown) and member.find_in(cluster) is None and not member.is_examined
        if is_unlisted and is_majority(serving, members):
            return None  # only an outdated list has it
        found = _check_membership(member, serving, cluster)
    found = found or _check_process(member, members, cluster if isinstance(cluster, Ids) else None)
    return _make_problem(member, *found) if found else None


def _make_problem(member: Evidence, name: str, *facts: str) -> Problem:
    return Problem(name, member, "; ".join(filter(None, facts)), quotes_state=member.state in facts)


def is_newcomer(member: Evidence, members: Sequence[Evidence]) -> bool:
    """Return whether a machine rightly has no data: it is set up to join, and its cluster has never heard from it.

    Its start can neither form an empty cluster, nor give a vote to a member that has forgotten its writes.
    """
    is_joining = isinstance(member.settings, Settings) and member.settings.joins
    if not is_joining or member.database != "none" or member.elsewhere:
        return False
    lists = [other.ids for other in members if other.is_running and isinstance(other.ids, Ids)]
    return bool(lists) and all(
        (entry := member.find_at(ids)) and entry in ids.voters and not entry.name and entry.id in ids.unstarted
        for ids in lists
    )


def _check_place(member: Evidence, serving: Sequence[Evidence]) -> Found | None:
    """A copy in another directory counts, unless the other members have gone on without its id."""
    cluster = next((other.ids for other in serving if other is not member and not other.elsewhere), None)
    is_obsolete = isinstance(cluster, Ids) and {data.member for data in member.elsewhere}.isdisjoint(
        listed.id for listed in cluster.members
    )
    if not member.elsewhere or (is_obsolete and not member.elsewhere[0].is_in_place):
        return None
    return "data-dir-elsewhere", *map(str, member.elsewhere), member.state


def _check_data(member: Evidence, serving: Sequence[Evidence]) -> Found | None:
    if member.database == "none":
        gaps = f"the search for its data could not read {', '.join(member.unsearched)}" if member.unsearched else ""
        return "data-dir-missing", member.damage, gaps
    if member.database == "deleted":
        return "database-deleted", member.damage
    # A member that serves the same keys as the others is not replaced, which would put their quorum at risk.
    if member.is_damaged and member not in serving:
        return "data-dir-damaged", member.damage
    if member.has_crashed:
        return "data-dir-damaged", "etcd has crashed on it", member.state
    return None


def _check_hash(member: Evidence, members: Sequence[Evidence], serving: Sequence[Evidence]) -> Found | None:
    if member in serving:
        return None
    # The others have gone on since its failed start, so only its log still shows the difference.
    is_refused = member.differs_at_start and len(serving) > 1 and not have_different_keys(members)
    majority = serving if is_refused else find_outvoting(member, members)
    return ("key-space-mismatch", describe_outvoting(member, majority)) if majority else None


def _check_identity(member: Evidence, members: Sequence[Evidence]) -> Found | None:
    if not (member.is_examined and isinstance(member.ids, Ids)):
        return None
    for other in members:
        if other is member or not member.has_ids_of(other):
            continue
        # Of two machines with one id, the original is at the listed address. If both claim it, the one that runs is.
        is_idle_copy = other.is_running and not member.is_running
        if _is_in_place(other) and (is_idle_copy or not _is_in_place(member)):
            return "member-cloned", f"its data has the id {member.ids.member}, and so has {other.name} at {other.host}"
    if member.has_foreign_data:
        owner = next((listed.name for listed in member.ids.members if listed.id == member.ids.member), "another member")
        return "data-of-other-member", f"its data has the id {member.ids.member} of {owner}", member.state
    return None


def _is_in_place(member: Evidence) -> bool:
    return not (member.is_moved or member.has_foreign_data)


def _check_membership(member: Evidence, serving: Sequence[Evidence], cluster: Ids) -> Found | None:
    """Check a member that is not among those whose cluster goes on."""
    if not isinstance(member.ids, Ids):
        return None
    others = ", ".join(other.name for other in serving)
    is_serving = member.answer == "serves"
    if reason := _compare_lists(member, member.ids, serving, cluster):
        return ("own-cluster" if is_serving else "member-removed"), reason
    if member.has_leader and are_together(member, serving[0]):
        # Only other keys keep a member of the same cluster that serves out of `serving`.
        differs = is_serving or have_different_keys([member, *serving])
        return ("key-space-mismatch", describe_outvoting(member, serving)) if differs else None
    # At its start, the leader would overwrite these writes without a trace.
    gap = find_gap_in(member, serving)
    if isinstance(gap, Gap) and gap.is_committed:
        return "own-writes", gap.evidence
    return ("own-cluster", f"{member.name} serves apart from {others}") if is_serving else None


def _compare_lists(member: Evidence, ids: Ids, serving: Sequence[Evidence], cluster: Ids) -> str | None:
    """Return why the lists of members show that this member is not in the cluster."""
    others = ", ".join(other.name for other in serving)
    if ids.cluster != cluster.cluster:
        return f"{member.name} is in the cluster {ids.cluster}, and {others} in {cluster.cluster}"
    if not cluster.lists(ids):
        return f"the list of {others} does not have its id {ids.member}"
    # The list of a member that was down lacks those that have joined since. That is no reason to replace it.
    lists_all = all(isinstance(other.ids, Ids) and ids.lists(other.ids) for other in serving)
    if member.answer == "serves" and not lists_all:
        return f"{member.name} does not list {others}, but is in their list"
    return None


def _check_process(member: Evidence, members: Sequence[Evidence], cluster: Ids | None) -> Found | None:
    if member.is_moved:
        # A second fault can hide behind the address, such as certificates that the others don't accept.
        return "address-changed", _describe_move(member, cluster), _describe_partition(member, members) or ""
    if member.answer in ("serves", "stuck", "denies") or member.is_private:
        return None
    if member.answer == "follows":
        return "member-is-learner", "nothing promotes a learner by itself"
    if partition := _describe_partition(member, members):
        return "partition", partition
    if not member.is_examined:
        return _check_unexamined(member, cluster)
    return ("no-leader" if member.answer == "no-quorum" else "local-etcd-silent"), _describe_silence(member)


def _describe_silence(member: Evidence) -> str:
    """The connections of a member matter only while its etcd runs."""
    if member.is_running and member.refusals:
        return f"{member.state}; it can't connect to {'; '.join(member.refusals)}"
    return member.state


def _describe_move(member: Evidence, cluster: Ids | None) -> str:
    listed = member.find_in(cluster) if cluster else None
    if listed is None and isinstance(member.ids, Ids):
        listed = member.find_in(member.ids)
    old_urls = listed.peer_urls if listed else ()
    return f"the list has {', '.join(old_urls)}, and its settings have {', '.join(member.peer_urls)}"


def _describe_partition(member: Evidence, members: Sequence[Evidence]) -> str | None:
    """Both sides must be known to run, because a machine that is off fails a connection in the same way."""
    cut_off = [other.name for other in members if other.is_running and set(other.peer_urls) & set(member.unreached)]
    if not (member.is_running and cut_off):
        return None
    found = f"etcd runs on {', '.join(cut_off)}, but {member.name} gets no connection to its peer URL"
    return "; ".join((found, *member.refusals, *([member.state] if member.has_logged else ())))


def _check_unexamined(member: Evidence, cluster: Ids | None) -> Found:
    if member.is_hidden and isinstance(member.database, Unknown):
        name = "no-leader" if member.answers_clients else "local-etcd-silent"
        return name, member.state, member.database.reason
    listed = member.find_in(cluster) if cluster else None
    if cluster and listed and listed.id in cluster.unstarted:
        return "member-unstarted", f"the cluster has never heard from it at {', '.join(listed.peer_urls)}"
    if isinstance(member.database, Unknown):
        return "member-unreachable", member.database.reason
    return "member-unreachable", "its data is unchecked"
