//! Dates the changes in a backup by the backups before it. A number of revisions is no time: it can be months.

use super::Window;
use crate::base::error::{Error, Result};
use crate::base::option::{SINCE, UNTIL};
use crate::repository::{Logins, SNAPSHOT_DIR, StoredBackup};
use crate::snapshot::read::SnapshotReader;
use crate::storage::Location;

/// The revision and the Unix time of each backup up to the one that is read, oldest first. Empty for a single file.
#[derive(Debug, Clone, Default)]
pub struct Periods(pub Vec<(i64, u64)>);

impl Periods {
    /// `location` is a repository, or a file, which can lie in one. A repository that can't be listed dates nothing.
    pub(super) fn read(location: &Location, reader: &SnapshotReader) -> Self {
        let folder = location.parent().filter(|folder| folder.file_name() == Some(SNAPSHOT_DIR));
        let repository = folder.and_then(|folder| folder.parent()).map(|top| top.join(""));
        let backups = Logins::list_backups(repository.as_ref().unwrap_or(location)).unwrap_or_default();
        let is_read = |backup: &&StoredBackup| backup.location.to_path() == reader.path();
        let mut older = backups.iter().rev().skip_while(|backup| !is_read(backup));
        let mut found = Vec::from_iter(older.next().map(|own| (reader.current_revision(), own.created_at)));
        for backup in older.filter(|backup| backup.revision > 0 && !backup.without_quorum) {
            // A higher revision is from before a restore.
            if found.last().is_some_and(|(later, _)| backup.revision > *later) {
                break;
            }
            found.push((backup.revision, backup.created_at));
        }
        found.reverse();
        Self(found)
    }

    /// Returns the number of backups that were taken before a revision.
    pub(super) fn find(&self, revision: i64) -> u32 {
        u32::try_from(self.0.partition_point(|(last, _)| *last < revision)).unwrap_or(u32::MAX)
    }

    /// Replaces the times of a window by the revisions that can have been written in them.
    pub(super) fn to_revisions(&self, window: Window, location: &Location) -> Result<Window> {
        if self.0.is_empty() && (window.since, window.until) != (Window::ALL.since, Window::ALL.until) {
            return Err(Error::invalid_argument(format!(
                "{location} is a single snapshot, and etcd stores no times: omit {SINCE} and {UNTIL}"
            )));
        }
        let before = self.0.iter().rfind(|(_, time)| *time < window.since);
        let after = self.0.iter().find(|(_, time)| *time > window.until);
        let first = before.map_or(window.first, |(revision, _)| window.first.max(revision + 1));
        let last = after.map_or(window.last, |(revision, _)| window.last.min(*revision));
        Ok(Window { first, last, ..Window::ALL })
    }
}
