//! The values that `etcdutl snapshot status` prints.

use bbolt::{Database, ReadAt};

use super::checked::{CheckedDatabase, SummarizedDatabase, extract_checked, file_warnings};
use super::content::DatabaseSummary;
use super::hashed::{HashedDatabase, check_file_hash, hash_defect};
use super::report::SnapshotStatus;
use super::temp_file::with_temp_file;
use crate::base::error::Result;
use crate::base::problem::Problems;
use crate::base::progress::Progress;
use crate::snapshot::file::{SnapshotFile, read_info};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The values that `etcdutl snapshot status` prints for a file, and warnings about the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusReport {
    /// The values that `etcdutl snapshot status` prints.
    pub status: SnapshotStatus,
    /// Warnings if the file is the database of a member and not a snapshot, or an archive that has lost its footer.
    pub warnings: Problems,
}

/// Returns the values that `etcdutl snapshot status` prints, and warnings about the file. The file is not changed.
///
/// All pages and entries are checked, and also the SHA-256 of a database in an archive. The SHA-256 at the end of an
/// uncompressed database is ignored; use [`verify`](super::verify) to check it.
///
/// # Errors
/// [`Error::Corrupt`](crate::Error::Corrupt) if the database has defects.
#[allow(dead_code, reason = "for tests and fuzzers")]
pub fn snapshot_status(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<StatusReport> {
    file_status(&SnapshotFile::open(location, identities)?, progress)
}

/// Does the same as [`snapshot_status`] for a file that is already open.
pub fn file_status(snapshot_file: &SnapshotFile, progress: &dyn Progress) -> Result<StatusReport> {
    snapshot_file.write_detector().confirm(read_status(snapshot_file, progress))
}

fn read_status(snapshot_file: &SnapshotFile, progress: &dyn Progress) -> Result<StatusReport> {
    let path = snapshot_file.path();
    let (extracted, checked, hash_defect) = if let Some(file) = snapshot_file.plain_file() {
        if snapshot_file.is_copy() {
            check_file_hash(path, file, progress)?;
        }
        let extracted = snapshot_file.label(read_info(path, file)?);
        let checked = CheckedDatabase::open(path, file, extracted.database_len, progress)?;
        (extracted, checked, None)
    } else {
        let HashedDatabase { extracted, sha256, result } =
            with_temp_file(path, |temp_file, _| extract_checked(snapshot_file, temp_file, progress))?;
        let hash_defect = hash_defect(&extracted, sha256, false);
        (extracted, result, hash_defect)
    };
    let SummarizedDatabase { database, contents, .. } = checked.into_valid(path, Vec::from_iter(hash_defect))?;
    let warnings = file_warnings(path, &extracted, &database);
    Ok(StatusReport { status: build_status(&database, &contents), warnings })
}

pub(super) fn build_status(database: &Database<impl ReadAt>, contents: &DatabaseSummary) -> SnapshotStatus {
    SnapshotStatus {
        hash: contents.hash,
        revision: contents.last_revision,
        total_key: contents.total_key,
        total_size: database.size(),
        version: contents.meta.storage_version.clone().unwrap_or_default(),
    }
}
