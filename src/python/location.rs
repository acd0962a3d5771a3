//! The Python functions that answer questions about a path or URL. Only [`PySource`] and the tasks send requests.
//!
//! They return `str`, because `pathlib.Path` would remove slashes.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use pyo3::intern;
use pyo3::prelude::*;

use super::access::PyIdentities;
use super::work::PyStartableTask;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::member::SalvageOptions;
use crate::repository::{self, Purpose, Repository, resolve_name, resolve_url};
use crate::storage::cloud::{ObjectUrl, Variables, Visit};
use crate::storage::encryption::Identities;
use crate::storage::{Location, spelling};

/// The whole environment for the client of a store.
#[derive(Clone)]
pub(super) struct PyVariables(Variables);

impl FromPyObject<'_, '_> for PyVariables {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        Ok(Self(object.extract::<HashMap<OsString, OsString>>()?.into_iter().collect()))
    }
}

/// Runs `work` with these variables, or else with those that count on this thread.
pub(super) fn with_variables<T>(variables: Option<&PyVariables>, work: impl FnOnce() -> T) -> T {
    match variables {
        Some(own) => own.0.scope(work),
        None => work(),
    }
}

/// The clients that the tasks of one command share.
#[pyclass(name = "Visit", module = "dcos_etcd._core", frozen, from_py_object)]
#[derive(Clone)]
pub(super) struct PyVisit(pub(super) Visit);

#[pymethods]
impl PyVisit {
    #[new]
    fn new() -> Self {
        Self(Visit::default())
    }
}

/// A path or URL, with the variables for its store if it comes from a `Repository` that has its own.
#[derive(Clone)]
pub(super) struct PyPath {
    pub(super) path: PathBuf,
    variables: Option<PyVariables>,
}

impl FromPyObject<'_, '_> for PyPath {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let own = object.getattr_opt(intern!(object.py(), "_store_variables"))?;
        Ok(Self { path: object.extract()?, variables: own.map_or(Ok(None), |own| own.extract())? })
    }
}

impl PyPath {
    pub(super) fn parse(&self) -> Result<Location> {
        with_variables(self.variables.as_ref(), || Location::parse(&self.path))
    }
}

/// The repository for one run of a job. Its tasks share a client that waits for the end of an outage, so a store that
/// stays down holds the run only once.
#[pyclass(name = "Store", module = "dcos_etcd._core", frozen, from_py_object)]
#[derive(Clone)]
pub(super) struct PyStore {
    path: PyPath,
    location: Arc<OnceLock<Location>>,
}

#[pymethods]
impl PyStore {
    #[new]
    #[pyo3(signature = (path, variables = None))]
    fn new(path: PyPath, variables: Option<PyVariables>) -> Self {
        Self { path: PyPath { variables: variables.or(path.variables), path: path.path }, location: Arc::default() }
    }
}

/// The path or URL for a task that can be a step of a job.
#[derive(FromPyObject)]
pub(super) enum PyLocation {
    Store(PyStore),
    Path(PyPath),
}

impl PyLocation {
    fn parse(&self) -> Result<Location> {
        match self {
            Self::Path(path) => path.parse(),
            Self::Store(PyStore { path, location }) => {
                if let Some(location) = location.get() {
                    return Ok(location.clone());
                }
                let parsed = path.parse()?.outlasting_outages();
                Ok(location.get_or_init(|| parsed).clone())
            }
        }
    }

    pub(super) fn open(&self) -> Result<Repository> {
        Ok(Repository::open(&self.parse()?))
    }
}

/// The snapshot or repository that a task reads.
#[derive(FromPyObject)]
pub(super) enum PySource {
    /// A path or URL, which can be `REPO/NAME`.
    Path(PyPath),
    /// A repository, the name of a backup, and the message for the case that there is no such backup.
    Named(PyPath, PathBuf, String),
}

impl PySource {
    /// Finds the file or repository. `has_time` is true if the command chooses its data by a time.
    pub(super) fn locate(&self, has_time: bool, identities: &Identities, progress: &dyn Progress) -> Result<Location> {
        match self {
            Self::Path(path) => resolve_name(resolve_url(path.parse()?, Purpose::reading(has_time))?),
            Self::Named(path, name, refusal) => {
                let location = resolve_url(path.parse()?, Purpose::ReadAt)?;
                let found = match Repository::detect(&location).zip(name.to_str()) {
                    Some((repository, name)) => repository.find_named(name, identities, progress)?,
                    None => None,
                };
                found.ok_or_else(|| Error::invalid_argument(refusal.clone()))
            }
        }
    }
}

/// The argument `salvage`.
#[derive(FromPyObject)]
pub(super) enum SalvageFromPython {
    Switch(bool),
    Backup(PyPath),
}

impl SalvageFromPython {
    pub(super) fn into_options(self) -> Result<Option<SalvageOptions>> {
        Ok(match self {
            Self::Switch(is_on) => is_on.then(SalvageOptions::default),
            Self::Backup(path) => Some(SalvageOptions { backup: Some(resolve_name(path.parse()?)?) }),
        })
    }
}

/// Creates a task that returns the path or URL of a source.
#[pyfunction]
#[pyo3(signature = (source, *, identities))]
pub(super) fn locate_source(source: PySource, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::blocking(move |progress| {
        Ok(source.locate(false, &identities.0, progress)?.to_path().into_os_string())
    })
}

/// Creates a task that returns a path or URL, with a slash if the URL means a repository, and warnings.
#[pyfunction]
pub(super) fn locate_url(path: PyLocation, purpose: &str) -> Result<PyStartableTask> {
    let purpose = match purpose {
        "backup" => Purpose::Backup,
        "read" => Purpose::Read,
        "read-at" => Purpose::ReadAt,
        "repository" => Purpose::Repository,
        _ => return Err(Error::invalid_argument(format!("unknown purpose {purpose}"))),
    };
    Ok(PyStartableTask::blocking(move |_| {
        let location = resolve_url(path.parse()?, purpose)?;
        let (PyLocation::Path(path) | PyLocation::Store(PyStore { path, .. })) = path;
        let path = if location.as_local().is_some() { path.path } else { location.to_path() };
        Ok((path.into_os_string(), location.warnings()))
    }))
}

/// See [`repository::is_bare_url`].
#[pyfunction]
pub(super) fn is_bare_url(py: Python<'_>, path: PyPath) -> Result<bool> {
    py.detach(|| Ok(repository::is_bare_url(&path.parse()?)))
}

/// Checks the path of a file that can't be in an object store. `argument` is its name in errors.
#[pyfunction]
pub(super) fn clean_local_path(argument: &str, path: PathBuf) -> Result<OsString> {
    spelling::clean_local_path(argument, &path).map(OsString::from)
}

/// See [`spelling::check_quotes`].
#[pyfunction]
pub(super) fn check_quotes(source: &str, path: PathBuf) -> Result<Option<String>> {
    spelling::check_quotes(source, &path)
}

/// Checks a path or URL, and returns it with the slash at the end that marks a repository.
#[pyfunction]
pub(super) fn clean_repository_path(path: PathBuf) -> Result<OsString> {
    Ok(spelling::clean_path(&path)?.join("").into())
}

/// Checks a path or URL, and converts a URL with `file://` to its local path.
#[pyfunction]
pub(super) fn resolve_path(path: PathBuf) -> Result<OsString> {
    spelling::resolve_path(&path).map(OsString::from)
}

/// Returns whether a result of [`resolve_path`] is the URL of an object store, and not a local path.
#[pyfunction]
pub(super) fn is_object_url(text: PathBuf) -> Result<bool> {
    Ok(ObjectUrl::parse(&text)?.is_some())
}

/// Returns whether the commands take a path or URL as a repository. It does not have to exist.
#[pyfunction]
pub(super) fn is_repository(py: Python<'_>, path: PyPath) -> Result<bool> {
    py.detach(|| Ok(Repository::detect(&path.parse()?).is_some()))
}
