//! The Python functions that choose the data of a drill, and store its result.

use std::path::PathBuf;

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::repository::open;
use super::work::PyStartableTask;
use crate::base::clock::now_seconds;
use crate::commands::drill;
use crate::repository::{DrillResult, Selection};
use crate::storage::Location;

/// Creates a task that stores the result of a test restore that has just ended.
#[pyfunction]
#[pyo3(signature = (path, *, backup, revision, seconds, members, failure, notes, unproven))]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
pub(super) fn add_drill_result(
    path: PathBuf,
    backup: Option<String>,
    revision: Option<i64>,
    seconds: f64,
    members: u32,
    failure: Option<String>,
    notes: Vec<String>,
    unproven: Option<String>,
) -> PyStartableTask {
    let result =
        DrillResult { backup, revision, finished_at: now_seconds(), seconds, members, failure, notes, unproven };
    PyStartableTask::blocking(move |_| open(&path)?.add_drill_result(&result).map(|()| result))
}

/// Creates a task that chooses the data for a drill of a repository.
#[pyfunction]
#[pyo3(signature = (path, *, at, revision, is_random, identities))]
pub(super) fn plan_drill(
    path: PathBuf,
    at: Option<u64>,
    revision: Option<i64>,
    is_random: bool,
    identities: PyIdentities,
) -> PyStartableTask {
    let selection = Selection { at, revision, ..Selection::default() };
    PyStartableTask::blocking(move |progress| drill::plan(&open(&path)?, selection, is_random, &identities.0, progress))
}

/// Creates a task that finds the repository that lists an archive, and its backup.
#[pyfunction]
pub(super) fn find_backup(archive: PathBuf) -> PyStartableTask {
    PyStartableTask::blocking(move |progress| {
        let found = drill::find_backup(&Location::parse(&archive)?, progress)?;
        Ok(found.map(|(repository, backup)| (repository.to_path().into_os_string(), backup)))
    })
}

/// Creates a task that marks a backup in its repository as corrupt.
#[pyfunction]
pub(super) fn mark_corrupt(archive: PathBuf, failure: String) -> PyStartableTask {
    PyStartableTask::blocking(move |progress| drill::mark_corrupt(&Location::parse(&archive)?, &failure, progress))
}

/// Creates a task that finds the corruption which the restores of a drill would hide.
#[pyfunction]
#[pyo3(signature = (path, *, at, revision, identities))]
pub(super) fn check_drill_source(
    path: PathBuf,
    at: Option<u64>,
    revision: Option<i64>,
    identities: PyIdentities,
) -> PyStartableTask {
    let selection = Selection { at, revision, ..Selection::default() };
    PyStartableTask::blocking(move |progress| {
        drill::check_source(&Location::parse(&path)?, selection, &identities.0, progress)
    })
}

/// Creates a task that fails if the snapshot of a drill can't be opened.
#[pyfunction]
#[pyo3(signature = (path, *, identities))]
pub(super) fn open_drill_source(path: PathBuf, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::blocking(move |_| drill::open_source(&Location::parse(&path)?, &identities.0))
}
