//! Examines a stopped member with one check of its pages, and without a copy of its database.

use std::path::Path;

use super::catch_up::catch_up_from;
use super::inspect::{MemberInspection, inspect_member_dir};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Returns the inspection with a check of all pages. For a member without any defect, also returns its keys with the
/// writes of its WAL. They are read in place, so the reader fails if etcd starts.
///
/// # Errors
/// Those of [`inspect_member_dir`].
pub fn open_stopped(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    progress: &dyn Progress,
) -> Result<(MemberInspection, Option<SnapshotReader>)> {
    let mut found = inspect_member_dir(data_dir, wal_dir, false, progress)?;
    if found.database_size.is_none() {
        return Ok((found, None));
    }
    if found.defects.is_empty() {
        match open_keys(data_dir, &mut found, progress) {
            Ok(reader) => return Ok((found, Some(reader))),
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            // The inspection lists the defects, or the caller's own read gets this error again.
            Err(_) => {}
        }
    }
    Ok((inspect_member_dir(data_dir, wal_dir, true, progress)?, None))
}

/// Verifies the database, and adds to `found` what only the check of all pages shows.
fn open_keys(data_dir: &Path, found: &mut MemberInspection, progress: &dyn Progress) -> Result<SnapshotReader> {
    let file = SnapshotFile::open(&Location::local(data_dir), &Identities::default())?;
    let database = VerifiedSnapshot::of_member(&file, false, progress)?;
    found.revision = Some(database.contents().current_revision());
    found.total_key = Some(database.contents().total_key);
    let contents = database.contents().clone();
    let mut reader = SnapshotReader::from_snapshot_file(catch_up_from(file, Some(database), progress)?, progress)?;
    let has_same_keys = (reader.current_revision(), reader.compact_revision())
        == (contents.current_revision(), contents.meta.compact_revision());
    if let Some(keys) = contents.stored_keys().filter(|_| has_same_keys) {
        reader.stored_keys = keys.into();
    }
    Ok(reader)
}
