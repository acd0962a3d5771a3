//! The Python functions that check a snapshot, and compute its status.

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::location::PySource;
use super::work::PyStartableTask;
use crate::commands::verify::{status, verify};
use crate::snapshot::verify::VerifyOptions;

/// Creates a task that describes the content of a snapshot file.
#[pyfunction]
#[pyo3(signature = (path, *, identities))]
pub(super) fn snapshot_status(path: PySource, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| status(&path.locate(&identities.0, reporter)?, &identities.0, reporter))
}

/// Creates a task that checks whether a snapshot file is damaged.
#[pyfunction]
#[pyo3(signature = (path, *, identities, skip_hash_check))]
pub(super) fn verify_snapshot(path: PySource, identities: PyIdentities, skip_hash_check: bool) -> PyStartableTask {
    let options = VerifyOptions { identities: identities.0, skip_hash_check };
    PyStartableTask::blocking(move |reporter| verify(&path.locate(&options.identities, reporter)?, &options, reporter))
}
