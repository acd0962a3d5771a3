//! Reads the keys of a snapshot at one revision, in batches or one by one, and all stored versions of one key.
//!
//! # Single keys in archives
//!
//! An archive has a table with candidates for the newest revision of each key. The highest candidate that is in the
//! snapshot is the newest entry of the key. A key without candidates does not exist. All other searches, for example
//! for an older entry, need the index of all keys.
//!
//! The table can't cause a wrong answer. If the snapshot has no entry of the key at any of its revisions, the reader
//! ignores the table and builds the index. A backup contains the table only if every page of the bucket `key` was
//! received without damage.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aws_lc_rs::digest::{SHA256, digest};
use bbolt::Defect;

use super::index::{EntryNumber, KeyId, KeyIndex, KeyRange};
use super::store::{EntryReadProgress, SnapshotReader};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::schema::{KeyBucketEntry, KeyVersion, Revision};

/// Number of keys in the first batch. The number is small, so that the first key is returned quickly.
const FIRST_BATCH_KEYS: usize = 16;
/// Factor by which the number of keys grows from batch to batch.
const BATCH_GROWTH: usize = 16;
/// Limits for a batch of keys from an uncompressed file.
const BATCH_LIMITS: BatchLimits = BatchLimits { max_keys: 1 << 16, max_bytes: 16 << 20 };
/// Limits for a batch of keys from a compressed file. They are larger than [`BATCH_LIMITS`], because neighboring keys
/// are stored at random places of the file, so that each batch may have to decompress all blocks.
const COMPRESSED_BATCH_LIMITS: BatchLimits = BatchLimits { max_keys: 1 << 18, max_bytes: 64 << 20 };
/// Limits for a batch of key digests. Digests contain no values, so their size is not limited.
const DIGEST_BATCH_LIMITS: BatchLimits = BatchLimits { max_keys: 1 << 19, max_bytes: u64::MAX };
/// Maximum gap between two requested entries, in bytes and in entries, that is crossed by reading the entries in
/// between. After a larger gap, the next requested entry is searched in the B+tree.
const MAX_GAP_BYTES: u64 = 16 << 10;
const MAX_GAP_ENTRIES: u64 = 256;
/// Maximum number of keys that are searched in an archive before the index of all keys is built. The number is limited,
/// because each search without the index decompresses several blocks.
const MAX_LOOKUPS: u32 = 100;
/// Maximum number of entries of one revision that are searched for a key without the index. The deletion of a prefix
/// can write many more, and reading them would decompress many blocks.
const MAX_SEARCHED_ENTRIES: u32 = 2000;

/// Maximum size of a batch of keys. A batch with a single key can be larger.
#[derive(Clone, Copy)]
struct BatchLimits {
    max_keys: usize,
    /// Maximum size of the keys and their values in bytes.
    max_bytes: u64,
}

impl From<&KeyBucketEntry<'_>> for KeyVersion {
    fn from(stored: &KeyBucketEntry<'_>) -> Self {
        Self { value: stored.kv.value.to_vec(), ..without_value(stored) }
    }
}

fn without_value(stored: &KeyBucketEntry<'_>) -> KeyVersion {
    let kv = &stored.kv;
    KeyVersion {
        key: kv.key.to_vec(),
        value: Vec::new(),
        create_revision: kv.create_revision,
        mod_revision: stored.mod_revision(),
        version: kv.version,
        lease: kv.lease,
    }
}

fn with_value(stored: &KeyBucketEntry<'_>) -> KeyVersion {
    stored.into()
}

/// Metadata of a key version, and the hash of its value. With digests, two key spaces can be compared without keeping
/// their values in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VersionDigest {
    /// Size of the value in bytes.
    pub size: u64,
    /// Main revision of the put that created the key.
    pub create_revision: i64,
    /// Main revision of the last change of the key.
    pub mod_revision: i64,
    /// Number of puts since the key was created, starting with 1.
    pub version: i64,
    /// Id of the lease of the key, 0 for no lease.
    pub lease: i64,
    /// First 16 bytes of the SHA-256 of the value. They are enough to distinguish all values in practice.
    pub hash: [u8; 16],
}

impl From<&KeyVersion> for VersionDigest {
    fn from(entry: &KeyVersion) -> Self {
        Self::new(entry, &entry.value)
    }
}

impl VersionDigest {
    fn new(entry: &KeyVersion, value: &[u8]) -> Self {
        let sha256 = digest(&SHA256, value);
        Self {
            size: value.len() as u64,
            create_revision: entry.create_revision,
            mod_revision: entry.mod_revision,
            version: entry.version,
            lease: entry.lease,
            hash: *sha256.as_ref().first_chunk().unwrap_or(&[0; 16]),
        }
    }
}

/// Cursor over the keys of a range at one revision, in key order.
#[derive(Debug)]
pub struct KeyCursor {
    store: Arc<SnapshotReader>,
    index: Arc<KeyIndex>,
    revision: i64,
    /// Positions of the remaining keys in the sorted list of all keys.
    positions: Range<usize>,
    /// Maximum number of keys that the cursor still returns.
    remaining_keys: u64,
    keys_only: bool,
    next_batch_keys: usize,
}

impl KeyCursor {
    /// Creates a cursor for the keys of `range` at `revision`, like etcd's `Range` request. The cursor returns at most
    /// `max_keys` keys; `None` means no limit. With `keys_only`, the returned values are empty.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`] and [`SnapshotReader::ensure_index`].
    pub fn new(
        store: Arc<SnapshotReader>,
        range: &KeyRange,
        revision: Option<i64>,
        max_keys: Option<u64>,
        keys_only: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let revision = store.resolve_revision(revision)?;
        let index = store.ensure_index(progress)?;
        let (positions, remaining_keys) = (index.positions(range), max_keys.unwrap_or(u64::MAX));
        Ok(Self { store, index, revision, positions, remaining_keys, keys_only, next_batch_keys: FIRST_BATCH_KEYS })
    }

    /// Returns the next keys with their values and metadata. The batch is empty after the last key.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) with page and offset;
    /// [`Error::Interrupted`](crate::Error::Interrupted).
    pub fn next_versions(&mut self, progress: &dyn Progress) -> Result<Vec<KeyVersion>> {
        self.next_batch(progress, if self.keys_only { without_value } else { with_value })
    }

    /// Does the same as [`Self::next_versions`], but returns the size of each value in its place.
    pub fn next_sizes(&mut self, progress: &dyn Progress) -> Result<Vec<(KeyVersion, usize)>> {
        self.next_batch(progress, |stored| (without_value(stored), stored.kv.value.len()))
    }

    fn next_batch<T: Clone + Default>(
        &mut self,
        progress: &dyn Progress,
        convert: fn(&KeyBucketEntry<'_>) -> T,
    ) -> Result<Vec<T>> {
        // A small batch ends before its own first check, but many of them can be slow together.
        self.store.maybe_extract(progress)?;
        let (_, entries) = self.advance(self.batch_limits());
        read_entries(&self.store, &self.index, &entries, progress, convert)
    }

    /// Returns the next keys without their values. The keys come from the index, so the file is not read. The list is
    /// empty after the last key.
    pub fn next_keys(&mut self) -> Vec<Vec<u8>> {
        let (ids, _) = self.advance(self.batch_limits());
        ids.into_iter().map(|id| self.index.key_by_id(id).to_vec()).collect()
    }

    /// Returns the next keys with the digests of their values and metadata. The batch is empty after the last key.
    ///
    /// Each value is dropped after it was hashed. A batch has at most 524288 keys. For each key it needs the memory of
    /// the key and about 100 bytes.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) with page and offset;
    /// [`Error::Interrupted`](crate::Error::Interrupted).
    pub fn next_digests(&mut self, progress: &dyn Progress) -> Result<Vec<(Vec<u8>, VersionDigest)>> {
        let (_, entries) = self.advance(DIGEST_BATCH_LIMITS);
        read_entries(&self.store, &self.index, &entries, progress, |stored| {
            let row = without_value(stored);
            let digest = VersionDigest::new(&row, stored.kv.value);
            (row.key, digest)
        })
    }

    fn batch_limits(&self) -> BatchLimits {
        if self.store.reads_archive() { COMPRESSED_BATCH_LIMITS } else { BATCH_LIMITS }
    }

    /// Moves the cursor over the next live keys. Returns the keys, and the entries that contain their values at the
    /// revision of the cursor.
    fn advance(&mut self, limits: BatchLimits) -> (Vec<KeyId>, Vec<EntryNumber>) {
        let batch_keys = self.next_batch_keys.min(limits.max_keys);
        self.next_batch_keys = batch_keys * BATCH_GROWTH;
        let (mut ids, mut entries) = (Vec::new(), Vec::new());
        let mut bytes = 0_u64;
        while ids.len() < batch_keys && self.remaining_keys > 0 && bytes < limits.max_bytes {
            let Some(id) = self.positions.next().and_then(|position| self.index.key_id_at(position)) else { break };
            let Some(entry) = self.index.live_entry(id, self.revision) else { continue };
            ids.push(id);
            entries.push(entry);
            self.remaining_keys -= 1;
            bytes += u64::from(self.index.value_size(entry)) + self.index.key_by_id(id).len() as u64;
        }
        (ids, entries)
    }
}

/// Result of the search for a key in an archive.
enum Lookup {
    Found(KeyVersion),
    /// The key does not exist at the revision.
    Missing,
    /// The key can only be found with the index of all keys.
    NeedsIndex,
}

impl SnapshotReader {
    /// Returns `key` as it was at `revision`, or `None` if the key did not exist at that revision. For an archive, the
    /// first few calls can usually find the key without building the index of all keys.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`] and [`SnapshotReader::ensure_index`];
    /// [`Error::Corrupt`](crate::Error::Corrupt) with page and offset.
    pub fn get_key(&self, key: &[u8], revision: Option<i64>, progress: &dyn Progress) -> Result<Option<KeyVersion>> {
        let revision = self.resolve_revision(revision)?;
        if self.built_index().is_none() {
            match self.look_up(key, revision)? {
                Lookup::Found(entry) => return Ok(Some(entry)),
                Lookup::Missing => return Ok(None),
                Lookup::NeedsIndex => {}
            }
        }
        Ok(self.get_keys([key].into_iter(), Some(revision), progress)?.pop())
    }

    /// Returns `keys` as they were at `revision`, in the order of `keys`. Keys that did not exist at that revision are
    /// left out.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::get_key`].
    pub fn get_keys<'a>(
        &self,
        keys: impl Iterator<Item = &'a [u8]>,
        revision: Option<i64>,
        progress: &dyn Progress,
    ) -> Result<Vec<KeyVersion>> {
        let revision = self.resolve_revision(revision)?;
        let index = self.ensure_index(progress)?;
        let entries = keys.filter_map(|key| index.live_entry(index.find_key_id(key)?, revision));
        read_entries(self, &index, &entries.collect::<Vec<_>>(), progress, with_value)
    }

    /// Converts each key as it was at its own revision, in one pass. A key that did not exist then gives `None`.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::get_key`].
    pub fn get_versions<T: Clone>(
        &self,
        wanted: &[(&[u8], i64)],
        progress: &dyn Progress,
        convert: impl Fn(KeyVersion) -> T,
    ) -> Result<Vec<Option<T>>> {
        if self.built_index().is_none() && wanted.len() <= MAX_LOOKUPS as usize {
            let get = |(key, revision): &(&[u8], i64)| Ok(self.get_key(key, Some(*revision), progress)?.map(&convert));
            return wanted.iter().map(get).collect();
        }
        let index = self.ensure_index(progress)?;
        let mut entries = Vec::new();
        for (key, revision) in wanted {
            let revision = self.resolve_revision(Some(*revision))?;
            entries.push(index.find_key_id(key).and_then(|id| index.live_entry(id, revision)));
        }
        let existing: Vec<_> = entries.iter().flatten().copied().collect();
        let mut found =
            read_entries(self, &index, &existing, progress, |stored| Some(convert(stored.into())))?.into_iter();
        Ok(entries.iter().map(|entry| entry.and_then(|_| found.next()?)).collect())
    }

    /// Returns whether `key` existed at `revision`. If the index is complete, the value of the key is not read.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::get_key`].
    pub fn contains_key(&self, key: &[u8], revision: Option<i64>, progress: &dyn Progress) -> Result<bool> {
        if self.built_index().is_none() {
            return self.get_key(key, revision, progress).map(|entry| entry.is_some());
        }
        self.count_keys(&KeyRange::single_key(key), revision, progress).map(|count| count > 0)
    }

    /// Returns every stored version and deletion of `key`, oldest first. Compacted versions that are still in the file
    /// are included.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::ensure_index`].
    pub fn history(&self, key: &[u8], progress: &dyn Progress) -> Result<Vec<KeyVersion>> {
        let index = self.ensure_index(progress)?;
        let mut entries: Vec<_> = index.find_key_id(key).into_iter().flat_map(|id| index.versions(id)).collect();
        entries.reverse();
        read_entries(self, &index, &entries, progress, with_value)
    }

    /// Searches for `key` at `revision` in an archive. Reads only a few blocks.
    fn look_up(&self, key: &[u8], revision: i64) -> Result<Lookup> {
        let Some(archive) = self.archive().filter(|archive| archive.has_key_revisions()) else {
            return Ok(Lookup::NeedsIndex);
        };
        if self.lookups_in_archive.fetch_add(1, Ordering::Relaxed) >= MAX_LOOKUPS {
            return Ok(Lookup::NeedsIndex);
        }
        // If the table is damaged, the key can still be found with the index.
        let Ok(revisions) = archive.candidate_revisions(key) else {
            return Ok(Lookup::NeedsIndex);
        };
        // Clients can't write the empty key: see `KeyIndex::find_key_id`.
        if revisions.is_empty() || key.is_empty() {
            return Ok(Lookup::Missing);
        }
        for main_revision in revisions.into_iter().rev() {
            match self.look_up_at(key, main_revision)? {
                None => {}
                // An older entry of the key is needed.
                Some(_) if main_revision > revision => break,
                Some(newest) => return Ok(newest),
            }
        }
        Ok(Lookup::NeedsIndex)
    }

    /// Reads the entry of `key` that was written at `main_revision`. Returns `None` if there is none, and
    /// [`Lookup::NeedsIndex`] if the revision has too many entries to search them.
    fn look_up_at(&self, key: &[u8], main_revision: i64) -> Result<Option<Lookup>> {
        let (mut found, mut searched_entries) = (None, 0);
        let first_entry = Revision { main: main_revision, sub: 0 }.to_bytes();
        self.visit_unchecked(self.key_bucket(), Some(&first_entry), &mut |element| {
            let stored = self.parse_entry(&element)?;
            if stored.at.revision.main != main_revision {
                return Ok(ControlFlow::Break(()));
            }
            searched_entries += 1;
            if searched_entries > MAX_SEARCHED_ENTRIES {
                found = Some(Lookup::NeedsIndex);
                return Ok(ControlFlow::Break(()));
            }
            if stored.kv.key == key {
                found = Some(if stored.at.tombstone { Lookup::Missing } else { Lookup::Found((&stored).into()) });
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }
}

/// Reads the entries with the given numbers in file order, and calls `convert` for each of them. Returns the results in
/// the order of `entries`.
fn read_entries<T: Clone + Default>(
    store: &SnapshotReader,
    index: &KeyIndex,
    entries: &[EntryNumber],
    progress: &dyn Progress,
    convert: impl Fn(&KeyBucketEntry<'_>) -> T,
) -> Result<Vec<T>> {
    let mut rows = vec![T::default(); entries.len()];
    let mut read_progress = EntryReadProgress::new(store, progress);
    let entry_size = store.database_size() / index.entry_count().max(1);
    let max_gap = (MAX_GAP_BYTES / entry_size.max(1)).clamp(1, MAX_GAP_ENTRIES);
    let mut sorted: Vec<(EntryNumber, usize)> = entries.iter().copied().zip(0..).collect();
    sorted.sort_unstable();
    let mut rest = sorted.as_slice();
    while let Some(((first, _), _)) = rest.split_first() {
        let mut number = first.index();
        let from = index.revision_key(*first).to_bytes();
        store.visit_unchecked(store.key_bucket(), Some(&from), &mut |element| {
            read_progress.advance(&element)?;
            // If `entries` contains the same number twice, the entry is visited twice.
            while let Some(((entry, position), others)) =
                rest.split_first().filter(|((next, _), _)| next.index() == number)
            {
                let stored = store.parse_entry(&element)?;
                if stored.at != index.revision_key(*entry) {
                    let message = "the revision differs from the one that was found at this position before";
                    return Err(store.entry_error(&element, Defect::new("revision-missing", message)));
                }
                if let Some(row) = rows.get_mut(*position) {
                    *row = convert(&stored);
                }
                rest = others;
            }
            let is_next_near = rest.first().is_some_and(|(next, _)| next.index() - number <= max_gap);
            number += 1;
            Ok(if is_next_near { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        if rest.first().is_some_and(|(next, _)| next == first) {
            let defect = Defect::new("revision-missing", "a revision is missing in the bucket `key`");
            return Err(store.convert_error(defect));
        }
    }
    store.check_unchanged()?;
    Ok(rows)
}
