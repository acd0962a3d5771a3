//! Decides which backups of a repository are good.
//!
//! A backup is bad if its time is in the future, if its archive is incomplete, or if its last test restore has failed. All
//! other backups are good.
//! `prune` counts only good backups, and `check` reports the problems of all others.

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
    /// The time of the backup is in the future. So the clock of this machine, or of the machine that backed up, is wrong.
    FromFuture,
    /// The last test restore has failed.
    NotRestorable,
    /// The archive is shorter than its manifest says, or the manifest is damaged, for example because another program
    /// still copies them.
    Incomplete,
}

/// Returns whether a backup that started at `created_at` (Unix time in seconds) is newer than the clock of this machine.
pub(crate) fn is_from_future(created_at: u64) -> bool {
    created_at > current_unix_seconds() + MAX_CLOCK_DIFFERENCE
}

/// Sets the problem of each backup that is from the future, or whose last test restore has failed. No archive is checked.
pub(super) fn set_problems_except_incomplete<'a>(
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
    /// Lists all backups that have an archive and a manifest, with their problems, and the results of all test restores.
    /// The oldest is the first.
    ///
    /// Only the archives of the newest backups are checked, until a good backup is found, because the manifest of each
    /// must be read. If a manifest can't be read, the archive is treated as complete.
    pub fn check_newest_backups_and_read_drills(&self) -> Result<(Vec<StoredBackup>, Vec<DrillResult>)> {
        let (mut backups, drills) = (self.list_unchecked_backups()?, self.read_drill_results()?);
        self.set_problems_of_newest_backups(&mut backups, &drills);
        Ok((backups, drills))
    }

    /// Returns an error if the last of the `backups` is incomplete, or if its last test restore has failed. Files that
    /// can't be read are ignored, because they must not prevent a restore.
    ///
    /// An older backup is not chosen instead, because the members of a cluster could then get different backups.
    pub(super) fn refuse_bad_newest_backup(&self, backups: &mut [StoredBackup]) -> Result<()> {
        self.set_problems_of_newest_backups(backups, &self.read_drill_results().unwrap_or_default());
        let Some(newest) = backups.last() else { return Ok(()) };
        let problem = match newest.problem {
            Some(BackupProblem::Incomplete) => "its archive or its manifest is incomplete",
            Some(BackupProblem::NotRestorable) => "its last test restore has failed",
            Some(BackupProblem::FromFuture) | None => return Ok(()),
        };
        let advice = backups.iter().rfind(|backup| backup.problem.is_none()).map_or_else(
            || "There is no older good backup".to_owned(),
            |good| format!("Pass the path of the newest good backup instead: {}", good.path.display()),
        );
        Err(Error::invalid_argument(format!(
            "the newest backup is not used, because {problem}. To use it anyway, pass its path {} instead of the \
             repository. {advice}",
            newest.path.display()
        )))
    }

    /// Sets the problems of the backups. Checks the archives of the newest ones, until a good backup is found.
    fn set_problems_of_newest_backups(&self, backups: &mut [StoredBackup], drills: &[DrillResult]) {
        set_problems_except_incomplete(backups, drills);
        for backup in backups.iter_mut().rev() {
            let _ = self.set_problem_if_incomplete(backup);
            if backup.problem.is_none() {
                break;
            }
        }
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
