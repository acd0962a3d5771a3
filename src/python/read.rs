//! The Python functions that open and create snapshot files, and the classes `SnapshotReader` and `KeyCursor`. A
//! reader is an open snapshot, and a cursor returns its keys in order.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;

use super::access::PyIdentities;
use super::arrow::PySnapshotTable;
use super::error::closed_error;
use super::location::{PySource, SalvageFromPython};
use super::results::dict;
use super::work::{PyStartableTask, PyValue};
use crate::base::error::{Error, Result};
use crate::base::problem::Problems;
use crate::base::progress::{NoProgress, Progress};
use crate::base::version::EtcdVersion;
use crate::client::ClusterMetadata;
use crate::commands::open::{Input, read_metadata};
use crate::commands::restore::{Holder, find_moved};
use crate::repository::{self, Earlier, Policy, Request, Selection};
use crate::snapshot::compose::KeyChange;
use crate::snapshot::read::{
    HashKvVariant, KeyCursor, KeyRange, RevisionScan, SnapshotReader, count_keys_at, count_written, find_last_written,
};
use crate::snapshot::schema::KeyVersion;

/// Creates a snapshot for tests from changes of keys, and returns the revision of the snapshot. Each change is a key
/// with its new value, or with `None` to delete the key.
#[pyfunction]
pub(super) fn make_snapshot(
    py: Python<'_>,
    path: PathBuf,
    changes: Vec<(PyBackedBytes, Option<PyBackedBytes>)>,
) -> PyResult<i64> {
    let changes: Vec<_> = changes
        .iter()
        .map(|(key, value)| KeyChange { key: key.to_vec(), value: value.as_ref().map(|value| value.to_vec()) })
        .collect();
    Ok(py.detach(|| crate::snapshot::compose::make_snapshot(&path, &changes))?)
}

/// A range of keys, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct PyKeyRange {
    prefix: Option<Vec<u8>>,
    start: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
}

impl PyKeyRange {
    fn into_range(self) -> Result<KeyRange> {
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
/// index, so `build_index` must run before them.
#[pyclass(name = "SnapshotReader", module = "dcos_etcd._core", frozen)]
pub(super) struct PySnapshotReader {
    path: PathBuf,
    /// Revision at which the keys are read. `None` for the newest one.
    chosen_revision: Option<i64>,
    /// True if the given path or URL has meant a repository.
    #[pyo3(get)]
    is_from_repository: bool,
    /// The name and the Unix time of the backup that was chosen there, and whether recorded changes were added to it.
    #[pyo3(get)]
    chosen_backup: Option<(String, u64, bool)>,
    store: Mutex<Option<Arc<SnapshotReader>>>,
}

/// The fields of the Python class `Entry`, with the size of the value in its place.
pub(super) type SizedEntry = (Vec<u8>, usize, i64, i64, i64, i64);

/// A Python object that returns the keys of a range in batches.
#[pyclass(name = "KeyCursor", module = "dcos_etcd._core")]
pub(super) struct PyKeyCursor(KeyCursor);

/// A snapshot argument from Python: either an open snapshot or a tuple `(path, at, identities)`. `path` names a file or
/// repository, and `at` is an optional Unix time in seconds.
#[derive(FromPyObject)]
pub(super) enum PySnapshotInput<'py> {
    Reader(Bound<'py, PySnapshotReader>),
    Path(PySource, Option<u64>, PyIdentities),
}

/// A [`PySnapshotInput`] that a task can own.
pub(super) enum SnapshotArgument {
    Reader(Arc<SnapshotReader>),
    Path(PySource, Option<u64>, PyIdentities),
}

impl PySnapshotInput<'_> {
    pub(super) fn into_argument(self, py: Python<'_>) -> PyResult<SnapshotArgument> {
        match self {
            Self::Reader(reader) => reader.get().reader(py).map(SnapshotArgument::Reader),
            Self::Path(path, at, identities) => Ok(SnapshotArgument::Path(path, at, identities)),
        }
    }
}

impl SnapshotArgument {
    /// Parses the path. The task does this, because creating the client of a store would block an event loop.
    pub(super) fn parse(self, progress: &dyn Progress) -> Result<Input> {
        Ok(match self {
            Self::Reader(reader) => Input::Open(reader),
            Self::Path(path, at, PyIdentities(identities)) => Input::Stored {
                location: path.locate(at.is_some(), &identities, progress)?,
                at,
                keep_history: false,
                identities,
            },
        })
    }
}

impl PySnapshotReader {
    pub(super) fn new(reader: Arc<SnapshotReader>, chosen_revision: Option<i64>) -> Self {
        Self {
            path: reader.path().to_owned(),
            chosen_revision,
            is_from_repository: false,
            chosen_backup: None,
            store: Mutex::new(Some(reader)),
        }
    }

    pub(super) fn reader(&self, py: Python<'_>) -> PyResult<Arc<SnapshotReader>> {
        let held = self.store.lock().unwrap_or_else(PoisonError::into_inner).clone();
        held.map_or_else(|| Err(closed_error(py, &self.path)), Ok)
    }

    /// Calls `read_snapshot` with the open snapshot, without the GIL. `read_snapshot` must be fast, because it can't be
    /// cancelled.
    fn read_detached<T: Send>(
        &self,
        py: Python<'_>,
        read_snapshot: impl FnOnce(&Arc<SnapshotReader>) -> Result<T> + Send,
    ) -> PyResult<T> {
        let store = self.reader(py)?;
        Ok(py.detach(|| read_snapshot(&store))?)
    }

    /// Creates a task that calls `work` with the open snapshot.
    fn create_task<T: PyValue>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&SnapshotReader, &dyn Progress) -> Result<T> + Send + 'static,
    ) -> PyResult<PyStartableTask> {
        let store = self.reader(py)?;
        Ok(PyStartableTask::blocking(move |reporter| work(&store, reporter)))
    }
}

#[pyfunction]
#[pyo3(signature = (path, *, at_unix_seconds, revision, keep_history, salvage, identities))]
pub(super) fn open_snapshot(
    path: PySource,
    at_unix_seconds: Option<u64>,
    revision: Option<i64>,
    keep_history: bool,
    salvage: SalvageFromPython,
    identities: PyIdentities,
) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        let (identities, salvage) = (&identities.0, salvage.into_options()?);
        let location = &path.locate(at_unix_seconds.is_some(), identities, reporter)?;
        let selection = Selection { at: at_unix_seconds, revision, ..Selection::default() };
        let request = Request { location, selection, identities, policy: Policy::Read, salvage: salvage.as_ref() };
        let data = repository::read(request, keep_history, reporter)?;
        let chosen_backup = data.backup.map(|backup| (backup.name, backup.created_at, data.has_changes));
        let is_from_repository = repository::Repository::detect(location).is_some();
        Ok(PySnapshotReader {
            is_from_repository,
            chosen_backup,
            ..PySnapshotReader::new(Arc::new(data.reader), data.revision)
        })
    })
}

/// Creates a task that opens the data before `snapshot` in the repository `path`. Its result has the reader and its last
/// revision, a time, and errors, as in [`Earlier`].
#[pyfunction]
#[pyo3(signature = (snapshot, *, path, at, identities))]
pub(super) fn open_earlier(
    py: Python<'_>,
    snapshot: &PySnapshotReader,
    path: PathBuf,
    at: Option<u64>,
    identities: PyIdentities,
) -> PyResult<PyStartableTask> {
    let newer = snapshot.reader(py)?;
    Ok(PyStartableTask::blocking(move |reporter| {
        let Earlier { found, time, errors } =
            repository::open_earlier(&super::repository::open(&path)?, &newer, at, &identities.0, reporter)?;
        let found = found.map(|(reader, last)| (PySnapshotReader::new(Arc::new(reader), None), last));
        Ok((found, time, errors.iter().map(Error::to_string).collect::<Vec<_>>()))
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

    fn properties<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let store = self.reader(py)?;
        Ok(dict!(
            py,
            kind: &store.origin().kind,
            entry: store.origin().entry.as_deref(),
            problems: store.warnings().clone().and(store.find_corrupt_member()),
            salvage: pythonize::pythonize(py, &store.origin().salvage)?,
            origin_problems: Problems::from_iter(store.origin().wal_warning.clone()).and(store.origin().file_warnings()),
            revision: self.chosen_revision.unwrap_or_else(|| store.current_revision()),
            chosen_revision: self.chosen_revision,
            compact_revision: store.compact_revision().unwrap_or_default(),
            size: store.database_size(),
            storage_version: store.meta().storage_version.as_deref(),
        ))
    }

    /// Returns the members, alarms, users, roles and versions in the snapshot. The list of leases is empty, see
    /// `read_leases`.
    fn metadata(&self, py: Python<'_>) -> PyResult<ClusterMetadata> {
        self.read_detached(py, |store| read_metadata(store))
    }

    fn size_in_use(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        self.create_task(py, SnapshotReader::size_in_use)
    }

    fn read_leases(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        self.create_task(py, SnapshotReader::leases)
    }

    /// Raises an exception if the revision was compacted, does not exist yet or is not positive.
    fn check_revision(&self, py: Python<'_>, revision: i64) -> PyResult<()> {
        self.reader(py)?.resolve_revision(Some(revision))?;
        Ok(())
    }

    /// Returns whether the key index was already built.
    fn has_index(&self, py: Python<'_>) -> PyResult<bool> {
        Ok(self.reader(py)?.built_index().is_some())
    }

    /// Creates a task that builds the key index. The index exists only in this reader, and is not written to a file.
    fn build_index(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        self.create_task(py, |store, progress| store.ensure_index(progress).map(|_| None::<()>))
    }

    /// Creates a task that prepares for reading `count` keys in many small ranges.
    fn expect_reads(&self, py: Python<'_>, count: u64) -> PyResult<PyStartableTask> {
        self.create_task(py, move |store, progress| store.expect_reads(count, progress).map(|()| None::<()>))
    }

    #[pyo3(signature = (key_range, *, revision))]
    fn count_keys(&self, py: Python<'_>, key_range: PyKeyRange, revision: Option<i64>) -> PyResult<u64> {
        self.read_detached(py, |store| store.count_keys(&key_range.into_range()?, revision, &NoProgress))
    }

    fn contains_key(&self, py: Python<'_>, key: &[u8], revision: Option<i64>) -> PyResult<bool> {
        self.read_detached(py, |store| store.contains_key(key, revision, &NoProgress))
    }

    fn get_key(&self, py: Python<'_>, key: &[u8], revision: Option<i64>) -> PyResult<Option<KeyVersion>> {
        self.read_detached(py, |store| store.get_key(key, revision, &NoProgress))
    }

    /// Creates a task that returns the same as `get_key`. The task builds the index if it needs it.
    fn get_key_task(&self, py: Python<'_>, key: Vec<u8>, revision: Option<i64>) -> PyResult<PyStartableTask> {
        self.create_task(py, move |store, progress| store.get_key(&key, revision, progress))
    }

    fn history(&self, py: Python<'_>, key: Vec<u8>) -> PyResult<PyStartableTask> {
        self.create_task(py, move |store, progress| store.history(&key, progress))
    }

    /// Creates a task that returns all versions and deletions in a range up to `revision`, oldest first.
    #[pyo3(signature = (key_range, *, revision))]
    fn versions(&self, py: Python<'_>, key_range: PyKeyRange, revision: i64) -> PyResult<PyStartableTask> {
        let mut scan = RevisionScan::all(self.reader(py)?, key_range.into_range()?).ending_at(revision);
        Ok(PyStartableTask::blocking(move |reporter| {
            let mut versions = Vec::new();
            scan.visit(reporter, &mut |stored| {
                versions.push(KeyVersion::from(&stored));
                ControlFlow::Continue(())
            })?;
            Ok(versions)
        }))
    }

    /// Creates a task for [`count_written`].
    fn count_written(&self, py: Python<'_>, after: Option<i64>) -> PyResult<PyStartableTask> {
        let reader = self.reader(py)?;
        Ok(PyStartableTask::blocking(move |reporter| count_written(reader, after, reporter)))
    }

    /// Creates a task for [`find_moved`]. Each holder is a key, a lease and a CRC.
    fn find_moved(&self, py: Python<'_>, holders: Vec<(String, i64, u32)>) -> PyResult<PyStartableTask> {
        let holders: Vec<_> =
            holders.into_iter().map(|(key, lease, value_crc)| Holder { key, lease, value_crc }).collect();
        let reader = self.reader(py)?;
        Ok(PyStartableTask::blocking(move |reporter| find_moved(reader, &holders, 0, reporter)))
    }

    /// Creates a task that returns the newest versions and deletions without their values, oldest first.
    fn last_versions(&self, py: Python<'_>, count: usize) -> PyResult<PyStartableTask> {
        let mut scan = RevisionScan::all(self.reader(py)?, KeyRange::with_prefix(b""));
        Ok(PyStartableTask::blocking(move |reporter| {
            let mut versions = VecDeque::new();
            scan.visit(reporter, &mut |stored| {
                versions.push_back(KeyVersion { value: Vec::new(), ..KeyVersion::from(&stored) });
                versions.drain(..versions.len().saturating_sub(count));
                ControlFlow::Continue(())
            })?;
            Ok(Vec::from(versions))
        }))
    }

    /// Creates a task for [`find_last_written`].
    #[pyo3(signature = (count, *, up_to))]
    fn last_written(&self, py: Python<'_>, count: usize, up_to: i64) -> PyResult<PyStartableTask> {
        let reader = self.reader(py)?;
        Ok(PyStartableTask::blocking(move |progress| find_last_written(&reader, up_to, count, progress)))
    }

    /// Creates a task for [`count_keys_at`].
    fn count_keys_at(&self, py: Python<'_>, revision: i64) -> PyResult<PyStartableTask> {
        let reader = self.reader(py)?;
        Ok(PyStartableTask::blocking(move |progress| count_keys_at(&reader, revision, progress)))
    }

    /// Creates a task that returns the hash and the number of the [stored keys](SnapshotReader::stored_keys).
    fn stored_keys(&self, py: Python<'_>) -> PyResult<PyStartableTask> {
        self.create_task(py, move |store, progress| store.stored_keys(progress).map(|keys| (keys.hash, keys.count)))
    }

    #[pyo3(signature = (key_range, *, revision, limit, keys_only))]
    fn cursor(
        &self,
        py: Python<'_>,
        key_range: PyKeyRange,
        revision: Option<i64>,
        limit: Option<u64>,
        keys_only: bool,
    ) -> PyResult<PyKeyCursor> {
        let cursor = self.read_detached(py, |store| {
            let range = key_range.into_range()?;
            KeyCursor::new(Arc::clone(store), &range, revision, limit, keys_only, &NoProgress)
        })?;
        Ok(PyKeyCursor(cursor))
    }

    #[pyo3(signature = (*, revision, etcd_version))]
    fn hash_kv(
        &self,
        py: Python<'_>,
        revision: Option<i64>,
        etcd_version: Option<String>,
    ) -> PyResult<PyStartableTask> {
        let parse = |text: &str| {
            let unknown = || Error::invalid_argument(format!("etcd_version: {text:?} is not a version such as 3.5.30"));
            EtcdVersion::parse(text).map(HashKvVariant::for_version).ok_or_else(unknown)
        };
        self.create_task(py, move |store, progress| {
            let variant = etcd_version.as_deref().map(parse).transpose()?.unwrap_or_default();
            store.hash_kv(revision, variant, progress)
        })
    }

    #[pyo3(signature = (key_ranges, *, revision, prefix_depth, top_count, max_revision_spans))]
    fn stats(
        &self,
        py: Python<'_>,
        key_ranges: Vec<PyKeyRange>,
        revision: Option<i64>,
        prefix_depth: usize,
        top_count: usize,
        max_revision_spans: usize,
    ) -> PyResult<PyStartableTask> {
        let ranges = key_ranges.into_iter().map(PyKeyRange::into_range).collect::<Result<Vec<_>>>()?;
        self.create_task(py, move |store, progress| {
            store.stats(&ranges, revision, prefix_depth, top_count, max_revision_spans, progress)
        })
    }

    #[pyo3(signature = (key_ranges, *, revision, history, keys_only))]
    fn to_arrow(
        &self,
        py: Python<'_>,
        key_ranges: Vec<PyKeyRange>,
        revision: Option<i64>,
        history: bool,
        keys_only: bool,
    ) -> PyResult<PySnapshotTable> {
        let store = self.reader(py)?;
        let ranges = key_ranges.into_iter().map(PyKeyRange::into_range).collect::<Result<Vec<_>>>()?;
        let revision = store.resolve_revision(revision)?;
        Ok(PySnapshotTable { store, ranges, revision, all_revisions: history, keys_only })
    }
}

#[pymethods]
impl PyKeyCursor {
    /// Returns the next keys with their values and revisions. An empty list means that there are no more keys.
    fn next_entries(&mut self, py: Python<'_>) -> Result<Vec<KeyVersion>> {
        py.detach(|| self.0.next_versions(&NoProgress))
    }

    /// Does the same as `next_entries`, but each entry has the size of its value in place of the value.
    fn next_sizes(&mut self, py: Python<'_>) -> Result<Vec<SizedEntry>> {
        let convert = |(entry, size): (KeyVersion, usize)| {
            (entry.key, size, entry.create_revision, entry.mod_revision, entry.version, entry.lease)
        };
        Ok(py.detach(|| self.0.next_sizes(&NoProgress))?.into_iter().map(convert).collect())
    }

    /// Returns the next keys without their values. The keys come from the index, so no values are read. An empty list
    /// means that there are no more keys.
    fn next_keys(&mut self, py: Python<'_>) -> Vec<Vec<u8>> {
        py.detach(|| self.0.next_keys())
    }
}
