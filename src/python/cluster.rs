//! The Python functions that back up, record and diagnose a running cluster, and `report_result`, which calls the URL
//! of a monitoring service.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::{PyAccess, to_duration};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::Result;
use crate::commands::backup::BackupOptions;
use crate::commands::diagnose::DiagnoseOptions;
use crate::commands::record::{NoticeFunction, RecordingOptions, StartFunction};
use crate::snapshot::file::SnapshotFileFormat;
use crate::storage::Location;

/// Time that the task waits for a cancelled backup or recorder. It is unlimited, because both have their own time
/// limit. A task that gave up earlier could not report whether the archive or the last changes are saved.
const CLEANUP_TIME: Duration = Duration::MAX;

/// Creates a task that saves a snapshot of a running cluster to a file.
#[pyfunction]
#[pyo3(signature = (path, *, access, stall_timeout, max_rate, kind, recipients, allow_other_cluster))]
pub(super) fn back_up_cluster(
    path: PathBuf,
    access: PyAccess,
    stall_timeout: f64,
    max_rate: Option<u64>,
    kind: Option<&str>,
    recipients: Vec<String>,
    allow_other_cluster: bool,
) -> Result<PyStartableTask> {
    let stall_timeout = to_duration("--stall-timeout", stall_timeout)?;
    let access = access.into_access()?;
    let format = kind.map(SnapshotFileFormat::from_kind).transpose()?;
    let options = BackupOptions { access, stall_timeout, max_rate, format, recipients, allow_other_cluster };
    let work = |reporter: Arc<TaskReporter>| async move {
        crate::commands::backup::backup(&Location::parse(&path)?, &options, reporter).await
    };
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, work))
}

/// Creates a task that records all changes of a running cluster in a repository, and backs it up regularly.
#[pyfunction]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
#[pyo3(signature = (
    path, *, access, stall_timeout, max_rate, recipients, allow_other_cluster, max_delay, backup_interval
))]
pub(super) fn record_changes(
    path: PathBuf,
    access: PyAccess,
    stall_timeout: f64,
    max_rate: Option<u64>,
    recipients: Vec<String>,
    allow_other_cluster: bool,
    max_delay: f64,
    backup_interval: f64,
) -> Result<PyStartableTask> {
    let stall_timeout = to_duration("--stall-timeout", stall_timeout)?;
    let access = access.into_access()?;
    let options = RecordingOptions {
        backup: BackupOptions { access, stall_timeout, max_rate, format: None, recipients, allow_other_cluster },
        max_delay: to_duration("--max-delay", max_delay)?,
        backup_interval: to_duration("--backup-every", backup_interval)?,
    };
    let work = |reporter: Arc<TaskReporter>| async move {
        let (notice_reporter, start_reporter) = (Arc::clone(&reporter), Arc::clone(&reporter));
        let notify: NoticeFunction =
            Arc::new(move |_, message: String| notice_reporter.emit_nowait("notice", (message,)));
        let on_start: StartFunction = Box::new(move || start_reporter.emit_nowait("started", ()));
        crate::commands::record::record_changes(&Location::parse(&path)?, &options, reporter, notify, on_start).await
    };
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, work))
}

#[pyfunction]
#[pyo3(signature = (*, access, expected_members, expect_flag, refuse_unknown_members))]
pub(super) fn diagnose_cluster(
    access: PyAccess,
    expected_members: Vec<String>,
    expect_flag: String,
    refuse_unknown_members: bool,
) -> Result<PyStartableTask> {
    let options = DiagnoseOptions {
        access: access.into_access()?,
        expect: expected_members,
        expect_flag,
        refuse_unknown_members,
    };
    let work = |_| async move { crate::commands::diagnose::diagnose(&options).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

#[pyfunction]
#[pyo3(signature = (*, access))]
pub(super) fn request_member_list(access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    let work = |_| async move { crate::client::member_list(&access).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

/// Creates a task that requests the hash of the key space from the first endpoint.
#[pyfunction]
#[pyo3(signature = (*, access, revision))]
pub(super) fn request_hash_kv(access: PyAccess, revision: i64) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    let work = move |_| async move { crate::client::hash_kv(&access, revision).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

/// Creates a task that requests the state of the member at the first endpoint.
#[pyfunction]
#[pyo3(signature = (*, access))]
pub(super) fn request_status(access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    let work = |_| async move { crate::client::probe_member(&access).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

/// Creates a task that asks a member at a peer URL, with the certificates and the time limit of `access`.
#[pyfunction]
#[pyo3(signature = (url, *, access))]
pub(super) fn request_peer(url: String, access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    let tls = access.tls.unwrap_or_default();
    let work = move |_| async move { crate::client::probe_peer(&url, &tls, access.command_timeout).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

/// Creates a task that reports a success or a failure. Its result is the reason why the service can't be reached, or
/// `None`.
#[pyfunction]
#[pyo3(signature = (url, *, failure))]
pub(super) fn report_result(url: String, failure: Option<String>) -> PyStartableTask {
    let work = |_| async move { Ok(crate::commands::ping::report_result(&url, failure).await.err()) };
    PyStartableTask::with_runtime(Duration::ZERO, work)
}
