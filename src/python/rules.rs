//! Small rules of the core that the Python package needs too, such as the format of sizes.

use std::path::PathBuf;

use pyo3::prelude::*;

use crate::base::budget::Budget;
use crate::base::clock::{format_stamp, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::version::EtcdVersion;
use crate::snapshot::file::SnapshotFileFormat;
use crate::storage::encryption::Recipients;

/// Formats a size like etcdutl, for example `20 kB` or `1.5 MB`.
#[pyfunction]
pub(super) fn format_size(byte_count: i128) -> String {
    crate::base::size::format_size(byte_count.min(u64::MAX.into()))
}

/// Formats an age in seconds, for example `3 hours`.
#[pyfunction]
pub(super) fn format_age(seconds: u64) -> String {
    crate::base::clock::format_age(seconds)
}

/// Returns the current time for the name of a file, for example `20261122T230000Z`.
#[pyfunction]
pub(super) fn now_stamp() -> String {
    format_stamp(now_seconds())
}

/// Returns the format of a backup whose name ends with this extension, for example `tar.gz` for `tgz`.
#[pyfunction]
pub(super) fn kind_of_extension(extension: PathBuf) -> Option<&'static str> {
    Some(SnapshotFileFormat::from_extension(extension.to_str()?)?.extension())
}

/// Refuses a JSON text that has too many elements to be decoded.
#[pyfunction]
pub(super) fn check_json_size(text: &str) -> Result<()> {
    Budget::default().add_json(text.as_bytes()).map_err(|excess| Error::invalid_argument(excess.to_string()))
}

/// Reads the public keys in a file or pipe. Returns them, and a warning for each skipped one.
#[pyfunction]
pub(super) fn read_recipients(py: Python<'_>, path: PathBuf) -> Result<(Vec<String>, Vec<String>)> {
    py.detach(|| Recipients::read_file(&path))
}

/// Returns a text as one word of a shell command.
#[pyfunction]
pub(super) fn shell_word(word: std::ffi::OsString) -> String {
    crate::base::advice::shell_word(word)
}

/// Makes later messages name the arguments of Python, or the flags of the command line.
#[pyfunction]
#[pyo3(signature = (*, is_on))]
pub(super) fn name_arguments(is_on: bool) {
    crate::base::option::name_arguments(is_on);
}

/// Adds `--env-file` with these paths to the commands in later messages.
#[pyfunction]
pub(super) fn set_env_files(paths: Vec<String>) {
    crate::base::option::set_env_files(paths);
}

/// Returns whether messages name the arguments of Python.
#[pyfunction]
pub(super) fn names_arguments() -> bool {
    crate::base::option::names_arguments()
}

/// Returns whether a version of etcd is not known to lose data in a defragmentation.
#[pyfunction]
pub(super) fn can_defragment(version: &str) -> bool {
    !EtcdVersion::parse(version).is_some_and(EtcdVersion::has_defrag_bug)
}

/// Returns whether a version of etcd must not be defragmented while its data directory has a `db.tmp`.
#[pyfunction]
pub(super) fn reuses_defrag_file(version: &str) -> bool {
    EtcdVersion::parse(version).is_some_and(EtcdVersion::reuses_defrag_file)
}

/// Returns the quota of an etcd without `--quota-backend-bytes`.
#[pyfunction]
pub(super) fn default_quota() -> i64 {
    crate::snapshot::schema::DEFAULT_QUOTA
}
