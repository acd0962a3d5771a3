//! Decides for which leases the cluster is asked for the time to live.
//!
//! A lease is asked for once. But a client can revoke a lease, and use its id again with another time to live. A watch
//! shows no revocation, only the deletion of all keys of the lease. So one key of each lease is tracked, and the lease is
//! asked for again if it is used after this key has left it.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::mem;

use crate::client::ReceivedChange;
use crate::snapshot::schema::KeyValue;

/// Maximum number of tracked leases, which need about 50 bytes each. With more, all are forgotten and asked for again.
const MAX_LEASES: usize = 400_000;

/// The leases whose time to live is recorded, or will be asked for.
#[derive(Default)]
pub(super) struct Leases {
    /// The hash of the tracked key of each lease.
    key_of_lease: HashMap<i64, u64>,
    lease_of_key: HashMap<u64, i64>,
    hasher: RandomState,
    unasked: BTreeSet<i64>,
}

impl Leases {
    pub(super) fn add(&mut self, change: &ReceivedChange) {
        if change.lease == 0 && self.lease_of_key.is_empty() {
            return;
        }
        let Ok(kv) = KeyValue::parse_message(&change.stored_value) else { return };
        let key = self.hasher.hash_one(kv.key);
        if let Some(&left) = self.lease_of_key.get(&key).filter(|lease| **lease != change.lease) {
            self.forget(left);
        }
        if change.lease != 0 && !self.key_of_lease.contains_key(&change.lease) {
            if self.key_of_lease.len() >= MAX_LEASES {
                self.key_of_lease.clear();
                self.lease_of_key.clear();
            }
            self.key_of_lease.insert(change.lease, key);
            self.lease_of_key.insert(key, change.lease);
            self.unasked.insert(change.lease);
        }
    }

    /// Makes the next use of a lease count as its first one.
    pub(super) fn forget(&mut self, lease: i64) {
        if let Some(key) = self.key_of_lease.remove(&lease) {
            self.lease_of_key.remove(&key);
        }
    }

    /// Removes and returns the leases that must be asked for.
    pub(super) fn take_unasked(&mut self) -> BTreeSet<i64> {
        mem::take(&mut self.unasked)
    }

    /// Takes back leases that got no answer.
    pub(super) fn retry(&mut self, leases: BTreeSet<i64>) {
        for lease in leases {
            if self.unasked.len() < MAX_LEASES {
                self.unasked.insert(lease);
            } else {
                self.forget(lease);
            }
        }
    }
}
