//! The Python function that calls the URL of a monitoring service.

use std::time::Duration;

use pyo3::prelude::*;

use super::work::PyStartableTask;

/// Creates a task that reports a success or a failure. Its result is the reason why the service can't be reached, or
/// `None`.
#[pyfunction]
#[pyo3(signature = (url, *, failure))]
pub(super) fn report_result(url: String, failure: Option<String>) -> PyStartableTask {
    let work = |_| async move { Ok(crate::commands::ping::report_result(&url, failure).await.err()) };
    PyStartableTask::with_runtime(Duration::ZERO, work)
}
