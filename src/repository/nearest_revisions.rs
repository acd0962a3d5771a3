//! Finds the nearest revisions that can be restored, for the message about one that can't.

use super::recorded_ranges::is_backup_of_recorded_cluster;
use super::{Repository, StoredBackup};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};

impl Repository {
    /// Adds advice to the error about a missing revision: either that the revision is later than `at` (Unix time in
    /// seconds), or which nearby revisions can be restored.
    pub(super) fn explain_missing_revision(&self, error: Error, at: Option<u64>, revision: i64) -> Error {
        match at {
            Some(at)
                if matches!(error, Error::FutureRevision { .. })
                    && self.is_revision_later_than(revision, at).unwrap_or_default() =>
            {
                let time = format_rfc3339(at);
                let message = format!("revision {revision} is later than --at {time}: pass only one of them");
                Error::RevisionNotRestorable { reason: message.clone(), message, cause: Box::new(error) }
            }
            _ => self.add_nearest_revisions(error, revision),
        }
    }

    /// Returns whether a revision was recorded, or is in a backup, after a time (Unix time in seconds).
    fn is_revision_later_than(&self, revision: i64, unix_seconds: u64) -> Result<bool> {
        let files = self.changes().list_files()?;
        let file = files.find_newest_file_with_revision(revision);
        let is_later_backup = |backup: &StoredBackup| backup.created_at > unix_seconds && backup.revision >= revision;
        Ok(file.is_some_and(|file| file.first_arrival >= unix_seconds)
            || self.list_unchecked_backups()?.iter().any(is_later_backup))
    }

    /// Adds the nearest revisions that can be restored to an error about missing or damaged data. Other errors stay
    /// unchanged.
    pub(super) fn add_nearest_revisions(&self, error: Error, revision: i64) -> Error {
        let (reason, next_revision) = match &error {
            // The changes are damaged, so they can't be added to another backup either.
            Error::Corrupt { .. } => (error.to_string(), None),
            Error::Compacted { compact_revision, .. } => (String::new(), Some(*compact_revision)),
            Error::FutureRevision { .. } => (String::new(), None),
            _ => return error,
        };
        let are_changes_usable = reason.is_empty();
        let reason = if are_changes_usable { "not all changes up to it were recorded" } else { &reason };
        match self.describe_nearest_revisions(revision, are_changes_usable, next_revision) {
            Ok(nearest) => {
                let reason = format!("{reason}; {nearest}");
                let message = format!("revision {revision} can't be restored: {reason}");
                Error::RevisionNotRestorable { message, reason, cause: Box::new(error) }
            }
            Err(_) => error,
        }
    }

    /// Names the nearest revisions before and after `revision` that can be restored. `next_restorable_revision` is the
    /// one after it, if it is known.
    pub(super) fn describe_nearest_revisions(
        &self,
        revision: i64,
        are_changes_usable: bool,
        next_restorable_revision: Option<i64>,
    ) -> Result<String> {
        let (backups, files) = (self.list_unchecked_backups()?, self.changes().list_files()?);
        let mut candidates: Vec<_> = backups.iter().map(|backup| backup.revision).collect();
        if are_changes_usable {
            candidates.extend(files.iter().flat_map(|file| [file.first_revision - 1, file.last_revision]));
        }
        candidates.sort_unstable();
        let describe_if_restorable = |candidate: i64| {
            // A restored cluster uses old revisions again. Only the changes since the restore are used, and older
            // backups do not fit to them.
            let last_file = files.find_newest_file_with_revision(candidate);
            let recording = last_file.map(|file| files.list_files_back_to_gap(file).collect::<Vec<_>>());
            let fits = |backup: &&StoredBackup| {
                recording.as_ref().is_none_or(|recording| is_backup_of_recorded_cluster(backup, recording))
            };
            let equal_backup = backups.iter().filter(fits).rfind(|backup| backup.revision == candidate);
            let can_add_changes = are_changes_usable && recording.is_some();
            if equal_backup.is_none()
                && !(can_add_changes && backups.iter().filter(fits).any(|backup| backup.revision < candidate))
            {
                return None;
            }
            let changes_end = last_file.filter(|file| can_add_changes && file.last_revision == candidate);
            let time = changes_end.map(|file| file.last_arrival).or(equal_backup.map(|backup| backup.created_at));
            let time = time.map(|time| format!(" ({})", format_rfc3339(time))).unwrap_or_default();
            Some(format!("--revision {candidate}{time}"))
        };
        let mut earlier = candidates.iter().rev().filter(|candidate| **candidate < revision);
        let mut later = candidates.iter().filter(|candidate| **candidate > revision);
        let before = earlier.find_map(|candidate| describe_if_restorable(*candidate));
        let after = next_restorable_revision
            .map(|next| format!("--revision {next}"))
            .or_else(|| later.find_map(|candidate| describe_if_restorable(*candidate)));
        let nearest: Vec<_> = before.into_iter().chain(after).collect();
        Ok(if nearest.is_empty() {
            "there is no other backup".to_owned()
        } else {
            format!("use {}", nearest.join(" or "))
        })
    }
}
