//! The Python functions that diagnose a running cluster, and send single requests to its members.

use std::time::Duration;

use pyo3::prelude::*;

use super::access::PyAccess;
use super::work::PyStartableTask;
use crate::base::error::Result;
use crate::commands::diagnose::DiagnoseOptions;

#[pyfunction]
#[pyo3(signature = (*, access, expected_members, expect_flag, quota=None, compares_keys=true))]
pub(super) fn diagnose_cluster(
    access: PyAccess,
    expected_members: Vec<String>,
    expect_flag: String,
    quota: Option<i64>,
    compares_keys: bool,
) -> Result<PyStartableTask> {
    let options =
        DiagnoseOptions { access: access.into_access()?, expect: expected_members, expect_flag, quota, compares_keys };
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

/// Creates a task that counts the keys of a member.
#[pyfunction]
#[pyo3(signature = (*, access))]
pub(super) fn request_key_count(access: PyAccess) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(Duration::ZERO, |_| async move { crate::client::count_keys(&access).await }))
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
