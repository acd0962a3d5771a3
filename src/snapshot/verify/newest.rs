//! Notes where the live keys are, while a database is checked. A later search for some keys then skips all older entries.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use hashbrown::HashMap;

/// The revision and the lease of each live key, by the hash of the key. A key takes 25 to 50 bytes.
#[derive(Debug, Clone, Default)]
pub struct NewestVersions {
    pub(super) random_state: RandomState,
    pub(super) by_key: HashMap<u64, (i64, i64)>,
}

impl NewestVersions {
    /// Returns the lowest revision of the live keys that are among `keys`, or have one of the `leases`.
    pub fn find_oldest<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, leases: &BTreeSet<i64>) -> Option<i64> {
        let named = keys.filter_map(|key| self.by_key.get(&self.random_state.hash_one(key)));
        let attached = self.by_key.values().filter(|(_, lease)| leases.contains(lease));
        named.chain(attached).map(|(revision, _)| *revision).min()
    }
}
