//! Counts the live keys of a database.
//!
//! A key is live if its last entry is a put and not a deletion, as in `etcdutl`. The stored fields `create_revision`
//! and `version` are ignored, because they can be wrong in a damaged file.
//!
//! The counter stores a 64-bit hash of each live key, which takes 10 to 20 bytes of memory. If two keys had
//! equal hashes, the count would be one too small. With ten million keys, this happens once in 400,000 counts.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bbolt::{Database, DatabaseVisitor, Defect, EntryRef, ReadAt};
use hashbrown::{HashMap, HashSet};

use super::digest::ValueFacts;
use super::needs::Labels;
use super::newest::NewestVersions;
use crate::base::error::Result;
use crate::base::progress::{Progress, check_database};
use crate::snapshot::schema::{KeyValue, RevisionKey, buckets};

/// Maximum number of lease ids that are kept in memory to find keys with missing leases. If a database has more leases,
/// its keys are not checked for missing leases.
pub(super) const MAX_LEASES: usize = 1 << 20;

/// A put or a deletion of a key. Contains the hash of the key instead of the key.
#[derive(Debug, Clone, Copy)]
pub(super) struct HashedKeyOperation {
    key_hash: u64,
    is_put: bool,
    lease_id: i64,
    /// True for a put whose lease is missing from the database.
    has_missing_lease: bool,
    is_of_kubernetes: bool,
    /// The id in [`Labels`], for the put of an encrypted value.
    label: Option<u8>,
}

/// Hashes the keys of puts and deletions, and checks whether the leases of the keys exist. Each thread has its own
/// clone of the hasher.
#[derive(Debug, Clone)]
pub(super) struct OperationHasher {
    /// Hash function for keys. Its seed is random, so that a crafted file can't cause equal hashes.
    random_state: RandomState,
    /// Sorted ids of the leases in the database. `None` means that the leases of keys are not checked.
    leases: Option<Arc<[i64]>>,
    labels: Arc<Labels>,
}

impl OperationHasher {
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        self.random_state.hash_one(key)
    }

    pub(super) fn operation(&self, key_hash: u64, lease_id: i64, is_tombstone: bool) -> HashedKeyOperation {
        let is_lease_stored = || self.leases.as_ref().is_none_or(|leases| leases.binary_search(&lease_id).is_ok());
        HashedKeyOperation {
            key_hash,
            is_put: !is_tombstone,
            lease_id,
            has_missing_lease: !is_tombstone && lease_id != 0 && !is_lease_stored(),
            is_of_kubernetes: false,
            label: None,
        }
    }

    /// Like [`Self::operation`], with the facts about Kubernetes.
    pub(super) fn classify(&self, facts: &ValueFacts<'_>, is_tombstone: bool) -> HashedKeyOperation {
        let label = (!is_tombstone && !facts.label.is_empty()).then(|| self.labels.id(facts.label));
        let is_of_kubernetes = facts.is_of_kubernetes || label.is_some();
        HashedKeyOperation { is_of_kubernetes, label, ..self.operation(facts.key_hash, facts.lease, is_tombstone) }
    }
}

/// Counts the live keys of a database. The caller passes the operations of all entries in order of revision.
#[derive(Debug)]
pub(super) struct LiveKeyCounter {
    hasher: OperationHasher,
    /// Each live key is either here or in `others`.
    of_kubernetes: HashSet<u64>,
    others: HashSet<u64>,
    encrypted: HashMap<u64, u8>,
    with_missing_lease: HashSet<u64>,
}

impl LiveKeyCounter {
    /// Creates a counter. `stored_lease_ids` are the ids of the leases in the database. `None` means that the leases of
    /// keys are not checked.
    pub(super) fn new(stored_lease_ids: Option<Vec<i64>>) -> Self {
        let leases = stored_lease_ids.map(|mut leases| {
            leases.sort_unstable();
            leases.into()
        });
        let hasher = OperationHasher { random_state: RandomState::new(), leases, labels: Arc::default() };
        Self {
            hasher,
            of_kubernetes: HashSet::default(),
            others: HashSet::default(),
            encrypted: HashMap::default(),
            with_missing_lease: HashSet::default(),
        }
    }

    pub(super) fn hasher(&self) -> &OperationHasher {
        &self.hasher
    }

    /// Applies the operation of the next entry. Entries must come in order of revision.
    pub(super) fn apply(&mut self, operation: HashedKeyOperation) {
        let HashedKeyOperation { key_hash, is_put, has_missing_lease, is_of_kubernetes, label, .. } = operation;
        if let Some(label) = label {
            self.encrypted.insert(key_hash, label);
        } else if !self.encrypted.is_empty() {
            self.encrypted.remove(&key_hash);
        }
        for (keys, contains_key) in [
            (&mut self.of_kubernetes, is_put && is_of_kubernetes),
            (&mut self.others, is_put && !is_of_kubernetes),
            (&mut self.with_missing_lease, has_missing_lease),
        ] {
            if contains_key {
                keys.insert(key_hash);
            } else if !keys.is_empty() {
                keys.remove(&key_hash);
            }
        }
    }

    /// Does the same as [`Self::apply`] for `newest`.
    pub(super) fn locate(&self, newest: &mut NewestVersions, revision: i64, operation: HashedKeyOperation) {
        if newest.by_key.is_empty() {
            newest.random_state.clone_from(&self.hasher.random_state);
        }
        if operation.is_put {
            newest.by_key.insert(operation.key_hash, (revision, operation.lease_id));
        } else {
            newest.by_key.remove(&operation.key_hash);
        }
    }

    /// Returns the number of live keys.
    pub(super) fn live_key_count(&self) -> u64 {
        (self.of_kubernetes.len() + self.others.len()) as u64
    }

    pub(super) fn has_kubernetes_keys(&self) -> bool {
        !self.of_kubernetes.is_empty()
    }

    /// Returns the names of the keys that have encrypted the live values.
    pub(super) fn encryption_keys(&self) -> Vec<String> {
        self.hasher.labels.names(&self.encrypted.values().copied().collect())
    }

    /// Returns the number of live keys whose lease is missing from the database.
    pub(super) fn missing_leases(&self) -> u64 {
        self.with_missing_lease.len() as u64
    }
}

/// Returns the number of live keys for which `should_count_key` returns true. The database must be valid,
/// because damaged entries are not counted and cause no error.
///
/// # Errors
/// The errors of [`check_database`].
pub(crate) fn count_matching<R: ReadAt>(
    database: &Database<R>,
    should_count_key: &dyn Fn(&[u8]) -> bool,
    progress: &dyn Progress,
) -> Result<u64> {
    let mut visitor = FilteredKeyVisitor { counter: LiveKeyCounter::new(None), is_key: false, should_count_key };
    check_database(database, &mut visitor, &|| Ok(()), progress)?;
    Ok(visitor.counter.live_key_count())
}

/// Visitor that counts the live keys for which `should_count_key` returns true.
struct FilteredKeyVisitor<'a> {
    counter: LiveKeyCounter,
    is_key: bool,
    should_count_key: &'a dyn Fn(&[u8]) -> bool,
}

impl DatabaseVisitor for FilteredKeyVisitor<'_> {
    type Accumulator = ();

    fn enter_bucket(&mut self, name: &[u8]) {
        self.is_key = name == buckets::KEY;
    }

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        if !self.is_key {
            return;
        }
        let (Ok(at), Ok(kv)) = (RevisionKey::parse(element.key), KeyValue::parse_message(element.value)) else {
            return;
        };
        if (self.should_count_key)(kv.key) {
            let hasher = self.counter.hasher();
            let operation = hasher.operation(hasher.hash(kv.key), 0, at.tombstone);
            self.counter.apply(operation);
        }
    }

    fn visit_defect(&mut self, _defect: Defect) {}
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counts_the_same_keys_as_a_map(
            records in proptest::collection::vec((0_u16..300, proptest::option::weighted(0.7, 0_i64..6)), 0..500),
            leases in proptest::collection::btree_set(1_i64..6, 0..6),
        ) {
            let leases: Vec<i64> = BTreeSet::into_iter(leases).collect();
            let mut counter = LiveKeyCounter::new(Some(leases.clone()));
            let mut live = BTreeMap::new();
            for (key, lease) in records {
                let hasher = counter.hasher();
                let lease_id = lease.unwrap_or_default();
                let operation = hasher.operation(hasher.hash(&key.to_be_bytes()), lease_id, lease.is_none());
                counter.apply(operation);
                match lease {
                    Some(lease) => live.insert(key, lease),
                    None => live.remove(&key),
                };
            }
            let with_missing_lease = live.values().filter(|lease| **lease != 0 && !leases.contains(lease)).count();
            prop_assert_eq!(counter.live_key_count(), live.len() as u64);
            prop_assert_eq!(counter.missing_leases(), with_missing_lease as u64);
        }
    }
}
