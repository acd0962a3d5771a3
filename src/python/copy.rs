//! The Python function for `copy`.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::PathBuf;

use pyo3::prelude::*;

use super::location::PyLocation;
use super::repository::PyKeepRules;
use super::work::PyStartableTask;
use crate::base::clock::now_seconds;
use crate::commands::copy::{CopyOptions, copy};
use crate::repository::Repository;
use crate::storage::Location;
use crate::storage::cloud::Variables;

/// Creates a task that brings a copy up to date. The store of the original gets only the `variables`.
#[pyfunction]
#[pyo3(signature = (original, target, rules, *, variables, dry_run, allow_other_cluster))]
pub(super) fn copy_repository(
    original: PathBuf,
    target: PyLocation,
    rules: PyKeepRules,
    variables: HashMap<OsString, OsString>,
    dry_run: bool,
    allow_other_cluster: bool,
) -> PyStartableTask {
    let (options, variables) =
        (CopyOptions { rules: rules.into(), dry_run, allow_other_cluster }, Variables::from_iter(variables));
    PyStartableTask::blocking(move |progress| {
        let original = variables.scope(|| Location::parse(&original))?.outlasting_outages();
        copy(&Repository::open(&original), &target.open()?, options, now_seconds(), progress)
    })
}
