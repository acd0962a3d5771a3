//! Remembers the last write of each key. A deletion itself shows neither the age nor the lease of its key.

use std::hash::BuildHasher;
use std::mem;

use hashbrown::{DefaultHashBuilder, HashMap};

use super::source::{Change, Stamp};

/// The last write of at least so many keys is remembered, and of at most twice as many.
const REMEMBERED_KEYS: usize = 200_000;

/// The last write of a key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Write {
    pub(super) revision: i64,
    pub(super) lease: i64,
    /// The revision that created the key.
    pub(super) created: i64,
    /// The time of that revision in milliseconds, or 0 if it was not read.
    created_at: u64,
}

impl Write {
    /// Returns when the key was created, in a form that can be compared with a later change.
    pub(super) fn birth(self, later: Stamp) -> Stamp {
        Stamp { revision: self.created, time: later.time.and(Some(self.created_at)), ..later }
    }
}

/// The last writes, by the hash of their key.
#[derive(Default)]
pub(super) struct Writes {
    hasher: DefaultHashBuilder,
    new: HashMap<u64, Write>,
    old: HashMap<u64, Write>,
}

impl Writes {
    pub(super) fn insert(&mut self, change: &Change<'_>) -> Write {
        if self.new.len() >= REMEMBERED_KEYS {
            mem::swap(&mut self.new, &mut self.old);
            self.new.clear();
        }
        let (hash, kv) = (self.hasher.hash_one(change.kv.key), change.kv);
        let write = self.new.entry(hash).or_insert_with(|| self.old.get(&hash).copied().unwrap_or_default());
        let created_at = if kv.version == 1 { change.stamp.time.unwrap_or_default() } else { write.created_at };
        *write = Write { revision: change.stamp.revision, lease: kv.lease, created: kv.create_revision, created_at };
        *write
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Write> {
        let hash = self.hasher.hash_one(key);
        self.new.remove(&hash).or(self.old.remove(&hash))
    }
}
