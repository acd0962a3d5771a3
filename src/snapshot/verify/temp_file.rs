//! Chooses the directory for the temporary copy of a snapshot.
//!
//! Decrypted data must not reach the disk of the backups, where it can outlast its file. It passes through many copies,
//! layers and change files. So the rule does not follow the data: a process that has a private key uses only `$TMPDIR`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::base::error::{Error, Result};
use crate::storage::disk::{create_in_temp_dir, create_unnamed, system_temp_dir};
use crate::storage::encryption::Identities;

/// Returns the directory that contains a file.
pub(crate) fn dir_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the directory of the snapshot, if it may take a copy. It is preferred, because `/tmp` is often in memory.
fn nearby_dir(snapshot_path: &Path) -> Option<&Path> {
    (!Identities::any_read()).then(|| dir_of(snapshot_path))
}

/// Returns the directories in which a temporary copy of the snapshot can be created, in order of preference.
pub(crate) fn temp_dirs(snapshot_path: &Path) -> Vec<PathBuf> {
    nearby_dir(snapshot_path).map(Path::to_owned).into_iter().chain([system_temp_dir()]).collect()
}

/// Calls `work` with an unnamed temporary file in the first of [`temp_dirs`], and with the path of this directory. If
/// the directory has no free space, `work` is called again with a file in the second directory.
///
/// The kernel deletes the file when it is closed, even if the process is killed.
pub(crate) fn with_temp_file<T>(snapshot_path: &Path, work: impl Fn(&File, &Path) -> Result<T>) -> Result<T> {
    with_file_in(nearby_dir(snapshot_path), work)
}

pub(super) fn with_file_in<T>(preferred: Option<&Path>, work: impl Fn(&File, &Path) -> Result<T>) -> Result<T> {
    if let Some(dir) = preferred
        && let Ok(file) = create_unnamed(dir)
    {
        match work(&file, dir) {
            Err(error) if error.is_disk_full() => {}
            done => return done,
        }
    }
    with_private_file(work)
}

/// Does the same as [`with_temp_file`], but only in `$TMPDIR`.
pub(crate) fn with_private_file<T>(work: impl Fn(&File, &Path) -> Result<T>) -> Result<T> {
    let dir = system_temp_dir();
    work(&create_in_temp_dir()?, &dir).map_err(|error| {
        if !error.is_disk_full() {
            return error;
        }
        let message = "No space left on device; set TMPDIR to a directory on a private disk with more free space";
        Error::io("writing a temporary file in", &dir)(io::Error::new(io::ErrorKind::StorageFull, message))
    })
}
