//! Finds the ranges of recorded revisions, and the backups that belong to them. Only the names of files are needed.

use serde::Serialize;

use super::catalog::serialize_rfc3339;
use super::problem::MAX_CLOCK_DIFFERENCE;
use super::{Repository, StoredBackup};
use crate::base::error::Result;
use crate::repository::changes::{ChangeFileList, ChangeFileName, GapReason, RecordingStatus};

/// Consecutive revisions whose changes were recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecordedRevisionRange {
    /// First revision.
    pub first_revision: i64,
    /// Last revision.
    pub last_revision: i64,
    /// Time at which the first revision was received, as Unix time in seconds.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub started_at: u64,
    /// Time at which the last revision was received, as Unix time in seconds.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub ended_at: u64,
    /// Reason why the range does not continue an earlier one.
    pub start_reason: GapReason,
    /// Names of the backups to which the changes can be added. Without a backup, the range can't be restored.
    pub backup_names: Vec<String>,
}

impl RecordedRevisionRange {
    /// Returns the range of revisions in `files_newest_first`, which must be a part of `all_files` without a gap.
    /// Returns `None` if `files_newest_first` is empty.
    fn from_gapless_files(
        files_newest_first: &[ChangeFileName],
        all_files: &ChangeFileList,
        backups: &[StoredBackup],
    ) -> Option<Self> {
        let (first, last) = files_newest_first.last().zip(files_newest_first.first())?;
        // If two ranges continue the same file, only one of them contains the files up to it. A restore of either range
        // uses these files.
        let usable_files: Vec<_> = all_files.list_files_back_to_gap(*last).collect();
        let matching_backups = backups.iter().filter(|backup| is_backup_of_recorded_cluster(backup, &usable_files));
        Some(Self {
            first_revision: first.first_revision,
            last_revision: last.last_revision,
            started_at: first.first_arrival,
            ended_at: last.last_arrival,
            start_reason: all_files.find_reason_for_gap_before(first),
            backup_names: matching_backups.map(|backup| backup.name.clone()).collect(),
        })
    }
}

impl Repository {
    /// Lists the ranges of recorded revisions. The oldest range is the first. No revision is missing inside a range. A
    /// restore of the cluster begins a new range, which can contain the same revisions as an older one. Each
    /// range names those of `backups` that belong to it.
    pub fn list_recorded_revision_ranges(&self, backups: &[StoredBackup]) -> Result<Vec<RecordedRevisionRange>> {
        let all_files = self.changes().list_files()?;
        let sequences = all_files.split_at_gaps_newest_first();
        Ok(sequences
            .iter()
            .rev()
            .filter_map(|files| RecordedRevisionRange::from_gapless_files(files, &all_files, backups))
            .collect())
    }

    /// Returns the newest recorded range that began before the time `at` (Unix time in seconds). The range can end
    /// after `at`, because change files are not split. Returns `None` if there is no such range, or if no backup fits
    /// to it, so that it can't be restored. Older ranges are not searched.
    pub fn find_newest_range_if_restorable(&self, at: Option<u64>) -> Result<Option<RecordedRevisionRange>> {
        let files = self.changes().list_files()?;
        let Some(newest_file) = files.find_newest_file_started_before(at.unwrap_or(u64::MAX)) else { return Ok(None) };
        let newest_files: Vec<_> = files.list_files_back_to_gap(newest_file).collect();
        let range = RecordedRevisionRange::from_gapless_files(&newest_files, &files, &self.list_unchecked_backups()?);
        Ok(range.filter(|range| !range.backup_names.is_empty()))
    }
}

/// Returns the time until which all changes are saved, as Unix time in seconds. This is the time in `status`, unless
/// the newest change files were deleted. `ranges` must be sorted oldest first.
#[must_use]
pub fn find_end_of_saved_data(
    status: RecordingStatus,
    ranges: &[RecordedRevisionRange],
    backups: &[StoredBackup],
) -> u64 {
    // Older ranges and backups are ignored, because they can have higher revisions from before a restore.
    let newest_range = ranges.last();
    let start = newest_range.map_or(0, |range| range.started_at);
    let backups = backups.iter().filter(|backup| backup.created_at >= start);
    let range_end = newest_range.map(|range| (range.last_revision, range.ended_at));
    let revisions_and_times = backups.map(|backup| (backup.revision, backup.created_at)).chain(range_end);
    if revisions_and_times.clone().any(|(revision, _)| revision >= status.last_revision) {
        return status.saved_until;
    }
    revisions_and_times.map(|(_, time)| time).max().unwrap_or_default().min(status.saved_until)
}

/// Returns whether the change files contain the revision of a backup or the next one, and their times match the time of
/// the backup. The times are compared because a cluster uses old revisions again after a restore.
pub(super) fn is_backup_of_recorded_cluster(backup: &StoredBackup, files_newest_first: &[ChangeFileName]) -> bool {
    let find_file = |revision| {
        let index = files_newest_first.partition_point(|file| file.first_revision > revision);
        files_newest_first.get(index).filter(|file| file.contains_revision(revision))
    };
    let (before, after) = (find_file(backup.revision), find_file(backup.revision + 1));
    // If the clock was set back, the later file can have the earlier times.
    let arrivals = || before.iter().chain(&after).flat_map(|file| [file.first_arrival, file.last_arrival]);
    let (Some(first), Some(last)) = (arrivals().min(), arrivals().max()) else { return false };
    (before.is_none() || first <= backup.created_at + MAX_CLOCK_DIFFERENCE)
        && (after.is_none() || last + MAX_CLOCK_DIFFERENCE >= backup.created_at)
}
