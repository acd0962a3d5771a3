"""Counts the revisions that a recovery or its undo drops. Revisions can be subtracted only within one timeline."""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from dcos_etcd._base.model import model
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Evidence, Unknown
from dcos_etcd._cluster.recover import identity
from dcos_etcd._machine.journal import SIDE_PREFIX, Journal, Log, Recovery, Target, side_root
from dcos_etcd.models import MemberSetup
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.judge.verdict import Verdict
lazy from dcos_etcd._cluster.recover.export import Export


@model(kw_only=False)
class Loss:
    """The number of lost revisions. `None` if too few logs were compared, or if `replaced` names another timeline."""

    revisions: int | None
    replaced: str | None = None

    def describe(self) -> str:
        """Return the words for what is lost, or an empty text if nothing is known to be."""
        if self.replaced:
            return self.replaced
        if not self.revisions:
            return ""
        return "up to 1 revision" if self.revisions == 1 else f"up to {self.revisions} revisions"


def find_uncompared(verdict: Verdict, source: Evidence | None) -> tuple[str, ...]:
    """Return the members whose writes the count could miss. A backup is compared with the best readable database."""
    members = verdict.members
    readable = [member for member in members if isinstance(member.revision, int)]
    best = source or copies.choose_survivor(readable)
    if best is None or best.is_blank:
        # There is no log to compare with, so a count of 0 would hide all writes of the other members.
        return tuple(member.name for member in members if not member.is_blank)
    # A member that is ahead loses writes. If its revision is unknown, the count would leave them out.
    uncounted = [member.name for member in copies.find_ahead(best, members) if isinstance(member.revision, Unknown)]
    return tuple(dict.fromkeys((*uncounted, *copies.find_uncompared(best, members))))


def find_wiped(verdict: Verdict, surveys: Mapping[str, Survey], export: Export) -> tuple[str, ...]:
    """Return the members that have lost their data, if none has keys. An empty log does not show what they had."""
    if any(member.has_keys for member in verdict.members):
        return ()
    if identity.is_foreign(export, surveys):
        # A new, empty cluster that gets the backup of another one loses nothing. Only a missing database may have
        # had keys.
        return tuple(member.name for member in verdict.members if member.database == "none")
    # The backup is from these members, so they had data. A count of 0 would hide their writes after the backup.
    return tuple(member.name for member in verdict.members)


def compare_target(
    target: Target, surveys: Mapping[str, Survey], export: Export, verdict: Verdict, source: Evidence | None
) -> Target:
    """Add to a member of the new cluster how its old data relates to the new data.

    A member that gets no `base` has another timeline. Its loss is named, and not counted.
    """
    member = next(member for member in verdict.members if member.host == target.host)
    if source is not None and member in copies.find_ahead(source, verdict.members):
        has_forked = isinstance(copies.find_hidden_fork(member, source) or copies.find_gap(source, member), copies.Gap)
        if has_forked:
            # Each side has writes that the other lacks, so equal revisions would wrongly count as no loss.
            return replace(target, has_own_writes=True)
    began_empty = any(copies.began_empty(member, other) for other in verdict.members)
    if began_empty:
        # Such a cluster has the old ids, but counts from 1 again. Its writes would seem to be in the new data.
        return target
    return replace(target, base=_find_base(surveys[target.host], surveys, export, is_backup=source is None))


def _find_base(survey: Survey, surveys: Mapping[str, Survey], export: Export, *, is_backup: bool) -> int | None:
    """Return the revision after which the writes of a member are missing in exported data, if they share a timeline."""
    if identity.is_from(export, survey.cluster_id, survey.member_ids):
        if is_backup and _has_fallen(survey, surveys, export):
            # The writes since the fall have lower revisions than the backup, and would count as saved.
            return None
        return export.revision
    origin = survey.origin
    if origin is None or set(origin.source_ids).isdisjoint(export.ids):
        return None
    # The last recovery has made this cluster from the exported one. The revisions that it has skipped were never
    # written, and would inflate the count. Those that it has restored are lost too, if the export ends before them.
    missing_in_export = max(origin.revision - export.revision, 0)
    return origin.new_revision - missing_in_export


def count_planned(recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool) -> Loss:
    """Count what the members lose when their present data is replaced."""
    logs = {host: one.present_log for host, one in surveys.items() if is_replaced(recovery, one, is_undo=is_undo)}
    return _count(recovery, surveys, logs, is_undo=is_undo)


def find_bases(recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool) -> dict[str, int | None]:
    """Return the hosts that lose writes, each with the revision after which it does, or `None` for another timeline."""
    bases: dict[str, int | None] = {}
    for host, survey in surveys.items():
        if (log := survey.present_log) is not None and is_replaced(recovery, survey, is_undo=is_undo):
            count = log.revision - recovery.new_revision if is_undo else _count_member(recovery, survey.setup.name, log)
            if count is None or count > 0:
                bases[host] = None if count is None else log.revision - count
    return bases


def is_replaced(recovery: Recovery, survey: Survey, *, is_undo: bool) -> bool:
    """An interrupted run leaves some members with the wanted data. They keep it, so their writes are no loss."""
    return survey.has_data_of(recovery) == is_undo


def gives_up_writes(recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool) -> bool:
    """Return whether a plan also gives up the writes until the stop. Otherwise a busy cluster could not be recovered.

    A plan that loses nothing gives up nothing, and neither does one that takes its data from the serving cluster.
    """
    replaced = [one for one in surveys.values() if is_replaced(recovery, one, is_undo=is_undo)]
    serving = {survey.setup.name for survey in replaced if survey.status.has_quorum}
    is_source = not is_undo and recovery.survivor in serving
    return bool(serving) and not is_source and count_planned(recovery, surveys, is_undo=is_undo) != Loss(0)


def gives_up_users(recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool) -> bool:
    """Return whether a plan replaces users and roles that are in use. The data of a survivor has the newest ones."""
    is_in_use = any(one.auth_enabled and is_replaced(recovery, one, is_undo=is_undo) for one in surveys.values())
    return is_in_use and (is_undo or not recovery.survivor)


def count_kept(recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool) -> Loss:
    """Count what the members have lost, in the data that was put aside."""
    logs = {}
    for host, survey in surveys.items():
        # Until the swap, the side directory holds the wanted data, which must not count as lost.
        has_begun = survey.before is not None
        has_wanted_data = not survey.has_new_data if is_undo else survey.has_new_data
        if has_begun and has_wanted_data:
            logs[host] = survey.side_log
    return _count(recovery, surveys, logs, is_undo=is_undo)


def has_unseen_writes(log: Log, planned: Iterable[Survey]) -> bool:
    """Return whether a log has a write that no member of its cluster had when the plan was made."""
    peers = [(one, one.log) for one in planned if one.log and one.log.cluster_id == log.cluster_id]
    # A cluster that serves shows its exact revision. Requests such as the grant of a lease leave that unchanged.
    if any(one.status.has_quorum and log.revision <= (one.revision or 0) for one, _ in peers):
        return False
    return log.write > max((seen.end for _, seen in peers), default=(0, 0))


def warn_about_unfinished(journals: Mapping[str, Journal], surveys: Mapping[str, Survey]) -> list[str]:
    """Name the loss of an unfinished recovery that a new one replaces. No report of its own will count it."""
    last = next((journal for journal in journals.values() if not journal.is_finished), None)
    if last is None:
        return []
    members = {}
    for host, journal in journals.items():
        # The recovery lists its members by name. A renamed member would match none of them, or the wrong one.
        is_renamed = journal.setup.name != surveys[host].setup.name
        if not is_renamed:
            members[host] = surveys[host]
    is_undo = any(journal.is_reversed for journal in journals.values())
    return warn_about_dropped(last.recovery, members, (journal.setup for journal in journals.values()), is_undo=is_undo)


def warn_about_dropped(
    recovery: Recovery, surveys: Mapping[str, Survey], setups: Iterable[MemberSetup], *, is_undo: bool
) -> list[str]:
    """Name what an unfinished recovery has put aside. A plan counts only the data that is still to be replaced."""
    lost, place = count_kept(recovery, surveys, is_undo=is_undo).describe(), name_place(recovery, setups)
    warning = (
        f"the unfinished recovery {recovery.id} has already dropped {lost}, which only the data in "
        f"{place} has. This plan does not count that"
    )
    return [warning] if lost else []


def _has_fallen(survey: Survey, surveys: Mapping[str, Survey], export: Export) -> bool:
    """Return whether a cluster is below the revision of its backup. It was emptied or restored with the same ids.

    If it has since passed the backup's revision, only its keys show the fall. `past.py` compares them.
    """
    if (survey.revision or 0) >= export.revision:
        return False
    # A single member may only lag, which must not be reported as another timeline. But a member that serves is up to
    # date, and each majority includes a member with the backup's last write.
    revisions = [other.revision or 0 for other in surveys.values() if other.cluster_id == survey.cluster_id]
    is_majority = 2 * len(revisions) > len(survey.members)
    is_majority_below = is_majority and max(revisions) < export.revision
    return survey.status.has_quorum or is_majority_below


def _count(recovery: Recovery, surveys: Mapping[str, Survey], logs: Mapping[str, Log | None], *, is_undo: bool) -> Loss:
    """Return the highest loss in the logs. The members have copies of the same writes, which a sum would repeat."""
    readable = {host: log for host, log in logs.items() if log is not None}
    if logs and not readable:
        # Data is replaced, and none of it was read. A count of 0 would promise that nothing is lost.
        return Loss(None)
    if is_undo:
        # An undo drops all writes of the recovered cluster, which began at `new_revision`.
        written = [max(log.revision - recovery.new_revision, 0) for log in readable.values()]
        return Loss(max(written, default=0))
    counts: dict[str, int] = {}
    other_timelines: dict[str, Log] = {}
    for host, log in readable.items():
        count = _count_member(recovery, surveys[host].setup.name, log)
        if count is None:
            other_timelines[host] = log
        elif count > 0:
            counts[host] = count
    if other_timelines:
        # The count of the remaining members would hide that a whole timeline is dropped.
        return Loss(None, _describe_timelines(other_timelines, counts))
    if recovery.uncompared:
        # A log that was not compared may have more writes, so the count would be no upper limit.
        return Loss(None)
    return Loss(max(counts.values(), default=0))


def _describe_timelines(logs: Mapping[str, Log], counts: Mapping[str, int]) -> str:
    """Name the other timelines in `logs`, and the `counts` that the remaining hosts lose."""
    revision = max(log.revision for log in logs.values())
    clusters = ", ".join(dict.fromkeys(log.cluster_id or "unknown" for log in logs.values()))
    text = f"the timeline of {', '.join(logs)} (cluster {clusters}, up to revision {revision})"
    if counts:
        text += f", and {Loss(max(counts.values())).describe()} of {', '.join(counts)}"
    return text


def _count_member(recovery: Recovery, name: str, log: Log) -> int | None:
    """Return the number of revisions that a member loses, or `None` if it has another timeline."""
    has_stored_keys = log.revision > 1
    if not has_stored_keys:
        # A member that has started empty may have other ids, but must not be reported as a lost timeline.
        return 0
    if name == recovery.survivor:
        # The revision of a log is only an upper limit. Without a write after the export, it would show a false loss.
        return max(log.revision - recovery.revision, 0) if recovery.lacks_write_of_survivor(log) else 0
    target = next(member for member in recovery.members if member.name == name)
    # The base holds for the cluster that the plan has seen. Subtracted from other data, it could hide all its writes.
    has_changed_cluster = target.cluster_id != log.cluster_id
    if target.base is None or has_changed_cluster:
        return None
    if _has_all_writes(recovery.survivor_log, log):
        # Here too, the upper limit would show a false loss.
        return 0
    return max(log.revision - target.base, 0)


def _has_all_writes(survivor: Log | None, log: Log) -> bool:
    """Return whether the raft positions show that the survivor has each acknowledged write of another log."""
    if survivor is None:
        return False
    # The positions of another cluster, and the zeros of an unread WAL, would make lost writes look saved.
    is_comparable = survivor.cluster_id == log.cluster_id and log.has_positions
    return is_comparable and log.write <= survivor.end


def name_place(recovery: Recovery, setups: Iterable[MemberSetup]) -> str:
    """Return the directory with the data that a recovery has replaced, with a placeholder if the members differ."""
    roots = set(map(side_root, setups))
    return f"{roots.pop() if len(roots) == 1 else 'DATA_DIR'}/{SIDE_PREFIX}{recovery.id}"
