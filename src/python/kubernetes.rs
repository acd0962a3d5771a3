//! The Python classes and functions that decode and print the objects of Kubernetes.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;
use pythonize::{depythonize, pythonize};
use serde_json::Value;

use super::access::PyIdentities;
use super::error::exceptions;
use super::location::PySource;
use super::read::PySnapshotReader;
use super::results::dict;
use super::work::PyStartableTask;
use crate::base::error::{Error, Result};
use crate::base::progress::UntilCancelled;
use crate::base::threads::together;
use crate::commands::files;
use crate::kubernetes::{
    self, Backing, Decoder, Failure, Form, Keys, Layout, Object, ObjectKey, Style, all_roots, is_usual_root, resources,
};
use crate::repository::Selection;

/// Decodes stored values, with the keys of an encryption configuration.
#[pyclass(name = "KubernetesDecoder", module = "dcos_etcd._core", frozen)]
pub(super) struct PyDecoder(pub(super) std::sync::Arc<Decoder>);

#[pymethods]
impl PyDecoder {
    #[new]
    fn new(py: Python<'_>, config: Option<PathBuf>) -> Result<Self> {
        let keys = py.detach(|| config.as_deref().map(Keys::read).transpose())?;
        Ok(Self(Decoder::new(keys).into()))
    }

    /// Returns a decoder with the configurations that the backups include, each chosen by a time and a revision.
    ///
    /// A backup that can't be read has none. The reader of its data reports the cause.
    #[staticmethod]
    fn of_backups(places: Vec<(PySource, Option<u64>, Option<i64>)>, identities: PyIdentities) -> Self {
        let find = move || {
            // Only encrypted backups include files.
            let readable = places.iter().filter(|_| !identities.0.is_empty());
            let backups = readable.filter_map(|&(ref source, at, revision)| {
                let location = source.locate(at.is_some(), &identities.0, &UntilCancelled).ok()?;
                files::read(
                    &location,
                    Selection { at, revision, ..Selection::default() },
                    &identities.0,
                    &UntilCancelled,
                )
                .ok()
            });
            let found = |backup: files::BackupFiles| {
                backup.included.saved.iter().filter_map(|file| Keys::find(&file.content)).reduce(Keys::join)
            };
            backups.filter_map(found).reduce(Keys::join)
        };
        Self(Decoder::of_included(find).into())
    }

    /// See [`Keys::find`].
    #[staticmethod]
    fn parse(config: &[u8]) -> Option<Self> {
        Keys::find(config).map(|keys| Self(Decoder::new(Some(keys)).into()))
    }

    /// Decodes a value and drops the object. Returns the code and the message of a failure, and [`Failure::lacks_kms`].
    fn probe(&self, py: Python<'_>, key: &[u8], value: &[u8]) -> Option<(&'static str, String, bool)> {
        let failure = py.detach(|| self.0.decode(key, value, 0).err())?;
        Some((failure.code(), failure.to_string(), failure.lacks_kms()))
    }

    fn for_cluster(&self, api_services: Vec<String>) -> Self {
        Self(self.0.for_cluster(api_services.into_iter().collect()).into())
    }

    #[pyo3(signature = (key, value, revision, *, managed_fields = true))]
    fn decode(
        &self,
        py: Python<'_>,
        key: &[u8],
        value: &[u8],
        revision: i64,
        managed_fields: bool,
    ) -> PyResult<PyObject> {
        let decode = || self.0.decode_parts(key, value, revision, managed_fields);
        let decoded = if self.0.may_wait(value) { py.detach(decode) } else { decode() };
        decoded.map(PyObject).map_err(|failure| object_error(py, key, &failure))
    }

    /// Decodes entries on several threads, and formats them. The result has `None` for an object that needs a warning or
    /// can't be decoded, and for a Secret unless `secrets` is true.
    #[pyo3(signature = (entries, style, *, managed_fields, in_list, secrets))]
    fn format_items(
        &self,
        py: Python<'_>,
        entries: Vec<(PyBackedBytes, PyBackedBytes, i64)>,
        style: &str,
        managed_fields: bool,
        in_list: bool,
        secrets: bool,
    ) -> Vec<Option<String>> {
        let format = |(key, value, revision): &(PyBackedBytes, PyBackedBytes, i64)| {
            let found = self.0.decode_parts(key, value, *revision, managed_fields).ok()?;
            let is_quiet = found.unknown.is_empty() && found.version_warning().is_none();
            let is_shown = secrets || found.kind() != "Secret";
            (is_quiet && is_shown).then(|| print(&found.view(managed_fields), style, in_list).ok())?
        };
        py.detach(|| map_in_halves(&entries, format))
    }
}

/// Maps the second half of `items` on another thread. More threads would only wait for the caller.
fn map_in_halves<T: Sync, U: Send>(items: &[T], convert: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let (first, second) = items.split_at(items.len() / 2);
    let map = |half: &[T]| half.iter().map(&convert).collect::<Vec<_>>();
    let (later, mut results) = together(|| map(second), || map(first));
    results.extend(later);
    results
}

fn object_error(py: Python<'_>, key: &[u8], failure: &Failure) -> PyErr {
    let message = format!("{} {failure}", key.escape_ascii());
    let made = exceptions(py).and_then(|module| {
        module.getattr("ObjectDecodeError")?.call((message,), Some(&dict!(py, key: key, reason: failure.code())))
    });
    made.map_or_else(|failure| failure, PyErr::from_value)
}

/// A decoded object. It can be printed without a conversion to Python.
#[pyclass(name = "KubernetesObject", module = "dcos_etcd._core", frozen)]
pub(super) struct PyObject(Object);

#[pymethods]
impl PyObject {
    #[getter]
    fn api_version(&self) -> &str {
        self.0.api_version()
    }

    #[getter]
    fn kind(&self) -> &str {
        self.0.kind()
    }

    #[getter]
    fn namespace(&self) -> Option<&str> {
        self.0.metadata("namespace")
    }

    #[getter]
    fn name(&self) -> &str {
        self.0.metadata("name").unwrap_or_default()
    }

    #[getter]
    fn unknown(&self) -> Vec<&str> {
        self.0.unknown.iter().map(String::as_str).collect()
    }

    /// See [`kubernetes::find_maker`].
    fn find_maker(&self, key: &[u8]) -> Option<String> {
        kubernetes::find_maker(&kubernetes::ObjectKey::parse(key)?, &self.0.value).map(|one| one.to_string())
    }

    /// See [`kubernetes::find_omission`].
    #[pyo3(signature = (resource, *, is_custom))]
    fn find_omission(&self, resource: &str, is_custom: bool) -> Option<String> {
        kubernetes::find_omission(resource, is_custom, &self.0.value).map(|one| one.to_string())
    }

    #[getter]
    fn version_warning(&self) -> Option<String> {
        self.0.version_warning()
    }

    #[pyo3(signature = (*, managed_fields = true))]
    fn to_dict<'py>(&self, py: Python<'py>, managed_fields: bool) -> PyResult<Bound<'py, PyAny>> {
        Ok(pythonize(py, &self.0.view(managed_fields))?)
    }

    #[pyo3(signature = (style, *, managed_fields, in_list))]
    fn format(&self, style: &str, managed_fields: bool, in_list: bool) -> Result<String> {
        print(&self.0.view(managed_fields), style, in_list)
    }
}

#[pyfunction]
#[pyo3(signature = (value, style, *, in_list))]
pub(super) fn format_kubernetes(value: &Bound<'_, PyAny>, style: &str, in_list: bool) -> PyResult<String> {
    Ok(print(&depythonize::<Value>(value)?, style, in_list)?)
}

/// See [`Backing::list_kept`]. Each field is its path, its name and the reason.
#[pyfunction]
pub(super) fn list_kept_fields(
    kind: &str,
    old: &Bound<'_, PyAny>,
    live: &Bound<'_, PyAny>,
) -> PyResult<Vec<(Vec<String>, &'static str, &'static str)>> {
    let (old, live) = (Backing::of(kind, &depythonize(old)?), Backing::of(kind, &depythonize(live)?));
    let kept = live.zip(old).map_or_default(|(live, old)| live.list_kept(&old));
    Ok(kept.into_iter().map(|field| (field.path, field.name, field.reason)).collect())
}

fn print(value: &impl serde::Serialize, style: &str, in_list: bool) -> Result<String> {
    let style = match style {
        "json" => Style::Json,
        "yaml" => Style::Yaml,
        _ => return Err(Error::invalid_argument(format!("{style:?} is neither json nor yaml"))),
    };
    if in_list { style.item(value) } else { style.document(value) }
}

#[pyfunction]
pub(super) fn kubernetes_form<'py>(py: Python<'py>, value: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    Ok(pythonize(py, &Form::of(value))?)
}

#[pyfunction]
pub(super) fn parse_kubernetes_key<'py>(py: Python<'py>, key: &[u8]) -> PyResult<Option<Bound<'py, PyDict>>> {
    let Some(parts) = ObjectKey::parse(key) else { return Ok(None) };
    Ok(Some(dict!(py, resource: parts.resource, has_usual_root: is_usual_root(parts.root))))
}

/// Creates a task that returns the roots of each cluster in a snapshot. The first one is its `--etcd-prefix`.
#[pyfunction]
pub(super) fn find_kubernetes_roots(
    py: Python<'_>,
    snapshot: &PySnapshotReader,
    revision: i64,
    decoder: &PyDecoder,
) -> PyResult<PyStartableTask> {
    let (reader, decoder) = (snapshot.reader(py)?, std::sync::Arc::clone(&decoder.0));
    Ok(PyStartableTask::blocking(move |progress| {
        let layout = Layout::find(&reader, revision, &decoder, progress)?;
        Ok(layout.roots.iter().map(|root| all_roots(root)).collect::<Vec<_>>())
    }))
}

/// Creates a task that returns the result of [`kubernetes::revision_before_deletion`], or 0.
#[pyfunction]
pub(super) fn revision_before_deletion(
    py: Python<'_>,
    snapshot: &PySnapshotReader,
    key: Vec<u8>,
    revision: i64,
    decoder: &PyDecoder,
) -> PyResult<PyStartableTask> {
    let (reader, decoder) = (snapshot.reader(py)?, std::sync::Arc::clone(&decoder.0));
    Ok(PyStartableTask::blocking(move |progress| {
        Ok(kubernetes::revision_before_deletion(&reader, &key, revision, &decoder, progress)?.unwrap_or(0))
    }))
}

#[pyfunction]
pub(super) fn kubernetes_resources(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    Ok(pythonize(py, resources())?)
}
