//! Detects a running etcd by its file locks.
//!
//! A running etcd server holds two kinds of locks: bbolt's `flock(2)` on `member/snap/db`, and an open-file-description
//! lock (`F_OFD_SETLK`) on each WAL segment that it can write to.
//!
//! The search for locks doesn't disturb a running server. It only queries the locks on WAL segments (`F_OFD_GETLK`). On
//! the database, the search takes a shared lock and releases it immediately. An etcd server that starts at this moment
//! waits for at most 50 ms, because bbolt tries to lock the database again every 50 ms.
//!
//! Sources: bbolt `bolt_unix.go`, etcd `client/pkg/fileutil/lock_linux.go` and `server/storage/wal/wal.go`.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::base::error::{Error, Result};
use crate::storage::disk::{PinnedDir, find_openers, flock_holder, open_trusted};

/// A running process that has locked a file of a member, and the path of this file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberLockHolder {
    /// Path of the locked file: the database or a WAL segment.
    pub path: PathBuf,
    /// Id of the process that holds the lock. `None` if the process is in another pid namespace.
    pub pid: Option<u32>,
    /// Name of the process that holds the lock.
    pub process_name: Option<String>,
}

impl MemberLockHolder {
    fn new(path: PathBuf, pid: Option<u32>) -> Self {
        let process_name = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/comm")).ok());
        Self { path, pid, process_name: process_name.map(|name| name.trim_end().to_owned()) }
    }

    /// Describes the process that holds the lock, for example `etcd (pid 4711)`. Returns `a process` if the process is
    /// unknown.
    pub fn describe(&self) -> String {
        match (&self.process_name, self.pid) {
            (Some(process_name), Some(pid)) => format!("{process_name} (pid {pid})"),
            (None, Some(pid)) => format!("process {pid}"),
            _ => "a process".to_owned(),
        }
    }

    /// Converts the lock holder to [`Error::InUse`], for functions that need exclusive access to the data directory.
    pub fn into_error(self) -> Error {
        let message = format!(
            "{} is locked by {}: stop it and try again; nothing was changed",
            self.path.display(),
            self.describe()
        );
        Error::InUse { path: self.path, message }
    }
}

/// Searches the database and the WAL segments of the member in `data_dir` for a file that a running process has locked.
/// `wal_dir` defaults to `member/wal` in `data_dir`.
///
/// Returns `None` if no process holds a lock, or if `data_dir` is missing or contains no member.
///
/// # Errors
/// [`Error::Io`] if an existing file can't be opened or checked.
pub fn find_member_lock(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Option<MemberLockHolder>> {
    let member = data_dir.join("member");
    let database = member.join("snap").join("db");
    let own_wal_dir = member.join("wal");
    let mut files = vec![database.clone()];
    files.extend(list_segments(wal_dir.unwrap_or(&own_wal_dir)));
    for path in files {
        let held = match open_trusted(&path) {
            Ok(file) => is_locked(&file).map(|held| held.then_some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        let Some(file) = held.map_err(Error::io("looking for locks of", &path))? else { continue };
        // Linux doesn't report which process holds a lock on a WAL segment. An etcd server also locks its database, so
        // the lock on the database shows the process.
        let pid = flock_holder(&file).or_else(|| flock_holder(&open_trusted(&database).ok()?));
        return Ok(Some(MemberLockHolder::new(path, pid)));
    }
    Ok(None)
}

/// Returns [`Error::InUse`] if a running etcd uses `data_dir`.
///
/// The member may have a separate WAL directory whose path is unknown. The lock on its database file is enough to detect
/// a running etcd.
pub(crate) fn check_unused(data_dir: &Path) -> Result<()> {
    find_member_lock(data_dir, None)?.map_or(Ok(()), |holder| Err(holder.into_error()))
}

/// Describes the other processes that have the database of the member in `data_dir` open, with or without a lock.
///
/// An etcd that waits for the lock has already opened the database, and keeps using this file if it is moved.
///
/// # Errors
/// [`Error::Io`] if an existing database can't be opened, or if `/proc` can't be read.
pub fn find_users(data_dir: &Path) -> Result<Vec<String>> {
    let path = data_dir.join("member/snap/db");
    let pids = match open_trusted(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        opened => opened.and_then(|file| find_openers(&file, "db")),
    };
    let pids = pids.map_err(Error::io("looking for users of", &path))?;
    Ok(pids.into_iter().map(|pid| MemberLockHolder::new(path.clone(), Some(pid)).describe()).collect())
}

/// Returns all files with the extension `.wal`, sorted by name. Returns an empty list if the directory can't be read.
fn list_segments(wal_dir: &Path) -> Vec<PathBuf> {
    let names = PinnedDir::open(wal_dir).and_then(|wal_dir| wal_dir.names()).unwrap_or_default();
    let paths = names.iter().map(|name| wal_dir.join(name));
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    paths.sort_unstable();
    paths
}

fn is_locked(file: &File) -> io::Result<bool> {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => return Ok(true),
        // An error means that the file system doesn't support locks, so no process can hold one.
        Err(TryLockError::Error(_)) => {}
        Ok(()) => file.unlock()?,
    }
    let mut lock = exclusive_lock();
    match fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)) {
        Ok(_) => Ok(i32::from(lock.l_type) != libc::F_UNLCK),
        Err(nix::errno::Errno::EINVAL | nix::errno::Errno::EOPNOTSUPP | nix::errno::Errno::ENOLCK) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Builds the `fcntl` request for an exclusive lock on a whole file. etcd takes such a lock on a WAL segment.
fn exclusive_lock() -> libc::flock {
    libc::flock {
        l_type: i16::try_from(libc::F_WRLCK).unwrap_or_default(),
        l_whence: i16::try_from(libc::SEEK_SET).unwrap_or_default(),
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;

    use nix::fcntl::{Flock, FlockArg};

    use super::*;

    fn member() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("member/snap/db");
        let segment = dir.path().join("member/wal/0000000000000000-0000000000000000.wal");
        for path in [&database, &segment] {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, b"bytes").unwrap();
        }
        (dir, database, segment)
    }

    #[test]
    fn finds_no_lock_on_a_stopped_or_missing_member() {
        let (dir, ..) = member();
        assert_eq!(find_member_lock(dir.path(), None).unwrap(), None);
        assert_eq!(find_member_lock(&dir.path().join("absent"), None).unwrap(), None);
        assert_eq!(find_member_lock(dir.path(), Some(&dir.path().join("absent"))).unwrap(), None);
    }

    #[test]
    fn finds_the_database_lock_and_its_process() {
        let (dir, database, _) = member();
        let file = File::open(&database).unwrap();
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).unwrap();
        for _ in 0..2 {
            let found = find_member_lock(dir.path(), None).unwrap().unwrap();
            assert_eq!((found.path.as_path(), found.pid), (database.as_path(), Some(std::process::id())));
            assert!(found.describe().contains(&format!("(pid {})", std::process::id())));
        }
        drop(lock);
        assert_eq!(find_member_lock(dir.path(), None).unwrap(), None);
    }

    #[test]
    fn finds_a_lock_on_a_wal_segment_in_any_wal_dir() {
        let (dir, _, segment) = member();
        let file = OpenOptions::new().write(true).open(&segment).unwrap();
        fcntl(&file, FcntlArg::F_OFD_SETLK(&exclusive_lock())).unwrap();

        let found = find_member_lock(dir.path(), None).unwrap().unwrap();
        assert_eq!((found.path, found.pid), (segment.clone(), None));
        assert_eq!(find_member_lock(&dir.path().join("other"), segment.parent()).unwrap().unwrap().path, segment);

        // Closing the file would not be enough: a process that another test is starting may have a copy of the open
        // file.
        let unlock = libc::flock { l_type: i16::try_from(libc::F_UNLCK).unwrap(), ..exclusive_lock() };
        fcntl(&file, FcntlArg::F_OFD_SETLK(&unlock)).unwrap();
        assert_eq!(find_member_lock(dir.path(), None).unwrap(), None);
    }
}
