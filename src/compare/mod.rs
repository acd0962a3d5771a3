//! Compares the keys of two snapshots or live clusters, and returns the differences in batches.
//!
//! `KeyDifferenceFinder` finds the differences between two sorted streams of key digests. [`KeySpaceComparer`]
//! reads these streams from two [`KeySource`]s. Memory holds one batch of keys for each source, and the index of each
//! snapshot. A digest has the hash of a value and not the value, so the values can be larger than the memory.

mod key_diff;
mod source;

use std::collections::VecDeque;

use key_diff::KeyDifferenceFinder;
pub use key_diff::{KeyChangeKind, KeyDiffCounts, KeyDifference};
pub use source::KeySource;

use crate::error::Result;
use crate::progress::Progress;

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
    finder: KeyDifferenceFinder,
    /// Differences that were found but not returned yet.
    unreturned: VecDeque<KeyDifference>,
}

impl KeySpaceComparer {
    /// Creates a comparer for two key spaces. With `with_values`, each difference is returned with its values.
    #[must_use]
    pub fn new(a: KeySource, b: KeySource, with_values: bool) -> Self {
        Self { a, b, with_values, finder: KeyDifferenceFinder::default(), unreturned: VecDeque::new() }
    }

    /// Returns the two revisions at which the key spaces A and B are compared.
    #[must_use]
    pub fn revisions_of_a_and_b(&self) -> (i64, i64) {
        (self.a.revision_of_read_keys(), self.b.revision_of_read_keys())
    }

    /// Returns the next differences in key order, or `None` after the last difference.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::next_digests`](crate::history::KeyCursor::next_digests) and
    /// [`ClusterKeyReader::read_next_page`](crate::client::ClusterKeyReader::read_next_page).
    pub async fn next_differences(&mut self, progress: &dyn Progress) -> Result<Option<Vec<KeyDifference>>> {
        while self.unreturned.is_empty() {
            self.queue_differences_in_loaded_keys(progress)?;
            if self.unreturned.is_empty() && !self.try_read_more_keys(progress).await? {
                return Ok(None);
            }
        }
        let mut returned = Vec::new();
        let mut bytes = 0;
        while returned.len() < MAX_RETURNED_DIFFERENCES && bytes < MAX_RETURNED_VALUE_BYTES {
            let Some(found) = self.unreturned.pop_front() else { break };
            bytes += self.size_of_returned_values(&found);
            returned.push(found);
        }
        Ok(Some(returned))
    }

    /// Returns the number of keys that were compared so far, by kind of change. Differences that were found and not
    /// returned yet are included.
    #[must_use]
    pub fn counts_so_far(&self) -> KeyDiffCounts {
        self.finder.counts
    }

    /// Reads the next keys of a key space whose loaded keys were all compared. Returns false at the end of both key
    /// spaces.
    async fn try_read_more_keys(&mut self, progress: &dyn Progress) -> Result<bool> {
        let KeyDifferenceFinder { a, b, .. } = &mut self.finder;
        // If a cluster is compared with a snapshot and both need new keys, the snapshot is read first. Then the next
        // request to the cluster can end at the last key that was read from the snapshot.
        let should_read_b_first = b.needs_more_keys() && matches!(self.a, KeySource::Cluster { .. });
        if a.needs_more_keys() && !should_read_b_first {
            a.store_next_batch(self.a.next_key_digests(b, self.with_values, progress).await?);
        } else if b.needs_more_keys() {
            b.store_next_batch(self.b.next_key_digests(a, self.with_values, progress).await?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Compares the loaded keys, and reads the values of the keys that differ if `with_values` is set. Adds the
    /// differences to `unreturned`.
    fn queue_differences_in_loaded_keys(&mut self, progress: &dyn Progress) -> Result<()> {
        let mut found = Vec::new();
        let mut bytes = 0;
        while found.len() < MAX_READ_DIFFERENCES && bytes < MAX_READ_VALUE_BYTES {
            let Some(difference) = self.finder.find_next_difference_in_loaded_keys() else { break };
            bytes += self.size_of_returned_values(&difference);
            found.push(difference);
        }
        if self.with_values {
            let keys_in_a = found.iter().filter(|one| one.a.is_some()).map(|one| one.key.as_slice());
            let mut values_a = self.a.read_values_of_last_batch(keys_in_a, progress)?.into_iter();
            let keys_in_b = found.iter().filter(|one| one.b.is_some()).map(|one| one.key.as_slice());
            let mut values_b = self.b.read_values_of_last_batch(keys_in_b, progress)?.into_iter();
            for difference in &mut found {
                difference.value_a = difference.a.and_then(|_| values_a.next());
                difference.value_b = difference.b.and_then(|_| values_b.next());
            }
        }
        self.unreturned.extend(found);
        Ok(())
    }

    /// Returns the total size in bytes of both values of a key that differs, or 0 if the comparison returns no values.
    fn size_of_returned_values(&self, difference: &KeyDifference) -> u64 {
        let digests = [difference.a, difference.b].into_iter().flatten().filter(|_| self.with_values);
        digests.map(|digest| digest.size).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    use tokio::runtime::Builder;

    use super::*;
    use crate::archive::Codec;
    use crate::archive::tests::archive;
    use crate::compose::{KeyChange, make_snapshot_and_get_last_revision};
    use crate::encryption::Identities;
    use crate::history::{KeyRange, SnapshotReader};
    use crate::progress::NoProgress;

    const KEYS: usize = 3000;

    fn value(number: usize, side: &str) -> Vec<u8> {
        format!("{side}{number}").into_bytes()
    }

    /// Makes a snapshot whose keys were not written in key order.
    fn make_test_snapshot(directory: &Path, side: &str) -> Vec<u8> {
        let change = |number| KeyChange { key: format!("/{number:05}").into_bytes(), value: Some(value(number, side)) };
        let changes: Vec<_> = (0..KEYS).map(|number| change(number * 7 % KEYS)).collect();
        let path = directory.join(side);
        make_snapshot_and_get_last_revision(&path, &changes).unwrap();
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
            let store = Arc::new(SnapshotReader::open_snapshot(&path, &Identities::default(), &NoProgress).unwrap());
            assert_eq!(store.is_decompressed_while_reading(), compressed);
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
}
