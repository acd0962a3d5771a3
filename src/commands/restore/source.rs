//! Gets the verified database that is restored: from a snapshot file, or from a backup and recorded changes.

use std::fs::File;
use std::io::ErrorKind;

use super::free_space::check_space_for_member;
use super::inputs::CheckedRestoreInputs;
use super::options::{DatabaseWithChanges, RestoreSource};
use super::staged_member::StagedMember;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::snapshot::verify::{VerifiedSnapshot, with_temp_file_elsewhere_if_full};
use crate::storage::disk::run_while_repeatedly_syncing_file;

/// Verifies the snapshot, and copies its database to the new member. The database is not copied if options such as
/// `--prefix` need a new one.
pub(super) fn verify_snapshot_and_copy_if_needed(
    staged: &StagedMember<'_>,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    let (inputs, file) = (staged.inputs, &staged.database_file);
    if inputs.options.rewrite.needs_new_database() {
        return verify_snapshot_without_copy(inputs, progress);
    }
    let changes = match inputs.source {
        RestoreSource::File(snapshot_file) => {
            let skip_hash_check = inputs.options.skip_hash_check;
            return VerifiedSnapshot::extract_database_and_verify(snapshot_file, file, skip_hash_check, progress);
        }
        RestoreSource::BackupWithChanges(changes) => changes,
    };
    let (built, synced) = run_while_repeatedly_syncing_file(file, || build_and_verify(inputs, changes, file, progress));
    let data_dir = &inputs.options.data_dir;
    synced.map_err(Error::io("syncing the database in", data_dir))?;
    let snapshot = built.map_err(|error| match error {
        Error::Io { source, .. } if source.kind() == ErrorKind::StorageFull => {
            Error::io("writing the database in", data_dir)(source)
        }
        error => error,
    })?;
    // The database is written, so only the other files need space.
    check_space_for_member(inputs, 0)?;
    Ok(snapshot)
}

/// Verifies the snapshot. Nothing is written to the new member.
pub(super) fn verify_snapshot_without_copy(
    inputs: &CheckedRestoreInputs<'_>,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    let changes = match inputs.source {
        RestoreSource::File(file) => {
            return VerifiedSnapshot::verify_open_file(file, inputs.options.skip_hash_check, progress);
        }
        RestoreSource::BackupWithChanges(changes) => changes,
    };
    let snapshot = with_temp_file_elsewhere_if_full(changes.backup.path(), |file, _| {
        build_and_verify(inputs, changes, file, progress)
    })?;
    check_space_for_member(inputs, snapshot.database_size())?;
    Ok(snapshot)
}

fn build_and_verify(
    inputs: &CheckedRestoreInputs<'_>,
    changes: &DatabaseWithChanges<'_>,
    empty_file: &File,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    (changes.write_database)(empty_file)?;
    changes.backup.verify_database_with_changes(empty_file, progress).map_err(|error| match error {
        // The backup was verified before, so these defects are not its fault.
        Error::Corrupt { defects, .. } => Error::RestoredData { path: inputs.options.data_dir.clone(), defects },
        error => error,
    })
}
