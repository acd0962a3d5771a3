//! Creates temporary files, and removes the stale temporary files of killed processes.
//!
//! A temporary file has no name if possible. Otherwise it is named `.NAME.TAG-RANDOM`. The process that creates such a
//! file or directory locks it with `flock` until it ends, so an unlocked temporary file is stale.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, major, statvfs};
use rustix::io::Errno;

use super::pinned_dir::{PinnedDir, open_guarded};
use crate::base::error::{Error, Result};
use crate::base::hex::random_hex;

/// Maximum length of a file name on Linux file systems, in bytes.
const MAX_NAME_LEN: usize = 255;

/// Number of hexadecimal digits at the end of a temporary name.
const RANDOM_LEN: usize = 16;

/// Minimum time since the last write to a temporary file on a network file system, before the file counts as stale.
pub(super) const MIN_IDLE_TIME: Duration = Duration::from_hours(24);

/// Maximum number of attempts to create a temporary file. Each attempt uses a new random name.
const MAX_ATTEMPTS: u32 = 16;

/// Creates a temporary file on the file system of `directory`, with mode 0600. The file has no name and is deleted when
/// it is closed.
///
/// Some file systems can't create files without a name: NFS, and overlayfs before Linux 6.1. On these file systems, the
/// file is created with a hidden name, and the name is removed at once. If the process is killed between the two steps,
/// an empty hidden file stays.
///
/// # Errors
/// [`io::ErrorKind::PermissionDenied`] for a symbolic link that root must not follow, or the error of the system call.
pub fn create_unnamed(directory: &Path) -> io::Result<File> {
    if let Some(file) = try_unnamed(directory)? {
        return Ok(file);
    }
    let directory = PinnedDir::open(directory)?;
    let (path, file) = create_temp_file(&directory.proc_fd_path(), "unnamed", OsStr::new("dcos-etcd"))?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Returns `$TMPDIR`, or `/tmp` if the variable is not set or empty.
pub fn system_temp_dir() -> PathBuf {
    Some(std::env::temp_dir()).filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| "/tmp".into())
}

/// Creates a file without a name in [`system_temp_dir`].
pub fn create_in_temp_dir() -> Result<File> {
    let dir = system_temp_dir();
    create_unnamed(&dir).map_err(|error| {
        let advice = "set TMPDIR to a directory that exists and is writable; in a container, mount a volume there";
        Error::io("making a temporary file in", &dir)(io::Error::new(error.kind(), format!("{error}; {advice}")))
    })
}

/// Returns the number of free bytes on the file system of `existing_path`, without the space that is reserved for root.
/// Returns `None` for file systems that don't report their size, for example some network file systems.
pub fn free_space(existing_path: &Path) -> Result<Option<u64>> {
    let found = statvfs(existing_path).map_err(|errno| Error::io("accessing", existing_path)(errno.into()))?;
    Ok((found.f_blocks > 0).then(|| found.f_bavail.saturating_mul(found.f_frsize)))
}

/// Creates a file without a name, with mode 0600. Returns `None` if the file system doesn't support `O_TMPFILE`.
pub(super) fn try_unnamed(directory: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    match open_guarded(directory, flags, Mode::RUSR | Mode::WUSR) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL)) => {
            Ok(None)
        }
        created => created.map(Some),
    }
}

/// Creates and locks the temporary file `.NAME.TAG-RANDOM` in `directory`, with mode 0600. Returns the path and the
/// open file.
pub(super) fn create_temp_file(directory: &Path, tag: &str, name: &OsStr) -> io::Result<(PathBuf, File)> {
    create_locked(directory, &temp_prefix(name, tag), |path| {
        OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
    })
}

/// Calls `create` with a new temporary path in `directory`, and locks the created file or directory. Returns the path
/// and the result of `create`.
pub(super) fn create_locked<T: AsFd>(
    directory: &Path,
    prefix: &OsStr,
    create: impl Fn(&Path) -> io::Result<T>,
) -> io::Result<(PathBuf, T)> {
    for _ in 0..MAX_ATTEMPTS {
        let path = directory.join(temp_name(prefix));
        let created = create(&path)?;
        // Until the new file is locked, another process may consider it stale and remove it. In that case, the loop
        // tries a new name.
        let is_taken = flock(&created, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK);
        if !is_taken && fs::symlink_metadata(&path).is_ok() {
            return Ok((path, created));
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Returns `.NAME.TAG-`, the prefix of all temporary names for the file `file_name`.
///
/// A long `file_name` is truncated so that the result fits into [`MAX_NAME_LEN`]. Two long file names can get the same
/// prefix, but the locks still protect their temporary files.
pub(super) fn temp_prefix(file_name: &OsStr, tag: &str) -> OsString {
    let room = MAX_NAME_LEN - RANDOM_LEN - tag.len() - ".".len() - ".".len() - "-".len();
    let kept = file_name.as_bytes().get(..room).unwrap_or(file_name.as_bytes());
    OsString::from_vec([b".", kept, b".", tag.as_bytes(), b"-"].concat())
}

/// Returns a new temporary name: `prefix` followed by 16 random hexadecimal digits.
pub(super) fn temp_name(prefix: &OsStr) -> OsString {
    let mut name = prefix.to_owned();
    name.push(random_hex(RANDOM_LEN));
    name
}

/// Returns true if `name` is `prefix` followed by 16 hexadecimal digits.
pub(super) fn is_temp_name(name: &OsStr, prefix: &OsStr) -> bool {
    name.as_bytes().strip_prefix(prefix.as_bytes()).is_some_and(is_random_suffix)
}

/// Returns true if `name` has the form `.NAME.TAG-RANDOM`, with the given `tag` and any `NAME`.
pub(super) fn has_temp_tag(name: &OsStr, tag: &str) -> bool {
    let Some((rest, random)) = name.as_bytes().split_last_chunk::<RANDOM_LEN>() else { return false };
    let rest = rest.strip_suffix(b"-").and_then(|rest| rest.strip_suffix(tag.as_bytes()));
    let file_name = rest.and_then(|rest| rest.strip_prefix(b".")?.strip_suffix(b"."));
    file_name.is_some_and(|file_name| !file_name.is_empty()) && is_random_suffix(random)
}

fn is_random_suffix(bytes: &[u8]) -> bool {
    bytes.len() == RANDOM_LEN && bytes.iter().all(|c| c.is_ascii_digit() || (b'a'..=b'f').contains(c))
}

/// Removes the temporary files `.NAME.TAG-RANDOM` that killed processes left in `directory`, with the given `tag`.
/// Errors are ignored.
///
/// `new_file` is a file that this process has just created in `directory`, and `new_file_name` is its final name.
/// Temporary files for other final names are removed only if they belong to the same user as `new_file`. On a network
/// file system, a process may not see the locks of other machines. So on file systems without a local block device, the
/// temporary files for other names must also be unchanged for [`MIN_IDLE_TIME`].
pub(super) fn remove_stale_files(directory: &Path, tag: &str, new_file_name: &OsStr, new_file: &File) {
    let Ok(new_file) = new_file.metadata() else { return };
    let new_file_prefix = temp_prefix(new_file_name, tag);
    let is_stale = |found: &Metadata| {
        let idle_time = || new_file.modified().ok()?.duration_since(found.modified().ok()?).ok();
        let is_idle = major(found.dev()) != 0 || idle_time().is_some_and(|idle_time| idle_time >= MIN_IDLE_TIME);
        found.uid() == new_file.uid() && found.dev() == new_file.dev() && is_idle
    };
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if has_temp_tag(&name, tag) {
            let is_removable = |found: &Metadata| is_temp_name(&name, &new_file_prefix) || is_stale(found);
            let _ = remove_unlocked(&entry.path(), is_removable);
        }
    }
}

/// Removes the regular file at `path` if no process has locked it and `is_removable` returns true for its metadata.
fn remove_unlocked(path: &Path, is_removable: impl Fn(&Metadata) -> bool) -> io::Result<()> {
    // With the flag `NOFOLLOW`, opening a symbolic link fails. With the flag `NONBLOCK`, opening a named pipe does not
    // wait. Network file systems need write access for a lock.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = OpenOptions::new().read(true).write(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    let found = file.metadata()?;
    // A file without a lock can also be a new file that another process has created but not locked yet. That process
    // then notices that the file was removed, and creates a new one.
    if found.is_file() && is_removable(&found) && file.try_lock().is_ok() {
        fs::remove_file(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, lchown, symlink};

    use super::*;

    #[test]
    fn an_unnamed_file_is_usable_and_not_visible() {
        let dir = tempfile::tempdir().unwrap();
        let file = create_unnamed(dir.path()).unwrap();
        file.write_all_at(b"bytes", 3).unwrap();
        let mut read = [0; 8];
        file.read_exact_at(&mut read, 0).unwrap();

        assert_eq!(b"\0\0\0bytes", &read);
        assert_eq!(0, fs::read_dir(dir.path()).unwrap().count());
        assert!(create_unnamed(&dir.path().join("absent")).is_err());
    }

    #[test]
    fn root_creates_no_unnamed_file_through_a_link_of_another_user() {
        if !rustix::process::geteuid().is_root() {
            return crate::base::skip::skip("this needs root");
        }
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        symlink(".", &link).unwrap();
        assert!(create_unnamed(&link).is_ok());

        lchown(&link, Some(65534), None).unwrap();

        assert_eq!(create_unnamed(&link).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn truncates_long_names() {
        let name = OsString::from_vec(vec![0xff; MAX_NAME_LEN]);
        assert_eq!(MAX_NAME_LEN, temp_name(&temp_prefix(&name, "partial")).len());
    }

    #[test]
    fn matches_only_temporary_names_with_the_prefix() {
        let prefix = temp_prefix(OsStr::new("a.tar.gz"), "partial");
        assert_eq!(OsStr::new(".a.tar.gz.partial-"), prefix);
        assert!(is_temp_name(&temp_name(&prefix), &prefix));

        for other_name in [
            "a.tar.gz",
            ".a.tar.gz.partial-",
            ".a.tar.gz.partial-0123",
            ".a.tar.gz.partial-0123456789abcdeg",
            ".a.tar.gz.partial-0123456789abcdef0",
            ".b.tar.gz.partial-0123456789abcdef",
        ] {
            assert!(!is_temp_name(OsStr::new(other_name), &prefix), "{other_name}");
        }
    }

    #[test]
    fn matches_only_temporary_names_with_the_tag() {
        for name in ["x", "etcd-2026.tar.zst", "..", "\u{e9}"] {
            assert!(has_temp_tag(&temp_name(&temp_prefix(OsStr::new(name), "partial")), "partial"), "{name}");
            assert!(!has_temp_tag(&temp_name(&temp_prefix(OsStr::new(name), "restore")), "partial"), "{name}");
        }
        for other_name in [
            "",
            "0123456789abcdef",
            ".partial-0123456789abcdef",
            "..partial-0123456789abcdef",
            "x.partial-0123456789abcdef",
            ".x-partial-0123456789abcdef",
            ".x.partial_0123456789abcdef",
            ".x.partial-0123456789abcdeg",
            ".x.partial-0123456789abcdef0",
            ".x.partial-0123456789abcdef~",
        ] {
            assert!(!has_temp_tag(OsStr::new(other_name), "partial"), "{other_name}");
        }
    }

    #[test]
    fn keeps_locked_and_new_files_on_tmpfs() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        assert_eq!(0, major(fs::metadata(dir.path()).unwrap().dev()), "/dev/shm has no block device");
        let [held, fresh, still] = ["1", "2", "3"].map(|digit| {
            let path = dir.path().join(format!(".x.partial-{}", digit.repeat(RANDOM_LEN)));
            (File::create(&path).unwrap(), path)
        });
        let long_ago = std::time::SystemTime::now() - MIN_IDLE_TIME * 2;
        held.0.lock().unwrap();
        held.0.set_modified(long_ago).unwrap();
        still.0.set_modified(long_ago).unwrap();
        remove_stale_files(dir.path(), "partial", "y".as_ref(), &File::create(dir.path().join("new")).unwrap());

        assert_eq!([true, true, false], [held, fresh, still].map(|(_, path)| path.exists()));
    }
}
