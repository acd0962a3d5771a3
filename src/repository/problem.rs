//! Decides which backups of a repository are good.
//!
//! A backup is bad if its time is in the future, if its archive is incomplete, or if its last test restore has failed.
//! All other backups are good. `prune` counts only good backups, and `check` reports the problems of all others.

use std::io;

use serde::Serialize;

use super::catalog::manifest_file_name;
use super::drill::find_backups_whose_last_drill_failed;
use super::{DrillResult, Repository, StoredBackup};
use crate::clock::current_unix_seconds;
use crate::error::{Error, Result};

/// A backup can be this many seconds newer than the clock of this machine, because clocks differ.
pub(super) const MAX_CLOCK_DIFFERENCE: u64 = 10 * 60;

/// Reason why a backup is not good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupProblem {
    /// The time of the backup is in the future. So the clock of this machine, or of the machine that backed up, is
    /// wrong.
    FromFuture,
    /// The last test restore has failed.
    NotRestorable,
    /// The archive is shorter than its manifest says, or the manifest is damaged, for example because another program
    /// is still copying the backup.
    Incomplete,
}

/// Returns whether a backup that started at `created_at` (Unix time in seconds) is newer than the clock of this
/// machine.
pub(crate) fn is_from_future(created_at: u64) -> bool {
    created_at > current_unix_seconds() + MAX_CLOCK_DIFFERENCE
}

/// Sets the problem of each backup that is from the future, or whose last test restore has failed. No archive is
/// checked.
pub(super) fn mark_future_and_unrestorable_backups<'a>(
    backups: &mut [StoredBackup],
    drills: impl IntoIterator<Item = &'a DrillResult>,
) {
    let with_failed_drill = find_backups_whose_last_drill_failed(drills);
    for backup in backups {
        backup.problem = if is_from_future(backup.created_at) {
            Some(BackupProblem::FromFuture)
        } else {
            with_failed_drill.contains(backup.name.as_str()).then_some(BackupProblem::NotRestorable)
        };
    }
}

impl Repository {
    /// Lists all backups that have an archive and a manifest, with their problems, and the results of all test
    /// restores. Both lists are sorted oldest first.
    ///
    /// Checking an archive needs a read of its manifest. So the check begins with the newest backup, and stops at the
    /// first good one. If a manifest can't be read, the archive is treated as complete.
    pub fn list_backups_and_drill_results(&self) -> Result<(Vec<StoredBackup>, Vec<DrillResult>)> {
        let (mut backups, drills) = (self.list_unchecked_backups()?, self.read_drill_results()?);
        mark_future_and_unrestorable_backups(&mut backups, &drills);
        for backup in backups.iter_mut().rev() {
            let _ = self.set_problem_if_incomplete(backup);
            if backup.problem.is_none() {
                break;
            }
        }
        Ok((backups, drills))
    }

    /// Returns why a backup should not be restored: it is incomplete, or its last test restore has failed. Files that
    /// can't be read are ignored, because they must not prevent a restore.
    pub fn find_reason_not_to_restore(&self, backup: &StoredBackup) -> Option<&'static str> {
        let drills = self.read_drill_files_since(backup.created_at.saturating_sub(MAX_CLOCK_DIFFERENCE));
        let mut checked = backup.clone();
        let results = drills.iter().flatten().map(|(_, result)| result);
        mark_future_and_unrestorable_backups(std::slice::from_mut(&mut checked), results);
        let _ = self.set_problem_if_incomplete(&mut checked);
        match checked.problem? {
            BackupProblem::Incomplete => Some("its archive or its manifest is incomplete"),
            BackupProblem::NotRestorable => Some("its last test restore has failed"),
            BackupProblem::FromFuture => None,
        }
    }

    /// Creates the error that refuses to restore a backup with a `problem`, and names the alternatives. `at` is the
    /// wanted time as Unix time in seconds.
    ///
    /// No older backup is chosen automatically, because the members of a cluster could then get different backups.
    pub fn bad_backup_error(&self, bad: &StoredBackup, problem: &str, at: Option<u64>) -> Error {
        let (backups, _) = self.list_backups_and_drill_results().unwrap_or_default();
        let good = backups.iter().rfind(|backup| backup.problem.is_none() && backup.created_at <= bad.created_at);
        let advice = match (good, self.find_newest_range_if_restorable(at)) {
            (Some(good), Ok(Some(changes))) if changes.last_revision > good.revision => format!(
                "To restore all recorded changes, pass --revision {}. The newest good backup is {}",
                changes.last_revision,
                good.path.display()
            ),
            (Some(good), _) => format!("Pass the path of the newest good backup instead: {}", good.path.display()),
            (None, _) => "There is no older good backup".to_owned(),
        };
        Error::invalid_argument(format!(
            "the newest backup is not used, because {problem}. To use it anyway, pass its path {} instead of the \
             repository. {advice}",
            bad.path.display()
        ))
    }

    /// Reads the manifest of a backup, and sets the problem of the backup if its archive is incomplete, if the manifest
    /// is damaged, or if another process has just deleted the manifest.
    pub(super) fn set_problem_if_incomplete(&self, backup: &mut StoredBackup) -> Result<()> {
        /// The field of a manifest file with the size of the archive.
        #[derive(serde::Deserialize)]
        struct ArchiveSizeInManifest {
            archive_size: u64,
        }
        let is_incomplete = match self.snapshots.read(&manifest_file_name(&backup.name)) {
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => true,
            // A copy to a full disk leaves empty files, which must not count as a backup.
            manifest => serde_json::from_slice::<ArchiveSizeInManifest>(&manifest?)
                .ok()
                .is_none_or(|found| backup.size < found.archive_size),
        };
        if is_incomplete {
            backup.problem = Some(BackupProblem::Incomplete);
        }
        Ok(())
    }
}
