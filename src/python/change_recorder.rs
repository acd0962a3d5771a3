//! The Python function `record_changes_and_back_up`, which records all changes of a running cluster in a repository,
//! and backs it up regularly.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyTuple;

use super::access::{ClusterAccessFromPython, seconds_to_duration};
use super::progress::TaskReporter;
use super::report::report_to_dict;
use super::work::PyStartableTask;
use crate::backup::BackupOptions;
use crate::change_recorder::{NoticeFunction, RecordingOptions, StartFunction};
use crate::error::Result;
use crate::progress::Progress;

/// Maximum time that a cancelled recorder gets to write the changes that it has received.
const CLEANUP_TIME: Duration = Duration::from_mins(1);

#[pyfunction]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
#[pyo3(signature = (
    path, *, access, stall_timeout, max_rate, recipients, allow_other_cluster, max_delay, backup_interval
))]
pub(super) fn record_changes_and_back_up(
    path: PathBuf,
    access: ClusterAccessFromPython,
    stall_timeout: f64,
    max_rate: Option<u64>,
    recipients: Vec<String>,
    allow_other_cluster: bool,
    max_delay: f64,
    backup_interval: f64,
) -> Result<PyStartableTask> {
    let stall_timeout = seconds_to_duration("--stall-timeout", stall_timeout)?;
    let access = access.into_cluster_access()?;
    let options = RecordingOptions {
        backup: BackupOptions { access, stall_timeout, max_rate, as_database: false, recipients, allow_other_cluster },
        max_delay: seconds_to_duration("--max-delay", max_delay)?,
        backup_interval: seconds_to_duration("--backup-every", backup_interval)?,
    };
    let work = |reporter: Arc<TaskReporter>| async move {
        let (notice_reporter, start_reporter) = (Arc::clone(&reporter), Arc::clone(&reporter));
        let notify: NoticeFunction = Arc::new(move |message: String| {
            // The message is lost only if the task was cancelled.
            let _ = notice_reporter.send_event_without_pause("notice", |py| (message,).into_pyobject(py));
        });
        let on_start: StartFunction = Box::new(move || {
            let _ = start_reporter.send_event_without_pause("started", |py| Ok(PyTuple::empty(py)));
        });
        let progress: Arc<dyn Progress> = reporter;
        crate::change_recorder::record_changes_and_back_up(&path, &options, progress, notify, on_start).await
    };
    Ok(PyStartableTask::from_async_function(CLEANUP_TIME, work, |py, report| report_to_dict(py, &report)))
}
