//! The Python function that backs up a running cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::{PyAccess, to_duration};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::Result;
use crate::base::option::STALL_TIMEOUT;
use crate::client::EndpointConnector;
use crate::commands::backup::BackupOptions;
use crate::kubernetes::Keys;
use crate::repository::Pin;
use crate::snapshot::file::SnapshotFileFormat;
use crate::storage::Location;
use crate::storage::encryption::Recipients;

/// Time that the task waits for a cancelled backup or recorder. It is unlimited, because both have their own time
/// limit. A task that gave up earlier could not report whether the archive or the last changes are saved.
pub(super) const CLEANUP_TIME: Duration = Duration::MAX;

/// Creates a task that saves a snapshot of a running cluster to a file. With `dry_run`, it only makes the checks.
#[pyfunction]
#[pyo3(signature = (path, *, access, stall_timeout, max_rate, kind, recipients, allow_other_cluster, no_encryption = false, include = Vec::new(), pin = None, dry_run = false))]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
pub(super) fn back_up_cluster(
    path: PathBuf,
    access: PyAccess,
    stall_timeout: f64,
    max_rate: Option<u64>,
    kind: Option<&str>,
    recipients: Vec<String>,
    allow_other_cluster: bool,
    no_encryption: bool,
    include: Vec<PathBuf>,
    pin: Option<&str>,
    dry_run: bool,
) -> Result<PyStartableTask> {
    let stall_timeout = to_duration(STALL_TIMEOUT, stall_timeout)?;
    let access = access.into_access()?;
    let format = kind.map(SnapshotFileFormat::from_kind).transpose()?;
    let pin = pin.map(Pin::new).transpose()?;
    let options = BackupOptions {
        access,
        stall_timeout,
        max_rate,
        format,
        recipients,
        no_encryption,
        include,
        read_config: Keys::recognize,
        allow_other_cluster,
        pin,
    };
    if dry_run {
        let work = |_: Arc<TaskReporter>| async move {
            crate::commands::backup::plan(&Location::parse(&path)?, &options).await
        };
        return Ok(PyStartableTask::with_runtime(Duration::ZERO, work));
    }
    let work = |reporter: Arc<TaskReporter>| async move {
        crate::commands::backup::backup(&Location::parse(&path)?.outlasting_outages(), &options, reporter).await
    };
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, work))
}

/// Parses the destination, the endpoints, the certificates and the public keys as a backup does. Sends no request.
#[pyfunction]
#[pyo3(signature = (path, *, access, recipients))]
pub(super) fn check_backup_settings(
    py: Python<'_>,
    path: PathBuf,
    access: PyAccess,
    recipients: Vec<String>,
) -> Result<()> {
    let access = access.into_access()?;
    py.detach(|| {
        Location::parse(&path)?;
        EndpointConnector::new(&access)?;
        Recipients::parse(&recipients).map(drop)
    })
}
