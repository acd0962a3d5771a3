//! The Python functions that write the data for a whole cluster into one archive.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::types::PyDict;

use super::access::PyIdentities;
use super::location::{PySource, SalvageFromPython};
use super::restore::ChangesFromPython;
use super::results::{dict, fill_dict};
use super::work::{PyStartableTask, TaskReporter};
use crate::commands::restore::{self, Export, ExportOptions};

/// The options that choose and open a snapshot, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct SourceFromPython {
    at: Option<u64>,
    skip_hash_check: bool,
    identities: PyIdentities,
}

impl<'py> IntoPyObject<'py> for Export {
    type Target = PyDict;
    type Output = Bound<'py, PyDict>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        fill_dict(&self, dict!(py, path: self.path.as_os_str()))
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
        restore::export_snapshot(
            &path.locate(options.at.is_some(), &options.identities, reporter)?,
            &target,
            &options,
            reporter,
        )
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
    let work = move |reporter: &TaskReporter| {
        restore::export_member(&data_dir, &target, &rewrite, user.as_ref(), salvage.as_ref(), reporter)
    };
    Ok(PyStartableTask::blocking(work))
}
