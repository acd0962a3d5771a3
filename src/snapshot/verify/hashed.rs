//! Computes the SHA-256 of a database while it is extracted or read, and compares it with the one from etcd.

use std::fs::File;
use std::path::Path;
use std::sync::mpsc::Sender;

use bbolt::{Defect, FileSource};

use super::sha256::while_hashing;
use super::temp_file::with_temp_file;
use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::base::progress::Progress;
use crate::snapshot::file::{SnapshotFile, SnapshotFileInfo, read_info};

/// Extracts the database of an archive into an unnamed temporary file, which exists until the returned value is
/// dropped. Also returns the format and the manifest of the archive.
///
/// The archive and the SHA-256 of the database are checked. If there is no SHA-256, only the length of the database is
/// checked. The pages of the database are not checked.
///
/// # Errors
/// [`Error::Corrupt`] for a damaged container or a wrong SHA-256; [`Error::NotASnapshot`]; [`Error::Io`];
/// [`Error::Interrupted`].
pub fn extract_to_temp(
    snapshot_file: &SnapshotFile,
    progress: &dyn Progress,
) -> Result<(FileSource, SnapshotFileInfo)> {
    let path = snapshot_file.path();
    with_temp_file(path, |temp_file, _| {
        let database = with_extracted(snapshot_file, temp_file, &mut |_| {}, progress, |_| Ok(()))?;
        database.check_hash(path)?;
        let file = temp_file.try_clone().map_err(Error::io("opening", path))?;
        Ok((FileSource::new(file, database.extracted.database_len), database.extracted))
    })
}

/// Checks that an archive has the bytes that its backup has written. The pages of the database are not checked.
pub fn check_archive(archive: &SnapshotFile, progress: &dyn Progress) -> Result<()> {
    if archive.check_blocks(progress)? {
        return Ok(());
    }
    extract_to_temp(archive, progress).map(drop)
}

/// Compares the SHA-256 of the uncompressed database `file` with the hash at the end of the file. If there is no hash,
/// checks only that the file length is a multiple of 512 bytes, like the length of every database.
///
/// # Errors
/// [`Error::Corrupt`] if the SHA-256 or the length is wrong; [`Error::Io`]; [`Error::Interrupted`].
pub fn check_file_hash(path: &Path, file: &File, progress: &dyn Progress) -> Result<()> {
    let extracted = read_info(path, file)?;
    match extracted.trailer {
        Some(_) => with_hashed(path, file, progress, |_| Ok(()))?.check_hash(path),
        None => HashedDatabase { extracted, sha256: [0; 32], result: () }.check_hash(path),
    }
}

/// A database with its SHA-256, and the result of the work that was done while the SHA-256 was computed.
pub(super) struct HashedDatabase<T> {
    pub(super) extracted: SnapshotFileInfo,
    pub(super) sha256: [u8; 32],
    pub(super) result: T,
}

impl<T> HashedDatabase<T> {
    /// Returns an error if the SHA-256 of the database differs from the hash at the end of the file. For a file without
    /// a hash, returns an error if its length is not a multiple of 512 bytes. `path` is used in error messages.
    fn check_hash(&self, path: &Path) -> Result<()> {
        let defect = hash_defect(&self.extracted, self.sha256, false);
        defect.map_or(Ok(()), |defect| Err(Error::Corrupt { path: path.to_owned(), defects: vec![defect] }))
    }
}

/// Extracts the database into the empty `target_file`, and then calls `work` with the length of the database.
/// `observe` gets the bytes in their order.
///
/// A second thread computes the SHA-256 at the same time. The SHA-256 is not computed for an archive with block hashes,
/// because the extraction checks these hashes instead.
pub(super) fn with_extracted<T>(
    snapshot_file: &SnapshotFile,
    target_file: &File,
    observe: &mut dyn FnMut(&[u8]),
    progress: &dyn Progress,
    work: impl FnOnce(u64) -> Result<T>,
) -> Result<HashedDatabase<T>> {
    let extract_and_work = |hashable_len: Sender<u64>| {
        let extracted = snapshot_file.extract_observed(target_file, &hashable_len, observe, progress)?;
        let result = work(extracted.database_len)?;
        Ok((extracted, result))
    };
    let (computed_sha256, (extracted, result)) =
        while_hashing(target_file, snapshot_file.path(), progress, extract_and_work)?;
    Ok(HashedDatabase { sha256: extracted.sha256.unwrap_or(computed_sha256), extracted, result })
}

/// Calls `work` with the length of the uncompressed database `file`, while a second thread computes its SHA-256.
pub(super) fn with_hashed<T>(
    path: &Path,
    file: &File,
    progress: &dyn Progress,
    work: impl FnOnce(u64) -> Result<T>,
) -> Result<HashedDatabase<T>> {
    let extracted = read_info(path, file)?;
    let (sha256, result) = while_hashing(file, path, progress, |hashable_len| {
        // If sending fails, the hashing thread has ended, and `while_hashing` returns its error.
        let _ = hashable_len.send(extracted.database_len);
        work(extracted.database_len)
    })?;
    Ok(HashedDatabase { extracted, sha256, result })
}

/// Returns a defect if `sha256`, the hash of the database, differs from the hash at the end of the file. A file without
/// a hash is only checked for a length that is a multiple of 512 bytes. This check misses a file that was truncated at
/// such a multiple.
pub(super) fn hash_defect(extracted: &SnapshotFileInfo, sha256: [u8; 32], skip_hash_check: bool) -> Option<Defect> {
    let len = extracted.database_len;
    let defect = match extracted.trailer {
        Some(trailer) if trailer != sha256 && !skip_hash_check => {
            let text = extracted.origin.ignored.describe();
            let text = text.map(|text| format!(". The file has {text}, but is also corrupt without it"));
            let (expected, found, text) = (hex(&trailer), hex(&sha256), text.unwrap_or_default());
            let message = format!("expected sha256 {expected} (the trailer), got {found}{text}");
            Defect::new("hash-mismatch", message)
        }
        None if !len.is_multiple_of(512) => {
            let message = format!("a snapshot file can not have {len} bytes: it was truncated, or data was appended");
            Defect::new("odd-length", message)
        }
        _ => return None,
    };
    Some(defect.at_offset(len))
}
