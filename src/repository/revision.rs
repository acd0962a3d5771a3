//! Finds the snapshot file for a revision or a time, or builds it from a backup and the recorded changes.
//!
//! For a time, the last known data before it is chosen: a recorded revision, or a backup that is newer than the
//! recording. The next recorded change decides whether this data is right:
//!
//! - If this change was written after the time, the data is proven.
//! - If it may have been written before the time, the time is refused.
//! - If there is no such change, because the recording ends or the cluster was restored, a restore warns.

use std::fs::File;

use super::recorded_ranges::is_backup_of_recorded_cluster;
use super::{LATEST, Repository, StoredBackup};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::repository::changes::{
    BackupWithChanges, COMPARED_REVISIONS, ChangeFileList, ChangeFileName, ChangeLog, OTHER_HISTORY, RevisionAtTime,
};
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions, with_temp_file_elsewhere_if_full};
use crate::storage::Location;
use crate::storage::disk::proc_fd_path;
use crate::storage::encryption::Identities;

/// The data that is wanted from a snapshot file or a repository. The default is the newest backup.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// Unix time in seconds, or [`LATEST`].
    pub at: Option<u64>,
    /// Revision.
    pub revision: Option<i64>,
    /// True if versions are kept that the cluster has compacted after the backup.
    pub keep_history: bool,
}

/// A snapshot file, and the revision at which it must be read.
#[derive(Debug)]
pub struct SnapshotFileAtRevision {
    /// Location of the file. It is valid as long as this object exists.
    pub location: Location,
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
    fn in_file(location: &Location, revision: Option<i64>) -> Self {
        Self { location: location.clone(), revision, backup: None, warnings: Vec::new(), _built_file: None }
    }

    fn in_backup(backup: &StoredBackup, revision: Option<i64>) -> Self {
        Self { backup: Some(backup.clone()), ..Self::in_file(&backup.location, revision) }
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

/// Finds the snapshot file for a time or a revision. `location` is a snapshot file, or a repository.
///
/// In a repository with recorded changes, the snapshot can be built in a temporary file. Without recorded changes, the
/// result is that of [`Repository::find_backup`].
///
/// # Errors
/// The errors of [`Repository::find_backup`]. [`Error::InvalidArgument`] if a time is given, and `location` is a file.
/// [`Error::Corrupt`] if the recorded changes are damaged or incomplete.
pub fn find_or_build_snapshot(
    location: &Location,
    Selection { at, revision, keep_history }: Selection,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<SnapshotFileAtRevision> {
    let build = |backup: &StoredBackup, changes: &BackupWithChanges<'_>| {
        build_temp_file(backup, &BackupWithChanges { keep_history, ..*changes }, progress)
    };
    let (ExistingOrBuilt::Existing(snapshot) | ExistingOrBuilt::Built(snapshot), warning) =
        find_snapshot_or_call_build(location, at, revision, identities, progress, &build)?;
    Ok(SnapshotFileAtRevision { warnings: Vec::from_iter(warning), ..snapshot })
}

/// Does the same as [`find_or_build_snapshot`], but calls `build` instead of building a temporary file. Also returns a
/// warning if the data is not proven to be that of the time `at`.
///
/// If `build` finds that the changes do not belong to the backup, it is called again with the next best backup.
pub(super) fn find_snapshot_or_call_build<T>(
    location: &Location,
    at: Option<u64>,
    revision: Option<i64>,
    identities: &Identities,
    progress: &dyn Progress,
    build: BuildFunction<'_, T>,
) -> Result<(ExistingOrBuilt<T>, Option<String>)> {
    let Some(repository) = Repository::detect(location) else {
        if at.is_some_and(|at| at != LATEST) {
            let message =
                format!("--at needs a repository, but {location} is a single file: omit --at, or pass the repository");
            return Err(Error::invalid_argument(message));
        }
        return Ok((ExistingOrBuilt::Existing(SnapshotFileAtRevision::in_file(location, revision)), None));
    };
    let (at, revision) = match (at, revision) {
        (Some(LATEST), None) => (None, repository.find_latest_revision()?),
        given => given,
    };
    let start_search = || RecordingSearch::new(&repository, at, identities, progress);
    let (recorded, warning) = match (revision, at) {
        (Some(revision), _) => (start_search()?.find_snapshot_at_revision(revision, build)?, None),
        (None, Some(_)) => start_search()?.find_snapshot_at_time(build)?,
        (None, None) => (None, None),
    };
    if let Some(snapshot) = recorded {
        return Ok((snapshot, warning));
    }
    let backup = repository.find_backup(at, revision)?;
    if let Some(revision) = revision {
        // A compaction may have removed the revision from the backup.
        let reader = SnapshotReader::open_snapshot(&backup.location, identities, progress)?;
        let resolved = reader.resolve_revision(Some(revision));
        resolved.map_err(|error| repository.explain_missing_revision(error, at, revision))?;
    }
    Ok((ExistingOrBuilt::Existing(SnapshotFileAtRevision::in_backup(&backup, revision)), warning))
}

/// The data that is chosen for a time.
struct DataAtTime {
    /// The recorded revision. `None` if the newest backup up to the time is used instead.
    recorded_revision: Option<i64>,
    /// Warning if the data is not proven.
    warning: Option<String>,
}

/// A search for a revision or a time in the recorded changes of a repository.
struct RecordingSearch<'a> {
    repository: &'a Repository,
    change_log: ChangeLog,
    files: ChangeFileList,
    /// All backups. The oldest backup is the first.
    backups: Vec<StoredBackup>,
    /// The wanted time as Unix time in seconds.
    at: Option<u64>,
    identities: &'a Identities,
    progress: &'a dyn Progress,
}

impl<'a> RecordingSearch<'a> {
    fn new(
        repository: &'a Repository,
        at: Option<u64>,
        identities: &'a Identities,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let change_log = repository.changes().clone();
        let (files, backups) = (change_log.list_files()?, repository.list_unchecked_backups()?);
        Ok(Self { repository, change_log, files, backups, at, identities, progress })
    }

    /// Returns the wanted time, or the latest possible time if only a revision is wanted.
    fn wanted_time_or_max(&self) -> u64 {
        self.at.unwrap_or(u64::MAX)
    }

    /// Returns `last_file` and the files before it, newest first. Ends at the first gap.
    fn list_files_back_to_gap(&self, last_file: ChangeFileName) -> Vec<ChangeFileName> {
        self.files.list_files_back_to_gap(last_file).collect()
    }

    /// Finds or builds the snapshot at a revision. Returns `None` if the revision was not recorded, or if there is no
    /// backup for it.
    fn find_snapshot_at_revision<T>(
        &self,
        revision: i64,
        build: BuildFunction<'_, T>,
    ) -> Result<Option<ExistingOrBuilt<T>>> {
        let Some(newest_file) = self.files.find_newest_file_started_before(self.wanted_time_or_max()) else {
            return Ok(None);
        };
        let files_until = self.files.clone().keep_files_started_before(self.wanted_time_or_max());
        let Some(last_file) = files_until.find_newest_file_with_revision(revision) else {
            let current_revision = newest_file.last_revision;
            if revision <= current_revision || self.has_backup_after_changes(newest_file) {
                return Ok(None);
            }
            let error = Error::FutureRevision { revision, current_revision };
            return Err(self.repository.explain_missing_revision(error, self.at, revision));
        };
        let is_in_newest_changes =
            self.files.list_files_back_to_gap(newest_file).any(|file| file.contains_revision(revision));
        if !is_in_newest_changes && self.has_later_backup_with_other_data(last_file, revision)? {
            return Ok(None);
        }
        let (files, backups) = self.choose_files_and_backups(last_file, revision)?;
        if let Some(snapshot) = self.use_first_suitable_backup(&backups, &files, revision, build)? {
            return Ok(Some(snapshot));
        }
        // No backup matches the change files by time. A clock may have been wrong, so search a backup by revision, and
        // compare its data with the changes.
        let backup = self.repository.find_backup(self.at, Some(revision))?;
        if backup.revision < revision {
            return Ok(None);
        }
        let snapshot = self.use_backup_or_build_snapshot(&backup, &files, revision, build);
        snapshot.map(Some).map_err(|error| self.repository.add_nearest_revisions(error, revision))
    }

    /// Finds or builds the snapshot at the wanted time. It is `None` if no changes were recorded before the time, or if
    /// a backup must be used instead. Also returns a warning if the chosen data is not proven.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if changes are missing between the time and the backup before it.
    fn find_snapshot_at_time<T>(
        &self,
        build: BuildFunction<'_, T>,
    ) -> Result<(Option<ExistingOrBuilt<T>>, Option<String>)> {
        let Some(last_file) = self.files.find_newest_file_started_before(self.wanted_time_or_max()) else {
            return Ok((None, None));
        };
        let DataAtTime { recorded_revision, warning } = self.choose_data_at_time(last_file)?;
        let Some(revision) = recorded_revision else { return Ok((None, warning)) };
        let (files, backups) = self.choose_files_and_backups(last_file, revision)?;
        let snapshot = self.use_first_suitable_backup(&backups, &files, revision, build)?;
        let is_time_of_backup = self.backups.iter().any(|backup| backup.created_at == self.wanted_time_or_max());
        if snapshot.is_none() && !is_time_of_backup {
            return Err(Error::invalid_argument(format!(
                "--at: the cluster was at revision {revision}, but not all changes since the last backup were \
                 recorded; {}",
                self.repository.describe_nearest_revisions(revision, true, None)?
            )));
        }
        Ok((snapshot, warning))
    }

    /// Chooses the data for the wanted time. `last_file` is the newest file that began before it.
    ///
    /// # Errors
    /// The errors of [`ChangeLog::find_last_revision_at`].
    fn choose_data_at_time(&self, last_file: ChangeFileName) -> Result<DataAtTime> {
        let (at, change_log) = (self.wanted_time_or_max(), &self.change_log);
        let use_recording = |found: RevisionAtTime| DataAtTime {
            recorded_revision: Some(found.revision),
            warning: self.warn_if_not_proven(found, last_file.last_arrival),
        };
        let find_recorded_revision = || change_log.find_last_revision_at(at, &last_file, &self.files, self.identities);
        let has_later_backup = self.has_backup_after_changes(last_file);
        match self.backups.iter().rfind(|backup| backup.created_at <= at) {
            // The time of a backup is rounded down, so this backup can contain changes after `at`, and the recording is
            // more exact. But the time of a backup is never refused.
            Some(backup) if backup.created_at == at => match find_recorded_revision() {
                Ok(found) if !has_later_backup || (found.is_proven && found.revision < backup.revision) => {
                    Ok(use_recording(found))
                }
                Ok(_) | Err(Error::InvalidArgument { .. } | Error::Corrupt { .. }) => {
                    Ok(DataAtTime { recorded_revision: None, warning: None })
                }
                Err(error) => Err(error),
            },
            Some(backup) if has_later_backup => {
                let found =
                    change_log.check_revision_with_next_file(at, backup.revision, &self.files, self.identities)?;
                Ok(DataAtTime { recorded_revision: None, warning: self.warn_if_not_proven(found, backup.created_at) })
            }
            _ => find_recorded_revision().map(use_recording),
        }
    }

    /// Returns a warning if the cluster may have changed between `known_at`, when it had the found revision, and the
    /// wanted time.
    fn warn_if_not_proven(&self, found: RevisionAtTime, known_at: u64) -> Option<String> {
        let (RevisionAtTime { revision, is_proven }, at) = (found, self.wanted_time_or_max());
        if is_proven {
            return None;
        }
        // The status describes only the end of the newest recording. It never decides which data is restored, because
        // it can change between the restores of two members.
        let is_newest_recording = self.files.find_first_file_started_since(at).is_none();
        let status = if is_newest_recording { self.change_log.read_status().ok().flatten() } else { None };
        let status = status.filter(|status| status.last_revision == revision);
        let known_until = status.map_or(known_at, |status| status.saved_until.max(known_at));
        (known_until < at).then(|| {
            let [known_until, at] = [known_until, at].map(format_rfc3339);
            format!(
                "the data is that of {known_until} (revision {revision}): nothing was recorded between then and {at}, \
                 so any changes in between are missing"
            )
        })
    }

    /// Returns whether any backup was taken after the changes up to `newest_file`, and not after the wanted time.
    fn has_backup_after_changes(&self, newest_file: ChangeFileName) -> bool {
        let newest_files = self.list_files_back_to_gap(newest_file);
        self.backups.iter().any(|backup| {
            let is_taken_later =
                (newest_file.last_arrival + 1..=self.wanted_time_or_max()).contains(&backup.created_at);
            // A backup of the same cluster with a lower revision is older than the changes, even if a wrong clock gave
            // it a later time.
            let has_older_data =
                backup.revision < newest_file.last_revision && is_backup_of_recorded_cluster(backup, &newest_files);
            is_taken_later && !has_older_data
        })
    }

    /// Returns whether a backup after `last_file` has other data at a revision of this file. Then the cluster was
    /// restored, and has used the revision again before recording continued.
    fn has_later_backup_with_other_data(&self, last_file: ChangeFileName, revision: i64) -> Result<bool> {
        let backup = self.repository.find_backup(self.at, Some(revision))?;
        if backup.revision < revision || backup.created_at <= last_file.last_arrival {
            return Ok(false);
        }
        let build =
            |backup: &StoredBackup, changes: &BackupWithChanges<'_>| build_temp_file(backup, changes, self.progress);
        match self.use_backup_or_build_snapshot(&backup, &self.list_files_back_to_gap(last_file), revision, &build) {
            Err(Error::Corrupt { defects, .. }) => Ok(defects.iter().any(|defect| defect.code == OTHER_HISTORY)),
            Err(error @ (Error::Interrupted | Error::Io { .. })) => Err(error),
            // Without the revision, the backup can't be compared.
            _ => Ok(false),
        }
    }

    /// Returns the change files from which the snapshot at a revision is built, newest first, and the backups to which
    /// they can be added. The best backup is the first.
    ///
    /// Older files and backups are preferred, because new ones can appear between the restores of two members, above
    /// all if the restored members already run. All members must use the same backup, or else their users, roles and
    /// cluster id would differ.
    fn choose_files_and_backups(
        &self,
        last_file: ChangeFileName,
        revision: i64,
    ) -> Result<(Vec<ChangeFileName>, Vec<StoredBackup>)> {
        let files_with_revision: Vec<_> =
            self.files.iter().copied().filter(|file| file.contains_revision(revision)).collect();
        let recorded_at =
            files_with_revision.iter().map(|file| file.last_arrival).min().unwrap_or(self.wanted_time_or_max());
        // A backup of `revision` that was taken after the revision was recorded may come from the restored cluster.
        let is_late = |backup: &StoredBackup| {
            backup.created_at > self.wanted_time_or_max()
                || (backup.revision == revision && backup.created_at > recorded_at)
        };
        let has_backup = |files: &[ChangeFileName]| {
            let mut earlier_backups =
                self.backups.iter().filter(|backup| backup.revision <= revision && !is_late(backup));
            earlier_backups.any(|backup| is_backup_of_recorded_cluster(backup, files))
        };
        let mut chosen_files = self.list_files_back_to_gap(last_file);
        if !has_backup(&chosen_files) {
            // Another recorder may have recorded the same changes after a backup.
            let mut other_recordings: Vec<_> =
                files_with_revision.into_iter().map(|file| self.list_files_back_to_gap(file)).collect();
            other_recordings.retain(|files| has_backup(files));
            other_recordings.sort_by_key(|files| (files.last().map(|file| file.first_arrival), files.first().copied()));
            for other_files in other_recordings {
                if self.change_log.have_same_last_changes([&chosen_files, &other_files], revision, self.identities)? {
                    chosen_files = other_files;
                    break;
                }
            }
        }
        let mut backups = self.backups.clone();
        backups.retain(|backup| is_backup_of_recorded_cluster(backup, &chosen_files));
        // A backup before the revision is preferred, because a later one may have compacted the revision.
        backups.sort_by_key(|backup| {
            let age_order = if is_late(backup) { backup.created_at } else { u64::MAX - backup.created_at };
            (backup.revision > revision, is_late(backup), backup.revision.abs_diff(revision), age_order)
        });
        Ok((chosen_files, backups))
    }

    /// Calls [`Self::use_backup_or_build_snapshot`] for one backup after the other, until it succeeds. Returns `None`
    /// if there is no backup, or if the backups have compacted the revision.
    fn use_first_suitable_backup<T>(
        &self,
        backups: &[StoredBackup],
        files_newest_first: &[ChangeFileName],
        revision: i64,
        build: BuildFunction<'_, T>,
    ) -> Result<Option<ExistingOrBuilt<T>>> {
        let recording_start = files_newest_first.last().map_or(0, |first_file| first_file.first_arrival);
        let mut first_error = None;
        for backup in backups {
            match self.use_backup_or_build_snapshot(backup, files_newest_first, revision, build) {
                Err(error) if can_other_backup_be_used(&error, backup) => {
                    first_error.get_or_insert(error);
                }
                // If this backup has compacted the revision, later backups have too, so the search ends. A backup from
                // before the recording does not end it, because the cluster may have been restored since then.
                Err(Error::Compacted { .. }) if backup.revision > revision && backup.created_at >= recording_start => {
                    break;
                }
                Err(Error::Compacted { .. }) => {}
                Err(error) => return Err(self.repository.add_nearest_revisions(error, revision)),
                Ok(snapshot) => return Ok(Some(snapshot)),
            }
        }
        first_error.map_or(Ok(None), |error| Err(self.repository.add_nearest_revisions(error, revision)))
    }

    /// Returns the backup if it contains the revision. Otherwise calls `build` with the backup and the change files up
    /// to this revision, which have no gap.
    fn use_backup_or_build_snapshot<T>(
        &self,
        stored_backup: &StoredBackup,
        files_newest_first: &[ChangeFileName],
        revision: i64,
        build: BuildFunction<'_, T>,
    ) -> Result<ExistingOrBuilt<T>> {
        let Self { ref change_log, identities, progress, .. } = *self;
        let options = VerifyOptions { identities: identities.clone(), skip_hash_check: false };
        let backup = VerifiedSnapshot::open_and_verify(&stored_backup.location, &options, progress)?;
        let contents = backup.contents();
        // A backup can be newer than the revision in its name, or older if its server had lost writes.
        let first_needed = contents.current_revision().min(revision) + 1 - COMPARED_REVISIONS;
        let mut change_files: Vec<_> =
            files_newest_first.iter().copied().take_while(|file| file.last_revision >= first_needed).collect();
        change_files.reverse();
        let with_changes = BackupWithChanges {
            backup: &backup,
            change_log,
            change_files: &change_files,
            identities,
            revision,
            keep_history: false,
        };
        if contents.current_revision() >= revision {
            if let Some(compact_revision) = contents.meta.compact_revision().filter(|compacted| *compacted > revision) {
                return Err(Error::Compacted { revision, compact_revision });
            }
            with_changes.check_that_backup_contains_changes(progress)?;
            return Ok(ExistingOrBuilt::Existing(SnapshotFileAtRevision::in_backup(stored_backup, Some(revision))));
        }
        build(stored_backup, &with_changes).map(ExistingOrBuilt::Built)
    }
}

/// Returns whether the snapshot can perhaps be built from another backup, after an error with this one.
fn can_other_backup_be_used(error: &Error, backup: &StoredBackup) -> bool {
    match error {
        // The backup may be older than a restore of the cluster, and the changes newer, or the other way round.
        Error::Corrupt { path, defects } => {
            *path == backup.location.to_path() || defects.iter().any(|defect| defect.code == OTHER_HISTORY)
        }
        Error::NotASnapshot { .. } => true,
        _ => false,
    }
}

/// Writes the database of a backup with recorded changes into a temporary file.
fn build_temp_file(
    backup: &StoredBackup,
    changes: &BackupWithChanges<'_>,
    progress: &dyn Progress,
) -> Result<SnapshotFileAtRevision> {
    let file = with_temp_file_elsewhere_if_full(&backup.location.to_path(), |file, _| {
        changes.write_database(file, progress)?;
        file.try_clone().map_err(Error::io("opening", &backup.location.to_path()))
    })?;
    let location = Location::local(proc_fd_path(&file));
    Ok(SnapshotFileAtRevision { location, _built_file: Some(file), ..SnapshotFileAtRevision::in_backup(backup, None) })
}

#[cfg(test)]
mod tests;
