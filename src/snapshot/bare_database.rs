//! Detects two problems of a database file: it is a member's database instead of a snapshot, or another process writes
//! to it while it is read.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bbolt::{Database, FileSource, ReadAt, read_newest_valid_meta};

use crate::durable::{find_exclusive_flock_holder_pid, open_regular_file_unless_untrusted_symlink};
use crate::error::{Error, Result};

/// Path of the database file in the data directory of a member.
const PATH_IN_DATA_DIR: &str = "member/snap/db";

/// Returns a warning if the file at `path` is the database of a member, or a copy of such a database, which may be
/// compressed. Returns no warning for a snapshot. Only a snapshot has a hash trailer.
///
/// The meta pages of a snapshot differ only in the transaction id, because bbolt's `Tx.WriteTo` writes the same meta
/// twice. The meta pages of a server's database also differ in other fields.
pub(crate) fn warn_if_not_a_snapshot<R: ReadAt>(
    path: &Path,
    has_hash_trailer: bool,
    database: &Database<R>,
) -> Option<String> {
    if has_hash_trailer {
        return None;
    }
    warn_if_member_database(path).or_else(|| {
        database.has_metas_that_differ_beyond_txid().then(|| {
            format!(
                "{} is not a snapshot but a copy of a member's database: writes that are only in the member's WAL are \
                 missing, and the copy may be inconsistent if etcd was running",
                path.display()
            )
        })
    })
}

/// Returns a warning if one of the two meta pages is damaged. bbolt opens such a database without an error.
pub(crate) fn warn_if_meta_page_is_damaged<R: ReadAt>(path: &Path, database: &Database<R>) -> Option<String> {
    database.unused_meta_defect().map(|defect| {
        format!(
            "{}: one of the two meta pages is damaged ({defect}), so transaction {} of the other one is read, which \
             may not be the newest",
            path.display(),
            database.meta().txid
        )
    })
}

/// Device number, inode number and last transaction id of a database file. If they differ when the same path is read
/// again, the file was changed or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InodeAndTxid {
    device: u64,
    inode: u64,
    txid: u64,
}

impl InodeAndTxid {
    /// Reads the device number, the inode number and the last transaction id of the database file at `path`.
    /// Returns `None` for other files, such as archives.
    pub(crate) fn read_inode_and_txid_if_database(path: &Path) -> Option<Self> {
        let file = open_regular_file_unless_untrusted_symlink(path).ok()?;
        let metadata = file.metadata().ok()?;
        let meta = read_newest_valid_meta(&FileSource::new(file, metadata.len())).ok()?;
        Some(Self { device: metadata.dev(), inode: metadata.ino(), txid: meta.txid })
    }

    /// Returns `result`, or [`Error::Changed`] if another process wrote to the database at `path` since `self` was
    /// read.
    ///
    /// bbolt reuses the pages that older transactions freed. So if another process wrote to the database while it was
    /// read, neither a success nor a defect is reliable.
    pub(crate) fn result_if_database_unchanged<T>(self, path: &Path, result: Result<T>) -> Result<T> {
        match (result, Self::read_inode_and_txid_if_database(path)) {
            (Ok(_) | Err(Error::Corrupt { .. }), Some(now)) if now != self => {
                Err(Error::Changed { path: path.to_owned(), before: self.txid, now: now.txid })
            }
            (result, _) => result,
        }
    }
}

/// Calls `work`, which reads the database file at `path`, and returns its result. Returns [`Error::Changed`] instead if
/// another process wrote to the database during the call.
pub(crate) fn run_and_fail_if_database_changes<T>(path: &Path, work: impl FnOnce() -> Result<T>) -> Result<T> {
    match InodeAndTxid::read_inode_and_txid_if_database(path) {
        Some(before) => before.result_if_database_unchanged(path, work()),
        None => work(),
    }
}

/// Returns a warning if a running etcd has locked the file, or if the file is in the data directory of a member.
fn warn_if_member_database(path: &Path) -> Option<String> {
    if open_regular_file_unless_untrusted_symlink(path)
        .is_ok_and(|file| find_exclusive_flock_holder_pid(&file).is_some())
    {
        return Some(format!(
            "{} is not a snapshot but the database of a running etcd, which may change while it is read; take a backup \
             instead",
            path.display()
        ));
    }
    let resolved = path.canonicalize().ok()?;
    resolved.ends_with(PATH_IN_DATA_DIR).then(|| {
        format!(
            "{} is not a snapshot but the database file of a member: writes that are only in its WAL are missing",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn recognizes_a_member_database_by_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let snap = directory.path().join("m1.etcd/member/snap");
        fs::create_dir_all(&snap).unwrap();
        for (path, warned) in [(snap.join("db"), true), (directory.path().join("db"), false)] {
            fs::write(&path, b"x").unwrap();
            let warning = warn_if_member_database(&path);
            assert_eq!(warning.is_some_and(|text| text.contains("is not a snapshot")), warned, "{}", path.display());
        }
    }
}
