//! The Python functions for repositories, which are directories or buckets with all backups of a cluster.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyo3::prelude::*;

use super::access::{PyIdentities, to_duration};
use super::location::{PyLocation, PyPath};
use super::work::PyStartableTask;
use crate::base::clock::now_seconds;
use crate::base::error::Result;
use crate::base::option::TIMEOUT;
use crate::base::problem::ProblemId;
use crate::base::risk::Accepted;
use crate::commands::accept::{Acceptances, accept};
use crate::commands::check::{MaxAges, check};
use crate::commands::list::{ListOptions, list};
use crate::commands::overview::{OverviewOptions, check_all};
use crate::commands::prune::{KeepRules, PruneOptions, prune};
use crate::repository::history::HistoryId;
use crate::repository::{Audience, Events, Pin, Repository};
use crate::storage::Location;

pub(super) fn open(path: &Path) -> Result<Repository> {
    Ok(Repository::open(&Location::parse(path)?))
}

/// Returns the value of `at` for the name of a history, or `None` for other text.
#[pyfunction]
pub(super) fn parse_history(name: &str) -> Option<u64> {
    HistoryId::parse(name).map(HistoryId::to_time)
}

/// Creates a task that lists a repository.
#[pyfunction]
#[pyo3(signature = (path, *, identities, read_all))]
pub(super) fn list_repository(path: PathBuf, identities: PyIdentities, read_all: bool) -> PyStartableTask {
    let options = ListOptions { identities: identities.0, read_all };
    PyStartableTask::blocking(move |progress| list(&open(&path)?, &options, now_seconds(), progress))
}

/// Creates a task that returns the Unix time of each of our own backups by its name. It reads no file.
#[pyfunction]
pub(super) fn list_backup_times(path: PyLocation) -> PyStartableTask {
    PyStartableTask::blocking(move |_| path.open()?.backup_times())
}

/// Creates a task that checks a repository. The ages are in seconds.
#[pyfunction]
#[pyo3(signature = (path, *, identities, read_all, max_age, max_drill_age, running_age = 0))]
pub(super) fn check_repository(
    path: PyLocation,
    identities: PyIdentities,
    read_all: bool,
    max_age: Option<u64>,
    max_drill_age: Option<u64>,
    running_age: u64,
) -> PyStartableTask {
    let options = ListOptions { identities: identities.0, read_all };
    let max_ages = MaxAges { data: max_age, drill: max_drill_age, running: running_age };
    PyStartableTask::blocking(move |progress| check(&path.open()?, &options, max_ages, now_seconds(), progress))
}

/// Creates a task that checks the repositories at these paths and in them. The ages and the timeout are in seconds.
#[pyfunction]
#[pyo3(signature = (paths, *, identities, read_all, max_age, max_drill_age, timeout))]
pub(super) fn check_repositories(
    paths: Vec<PyPath>,
    identities: PyIdentities,
    read_all: bool,
    max_age: Option<u64>,
    max_drill_age: Option<u64>,
    timeout: Option<f64>,
) -> Result<PyStartableTask> {
    let options = OverviewOptions {
        list: ListOptions { identities: identities.0, read_all },
        max_ages: MaxAges { data: max_age, drill: max_drill_age, running: 0 },
        timeout: timeout.map(|seconds| to_duration(TIMEOUT, seconds)).transpose()?,
    };
    let names: Vec<_> = paths.iter().map(|one| one.path.clone()).collect();
    let paths: Arc<HashMap<_, _>> = Arc::new(names.iter().cloned().zip(paths).collect());
    let parse = move |name: &Path| paths.get(name).map_or_else(|| Location::parse(name), PyPath::parse);
    Ok(PyStartableTask::blocking(move |_| check_all(&names, parse, &options, now_seconds())))
}

/// Creates a task that fails if the store does not answer, or has lost the backups of which `archive` is one.
#[pyfunction]
pub(super) fn probe_repository(path: PyLocation, archive: Option<String>) -> PyStartableTask {
    PyStartableTask::blocking(move |_| path.open()?.probe(archive.as_deref()))
}

/// Creates a task that accepts alerts and states, and returns the names that were not accepted before.
#[pyfunction]
#[pyo3(signature = (path, names, *, identities, read_all, dry_run))]
pub(super) fn accept_dangers(
    path: PathBuf,
    names: Vec<String>,
    identities: PyIdentities,
    read_all: bool,
    dry_run: bool,
) -> PyStartableTask {
    let (options, acceptances) = (ListOptions { identities: identities.0, read_all }, Acceptances { names, dry_run });
    PyStartableTask::blocking(move |progress| accept(&open(&path)?, &acceptances, &options, now_seconds(), progress))
}

/// Creates a task that returns the events that a run must report, apart from those of its backup `own`, and their receipts.
#[pyfunction]
#[pyo3(signature = (path, own, *, is_monitored, is_job, is_strict))]
pub(super) fn read_events(
    path: PyLocation,
    own: Option<String>,
    is_monitored: bool,
    is_job: bool,
    is_strict: bool,
) -> PyStartableTask {
    let audience = Audience { is_monitored, is_job, is_strict };
    PyStartableTask::blocking(move |_| {
        let Events { earlier, receipts } = path.open()?.read_events(own.as_deref(), audience, now_seconds())?;
        Ok((Vec::from_iter(earlier), receipts))
    })
}

/// Creates a task that stores the receipts of [`read_events`].
#[pyfunction]
pub(super) fn add_receipts(path: PyLocation, receipts: Vec<String>) -> PyStartableTask {
    PyStartableTask::blocking(move |_| path.open()?.add_receipts(&receipts, now_seconds()))
}

/// Creates a task that pins a backup, or removes its pin if there is no reason.
#[pyfunction]
#[pyo3(signature = (path, name, reason, *, dry_run))]
pub(super) fn set_pin(path: PathBuf, name: String, reason: Option<&str>, dry_run: bool) -> Result<PyStartableTask> {
    let pin = reason.map(Pin::new).transpose()?;
    Ok(PyStartableTask::blocking(move |_| open(&path)?.set_pin(&name, pin.as_ref(), dry_run)))
}

/// Creates a task that reads a new backup back.
#[pyfunction]
pub(super) fn confirm_backup(path: PyLocation, name: String) -> PyStartableTask {
    PyStartableTask::blocking(move |progress| path.open()?.confirm(&name, progress))
}

/// Rules of `prune`, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(super) struct PyKeepRules {
    last: usize,
    hourly: usize,
    daily: usize,
    weekly: usize,
    monthly: usize,
    yearly: usize,
    within_seconds: u64,
}

impl From<PyKeepRules> for KeepRules {
    fn from(PyKeepRules { last, hourly, daily, weekly, monthly, yearly, within_seconds }: PyKeepRules) -> Self {
        Self { last, hourly, daily, weekly, monthly, yearly, within_seconds }
    }
}

/// Creates a task that deletes the backups that no rule keeps.
#[pyfunction]
#[pyo3(signature = (path, rules, *, identities, dry_run, confirmed = None, shown = None, accept = Vec::new()))]
pub(super) fn prune_backups(
    path: PyLocation,
    rules: PyKeepRules,
    identities: PyIdentities,
    dry_run: bool,
    confirmed: Option<String>,
    shown: Option<Vec<String>>,
    accept: Vec<String>,
) -> Result<PyStartableTask> {
    let rules = rules.into();
    let options = PruneOptions {
        rules,
        identities: identities.0,
        dry_run,
        confirmed,
        shown: shown.map(FromIterator::from_iter),
        adopts: Accepted::parse(accept)?.has(ProblemId::ShorterPolicy),
    };
    Ok(PyStartableTask::blocking(move |progress| prune(&path.open()?, &options, now_seconds(), progress)))
}
