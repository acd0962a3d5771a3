//! Decides which backups of a repository are good.
//!
//! A backup is bad if its time is in the future, if its archive is incomplete, or if its last test restore has failed.
//! All other backups are good. `prune` counts only good backups, and `check` reports the problems of all others.
//!
//! A failed read never makes a backup bad. `list` and `check` report a backup that can't be read, and `prune` stops.

use std::io;

use serde::Serialize;

use super::catalog::manifest_file_name;
use super::drill::find_backups_whose_last_drill_failed;
use super::{DrillResult, Repository, StoredBackup};
use crate::base::clock::current_unix_seconds;
use crate::base::error::{Error, Result};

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
    /// The manifest or the archive can't be read, for example because of its storage class. The backup may be good.
    Unreadable,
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

/// Returns whether an error concerns one file, so that other files may still be readable. After other errors, such as
/// an outage of the store, each further read would fail too, and only after all its attempts.
fn is_refused_file(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.raw_os_error().is_some()
        || matches!(source.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound))
}

impl Repository {
    /// Lists all backups that have an archive and a manifest, with their problems, and the results of all test
    /// restores. Both lists are sorted oldest first.
    ///
    /// Checking an archive needs a read of its manifest. So the check begins with the newest backup, and stops at the
    /// first good one.
    ///
    /// # Errors
    /// [`Error::Io`] if the store fails. A file that the store or the disk refuses is only a problem of its backup.
    pub fn list_backups_and_drill_results(&self) -> Result<(Vec<StoredBackup>, Vec<DrillResult>)> {
        let (mut backups, drills) = (self.list_unchecked_backups()?, self.read_drill_results()?);
        mark_future_and_unrestorable_backups(&mut backups, &drills);
        for backup in backups.iter_mut().rev() {
            match self.check_files(backup) {
                Err(error) if !is_refused_file(&error) => return Err(error),
                Err(error) if backup.problem.is_none() => {
                    (backup.problem, backup.read_error) = (Some(BackupProblem::Unreadable), Some(error.to_string()));
                }
                _ => {}
            }
            if backup.problem.is_none() {
                break;
            }
        }
        Ok((backups, drills))
    }

    /// Checks that the archive of a backup is complete, and reads its first byte. A lifecycle rule of a bucket often
    /// moves only the archive to another storage class, because the manifest is too small.
    fn check_files(&self, backup: &mut StoredBackup) -> Result<()> {
        self.set_problem_if_incomplete(backup)?;
        if backup.problem.is_some() || backup.size == 0 {
            return Ok(());
        }
        self.snapshots.check_readable(backup.location.file_name().unwrap_or_default())
    }

    /// Returns why a backup should not be restored: it is incomplete, or its last test restore has failed.
    ///
    /// # Errors
    /// A failed read, unless the other files show a reason. It must not prevent a restore, but needs a warning.
    pub fn find_reason_not_to_restore(&self, backup: &StoredBackup) -> Result<Option<&'static str>> {
        let drills = self.read_drill_files_since(backup.created_at.saturating_sub(MAX_CLOCK_DIFFERENCE));
        let mut checked = backup.clone();
        let results = drills.iter().flatten().map(|(_, result)| result);
        mark_future_and_unrestorable_backups(std::slice::from_mut(&mut checked), results);
        let manifest = self.set_problem_if_incomplete(&mut checked);
        match checked.problem {
            Some(BackupProblem::Incomplete) => Ok(Some("its archive or its manifest is incomplete")),
            Some(BackupProblem::NotRestorable) => Ok(Some("its last test restore has failed")),
            _ => drills.and(manifest).map(|()| None),
        }
    }

    /// Creates the error that refuses to restore a backup with a `problem`, and names the alternatives. `at` is the
    /// wanted time as Unix time in seconds.
    ///
    /// No older backup is chosen automatically, because the members of a cluster could then get different backups.
    pub fn bad_backup_error(&self, bad: &StoredBackup, problem: &str, at: Option<u64>) -> Error {
        let is_candidate = |backup: &StoredBackup| {
            matches!(backup.problem, None | Some(BackupProblem::Unreadable)) && backup.created_at <= bad.created_at
        };
        let good = self.list_backups_and_drill_results().map(|(backups, _)| backups.into_iter().rfind(is_candidate));
        let advice = match (good, self.find_newest_range_if_restorable(at)) {
            (Err(error), _) => format!("The search for an older good backup has failed: {error}"),
            (Ok(Some(StoredBackup { read_error: Some(error), .. })), _) => {
                format!("The next older backup can't be read: {error}")
            }
            (Ok(Some(good)), Ok(Some(changes))) if changes.last_revision > good.revision => format!(
                "To restore all recorded changes, pass --revision {}. The newest good backup is {}",
                changes.last_revision, good.location
            ),
            (Ok(Some(good)), _) => format!("Pass the path of the newest good backup instead: {}", good.location),
            (Ok(None), _) => "There is no older good backup".to_owned(),
        };
        Error::invalid_argument(format!(
            "the newest backup is not used, because {problem}. To use it anyway, pass its path {} instead of the \
             repository. {advice}",
            bad.location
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
        let manifest = self.snapshots.read_json::<ArchiveSizeInManifest>(&manifest_file_name(&backup.name))?;
        // A copy to a full disk leaves empty files, which must not count as a backup.
        if !matches!(manifest, Some(Ok(found)) if backup.size >= found.archive_size) {
            backup.problem = Some(BackupProblem::Incomplete);
        }
        Ok(())
    }
}
