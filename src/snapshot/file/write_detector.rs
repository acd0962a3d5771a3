//! Detects that another process writes to a database file while it is read.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bbolt::{FileSource, read_newest_valid_meta};

use crate::base::error::{Error, Result};
use crate::storage::disk::open_regular_file_unless_untrusted_symlink;

/// Remembers the state of a database file, to detect later that the file was changed or replaced. The default value
/// detects nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteDetector {
    path: PathBuf,
    /// `None` if the file is not a local database, for example an archive.
    before: Option<InodeAndTxid>,
}

impl WriteDetector {
    /// Remembers the current state of the file at `path`.
    pub(super) fn remember_file_state(path: &Path) -> Self {
        Self { path: path.to_owned(), before: InodeAndTxid::read_if_database(path) }
    }

    /// Returns `result`, or [`Error::Changed`] if another process wrote to the database since its state was remembered.
    ///
    /// bbolt reuses the pages that older transactions freed. So if another process wrote to the database while it was
    /// read, neither a success nor a defect is reliable.
    pub(crate) fn result_if_database_unchanged<T>(&self, result: Result<T>) -> Result<T> {
        let Some(before) = self.before else { return result };
        match (result, InodeAndTxid::read_if_database(&self.path)) {
            (Ok(_) | Err(Error::Corrupt { .. }), Some(now)) if now != before => {
                Err(Error::Changed { path: self.path.clone(), before: before.txid, now: now.txid })
            }
            (result, _) => result,
        }
    }
}

/// Device number, inode number and last transaction id of a database file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InodeAndTxid {
    device: u64,
    inode: u64,
    txid: u64,
}

impl InodeAndTxid {
    fn read_if_database(path: &Path) -> Option<Self> {
        let file = open_regular_file_unless_untrusted_symlink(path).ok()?;
        let metadata = file.metadata().ok()?;
        let meta = read_newest_valid_meta(&FileSource::new(file, metadata.len())).ok()?;
        Some(Self { device: metadata.dev(), inode: metadata.ino(), txid: meta.txid })
    }
}
