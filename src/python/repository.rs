//! The Python functions for repositories, which are directories or buckets with all backups of a cluster.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::types::PyDict;

use super::access::read_identities;
use super::progress::TaskReporter;
use super::report::{add_paths_to_report_dict, report_to_dict};
use super::work::PyStartableTask;
use crate::change_log::ChangeLog;
use crate::clock::{current_unix_seconds, format_rfc3339};
use crate::error::Result;
use crate::repository::{DrillResult, KeepRules, Repository, StoredBackup};

/// Creates a task that lists the complete backups of a repository, the results of test restores, and the recorded
/// changes.
#[pyfunction]
pub(super) fn list_backups_drills_and_changes(path: PathBuf) -> PyStartableTask {
    let work = move |_: &TaskReporter| {
        let repository = Repository::at_path_or_url(&path)?;
        let (backups, drills) = repository.list_backups_and_drill_results()?;
        let status = ChangeLog::at_path_or_url(&path)?.read_status()?;
        Ok((backups, drills, repository.list_recorded_revision_ranges()?, status))
    };
    PyStartableTask::from_blocking_function(work, |py, (backups, drills, spans, status)| {
        let dict = PyDict::new(py);
        dict.set_item("snapshots", backups_to_list(py, &backups)?)?;
        dict.set_item("drills", report_to_dict(py, &drills)?)?;
        dict.set_item("spans", report_to_dict(py, &spans)?)?;
        dict.set_item("changes_saved_until", status.map(|status| format_rfc3339(status.saved_until)))?;
        Ok(dict.into_any())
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
    let work = move |_: &TaskReporter| Repository::at_path_or_url(&path)?.prune(&rules, dry_run);
    PyStartableTask::from_blocking_function(work, |py, report| {
        let dict = report_to_dict(py, &report)?;
        for (decision, decision_dict) in report.decisions.iter().zip(dict.get_item("decisions")?.try_iter()?) {
            add_paths_to_report_dict(&decision_dict?.get_item("backup")?, &[("path", &decision.backup.path)])?;
        }
        Ok(dict)
    })
}

/// Creates a task that stores the result of a test restore that has just ended.
#[pyfunction]
#[pyo3(signature = (path, *, backup, revision, seconds, members, failure))]
pub(super) fn add_drill_result(
    path: PathBuf,
    backup: Option<String>,
    revision: Option<i64>,
    seconds: f64,
    members: u32,
    failure: Option<String>,
) -> PyStartableTask {
    let result = DrillResult { backup, revision, finished_at: current_unix_seconds(), seconds, members, failure };
    let work = move |_: &TaskReporter| Repository::at_path_or_url(&path)?.add_drill_result(&result).map(|()| result);
    PyStartableTask::from_blocking_function(work, |py, result| report_to_dict(py, &result))
}

/// Creates a task that finds the last recorded revision that a cluster had at a time.
#[pyfunction]
#[pyo3(signature = (path, *, unix_seconds, identity))]
pub(super) fn find_approximate_revision_at(
    path: PathBuf,
    unix_seconds: u64,
    identity: Option<PathBuf>,
) -> Result<PyStartableTask> {
    let identities = read_identities(identity)?;
    let work = move |_: &TaskReporter| {
        Repository::at_path_or_url(&path)?.find_approximate_revision_at(unix_seconds, &identities)
    };
    Ok(PyStartableTask::from_blocking_function(work, |py, revision| Ok(revision.into_pyobject(py)?.into_any())))
}

/// Converts backups to dictionaries with the fields of the Python class `StoredBackup`.
fn backups_to_list<'py>(py: Python<'py>, backups: &[StoredBackup]) -> PyResult<Bound<'py, PyAny>> {
    let list = report_to_dict(py, &backups)?;
    for (backup, dict) in backups.iter().zip(list.try_iter()?) {
        add_paths_to_report_dict(&dict?, &[("path", &backup.path)])?;
    }
    Ok(list)
}
