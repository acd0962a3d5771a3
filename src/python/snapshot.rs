//! The Python functions `check_database_and_get_status`, `verify_snapshot` and `make_snapshot`, which read or create a
//! snapshot file.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use super::access::PyIdentities;
use super::work::PyStartableTask;
use crate::compose::KeyChange;
use crate::repository::find_or_build_snapshot;
use crate::snapshot::VerifyOptions;

/// Creates a task that describes the content of a snapshot file.
#[pyfunction]
#[pyo3(signature = (path, *, identities))]
pub(super) fn check_database_and_get_status(path: PathBuf, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::from_blocking_function(move |reporter| {
        let snapshot = find_or_build_snapshot(&path, None, None, &identities.0, reporter)?;
        crate::snapshot::check_database_and_get_status(&snapshot.path, &identities.0, reporter)
    })
}

/// Creates a task that checks whether a snapshot file is damaged.
#[pyfunction]
#[pyo3(signature = (path, *, identities, skip_hash_check))]
pub(super) fn verify_snapshot(path: PathBuf, identities: PyIdentities, skip_hash_check: bool) -> PyStartableTask {
    let options = VerifyOptions { identities: identities.0, skip_hash_check };
    PyStartableTask::from_blocking_function(move |reporter| {
        let snapshot = find_or_build_snapshot(&path, None, None, &options.identities, reporter)?;
        crate::snapshot::verify(&snapshot.path, &options, reporter)
    })
}

/// Creates a snapshot for tests from changes of keys, and returns the revision of the snapshot. Each change is a key
/// with its new value, or with `None` to delete the key.
#[pyfunction]
#[pyo3(name = "make_snapshot")]
pub(super) fn make_snapshot_and_get_last_revision(
    py: Python<'_>,
    path: PathBuf,
    changes: Vec<(PyBackedBytes, Option<PyBackedBytes>)>,
) -> PyResult<i64> {
    let changes: Vec<_> = changes
        .iter()
        .map(|(key, value)| KeyChange { key: key.to_vec(), value: value.as_ref().map(|value| value.to_vec()) })
        .collect();
    Ok(py.detach(|| crate::compose::make_snapshot_and_get_last_revision(&path, &changes))?)
}
