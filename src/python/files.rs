//! The Python functions for local files. They examine a data directory, exchange its data, and read and replace
//! configuration files.

use std::ffi::OsString;
use std::path::PathBuf;

use pyo3::prelude::*;

use super::read::PySnapshotReader;
use super::work::PyStartableTask;
use crate::member::MemberLockHolder;

/// Returns a description of the process that has locked the data directory, or `None` if the directory is not locked.
#[pyfunction]
#[pyo3(signature = (data_dir, *, wal_dir))]
pub(super) fn find_lock_holder(
    py: Python<'_>,
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
) -> PyResult<Option<String>> {
    let found = py.detach(|| crate::member::find_member_lock(&data_dir, wal_dir.as_deref()));
    Ok(found?.as_ref().map(MemberLockHolder::describe))
}

#[pyfunction]
#[pyo3(signature = (data_dir, *, wal_dir, check_pages))]
pub(super) fn inspect_member_dir(data_dir: PathBuf, wal_dir: Option<PathBuf>, check_pages: bool) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        crate::member::inspect_member_dir(&data_dir, wal_dir.as_deref(), check_pages, reporter)
    })
}

#[pyfunction]
#[pyo3(signature = (data_dir, *, wal_dir))]
pub(super) fn open_stopped(data_dir: PathBuf, wal_dir: Option<PathBuf>) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        let (found, reader) = crate::member::open_stopped(&data_dir, wal_dir.as_deref(), reporter)?;
        Ok((found, reader.map(|reader| PySnapshotReader::new(reader.into(), None))))
    })
}

/// Creates a task that returns the BLAKE3 hash of a file.
#[pyfunction]
pub(super) fn hash_file(path: PathBuf) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        crate::storage::hash::hash_file(&crate::storage::Location::local(path), reporter)
    })
}

/// Returns the data directories above the absolute `path`, directly in it, and beside it.
#[pyfunction]
pub(super) fn find_nearby(py: Python<'_>, path: PathBuf) -> Vec<OsString> {
    py.detach(|| crate::member::find_nearby(&path)).into_iter().map(PathBuf::into_os_string).collect()
}

#[pyfunction]
pub(super) fn find_users(py: Python<'_>, data_dir: PathBuf) -> PyResult<Vec<String>> {
    Ok(py.detach(|| crate::member::find_users(&data_dir))?)
}

/// Returns the device and the mount point of the disk on which `path` belongs, if that disk is not mounted.
#[pyfunction]
pub(super) fn find_unmounted(py: Python<'_>, path: PathBuf) -> Option<(String, OsString)> {
    py.detach(|| crate::storage::disk::find_unmounted(&path)).map(|volume| (volume.source, volume.target.into()))
}

/// Unlike `os.path.ismount`, this also finds a bind mount from the same file system.
#[pyfunction]
pub(super) fn is_mount_point(py: Python<'_>, path: PathBuf) -> bool {
    py.detach(|| path.canonicalize().is_ok_and(|real_path| crate::storage::disk::is_mount_point(&real_path)))
}

#[pyfunction]
pub(super) fn member_inode(py: Python<'_>, data_dir: PathBuf) -> PyResult<Option<u64>> {
    Ok(py.detach(|| crate::member::member_inode(&data_dir))?)
}

#[pyfunction]
#[pyo3(signature = (data_dir, side_name, inode, side_root=None))]
pub(super) fn place_member(
    py: Python<'_>,
    data_dir: PathBuf,
    side_name: &str,
    inode: Option<u64>,
    side_root: Option<PathBuf>,
) -> PyResult<()> {
    Ok(py.detach(|| match side_root {
        Some(root) => crate::member::place_from(&data_dir, &root, side_name, inode),
        None => crate::member::place_member(&data_dir, side_name, inode),
    })?)
}

#[pyfunction]
pub(super) fn discard_side(py: Python<'_>, data_dir: PathBuf, side_name: &str) -> PyResult<()> {
    Ok(py.detach(|| crate::member::discard_side(&data_dir, side_name))?)
}

/// Permissions of a file, for example `0o600`.
type PermissionBits = u32;
/// Ids of the user and the group that own a file.
type OwnerIds = (u32, u32);

/// Returns the content, the permissions and the owner of a regular file. Fails if the file has more than 64 KiB.
#[pyfunction]
pub(super) fn read_small_file(py: Python<'_>, path: PathBuf) -> PyResult<(Vec<u8>, PermissionBits, OwnerIds)> {
    let file = py.detach(|| crate::storage::disk::read_small_file(&path))?;
    Ok((file.content, file.permissions, file.owner_ids))
}

/// Writes a regular file atomically. If the file exists, it is replaced.
#[pyfunction]
#[pyo3(signature = (path, content, *, mode, owner))]
pub(super) fn replace_file(
    py: Python<'_>,
    path: PathBuf,
    content: Vec<u8>,
    mode: PermissionBits,
    owner: Option<OwnerIds>,
) -> PyResult<()> {
    Ok(py.detach(|| crate::storage::disk::replace_file(&path, &content, mode, owner))?)
}
