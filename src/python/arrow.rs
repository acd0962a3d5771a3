//! The Python class `SnapshotTable`. It reads the keys of a snapshot as a stream of Arrow record batches.
//!
//! pyarrow, pandas, polars and DuckDB can read this stream through the Arrow PyCapsule interface. These libraries read
//! the stream without the GIL, so the stream must never use Python. Ctrl-C takes effect after the library has read the
//! whole stream.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};

use arrow_array::builder::{BinaryBuilder, BooleanBuilder, Int64Builder};
use arrow_array::ffi_stream::FFI_ArrowArrayStream;
use arrow_array::{ArrayRef, RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef};
use pyo3::prelude::*;
use pyo3::types::PyCapsule;

use super::error::thread_error;
use crate::base::error::Result;
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::base::threads::spawn_named;
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::KeyBucketEntry;

/// Maximum number of rows in a record batch.
const MAX_BATCH_ROWS: usize = 1 << 16;
/// Maximum size of a record batch in bytes. The size includes keys and values. A batch always has at least one row. The
/// limit is far below the maximum of Arrow's 32-bit offsets.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// Number of record batches that are read in advance, before the consumer of the stream requests them.
const PREFETCHED_BATCHES: usize = 2;

/// A Python object that provides the keys of a snapshot as an Arrow table. Each call of `__arrow_c_stream__` starts a
/// new stream.
#[pyclass(name = "SnapshotTable", module = "dcos_etcd._core", frozen)]
pub(super) struct PySnapshotTable {
    pub(super) store: Arc<SnapshotReader>,
    pub(super) ranges: Vec<KeyRange>,
    pub(super) revision: i64,
    pub(super) all_revisions: bool,
    pub(super) keys_only: bool,
}

impl PySnapshotTable {
    fn schema(&self) -> Schema {
        let number = |name: &str| Field::new(name, DataType::Int64, false);
        let mut fields = vec![Field::new("key", DataType::Binary, false)];
        if !self.keys_only {
            fields.push(Field::new("value", DataType::Binary, false));
        }
        fields.extend(["create_revision", "mod_revision", "version", "lease"].map(number));
        if self.all_revisions {
            fields.push(Field::new("deleted", DataType::Boolean, false));
        }
        Schema::new(fields)
    }
}

#[pymethods]
impl PySnapshotTable {
    /// Returns a new stream of record batches. `requested_schema` is ignored, which the Arrow PyCapsule interface
    /// permits.
    #[pyo3(signature = (requested_schema = None))]
    fn __arrow_c_stream__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyCapsule>> {
        drop(requested_schema);
        let store = Arc::clone(&self.store);
        // One scan keeps the rows of several ranges in the order of their revisions.
        let range = match self.ranges.as_slice() {
            [only] => only.clone(),
            _ => KeyRange::with_prefix(b""),
        };
        let scan = if self.all_revisions {
            RevisionScan::all(store, range).ending_at(self.revision)
        } else {
            py.detach(|| RevisionScan::live(store, range, Some(self.revision), &NoProgress))?
        };
        let batches = ArrowBatchReader::start(scan, self.ranges.clone(), Arc::new(self.schema()), self.keys_only)
            .map_err(|error| thread_error(py, &error))?;
        PyCapsule::new_with_value(py, FFI_ArrowArrayStream::new(Box::new(batches)), c"arrow_array_stream")
    }
}

/// Progress callback of the reading thread. It reports nothing, and cancels the thread after the stream was closed.
#[derive(Default)]
struct ReadCancelFlag(AtomicBool);

impl Progress for ReadCancelFlag {
    fn proceed(&self, _stage: ProgressStage, _done_bytes: u64, _total_bytes: Option<u64>) -> bool {
        !self.0.load(Ordering::Relaxed)
    }
}

/// Iterator over the record batches of a stream. A separate thread reads the batches from the snapshot.
struct ArrowBatchReader {
    schema: SchemaRef,
    stop: Arc<ReadCancelFlag>,
    ready: Receiver<Result<ArrowBatchBuilder>>,
}

impl ArrowBatchReader {
    fn start(mut scan: RevisionScan, ranges: Vec<KeyRange>, schema: SchemaRef, keys_only: bool) -> io::Result<Self> {
        let (sender, ready) = sync_channel(PREFETCHED_BATCHES);
        let stop = Arc::new(ReadCancelFlag::default());
        let thread_stop = Arc::clone(&stop);
        let work = move || {
            while !scan.is_finished() {
                let mut columns = ArrowBatchBuilder::default();
                let read = scan.visit(&*thread_stop, &mut |stored| {
                    if ranges.iter().any(|range| range.contains(stored.kv.key)) {
                        columns.push_row(&stored, keys_only)
                    } else {
                        ControlFlow::Continue(())
                    }
                });
                let failed = read.is_err();
                // Sending a batch fails if the consumer has closed the stream.
                if sender.send(read.map(|()| columns)).is_err() || failed {
                    return;
                }
            }
        };
        spawn_named("dcos-etcd-arrow", work)?;
        Ok(Self { schema, stop, ready })
    }
}

impl Iterator for ArrowBatchReader {
    type Item = std::result::Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        let columns = match self.ready.recv().ok()? {
            Ok(columns) => columns.finish(&self.schema),
            Err(error) => return Some(Err(ArrowError::ExternalError(Box::new(error)))),
        };
        Some(RecordBatch::try_new(Arc::clone(&self.schema), columns))
    }
}

impl Drop for ArrowBatchReader {
    fn drop(&mut self) {
        self.stop.0.store(true, Ordering::Relaxed);
    }
}

impl RecordBatchReader for ArrowBatchReader {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
}

/// Arrow builders for the columns of one record batch.
#[derive(Default)]
struct ArrowBatchBuilder {
    key: BinaryBuilder,
    value: BinaryBuilder,
    create_revision: Int64Builder,
    mod_revision: Int64Builder,
    version: Int64Builder,
    lease: Int64Builder,
    deleted: BooleanBuilder,
    rows: usize,
    bytes: usize,
}

impl ArrowBatchBuilder {
    fn push_row(&mut self, stored: &KeyBucketEntry<'_>, keys_only: bool) -> ControlFlow<()> {
        let kv = &stored.kv;
        let value = if keys_only { b"" } else { kv.value };
        self.key.append_value(kv.key);
        self.value.append_value(value);
        self.create_revision.append_value(kv.create_revision);
        self.mod_revision.append_value(stored.mod_revision());
        self.version.append_value(kv.version);
        self.lease.append_value(kv.lease);
        self.deleted.append_value(stored.at.tombstone);
        self.rows += 1;
        self.bytes += kv.key.len() + value.len();
        if self.rows < MAX_BATCH_ROWS && self.bytes < MAX_BATCH_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    /// Returns the columns that are in `schema`.
    fn finish(mut self, schema: &Schema) -> Vec<ArrayRef> {
        let columns: [(&str, ArrayRef); 7] = [
            ("key", Arc::new(self.key.finish())),
            ("value", Arc::new(self.value.finish())),
            ("create_revision", Arc::new(self.create_revision.finish())),
            ("mod_revision", Arc::new(self.mod_revision.finish())),
            ("version", Arc::new(self.version.finish())),
            ("lease", Arc::new(self.lease.finish())),
            ("deleted", Arc::new(self.deleted.finish())),
        ];
        let wanted = columns.into_iter().filter(|(name, _)| schema.field_with_name(name).is_ok());
        wanted.map(|(_, column)| column).collect()
    }
}
