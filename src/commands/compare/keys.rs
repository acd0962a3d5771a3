//! Compares the keys of two snapshots or live clusters, and returns the differences in batches.
//!
//! `Differ` finds the differences between two sorted streams of key digests. [`KeySpaceComparer`] reads these streams
//! from two [`KeySource`]s. Memory holds one batch of keys for each source, and the index of each snapshot. A digest
//! has the hash of a value and not the value, so the values can be larger than the memory.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::IntoIter;

use crate::base::error::Result;
use crate::base::progress::{Progress, ProgressStage};
use crate::client::ClusterKeyReader;
use crate::snapshot::read::{KeyCursor, KeyRange, SnapshotReader, VersionDigest};
use crate::snapshot::schema::KeyVersion;

/// Maximum number of differences that one call of [`KeySpaceComparer::next_differences`] returns. A larger list would
/// block the event loop of a Python caller.
const MAX_RETURNED_DIFFERENCES: usize = 256;
/// Maximum size in bytes of the values that one call of [`KeySpaceComparer::next_differences`] returns. The values of
/// a single key can be larger.
const MAX_RETURNED_VALUE_BYTES: u64 = 8 << 20;
/// Maximum number of differences whose values are read from a snapshot at once. Few large reads are faster than many
/// small ones, because each read from a compressed snapshot may have to decompress all blocks.
const MAX_READ_DIFFERENCES: usize = 1 << 16;
/// Maximum size in bytes of the values that are read from a snapshot at once. A single value can be larger.
const MAX_READ_VALUE_BYTES: u64 = 32 << 20;

/// Compares two key spaces, whose keys are read in batches.
pub struct KeySpaceComparer {
    a: KeySource,
    b: KeySource,
    with_values: bool,
    finder: Differ,
    /// Differences that were found but not returned yet.
    unreturned: VecDeque<KeyDifference>,
    /// Ranges that are compared after the current one.
    later_ranges: VecDeque<KeyRange>,
}

impl KeySpaceComparer {
    /// Creates a comparer for two key spaces. With `with_values`, each difference is returned with its values.
    pub fn new(a: KeySource, b: KeySource, with_values: bool) -> Self {
        Self {
            a,
            b,
            with_values,
            finder: Differ::default(),
            unreturned: VecDeque::new(),
            later_ranges: VecDeque::new(),
        }
    }

    /// Adds ranges that are compared after the range of the two sources, at the same revisions.
    pub fn followed_by(self, ranges: impl IntoIterator<Item = KeyRange>) -> Self {
        Self { later_ranges: ranges.into_iter().collect(), ..self }
    }

    /// Returns the two revisions at which the key spaces A and B are compared.
    pub fn revisions(&self) -> (i64, i64) {
        (self.a.revision(), self.b.revision())
    }

    /// Returns the next differences in key order, or `None` after the last difference.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::next_digests`] and [`ClusterKeyReader::next_page`].
    pub async fn next_differences(&mut self, progress: &dyn Progress) -> Result<Option<Vec<KeyDifference>>> {
        while self.unreturned.is_empty() {
            self.compare_loaded(progress)?;
            if self.unreturned.is_empty() && !self.refill(progress).await? {
                return Ok(None);
            }
        }
        let mut returned = Vec::new();
        let mut bytes = 0;
        while returned.len() < MAX_RETURNED_DIFFERENCES && bytes < MAX_RETURNED_VALUE_BYTES {
            let Some(found) = self.unreturned.pop_front() else { break };
            bytes += self.values_size(&found);
            returned.push(found);
        }
        Ok(Some(returned))
    }

    /// Returns the number of keys that were compared so far, by kind of change. Differences that were found and not
    /// returned yet are included.
    pub fn counts_so_far(&self) -> KeyDiffCounts {
        self.finder.counts
    }

    /// Reads the next keys of a key space whose loaded keys were all compared. Returns false at the end of both key
    /// spaces.
    async fn refill(&mut self, progress: &dyn Progress) -> Result<bool> {
        let Differ { a, b, .. } = &mut self.finder;
        // If a cluster is compared with a snapshot and both need new keys, the snapshot is read first. Then the next
        // request to the cluster can end at the last key that was read from the snapshot.
        let should_read_b_first = b.needs_batch() && matches!(self.a, KeySource::Cluster { .. });
        if a.needs_batch() && !should_read_b_first {
            a.refill(self.a.next_digests(b, self.with_values, progress).await?);
        } else if b.needs_batch() {
            b.refill(self.b.next_digests(a, self.with_values, progress).await?);
        } else if let Some(range) = self.later_ranges.pop_front() {
            self.a.switch_range(&range, progress)?;
            self.b.switch_range(&range, progress)?;
            (*a, *b) = Default::default();
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Compares the loaded keys, and reads the values of the keys that differ if `with_values` is set. Adds the
    /// differences to `unreturned`.
    fn compare_loaded(&mut self, progress: &dyn Progress) -> Result<()> {
        let mut found = Vec::new();
        let mut bytes = 0;
        while found.len() < MAX_READ_DIFFERENCES && bytes < MAX_READ_VALUE_BYTES {
            let Some(difference) = self.finder.next_difference() else { break };
            bytes += self.values_size(&difference);
            found.push(difference);
        }
        if self.with_values {
            let keys_in_a = found.iter().filter(|one| one.a.is_some()).map(|one| one.key.as_slice());
            let mut values_a = self.a.read_values(keys_in_a, progress)?.into_iter();
            let keys_in_b = found.iter().filter(|one| one.b.is_some()).map(|one| one.key.as_slice());
            let mut values_b = self.b.read_values(keys_in_b, progress)?.into_iter();
            for difference in &mut found {
                difference.value_a = difference.a.and_then(|_| values_a.next());
                difference.value_b = difference.b.and_then(|_| values_b.next());
            }
        }
        self.unreturned.extend(found);
        Ok(())
    }

    /// Returns the total size in bytes of both values of a key that differs, or 0 if the comparison returns no values.
    fn values_size(&self, difference: &KeyDifference) -> u64 {
        let digests = [difference.a, difference.b].into_iter().flatten().filter(|_| self.with_values);
        digests.map(|digest| digest.size).sum()
    }
}

/// The keys of a snapshot or a live cluster, which are read in key order.
pub enum KeySource {
    /// Keys of a snapshot at one revision.
    Snapshot {
        /// Open snapshot.
        store: Arc<SnapshotReader>,
        /// Revision of the snapshot at which the keys are read.
        revision: i64,
        /// Cursor that returns the keys of the snapshot in key order.
        cursor: KeyCursor,
    },
    /// Keys of a cluster at one revision.
    Cluster {
        /// Client that reads the keys of the cluster page by page.
        keys: Box<ClusterKeyReader>,
        /// Keys and values in the last response of the cluster. The list is empty if the caller needs no values.
        page: Vec<KeyVersion>,
        /// Size of all keys and values that were received from the cluster, in bytes.
        received: u64,
    },
}

impl KeySource {
    /// Creates a source for the keys of `range` in a snapshot at `revision`. `None` is the newest revision.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::new`].
    pub fn from_snapshot(
        store: Arc<SnapshotReader>,
        range: &KeyRange,
        revision: Option<i64>,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let revision = store.resolve_revision(revision)?;
        let cursor = KeyCursor::new(Arc::clone(&store), range, Some(revision), None, false, progress)?;
        Ok(Self::Snapshot { store, revision, cursor })
    }

    /// Creates a source for the keys of a cluster.
    pub fn from_cluster(reader: ClusterKeyReader) -> Self {
        Self::Cluster { keys: Box::new(reader), page: Vec::new(), received: 0 }
    }

    /// Returns whether `range` has a key. The source must not have been read yet, and still begins with `first`.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::new`] and [`ClusterKeyReader::next_page`].
    pub async fn has_key(&mut self, range: &KeyRange, first: &KeyRange, progress: &dyn Progress) -> Result<bool> {
        match self {
            Self::Snapshot { store, revision, .. } => {
                let mut cursor = KeyCursor::new(Arc::clone(store), range, Some(*revision), Some(1), true, progress)?;
                Ok(!cursor.next_digests(progress)?.is_empty())
            }
            Self::Cluster { keys, .. } => {
                keys.switch_range(range.start(), range.end_key());
                let page = keys.next_page(None).await?;
                keys.switch_range(first.start(), first.end_key());
                Ok(!page.is_empty())
            }
        }
    }

    /// Continues with the keys of another range, at the same revision.
    fn switch_range(&mut self, range: &KeyRange, progress: &dyn Progress) -> Result<()> {
        match self {
            Self::Snapshot { store, revision, cursor } => {
                *cursor = KeyCursor::new(Arc::clone(store), range, Some(*revision), None, false, progress)?;
            }
            Self::Cluster { keys, .. } => keys.switch_range(range.start(), range.end_key()),
        }
        Ok(())
    }

    /// Returns the revision at which the keys are read.
    pub fn revision(&self) -> i64 {
        match self {
            Self::Snapshot { revision, .. } => *revision,
            Self::Cluster { keys, .. } => keys.revision(),
        }
    }

    /// Returns the next keys in key order with their digests. The batch is empty after the last key.
    ///
    /// With `keep_values`, [`KeySource::read_values`] can return the values of this batch until the next batch is read.
    /// A request to a cluster ends near the last waiting key of the other key space, because later keys can't be
    /// compared yet.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::next_digests`] and [`ClusterKeyReader::next_page`].
    async fn next_digests(
        &mut self,
        other_keys: &PendingKeys,
        keep_values: bool,
        progress: &dyn Progress,
    ) -> Result<Vec<(Vec<u8>, VersionDigest)>> {
        match self {
            Self::Snapshot { cursor, .. } => cursor.next_digests(progress),
            Self::Cluster { keys, page, received } => {
                // The keys of the last response are freed before the next request, so that memory contains only one
                // response.
                page.clear();
                let found = keys.next_page(other_keys.look_ahead(keys.page_limit())).await?;
                *received += found.iter().map(|one| (one.key.len() + one.value.len()) as u64).sum::<u64>();
                let digests = found.iter().map(|one| (one.key.clone(), one.into())).collect();
                progress.report_progress(ProgressStage::Read, *received, None)?;
                if keep_values {
                    *page = found;
                }
                Ok(digests)
            }
        }
    }

    /// Returns the values of `keys` in the same order. The keys must be sorted, and belong to the last batch that
    /// [`KeySource::next_digests`] returned. If the source is a cluster, this batch must have been read with
    /// `keep_values`.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::get_keys`].
    fn read_values<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, progress: &dyn Progress) -> Result<Vec<Vec<u8>>> {
        match self {
            Self::Snapshot { store, revision, .. } => {
                let rows = store.get_keys(keys, Some(*revision), progress)?;
                Ok(rows.into_iter().map(|row| row.value).collect())
            }
            Self::Cluster { page, .. } => {
                let value = |key: &[u8]| {
                    let found = page.binary_search_by(|one| one.key.as_slice().cmp(key)).ok()?;
                    page.get(found).map(|one| one.value.clone())
                };
                Ok(keys.filter_map(value).collect())
            }
        }
    }
}

/// Kind of difference between a key in key space A (the old state) and in key space B (the new state).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChangeKind {
    /// The key exists only in B.
    Added,
    /// The key exists only in A.
    Removed,
    /// The key has different values in A and B.
    Value,
    /// The key has the same value in A and B, but different leases.
    Lease,
    /// The key has the same value and the same lease in A and B, but another revision or version, because it was
    /// written again.
    Rewritten,
}

impl KeyChangeKind {
    /// Returns the name of the kind of change, for example `added`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Removed => "removed",
            Self::Value => "value",
            Self::Lease => "lease",
            Self::Rewritten => "rewritten",
        }
    }

    /// Returns how a key has changed, or `None` if its value, lease, revisions and version are equal. `old` is `None`
    /// for an added key, and `new` is `None` for a removed key.
    fn classify(old: Option<&VersionDigest>, new: Option<&VersionDigest>) -> Option<Self> {
        let (Some(old), Some(new)) = (old, new) else {
            return Some(if old.is_some() { Self::Removed } else { Self::Added });
        };
        if (old.size, old.hash) != (new.size, new.hash) {
            Some(Self::Value)
        } else if old.lease != new.lease {
            Some(Self::Lease)
        } else {
            (old != new).then_some(Self::Rewritten)
        }
    }
}

/// A key that differs between the key spaces A and B.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyDifference {
    /// Name of the key.
    pub key: Vec<u8>,
    /// Kind of the change from A to B.
    pub change: KeyChangeKind,
    /// Digest of the key in A, or `None` if A does not have the key.
    pub a: Option<VersionDigest>,
    /// Digest of the key in B, or `None` if B does not have the key.
    pub b: Option<VersionDigest>,
    /// Value of the key in A. `None` if A does not have the key, or if the comparison returns no values.
    pub value_a: Option<Vec<u8>>,
    /// Value of the key in B. `None` if B does not have the key, or if the comparison returns no values.
    pub value_b: Option<Vec<u8>>,
}

/// Number of compared keys, in total and by kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct KeyDiffCounts {
    /// Number of compared keys that exist in A.
    pub keys_a: u64,
    /// Number of compared keys that exist in B.
    pub keys_b: u64,
    /// Number of keys that exist only in B.
    pub added: u64,
    /// Number of keys that exist only in A.
    pub removed: u64,
    /// Number of keys that have different values in A and B.
    pub value: u64,
    /// Number of keys that have the same value in A and B, but different leases.
    pub lease: u64,
    /// Number of keys that have the same value and the same lease in A and B, but another revision or version.
    pub rewritten: u64,
    /// Number of keys that are equal in A and B, including revision and version.
    pub same: u64,
}

impl KeyDiffCounts {
    fn count(&mut self, change: Option<KeyChangeKind>) {
        let counter = match change {
            Some(KeyChangeKind::Added) => &mut self.added,
            Some(KeyChangeKind::Removed) => &mut self.removed,
            Some(KeyChangeKind::Value) => &mut self.value,
            Some(KeyChangeKind::Lease) => &mut self.lease,
            Some(KeyChangeKind::Rewritten) => &mut self.rewritten,
            None => &mut self.same,
        };
        *counter += 1;
        self.keys_a += u64::from(change != Some(KeyChangeKind::Added));
        self.keys_b += u64::from(change != Some(KeyChangeKind::Removed));
    }
}

/// Keys of one key space that were read and not compared yet.
#[derive(Debug, Default)]
struct PendingKeys {
    keys: IntoIter<(Vec<u8>, VersionDigest)>,
    /// True if the key space has no more keys to read.
    is_complete: bool,
}

impl PendingKeys {
    /// Returns `None` if the next batch must be read first, or if there are no more keys.
    fn peek(&self) -> Option<&Vec<u8>> {
        self.keys.as_slice().first().map(|(key, _)| key)
    }

    fn needs_batch(&self) -> bool {
        !self.is_complete && self.keys.as_slice().is_empty()
    }

    /// Returns the waiting key after the first `key_count` keys, or the last waiting key if there are not so many.
    fn look_ahead(&self, key_count: usize) -> Option<&[u8]> {
        let keys = self.keys.as_slice();
        keys.get(key_count).or(keys.last()).map(|(key, _)| key.as_slice())
    }

    /// Replaces the waiting keys with `batch`. An empty batch marks the end of the key space.
    fn refill(&mut self, batch: Vec<(Vec<u8>, VersionDigest)>) {
        *self = Self { is_complete: batch.is_empty(), keys: batch.into_iter() };
    }
}

/// Finds the differences between two key spaces, A and B. Keeps one batch of keys of each key space in memory.
#[derive(Debug, Default)]
struct Differ {
    a: PendingKeys,
    b: PendingKeys,
    counts: KeyDiffCounts,
}

impl Differ {
    /// Compares the loaded keys until a key differs, and returns this difference. Returns `None` if more keys must be
    /// read, or if there are no more keys.
    fn next_difference(&mut self) -> Option<KeyDifference> {
        while !self.a.needs_batch() && !self.b.needs_batch() {
            let order = match (self.a.peek(), self.b.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(a), Some(b)) => a.cmp(b),
            };
            let (key_a, a) = if order.is_le() { self.a.keys.next().unzip() } else { (None, None) };
            let (key_b, b) = if order.is_ge() { self.b.keys.next().unzip() } else { (None, None) };
            let change = KeyChangeKind::classify(a.as_ref(), b.as_ref());
            self.counts.count(change);
            if let (Some(change), Some(key)) = (change, key_a.or(key_b)) {
                return Some(KeyDifference { key, change, a, b, value_a: None, value_b: None });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fs;
    use std::path::Path;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use tokio::runtime::Builder;

    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::compose::{KeyChange, make_snapshot};
    use crate::snapshot::file::Codec;
    use crate::snapshot::file::tests::archive;
    use crate::storage::Location;
    use crate::storage::encryption::Identities;

    const KEYS: usize = 3000;

    fn value(number: usize, side: &str) -> Vec<u8> {
        format!("{side}{number}").into_bytes()
    }

    /// Makes a snapshot whose keys were not written in key order.
    fn make_test_snapshot(directory: &Path, side: &str) -> Vec<u8> {
        let change = |number| KeyChange { key: format!("/{number:05}").into_bytes(), value: Some(value(number, side)) };
        let changes: Vec<_> = (0..KEYS).map(|number| change(number * 7 % KEYS)).collect();
        let path = directory.join(side);
        make_snapshot(&path, &changes).unwrap();
        fs::read(path).unwrap()
    }

    /// Compares two snapshots with different values. A is an archive if `compressed` is true. Returns each batch with
    /// the number of differences that were ready after it.
    fn compare_snapshots(compressed: bool) -> Vec<(Vec<KeyDifference>, usize)> {
        let directory = tempfile::tempdir().unwrap();
        let source = |side: &str, compressed: bool| {
            let bytes = make_test_snapshot(directory.path(), side);
            let path = directory.path().join(format!("{side} as it is read"));
            fs::write(&path, if compressed { archive(Codec::Zstd, &bytes) } else { bytes }).unwrap();
            let store = Arc::new(
                SnapshotReader::open_snapshot(&Location::local(&path), &Identities::default(), &NoProgress).unwrap(),
            );
            assert_eq!(store.reads_archive(), compressed);
            KeySource::from_snapshot(store, &KeyRange::with_prefix(b""), None, &NoProgress).unwrap()
        };
        let mut comparer = KeySpaceComparer::new(source("a", compressed), source("b", false), true);
        let runtime = Builder::new_current_thread().build().unwrap();
        let batches = || {
            let found = runtime.block_on(comparer.next_differences(&NoProgress)).unwrap()?;
            Some((found, comparer.unreturned.len()))
        };
        std::iter::from_fn(batches).collect()
    }

    #[test]
    fn reads_many_values_at_once_and_returns_them_in_small_batches() {
        for compressed in [true, false] {
            let batches = compare_snapshots(compressed);
            assert!(batches.iter().all(|(found, _)| found.len() <= MAX_RETURNED_DIFFERENCES));
            assert!(batches.iter().any(|(_, ready)| *ready > KEYS / 2));
            let found: Vec<_> = batches.into_iter().flat_map(|(found, _)| found).collect();
            assert_eq!(found.len(), KEYS);
            for (number, one) in found.into_iter().enumerate() {
                assert_eq!(one.key, format!("/{number:05}").into_bytes());
                assert_eq!((one.value_a, one.value_b), (Some(value(number, "a")), Some(value(number, "b"))));
            }
        }
    }

    /// Value, lease and mod revision of a key.
    type TestVersion = (Vec<u8>, i64, i64);
    type TestKeys = BTreeMap<Vec<u8>, TestVersion>;

    fn digest(version: &TestVersion) -> VersionDigest {
        let (value, lease, mod_revision) = version.clone();
        VersionDigest::from(&KeyVersion { value, mod_revision, lease, ..KeyVersion::default() })
    }

    /// Compares two key spaces. `batch_keys` is the number of keys in each batch of A and B.
    fn differences(a: &TestKeys, b: &TestKeys, batch_keys: (usize, usize)) -> (Vec<KeyDifference>, KeyDiffCounts) {
        let digests =
            |keys: &TestKeys| -> Vec<_> { keys.iter().map(|(key, one)| (key.clone(), digest(one))).collect() };
        let (a, b) = (digests(a), digests(b));
        let (mut a, mut b) = (a.chunks(batch_keys.0), b.chunks(batch_keys.1));
        let mut finder = Differ::default();
        let mut found = Vec::new();
        loop {
            found.extend(std::iter::from_fn(|| finder.next_difference()));
            if finder.a.needs_batch() {
                finder.a.refill(a.next().unwrap_or_default().to_vec());
            } else if finder.b.needs_batch() {
                finder.b.refill(b.next().unwrap_or_default().to_vec());
            } else {
                return (found, finder.counts);
            }
        }
    }

    fn expected(a: &TestKeys, b: &TestKeys) -> Vec<(Vec<u8>, KeyChangeKind)> {
        let keys: BTreeSet<_> = a.keys().chain(b.keys()).cloned().collect();
        let change = |key: &Vec<u8>| match (a.get(key), b.get(key)) {
            (None, _) => Some(KeyChangeKind::Added),
            (_, None) => Some(KeyChangeKind::Removed),
            (Some(a), Some(b)) if a.0 != b.0 => Some(KeyChangeKind::Value),
            (Some(a), Some(b)) if a.1 != b.1 => Some(KeyChangeKind::Lease),
            (Some(a), Some(b)) if a.2 != b.2 => Some(KeyChangeKind::Rewritten),
            _ => None,
        };
        keys.into_iter().filter_map(|key| change(&key).map(|change| (key, change))).collect()
    }

    fn test_keys() -> impl Strategy<Value = TestKeys> {
        let key = vec(0_u8..3, 1..4);
        btree_map(key, (vec(0_u8..2, 0..2), 0_i64..2, 2_i64..4), 0..30)
    }

    proptest! {
        #[test]
        fn finds_same_differences_as_two_maps(a in test_keys(), b in test_keys(), rows in (1_usize..7, 1_usize..7)) {
            let (found, counts) = differences(&a, &b, rows);

            prop_assert_eq!(expected(&a, &b), found.iter().map(|d| (d.key.clone(), d.change)).collect::<Vec<_>>());
            for one in &found {
                prop_assert_eq!(one.a, a.get(&one.key).map(digest));
                prop_assert_eq!(one.b, b.get(&one.key).map(digest));
            }
            prop_assert_eq!((counts.keys_a, counts.keys_b), (a.len() as u64, b.len() as u64));
            let differing = counts.added + counts.removed + counts.value + counts.lease + counts.rewritten;
            prop_assert_eq!(differing, found.len() as u64);
            prop_assert_eq!(counts.same, a.iter().filter(|(key, version)| b.get(*key) == Some(version)).count() as u64);
        }
    }

    #[test]
    fn empty_key_spaces_have_no_differences() {
        assert_eq!(differences(&TestKeys::new(), &TestKeys::new(), (1, 1)), (Vec::new(), KeyDiffCounts::default()));
    }
}
