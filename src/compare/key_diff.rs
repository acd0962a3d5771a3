//! Finds the differences of two sorted key spaces.

use std::cmp::Ordering;
use std::vec::IntoIter;

use crate::history::KeyMetadataAndValueHash;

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
    #[must_use]
    pub fn change_kind_name(self) -> &'static str {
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
    fn classify_change(old: Option<&KeyMetadataAndValueHash>, new: Option<&KeyMetadataAndValueHash>) -> Option<Self> {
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
    pub a: Option<KeyMetadataAndValueHash>,
    /// Digest of the key in B, or `None` if B does not have the key.
    pub b: Option<KeyMetadataAndValueHash>,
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
    fn count_compared_key(&mut self, change: Option<KeyChangeKind>) {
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
pub(super) struct KeysWaitingForComparison {
    keys: IntoIter<(Vec<u8>, KeyMetadataAndValueHash)>,
    /// True if the key space has no more keys to read.
    is_complete: bool,
}

impl KeysWaitingForComparison {
    /// Returns `None` if the next batch must be read first, or if there are no more keys.
    fn next_key_to_compare(&self) -> Option<&Vec<u8>> {
        self.keys.as_slice().first().map(|(key, _)| key)
    }

    pub(super) fn needs_more_keys(&self) -> bool {
        !self.is_complete && self.keys.as_slice().is_empty()
    }

    /// Returns the waiting key that follows after `key_count` keys, or the last waiting key if there are not so many.
    pub(super) fn find_key_after(&self, key_count: usize) -> Option<&[u8]> {
        let keys = self.keys.as_slice();
        keys.get(key_count).or(keys.last()).map(|(key, _)| key.as_slice())
    }

    /// Replaces the waiting keys with `batch`. An empty batch marks the end of the key space.
    pub(super) fn store_next_batch(&mut self, batch: Vec<(Vec<u8>, KeyMetadataAndValueHash)>) {
        *self = Self { is_complete: batch.is_empty(), keys: batch.into_iter() };
    }
}

/// Finds the differences between two key spaces, A and B. Keeps one batch of keys of each key space in memory.
#[derive(Debug, Default)]
pub(super) struct KeyDifferenceFinder {
    pub(super) a: KeysWaitingForComparison,
    pub(super) b: KeysWaitingForComparison,
    pub(super) counts: KeyDiffCounts,
}

impl KeyDifferenceFinder {
    /// Compares the loaded keys until a key differs, and returns this difference. Returns `None` if more keys must be
    /// read, or if there are no more keys.
    pub(super) fn find_next_difference_in_loaded_keys(&mut self) -> Option<KeyDifference> {
        while !self.a.needs_more_keys() && !self.b.needs_more_keys() {
            let order = match (self.a.next_key_to_compare(), self.b.next_key_to_compare()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(a), Some(b)) => a.cmp(b),
            };
            let (key_a, a) = if order.is_le() { self.a.keys.next().unzip() } else { (None, None) };
            let (key_b, b) = if order.is_ge() { self.b.keys.next().unzip() } else { (None, None) };
            let change = KeyChangeKind::classify_change(a.as_ref(), b.as_ref());
            self.counts.count_compared_key(change);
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

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::schema::KeyVersion;

    /// Value, lease and mod revision of a key.
    type TestVersion = (Vec<u8>, i64, i64);
    type TestKeys = BTreeMap<Vec<u8>, TestVersion>;

    fn digest(version: &TestVersion) -> KeyMetadataAndValueHash {
        let (value, lease, mod_revision) = version.clone();
        KeyMetadataAndValueHash::from(&KeyVersion { value, mod_revision, lease, ..KeyVersion::default() })
    }

    /// Compares two key spaces. `batch_keys` is the number of keys in each batch of A and B.
    fn differences(a: &TestKeys, b: &TestKeys, batch_keys: (usize, usize)) -> (Vec<KeyDifference>, KeyDiffCounts) {
        let digests =
            |keys: &TestKeys| -> Vec<_> { keys.iter().map(|(key, one)| (key.clone(), digest(one))).collect() };
        let (a, b) = (digests(a), digests(b));
        let (mut a, mut b) = (a.chunks(batch_keys.0), b.chunks(batch_keys.1));
        let mut finder = KeyDifferenceFinder::default();
        let mut found = Vec::new();
        loop {
            found.extend(std::iter::from_fn(|| finder.find_next_difference_in_loaded_keys()));
            if finder.a.needs_more_keys() {
                finder.a.store_next_batch(a.next().unwrap_or_default().to_vec());
            } else if finder.b.needs_more_keys() {
                finder.b.store_next_batch(b.next().unwrap_or_default().to_vec());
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
