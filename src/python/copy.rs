//! The Python function for `copy`.

use pyo3::prelude::*;

use super::location::PyLocation;
use super::repository::PyKeepRules;
use super::work::PyStartableTask;
use crate::base::clock::now_seconds;
use crate::commands::copy::{CopyOptions, copy};

/// Creates a task that brings a copy up to date.
#[pyfunction]
#[pyo3(signature = (original, target, rules, *, dry_run, allow_other_cluster))]
pub(super) fn copy_repository(
    original: PyLocation,
    target: PyLocation,
    rules: PyKeepRules,
    dry_run: bool,
    allow_other_cluster: bool,
) -> PyStartableTask {
    let options = CopyOptions { rules: rules.into(), dry_run, allow_other_cluster };
    PyStartableTask::blocking(move |progress| {
        copy(&original.open()?, &target.open()?, options, now_seconds(), progress)
    })
}
