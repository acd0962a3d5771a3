//! The Python functions that answer questions about a path or URL. They send no request.
//!
//! They return `str`, because `pathlib.Path` would remove slashes.

use std::ffi::OsString;
use std::path::PathBuf;

use pyo3::prelude::*;

use crate::base::error::Result;
use crate::repository::Repository;
use crate::storage::cloud::ObjectUrl;
use crate::storage::{Location, spelling};

/// Checks the path of a file that can't be in an object store. `argument` is its name in errors.
#[pyfunction]
pub(super) fn clean_local_path(argument: &str, path: PathBuf) -> Result<OsString> {
    spelling::clean_local_path(argument, &path).map(OsString::from)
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
pub(super) fn is_repository(py: Python<'_>, path: PathBuf) -> Result<bool> {
    py.detach(|| Ok(Repository::detect(&Location::parse(&path)?).is_some()))
}
