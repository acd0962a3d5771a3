//! Converts the Python options for connecting to a cluster, and for decrypting snapshots, to Rust types.

use std::path::PathBuf;
use std::time::Duration;

use pyo3::prelude::*;

use crate::base::error::{Error, Result};
use crate::base::option::{COMMAND_TIMEOUT, DIAL_TIMEOUT, Opt};
use crate::client::{ClusterAccess, TlsOptions};
use crate::storage::encryption::Identities;

/// Options for connecting to a cluster, from a `ClusterAccess` object in Python.
#[derive(FromPyObject)]
pub(super) struct PyAccess {
    endpoints: Vec<String>,
    tls: Option<PyTls>,
    user: Option<(String, String)>,
    dial_timeout: f64,
    command_timeout: f64,
}

/// Paths of the TLS files, from a `Tls` object in Python.
#[derive(FromPyObject)]
struct PyTls {
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    server_name: Option<String>,
    insecure_skip_tls_verify: bool,
}

impl PyAccess {
    /// Converts the Python options to the type that the `client` module uses.
    pub(super) fn into_access(self) -> Result<ClusterAccess> {
        let tls = self.tls.map(|tls| TlsOptions {
            cacert: tls.cacert,
            cert: tls.cert,
            key: tls.key,
            server_name: tls.server_name,
            insecure_skip_tls_verify: tls.insecure_skip_tls_verify,
        });
        Ok(ClusterAccess {
            endpoints: self.endpoints,
            tls,
            user: self.user,
            dial_timeout: to_duration(DIAL_TIMEOUT, self.dial_timeout)?,
            command_timeout: to_duration(COMMAND_TIMEOUT, self.command_timeout)?,
        })
    }
}

/// Private keys for encrypted snapshots. Python passes them to tasks, but can't read them.
#[pyclass(name = "Identities", module = "dcos_etcd._core", frozen, from_py_object)]
#[derive(Clone)]
pub(super) struct PyIdentities(pub(super) Identities);

/// Reads the private keys in files or pipes.
#[pyfunction]
pub(super) fn read_identities(py: Python<'_>, paths: Vec<PathBuf>) -> Result<PyIdentities> {
    py.detach(|| paths.iter().map(|path| Identities::read_file(path)).collect::<Result<_>>()).map(PyIdentities)
}

/// Converts seconds to a [`Duration`]. If the number is not valid, the error contains the name of the option.
pub(super) fn to_duration(option: Opt, seconds: f64) -> Result<Duration> {
    Duration::try_from_secs_f64(seconds)
        .map_err(|error| Error::invalid_argument(format!("{option}: {seconds} s: {error}")))
}
