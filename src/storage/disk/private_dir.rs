//! Creates and deletes private directories. Only the user of this process can access them, even if another user
//! controls the parent directory.
//!
//! A restore builds the new data directory in a private temporary directory `.NAME.restore-RANDOM`, and deletes the old
//! data directory there. The temporary directory contains only one directory, with the name [`INNER_DIR`]. By this
//! name, the next restore recognizes the temporary directory of a killed restore. The owner of the parent directory
//! could otherwise rename any directory of root to `.NAME.restore-RANDOM`, and root would delete it.
//!
//! Missing parent directories of a destination are created as private directories too. A restore removes them if it
//! fails.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, absolute};

use rustix::fs::{AtFlags, Mode, fremovexattr, mkdirat, renameat, unlinkat};
use rustix::io::Errno;

use super::pinned_dir::PinnedDir;
use super::sync::{OwnerIds, set_owner, sync_dir};
use super::temp_files::{create_locked, create_unnamed, is_temp_name, temp_name};
use crate::base::error::{Error, Result};

/// Name of the only directory in a private temporary directory. A restore builds the new data directory there.
pub(super) const INNER_DIR: &str = "restore-in-progress";

/// Permission bits of the group and of other users.
const FOREIGN_PERMISSIONS: u32 = 0o077;

/// Creates the directory `name` in `parent` with the mode 0700, and opens it.
///
/// # Errors
/// An error without an OS error code if another process replaced or filled the new directory before it was opened, or
/// the error of the system call.
fn create_private_dir(parent: &PinnedDir, name: &OsStr) -> io::Result<PinnedDir> {
    mkdirat(parent, name, Mode::RWXU)?;
    open_private_dir(parent, name).inspect_err(|error| {
        // Without an OS error code, the directory belongs to another process.
        if error.raw_os_error().is_some() {
            let _ = unlinkat(parent, name, AtFlags::REMOVEDIR);
        }
    })
}

/// Opens a directory that was just created, and checks that it is still private and empty.
fn open_private_dir(parent: &PinnedDir, name: &OsStr) -> io::Result<PinnedDir> {
    let created = parent.open_dir(name)?;
    // A test file is created to find out which owner this process's files get, and whether the file system supports
    // permissions. On some network file systems, files that the root user creates get a different owner.
    let (found, own_file) = (created.file().metadata()?, create_unnamed(&parent.proc_fd_path())?.metadata()?);
    let has_permissions = own_file.mode() & FOREIGN_PERMISSIONS == 0;
    let is_accessible_to_others = has_permissions && found.mode() & FOREIGN_PERMISSIONS != 0;
    if found.uid() != own_file.uid() || is_accessible_to_others || !created.names()?.is_empty() {
        let message = "another process replaced or filled the new directory while it was created";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    // A default ACL of `parent` could give other users access to the files that are created in the directory. The error
    // is ignored, because it means that there is no ACL.
    let _ = fremovexattr(&created, "system.posix_acl_default");
    Ok(created)
}

/// A locked temporary directory that only the user of this process can access, and the directory [`INNER_DIR`] in it.
/// Both stay on disk when this value is dropped.
#[derive(Debug)]
pub(super) struct PrivateTempDir {
    pub(super) outer_dir: PinnedDir,
    pub(super) inner_dir: PinnedDir,
}

/// Creates a private temporary directory in `parent`. Its name is `prefix` and a random number.
///
/// Deletes the temporary directories with the same prefix that killed processes left.
pub(super) fn create_temp_dir(parent: &PinnedDir, prefix: &OsStr) -> io::Result<PrivateTempDir> {
    let create = |path: &Path| create_private_dir(parent, path.file_name().unwrap_or_default());
    let (_, outer_dir) = create_locked(&parent.proc_fd_path(), prefix, create)?;
    remove_stale_dirs(parent, prefix, outer_dir.file().metadata()?.uid());
    let inner_dir =
        create_private_dir(&outer_dir, INNER_DIR.as_ref()).inspect_err(|_| parent.remove_empty(&outer_dir))?;
    // The lock stays on the inner directory when it becomes the new data directory. On a file system without locks, the
    // error is ignored.
    let _ = inner_dir.file().try_lock();
    Ok(PrivateTempDir { outer_dir, inner_dir })
}

/// Deletes the private temporary directories of `owner` with this `prefix` that killed processes left in `parent`.
///
/// Errors are ignored, because a stale directory does not prevent a restore.
pub(super) fn remove_stale_dirs(parent: &PinnedDir, prefix: &OsStr, owner: u32) {
    for name in parent.names().iter().flatten().filter(|name| is_temp_name(name, prefix)) {
        let _ = remove_stale_dir(parent, name, owner);
    }
}

/// Deletes the directory `name` in `parent` if it is a private temporary directory of `owner`, and if no process has
/// locked it.
fn remove_stale_dir(parent: &PinnedDir, name: &OsStr, owner: u32) -> io::Result<()> {
    let found = parent.open_dir(name)?;
    if found.file().metadata()?.uid() != owner || found.file().try_lock().is_err() {
        return Ok(());
    }
    if found.names()? == [INNER_DIR] {
        let inner_dir = found.open_dir(INNER_DIR.as_ref())?;
        clear_dir(&inner_dir, &|| true)?;
        found.remove_empty(&inner_dir);
    }
    parent.remove_empty(&found);
    Ok(())
}

/// Deletes everything in the directory `top`, but not `top` itself. Symbolic links are not followed.
///
/// `should_continue` is called before each file is deleted, and returns false to cancel.
///
/// Each subdirectory is first moved up into `top`. So the deletion of a deep tree needs no recursion, and only two open
/// file descriptors. The move also protects mounted file systems, because the kernel refuses to move a mount point.
///
/// # Errors
/// [`io::ErrorKind::CrossesDevices`] if a file system is mounted in the tree, [`io::ErrorKind::Interrupted`] if the
/// deletion was cancelled, or the error of the system call. Files that were already deleted stay deleted.
pub(super) fn clear_dir(top: &PinnedDir, should_continue: &dyn Fn() -> bool) -> io::Result<()> {
    let mut pending = clear_level(top, top, should_continue)?;
    while let Some(name) = pending.pop() {
        pending.extend(clear_level(&top.open_dir(&name)?, top, should_continue)?);
        unlinkat(top, &name, AtFlags::REMOVEDIR)?;
    }
    Ok(())
}

/// Deletes the files in `directory`, and moves its subdirectories into the directory `new_parent`. Returns the new
/// random names of the subdirectories.
fn clear_level(
    directory: &PinnedDir,
    new_parent: &PinnedDir,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<Vec<OsString>> {
    let mut moved = Vec::new();
    for name in directory.names()? {
        if !should_continue() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        match unlinkat(directory, &name, AtFlags::empty()) {
            Err(Errno::ISDIR) => moved.push(move_subdir(directory, &name, new_parent)?),
            deleted => deleted?,
        }
    }
    Ok(moved)
}

/// Moves the subdirectory `name` of `directory` into `new_parent`. Returns its new random name.
fn move_subdir(directory: &PinnedDir, name: &OsStr, new_parent: &PinnedDir) -> io::Result<OsString> {
    let new_name = temp_name(OsStr::new(".removed-"));
    match renameat(directory, name, new_parent, &new_name) {
        Err(Errno::BUSY | Errno::XDEV) => {
            let message = format!("it contains the mount point {}", name.display());
            Err(io::Error::new(io::ErrorKind::CrossesDevices, message))
        }
        renamed => Ok(renamed.map(|()| new_name)?),
    }
}

/// Creates `directory` and its missing parent directories with mode 0700, and syncs them to disk. They are kept even if
/// they stay empty.
pub fn create_all(directory: &Path) -> Result<()> {
    let directory = absolute(directory).map_err(Error::io("creating directory", directory))?;
    let mut created = CreatedDirs::create_all(&directory)?;
    created.sync()?;
    created.0.clear();
    Ok(())
}

/// Parent directories that this process created, the outermost first. On drop, they are removed if they are still
/// empty.
#[derive(Debug, Default)]
pub(super) struct CreatedDirs(Vec<CreatedDir>);

/// A directory that this process created, with its open parent directory.
#[derive(Debug)]
struct CreatedDir {
    parent: PinnedDir,
    directory: PinnedDir,
}

impl CreatedDirs {
    /// Creates the directory at an absolute path and its missing parent directories with mode 0700. They are removed
    /// when the result is dropped, if they are still empty.
    pub(super) fn create_all(absolute_path: &Path) -> Result<Self> {
        let mut created = Self::default();
        let ancestors: Vec<&Path> = absolute_path.ancestors().collect();
        for ancestor in ancestors.into_iter().rev() {
            created.ensure(ancestor).map_err(Error::io("creating directory", ancestor))?;
        }
        Ok(created)
    }

    /// Changes the owner of the created directories, unless `owner` is `None`.
    pub(super) fn set_owner(&self, owner: Option<OwnerIds>) -> Result<()> {
        let mut directories = self.0.iter().map(|created| &created.directory);
        directories.try_for_each(|directory| set_owner(directory.file(), directory.real_path(), owner))
    }

    /// Syncs the names of the created directories to disk.
    pub(super) fn sync(&self) -> Result<()> {
        self.0.iter().try_for_each(|created| sync_dir(&created.parent.proc_fd_path()))
    }

    fn ensure(&mut self, path: &Path) -> io::Result<()> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        // Only a missing directory is created. If the path exists but can't be opened, the caller gets this error when
        // it opens the directory.
        if !matches!(PinnedDir::open(path), Err(error) if error.kind() == io::ErrorKind::NotFound) {
            return Ok(());
        }
        let parent = PinnedDir::open(parent)?;
        match create_private_dir(&parent, name) {
            // The directory is not recorded if another process has just created it (`AlreadyExists`), or has replaced
            // or filled it (no OS error code). This process must not change the owner of that directory or remove it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists || error.raw_os_error().is_none() => {}
            created => self.0.push(CreatedDir { directory: created?, parent }),
        }
        Ok(())
    }
}

impl Drop for CreatedDirs {
    fn drop(&mut self) {
        for CreatedDir { parent, directory } in self.0.iter().rev() {
            parent.remove_empty(directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;
    use std::thread;

    use super::*;

    fn create_tree(dir: &Path) -> PathBuf {
        let top = dir.join("top");
        fs::create_dir_all(top.join("a/b/c")).unwrap();
        fs::write(top.join("a/b/file"), b"").unwrap();
        fs::write(dir.join("precious"), b"kept").unwrap();
        symlink(dir, top.join("a/link")).unwrap();
        top
    }

    #[test]
    fn deletes_a_tree_but_no_targets_of_links() {
        let dir = tempfile::tempdir().unwrap();
        let top = create_tree(dir.path());

        clear_dir(&PinnedDir::open(&top).unwrap(), &|| true).unwrap();

        assert_eq!(fs::read_dir(&top).unwrap().count(), 0);
        assert_eq!(fs::read(dir.path().join("precious")).unwrap(), b"kept");
    }

    #[test]
    fn stops_when_cancelled() {
        let dir = tempfile::tempdir().unwrap();
        let top = create_tree(dir.path());
        let asked = Cell::new(0);
        let twice = || {
            asked.set(asked.get() + 1);
            asked.get() < 3
        };

        let error = clear_dir(&PinnedDir::open(&top).unwrap(), &twice).unwrap_err();

        assert_eq!((error.kind(), asked.get()), (io::ErrorKind::Interrupted, 3));
        assert!(fs::read_dir(&top).unwrap().next().is_some());
    }

    #[test]
    fn deletes_a_deep_tree_without_recursion() {
        const LEVELS: usize = 5_000;
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let top = PinnedDir::open(dir.path()).unwrap();
        let mut deepest = top.open_dir(".".as_ref()).unwrap();
        for _ in 0..LEVELS {
            mkdirat(&deepest, "d", Mode::RWXU).unwrap();
            deepest = deepest.open_dir("d".as_ref()).unwrap();
        }

        // With this small stack, a recursive function would crash the test.
        let small_stack = thread::Builder::new().stack_size(LEVELS * 16);
        small_stack.spawn(move || clear_dir(&top, &|| true)).unwrap().join().unwrap().unwrap();

        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
