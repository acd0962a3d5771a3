//! Writes files and directories to disk, so that they survive a power failure.

use std::fs::File;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::fchown;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};

use super::pinned_dir::{PinnedDir, open_in};
use crate::base::error::{Error, Result};

/// Syncs the entries of a directory to disk. Without this sync, a new or renamed file can be missing after a power
/// failure, even if its content was synced.
///
/// Some file systems can't sync directories and return `EINVAL`. This error is ignored, because these file systems
/// write changes to disk in the right order.
pub fn sync_dir(path: &Path) -> Result<()> {
    match File::open(path).and_then(|directory| directory.sync_all()) {
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(Error::io("syncing directory", path)(error)),
        _ => Ok(()),
    }
}

/// User id and group id of a file.
pub(super) type OwnerIds = (u32, u32);

/// Syncs all files and directories in `top_dir`. If `owner` is given, changes the owner of everything first.
///
/// Each file is opened relative to its open directory, and symbolic links are an error. The owner of `top_dir` is
/// changed last. So the new owner can't replace a file by a link to another file while the owners are changed.
pub(super) fn seal_tree(top_dir: &PinnedDir, owner: Option<OwnerIds>) -> Result<()> {
    for name in top_dir.names().map_err(Error::io("reading directory", top_dir.real_path()))? {
        let path = top_dir.real_path().join(&name);
        match top_dir.open_dir(&name) {
            Ok(directory) => seal_tree(&directory, owner)?,
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                let file = open_in(top_dir, &name).map_err(Error::io("syncing", &path))?;
                set_owner(&file, &path, owner)?;
                file.sync_all().map_err(Error::io("syncing", &path))?;
            }
            Err(error) => return Err(Error::io("syncing directory", &path)(error)),
        }
    }
    set_owner(top_dir.file(), top_dir.real_path(), owner)?;
    sync_dir(&top_dir.proc_fd_path())
}

/// Changes the owner of an open file, unless `owner` is `None`. `path_in_errors` is the path of the file in error
/// messages.
pub(super) fn set_owner(file: &File, path_in_errors: &Path, owner: Option<OwnerIds>) -> Result<()> {
    let Some((user, group)) = owner else { return Ok(()) };
    fchown(file, Some(user), Some(group)).map_err(Error::io("changing the owner of", path_in_errors))
}

/// Time between two syncs of a file that is being written.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `work`, which may write to `file`, while a second thread syncs `file` to disk again and again. Returns the
/// result of `work` and the result of the syncs. The last bytes that `work` has written may not be synced yet.
///
/// The caller must check the result of the syncs: the kernel reports a failed write only once, and a later sync of the
/// same file would succeed.
pub fn while_syncing<T>(file: &File, work: impl FnOnce() -> T) -> (T, io::Result<()>) {
    thread::scope(|scope| {
        let (work_is_running, work_has_ended) = channel::<()>();
        let sync_until_work_has_ended = move || -> io::Result<()> {
            loop {
                file.sync_data()?;
                if work_has_ended.recv_timeout(SYNC_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return Ok(());
                }
            }
        };
        let sync =
            thread::Builder::new().name("dcos-etcd-sync".to_owned()).spawn_scoped(scope, sync_until_work_has_ended);
        let done = work();
        drop(work_is_running);
        match sync.map(thread::ScopedJoinHandle::join) {
            Ok(Ok(synced)) => (done, synced),
            Ok(Err(_)) => (done, Err(io::Error::other("the sync thread panicked"))),
            // If no thread can be started, the background sync is skipped, and the final sync writes the whole file.
            Err(_) => (done, Ok(())),
        }
    })
}

/// Number of written bytes after which the kernel is asked to write them to disk.
const WRITEBACK_STEP: u64 = 8 << 20;

/// Writes a file sequentially, and asks the kernel to write finished parts to disk early. This makes the sync at the
/// end faster.
///
/// Unlike [`while_syncing`], it never syncs an incomplete file, because a mounted object store would upload the whole
/// file at every sync.
///
/// Do not use this writer in a restore, whose threads write many blocks at the same time: the kernel waits for all
/// processors in each call of `fadvise`, which is too slow.
#[derive(Debug)]
pub struct WritebackWriter<'a> {
    file: &'a File,
    written: u64,
    started: u64,
}

impl<'a> WritebackWriter<'a> {
    /// Creates a writer for an empty file.
    pub fn new(file: &'a File) -> Self {
        Self { file, written: 0, started: 0 }
    }
}

impl Write for WritebackWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.written += written as u64;
        let len = self.written - self.started;
        if len >= WRITEBACK_STEP {
            // `POSIX_FADV_DONTNEED` makes Linux start to write dirty pages. An error is ignored, because the file is
            // synced at the end in any case.
            let _ = fadvise(self.file, self.started, NonZeroU64::new(len), Advice::DontNeed);
            self.started = self.written;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn returns_the_results_of_the_work_and_of_the_sync() {
        let file = tempfile::tempfile().unwrap();
        let (done, synced) = while_syncing(&file, || 7);
        assert_eq!(7, done);
        synced.unwrap();

        // Syncing a pipe is an error.
        let (_, writer) = io::pipe().unwrap();
        let (done, synced) = while_syncing(&File::from(OwnedFd::from(writer)), || "done");
        assert_eq!("done", done);
        assert_eq!(io::ErrorKind::InvalidInput, synced.unwrap_err().kind());
    }

    #[test]
    fn writes_all_bytes() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let file = File::create(path.path()).unwrap();
        let mut writer = WritebackWriter::new(&file);
        let block: Vec<u8> = (0..3_000_001_u32).flat_map(u32::to_le_bytes).collect();
        for _ in 0..2 {
            writer.write_all(&block).unwrap();
        }
        writer.flush().unwrap();
        assert!(writer.started > WRITEBACK_STEP && writer.started <= writer.written);

        let mut read = Vec::new();
        File::open(path.path()).unwrap().read_to_end(&mut read).unwrap();
        assert_eq!([block.clone(), block].concat(), read);
    }
}
