//! Finds the snapshot file for a revision, or builds it from a backup and the recorded changes.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::data_at_time::choose_data_at_time;
use super::recorded_ranges::is_backup_of_recorded_cluster;
use super::{Repository, StoredBackup};
use crate::change_log::{
    BackupWithChanges, COMPARED_REVISIONS, ChangeFileList, ChangeFileName, ChangeLog, OTHER_HISTORY,
};
use crate::durable::proc_fd_path;
use crate::encryption::Identities;
use crate::error::{Error, Result};
use crate::history::SnapshotReader;
use crate::progress::Progress;
use crate::snapshot::{VerifiedSnapshot, VerifyOptions, with_temp_file_elsewhere_if_full};

/// A snapshot file, and the revision at which it must be read.
#[derive(Debug)]
pub struct SnapshotFileAtRevision {
    /// Path or URL of the file. It is valid as long as this object exists.
    pub path: PathBuf,
    /// The revision, if the file also contains later changes. `None` if the newest revision is wanted.
    pub revision: Option<i64>,
    /// The backup in a repository that is used. `None` if a snapshot file was given.
    pub backup: Option<StoredBackup>,
    /// Warnings that the data may be older than the wanted time.
    pub warnings: Vec<String>,
    /// Keeps the temporary file open, if the snapshot was built from the backup and the recorded changes.
    _built_file: Option<File>,
}

impl SnapshotFileAtRevision {
    fn in_backup(backup: StoredBackup, revision: Option<i64>) -> Self {
        Self { path: backup.path.clone(), revision, backup: Some(backup), warnings: Vec::new(), _built_file: None }
    }
}

/// Result of [`find_snapshot_or_call_build`].
pub(super) enum ExistingOrBuilt<T> {
    /// An existing file contains the revision.
    Existing(SnapshotFileAtRevision),
    /// The revision needs recorded changes. The value is the result of the [`BuildFunction`].
    Built(T),
}

/// Function that builds a database from a backup and recorded changes: in a temporary file, or in a new member.
pub(super) type BuildFunction<'a, T> = &'a dyn Fn(&StoredBackup, &BackupWithChanges<'_>) -> Result<T>;

/// Finds the snapshot file for a time (`at`, Unix time in seconds) or a revision. `path` is a snapshot file, or a
/// repository. Without a time and a revision, the newest backup of a repository is used.
///
/// In a repository with recorded changes, the snapshot can be built in a temporary file. Without recorded changes, the
/// result is that of [`Repository::find_backup`].
///
/// # Errors
/// The errors of [`Repository::find_backup`]. [`Error::InvalidArgument`] if `at` is given, and `path` is a file.
/// [`Error::Corrupt`] if the recorded changes are damaged or incomplete.
pub fn find_or_build_snapshot(
    path: &Path,
    at: Option<u64>,
    revision: Option<i64>,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<SnapshotFileAtRevision> {
    let build = |backup: &StoredBackup, changes: &BackupWithChanges<'_>| build_temp_file(backup, changes, progress);
    let mut warnings = Vec::new();
    let (ExistingOrBuilt::Existing(snapshot) | ExistingOrBuilt::Built(snapshot)) =
        find_snapshot_or_call_build(path, at, revision, identities, progress, &build, &mut warnings)?;
    Ok(SnapshotFileAtRevision { warnings, ..snapshot })
}

/// Does the same as [`find_or_build_snapshot`], but calls `build` instead of building a temporary file.
///
/// If `build` finds that the changes do not belong to the backup, it is called again with the next best backup.
/// If the data is not proven to be that of the time `at`, a warning is added to `warnings`.
pub(super) fn find_snapshot_or_call_build<T>(
    path: &Path,
    at: Option<u64>,
    revision: Option<i64>,
    identities: &Identities,
    progress: &dyn Progress,
    build: BuildFunction<'_, T>,
    warnings: &mut Vec<String>,
) -> Result<ExistingOrBuilt<T>> {
    let Some(repository) = Repository::at_path_if_repository(path)? else {
        if at.is_some() {
            let path = path.display();
            let message =
                format!("--at needs a repository, but {path} is a single file: omit --at, or pass the repository");
            return Err(Error::invalid_argument(message));
        }
        let file = SnapshotFileAtRevision {
            path: path.to_owned(),
            revision,
            backup: None,
            warnings: Vec::new(),
            _built_file: None,
        };
        return Ok(ExistingOrBuilt::Existing(file));
    };
    if (at.is_some() || revision.is_some())
        && let Some(snapshot) =
            repository.build_snapshot_if_recorded(at, revision, identities, progress, build, warnings)?
    {
        return Ok(snapshot);
    }
    let backup = repository.find_backup(at, revision)?;
    if let Some(revision) = revision {
        // A compaction may have removed the revision from the backup.
        let reader = SnapshotReader::open_snapshot(&backup.path, identities, progress)?;
        let resolved = reader.resolve_revision(Some(revision));
        resolved.map_err(|error| repository.explain_missing_revision(error, at, revision))?;
    }
    Ok(ExistingOrBuilt::Existing(SnapshotFileAtRevision::in_backup(backup, revision)))
}

impl Repository {
    /// Builds the snapshot at a time or a revision. Returns `None` if the changes were not recorded, if there is no
    /// backup for the revision, or if a later backup is closer to the time.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if changes are missing between the time and the backup before it.
    fn build_snapshot_if_recorded<T>(
        &self,
        at: Option<u64>,
        revision: Option<i64>,
        identities: &Identities,
        progress: &dyn Progress,
        build: BuildFunction<'_, T>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<ExistingOrBuilt<T>>> {
        let change_log = ChangeLog::at_path_or_url(&self.path)?;
        let (files, backups, until) =
            (change_log.list_files()?, self.list_unchecked_backups()?, at.unwrap_or(u64::MAX));
        let Some(newest_file) = files.find_newest_file_started_before(until) else { return Ok(None) };
        let is_time_of_backup = backups.iter().any(|backup| backup.created_at == until);
        let (last_file, chosen_revision) = if let Some(revision) = revision {
            let files_until = files.clone().keep_files_started_before(until);
            let Some(last_file) = files_until.find_newest_file_with_revision(revision) else {
                let current_revision = newest_file.last_revision;
                if revision <= current_revision || has_backup_after_changes(&backups, until, &files, newest_file) {
                    return Ok(None);
                }
                return Err(self.explain_missing_revision(
                    Error::FutureRevision { revision, current_revision },
                    at,
                    revision,
                ));
            };
            let is_in_newest_changes =
                files.list_files_back_to_gap(newest_file).any(|file| file.contains_revision(revision));
            let recorded_files: Vec<_> = files.list_files_back_to_gap(last_file).collect();
            if !is_in_newest_changes
                && self.has_later_backup_with_other_data(
                    at,
                    revision,
                    &change_log,
                    &recorded_files,
                    identities,
                    progress,
                )?
            {
                return Ok(None);
            }
            (last_file, revision)
        } else {
            let data = choose_data_at_time(until, &change_log, &files, newest_file, &backups, identities)?;
            warnings.extend(data.warning);
            let Some(recorded_revision) = data.recorded_revision else { return Ok(None) };
            (newest_file, recorded_revision)
        };
        let (files, backups) = choose_files_and_backups_for_revision(
            &change_log,
            &files,
            last_file,
            chosen_revision,
            until,
            backups,
            identities,
        )?;
        let recording_start = files.last().map_or(0, |first_file| first_file.first_arrival);
        let mut first_error = None;
        for backup in backups {
            match use_backup_or_build_snapshot(
                &backup,
                &change_log,
                &files,
                chosen_revision,
                identities,
                progress,
                build,
            ) {
                Err(error) if can_other_backup_be_used(&error, &backup) => {
                    first_error.get_or_insert(error);
                }
                // If this backup has compacted the revision, later backups have too, so the search ends. A backup from
                // before the recording does not end it, because the cluster may have been restored since then.
                Err(Error::Compacted { .. })
                    if backup.revision > chosen_revision && backup.created_at >= recording_start =>
                {
                    break;
                }
                Err(Error::Compacted { .. }) => {}
                Err(error) => return Err(self.add_nearest_revisions(error, chosen_revision)),
                Ok(snapshot) => return Ok(Some(snapshot)),
            }
        }
        match first_error {
            Some(error) => Err(self.add_nearest_revisions(error, chosen_revision)),
            None if revision.is_some() => {
                // No backup matches the change files by time. A clock may have been wrong, so search a backup by
                // revision, and compare its data with the changes.
                let backup = self.find_backup(at, revision)?;
                if backup.revision < chosen_revision {
                    return Ok(None);
                }
                use_backup_or_build_snapshot(&backup, &change_log, &files, chosen_revision, identities, progress, build)
                    .map(Some)
                    .map_err(|error| self.add_nearest_revisions(error, chosen_revision))
            }
            None if is_time_of_backup => Ok(None),
            None => Err(Error::invalid_argument(format!(
                "--at: the cluster was at revision {chosen_revision}, but not all changes since the last backup were \
                 recorded; {}",
                self.describe_nearest_revisions(chosen_revision, true, None)?
            ))),
        }
    }

    /// Returns whether a backup after the recorded changes has other data at a revision. Then the cluster was restored,
    /// and has used the revision again before recording continued.
    fn has_later_backup_with_other_data(
        &self,
        at: Option<u64>,
        revision: i64,
        change_log: &ChangeLog,
        recorded_files: &[ChangeFileName],
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<bool> {
        let backup = self.find_backup(at, Some(revision))?;
        let recorded_at = recorded_files.first().map_or(0, |last_file| last_file.last_arrival);
        if backup.revision < revision || backup.created_at <= recorded_at {
            return Ok(false);
        }
        let build = |backup: &StoredBackup, changes: &BackupWithChanges<'_>| build_temp_file(backup, changes, progress);
        match use_backup_or_build_snapshot(&backup, change_log, recorded_files, revision, identities, progress, &build)
        {
            Err(Error::Corrupt { defects, .. }) => Ok(defects.iter().any(|defect| defect.code == OTHER_HISTORY)),
            Err(Error::Interrupted) => Err(Error::Interrupted),
            // Without the revision, the backup can't be compared.
            _ => Ok(false),
        }
    }
}

/// Returns the change files from which the snapshot at a revision is built, newest first, and the backups to which they
/// can be added. The best backup is the first. `until_unix_seconds` is the wanted time.
///
/// Older files and backups are preferred, because new ones can appear between the restores of two members, above all if
/// the restored members already run. All members must use the same backup, or else their users, roles and cluster id
/// would differ.
fn choose_files_and_backups_for_revision(
    change_log: &ChangeLog,
    files: &ChangeFileList,
    last_file: ChangeFileName,
    revision: i64,
    until_unix_seconds: u64,
    mut backups: Vec<StoredBackup>,
    identities: &Identities,
) -> Result<(Vec<ChangeFileName>, Vec<StoredBackup>)> {
    let files_with_revision: Vec<_> = files.iter().copied().filter(|file| file.contains_revision(revision)).collect();
    let recorded_at = files_with_revision.iter().map(|file| file.last_arrival).min().unwrap_or(until_unix_seconds);
    // A backup of `revision` that was taken after the revision was recorded may come from the restored cluster.
    let is_late = |backup: &StoredBackup| {
        backup.created_at > until_unix_seconds || (backup.revision == revision && backup.created_at > recorded_at)
    };
    let list_files = |last_file| -> Vec<_> { files.list_files_back_to_gap(last_file).collect() };
    let has_backup = |files: &[ChangeFileName]| {
        let mut earlier_backups = backups.iter().filter(|backup| backup.revision <= revision && !is_late(backup));
        earlier_backups.any(|backup| is_backup_of_recorded_cluster(backup, files))
    };
    let mut chosen_files = list_files(last_file);
    if !has_backup(&chosen_files) {
        // Another recorder may have recorded the same changes after a backup.
        let mut other_recordings: Vec<_> = files_with_revision.into_iter().map(list_files).collect();
        other_recordings.retain(|files| has_backup(files));
        other_recordings.sort_by_key(|files| (files.last().map(|file| file.first_arrival), files.first().copied()));
        for other_files in other_recordings {
            if change_log.have_same_last_changes([&chosen_files, &other_files], revision, identities)? {
                chosen_files = other_files;
                break;
            }
        }
    }
    backups.retain(|backup| is_backup_of_recorded_cluster(backup, &chosen_files));
    // A backup before the revision is preferred, because a later one may have compacted the revision.
    backups.sort_by_key(|backup| {
        let age_order = if is_late(backup) { backup.created_at } else { u64::MAX - backup.created_at };
        (backup.revision > revision, is_late(backup), backup.revision.abs_diff(revision), age_order)
    });
    Ok((chosen_files, backups))
}

/// Returns whether any backup was taken after the changes up to `newest_file`, and not after `until_unix_seconds`.
pub(super) fn has_backup_after_changes(
    backups: &[StoredBackup],
    until_unix_seconds: u64,
    files: &ChangeFileList,
    newest_file: ChangeFileName,
) -> bool {
    let newest_files: Vec<_> = files.list_files_back_to_gap(newest_file).collect();
    backups.iter().any(|backup| {
        (newest_file.last_arrival + 1..=until_unix_seconds).contains(&backup.created_at)
            // A backup of the same cluster with a lower revision is older than the changes, even if a wrong clock gave
            // it a later time.
            && (backup.revision >= newest_file.last_revision || !is_backup_of_recorded_cluster(backup, &newest_files))
    })
}

/// Returns whether the snapshot can perhaps be built from another backup, after an error with this one.
fn can_other_backup_be_used(error: &Error, backup: &StoredBackup) -> bool {
    match error {
        // The backup may be older than a restore of the cluster, and the changes newer, or the other way round.
        Error::Corrupt { path, defects } => {
            *path == backup.path || defects.iter().any(|defect| defect.code == OTHER_HISTORY)
        }
        Error::NotASnapshot { .. } => true,
        _ => false,
    }
}

/// Returns the backup if it contains the revision. Otherwise calls `build` with the backup and the change files up to
/// this revision, which have no gap.
fn use_backup_or_build_snapshot<T>(
    stored_backup: &StoredBackup,
    change_log: &ChangeLog,
    files_newest_first: &[ChangeFileName],
    revision: i64,
    identities: &Identities,
    progress: &dyn Progress,
    build: BuildFunction<'_, T>,
) -> Result<ExistingOrBuilt<T>> {
    let backup_path = stored_backup.path.as_path();
    let options = VerifyOptions { identities: identities.clone(), skip_hash_check: false };
    let backup = VerifiedSnapshot::open_and_verify(backup_path, &options, progress)?;
    let contents = backup.contents();
    // A backup can be newer than the revision in its name, or older if its server had lost writes.
    let first_needed = contents.current_revision().min(revision) + 1 - COMPARED_REVISIONS;
    let mut change_files: Vec<_> =
        files_newest_first.iter().copied().take_while(|file| file.last_revision >= first_needed).collect();
    change_files.reverse();
    let with_changes = BackupWithChanges {
        backup: &backup,
        backup_path,
        change_log,
        change_files: &change_files,
        identities,
        revision,
    };
    if contents.current_revision() >= revision {
        if let Some(compact_revision) = contents.meta.compact_revision().filter(|compacted| *compacted > revision) {
            return Err(Error::Compacted { revision, compact_revision });
        }
        with_changes.check_that_backup_contains_changes(progress)?;
        return Ok(ExistingOrBuilt::Existing(SnapshotFileAtRevision::in_backup(stored_backup.clone(), Some(revision))));
    }
    build(stored_backup, &with_changes).map(ExistingOrBuilt::Built)
}

/// Writes the database of a backup with recorded changes into a temporary file.
fn build_temp_file(
    backup: &StoredBackup,
    changes: &BackupWithChanges<'_>,
    progress: &dyn Progress,
) -> Result<SnapshotFileAtRevision> {
    let file = with_temp_file_elsewhere_if_full(&backup.path, |file, _| {
        changes.write_database(file, progress)?;
        file.try_clone().map_err(Error::io("opening", &backup.path))
    })?;
    let path = proc_fd_path(&file);
    Ok(SnapshotFileAtRevision {
        path,
        _built_file: Some(file),
        ..SnapshotFileAtRevision::in_backup(backup.clone(), None)
    })
}

#[cfg(test)]
mod tests;
