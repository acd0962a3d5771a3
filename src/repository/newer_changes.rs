//! Finds the changes that were recorded after the newest backup.

use super::{RecordedRevisionRange, Repository, StoredBackup};
use crate::base::clock::format_rfc3339;
use crate::base::error::Result;

/// The time that chooses the newest recorded data: that of `--at now` and `--revision latest`.
pub const LATEST: u64 = u64::MAX;

/// The newest backup of a repository, and the recorded ranges that reach beyond it.
#[derive(Debug)]
pub struct NewerChanges {
    backup: StoredBackup,
    /// The newest range that fits to a backup.
    usable: Option<RecordedRevisionRange>,
    /// The newest range, if it fits to no backup.
    unusable: Option<RecordedRevisionRange>,
}

impl Repository {
    /// Returns the newest revision that can be built from recorded changes, or `None` if the newest backup is newer.
    pub(super) fn find_latest_revision(&self) -> Result<Option<i64>> {
        let Some(NewerChanges { backup, usable, .. }) = self.find_newer_changes(None)? else { return Ok(None) };
        let is_newer = |range: &RecordedRevisionRange| {
            range.last_revision > backup.revision && range.ended_at >= backup.created_at
        };
        Ok(usable.filter(is_newer).map(|range| range.last_revision))
    }

    /// Finds the newest backup and the ranges after it, up to `at` (Unix time in seconds). Returns `None` if there is no
    /// backup.
    pub fn find_newer_changes(&self, at: Option<u64>) -> Result<Option<NewerChanges>> {
        let at = at.unwrap_or(LATEST);
        let mut backups = self.list_unchecked_backups()?;
        let mut ranges = self.list_recorded_revision_ranges(&backups)?;
        ranges.retain(|range| range.started_at < at);
        backups.retain(|backup| backup.created_at <= at);
        let Some(backup) = backups.pop() else { return Ok(None) };
        let is_recent = |range: &RecordedRevisionRange| range.ended_at >= backup.created_at;
        let last = ranges.pop();
        let (usable, unusable) = match last {
            Some(last) if last.backup_names.is_empty() => {
                let earlier = ranges.into_iter().rfind(|range| !range.backup_names.is_empty());
                (earlier.filter(is_recent), Some(last).filter(is_recent))
            }
            last => (last, None),
        };
        Ok(Some(NewerChanges { backup, usable, unusable }))
    }
}

/// Returns warnings about the changes that data up to `revision` lacks. `advice` is followed by the revision with these
/// changes, as in `pass --revision`.
pub fn warn_about_newer_changes(changes: Result<Option<NewerChanges>>, revision: i64, advice: &str) -> Vec<String> {
    let NewerChanges { backup, usable, unusable } = match changes {
        Ok(Some(found)) => found,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![format!("the recorded changes after this backup can't be listed: {error}")],
    };
    let usable = usable.filter(|range| range.last_revision > revision).map(|range| {
        // Changes can have a higher revision than the backup although they were recorded before it. Then either the
        // backup came from a server that had lost writes, or the cluster went back to an older revision.
        let (order, condition) = if range.ended_at < backup.created_at {
            (", before this backup", "Unless the cluster was restored in between")
        } else {
            ("", "To add them")
        };
        let (last, time) = (range.last_revision, format_rfc3339(range.ended_at));
        format!(
            "this backup ends at revision {revision}, but changes were recorded up to revision {last} \
                 ({time}){order}. {condition}, {advice} {last}"
        )
    });
    let unusable = unusable.filter(|range| range.last_revision > revision).map(|range| {
        let (first, last, time) = (range.first_revision, range.last_revision, format_rfc3339(range.ended_at));
        format!(
            "the revisions {first} to {last} ({time}) were recorded, but are left out, because their backup or \
                 earlier changes are missing; see 'dcos-etcdctl list'"
        )
    });
    usable.into_iter().chain(unusable).collect()
}
