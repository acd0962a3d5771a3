//! Restores a member from a repository: from its newest backup, or at any recorded time or revision.

use std::cell::Cell;
use std::fs::File;

use super::revision::{ExistingOrBuilt, find_snapshot_or_call_build};
use super::{LATEST, Repository, SNAPSHOT_DIR, SnapshotFileAtRevision, StoredBackup, warn_about_newer_changes};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::commands::restore::{
    DatabaseWithChanges, MoveHooks, RestoreDestination, RestoreOptions, RestoreReport, RestoreSource, SeenRevision,
    restore_to_destination,
};
use crate::member::raft::derive_membership;
use crate::repository::changes::BackupWithChanges;
use crate::snapshot::file::SnapshotFile;
use crate::storage::Location;
use crate::storage::disk::{is_in_restore_temp_dir, remove_restore_leftovers};

/// Says in a report what happens to the data that is not recorded.
const UNRECORDED_DATA_NOTE: &str =
    "users and roles are those of this backup; alarms are removed and members are replaced, as in every restore";

/// Function that restores a source to the checked destination.
type RestoreFunction<'a> = &'a dyn Fn(RestoreSource<'_>, &RestoreOptions) -> Result<RestoreReport>;

/// Restores a snapshot file, or the data of a repository. `at` (Unix time in seconds) and the revision in `options`
/// select the data as in [`find_or_build_snapshot`](super::find_or_build_snapshot).
pub fn restore_from_file_or_repository(
    location: &Location,
    at: Option<u64>,
    options: &RestoreOptions,
    progress: &dyn Progress,
    move_hooks: &dyn MoveHooks,
) -> Result<RestoreReport> {
    let path = &location.to_path();
    let destination = RestoreDestination::check_options_and_dirs(options).inspect_err(|error| {
        // A restore that was killed after its last rename is complete, and only its temporary directories are left.
        let is_source_kept = !is_in_restore_temp_dir(&path.canonicalize().unwrap_or_default());
        if matches!(error, Error::DataDirNotEmpty { .. }) && !options.dry_run && is_source_kept {
            options.wal_dir.iter().chain([&options.data_dir]).for_each(|dir| remove_restore_leftovers(dir));
        }
    })?;
    if path.is_dir() {
        destination.fail_if_restore_would_delete(path, options)?;
    }
    let (repository_revision, unlisted) = match options.bump_revision.map(|_| find_highest_revision(location)) {
        Some(Err(Error::Interrupted)) => return Err(Error::Interrupted),
        Some(Err(error)) => (None, Some(error)),
        Some(Ok(found)) => (found, None),
        None => (None, None),
    };
    let options = &RestoreOptions { repository_revision, ..options.clone() };
    let restore = |source: RestoreSource<'_>, options: &RestoreOptions| {
        restore_to_destination(source, &destination, options, progress, move_hooks)
    };
    let restore_changes = |backup: &StoredBackup, changes: &BackupWithChanges<'_>| {
        Repository::open(location).restore_backup_with_changes(backup, changes, options, progress, &restore)
    };
    let (revision, identities) = (options.rewrite.revision, &options.identities);
    // The recorded changes are listed before the restore, so that a slow repository can't delay the report of a finished
    // restore.
    let repository = Repository::detect(location).filter(|_| revision.is_none());
    let newer_changes = repository.map(|repository| repository.find_newer_changes(at));
    let (found, warning) = find_snapshot_or_call_build(location, at, revision, identities, progress, &restore_changes)?;
    let is_time_recorded = matches!(
        found,
        ExistingOrBuilt::Built(_) | ExistingOrBuilt::Existing(SnapshotFileAtRevision { revision: Some(_), .. })
    ) && at != Some(LATEST);
    let mut report = match found {
        ExistingOrBuilt::Built(report) => report,
        ExistingOrBuilt::Existing(snapshot) => {
            if let Some(backup) = &snapshot.backup {
                let mut options = options.clone();
                options.rewrite.revision = snapshot.revision;
                Repository::open(location).restore_backup(backup, at, &options, &restore)?
            } else {
                restore(RestoreSource::File(&SnapshotFile::open(location, identities)?), options)?
            }
        }
    };
    if let Some(changes) = newer_changes.filter(|_| !is_time_recorded) {
        report.warnings.extend(warn_about_newer_changes(
            changes,
            report.revision,
            "restore every member with --revision",
        ));
    }
    report.warnings.extend(warning);
    report.warnings.extend(unlisted.map(|error| {
        format!(
            "the new revision was not compared with the revisions in the repository, which can't be listed: {error}"
        )
    }));
    Ok(report)
}

/// Returns the highest revision of all backups and recorded changes in a repository. `location` is the repository, or one
/// of its backups. Returns `None` for other files.
fn find_highest_revision(location: &Location) -> Result<Option<SeenRevision>> {
    let real_path = location.as_local().and_then(|path| path.canonicalize().ok());
    let dir = real_path.map_or_else(|| location.parent(), |path| Location::local(path).parent());
    let root = dir.filter(|dir| dir.file_name() == Some(SNAPSHOT_DIR)).and_then(|dir| dir.parent());
    let repository = match (Repository::detect(location), root) {
        (Some(repository), _) => repository,
        (None, Some(root)) => Repository::open(&root.join("")),
        (None, None) => return Ok(None),
    };
    let backups = repository.list_unchecked_backups()?;
    let change_files = repository.changes().list_files()?;
    let revisions =
        backups.iter().map(|backup| backup.revision).chain(change_files.iter().map(|file| file.last_revision));
    Ok(revisions.max().map(|revision| SeenRevision { revision, path: repository.location.to_path() }))
}

impl Repository {
    /// Restores a backup that was chosen for the time `at` or the revision in `options`. A bad backup is refused,
    /// unless it was chosen for a revision.
    fn restore_backup(
        &self,
        backup: &StoredBackup,
        at: Option<u64>,
        options: &RestoreOptions,
        restore: RestoreFunction<'_>,
    ) -> Result<RestoreReport> {
        let has_revision = options.rewrite.revision.is_some();
        let problem = self.find_reason_not_to_restore(backup);
        if let (Ok(Some(problem)), false) = (&problem, has_revision) {
            return Err(self.bad_backup_error(backup, problem, at));
        }
        // Members that restore different data from a repository must not form one cluster. A cluster token that is
        // derived from the data prevents this, but a token from the user does not.
        if !options.derive_token && has_several_members(options) {
            return Err(Error::invalid_argument(format!(
                "restore all members from the same backup: omit --initial-cluster-token, or pass the path of one backup, \
                 such as {}",
                backup.location
            )));
        }
        let mut report =
            restore(RestoreSource::File(&SnapshotFile::open(&backup.location, &options.identities)?), options)?;
        report.warnings.extend(warn_about_bad_backup(backup, problem));
        if let Some(revision) = options.rewrite.revision {
            let source = format!(
                "read revision {revision} from {}, which was taken at revision {}",
                backup.name, backup.revision
            );
            add_source_of_data(&mut report, &source);
        }
        Ok(report)
    }

    /// Restores the database that is built from a backup and the recorded changes after it.
    fn restore_backup_with_changes(
        &self,
        backup: &StoredBackup,
        changes: &BackupWithChanges<'_>,
        options: &RestoreOptions,
        progress: &dyn Progress,
        restore: RestoreFunction<'_>,
    ) -> Result<RestoreReport> {
        let problem = self.find_reason_not_to_restore(backup);
        let mut options = options.clone();
        // The built database ends at the wanted revision.
        options.rewrite.revision = None;
        // No single file has this data, so only a derived token can keep members with different data apart.
        options.derive_token |= has_several_members(&options);
        let facts = Cell::default();
        let write_database = |file: &File| changes.write_database(file, progress).map(|found| facts.set(found));
        let repository = &self.location.to_path();
        let database = DatabaseWithChanges { repository, backup: changes.backup, write_database: &write_database };
        let mut report = restore(RestoreSource::BackupWithChanges(&database), &options)?;
        let facts = facts.into_inner();
        report.warnings.extend(warn_about_bad_backup(backup, problem));
        report.warnings.extend(facts.warnings(options.rewrite.removals.drop_leases));
        // The first step is the verification of the backup.
        report.steps.insert(1, facts.describe_hash_comparison());
        let source = format!("add the recorded changes after {} up to revision {}", backup.name, report.revision);
        add_source_of_data(&mut report, &source);
        Ok(report)
    }
}

/// Adds to a report how the data of a revision was made from a backup, and which data is not that of the revision.
fn add_source_of_data(report: &mut RestoreReport, source: &str) {
    let change = format!("{source}; {UNRECORDED_DATA_NOTE}");
    // The first step is the verification of the backup.
    report.steps.insert(1, change.clone());
    report.changes.insert(0, change);
}

fn has_several_members(options: &RestoreOptions) -> bool {
    derive_membership(&options.bootstrap).is_ok_and(|membership| membership.members.len() > 1)
}

/// Returns the warning for a result of [`Repository::find_reason_not_to_restore`].
fn warn_about_bad_backup(backup: &StoredBackup, problem: Result<Option<&str>>) -> Option<String> {
    let name = &backup.name;
    Some(match problem.transpose()? {
        Ok(problem) => format!("the data comes from the backup {name}, although {problem}; see 'dcos-etcdctl list'"),
        Err(error) => format!("can't check whether the backup {name} is marked as bad: {error}"),
    })
}
