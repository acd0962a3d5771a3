//! The Python functions for repositories, which are directories or buckets with all backups of a cluster.

use std::path::PathBuf;

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::work::PyStartableTask;
use crate::base::clock::{current_unix_seconds, format_rfc3339};
use crate::repository::{
    DrillResult, KeepRules, RecordedRevisionRange, Repository, StoredBackup, find_end_of_saved_data,
};
use crate::storage::Location;

/// The backups of a repository, the results of its test restores, and its recorded changes.
#[derive(IntoPyObject)]
struct RepositoryContents {
    snapshots: Vec<StoredBackup>,
    drills: Vec<DrillResult>,
    spans: Vec<RecordedRevisionRange>,
    changes_saved_until: Option<String>,
}

/// Creates a task that lists the complete backups of a repository, the results of test restores, and the recorded
/// changes.
#[pyfunction]
pub(super) fn list_backups_drills_and_changes(path: PathBuf) -> PyStartableTask {
    PyStartableTask::from_blocking_function(move |_| {
        let repository = Repository::open(&Location::parse(&path)?);
        // The status is read first, because it is written after the files to which it refers.
        let status = repository.changes().read_status()?;
        let (snapshots, drills) = repository.list_backups_and_drill_results()?;
        let spans = repository.list_recorded_revision_ranges(&snapshots)?;
        let changes_saved_until =
            status.map(|status| format_rfc3339(find_end_of_saved_data(status, &spans, &snapshots)));
        Ok(RepositoryContents { snapshots, drills, spans, changes_saved_until })
    })
}

/// Rules of `prune`, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(super) struct KeepRulesFromPython {
    last: usize,
    hourly: usize,
    daily: usize,
    weekly: usize,
    monthly: usize,
    within_seconds: u64,
}

/// Creates a task that deletes the backups that no rule keeps.
#[pyfunction]
#[pyo3(signature = (path, rules, *, dry_run))]
pub(super) fn prune_backups(path: PathBuf, rules: KeepRulesFromPython, dry_run: bool) -> PyStartableTask {
    let KeepRulesFromPython { last, hourly, daily, weekly, monthly, within_seconds } = rules;
    let rules = KeepRules { last, hourly, daily, weekly, monthly, within_seconds };
    PyStartableTask::from_blocking_function(move |_| Repository::open(&Location::parse(&path)?).prune(&rules, dry_run))
}

/// Creates a task that stores the result of a test restore that has just ended.
#[pyfunction]
#[pyo3(signature = (path, *, backup, revision, seconds, members, failure, warnings))]
pub(super) fn add_drill_result(
    path: PathBuf,
    backup: Option<String>,
    revision: Option<i64>,
    seconds: f64,
    members: u32,
    failure: Option<String>,
    warnings: Vec<String>,
) -> PyStartableTask {
    let result =
        DrillResult { backup, revision, finished_at: current_unix_seconds(), seconds, members, failure, warnings };
    PyStartableTask::from_blocking_function(move |_| {
        Repository::open(&Location::parse(&path)?).add_drill_result(&result).map(|()| result)
    })
}

/// Creates a task that finds the last recorded revision that a cluster had at a time.
#[pyfunction]
#[pyo3(signature = (path, *, unix_seconds, identities))]
pub(super) fn find_approximate_revision_at(
    path: PathBuf,
    unix_seconds: u64,
    identities: PyIdentities,
) -> PyStartableTask {
    PyStartableTask::from_blocking_function(move |_| {
        Repository::open(&Location::parse(&path)?).find_approximate_revision_at(unix_seconds, &identities.0)
    })
}
