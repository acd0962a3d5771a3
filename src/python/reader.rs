//! The Python function `open_snapshot`, and the classes `SnapshotReader` and `KeyCursor`. A reader is an open
//! snapshot, and a cursor returns its keys in order.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyTuple};

use super::access::read_identities;
use super::arrow::PySnapshotTable;
use super::cluster_metadata::{ClusterMetadataDict, LeaseDict};
use super::error::snapshot_closed_error;
use super::progress::TaskReporter;
use super::report::report_to_dict;
use super::work::PyStartableTask;
use crate::encryption::Identities;
use crate::error::{Error, Result};
use crate::history::{HashKvVariant, KeyCursor, KeyGroupStats, KeyRange, KeySpaceStats, SnapshotReader, TopKey};
use crate::progress::{NoProgress, Progress};
use crate::repository::find_or_build_snapshot;
use crate::schema::KeyVersion;
use crate::version::EtcdVersion;

/// A range of keys, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct KeyRangeFromPython {
    prefix: Option<Vec<u8>>,
    start: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
}

impl KeyRangeFromPython {
    fn into_key_range(self) -> Result<KeyRange> {
        match self {
            Self { prefix: Some(prefix), start: None, end: None } => Ok(KeyRange::with_prefix(&prefix)),
            Self { prefix: None, start, end } => Ok(KeyRange::between(&start.unwrap_or_default(), end.as_deref())),
            _ => Err(Error::invalid_argument("prefix can't be combined with start or end")),
        }
    }
}

/// A Python object for an open snapshot. The public Python class `Snapshot` uses this object.
///
/// Methods that may read the whole snapshot return a task. All other methods are fast. But some of them need the key
/// index, so `build_index_in_memory` must run before them.
#[pyclass(name = "SnapshotReader", module = "dcos_etcd._core", frozen)]
pub(super) struct PySnapshotReader {
    path: PathBuf,
    /// Revision at which the keys are read. `None` for the newest one.
    chosen_revision: Option<i64>,
    store: Mutex<Option<Arc<SnapshotReader>>>,
}

/// A Python object that returns the keys of a range in batches.
#[pyclass(name = "KeyCursor", module = "dcos_etcd._core")]
pub(super) struct PyKeyCursor(KeyCursor);

/// A snapshot argument from Python: either an open snapshot or a tuple `(path, at, identity)`. `path` names a file or
/// repository, `at` is an optional Unix time in seconds, and `identity` is the optional path of a file with private
/// keys.
#[derive(FromPyObject)]
pub(super) enum SnapshotInputFromPython<'py> {
    Reader(Bound<'py, PySnapshotReader>),
    Path(PathBuf, Option<u64>, Option<PathBuf>),
}

/// A snapshot that is either open already, or is opened from its path on first use.
pub(super) enum LazySnapshotReader {
    Reader(Arc<SnapshotReader>),
    Path {
        /// Path or URL of a snapshot file or a repository.
        path: PathBuf,
        /// Point in time at which a repository is read, as Unix time in seconds. `None` for the newest backup.
        at: Option<u64>,
        identities: Identities,
    },
}

/// An open snapshot, and the revision at which its keys are read.
pub(super) struct OpenSnapshotAtRevision {
    pub(super) reader: Arc<SnapshotReader>,
    /// `None` for the newest revision.
    pub(super) revision: Option<i64>,
    /// Warnings about a file that was just opened.
    pub(super) new_warnings: Vec<String>,
}

impl SnapshotInputFromPython<'_> {
    pub(super) fn into_lazy_reader(self, py: Python<'_>) -> PyResult<LazySnapshotReader> {
        match self {
            Self::Reader(reader) => reader.get().get_open_snapshot(py).map(LazySnapshotReader::Reader),
            Self::Path(path, at, identity) => {
                Ok(LazySnapshotReader::Path { path, at, identities: read_identities(identity)? })
            }
        }
    }
}

impl LazySnapshotReader {
    /// Returns the open snapshot, or opens it if it is a path. In a repository, `revision` can be any recorded
    /// revision.
    ///
    /// # Errors
    /// The errors of [`find_or_build_snapshot`], [`SnapshotReader::open_snapshot`] and
    /// [`SnapshotReader::resolve_revision`].
    pub(super) fn get_or_open_snapshot(
        &mut self,
        revision: Option<i64>,
        progress: &dyn Progress,
    ) -> Result<OpenSnapshotAtRevision> {
        let (path, at, identities) = match self {
            Self::Reader(reader) => {
                return Ok(OpenSnapshotAtRevision { reader: Arc::clone(reader), revision, new_warnings: Vec::new() });
            }
            Self::Path { path, at, identities } => (path, *at, identities),
        };
        let snapshot = find_or_build_snapshot(path, at, revision, identities, progress)?;
        let reader = Arc::new(SnapshotReader::open_snapshot(&snapshot.path, identities, progress)?);
        reader.resolve_revision(snapshot.revision)?;
        *self = Self::Reader(Arc::clone(&reader));
        let new_warnings = reader.warnings().to_vec();
        Ok(OpenSnapshotAtRevision { reader, revision: snapshot.revision, new_warnings })
    }
}

impl PySnapshotReader {
    pub(super) fn get_open_snapshot(&self, py: Python<'_>) -> PyResult<Arc<SnapshotReader>> {
        let held = self.store.lock().unwrap_or_else(PoisonError::into_inner).clone();
        held.map_or_else(|| Err(snapshot_closed_error(py, &self.path)), Ok)
    }

    /// Calls `read_snapshot` with the open snapshot, without the GIL. `read_snapshot` must be fast, because it can't be
    /// cancelled.
    fn read_without_gil<T: Send>(
        &self,
        py: Python<'_>,
        read_snapshot: impl FnOnce(&Arc<SnapshotReader>) -> Result<T> + Send,
    ) -> PyResult<T> {
        let store = self.get_open_snapshot(py)?;
        Ok(py.detach(|| read_snapshot(&store))?)
    }

    /// Creates a task that calls `work` with the open snapshot.
    fn create_task_for_open_snapshot<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Arc<SnapshotReader>, &dyn Progress) -> Result<T> + Send + 'static,
        result_to_python: impl for<'py> FnOnce(Python<'py>, T) -> PyResult<Bound<'py, PyAny>> + Send + 'static,
    ) -> PyResult<PyStartableTask> {
        let store = self.get_open_snapshot(py)?;
        Ok(PyStartableTask::from_blocking_function(move |reporter| work(&store, reporter), result_to_python))
    }
}

#[pyfunction]
#[pyo3(signature = (path, *, at_unix_seconds, revision, identity))]
pub(super) fn open_snapshot(
    path: PathBuf,
    at_unix_seconds: Option<u64>,
    revision: Option<i64>,
    identity: Option<PathBuf>,
) -> Result<PyStartableTask> {
    let mut snapshot = LazySnapshotReader::Path { path, at: at_unix_seconds, identities: read_identities(identity)? };
    let work = move |reporter: &TaskReporter| snapshot.get_or_open_snapshot(revision, reporter);
    Ok(PyStartableTask::from_blocking_function(work, |py, OpenSnapshotAtRevision { reader, revision, .. }| {
        let path = reader.path().to_owned();
        let reader = PySnapshotReader { path, chosen_revision: revision, store: Mutex::new(Some(reader)) };
        Ok(Bound::new(py, reader)?.into_any())
    }))
}

#[pymethods]
impl PySnapshotReader {
    fn close(&self) {
        drop(self.store.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    #[getter]
    fn is_closed(&self) -> bool {
        self.store.lock().unwrap_or_else(PoisonError::into_inner).is_none()
    }

    fn snapshot_properties<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let store = self.get_open_snapshot(py)?;
        let about = PyDict::new(py);
        about.set_item("kind", store.format().extension_without_dot())?;
        about.set_item("warnings", store.warnings())?;
        about.set_item("revision", self.chosen_revision.unwrap_or_else(|| store.current_revision()))?;
        about.set_item("chosen_revision", self.chosen_revision)?;
        about.set_item("compact_revision", store.compact_revision().unwrap_or_default())?;
        about.set_item("size", store.database_size())?;
        about.set_item("storage_version", store.meta().storage_version.as_deref())?;
        Ok(about)
    }

    /// Returns the members, alarms, users, roles and versions in the snapshot. The list of leases is empty, see
    /// `read_leases`.
    fn cluster_metadata_without_leases(&self, py: Python<'_>) -> PyResult<ClusterMetadataDict> {
        self.read_without_gil(py, |store| ClusterMetadataDict::from_snapshot_without_leases(store))
    }

    fn compute_size_in_use(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        let work = |store: &Arc<SnapshotReader>, progress: &dyn Progress| store.compute_size_in_use(progress);
        self.create_task_for_open_snapshot(py, work, |py, size| Ok(size.into_pyobject(py)?.into_any()))
    }

    fn read_leases(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        let work = |store: &Arc<SnapshotReader>, progress: &dyn Progress| store.leases(progress);
        self.create_task_for_open_snapshot(py, work, |py, leases| {
            leases.into_iter().map(LeaseDict::from).collect::<Vec<_>>().into_pyobject(py)
        })
    }

    /// Raises an exception if the revision was compacted, does not exist yet or is not positive.
    fn check_revision_is_readable(&self, py: Python<'_>, revision: i64) -> PyResult<()> {
        self.get_open_snapshot(py)?.resolve_revision(Some(revision))?;
        Ok(())
    }

    /// Returns whether the key index was already built.
    fn is_key_index_built(&self, py: Python<'_>) -> PyResult<bool> {
        Ok(self.get_open_snapshot(py)?.get_index_if_complete().is_some())
    }

    /// Creates a task that builds the key index. The index exists only in this reader, and is not written to a file.
    fn build_index_in_memory(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        let work = |store: &Arc<SnapshotReader>, progress: &dyn Progress| store.get_or_build_index(progress).map(drop);
        self.create_task_for_open_snapshot(py, work, |py, ()| Ok(py.None().into_bound(py)))
    }

    #[pyo3(signature = (key_range, *, revision))]
    fn count_live_keys(&self, py: Python<'_>, key_range: KeyRangeFromPython, revision: Option<i64>) -> PyResult<u64> {
        self.read_without_gil(py, |store| store.count_live_keys(&key_range.into_key_range()?, revision, &NoProgress))
    }

    fn contains_key(&self, py: Python<'_>, key: &[u8], revision: Option<i64>) -> PyResult<bool> {
        self.read_without_gil(py, |store| store.contains_key(key, revision, &NoProgress))
    }

    fn get_key<'py>(
        &self,
        py: Python<'py>,
        key: &[u8],
        revision: Option<i64>,
    ) -> PyResult<Option<Bound<'py, PyTuple>>> {
        let row = self.read_without_gil(py, |store| store.get_key(key, revision, &NoProgress))?;
        row.map(|row| key_version_to_tuple(py, &row)).transpose()
    }

    /// Creates a task that returns the same as `get_key`. The task builds the index if it needs it.
    fn get_key_in_task(&self, py: Python<'_>, key: Vec<u8>, revision: Option<i64>) -> PyResult<PyStartableTask> {
        let work = move |store: &Arc<SnapshotReader>, progress: &dyn Progress| store.get_key(&key, revision, progress);
        self.create_task_for_open_snapshot(py, work, |py, row| match row {
            Some(row) => Ok(key_version_to_tuple(py, &row)?.into_any()),
            None => Ok(py.None().into_bound(py)),
        })
    }

    fn read_key_history(&self, py: Python<'_>, key: Vec<u8>) -> PyResult<PyStartableTask> {
        let work = move |store: &Arc<SnapshotReader>, progress: &dyn Progress| store.read_key_history(&key, progress);
        self.create_task_for_open_snapshot(py, work, |py, rows| Ok(key_versions_to_list(py, rows.iter())?.into_any()))
    }

    #[pyo3(signature = (key_range, *, revision, limit, keys_only))]
    fn open_key_cursor(
        &self,
        py: Python<'_>,
        key_range: KeyRangeFromPython,
        revision: Option<i64>,
        limit: Option<u64>,
        keys_only: bool,
    ) -> PyResult<PyKeyCursor> {
        let cursor = self.read_without_gil(py, |store| {
            let range = key_range.into_key_range()?;
            KeyCursor::new(Arc::clone(store), &range, revision, limit, keys_only, &NoProgress)
        })?;
        Ok(PyKeyCursor(cursor))
    }

    #[pyo3(signature = (*, revision, etcd_version))]
    fn compute_hash_kv(
        &self,
        py: Python<'_>,
        revision: Option<i64>,
        etcd_version: Option<String>,
    ) -> PyResult<PyStartableTask> {
        let parse_version = |text: &str| {
            let unknown = || Error::invalid_argument(format!("etcd_version: {text:?} is not a version such as 3.5.30"));
            EtcdVersion::parse_version(text).map(HashKvVariant::select_hash_kv_variant).ok_or_else(unknown)
        };
        let work = move |store: &Arc<SnapshotReader>, progress: &dyn Progress| {
            let variant = etcd_version.as_deref().map(parse_version).transpose()?.unwrap_or_default();
            store.compute_hash_kv(revision, variant, progress)
        };
        self.create_task_for_open_snapshot(py, work, |py, hash| report_to_dict(py, &hash))
    }

    #[pyo3(signature = (key_range, *, revision, prefix_depth, top_count, max_revision_spans))]
    fn compute_key_and_version_stats(
        &self,
        py: Python<'_>,
        key_range: KeyRangeFromPython,
        revision: Option<i64>,
        prefix_depth: usize,
        top_count: usize,
        max_revision_spans: usize,
    ) -> PyResult<PyStartableTask> {
        let range = key_range.into_key_range()?;
        let work = move |store: &Arc<SnapshotReader>, progress: &dyn Progress| {
            store.compute_key_and_version_stats(&range, revision, prefix_depth, top_count, max_revision_spans, progress)
        };
        self.create_task_for_open_snapshot(py, work, |py, stats| Ok(stats_to_dict(py, stats)?.into_any()))
    }

    #[pyo3(signature = (key_range, *, revision, history, keys_only))]
    fn to_arrow_table(
        &self,
        py: Python<'_>,
        key_range: KeyRangeFromPython,
        revision: Option<i64>,
        history: bool,
        keys_only: bool,
    ) -> PyResult<PySnapshotTable> {
        let store = self.get_open_snapshot(py)?;
        let (range, revision) = (key_range.into_key_range()?, store.resolve_revision(revision)?);
        Ok(PySnapshotTable { store, range, revision, all_revisions: history, keys_only })
    }
}

#[pymethods]
impl PyKeyCursor {
    /// Returns the next keys with their values and revisions. An empty list means that there are no more keys.
    fn next_entries<'py>(&mut self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let rows = py.detach(|| self.0.next_key_values(&NoProgress))?;
        key_versions_to_list(py, rows.iter())
    }

    /// Returns the next keys without their values. The keys come from the index, so no values are read. An empty list
    /// means that there are no more keys.
    fn next_keys<'py>(&mut self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let keys = py.detach(|| self.0.next_keys());
        PyList::new(py, keys.iter().map(|key| PyBytes::new(py, key)))
    }
}

/// Converts a key with its value to a Python tuple. The tuple has the fields of the Python class `Entry`.
fn key_version_to_tuple<'py>(py: Python<'py>, row: &KeyVersion) -> PyResult<Bound<'py, PyTuple>> {
    let (key, value) = (PyBytes::new(py, &row.key), PyBytes::new(py, &row.value));
    (key, value, row.create_revision, row.mod_revision, row.version, row.lease).into_pyobject(py)
}

fn key_versions_to_list<'py, 'a>(
    py: Python<'py>,
    key_versions: impl ExactSizeIterator<Item = &'a KeyVersion>,
) -> PyResult<Bound<'py, PyList>> {
    let list = PyList::empty(py);
    for key_version in key_versions {
        list.append(key_version_to_tuple(py, key_version)?)?;
    }
    Ok(list)
}

/// Converts statistics to a dictionary with the fields of the Python class `SnapshotStats`.
fn stats_to_dict(py: Python<'_>, stats: KeySpaceStats) -> PyResult<Bound<'_, PyDict>> {
    let KeySpaceStats { revision, total, groups, largest, most_rewritten, spans } = stats;
    let to_prefix_stats = |prefix: &[u8], stats: &KeyGroupStats| {
        let dict = report_to_dict(py, stats)?;
        dict.set_item("prefix", PyBytes::new(py, prefix))?;
        Ok(dict)
    };
    let to_rows = |top_keys: Vec<TopKey>| top_keys.into_iter().map(|top| (top.key, top.number)).collect::<Vec<_>>();
    let dict = PyDict::new(py);
    dict.set_item("revision", revision)?;
    dict.set_item("total", to_prefix_stats(b"", &total)?)?;
    let groups = groups.iter().map(|(prefix, group)| to_prefix_stats(prefix, group));
    dict.set_item("prefixes", groups.collect::<PyResult<Vec<_>>>()?)?;
    dict.set_item("largest", to_rows(largest))?;
    dict.set_item("most_rewritten", to_rows(most_rewritten))?;
    dict.set_item("spans", report_to_dict(py, &spans)?)?;
    Ok(dict)
}
