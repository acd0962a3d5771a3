//! Tracks the versions of all keys. This shows whether a change is missing, and which versions a compaction removes.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use crate::snapshot::schema::{KeyValue, RevisionKey};

/// First bytes of the BLAKE3 hash of a key. They are enough to distinguish all keys in practice.
type KeyHash = [u8; 16];

/// The newest version of a live key.
#[derive(Debug, Clone, Copy)]
struct LiveVersion {
    create_revision: i64,
    version: i64,
    lease: i64,
    /// Number of the entry in bucket `key`.
    entry_number: u64,
}

/// The live keys after some entries of bucket `key`, and the entries that remain after a compaction.
///
/// The memory use is 50 to 110 bytes for each live key, and 1 bit for each entry.
#[derive(Debug)]
pub(crate) struct LiveKeyTracker {
    live: HashMap<KeyHash, LiveVersion>,
    /// One bit for each entry. It is 1 if the entry remains after the compaction.
    remaining: Vec<u64>,
    entry_count: u64,
    compact_revision: i64,
}

impl LiveKeyTracker {
    /// Creates an empty key space. `compact_revision` is the revision of the compaction, or 0 for none.
    pub(crate) fn new(compact_revision: i64) -> Self {
        Self { live: HashMap::new(), remaining: Vec::new(), entry_count: 0, compact_revision }
    }

    /// Adds the next entry of a backup. Entries before it may be missing because of a compaction, so it is not compared
    /// with them.
    pub(super) fn add_unchecked(&mut self, at: RevisionKey, kv: &KeyValue<'_>) {
        self.replace(at, kv);
    }

    /// Adds the next entry after a backup. Returns a description of the error if it does not follow from the entries
    /// before it, because a change is missing or comes from another cluster.
    pub(crate) fn add(&mut self, at: RevisionKey, kv: &KeyValue<'_>) -> Result<(), &'static str> {
        let before = self.replace(at, kv);
        let is_first_version = kv.version == 1 && kv.create_revision == at.revision.main;
        match before {
            None if at.tombstone => Err("it deletes a key that does not exist"),
            None if !is_first_version => Err("it changes a key that does not exist"),
            Some(before)
                if !at.tombstone
                    && (kv.version, kv.create_revision) != (before.version + 1, before.create_revision) =>
            {
                Err("an earlier version of its key is missing")
            }
            _ if !at.tombstone && kv.mod_revision != at.revision.main => Err("it has the revision of another change"),
            _ => Ok(()),
        }
    }

    /// Adds an entry. Returns the version of its key before the entry, or `None` if the key was not live.
    fn replace(&mut self, at: RevisionKey, kv: &KeyValue<'_>) -> Option<LiveVersion> {
        let entry_number = self.entry_count;
        self.entry_count += 1;
        if entry_number.is_multiple_of(64) {
            self.remaining.push(0);
        }
        let is_compacted = at.revision.main <= self.compact_revision;
        self.set_remaining(entry_number, !(at.tombstone && is_compacted));
        let key_hash: KeyHash = *blake3::hash(kv.key).as_bytes().first_chunk().unwrap_or(&[0; 16]);
        let before = if at.tombstone {
            self.live.remove(&key_hash)
        } else {
            let KeyValue { create_revision, version, lease, .. } = *kv;
            self.live.insert(key_hash, LiveVersion { create_revision, version, lease, entry_number })
        };
        if let Some(before) = before.filter(|_| is_compacted) {
            self.set_remaining(before.entry_number, false);
        }
        before
    }

    fn set_remaining(&mut self, entry_number: u64, remains: bool) {
        let word = usize::try_from(entry_number / 64).ok().and_then(|word| self.remaining.get_mut(word));
        let bit = 1 << (entry_number % 64);
        if let Some(word) = word {
            *word = if remains { *word | bit } else { *word & !bit };
        }
    }

    /// Returns whether an entry remains after the compaction. The entries are numbered in the order in which they were
    /// added, starting with 0.
    pub(super) fn is_kept(&self, entry_number: u64) -> bool {
        let word = usize::try_from(entry_number / 64).ok().and_then(|word| self.remaining.get(word));
        word.is_some_and(|word| word & 1 << (entry_number % 64) != 0)
    }

    /// Returns the ids of the leases of all live keys.
    pub(super) fn leases(&self) -> BTreeSet<i64> {
        self.live.values().map(|version| version.lease).filter(|lease| *lease != 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::schema::Revision;

    fn at(main: i64, tombstone: bool) -> RevisionKey {
        RevisionKey { revision: Revision { main, sub: 0 }, tombstone }
    }

    fn put(key: &[u8], create_revision: i64, mod_revision: i64, version: i64) -> KeyValue<'_> {
        KeyValue { key, create_revision, mod_revision, version, lease: version, value: b"" }
    }

    const DELETION: KeyValue<'_> =
        KeyValue { key: b"a", create_revision: 0, mod_revision: 0, version: 0, value: b"", lease: 0 };

    #[test]
    fn finds_the_entries_that_remain_after_a_compaction() {
        let mut states = LiveKeyTracker::new(5);
        states.add_unchecked(at(2, false), &put(b"a", 2, 2, 1));
        states.add_unchecked(at(3, false), &put(b"b", 3, 3, 1));
        for (at, kv) in [
            (at(4, false), put(b"a", 2, 4, 2)),
            (at(5, true), DELETION),
            (at(6, false), put(b"b", 3, 6, 2)),
            (at(7, false), put(b"a", 7, 7, 1)),
            (at(8, true), DELETION),
        ] {
            states.add(at, &kv).unwrap();
        }

        let remaining: Vec<u64> = (0..9).filter(|entry| states.is_kept(*entry)).collect();

        assert_eq!(remaining, [1, 4, 5, 6]);
        assert_eq!(Vec::from_iter(states.leases()), [2]);
    }

    #[test]
    fn finds_missing_changes() {
        for (at, kv) in [
            (at(9, true), KeyValue { key: b"b", ..DELETION }),
            (at(9, false), put(b"b", 3, 9, 2)),
            (at(9, false), put(b"a", 2, 9, 3)),
            (at(9, false), put(b"a", 9, 9, 1)),
            (at(9, false), put(b"a", 2, 8, 2)),
        ] {
            let mut states = LiveKeyTracker::new(0);
            states.add_unchecked(self::at(2, false), &put(b"a", 2, 2, 1));
            assert!(states.add(at, &kv).is_err(), "{kv:?}");
        }
    }
}
