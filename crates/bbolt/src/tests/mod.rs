//! Tests of the whole bbolt module: databases are built, patched, read and checked.

pub(crate) mod builder;
mod bulk;
mod defects;
mod failed_reads;
mod hostile;
mod outline;
mod patching;
mod properties;
mod tree_shape;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use super::check::check_file_with_threads;
use super::layout::{PAGE_HEADER_SIZE, read_u64_at, write_field};
use super::{
    BatchRejectedError, BucketEntry, Database, DatabasePatch, DatabaseVisitor, EntryAccumulator, EntryMap, EntryRef,
    Meta, PageCounts, PagesToWrite,
};
use crate::{Defect, ReadAt, ReadError};

pub(super) type TestBuckets = BTreeMap<Vec<u8>, EntryMap>;

/// A file in memory that counts how much is read from it.
#[derive(Debug)]
pub(crate) struct CountingSource {
    bytes: Vec<u8>,
    read_calls: AtomicU64,
    read_bytes: AtomicU64,
}

impl CountingSource {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, read_calls: AtomicU64::default(), read_bytes: AtomicU64::default() }
    }

    pub(crate) fn read_calls(&self) -> u64 {
        self.read_calls.load(Ordering::Relaxed)
    }

    fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }
}

impl ReadAt for CountingSource {
    fn len(&self) -> u64 {
        ReadAt::len(&self.bytes)
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_calls.fetch_add(1, Ordering::Relaxed);
        self.read_bytes.fetch_add(buf.len() as u64, Ordering::Relaxed);
        self.bytes.read_exact_at(buf, offset)
    }
}

/// Collects everything that `check_file` passes to its visitor.
#[derive(Debug, Default)]
pub(super) struct CollectingVisitor {
    pub(super) buckets: BTreeMap<Vec<u8>, Vec<BucketEntry>>,
    pub(super) nested: Vec<Vec<u8>>,
    pub(super) defects: Vec<Defect>,
    /// The number of bytes of all keys and values that were received.
    pub(super) bytes: u64,
    /// The number of accumulators that were merged.
    pub(super) parts: u64,
    /// All bytes that were passed for hashing.
    hashed: Vec<u8>,
    name: Vec<u8>,
}

/// Collects entries and their bytes.
#[derive(Debug, Default)]
pub(super) struct CollectedEntries {
    entries: Vec<BucketEntry>,
    bytes: Vec<u8>,
}

impl EntryAccumulator for CollectedEntries {
    fn add_entry(&mut self, element: EntryRef<'_>) -> Result<(), BatchRejectedError> {
        self.entries.push((element.key.to_vec(), element.value.to_vec()));
        Ok(())
    }

    fn hash_entries(&mut self, keys_and_values: &[u8]) {
        self.bytes.extend_from_slice(keys_and_values);
    }
}

/// Applies `change` to both metas and updates their checksums.
fn edit_metas(mut bytes: Vec<u8>, change: impl Fn(&mut Meta)) -> Vec<u8> {
    for page in 0..2 {
        let size = Meta::decode(&bytes, 0).unwrap().page_size as usize;
        let mut meta = Meta::decode(&bytes[page * size..], page as u64).unwrap();
        change(&mut meta);
        write_field(&mut bytes, page * size, &meta.encode(page as u64)[..size]);
    }
    bytes
}

impl DatabaseVisitor for CollectingVisitor {
    type Accumulator = CollectedEntries;

    fn enter_bucket(&mut self, name: &[u8]) {
        self.name = name.to_vec();
        self.buckets.entry(name.to_vec()).or_default();
    }

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        self.bytes += (element.key.len() + element.value.len()) as u64;
        let entries = self.buckets.entry(self.name.clone()).or_default();
        entries.push((element.key.to_vec(), element.value.to_vec()));
    }

    fn hash_entries(&mut self, keys_and_values: &[u8]) {
        self.hashed.extend_from_slice(keys_and_values);
    }

    fn visit_nested(&mut self, element: EntryRef<'_>) {
        self.nested.push(element.key.to_vec());
    }

    fn visit_defect(&mut self, defect: Defect) {
        self.defects.push(defect);
    }

    fn accumulator(&self) -> Option<CollectedEntries> {
        Some(CollectedEntries::default())
    }

    fn merge(&mut self, part: CollectedEntries) -> Result<(), BatchRejectedError> {
        self.parts += 1;
        self.bytes += part.bytes.len() as u64;
        self.hashed.extend_from_slice(&part.bytes);
        assert_eq!(
            part.bytes,
            part.entries.iter().flat_map(|(key, value)| [key.as_slice(), value].concat()).collect::<Vec<_>>()
        );
        self.buckets.entry(self.name.clone()).or_default().extend(part.entries);
        Ok(())
    }
}

impl CollectingVisitor {
    pub(super) fn defect_codes(&self) -> Vec<&'static str> {
        self.defects.iter().map(|defect| defect.code).collect()
    }
}

/// Checks a database with and without threads, and asserts that the results are equal.
pub(super) fn check_with_and_without_threads(
    source: &impl ReadAt,
) -> Result<(CollectingVisitor, PageCounts), ReadError> {
    let db = Database::open(source)?;
    let mut seen = CollectingVisitor::default();
    let page_usage = check_file_with_threads(&db, &mut seen, &|_, _| true, 1).unwrap();
    assert_eq!(seen.parts, 0);
    let mut with_threads = CollectingVisitor::default();
    assert_eq!(check_file_with_threads(&db, &mut with_threads, &|_, _| true, 2).unwrap(), page_usage);
    assert_eq!(
        (&with_threads.buckets, &with_threads.nested, &with_threads.defects),
        (&seen.buckets, &seen.nested, &seen.defects)
    );
    assert_eq!((&with_threads.hashed, with_threads.hashed.len() as u64), (&seen.hashed, seen.bytes));
    seen.parts = with_threads.parts;
    Ok((seen, page_usage))
}

/// Checks a valid database and returns its buckets.
pub(super) fn check_valid_database(bytes: &Vec<u8>) -> BTreeMap<Vec<u8>, Vec<BucketEntry>> {
    let (seen, _) = check_with_and_without_threads(bytes).unwrap();
    outline::assert_same_result(bytes);
    assert_eq!(seen.defects, []);
    seen.buckets
}

/// Returns the codes of all defects.
pub(super) fn defect_codes(source: &impl ReadAt) -> Vec<&'static str> {
    outline::assert_same_result(source);
    match check_with_and_without_threads(source) {
        Ok((seen, _)) => seen.defect_codes(),
        Err(error) => error_codes(error),
    }
}

/// Returns the codes of the defects in an error. Panics for a failed read.
pub(super) fn error_codes(error: ReadError) -> Vec<&'static str> {
    error.into_defects().unwrap().iter().map(|defect| defect.code).collect()
}

pub(super) fn to_entry_lists(buckets: &TestBuckets) -> BTreeMap<Vec<u8>, Vec<BucketEntry>> {
    buckets.iter().map(|(name, entries)| (name.clone(), entries.clone().into_iter().collect())).collect()
}

/// Applies a patch to a database and returns the new file.
pub(super) fn apply_patch(bytes: &Vec<u8>, patch: &DatabasePatch) -> Vec<u8> {
    let db = Database::open(bytes).unwrap();
    let PagesToWrite { tail, metas, new_high_water_mark } = patch.to_pages(&db).unwrap();
    let mut patched = bytes[..usize::try_from(db.size()).unwrap()].to_vec();
    patched.extend_from_slice(&tail);
    assert_eq!(patched.len() as u64, new_high_water_mark * db.page_size());
    write_field(&mut patched, 0, &metas[0]);
    write_field(&mut patched, metas[0].len(), &metas[1]);
    check_valid_database(&patched);
    patched
}

/// Returns `count` entries with ascending keys and values of `size` bytes.
pub(super) fn numbered_entries(count: u32, size: usize) -> EntryMap {
    let value = |number: u32| number.to_be_bytes().into_iter().cycle().take(size).collect();
    (0..count).map(|number| (number.to_be_bytes().to_vec(), value(number))).collect()
}

/// Returns an inline bucket, an empty bucket, and a bucket that has three levels and overflow pages with a page size of
/// 512 bytes.
pub(super) fn sample_buckets() -> TestBuckets {
    let mut key = numbered_entries(400, 30);
    key.insert(100_u32.to_be_bytes().to_vec(), vec![7; 1500]);
    TestBuckets::from([
        (b"alarm".to_vec(), EntryMap::new()),
        (b"key".to_vec(), key),
        (b"meta".to_vec(), EntryMap::from([(b"consistent_index".to_vec(), vec![0; 8])])),
    ])
}

/// Returns the numbers of all pages with these flags, in ascending order. The values in the database must not look like
/// page headers, because overflow pages are searched too.
pub(super) fn find_pages_with_flags(bytes: &[u8], page_size: usize, flags: u16) -> Vec<usize> {
    let whole = |number: &usize| {
        let page = &bytes[number * page_size..];
        read_u64_at(page, 0) == Some(*number as u64) && page[8..10] == flags.to_le_bytes()
    };
    (0..bytes.len() / page_size).filter(whole).collect()
}

/// Returns the offset of element `index` in the page at offset `page`.
pub(super) fn element_offset(page: usize, index: usize) -> usize {
    page + PAGE_HEADER_SIZE + 16 * index
}
