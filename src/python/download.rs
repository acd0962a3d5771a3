//! The Python function that downloads a file.

use std::time::Duration;

use pyo3::prelude::*;

use super::access::to_duration;
use super::work::PyStartableTask;
use crate::base::option::STALL_TIMEOUT;

#[derive(IntoPyObject)]
enum Outcome {
    Content(Vec<u8>),
    Failure(String),
}

/// Creates a task that downloads a file. Its result is the content as `bytes`, or the reason of a failure as `str`.
#[pyfunction]
#[pyo3(signature = (url, *, max_len, stall_timeout))]
pub(super) fn download(url: String, max_len: usize, stall_timeout: f64) -> PyResult<PyStartableTask> {
    let stall_timeout = to_duration(STALL_TIMEOUT, stall_timeout)?;
    let work = move |_| async move {
        let content = crate::commands::download::download(&url, max_len, stall_timeout).await;
        Ok(content.map_or_else(Outcome::Failure, Outcome::Content))
    };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}
