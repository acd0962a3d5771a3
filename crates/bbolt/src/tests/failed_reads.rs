//! Tests that a failed read of a valid database is never reported as a defect.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{AppendedEntry, Database, DatabasePatch, EntryMap, ReadAt, ReadError, build_database};

/// A source on which one read fails.
struct FailingSource<'a> {
    bytes: &'a Vec<u8>,
    reads: AtomicUsize,
    failing_read: usize,
}

impl ReadAt for FailingSource<'_> {
    fn len(&self) -> u64 {
        ReadAt::len(self.bytes)
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if self.reads.fetch_add(1, Ordering::Relaxed) == self.failing_read {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.bytes.read_exact_at(buf, offset)
    }
}

fn call_all_readers(source: &FailingSource<'_>) -> Result<(), ReadError> {
    let db = Database::open(source)?;
    db.read_txid()?;
    db.buckets()?;
    let bucket = db.bucket(b"key")?.unwrap();
    assert_eq!(db.entries(&bucket)?.len(), 200);
    assert_eq!(db.get(&bucket, &[7])?, Some(vec![7; 100]));
    db.last_entry(&bucket)?;
    let append = Some(AppendedEntry { bucket: b"key".to_vec(), key: vec![255], value: Vec::new() });
    DatabasePatch { append, ..DatabasePatch::default() }.to_pages(&db).map(drop)
}

#[test]
fn each_failed_read_is_an_io_error() {
    let entries: EntryMap = (0..200).map(|key| (vec![key], vec![key; 100])).collect();
    let bytes = &build_database(4096, &BTreeMap::from([(b"key".to_vec(), entries)])).unwrap();
    let failing_at = |failing_read| FailingSource { bytes, reads: 0.into(), failing_read };
    let working = failing_at(usize::MAX);
    call_all_readers(&working).unwrap();

    for failing_read in 0..working.reads.into_inner() {
        let error = call_all_readers(&failing_at(failing_read)).unwrap_err();
        assert!(matches!(&error, ReadError::Io(error) if error.kind() == io::ErrorKind::TimedOut), "{error}");
    }
}
