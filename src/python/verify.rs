//! The Python functions that check a snapshot, and compute its status.

use std::path::PathBuf;

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::location::PySource;
use super::repository::open;
use super::work::PyStartableTask;
use crate::commands::verify::{StoredOptions, status, verify, verify_stored};
use crate::snapshot::verify::VerifyOptions;

/// Creates a task that describes the content of a snapshot file.
#[pyfunction]
#[pyo3(signature = (path, *, identities))]
pub(super) fn snapshot_status(path: PySource, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        status(&path.locate(false, &identities.0, reporter)?, &identities.0, reporter)
    })
}

/// Creates a task that checks whether a snapshot file is damaged.
#[pyfunction]
#[pyo3(signature = (path, *, identities, skip_hash_check))]
pub(super) fn verify_snapshot(path: PySource, identities: PyIdentities, skip_hash_check: bool) -> PyStartableTask {
    let options = VerifyOptions { identities: identities.0, skip_hash_check };
    PyStartableTask::blocking(move |reporter| {
        verify(&path.locate(false, &options.identities, reporter)?, &options, reporter)
    })
}

/// Creates a task that checks the backups of a repository.
#[pyfunction]
#[pyo3(signature = (path, *, identities, skip_hash_check, all_backups, mark_bad))]
pub(super) fn verify_backups(
    path: PathBuf,
    identities: PyIdentities,
    skip_hash_check: bool,
    all_backups: bool,
    mark_bad: bool,
) -> PyStartableTask {
    let file = VerifyOptions { identities: identities.0, skip_hash_check };
    let options = StoredOptions { file, all: all_backups, dry_run: !mark_bad };
    PyStartableTask::blocking(move |reporter| verify_stored(&open(&path)?, &options, reporter))
}
