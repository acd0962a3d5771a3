//! Converts the errors of the Rust core to Python exceptions.

use std::io;
use std::path::Path;

use bbolt::Defect;
use pyo3::exceptions::{PyKeyboardInterrupt, PyOSError};
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use rustix::io::Errno;

use super::results::{dict, fill_dict};
use crate::base::error::{Error, Refusal};
use crate::base::problem::Problem;

impl From<Error> for PyErr {
    /// Converts an error to the corresponding exception in `dcos_etcd.exceptions`.
    fn from(error: Error) -> Self {
        Python::attach(|py| to_exception(py, &error).unwrap_or_else(|failure| failure))
    }
}

/// Creates the exception for a call that uses a closed snapshot.
pub(super) fn closed_error(py: Python<'_>, path: &Path) -> PyErr {
    let message = format!("{} is closed", path.display());
    let made = exceptions(py).and_then(|module| {
        module.getattr("SnapshotClosedError")?.call((message,), Some(&dict!(py, path: path.as_os_str())))
    });
    made.map_or_else(|failure| failure, PyErr::from_value)
}

fn to_exception(py: Python<'_>, error: &Error) -> PyResult<PyErr> {
    let (class, attributes) = match error {
        Error::Io { action, path, source } => return os_error(py, action, path, source),
        Error::Interrupted => return Ok(PyKeyboardInterrupt::new_err(())),
        Error::ArchiveExists { path } => ("ArchiveExistsError", dict!(py, path: path.as_os_str())),
        Error::DataDirNotEmpty { path, message: _ } => {
            ("RestoreDestinationNotEmptyError", dict!(py, path: path.as_os_str()))
        }
        Error::WalDirNotEmpty { path, hint, message: _ } => {
            ("RestoreDestinationNotEmptyError", dict!(py, path: path.as_os_str(), _hint: hint, _shell_hint: hint))
        }
        Error::InUse { path, message: _ } => ("DataDirInUseError", dict!(py, path: path.as_os_str())),
        Error::NoSpace { path, needed, free } => {
            ("NoDiskSpaceError", dict!(py, path: path.as_os_str(), needed: needed, free: free))
        }
        Error::InvalidArgument { .. } | Error::NoKey { .. } => ("InvalidArgumentError", dict!(py)),
        Error::Bootstrap { message: _ } => ("InitialClusterError", dict!(py)),
        Error::NotASnapshot { path, reason } => {
            ("NotASnapshotError", dict!(py, path: path.as_os_str(), reason: reason))
        }
        Error::MissingHash { path } => ("MissingHashError", dict!(py, path: path.as_os_str())),
        Error::Corrupt { path, defects } => {
            ("CorruptSnapshotError", dict!(py, path: path.as_os_str(), defects: defect_tuple(py, defects)?))
        }
        Error::StorageVersion { path, found, supported } => {
            ("UnsupportedStorageVersionError", dict!(py, path: path.as_os_str(), found: found, supported: supported))
        }
        Error::Compacted { revision, compact_revision } => {
            ("CompactedError", dict!(py, revision: revision, compact_revision: compact_revision))
        }
        Error::FutureRevision { revision, current_revision } => {
            ("FutureRevisionError", dict!(py, revision: revision, current_revision: current_revision))
        }
        Error::RevisionNotRestorable { cause, message, reason } => {
            let exception = to_exception(py, cause)?;
            exception.value(py).setattr("message", message)?;
            exception.value(py).setattr("_reason", reason)?;
            return Ok(exception);
        }
        Error::Changed { path, before, now } => {
            ("DatabaseChangedError", dict!(py, path: path.as_os_str(), before: before, now: now))
        }
        Error::MemberData { path, .. } | Error::NeedsChoice { path, .. } | Error::Folder { path, .. } => {
            ("SnapshotError", dict!(py, path: path.as_os_str()))
        }
        Error::Unavailable { tried } => ("NoEndpointAvailableError", dict!(py, tried: PyTuple::new(py, tried)?)),
        Error::Denied { endpoint, message: _ } => ("AccessDeniedError", dict!(py, endpoint: endpoint)),
        Error::Refused { endpoint, message: _ } => ("RequestRefusedError", dict!(py, endpoint: endpoint)),
        Error::Risks { risks } => ("RiskError", dict!(py, risks: risk_tuple(py, risks)?)),
        Error::PutBackRefused { refusals } => {
            ("PutBackRefusedError", dict!(py, refusals: refusal_tuple(py, refusals)?))
        }
        Error::PutBackStopped { done, planned, conflicts, cause: _ } => {
            let conflicts = PyTuple::new(py, conflicts)?;
            let attributes = dict!(py, completed_changes: done, planned_changes: planned, conflicts: conflicts);
            ("PutBackStoppedError", attributes)
        }
        Error::UnsavedChanges { path, saved_revision, reason } => {
            ("UnsavedChangesError", dict!(py, path: path.as_os_str(), saved_revision: saved_revision, reason: reason))
        }
        Error::SnapshotTransfer { endpoint, received, reason } => {
            ("SnapshotTransferError", dict!(py, endpoint: endpoint, received: received, reason: reason))
        }
        Error::Stalled { endpoint, after, received, expected } => {
            let after = after.as_secs_f64();
            ("StalledError", dict!(py, endpoint: endpoint, after: after, received: received, expected: expected))
        }
        Error::RestoredData { path, defects } => {
            ("RestoredDataError", dict!(py, path: path.as_os_str(), defects: defect_tuple(py, defects)?))
        }
    };
    let class = exceptions(py)?.getattr(class)?;
    let exception = PyErr::from_value(class.call((error.to_string(),), Some(&attributes))?);
    if error.is_damage() {
        exception.value(py).setattr("_is_damage", true)?;
    }
    if error.is_outage() {
        exception.value(py).setattr("_is_outage", true)?;
    }
    if let Error::NoKey { .. } = error {
        exception.value(py).setattr("_needs_key", true)?;
    }
    if let Error::PutBackStopped { cause, .. } = error {
        exception.set_cause(py, Some(to_exception(py, cause)?));
    }
    Ok(exception)
}

pub(super) fn exceptions(py: Python<'_>) -> PyResult<Bound<'_, PyModule>> {
    py.import("dcos_etcd.exceptions")
}

fn defect_tuple<'py>(py: Python<'py>, defects: &[Defect]) -> PyResult<Bound<'py, PyTuple>> {
    let class = exceptions(py)?.getattr("DataDefect")?;
    let to_python = |defect: &Defect| class.call((), Some(&fill_dict(defect, dict!(py))?));
    PyTuple::new(py, defects.iter().map(to_python).collect::<PyResult<Vec<_>>>()?)
}

fn risk_tuple<'py>(py: Python<'py>, risks: &[Problem]) -> PyResult<Bound<'py, PyTuple>> {
    let class = exceptions(py)?.getattr("Risk")?;
    let to_python = |risk: &Problem| class.call((), Some(&dict!(py, code: risk.id.name(), message: &risk.message)));
    PyTuple::new(py, risks.iter().map(to_python).collect::<PyResult<Vec<_>>>()?)
}

pub(super) fn refusal_tuple<'py>(py: Python<'py>, refusals: &[Refusal]) -> PyResult<Bound<'py, PyTuple>> {
    let class = exceptions(py)?.getattr("PutBackRefusal")?;
    let to_python = |Refusal { code, message, keys, count }: &Refusal| {
        class.call(
            (),
            Some(&dict!(py, code: code.name(), message: message, keys: PyTuple::new(py, keys)?, count: count)),
        )
    };
    PyTuple::new(py, refusals.iter().map(to_python).collect::<PyResult<Vec<_>>>()?)
}

/// Creates the Python exception `OSError` for a thread that could not be started.
pub(super) fn thread_error(py: Python<'_>, io_error: &io::Error) -> PyErr {
    errno_args(py, io_error).map_or_else(|failure| failure, PyOSError::new_err)
}

fn errno_args(py: Python<'_>, io_error: &io::Error) -> PyResult<(i32, String)> {
    if let Some(errno) = io_error.raw_os_error() {
        return Ok((errno, py.import("os")?.call_method1("strerror", (errno,))?.extract()?));
    }
    let errno = match io_error.kind() {
        io::ErrorKind::WouldBlock => Errno::AGAIN,
        io::ErrorKind::OutOfMemory => Errno::NOMEM,
        io::ErrorKind::PermissionDenied => Errno::ACCESS,
        io::ErrorKind::InvalidInput => Errno::INVAL,
        io::ErrorKind::NotFound => Errno::NOENT,
        io::ErrorKind::NotADirectory => Errno::NOTDIR,
        io::ErrorKind::StorageFull => Errno::NOSPC,
        _ => Errno::IO,
    };
    Ok((errno.raw_os_error(), io_error.to_string()))
}

/// Creates an `OSError` with an error number. Python converts it to a subclass, for example `FileNotFoundError`.
fn os_error(py: Python<'_>, failed_action: &str, path: &Path, io_error: &io::Error) -> PyResult<PyErr> {
    let (errno, strerror) = errno_args(py, io_error)?;
    if path.as_os_str().is_empty() {
        return Ok(PyOSError::new_err((errno, strerror)));
    }
    let exception = py.get_type::<PyOSError>().call1((errno, strerror, path.as_os_str()))?;
    let error = PyErr::from_value(exception);
    error.add_note(py, format!("while {failed_action}"))?;
    Ok(error)
}
