//! The Python functions with which the databases of a cluster are made smaller.

use std::path::PathBuf;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::PyAccess;
use super::repository::open;
use super::work::PyStartableTask;
use crate::base::error::{Error, Result};
use crate::client::{self, Upkeep};
use crate::commands::defrag::saved_revision;

/// `value` is the revision for `compact`, and a member id for `move-leader` and `disarm`.
#[pyfunction]
#[pyo3(signature = (kind, value=0, *, member_id, access))]
pub(super) fn request_upkeep(kind: &str, value: u64, member_id: u64, access: PyAccess) -> Result<PyStartableTask> {
    let request = match kind {
        "check-root" => Upkeep::CheckRoot,
        "compact" => Upkeep::Compact(value.cast_signed()),
        "defragment" => Upkeep::Defragment,
        "move-leader" => Upkeep::MoveLeader(value),
        "disarm" => Upkeep::Disarm(value),
        _ => return Err(Error::invalid_argument(format!("{kind:?} is no request"))),
    };
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(Duration::ZERO, move |_| async move {
        client::request_upkeep(&access, member_id, request).await
    }))
}

#[pyfunction]
#[pyo3(signature = (*, access))]
pub(super) fn request_space(access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(Duration::ZERO, |_| async move { client::read_space(&access).await }))
}

#[pyfunction]
#[pyo3(signature = (count, *, access))]
pub(super) fn find_largest_prefixes(count: usize, access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(
        Duration::ZERO,
        move |_| async move { client::largest_prefixes(&access, count).await },
    ))
}

#[pyfunction]
#[pyo3(signature = (*, access))]
pub(super) fn measure_live_keys(access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(Duration::ZERO, |_| async move { client::live_size(&access).await }))
}

#[pyfunction]
#[pyo3(signature = (path, *, access))]
pub(super) fn find_saved_revision(path: PathBuf, access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(Duration::ZERO, |_| async move { saved_revision(&access, &open(&path)?).await }))
}
