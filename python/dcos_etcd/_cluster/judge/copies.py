"""Compares the copies of the data: which one has writes that another lacks, and which one the cluster goes on with.

A quorum proves nothing about this, because a member that has lost its data votes for one that lags behind.
"""

from collections.abc import Sequence
from typing import NamedTuple

from dcos_etcd._base.model import model
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Keys, Log, Unknown
from dcos_etcd.models import HashKv


@model(kw_only=False)
class Gap:
    """Writes that one copy has, and another lacks.

    Attributes:
        is_committed: False if a client may or may not have got an answer for them.
        is_overruled: True if a later leader has dropped them, which raft does only with writes that were not committed.
        is_fork: True if the other copy has other entries in their place.
        is_given_up: True if a recovery has gone on without them.
        is_hidden: True if the logs agree, and only the database has them.
    """

    evidence: str
    is_committed: bool = True
    is_overruled: bool = False
    is_fork: bool = False
    is_given_up: bool = False
    is_hidden: bool = False


def needs_consent(loss: Gap | Unknown | None) -> bool:
    """Return whether a replacement with this loss drops writes that nobody has given up yet."""
    return isinstance(loss, Gap) and not loss.is_given_up


def find_gap(member: Evidence, other: Evidence) -> Gap | Unknown | None:
    """Return what `other` lacks of the writes of `member`, or `None` if it is known to lack nothing."""
    # A recovery has given up the old data on purpose. If it counted, each returning machine would undo the recovery.
    if member.is_blank or is_left_out(member, other):
        return None
    # A cluster that began empty reuses the ids, terms and indexes of the old one, so its log can look newer.
    if began_empty(other, member):
        sign = "was created again" if other.empty_start else f"has never heard from {member.name}"
        reason = f"{other.name} {sign}, so its cluster has begun again without data"
        return Gap(reason, is_fork=True)
    # Equal positions in the logs of two clusters are chance.
    if isinstance(member.ids, Ids) and isinstance(other.ids, Ids) and member.ids.cluster != other.ids.cluster:
        reason = f"{member.name} is in the cluster {member.ids.cluster}, and {other.name} is in {other.ids.cluster}"
        return Gap(reason, is_fork=True) if member.has_keys else Unknown(reason)
    if isinstance(member.log, Log) and isinstance(other.log, Log) and member.log.write:
        return _compare_logs(member, member.log, other, other.log)
    by_revision = _compare_revisions(member, other)
    # A member that was restored and has never had a leader has keys, but no write that the others could lack.
    is_only_restored = isinstance(member.log, Log) and member.log.is_whole and member.log.end[0] == 1
    if is_only_restored and isinstance(by_revision, Unknown) and isinstance(member.revision, int):
        return None
    return by_revision


def _compare_logs(member: Evidence, log: Log, other: Evidence, other_log: Log) -> Gap | Unknown | None:
    """Look for the last writes of `log` in `other_log`. In raft, logs that share an entry share all before it."""
    doubt: Unknown | None = None
    other_term, other_end = other_log.end
    for index in filter(None, (log.committed_write, log.write)):
        run, other_run = log.find_run(index), other_log.find_run(index)
        is_beyond = index > other_end
        # etcd deletes old files of its WAL, so an early entry that is absent may still have been applied.
        is_purged = other_run is None and not is_beyond
        # Without its WAL, it is unknown whether the last entry of a member was a write.
        may_be_no_write = is_beyond and not log.is_whole and _is_below(member, other)
        if run is None or is_purged or may_be_no_write:
            by_revision = _compare_revisions(member, other)
            if isinstance(by_revision, Gap):
                return by_revision
            doubt = by_revision
            continue
        if other_run is not None and run.is_like(other_run):
            doubt = None
            continue
        is_committed = index == log.committed_write
        has_later_leader = other_term > run.term
        kind = "a committed write" if is_committed else "a write that may have been acknowledged"
        place = f"index {index} of term {run.term}"
        return Gap(
            f"the log of {member.name} has {kind} at {place}, and that of {other.name} does not",
            is_committed=is_committed,
            is_overruled=not is_committed and has_later_leader,
            # The terms of a log never fall, so one that ends in a later term has parted before this entry.
            is_fork=not is_beyond or (is_committed and has_later_leader),
        )
    return doubt


def find_hidden_fork(member: Evidence, other: Evidence) -> Gap | None:
    """Return the fork that equal logs may hide. It counts for a recovery, which keeps only one of the databases.

    A member that has lost its WAL keeps its database, and skips the entries of a new log up to its old index. A member
    that has only dropped a write looks the same, so this must not keep a majority from replacing it.
    """
    if member.is_blank or is_left_out(member, other) or find_gap(member, other) is not None:
        return None
    return find_surplus(member, other) or find_surplus(other, member) or _compare_samples(member, other)


def _compare_samples(member: Evidence, other: Evidence) -> Gap | None:
    """Return a gap if the databases differ in a put. After different compactions, each may lack some of the other's."""
    log, theirs = member.log, other.log
    if not (isinstance(log, Log) and isinstance(theirs, Log)):
        return None
    own, their = dict(log.samples), dict(theirs.samples)
    revisions = own.keys() & their.keys()
    if log.compact_revision is not None and log.compact_revision == theirs.compact_revision:
        end = min(max(own, default=0), max(their, default=0))
        revisions = {revision for revision in (*own, *their) if revision <= end}
    if first := min((revision for revision in revisions if own.get(revision) != their.get(revision)), default=None):
        return Gap(f"the databases of {member.name} and {other.name} differ at revision {first}", is_fork=True)
    return None


def find_surplus(member: Evidence, other: Evidence) -> Gap | None:
    """Return a gap if `member` has more revisions than the same writes can give `other`."""
    log, theirs = member.log, other.log
    if not (isinstance(log, Log) and isinstance(theirs, Log) and log.write and log.stored and theirs.limit):
        return None
    if log.stored <= theirs.limit or _compare_logs(member, log, other, theirs) is not None:
        return None
    found = f"{member.name} has revision {log.stored}, but the same log takes {other.name} only to {theirs.limit}"
    return Gap(found, is_fork=True, is_hidden=True)


def _is_below(member: Evidence, other: Evidence) -> bool:
    return isinstance(member.revision, int) and isinstance(other.revision, int) and member.revision <= other.revision


def _compare_revisions(member: Evidence, other: Evidence) -> Gap | Unknown:
    """A higher revision shows a gap. A lower one shows nothing, because it may be of another timeline."""
    if isinstance(member.revision, int) and isinstance(other.revision, int) and member.revision > other.revision:
        return Gap(f"{member.name} may have reached revision {member.revision}, and {other.name} has {other.revision}")
    unread = next((part.reason for part in (member.log, other.log) if isinstance(part, Unknown)), None)
    return Unknown(unread or f"the logs of {member.name} and {other.name} have no entry in common")


def find_gap_in(member: Evidence, group: Sequence[Evidence]) -> Gap | Unknown | None:
    """Return what a cluster that serves lacks of the writes of `member`. Its logs must have been read last."""
    results = [find_gap(member, other) for other in group if other is not member]
    # One member with the writes is enough. The others may only lag behind it.
    if not results or any(result is None for result in results):
        return None
    # A fork counts even if the last keys are equal, because the same keys can be written in both timelines.
    for result in results:
        if isinstance(result, Gap) and result.is_fork:
            return result
    if member.is_held:
        return None
    # The member whose log is unknown may be the one that has the writes.
    return next((result for result in results if isinstance(result, Unknown)), results[0])


def has_former_id(member: Evidence, other: Evidence) -> bool:
    """Return whether `member` has the id that the cluster of `other` had before a recovery."""
    if not (isinstance(member.ids, Ids) and isinstance(other.ids, Ids)):
        return False
    return member.ids.cluster != other.ids.cluster and member.ids.cluster in other.ids.former


def is_left_out(member: Evidence, other: Evidence) -> bool:
    """Return whether a recovery has replaced the cluster of `member` by that of `other`."""
    # A cluster that began empty after the recovery has the former id too, but nobody has given up its writes.
    return has_former_id(member, other) and not began_empty(member, other)


def find_missed(member: Evidence, group: Sequence[Evidence]) -> Gap | None:
    """Return the writes of a member that was left out of a recovery, and that the recovered cluster lacks.

    Its former id proves nothing: left-out members can form a quorum, and a wiped founder gets the same id again.
    """
    origins = [other.ids for other in group if isinstance(other.ids, Ids) and is_left_out(member, other)]
    if not origins or member.is_blank:
        return None
    if not any(_was_seen(member, ids) for ids in origins):
        place = (
            f"its last write, at index {member.log.write},"
            if isinstance(member.log, Log) and member.log.write
            else "its data"
        )
        return Gap(f"{member.name} has missed a recovery, and {place} is in no log that this has seen", is_fork=True)
    begin = origins[0].survivor_revision
    if begin is not None and member.known_revision > begin:
        reason = f"{member.name} has revision {member.revision}, and the recovery without it has begun from {begin}"
        return Gap(reason, is_given_up=True)
    return None


def _was_seen(member: Evidence, recovered: Ids) -> bool:
    """Return whether the last write of a member is in a log that a recovery has given up."""
    log = member.log
    if not (isinstance(member.ids, Ids) and isinstance(log, Log)):
        return False
    # A snapshot has no mark, and stands for the writes before it.
    index = log.write or max((run.first for run in log.runs if run.mark is None), default=0)
    run = log.find_run(index)
    return run is not None and any(
        seen.cluster == member.ids.cluster and seen.run.first <= index <= seen.run.last and seen.run.is_like(run)
        for seen in recovered.given_up
    )


def is_apart(member: Evidence, group: Sequence[Evidence]) -> bool:
    """Return whether a member lists nobody of a cluster, so that it can have acknowledged writes without it."""
    ids = member.ids
    if not (isinstance(ids, Ids) and ids.members and member.has_keys):
        return False
    return not any(isinstance(other.ids, Ids) and ids.lists(other.ids) for other in group)


def find_logless(group: Sequence[Evidence]) -> Evidence | None:
    """Return a member which shows that the log of a cluster does not lead to its keys."""
    return next((member for member in group if member.lost_log or member.has_failed_proof), None)


def may_be_empty(member: Evidence) -> bool:
    """Return whether the cluster of a member may have begun without data, while a member that has it is away.

    Such a cluster lists a founder from which it has never heard. A member that was added later has no name before its
    first start, so it is no such sign.
    """
    if not isinstance(member.ids, Ids) or member.has_restored_revisions:
        return False
    return any(voter.name and voter.id in member.ids.unstarted for voter in member.ids.voters)


def began_empty(member: Evidence, real: Evidence) -> bool:
    """Return whether `member` is in a cluster that began without data, and `real` has the data from before.

    That cluster has a quorum and looks healthy. If `real` joined it, the only copy of the data would be overwritten.
    """
    if member.empty_start and not real.empty_start and _has_only_other_writes(member, real):
        return True
    if not (isinstance(member.ids, Ids) and may_be_empty(member)) or real.answer == "serves" or not real.has_keys:
        return False
    listed = real.find_at(member.ids)
    if listed is None or listed.id not in member.ids.unstarted:
        return False
    # The ids are in the WAL. A member that has lost it still has its keys, which the empty cluster can't have sent.
    if not isinstance(real.ids, Ids):
        return True
    # A first start alone writes one entry for each member.
    has_applied_more = isinstance(real.applied, int) and real.applied > len(real.ids.members)
    has_run = has_applied_more or (isinstance(real.log, Log) and real.log.write > 0)
    # etcd derives the id from the settings. So the empty cluster has the first id, even after recoveries with others.
    is_related = member.ids.cluster in (real.ids.cluster, *real.ids.former)
    return has_run and is_related


def _has_only_other_writes(member: Evidence, real: Evidence) -> bool:
    """Return whether `member` has none of the writes of `real`. After an empty start, a leader may have sent them."""
    if not (isinstance(member.ids, Ids) and isinstance(real.ids, Ids) and real.has_keys):
        return False
    log, real_log = member.log, real.log
    if not (isinstance(log, Log) and isinstance(real_log, Log)) or member.has_restored_revisions:
        return False
    # A snapshot from a leader has no mark, and can stand for any writes.
    marks = {run.mark for run in log.runs}
    if None in marks or member.ids.cluster not in (real.ids.cluster, *real.ids.former):
        return False
    is_shared = any(run.mark and run.mark in marks for run in real_log.runs)
    return not is_shared and isinstance(_compare_logs(real, real_log, member, log), Gap)


def find_outvoting(member: Evidence, members: Sequence[Evidence]) -> list[Evidence]:
    """Return the majority among the copies of the same revision, if it has another hash. They need not run."""
    own = member.stored_hash
    if not isinstance(own, HashKv):
        return []
    by_hash: dict[int, list[Evidence]] = {}
    for other in members:
        theirs = other.stored_hash
        if not isinstance(theirs, HashKv):
            continue
        is_comparable = (theirs.revision, theirs.compact_revision) == (own.revision, own.compact_revision)
        # Two timelines can reach one revision. Neither is corrupt then.
        if is_comparable and not isinstance(find_gap(member, other), Gap):
            by_hash.setdefault(theirs.hash, []).append(other)
    largest = max(by_hash.values(), key=len, default=[])
    return largest if member not in largest and 2 * len(largest) > sum(map(len, by_hash.values())) else []


def describe_outvoting(member: Evidence, majority: Sequence[Evidence]) -> str:
    return f"{', '.join(other.name for other in majority)} agree, and {member.name} differs"


def find_groups(members: Sequence[Evidence]) -> list[list[Evidence]]:
    """Return the clusters that serve. There are several after a split."""
    groups: list[list[Evidence]] = []
    for member in members:
        if member.answer != "serves" or not isinstance(member.ids, Ids):
            continue
        for group in groups:
            if all(are_together(member, other) for other in group):
                group.append(member)
                break
        else:
            groups.append([member])
    return groups


def _list_each_other(member: Evidence, other: Evidence) -> bool:
    if not (isinstance(member.ids, Ids) and isinstance(other.ids, Ids)) or member.ids.member == other.ids.member:
        return False
    return member.ids.lists(other.ids) and other.ids.lists(member.ids)


def are_together(member: Evidence, other: Evidence) -> bool:
    if not _list_each_other(member, other):
        return False
    # Their logs were read at different moments, so only a fork counts.
    gaps = (find_gap(member, other), find_gap(other, member))
    return not any(isinstance(gap, Gap) and gap.is_fork and gap.is_committed for gap in gaps)


def are_strangers(member: Evidence, other: Evidence) -> bool:
    """Return whether neither lists the other, by id or by address. Only settings or the operator have joined them."""
    ids, other_ids = member.ids, other.ids
    if not (isinstance(ids, Ids) and isinstance(other_ids, Ids) and ids.members and other_ids.members):
        return False
    return not (member.find_in(other_ids) or member.find_at(other_ids) or other.find_in(ids) or other.find_at(ids))


def have_different_keys(members: Sequence[Evidence]) -> bool:
    return len({member.keys.group for member in members if isinstance(member.keys, Keys)}) > 1


def is_majority(group: Sequence[Evidence], members: Sequence[Evidence]) -> bool:
    """Return whether a group has most of the machines that have data, or may have.

    A quorum is no such proof: after `force-new-cluster`, one member has a quorum by itself.
    """
    rivals = 0
    for member in members:
        has_never_started = not member.name
        if member not in group and not (member.is_blank or member.is_gone or has_never_started):
            rivals += 1
    return len(group) > rivals


class Standing(NamedTuple):
    """How much speaks for a timeline, if each choice loses writes. The first field that differs decides.

    The revision is no part of it: rewrites of one key take a wiped member past a cluster that has all keys.
    """

    has_old_keys: bool
    hosts: int


def find_standing(side: Sequence[Evidence], members: Sequence[Evidence]) -> Standing:
    """Return the standing of the best copy of a side. A host counts for each copy that has all its writes."""
    standings = []
    for copy in side:
        ahead = find_ahead(copy, members)
        others = (other for other in members if other is not copy and other.has_keys and other not in ahead)
        holders = [copy, *(other for other in others if _is_on_timeline(other, copy))]
        # After an empty start, a member may have got the old keys back from another holder.
        standings.append(Standing(not all(holder.empty_start for holder in holders), len(holders)))
    return max(standings)


def _is_on_timeline(member: Evidence, copy: Evidence) -> bool:
    return not are_different_clusters(member, copy) and (find_gap(member, copy) is None or are_together(member, copy))


def are_different_clusters(member: Evidence, other: Evidence) -> bool:
    return isinstance(member.ids, Ids) and isinstance(other.ids, Ids) and member.ids.cluster != other.ids.cluster


def is_contested(dropped: Evidence, kept: Sequence[Evidence], members: Sequence[Evidence]) -> bool:
    """Return whether something speaks for a copy whose writes a step drops, so that the operator must choose."""
    may_be_longer = not isinstance(dropped.revision, int) or dropped.revision > _highest_revision(kept)
    if began_empty(dropped, kept[0]):
        return may_be_longer
    own, theirs = find_standing([dropped], members), find_standing(kept, members)
    if own.hosts > theirs.hosts:
        return True
    if not are_different_clusters(dropped, kept[0]):
        return may_be_longer
    # A reinstalled host has no log of its empty start, so most hosts can be the wiped ones.
    may_have_more_keys = not isinstance(dropped.key_count, int) or dropped.key_count > _count_keys(kept)
    return own >= theirs or may_have_more_keys


def _count_keys(side: Sequence[Evidence]) -> int:
    return max((member.key_count for member in side if isinstance(member.key_count, int)), default=0)


def choose_serving(members: Sequence[Evidence]) -> list[Evidence]:
    """Return the members whose cluster goes on. There are none if all must get the data of a survivor.

    Of two timelines, the one with the better `Standing` wins, and else the longer one of the same cluster.
    """
    groups = find_groups(members)
    groups.sort(key=lambda group: (find_standing(group, members), _count_keys(group)), reverse=True)
    for group in groups:
        if not any(_outranks(rival, group, members) for rival in members if rival not in group):
            return _agreeing(group)
    return []


def _outranks(rival: Evidence, group: Sequence[Evidence], members: Sequence[Evidence]) -> bool:
    """Return whether a cluster that serves must give way to the data of a member outside of it."""
    # A follower of this cluster is ahead only because its log was read a moment later.
    if rival.has_leader and any(are_together(rival, member) for member in group):
        return False
    own, theirs = find_standing([rival], members), find_standing(group, members)
    gap = find_gap_in(rival, group)
    if not (isinstance(gap, Gap) and gap.is_committed):
        return own > theirs and find_hidden_fork(rival, group[0]) is not None
    # The few writes of an empty cluster must not cost all keys from before.
    if began_empty(group[0], rival):
        return True
    # The group was set back, and has no write of its own yet. With the data of the rival, nothing is lost.
    is_only_behind = all(find_gap(member, rival) is None for member in group)
    # Two timelines that vote in one quorum get the same new writes on top of different keys. Neither can go on.
    shares_quorum = rival.answer == "serves" and _list_each_other(rival, group[0]) and not is_majority(group, members)
    if is_only_behind or shares_quorum:
        return True
    # Either choice loses writes. One stray member must not replace the cluster that most clients have used.
    if own != theirs or are_different_clusters(rival, group[0]):
        return own > theirs
    return rival.known_revision > _highest_revision(group)


def _highest_revision(group: Sequence[Evidence]) -> int:
    return max(member.known_revision for member in group)


def _agreeing(group: list[Evidence]) -> list[Evidence]:
    """Return the majority that has the same keys, or nobody if the correct keys are in doubt."""
    if not have_different_keys(group):
        return group
    by_keys: dict[int, list[Evidence]] = {}
    ahead: list[Evidence] = []
    for member in group:
        # Members with the same corruption agree with each other, and would outvote the intact one.
        if isinstance(member.keys, Keys) and not member.is_damaged:
            by_keys.setdefault(member.keys.group, []).append(member)
            if member.keys.is_ahead:
                ahead.append(member)
    largest = max(by_keys.values(), key=len, default=[])
    # More revisions from the same entries mean that the majority may be the side that has dropped a write.
    if any(member not in largest for member in ahead):
        return []
    voters = max(len(member.ids.voters) for member in group if isinstance(member.ids, Ids))
    return largest if 2 * len(largest) > voters else []


class _Rank(NamedTuple):
    """How good a copy is as the data of all members. The first field that differs decides."""

    # An empty copy has a flawless log, but would wipe the cluster.
    has_keys: bool
    # A corrupt copy with all writes can be salvaged. An intact one that lags behind has lost writes for certain.
    has_all_writes: bool
    # These two count only if each copy lacks writes of another. The longest timeline then loses the fewest.
    standing: Standing
    fork_length: int
    # Of copies with the same writes, one that needs no salvage is exact.
    is_intact: bool
    # A corrupt WAL costs the last writes at most, and a corrupt database can cost any key.
    has_intact_database: bool
    # A deleted database is gone as soon as its etcd stops.
    has_files: bool
    # The rest is raft's own order, and the revision for logs that are unknown.
    log_end: tuple[int, int]
    revision: int


def _rank(copy: Evidence, rivals: Sequence[Evidence]) -> _Rank:
    lacks_writes = bool(find_ahead(copy, rivals))
    return _Rank(
        has_keys=copy.has_keys,
        has_all_writes=not lacks_writes,
        standing=find_standing([copy], rivals) if lacks_writes else Standing(has_old_keys=True, hosts=0),
        fork_length=copy.known_revision if lacks_writes else 0,
        is_intact=not copy.is_damaged,
        has_intact_database=copy.database != "damaged",
        has_files=copy.database != "deleted",
        log_end=copy.log_end,
        revision=copy.known_revision,
    )


def list_candidates(members: Sequence[Evidence], serving: Sequence[Evidence]) -> Sequence[Evidence]:
    """Return the members among which the survivor is chosen: those that serve, or else all.

    Members that have lost their WALs vote before they serve. A wiped member then serves alone, and has their log, but
    not their keys. So a minority that serves must compete with the databases that differ from its own.
    """
    if not serving or is_majority(serving, members):
        return serving or members
    return [member for member in members if member in serving or find_hidden_fork(member, serving[0])]


def choose_survivor(members: Sequence[Evidence]) -> Evidence | None:
    """Return the copy from which a recovery loses the least, or `None` if no member has data."""
    copies = []
    for member in members:
        if member.has_keys or (isinstance(member.ids, Ids) and member.database != "none"):
            copies.append(member)
    current = []
    for copy in copies:
        # These kinds can have the longest log, although their keys are not those of the cluster.
        is_outdated = any(is_left_out(copy, real) for real in copies)
        is_emptied = any(began_empty(copy, real) for real in copies)
        if not (is_outdated or is_emptied or find_outvoting(copy, copies)):
            current.append(copy)
    ranks = {copy: _rank(copy, current) for copy in current or copies}

    def compare_clusters(copy: Evidence) -> tuple[bool, bool, Standing, int]:
        return ranks[copy].has_keys, ranks[copy].has_all_writes, ranks[copy].standing, _count_keys([copy])

    # The rest of a rank has revisions and positions in the log, which mean nothing in another cluster.
    leading = max(ranks, key=lambda copy: (*compare_clusters(copy), isinstance(copy.ids, Ids)), default=None)
    if leading is None:
        return None
    return max((copy for copy in ranks if not are_different_clusters(copy, leading)), key=ranks.__getitem__)


def find_ahead(survivor: Evidence, members: Sequence[Evidence]) -> dict[Evidence, Gap]:
    """Return the members with writes that the survivor lacks, and that a client may have got an answer for."""
    majority = find_outvoting(survivor, members)
    hidden = {member: Gap(describe_outvoting(survivor, majority), is_fork=True) for member in majority}
    ahead: dict[Evidence, Gap] = {}
    for member in members:
        if member is survivor or survivor in find_outvoting(member, members):
            continue
        if fork := find_hidden_fork(member, survivor):
            hidden[member] = fork
        # In a cluster that serves, one log is always a moment ahead of another. That is no loss.
        are_both_live = survivor.answer == "serves" and member.answer in ("serves", "follows")
        if are_both_live and are_together(member, survivor):
            continue
        gap = find_gap(member, survivor)
        if isinstance(gap, Gap) and not gap.is_overruled:
            ahead[member] = gap
    return hidden | ahead


def find_uncompared(survivor: Evidence, members: Sequence[Evidence]) -> list[str]:
    """Return the names of the members that could have writes which the survivor lacks, and whose logs don't say.

    A write is acknowledged by a majority. So none is unseen if the compared logs have a member of each majority.
    """
    if survivor.answer == "serves" and not may_be_empty(survivor):
        return []
    if not (isinstance(survivor.ids, Ids) and isinstance(survivor.log, Log)):
        return [member.name for member in members if member.name]
    compared = [member.find_in(survivor.ids) for member in members if _is_compared(member, survivor)]
    voters = survivor.ids.voters
    missing = [voter.name or voter.id for voter in voters if voter not in compared]
    return missing if 2 * len(missing) > len(voters) else []


def _is_compared(member: Evidence, survivor: Evidence) -> bool:
    """Return whether the log of a member shows all writes that it has acknowledged."""
    if not (isinstance(member.ids, Ids) and isinstance(member.log, Log) and member.log.is_whole):
        return False
    # A member that was wiped has a whole log again. If it counted, the plan would say that nothing is lost.
    was_wiped = (survivor.has_keys and not member.has_keys) or began_empty(member, survivor)
    if was_wiped:
        return False
    return member is survivor or not isinstance(find_gap(member, survivor), Unknown)
