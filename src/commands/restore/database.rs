//! Gets the verified database that is restored: from a snapshot file, or from a backup and recorded changes.

use std::fs::File;
use std::io::ErrorKind;

use bbolt::Defect;

use super::free_space::check_member_space;
use super::inputs::RestoreInputs;
use super::options::RestoreOptions;
use super::staged_member::StagedMember;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::member::is_up_to_date;
use crate::repository::changes::BuiltDatabaseFacts;
use crate::repository::{Composite, Source};
use crate::snapshot::verify::{VerifiedSnapshot, with_temp_file};
use crate::storage::disk::while_syncing;

/// The verified database of a source.
pub(super) struct Database {
    pub(super) snapshot: VerifiedSnapshot,
    /// `Some` if recorded changes were added.
    pub(super) built: Option<BuiltDatabaseFacts>,
}

impl Database {
    /// Takes a database without recorded changes.
    pub(super) fn new(mut snapshot: VerifiedSnapshot, progress: &dyn Progress) -> Result<Self> {
        if snapshot.has_unread_wal() && is_up_to_date(&snapshot, progress)? {
            snapshot.clear_unread_wal();
        }
        Ok(Self { snapshot, built: None })
    }

    /// Verifies the database of a source in place, or in a temporary file.
    pub(super) fn open(source: &Source, options: &RestoreOptions, progress: &dyn Progress) -> Result<Self> {
        match source {
            Source::File { file, .. } | Source::Backup { file, .. } => {
                let snapshot =
                    VerifiedSnapshot::for_rewrite(file, options.skip_hash_check, options.rewrite.compact, progress)?;
                Self::new(snapshot, progress)
            }
            Source::BackupWithChanges(composite) => {
                with_temp_file(composite.backup.path(), |file, _| build(options, composite, file, progress))
            }
        }
    }

    /// Writes the database of a source into the empty file `target`, and verifies it there.
    pub(super) fn copy(
        source: &Source,
        options: &RestoreOptions,
        target: &File,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let composite = match source {
            Source::File { file, .. } | Source::Backup { file, .. } => {
                return Self::new(
                    VerifiedSnapshot::extract(file, target, options.skip_hash_check, progress)?,
                    progress,
                );
            }
            Source::BackupWithChanges(composite) => composite,
        };
        let (built, synced) = while_syncing(target, || build(options, composite, target, progress));
        synced.map_err(Error::io("syncing the database in", &options.data_dir))?;
        built.map_err(|error| match error {
            Error::Io { source, .. } if source.kind() == ErrorKind::StorageFull => {
                Error::io("writing the database in", &options.data_dir)(source)
            }
            error => error,
        })
    }

    /// Writes a backup with its changes into `empty_file`, and verifies the result. `reject` makes the error for
    /// defects of the result. They are not the fault of the backup, which was verified before.
    pub(super) fn build(
        composite: &Composite,
        empty_file: &File,
        reject: &dyn Fn(Vec<Defect>) -> Error,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let built = Some(composite.write(empty_file, false, progress)?);
        let snapshot = composite.backup.verify_composite(empty_file, progress).map_err(|error| match error {
            Error::Corrupt { defects, .. } => reject(defects),
            error => error,
        })?;
        Ok(Self { snapshot, built })
    }
}

/// Verifies the database, and writes it to the new member. It is not written if options such as `--prefix` need a new
/// one.
pub(super) fn stage_database(staged: &StagedMember<'_>, progress: &dyn Progress) -> Result<Database> {
    let inputs = staged.inputs;
    if inputs.options.rewrite.needs_new_database() {
        return verify_database(inputs, progress);
    }
    let database = Database::copy(inputs.source, inputs.options, &staged.database_file, progress)?;
    if database.built.is_some() {
        // The database is written, so only the other files need space.
        check_member_space(inputs, 0)?;
    }
    Ok(database)
}

/// Verifies the database. Nothing is written to the new member.
pub(super) fn verify_database(inputs: &RestoreInputs<'_>, progress: &dyn Progress) -> Result<Database> {
    let database = Database::open(inputs.source, inputs.options, progress)?;
    if database.built.is_some() {
        check_member_space(inputs, database.snapshot.database_size())?;
    }
    Ok(database)
}

fn build(
    options: &RestoreOptions,
    composite: &Composite,
    empty_file: &File,
    progress: &dyn Progress,
) -> Result<Database> {
    let reject = |defects| Error::RestoredData { path: options.data_dir.clone(), defects };
    Database::build(composite, empty_file, &reject, progress)
}
