//! The Python function `back_up_cluster`, which saves a snapshot of a running cluster to a file.

use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::{ClusterAccessFromPython, seconds_to_duration};
use super::progress::TaskReporter;
use super::report::{add_paths_to_report_dict, report_to_dict};
use super::work::PyStartableTask;
use crate::backup::BackupOptions;
use crate::error::Result;

/// Time that the task waits for a cancelled backup to clean up. It is unlimited, because the backup has its own time
/// limit. A task that gave up earlier could report an interruption although the archive is complete.
const CLEANUP_TIME: Duration = Duration::MAX;

#[pyfunction]
#[pyo3(signature = (path, *, access, stall_timeout, max_rate, as_database, recipients, allow_other_cluster))]
pub(super) fn back_up_cluster(
    path: PathBuf,
    access: ClusterAccessFromPython,
    stall_timeout: f64,
    max_rate: Option<u64>,
    as_database: bool,
    recipients: Vec<String>,
    allow_other_cluster: bool,
) -> Result<PyStartableTask> {
    let stall_timeout = seconds_to_duration("--stall-timeout", stall_timeout)?;
    let access = access.into_cluster_access()?;
    let options = BackupOptions { access, stall_timeout, max_rate, as_database, recipients, allow_other_cluster };
    let work = |reporter: Arc<TaskReporter>| async move { crate::backup::backup(&path, &options, reporter).await };
    Ok(PyStartableTask::from_async_function(CLEANUP_TIME, work, |py, mut report| {
        let path = mem::take(&mut report.path);
        let dict = report_to_dict(py, &report)?;
        add_paths_to_report_dict(&dict, &[("path", &path)])?;
        Ok(dict)
    }))
}
