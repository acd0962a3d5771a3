//! Checks the path at which a restore creates or replaces a directory.

use std::ffi::{OsStr, OsString};
use std::fs::{self, TryLockError};
use std::io;
use std::path::{self, Path, PathBuf};

use rustix::process::geteuid;

use super::new_file::check_writable;
use super::pinned_dir::PinnedDir;
use super::private_dir::remove_stale_dirs;
use super::proc_tables::{find_mount, flock_holder, is_mount_point};
use super::side_dir::{MEMBER, OLD_SIDE_NAME, is_side_name};
use super::temp_files::{has_temp_tag, is_temp_name, temp_prefix};
use crate::base::error::{Error, Result};

/// The word `restore` in the name of a temporary directory, `.NAME.restore-RANDOM`.
pub(super) const RESTORE_TAG: &str = "restore";
/// Name prefix of the temporary files and directories that a restore creates inside an empty destination directory.
const PREFIX_IN_EMPTY_DIR: &str = ".restore-";
/// The directory of `fsck` at the top of a file system. Only root can read it, and a restore never touches it.
const LOST_AND_FOUND: &str = "lost+found";

/// A path at which a [`StagedDir`](super::StagedDir) can create or replace a directory.
#[derive(Debug, Clone)]
pub struct DirDestination {
    /// The path that the caller passed, for error messages.
    pub(super) requested_path: PathBuf,
    /// Name of the destination in error messages: `data-dir` or `wal-dir`.
    label_in_errors: &'static str,
    /// Absolute path of the destination. Symbolic links are resolved only if the directory exists.
    absolute_path: PathBuf,
    pub(super) state: DestinationState,
    /// The content of a mount point without a member. It stays next to the new member.
    pub(super) neighbors: Vec<OsString>,
}

/// Describes what exists at the path of a [`DirDestination`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DestinationState {
    Missing,
    /// The destination is a directory in which nothing must be replaced.
    Empty,
    /// The destination is a directory with content, which will be replaced.
    Filled,
    /// The destination has a member, and must stay in place: it is a mount point, or contains `lost+found`. Only its
    /// directory `member` will be replaced.
    Volume,
}

impl DirDestination {
    /// Checks that `path` is missing or an empty directory. If `may_replace_content` is true, a directory with content
    /// is accepted too. `lost+found` and files that an unfinished restore left are ignored. Changes nothing.
    ///
    /// # Errors
    /// [`Error::DataDirNotEmpty`] if `path` has content or is not a directory, or if the content can't be replaced
    /// because of a mounted file system. [`Error::Io`] if the user has no permission, and
    /// for a symbolic link that root must not follow.
    pub fn check(path: &Path, label_in_errors: &'static str, may_replace_content: bool) -> Result<Self> {
        let absolute_path = path::absolute(path).map_err(Error::io("accessing", path))?;
        let (state, neighbors) = (DestinationState::Missing, Vec::new());
        let mut destination =
            Self { requested_path: path.to_owned(), label_in_errors, absolute_path, state, neighbors };
        let content = match PinnedDir::open(path) {
            Ok(existing) => {
                existing.real_path().clone_into(&mut destination.absolute_path);
                list_content(&existing)
            }
            // An error without an OS error code means that `path` contains a symbolic link that root must not follow,
            // or that `/proc` is not mounted.
            Err(error) if error.raw_os_error().is_none() => return Err(Error::io("opening", path)(error)),
            Err(error) => match fs::symlink_metadata(&destination.absolute_path) {
                Ok(_) => Err(error),
                Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(destination),
                Err(other) => return Err(Error::io("accessing", path)(other)),
            },
        };
        destination.state = match content {
            Ok(names) if names.is_empty() => DestinationState::Empty,
            Ok(names) if may_replace_content => {
                let path = &destination.absolute_path;
                match (is_mount_point(path), names.iter().any(|name| name == MEMBER)) {
                    (true, true) => DestinationState::Volume,
                    (true, false) => {
                        destination.neighbors = names;
                        DestinationState::Empty
                    }
                    (false, true) if path.join(LOST_AND_FOUND).is_dir() => DestinationState::Volume,
                    (false, _) => DestinationState::Filled,
                }
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(Error::io("opening", path)(error));
            }
            _ => return Err(destination.not_empty()),
        };
        destination.check_mounts()?;
        Ok(destination)
    }

    /// Returns true if the destination is a directory with content, which will be replaced.
    pub fn has_content(&self) -> bool {
        matches!(self.state, DestinationState::Filled | DestinationState::Volume)
    }

    /// Returns true if the destination stays in place, and only its directory `member` will be replaced.
    pub fn is_volume(&self) -> bool {
        self.state == DestinationState::Volume
    }

    /// Returns true if the destination stays in place, so that the new files are built inside of it and not beside it.
    pub(super) fn stays_in_place(&self) -> bool {
        matches!(self.state, DestinationState::Empty | DestinationState::Volume)
    }

    /// Returns the directory in which the new files are built. It may not exist yet.
    pub(super) fn build_dir(&self) -> Result<&Path> {
        if self.stays_in_place() { Ok(&self.absolute_path) } else { Ok(self.split()?.0) }
    }

    /// Returns an error if this user can't build the new directory.
    pub fn check_access(&self) -> Result<()> {
        self.build_dir()?.ancestors().find(|path| path.exists()).map_or(Ok(()), check_writable)
    }

    /// Returns the directory that will be replaced: the destination, or the `member` of a volume.
    pub fn replaced_path(&self) -> PathBuf {
        if self.is_volume() { self.absolute_path.join(MEMBER) } else { self.absolute_path.clone() }
    }

    /// Returns the path that the old data will get, without its end `.old-DATE`.
    pub fn old_dir_stem(&self) -> PathBuf {
        if self.is_volume() { self.absolute_path.join(OLD_SIDE_NAME) } else { self.absolute_path.clone() }
    }

    /// Returns an entry that is not from etcd, if the destination is a mount point without a member. Such a file system
    /// may have another purpose.
    pub fn foreign_entry(&self) -> Option<&OsStr> {
        let is_from_etcd = |name: &OsStr| {
            is_side_name(name)
                || has_temp_tag(name, RESTORE_TAG)
                || name == "fixtures"
                || name.as_encoded_bytes().starts_with(MEMBER.as_bytes())
        };
        self.neighbors.iter().map(OsString::as_os_str).find(|name| !is_from_etcd(name))
    }

    /// Returns true if the destination does not exist yet.
    pub fn is_missing(&self) -> bool {
        self.state == DestinationState::Missing
    }

    /// Returns the absolute path of the destination. Symbolic links are resolved only if the directory exists.
    pub fn absolute_path(&self) -> &Path {
        &self.absolute_path
    }

    /// Returns the path of the parent directory of the destination, and the name of the destination in it.
    pub(super) fn split(&self) -> Result<(&Path, &OsStr)> {
        self.absolute_path.parent().zip(self.absolute_path.file_name()).ok_or_else(|| {
            Error::invalid_argument(format!("\"{}\" does not name a directory", self.requested_path.display()))
        })
    }

    /// Returns the name prefix of the temporary directories for this destination.
    pub(super) fn temp_prefix(&self) -> OsString {
        match self.state {
            DestinationState::Empty | DestinationState::Volume => PREFIX_IN_EMPTY_DIR.into(),
            _ => temp_prefix(self.absolute_path.file_name().unwrap_or_default(), RESTORE_TAG),
        }
    }

    /// Returns an error if the old directory is a mount point or contains one, because the mounted file system would
    /// move with the old directory.
    pub(super) fn check_mounts(&self) -> Result<()> {
        if !self.has_content() {
            return Ok(());
        }
        let Some(mount_point) = find_mount(&self.replaced_path()) else { return Ok(()) };
        Err(self.refusal(&if mount_point == self.absolute_path {
            "was mounted during the restore: run the restore again".to_owned()
        } else {
            format!(
                "contains the mount point {}, which would move with the old data: unmount it, and move its content to \
                 another directory",
                mount_point.display()
            )
        }))
    }

    /// Opens and locks the existing directory. Returns `None` if the destination does not exist.
    pub(super) fn lock(&self) -> Result<Option<PinnedDir>> {
        (!self.is_missing()).then(|| lock_dir(&self.absolute_path)).transpose()
    }

    pub(super) fn not_empty(&self) -> Error {
        self.refusal("is not an empty directory")
    }

    /// Creates an error with the message `LABEL "PATH" MESSAGE_AFTER_PATH`.
    fn refusal(&self, message_after_path: &str) -> Error {
        let message = format!("{} \"{}\" {message_after_path}", self.label_in_errors, self.requested_path.display());
        Error::DataDirNotEmpty { path: self.requested_path.clone(), message }
    }
}

/// Opens and locks a directory, so that two restores can't fill or replace it at the same time.
///
/// # Errors
/// [`Error::InUse`] if another process has locked it, [`Error::Io`] otherwise.
pub fn lock_dir(path: &Path) -> Result<PinnedDir> {
    let existing = PinnedDir::open(path).map_err(Error::io("opening", path))?;
    if matches!(existing.file().try_lock(), Err(TryLockError::WouldBlock)) {
        let holder = flock_holder(existing.file()).map_or("it".to_owned(), |pid| format!("process {pid}"));
        let message = format!(
            "another restore is replacing {}, or another program has locked it: wait until {holder} has finished",
            path.display()
        );
        return Err(Error::InUse { path: path.to_owned(), message });
    }
    Ok(existing)
}

/// Deletes the temporary directories that killed restores left in the existing directory `path`, and next to it.
///
/// Both places are searched, because the killed restore may have created or filled the directory.
pub fn remove_leftovers(path: &Path) {
    let Ok(dir) = PinnedDir::open(path) else { return };
    let owner = geteuid().as_raw();
    remove_stale_dirs(&dir, PREFIX_IN_EMPTY_DIR.as_ref(), owner);
    if let Some((parent, name)) = dir.real_path().parent().zip(dir.real_path().file_name())
        && let Ok(parent) = PinnedDir::open(parent)
    {
        remove_stale_dirs(&parent, &temp_prefix(name, RESTORE_TAG), owner);
    }
}

/// Returns the sorted names of the files and directories in `directory`, without `lost+found` and without those that an
/// unfinished restore left.
pub fn list_content(directory: &PinnedDir) -> io::Result<Vec<OsString>> {
    let mut names = directory.names()?;
    names.retain(|name| name != LOST_AND_FOUND && !name.as_encoded_bytes().starts_with(PREFIX_IN_EMPTY_DIR.as_bytes()));
    names.sort_unstable();
    Ok(names)
}

/// Returns true if a part of `path` looks like the name of a temporary directory of a restore. The next restore to the
/// same destination deletes such a directory.
pub fn is_in_temp_dir(path: &Path) -> bool {
    path.iter().any(|name| is_temp_name(name, OsStr::new(PREFIX_IN_EMPTY_DIR)) || has_temp_tag(name, RESTORE_TAG))
}
