//! The Python functions with which the databases of a cluster are made smaller.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pyo3::prelude::*;

use super::access::{PyAccess, to_duration};
use super::repository::open;
use super::work::{PyStartableTask, PyValue, TaskRuntime};
use crate::base::error::{Error, Result};
use crate::base::option::COMMAND_TIMEOUT;
use crate::base::per_process::PerProcess;
use crate::client::{self, ClusterAccess, MemberLink, Upkeep};
use crate::commands::defrag::saved_revision;

/// The connections of one defragmentation, which stay open from one task to the next. A task asks all its endpoints at
/// once, and returns their answers in the same order.
#[pyclass(name = "MemberLinks", module = "dcos_etcd._core", frozen)]
pub(super) struct PyMemberLinks {
    access: ClusterAccess,
    session: Arc<PerProcess<Session>>,
}

struct Session {
    by_endpoint: Mutex<HashMap<String, Arc<MemberLink>>>,
    runtime: TaskRuntime,
}

impl Session {
    fn open() -> Result<Self> {
        Ok(Self { by_endpoint: Mutex::default(), runtime: TaskRuntime::new()? })
    }

    fn link(&self, access: &ClusterAccess, endpoint: &str) -> Result<Arc<MemberLink>> {
        let mut links = self.by_endpoint.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = links.get(endpoint) {
            return Ok(Arc::clone(link));
        }
        let link =
            Arc::new(MemberLink::new(&ClusterAccess { endpoints: vec![endpoint.to_owned()], ..access.clone() })?);
        links.insert(endpoint.to_owned(), Arc::clone(&link));
        Ok(link)
    }
}

impl PyMemberLinks {
    fn task<T: PyValue>(
        &self,
        endpoints: Vec<String>,
        work: impl AsyncFnOnce(&[Arc<MemberLink>]) -> Result<T> + Send + 'static,
    ) -> PyStartableTask {
        let (access, session) = (self.access.clone(), Arc::clone(&self.session));
        PyStartableTask::blocking(move |reporter| {
            let session = session.get_or_try_init(Session::open)?;
            let links = endpoints.iter().map(|endpoint| session.link(&access, endpoint)).collect::<Result<Vec<_>>>()?;
            session.runtime.run(reporter, Duration::ZERO, work(&links))
        })
    }
}

#[pymethods]
impl PyMemberLinks {
    #[new]
    fn new(access: PyAccess) -> Result<Self> {
        Ok(Self { access: access.into_access()?, session: Arc::new(PerProcess::new()) })
    }

    fn probe(&self, endpoints: Vec<String>) -> PyStartableTask {
        self.task(endpoints, async |links| try_join_all(links.iter().map(|link| link.probe())).await)
    }

    /// The error is that of the first endpoint that fails, and not the one that arrives first.
    fn read_space(&self, endpoints: Vec<String>) -> PyStartableTask {
        self.task(endpoints, async |links| {
            join_all(links.iter().map(|link| client::read_space(link))).await.into_iter().collect::<Result<Vec<_>>>()
        })
    }

    /// `value` is the revision for `compact`, and a member id for `move-leader` and `disarm`.
    #[pyo3(signature = (endpoint, kind, value, *, member_id, timeout=None))]
    fn request(
        &self,
        endpoint: String,
        kind: &str,
        value: u64,
        member_id: u64,
        timeout: Option<f64>,
    ) -> Result<PyStartableTask> {
        let request = match kind {
            "check-root" => Upkeep::CheckRoot,
            "compact" => Upkeep::Compact(value.cast_signed()),
            "defragment" => Upkeep::Defragment,
            "move-leader" => Upkeep::MoveLeader(value),
            "disarm" => Upkeep::Disarm(value),
            _ => return Err(Error::invalid_argument(format!("{kind:?} is no request"))),
        };
        let timeout = timeout.map(|seconds| to_duration(COMMAND_TIMEOUT, seconds)).transpose()?;
        Ok(self.task(vec![endpoint], async move |links| {
            try_join_all(links.iter().map(|link| client::request_upkeep(link, member_id, request, timeout)))
                .await
                .map(drop)
        }))
    }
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
