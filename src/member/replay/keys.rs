//! The live keys that the entries of a WAL can read or change, and the new entries of bucket `key`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bbolt::Defect;

use super::Step;
use super::ranges::{RangeSet, key_range};
use super::spool::{Span, Spool};
use crate::base::error::{Result, read_error};
use crate::base::progress::Progress;
use crate::snapshot::extend::visit_stored;
use crate::snapshot::raft::requests::{Body, Compare, Op, Put, Txn};
use crate::snapshot::read::KeyRange;
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets};
use crate::snapshot::verify::VerifiedSnapshot;

/// The newest version of a live key. The default is what a comparison sees of a missing key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Version {
    create_revision: i64,
    pub(super) mod_revision: i64,
    /// 1 for the first version of a key.
    number: i64,
    pub(super) lease: i64,
    place: Option<Place>,
}

/// Where the entry with a value is stored.
#[derive(Debug, Clone, Copy)]
enum Place {
    Database(RevisionKey),
    Spool(Span),
}

/// The keys and the leases that requests refer to.
#[derive(Default)]
pub(super) struct Wanted {
    ranges: Vec<KeyRange>,
    leases: BTreeSet<i64>,
}

impl Wanted {
    pub(super) fn add(&mut self, body: &Body, spool: &mut Spool<'_>) -> Step<()> {
        match body {
            Body::Put(put) => self.add_put(put, spool),
            Body::Delete(delete) => self.add_range(&delete.key, &delete.end, spool),
            Body::Txn(txn) => self.add_txn(txn, spool),
            Body::Revoke(id) => self.add_lease(*id, spool),
            _ => Ok(()),
        }
    }

    /// Returns a revision before which no wanted key has its newest version, or `None` if none is live.
    fn find_oldest(&self, database: &VerifiedSnapshot) -> Option<i64> {
        let are_single = self.ranges.iter().all(|range| *range == KeyRange::single_key(range.start()));
        let Some(newest) = database.newest.as_ref().filter(|_| are_single) else { return Some(0) };
        newest.find_oldest(self.ranges.iter().map(KeyRange::start), &self.leases)
    }

    fn add_txn(&mut self, txn: &Txn, spool: &mut Spool<'_>) -> Step<()> {
        txn.compares.iter().try_for_each(|compare| self.add_range(&compare.key, &compare.end, spool))?;
        txn.ops().try_for_each(|op| match op {
            Op::Range(_) => Ok(()),
            Op::Put(put) => self.add_put(put, spool),
            Op::Delete(delete) => self.add_range(&delete.key, &delete.end, spool),
            Op::Txn(nested) => self.add_txn(nested, spool),
        })
    }

    fn add_put(&mut self, put: &Put, spool: &mut Spool<'_>) -> Step<()> {
        // The user needs the permission for all keys of the lease.
        self.add_lease(put.lease, spool)?;
        self.add_range(&put.key, &[], spool)
    }

    fn add_range(&mut self, key: &[u8], end: &[u8], spool: &mut Spool<'_>) -> Step<()> {
        self.ranges.push(key_range(key, end));
        spool.reserve(key.len() + key.len().max(end.len()))
    }

    fn add_lease(&mut self, id: i64, spool: &mut Spool<'_>) -> Step<()> {
        if id != 0 && self.leases.insert(id) { spool.reserve(0) } else { Ok(()) }
    }
}

/// The wanted part of the key space.
pub(super) struct Keys<'a> {
    pub(super) database: &'a VerifiedSnapshot,
    pub(super) spool: Spool<'a>,
    /// The revision after the last finished request.
    pub(super) revision: i64,
    /// The new entries of bucket `key`.
    pub(super) changes: Vec<(RevisionKey, Span)>,
    /// Number of changes of the current request.
    pending: i64,
    live: BTreeMap<Vec<u8>, Version>,
    /// The keys of each lease.
    attached: BTreeMap<i64, BTreeSet<Vec<u8>>>,
}

impl<'a> Keys<'a> {
    /// Reads the wanted keys. As in etcd, a key whose lease is missing does not belong to a later lease with this id.
    pub(super) fn load(
        database: &'a VerifiedSnapshot,
        wanted: Wanted,
        has_lease: &dyn Fn(i64) -> bool,
        spool: Spool<'a>,
        progress: &dyn Progress,
    ) -> Step<Self> {
        let revision = database.contents().current_revision();
        let (live, attached) = Default::default();
        let mut keys = Self { database, spool, revision, changes: Vec::new(), pending: 0, live, attached };
        if wanted.ranges.is_empty() && wanted.leases.is_empty() {
            return Ok(keys);
        }
        let first = wanted.find_oldest(database).unwrap_or(revision);
        let (ranges, mut result) = (RangeSet::from_iter(wanted.ranges), Ok(()));
        visit_stored(database, first..=revision, progress, &mut |entry| {
            let kv = parse(entry.stored_value, database)?;
            if entry.at.tombstone || !(ranges.contains(kv.key) || wanted.leases.contains(&kv.lease)) {
                keys.remove(kv.key);
            } else if result.is_ok() {
                result = keys.insert(&kv, Place::Database(entry.at), has_lease(kv.lease));
            }
            Ok(())
        })?;
        result.map(|()| keys)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Version> {
        self.live.get(key)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.live.keys()
    }

    pub(super) fn of_lease(&self, id: i64) -> impl Iterator<Item = &Vec<u8>> {
        self.attached.get(&id).into_iter().flatten()
    }

    fn range(&self, range: KeyRange) -> impl Iterator<Item = (&Vec<u8>, &Version)> {
        self.live.range(range.start().to_vec()..).take_while(move |(key, _)| range.contains(key))
    }

    pub(super) fn value(&self, version: &Version) -> Result<Vec<u8>> {
        let stored = match version.place {
            Some(Place::Spool(span)) => self.spool.read(span)?,
            Some(Place::Database(at)) => {
                let database = self.database.database();
                let find = |bucket| database.get(&bucket, &at.to_bytes());
                let found = database.bucket(buckets::KEY).and_then(|bucket| bucket.map_or(Ok(None), find));
                found.map_err(|error| read_error(error, self.database.path()))?.unwrap_or_default()
            }
            None => Vec::new(),
        };
        Ok(parse(&stored, self.database)?.value.to_vec())
    }

    /// Returns whether a comparison is true for all keys in its range.
    pub(super) fn satisfy(&self, compare: &Compare) -> Result<bool> {
        const VALUE: i32 = 3;
        let holds = |version: &Version| -> Result<bool> {
            let order = match compare.target {
                0 => version.number.cmp(&compare.version),
                1 => version.create_revision.cmp(&compare.create_revision),
                2 => version.mod_revision.cmp(&compare.mod_revision),
                VALUE => self.value(version)?.cmp(&compare.value),
                4 => version.lease.cmp(&compare.lease),
                _ => Ordering::Equal,
            };
            Ok(match compare.result {
                0 => order.is_eq(),
                1 => order.is_gt(),
                2 => order.is_lt(),
                3 => order.is_ne(),
                _ => true,
            })
        };
        let mut versions = self.range(key_range(&compare.key, &compare.end)).peekable();
        if versions.peek().is_none() {
            return Ok(compare.target != VALUE && holds(&Version::default())?);
        }
        versions.try_fold(true, |all, (_, version)| Ok(all && holds(version)?))
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8], lease: i64) -> Step<()> {
        let mod_revision = self.revision + 1;
        let (create_revision, version) =
            self.get(key).map_or((mod_revision, 1), |old| (old.create_revision, old.number.wrapping_add(1)));
        let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
        let span = self.record(&kv, false)?;
        self.insert(&kv, Place::Spool(span), lease != 0)
    }

    pub(super) fn delete_range(&mut self, key: &[u8], end: &[u8]) -> Step<()> {
        self.delete(self.range(key_range(key, end)).map(|(key, _)| key.clone()).collect())
    }

    pub(super) fn delete_lease(&mut self, id: i64) -> Step<()> {
        let keys = self.attached.remove(&id).unwrap_or_default();
        self.delete(Vec::from_iter(keys))
    }

    fn delete(&mut self, keys: Vec<Vec<u8>>) -> Step<()> {
        keys.into_iter().try_for_each(|key| {
            self.remove(&key);
            self.record(&KeyValue { key: &key, ..KeyValue::default() }, true).map(drop)
        })
    }

    /// Ends a request. Returns whether it has changed a key, and so has raised the revision.
    pub(super) fn commit(&mut self) -> bool {
        let has_changed = std::mem::take(&mut self.pending) > 0;
        self.revision += i64::from(has_changed);
        has_changed
    }

    fn record(&mut self, kv: &KeyValue<'_>, tombstone: bool) -> Step<Span> {
        let mut stored = Vec::new();
        kv.encode(&mut stored);
        let span = self.spool.append(&stored)?;
        let revision = Revision { main: self.revision + 1, sub: self.pending };
        self.changes.push((RevisionKey { revision, tombstone }, span));
        self.pending += 1;
        Ok(span)
    }

    fn insert(&mut self, kv: &KeyValue<'_>, place: Place, is_attached: bool) -> Step<()> {
        let KeyValue { key, create_revision, mod_revision, version: number, lease, .. } = *kv;
        let old = self.remove(key);
        if old.is_none() {
            self.spool.reserve(key.len())?;
        }
        if is_attached {
            if old.is_none_or(|old| old.lease == 0) {
                self.spool.reserve(key.len())?;
            }
            self.attached.entry(lease).or_default().insert(key.to_vec());
        }
        self.live.insert(key.to_vec(), Version { create_revision, mod_revision, number, lease, place: Some(place) });
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Option<Version> {
        let old = self.live.remove(key)?;
        if self.attached.get_mut(&old.lease).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            self.attached.remove(&old.lease);
        }
        Some(old)
    }
}

fn parse<'a>(stored: &'a [u8], database: &VerifiedSnapshot) -> Result<KeyValue<'a>> {
    KeyValue::parse_message(stored)
        .map_err(|reason| read_error(Defect::new("value-malformed", reason), database.path()))
}
