//! Chooses the keys that `log` lists and `revert` undoes.

use std::collections::BTreeSet;

use crate::snapshot::read::KeyRange;

/// Keys that are chosen by a prefix or by their whole name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyFilter {
    /// An empty prefix chooses all keys.
    pub prefixes: Vec<Vec<u8>>,
    /// Whole keys.
    pub keys: BTreeSet<Vec<u8>>,
}

impl KeyFilter {
    /// Returns whether a key is chosen.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.find_prefix(key).is_some() || self.keys.contains(key)
    }

    /// Returns the ranges of the chosen keys, sorted.
    pub fn to_ranges(&self) -> Vec<KeyRange> {
        let keys = self.keys.iter().filter(|key| self.find_prefix(key).is_none()).map(|key| KeyRange::single_key(key));
        let mut ranges: Vec<_> = self.prefixes.iter().map(|prefix| KeyRange::with_prefix(prefix)).chain(keys).collect();
        ranges.sort_by(|a, b| a.start().cmp(b.start()));
        ranges
    }

    /// Returns the filter for those of the chosen keys that begin with `prefix`.
    pub(super) fn below(&self, prefix: &[u8]) -> Self {
        if self.find_prefix(prefix).is_some() {
            return Self { prefixes: vec![prefix.to_vec()], keys: BTreeSet::new() };
        }
        let is_below = |name: &&Vec<u8>| name.starts_with(prefix);
        let prefixes = self.prefixes.iter().filter(is_below).cloned().collect();
        Self { prefixes, keys: self.keys.iter().filter(is_below).cloned().collect() }
    }

    /// Returns the prefix that chooses a key.
    pub(super) fn find_prefix(&self, key: &[u8]) -> Option<&[u8]> {
        // An empty vector points to no memory, which makes glibc's `memcmp` very slow on processors with AVX-512.
        self.prefixes.iter().map(Vec::as_slice).find(|prefix| prefix.is_empty() || key.starts_with(prefix))
    }
}
