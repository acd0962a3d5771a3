//! Detects that another process writes to a database file while it is read.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bbolt::{FileSource, ReadError, newest_meta};

use crate::base::error::{Error, Result};
use crate::storage::disk::open_trusted;

/// Remembers the state of a database file, to detect later that the file was changed or replaced. The default value
/// detects nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteDetector {
    path: PathBuf,
    /// The open file and its state. `None` if the file is not a local database, for example an archive.
    before: Option<(Arc<File>, FileState)>,
}

impl WriteDetector {
    /// Remembers the current state of the file at `path`.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn new(path: &Path) -> Result<Self> {
        let file = open_trusted(path).map_err(Error::io("opening", path))?;
        let state = FileState::read(&file).map_err(Error::io("reading", path))?;
        Ok(Self { path: path.to_owned(), before: state.map(|state| (Arc::new(file), state)) })
    }

    /// Returns `result`, or [`Error::Changed`] if another process wrote to the database since its state was remembered.
    /// Returns [`Error::Io`] if this can't be checked.
    ///
    /// bbolt reuses the pages that older transactions freed. So if another process wrote to the database while it was
    /// read, neither a success nor a defect is reliable.
    pub(crate) fn confirm<T>(&self, result: Result<T>) -> Result<T> {
        let (Some((file, before)), Ok(_) | Err(Error::Corrupt { .. })) = (&self.before, &result) else { return result };
        let now = self.read_state(file).map_err(Error::io("checking for changes of", &self.path))?;
        if now != *before {
            return Err(Error::Changed { path: self.path.clone(), before: before.txid, now: now.txid });
        }
        result
    }

    fn read_state(&self, opened: &File) -> io::Result<FileState> {
        let state = match open_trusted(&self.path) {
            Ok(file) => FileState::read(&file),
            // etcd continues to write to a file that was renamed or deleted.
            Err(error) if error.kind() == io::ErrorKind::NotFound => FileState::read(opened),
            Err(error) => Err(error),
        };
        state?.ok_or_else(|| io::Error::other("another program has overwritten the database while it was read"))
    }
}

/// Device number, inode number and last transaction id of a database file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileState {
    device: u64,
    inode: u64,
    txid: u64,
}

impl FileState {
    fn read(file: &File) -> io::Result<Option<Self>> {
        let metadata = file.metadata()?;
        match newest_meta(&FileSource::new(file.try_clone()?, metadata.len())) {
            Ok(meta) => Ok(Some(Self { device: metadata.dev(), inode: metadata.ino(), txid: meta.txid })),
            Err(ReadError::Damaged(_)) => Ok(None),
            Err(ReadError::Io(error)) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::compose::make_snapshot;
    use crate::snapshot::file::SnapshotFile;
    use crate::snapshot::read::SnapshotReader;
    use crate::storage::Location;
    use crate::storage::encryption::Identities;

    /// Returns the result of the check after a change of a database.
    fn check_after(change: impl FnOnce(&Path) -> io::Result<()>) -> Result<()> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("etcd.db");
        make_snapshot(&path, &[]).unwrap();
        let detector = WriteDetector::new(&path).unwrap();
        change(&path).unwrap();
        detector.confirm(Ok(()))
    }

    #[test]
    fn accepts_a_file_that_was_only_deleted() {
        check_after(|path| fs::remove_file(path)).unwrap();
    }

    #[test]
    fn a_reader_calls_a_short_file_corrupt_only_if_it_has_not_changed() {
        let read = |is_replaced: bool| {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("etcd.db");
            make_snapshot(&path, &[]).unwrap();
            let opened = SnapshotFile::open(&Location::local(&path), &Identities::default()).unwrap();
            File::options().write(true).open(&path).unwrap().set_len(2 * 4096).unwrap();
            if is_replaced {
                fs::remove_file(&path).unwrap();
                make_snapshot(&path, &[]).unwrap();
            }
            SnapshotReader::from_snapshot_file(opened, &NoProgress)
        };

        assert!(matches!(read(true), Err(Error::Changed { .. })));
        assert!(matches!(read(false), Err(Error::Corrupt { .. })));
    }

    #[test]
    fn reports_a_state_that_cannot_be_read() {
        let overwritten = check_after(|path| fs::write(path, "text"));
        let moved = check_after(|path| {
            fs::rename(path, path.with_extension("moved"))?;
            fs::write(path.with_extension("moved"), "text")
        });
        let unreadable = check_after(|path| fs::remove_file(path).and_then(|()| fs::create_dir(path)));

        for result in [overwritten, moved, unreadable] {
            assert!(matches!(result, Err(Error::Io { .. })), "{result:?}");
        }
    }
}
