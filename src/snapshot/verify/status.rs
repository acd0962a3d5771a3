//! The values that `etcdutl snapshot status` prints.

use bbolt::{Database, FileSource};

use super::checked::{
    DatabaseAndDefects, SummarizedDatabase, extract_database_and_collect_defects, list_file_warnings,
};
use super::content::DatabaseSummary;
use super::hashed::{HashedDatabase, find_hash_or_length_defect};
use super::report::SnapshotStatus;
use super::temp_file::with_temp_file_elsewhere_if_full;
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::file::{SnapshotFile, read_database_lengths_and_trailer};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The values that `etcdutl snapshot status` prints for a file, and warnings about the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusAndWarnings {
    /// The values that `etcdutl snapshot status` prints.
    pub status: SnapshotStatus,
    /// Warnings if the file is the database of a member and not a snapshot, or an archive that has lost its footer.
    pub warnings: Vec<String>,
}

/// Returns the values that `etcdutl snapshot status` prints, and warnings about the file. The file is not changed.
///
/// All pages and entries are checked, and also the SHA-256 of a database in an archive. The SHA-256 at the end of an
/// uncompressed database is ignored; use [`verify`](super::verify) to check it.
///
/// # Errors
/// [`Error::Corrupt`](crate::Error::Corrupt) if the database has defects.
pub fn check_database_and_get_status(
    location: &Location,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<StatusAndWarnings> {
    let snapshot_file = SnapshotFile::open(location, identities)?;
    snapshot_file
        .write_detector()
        .result_if_database_unchanged(check_open_file_and_get_status(&snapshot_file, progress))
}

fn check_open_file_and_get_status(snapshot_file: &SnapshotFile, progress: &dyn Progress) -> Result<StatusAndWarnings> {
    let path = snapshot_file.path();
    let (extracted, checked, hash_defect) = if let Some(file) = snapshot_file.local_uncompressed_database_file() {
        let extracted = read_database_lengths_and_trailer(path, file)?;
        let checked = DatabaseAndDefects::open_and_collect_defects(path, file, extracted.database_len, progress)?;
        (extracted, checked, None)
    } else {
        let HashedDatabase { extracted, sha256, result } = with_temp_file_elsewhere_if_full(path, |temp_file, _| {
            extract_database_and_collect_defects(snapshot_file, temp_file, progress)
        })?;
        let hash_defect = find_hash_or_length_defect(&extracted, sha256, false);
        (extracted, result, hash_defect)
    };
    let SummarizedDatabase { database, contents, .. } =
        checked.into_valid_database(path, Vec::from_iter(hash_defect))?;
    let warnings = list_file_warnings(path, &extracted, &database);
    Ok(StatusAndWarnings { status: build_snapshot_status(&database, &contents), warnings })
}

pub(super) fn build_snapshot_status(database: &Database<FileSource>, contents: &DatabaseSummary) -> SnapshotStatus {
    SnapshotStatus {
        hash: contents.hash,
        revision: contents.last_revision,
        total_key: contents.total_key,
        total_size: database.size_up_to_high_water_mark(),
        version: contents.meta.storage_version.clone().unwrap_or_default(),
    }
}
