//! Creates a directory and its missing parent directories. A restore removes them if it fails.

use std::io;
use std::path::{Path, absolute};

use super::pinned_dir::PinnedDir;
use super::private_dir::create_private_dir;
use super::sync::sync_dir;
use crate::error::{Error, Result};

/// Creates `directory` and its missing parent directories with mode 0700, and syncs them to disk. They are kept even if
/// they stay empty.
pub fn create_dir_and_missing_parents(directory: &Path) -> Result<()> {
    let directory = absolute(directory).map_err(Error::io("creating directory", directory))?;
    let mut created = CreatedParentsGuard::create_dir_and_missing_parents(&directory)?;
    created.sync_parents_of_created_dirs()?;
    created.0.clear();
    Ok(())
}

/// Parent directories that this process created, the outermost first. On drop, they are removed if they are still
/// empty.
#[derive(Debug, Default)]
pub(super) struct CreatedParentsGuard(Vec<CreatedDir>);

/// A directory that this process created, with its open parent directory.
#[derive(Debug)]
pub(super) struct CreatedDir {
    pub(super) parent: PinnedDir,
    pub(super) directory: PinnedDir,
}

impl CreatedParentsGuard {
    /// Creates the directory at an absolute path and its missing parent directories with mode 0700. They are removed
    /// when the result is dropped, if they are still empty.
    pub(super) fn create_dir_and_missing_parents(absolute_path: &Path) -> Result<Self> {
        let mut created = Self::default();
        let ancestors: Vec<&Path> = absolute_path.ancestors().collect();
        for ancestor in ancestors.into_iter().rev() {
            created.create_and_record_dir_if_missing(ancestor).map_err(Error::io("creating directory", ancestor))?;
        }
        Ok(created)
    }

    /// Returns the directories that this process created, the outermost first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &CreatedDir> {
        self.0.iter()
    }

    /// Syncs the names of the created directories to disk.
    pub(super) fn sync_parents_of_created_dirs(&self) -> Result<()> {
        self.0.iter().try_for_each(|created| sync_dir(&created.parent.proc_fd_path()))
    }

    fn create_and_record_dir_if_missing(&mut self, path: &Path) -> io::Result<()> {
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

impl Drop for CreatedParentsGuard {
    fn drop(&mut self) {
        for CreatedDir { parent, directory } in self.0.iter().rev() {
            parent.remove_subdir_if_empty(directory);
        }
    }
}
