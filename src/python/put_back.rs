//! The Python function `plan_put_back`, and the class `PutBackPlan`. They write the keys of a snapshot into a running
//! cluster.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyDict;

use super::access::PyAccess;
use super::error::refusal_tuple;
use super::log::{PyFilter, to_filter};
use super::read::PySnapshotInput;
use super::results::dict;
use super::work::{PyStartableTask, TaskReporter};
use crate::base::risk::Accepted;
use crate::commands::put_back::{Live, PlannedChange, PutBackOptions, PutBackPlan, PutBackReport};
use crate::kubernetes::Layout;
use crate::kubernetes::put_back::{CheckOptions, CheckedPlan};
use crate::kubernetes::{Decoder, Keys};

/// Maximum time that a cancelled task waits for the answer to its last transaction.
pub(super) const CLEANUP_TIME: Duration = Duration::from_millis(500);
/// Maximum number of planned changes that one call of [`PyPutBackPlan::changes_from`] returns.
const MAX_CHANGES_PER_CALL: usize = 1024;

/// A Python object with the planned changes to the keys of a cluster. The public Python class `PutBackPlan` uses this
/// object.
#[pyclass(name = "PutBackPlan", module = "dcos_etcd._core", frozen)]
pub(super) struct PyPutBackPlan {
    checked: Arc<CheckedPlan>,
    /// Report of the last task that writes the changes, or `None` if there was no such task. The report is updated
    /// while the task runs.
    last_report: Mutex<Option<Arc<Mutex<PutBackReport>>>>,
}

/// Creates a task that plans the changes to the keys of a cluster. With `apply_plan`, the task also writes the
/// changes.
#[pyfunction]
#[pyo3(signature = (
    snapshot, *, access, key_filter, given_prefixes, accept, revision, deleted_from, delete_extra, only_missing, force,
    encryption_config, shown_path, skip_hash_check, apply_plan
))]
#[expect(clippy::too_many_arguments, clippy::fn_params_excessive_bools, reason = "each by its name")]
pub(super) fn plan_put_back(
    py: Python<'_>,
    snapshot: PySnapshotInput<'_>,
    access: PyAccess,
    key_filter: PyFilter,
    given_prefixes: Vec<Vec<u8>>,
    accept: Vec<String>,
    revision: Option<i64>,
    deleted_from: Option<i64>,
    delete_extra: bool,
    only_missing: bool,
    force: bool,
    encryption_config: Option<PathBuf>,
    shown_path: String,
    skip_hash_check: bool,
    apply_plan: bool,
) -> PyResult<PyStartableTask> {
    let snapshot = snapshot.into_argument(py)?;
    let (access, filter) = (access.into_access()?, to_filter(key_filter));
    let options = PutBackOptions {
        access,
        filter,
        given_prefixes,
        accepted: Accepted::parse(accept)?,
        revision,
        deleted_from,
        delete_extra,
        only_missing,
        force,
        skip_hash_check,
        source: shown_path,
    };
    let work = move |reporter: Arc<TaskReporter>| async move {
        let decoder = Decoder::new(encryption_config.as_deref().map(Keys::read).transpose()?).into();
        let plan = PutBackPlan::new(snapshot.parse(&*reporter)?, &options, &*reporter).await?;
        let options = CheckOptions {
            layout: Layout::default(),
            accepted: options.accepted,
            decoder,
            prefixes: options.filter.prefixes,
            source: options.source,
        };
        let checked = CheckedPlan::new(plan, options, &*reporter).await?;
        let report = Arc::default();
        if apply_plan {
            checked.apply_now(&report, &*reporter).await?;
        }
        Ok(PyPutBackPlan::new(checked, apply_plan.then_some(report)))
    };
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, work))
}

impl PyPutBackPlan {
    pub(super) fn new(checked: CheckedPlan, report: Option<Arc<Mutex<PutBackReport>>>) -> Self {
        Self { checked: Arc::new(checked), last_report: Mutex::new(report) }
    }
}

#[pymethods]
impl PyPutBackPlan {
    fn properties<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let PutBackPlan { counts, held, snapshot_revision, cluster_revision, endpoint, warnings, effects, .. } =
            &self.checked.plan;
        Ok(dict!(
            py,
            planned: *counts,
            held: held.clone(),
            revision: snapshot_revision,
            cluster_revision: cluster_revision,
            endpoint: endpoint,
            problems: warnings.clone(),
            effects: effects.clone().and(self.checked.warnings.clone()),
            refusals: refusal_tuple(py, &self.checked.refusals)?,
        ))
    }

    /// Returns at most 1024 planned changes, with the fields of the Python class `PlannedKeyChange`. `first_index` is
    /// the index of the first returned change. An empty list means that there are no more changes.
    fn changes_from(&self, first_index: usize) -> Vec<PlannedChange> {
        self.checked.plan.changes.iter().skip(first_index).take(MAX_CHANGES_PER_CALL).cloned().collect()
    }

    /// Creates a task that returns the live values of the changed keys, and those that they would get, each by its key.
    fn read_values(&self) -> PyStartableTask {
        let checked = Arc::clone(&self.checked);
        PyStartableTask::with_runtime(CLEANUP_TIME, |reporter| async move {
            let (plan, mut live) = (&checked.plan, Vec::new());
            let mut keys: Vec<_> = plan.changes.iter().map(|change| change.key.as_slice()).collect();
            keys.sort_unstable();
            Live::new(plan, &*reporter).get(&keys, |now| live.push((now.key.clone(), now.value.clone()))).await?;
            let stored = plan.read(keys.into_iter(), &*reporter)?;
            Ok((live, stored.into_iter().map(|old| (old.key, old.value)).collect::<Vec<_>>()))
        })
    }

    /// Creates a task that writes the planned changes to the cluster. The task returns a report.
    fn apply(&self) -> PyStartableTask {
        let (plan, report) = (Arc::clone(&self.checked), Arc::default());
        *self.last_report.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&report));
        // The task keeps its own reference to its report. If an event handler calls `apply` again, `self.last_report`
        // becomes the report of the new task.
        PyStartableTask::with_runtime(CLEANUP_TIME, |reporter| async move {
            plan.apply(&report, &*reporter).await?;
            Ok(clone_content(&report))
        })
    }

    /// Returns the current report of the last task that wrote the changes, or `None` if there was no such task.
    fn last_report(&self) -> Option<PutBackReport> {
        clone_content(&self.last_report).map(|report| clone_content(&report))
    }
}

fn clone_content<T: Clone>(mutex: &Mutex<T>) -> T {
    mutex.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
