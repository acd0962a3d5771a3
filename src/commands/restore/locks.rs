//! Finds the locks that restored data would give back to an earlier holder. Two clients could then act as the holder.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::Serialize;

use super::plan::RestorePlan;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::Progress;
use crate::member::{MemberInspection, open_snapshot};
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::{KeyBucketEntry, KeyVersion, Revision, open_key_space};
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The CRC-32C of an empty value, which names no client.
const EMPTY_CRC: u32 = 0;

/// A restored key with a lease, which can be a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Holder {
    /// The key.
    pub key: String,
    /// The id of its lease.
    pub lease: i64,
    /// The CRC-32C of its value, which usually names the client.
    pub value_crc: u32,
}

impl Holder {
    /// Returns whether a value with this CRC names the same client.
    fn has_value(&self, crc: u32) -> bool {
        crc == self.value_crc && crc != EMPTY_CRC
    }

    /// Returns the folder of one of etcd's own locks. These have a key for each client, which is named after its lease.
    fn lock_folder(&self) -> Option<&[u8]> {
        let folder = self.key.strip_suffix(&format!("{:x}", self.lease))?;
        folder.ends_with('/').then_some(folder.as_bytes())
    }
}

/// The last change of a key: its lease and the CRC of its value. A deletion has the lease 0.
type Change = (i64, u32);

/// Returns the keys of `holders` that another client holds in the data of `member`. Only its changes after the revision
/// `since` are read.
pub fn find_moved(
    member: Arc<SnapshotReader>,
    holders: &[Holder],
    since: i64,
    progress: &dyn Progress,
) -> Result<Vec<String>> {
    let keys: BTreeSet<_> = holders.iter().map(|holder| holder.key.as_bytes()).collect();
    let folders: BTreeSet<_> = holders.iter().filter_map(Holder::lock_folder).collect();
    let mut changes = BTreeMap::<Vec<u8>, Change>::new();
    let mut scan = RevisionScan::all(member, KeyRange::with_prefix(b"")).starting_at(since.saturating_add(1));
    scan.visit(progress, &mut |KeyBucketEntry { kv, .. }| {
        let folder = || kv.key.iter().rposition(|byte| *byte == b'/').and_then(|slash| kv.key.get(..=slash));
        if keys.contains(kv.key) || (!folders.is_empty() && folder().is_some_and(|folder| folders.contains(folder))) {
            changes.insert(kv.key.to_vec(), (kv.lease, crc32c::crc32c(kv.value)));
        }
        ControlFlow::Continue(())
    })?;
    let has_moved = |holder: &&Holder| match (changes.get(holder.key.as_bytes()), holder.lock_folder()) {
        // A client that has registered again has a new lease, but the same value.
        (Some(&(lease, value_crc)), _) if lease != 0 => lease != holder.lease && !holder.has_value(value_crc),
        // The next holder of one of etcd's locks has another key, so the old key alone would make the lock look free.
        (_, Some(folder)) => {
            let keys = changes.range(folder.to_vec()..).take_while(|(key, _)| key.starts_with(folder));
            let values: Vec<_> = keys.filter(|(_, (lease, _))| *lease != 0).map(|(_, (_, crc))| *crc).collect();
            !values.is_empty() && !values.into_iter().any(|crc| holder.has_value(crc))
        }
        // Nobody holds a key that is deleted or has no lease.
        (_, None) => false,
    };
    Ok(holders.iter().filter(has_moved).map(|holder| holder.key.clone()).collect())
}

/// Applies [`find_moved`] to the member that a restore replaces. Old data that is behind the restored data, or can't be
/// read, shows nothing, and must not prevent its replacement.
pub(super) fn find_replaced(
    old: &MemberInspection,
    plan: &RestorePlan<'_>,
    holders: &[Holder],
    progress: &dyn Progress,
) -> Result<Vec<String>> {
    if holders.is_empty() {
        return Ok(Vec::new());
    }
    let moved = open_member(old, progress).and_then(|member| {
        let revision = member.current_revision();
        let last_shared = last_put(plan.snapshot, plan.revision.min(revision))?;
        let is_same_timeline = last_shared.map_or(Ok(false), |put| has_put(&member, &put, progress))?;
        if is_same_timeline && revision <= plan.revision {
            return Ok(Vec::new());
        }
        // One timeline differs only after the restored revision. But a lock with a queue needs its unchanged keys too.
        let has_queues = holders.iter().any(|holder| holder.lock_folder().is_some());
        find_moved(member, holders, if is_same_timeline && !has_queues { plan.revision } else { 0 }, progress)
    });
    match moved {
        Err(Error::Interrupted) => Err(Error::Interrupted),
        moved => Ok(moved.unwrap_or_default()),
    }
}

/// Opens the database in place, unless the WAL has later writes. Adding these needs a copy.
fn open_member(old: &MemberInspection, progress: &dyn Progress) -> Result<Arc<SnapshotReader>> {
    let keys = &Identities::default();
    let has_later_writes = old.last_write_index > old.applied_index;
    let with_wal = || {
        SnapshotReader::from_snapshot_file(open_snapshot(&Location::local(&old.data_dir), keys, progress)?, progress)
    };
    let in_place =
        || SnapshotReader::open_snapshot(&Location::local(old.data_dir.join("member/snap/db")), keys, progress);
    let opened = match has_later_writes.then(with_wal) {
        Some(opened @ (Ok(_) | Err(Error::Interrupted))) => opened,
        _ => in_place(),
    };
    opened.map(Arc::new)
}

/// Returns the last put up to `revision`. A database can only be read forwards, so the search begins ever earlier.
fn last_put(snapshot: &VerifiedSnapshot, revision: i64) -> Result<Option<KeyVersion>> {
    let (database, corrupt) = (snapshot.database(), |error| read_error(error, snapshot.path()));
    let bucket = open_key_space(database).map_err(corrupt)?.key_bucket;
    for distance in (0..i64::BITS - 1).map(|exponent| 1_i64 << exponent) {
        let (start, mut last) = (Revision { main: (revision - distance).max(0), sub: 0 }, None);
        let visited = database.for_each_entry_from(&bucket, &start.to_bytes(), &mut |entry| {
            let Some(entry) = KeyBucketEntry::parse_entry(&entry).ok().filter(|one| one.at.revision.main <= revision)
            else {
                return ControlFlow::Break(());
            };
            if !entry.at.tombstone && !entry.kv.key.is_empty() {
                last = Some(KeyVersion::from(&entry));
            }
            ControlFlow::Continue(())
        });
        visited.map_err(corrupt)?;
        if last.is_some() || start.main == 0 {
            return Ok(last);
        }
    }
    Ok(None)
}

fn has_put(member: &Arc<SnapshotReader>, put: &KeyVersion, progress: &dyn Progress) -> Result<bool> {
    let scan = RevisionScan::all(Arc::clone(member), KeyRange::single_key(&put.key));
    let mut is_found = false;
    scan.starting_at(put.mod_revision).ending_at(put.mod_revision).visit(progress, &mut |entry| {
        is_found |= KeyVersion::from(&entry) == *put;
        ControlFlow::Continue(())
    })?;
    Ok(is_found)
}
