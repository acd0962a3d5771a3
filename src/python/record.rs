//! The Python function that records all changes of a running cluster.

use std::path::PathBuf;
use std::sync::Arc;

use pyo3::prelude::*;

use super::access::{PyAccess, to_duration};
use super::backup::CLEANUP_TIME;
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::Result;
use crate::base::option::{BACKUP_EVERY, MAX_DELAY, STALL_TIMEOUT};
use crate::commands::backup::BackupOptions;
use crate::commands::record::{JobEvent, JobFunction, NoticeFunction, RecordingOptions, StartFunction};
use crate::kubernetes::Keys;
use crate::storage::Location;

/// Creates a task that records all changes of a running cluster in a repository, and backs it up regularly.
#[pyfunction]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
#[pyo3(signature = (
    path, *, access, stall_timeout, max_rate, recipients, no_encryption, include, allow_other_cluster, max_delay,
    backup_interval, has_job
))]
pub(super) fn record_changes(
    path: PathBuf,
    access: PyAccess,
    stall_timeout: f64,
    max_rate: Option<u64>,
    recipients: Vec<String>,
    no_encryption: bool,
    include: Vec<PathBuf>,
    allow_other_cluster: bool,
    max_delay: f64,
    backup_interval: f64,
    has_job: bool,
) -> Result<PyStartableTask> {
    let stall_timeout = to_duration(STALL_TIMEOUT, stall_timeout)?;
    let access = access.into_access()?;
    let options = RecordingOptions {
        backup: BackupOptions {
            access,
            stall_timeout,
            max_rate,
            format: None,
            recipients,
            no_encryption,
            include,
            read_config: Keys::recognize,
            allow_other_cluster,
            pin: None,
        },
        max_delay: to_duration(MAX_DELAY, max_delay)?,
        backup_interval: to_duration(BACKUP_EVERY, backup_interval)?,
        has_job,
    };
    let work = |reporter: Arc<TaskReporter>| async move {
        let [notice_reporter, start_reporter, job_reporter] = [&reporter; 3].map(Arc::clone);
        let notify: NoticeFunction =
            Arc::new(move |_, message: String| notice_reporter.emit_nowait("notice", (message,)));
        let on_start: StartFunction = Box::new(move || start_reporter.emit_nowait("started", ()));
        let on_event: JobFunction = Arc::new(move |event| match event {
            JobEvent::Status => job_reporter.emit_nowait("status", ()),
            JobEvent::BackingUp => job_reporter.emit_nowait("backing-up", ()),
            JobEvent::Saved { until, has_backup } => job_reporter.emit_nowait("saved", (until, has_backup)),
            JobEvent::BackedUp(report) => job_reporter.emit_nowait("backup", (report.clone(),)),
            JobEvent::BackupFailed(error) => {
                job_reporter.emit_nowait("backup-failed", (error.to_string(), error.is_disk_full(), error.is_outage()));
            }
        });
        crate::commands::record::record_changes(
            &Location::parse(&path)?,
            &options,
            reporter,
            notify,
            on_start,
            on_event,
        )
        .await
    };
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, work))
}
