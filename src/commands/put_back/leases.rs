//! Decides what may be written to a key with a lease. Such a key belongs to a running program.
//!
//! An old value under the lease of another program would hand its lock to the earlier holder. A key without its lease
//! would stay for ever.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::{PlannedChange, PlannedChangeKind};
use crate::base::error::Result;
use crate::client::ClusterKeyReader;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::{UNKNOWN_LEASE_TTL, is_lock_key};

/// Why a lease forbids a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// This lease has the key now, and had not in the old version.
    Held(i64),
    /// The lease of the missing key has ended, so the key would be gone anyway.
    Ended,
    /// The missing key was a place in the queue of a lock. Its program may have released it, and would not do so again.
    Released,
    /// The cluster has not shown that this is still the lease of the missing key. A client can choose a used id.
    Unproven(i64),
}

impl Obstacle {
    /// Says what has become of the lease of a key.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Held(lease) => format!("lease {lease:x}"),
            Self::Ended => "its lease has ended".to_owned(),
            Self::Released => "its lock was released".to_owned(),
            Self::Unproven(lease) => format!("{lease:x} may no longer be its lease"),
        }
    }
}

/// A change whose key has a lease now, or had one in the old version.
#[derive(Debug)]
pub(super) struct Leased {
    /// Its `lease` is the one that the key has now.
    pub(super) change: PlannedChange,
    /// The lease of the old version, or 0.
    pub(super) old: i64,
}

/// The granted times to live of some leases.
pub(super) struct Leases {
    /// 0 for a lease that has ended. A lease without an answer is missing.
    live: BTreeMap<i64, i64>,
    stored: HashMap<i64, i64>,
}

impl Leases {
    pub(super) async fn ask(
        changes: &[Leased],
        data: &[Arc<SnapshotReader>],
        cluster: &ClusterKeyReader,
    ) -> Result<Self> {
        let ids: BTreeSet<_> =
            changes.iter().flat_map(|one| [one.old, one.change.lease]).filter(|id| *id != 0).collect();
        let mut stored = HashMap::new();
        for reader in data.iter().filter(|_| !ids.is_empty()) {
            stored.extend(reader.stored_leases()?.into_iter().map(|lease| (lease.id, lease.ttl)));
        }
        Ok(Self { live: cluster.granted_ttls(&ids).await, stored })
    }

    /// Returns the lease with which a key is written.
    pub(super) fn choose(&self, Leased { change, old }: &Leased) -> std::result::Result<i64, Obstacle> {
        let (now, old) = (change.lease, *old);
        match change.action {
            PlannedChangeKind::Create if is_lock_key(&change.key, old) => Err(Obstacle::Released),
            PlannedChangeKind::Create => self.check(old),
            _ if now == 0 => Ok(self.check(old).unwrap_or(0)),
            _ if now != old && self.live.get(&now) != Some(&0) => Err(Obstacle::Held(now)),
            _ => Ok(now),
        }
    }

    /// Does the same as [`Self::choose`], but never lets a value that had a lease be written without one.
    pub(super) fn require(&self, one: &Leased) -> std::result::Result<i64, Obstacle> {
        let lease = self.choose(one)?;
        if one.old != 0 && (lease == 0 || self.live.get(&lease) == Some(&0)) { self.check(one.old) } else { Ok(lease) }
    }

    /// Returns the time to live with which a lease of the data is granted again.
    pub(super) fn stored_ttl(&self, old: i64) -> i64 {
        self.stored.get(&old).copied().unwrap_or(UNKNOWN_LEASE_TTL)
    }

    /// Returns a lease of the data if it still lives.
    fn check(&self, old: i64) -> std::result::Result<i64, Obstacle> {
        match self.live.get(&old) {
            Some(0) => Err(Obstacle::Ended),
            Some(ttl) if self.stored.get(&old).is_none_or(|stored| stored == ttl) => Ok(old),
            _ => Err(Obstacle::Unproven(old)),
        }
    }
}
