//! The Python functions that choose the data for a whole cluster, and make one archive of it.

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyDict;

use super::access::PyIdentities;
use super::location::{PySource, SalvageFromPython};
use super::restore::ChangesFromPython;
use super::results::{dict, fill_dict};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::facts::Member;
use crate::commands::restore::{self, ChosenData, ExportOptions};
use crate::storage::Arrival;

/// The options that choose and open a snapshot, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct SourceFromPython {
    at: Option<u64>,
    skip_hash_check: bool,
    identities: PyIdentities,
}

/// See [`Arrival`].
#[pyclass(name = "Arrival", module = "dcos_etcd._core", frozen)]
pub(super) struct PyArrival(Arc<Arrival>);

#[pymethods]
impl PyArrival {
    #[new]
    fn new(path: PathBuf) -> PyResult<Self> {
        Ok(Self(Arrival::begin(&path)?))
    }

    fn add(&self, start: u64, end: u64) {
        self.0.add(start..end);
    }

    fn end(&self) {
        self.0.end();
    }
}

/// See [`ChosenData`]. Its temporary files exist for as long as this object.
#[pyclass(name = "ChosenData", module = "dcos_etcd._core", frozen)]
pub(super) struct PyChosenData(Arc<ChosenData>);

#[pymethods]
impl PyChosenData {
    fn export<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let export = &self.0.export;
        fill_dict(
            export,
            dict!(py, path: export.path.as_os_str(), facts: serde_json::json!(export.new_data).to_string()),
        )
    }

    /// Returns the descriptor of [`ChosenData::database_file`].
    fn database_fd(&self) -> Option<i32> {
        self.0.database_file().map(AsRawFd::as_raw_fd)
    }

    fn pack(&self) -> PyStartableTask {
        let data = Arc::clone(&self.0);
        PyStartableTask::blocking(move |reporter| data.pack(reporter))
    }
}

#[pyfunction]
pub(super) fn export_snapshot(
    path: PySource,
    target: PathBuf,
    options: &Bound<'_, PyAny>,
) -> PyResult<PyStartableTask> {
    let SourceFromPython { at, skip_hash_check, identities } = options.extract()?;
    let rewrite = options.extract::<ChangesFromPython>()?.into();
    let user = options.get_item("user")?.extract()?;
    let options = ExportOptions { at, skip_hash_check, identities: identities.0, rewrite, user };
    let work = move |reporter: &TaskReporter| {
        let location = path.locate(options.at.is_some(), &options.identities, reporter)?;
        let on_members = |path: &Path, members: &[Member]| {
            reporter.emit_nowait("members", (path.as_os_str().to_owned(), members.to_vec()));
        };
        Ok(PyChosenData(restore::export_snapshot(&location, &target, &options, &on_members, reporter)?.into()))
    };
    Ok(PyStartableTask::blocking(work))
}

#[pyfunction]
pub(super) fn export_member(
    data_dir: PathBuf,
    target: PathBuf,
    options: &Bound<'_, PyAny>,
) -> PyResult<PyStartableTask> {
    let rewrite = options.extract::<ChangesFromPython>()?.into();
    let user: Option<(String, String)> = options.get_item("user")?.extract()?;
    let salvage = options.get_item("salvage")?.extract::<SalvageFromPython>()?.into_options()?;
    let is_stopped = options.get_item("is_stopped")?.extract()?;
    let work = move |reporter: &TaskReporter| {
        let (user, salvage) = (user.as_ref(), salvage.as_ref());
        let data = restore::export_member(&data_dir, &target, &rewrite, user, salvage, is_stopped, reporter)?;
        Ok(PyChosenData(data.into()))
    };
    Ok(PyStartableTask::blocking(work))
}
