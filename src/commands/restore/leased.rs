//! Finds the restored keys that have a lease. They belong to programs, which may have moved on since.

use std::collections::{BTreeMap, BTreeSet};

use bbolt::{EntryMap, ReadAt};
use hashbrown::HashMap;
use prost::Message;
use serde::Serialize;

use super::locks::Holder;
use super::options::RewriteOptions;
use crate::base::error::Result;
use crate::snapshot::extend::read_bucket;
use crate::snapshot::schema::{Lease, Prefixes, UNKNOWN_LEASE_TTL, buckets};
use crate::snapshot::verify::{LeasedPut, VerifiedSnapshot};

/// Number of keys whose lease is kept by name.
const MAX_HOLDERS: usize = 1000;

/// The number of restored keys with a lease below one prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeasedKeys {
    /// The first two folders of the keys, as escaped text.
    pub prefix: String,
    /// Their number.
    pub count: u64,
}

/// The keys with a lease. Each needs about 30 bytes of memory.
#[derive(Debug, Default)]
pub(super) struct Leased {
    /// Sorted by prefix.
    pub(super) counts: Vec<LeasedKeys>,
    /// The first keys that can be locks, with their leases and the CRCs of their values.
    holders: BTreeMap<Vec<u8>, (i64, u32)>,
    /// The leases that have ended between an earlier restored revision and the snapshot.
    pub(super) ended: BTreeSet<i64>,
    /// The leases that the snapshot lacks, although its live keys refer to them.
    pub(super) missing: BTreeSet<i64>,
}

impl Leased {
    /// Reads the keys, unless none can have a lease.
    pub(super) fn read(
        snapshot: &VerifiedSnapshot<impl ReadAt>,
        options: &RewriteOptions,
        revision: i64,
    ) -> Result<Self> {
        let (is_earlier, mut found) = (revision < snapshot.contents().current_revision(), Self::default());
        let has_leases = snapshot.contents().leases > 0 || options.removals.drop_missing_leases;
        if options.removals.drop_leases || !(is_earlier || has_leases) {
            return Ok(found);
        }
        let (mut keys, mut holders, mut prefixes) = (HashMap::new(), HashMap::new(), Prefixes::default());
        snapshot.visit_leases(revision, &mut |hash, put| match put {
            None => {
                keys.remove(&hash);
                holders.remove(&hash);
            }
            Some(LeasedPut { key, lease, lock_crc }) if options.includes(key) => {
                keys.insert(hash, (prefixes.position(key), lease));
                if let Some(crc) = lock_crc.filter(|_| holders.len() < MAX_HOLDERS || holders.contains_key(&hash)) {
                    holders.insert(hash, (key.to_vec(), (lease, crc)));
                }
            }
            Some(_) => {}
        })?;
        let stored = read_bucket(snapshot, buckets::LEASE)?;
        let lacking =
            keys.values().map(|(_, lease)| *lease).filter(|lease| !stored.contains_key(&lease.to_be_bytes()[..]));
        if is_earlier {
            found.ended = lacking.collect();
        } else if options.removals.drop_missing_leases {
            found.missing = lacking.collect();
        }
        keys.retain(|_, (_, lease)| !found.missing.contains(lease));
        found.holders = holders.into_values().filter(|(_, (lease, _))| !found.missing.contains(lease)).collect();
        let counts = prefixes.count(keys.into_values().map(|(position, _)| position));
        Ok(Self { counts: counts.into_iter().map(|(prefix, count)| LeasedKeys { prefix, count }).collect(), ..found })
    }

    /// Returns the bucket of the leases with the ended ones. Without them, their keys would stay for ever.
    pub(super) fn add_ended(&self, mut stored: EntryMap) -> EntryMap {
        let grant = |&id: &i64| {
            (id.to_be_bytes().to_vec(), Lease { id, ttl: UNKNOWN_LEASE_TTL, remaining_ttl: 0 }.encode_to_vec())
        };
        stored.extend(self.ended.iter().map(grant));
        stored
    }

    pub(super) fn list_holders(&self) -> Vec<Holder> {
        let describe = |(key, &(lease, value_crc)): (&Vec<u8>, _)| {
            Some(Holder { key: str::from_utf8(key).ok()?.to_owned(), lease, value_crc })
        };
        self.holders.iter().filter_map(describe).collect()
    }

    pub(super) fn warning(&self) -> Option<String> {
        let count = self.ended.len();
        (count > 0).then(|| {
            format!(
                "{count} leases have ended after this revision. They are restored, and their keys expire \
                 {UNKNOWN_LEASE_TTL} seconds after the start"
            )
        })
    }
}
