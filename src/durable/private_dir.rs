//! Creates directories that only the user of this process can access, even if another user controls the parent
//! directory.
//!
//! A restore builds the new data directory in a private temporary directory `.NAME.restore-RANDOM`, and deletes the old
//! data directory there. The temporary directory contains only one directory, with the name [`INNER_DIR`]. By this
//! name, the next restore recognizes the temporary directory of a killed restore. The owner of the parent directory
//! could otherwise rename any directory of root to `.NAME.restore-RANDOM`, and root would delete it.

use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, fremovexattr, mkdirat};

use super::pinned_dir::PinnedDir;
use super::remove_tree::remove_dir_content;
use super::temp_files::{create_and_lock_at_temp_path, create_unnamed_file, is_temp_name};

/// Name of the only directory in a private temporary directory. A restore builds the new data directory there.
pub(super) const INNER_DIR: &str = "restore-in-progress";

/// Permission bits of the group and of other users.
const FOREIGN_PERMISSIONS: u32 = 0o077;

/// Creates the directory `name` in `parent` with the mode 0700, and opens it.
///
/// # Errors
/// An error without an OS error code if another process replaced or filled the new directory before it was opened, or
/// the error of the system call.
pub(super) fn create_private_dir(parent: &PinnedDir, name: &OsStr) -> io::Result<PinnedDir> {
    mkdirat(parent, name, Mode::RWXU)?;
    let created = parent.open_dir(name)?;
    // A test file is created to find out which owner this process's files get, and whether the file system supports
    // permissions. On some network file systems, files that the root user creates get a different owner.
    let (found, own_file) = (created.file().metadata()?, create_unnamed_file(&parent.proc_fd_path())?.metadata()?);
    let has_permissions = own_file.mode() & FOREIGN_PERMISSIONS == 0;
    let is_accessible_to_others = has_permissions && found.mode() & FOREIGN_PERMISSIONS != 0;
    if found.uid() != own_file.uid() || is_accessible_to_others || !created.list_entry_names()?.is_empty() {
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
pub(super) fn create_private_temp_dir(parent: &PinnedDir, prefix: &OsStr) -> io::Result<PrivateTempDir> {
    let create = |path: &Path| create_private_dir(parent, path.file_name().unwrap_or_default());
    let (_, outer_dir) = create_and_lock_at_temp_path(&parent.proc_fd_path(), prefix, create)?;
    let owner = outer_dir.file().metadata()?.uid();
    for name in parent.list_entry_names()?.iter().filter(|name| is_temp_name(name, prefix)) {
        // An error of the deletion is ignored, because a stale directory does not prevent the restore.
        let _ = remove_temp_dir_if_stale(parent, name, owner);
    }
    let inner_dir = create_private_dir(&outer_dir, INNER_DIR.as_ref())?;
    // The lock stays on the inner directory when it becomes the new data directory. On a file system without locks, the
    // error is ignored.
    let _ = inner_dir.file().try_lock();
    Ok(PrivateTempDir { outer_dir, inner_dir })
}

/// Deletes the directory `name` in `parent` if it is a private temporary directory of `owner`, and if no process has
/// locked it.
fn remove_temp_dir_if_stale(parent: &PinnedDir, name: &OsStr, owner: u32) -> io::Result<()> {
    let found = parent.open_dir(name)?;
    if found.file().metadata()?.uid() != owner || found.file().try_lock().is_err() {
        return Ok(());
    }
    if found.list_entry_names()? == [INNER_DIR] {
        let inner_dir = found.open_dir(INNER_DIR.as_ref())?;
        remove_dir_content(&inner_dir, &|| true)?;
        found.remove_subdir_if_empty(&inner_dir);
    }
    parent.remove_subdir_if_empty(&found);
    Ok(())
}
