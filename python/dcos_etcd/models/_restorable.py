"""Finds the recorded changes in a `BackupList` that can be restored, for `list`, `check` and `drill`."""

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from dcos_etcd.models.repository import BackupList, DrillResult, RecordedRevisionRange, StoredBackup

_MAX_OVERLAP = timedelta(minutes=30)
"""Changes of this time before the first backup of a range are no gap. `record` and `prune` keep such changes on
purpose, so that a restore can compare them with the backup."""


def find_restorable_part(listed: BackupList, changes: RecordedRevisionRange) -> RecordedRevisionRange | None:
    """Return the part of a range from its oldest good backup on, or `None` if it has no good backup.

    Earlier revisions are left out, because the cluster may have compacted them before the backup.
    """
    backups = (backup for backup in listed.snapshots if backup.name in changes.backup_names and not backup.problem)
    oldest = next(backups, None)
    if oldest is None:
        return None
    return replace(
        changes,
        first_revision=max(changes.first_revision, oldest.revision),
        started_at=max(changes.started_at, oldest.created_at),
        ended_at=max(changes.ended_at, oldest.created_at),
    )


def list_failed_revision_drills(listed: BackupList) -> list[DrillResult]:
    """Return the last test restore of each revision that is still recorded, if it has failed."""
    last_drills = {drill.revision: drill for drill in listed.drills if drill.backup is None and drill.revision}
    return [
        drill
        for revision, drill in last_drills.items()
        if drill.failure
        and any(changes.first_revision <= revision <= changes.last_revision for changes in listed.spans)
    ]


def list_backups_after_recording(listed: BackupList) -> list[StoredBackup]:
    """Return the backups that were taken after the last recorded change, and have changes that were not recorded."""
    if not listed.spans:
        return []
    last = listed.spans[-1]
    return [
        backup
        for backup in listed.snapshots
        if backup.created_at >= last.ended_at and backup.name not in last.backup_names
    ]


def find_end_of_last_range(listed: BackupList) -> datetime:
    """Return the time until which the last recorded range contains all changes. There must be a range.

    The cluster may have been idle since the last change. But after a backup with other changes, `changes_saved_until`
    can belong to a new history that has no change file yet.
    """
    ended_at = listed.spans[-1].ended_at
    if listed.changes_saved_until is None or list_backups_after_recording(listed):
        return ended_at
    return max(ended_at, listed.changes_saved_until)


def list_recorded_ranges(listed: BackupList) -> list[RecordedRevisionRange]:
    """Return `listed.spans`, extended by the time after the last change in which the cluster was idle."""
    if not listed.spans:
        return []
    ranges = [*listed.spans[:-1], replace(listed.spans[-1], ended_at=find_end_of_last_range(listed))]
    saved_until = listed.changes_saved_until or ranges[-1].ended_at
    backups = [backup for backup in list_backups_after_recording(listed) if backup.created_at < saved_until]
    if backups:
        # A new history has begun with a backup. Its reason is unknown, because only change files contain it.
        backup = backups[-1]
        new_history = RecordedRevisionRange(
            first_revision=backup.revision,
            last_revision=backup.revision,
            started_at=backup.created_at,
            ended_at=saved_until,
            start_reason="unknown",
            backup_names=(backup.name,),
        )
        ranges.append(new_history)
    return ranges


def list_restorable_ranges(listed: BackupList) -> list[RecordedRevisionRange]:
    """Return the revisions and times that can be restored, oldest first. Overlapping ranges are merged."""
    parts = (find_restorable_part(listed, changes) for changes in list_recorded_ranges(listed))
    return merge_overlapping_ranges(filter(None, parts))


def list_parts_without_backup(listed: BackupList) -> list[RecordedRevisionRange]:
    """Return the recorded changes that have no good backup before them, and are not in a restorable range."""
    restorable = list_restorable_ranges(listed)
    parts: list[RecordedRevisionRange] = []
    for changes in listed.spans:
        rest = find_restorable_part(listed, changes)
        if rest is None:
            parts.append(changes)
        elif rest.first_revision > changes.first_revision and rest.started_at - changes.started_at > _MAX_OVERLAP:
            parts.append(replace(changes, last_revision=rest.first_revision - 1, ended_at=rest.started_at))
    # Another recorder may have saved the same changes after a backup.
    return merge_overlapping_ranges(part for part in parts if not any(_contains(one, part) for one in restorable))


def _contains(outer: RecordedRevisionRange, inner: RecordedRevisionRange) -> bool:
    return (
        outer.first_revision <= inner.first_revision <= inner.last_revision <= outer.last_revision
        and outer.started_at <= inner.started_at <= outer.ended_at
    )


def merge_overlapping_ranges(ranges: Iterable[RecordedRevisionRange]) -> list[RecordedRevisionRange]:
    """Merge ranges if both their times and their revisions overlap, because no change is missing between them.

    After a restore, a cluster uses old revisions again, but at a later time. So the ranges before and after a restore
    are not merged.
    """
    merged: list[RecordedRevisionRange] = []
    for one in sorted(ranges, key=lambda one: (one.started_at, one.first_revision)):
        previous = merged[-1] if merged else None
        if previous and one.started_at <= previous.ended_at and one.first_revision <= previous.last_revision + 1:
            merged[-1] = replace(
                previous,
                first_revision=min(previous.first_revision, one.first_revision),
                last_revision=max(previous.last_revision, one.last_revision),
                ended_at=max(previous.ended_at, one.ended_at),
            )
        else:
            merged.append(one)
    return merged
