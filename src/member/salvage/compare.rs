//! Compares the result of a salvage with another one, and its live keys with the WAL and the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;

use bbolt::{Database, FileSource};

use super::backup::Backup;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::{Progress, ProgressStage};
use crate::member::replay::ranges::key_range;
use crate::snapshot::extend::{read_bucket, visit_stored};
use crate::snapshot::file::{Salvage, SnapshotFile};
use crate::snapshot::raft::RaftEntry;
use crate::snapshot::raft::requests::{Body, Delete, Op, Put, Request, Txn};
use crate::snapshot::raft::wal::{WalEvent, visit_wal_dir};
use crate::snapshot::read::{HashKvVariant, SnapshotReader};
use crate::snapshot::schema::{KeyValue, Lease, buckets, parse_u64};
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::encryption::Identities;

/// Returns whether two databases have the same keys with their history, and the same leases, users and roles.
pub(super) fn has_same_data(one: &File, other: &File, path: &Path, progress: &dyn Progress) -> Result<bool> {
    let summarize = |file: &File| -> Result<_> {
        let keys = SnapshotReader::from_file(file, path, progress)?;
        let keys = keys.hash_kv(None, HashKvVariant::SkipsTombstone, progress)?;
        let source = file.try_clone().and_then(|copy| Ok(FileSource::new(copy, file.metadata()?.len())));
        let database = Database::open(source.map_err(Error::io("opening the copy of", path))?);
        let database = database.map_err(|error| read_error(error, path))?;
        let read = |name| buckets::bucket_entries(&database, name).map_err(|error| read_error(error, path));
        // etcd writes the defaults when it starts, so a result of the WAL alone lacks them.
        let is_default = |(key, value): &(Vec<u8>, Vec<u8>)| match &key[..] {
            buckets::AUTH_REVISION => parse_u64(value).is_ok_and(|revision| revision <= 1),
            _ => key == buckets::AUTH_ENABLED && *value == [0],
        };
        let auth: Vec<_> = read(buckets::AUTH)?.into_iter().filter(|entry| !is_default(entry)).collect();
        Ok((keys, auth, read(buckets::AUTH_USERS)?, read(buckets::AUTH_ROLES)?, read(buckets::LEASE)?))
    };
    Ok(summarize(one)? == summarize(other)?)
}

/// Adds the unchecked and the suspect keys of the database in `file` to its report. `wal_writes` counts all writes
/// in `wal_dir`.
pub(super) fn name_keys(
    file: &File,
    path: &Path,
    wal_dir: &Path,
    wal_writes: u64,
    backup: Option<&Backup>,
    report: &mut Salvage,
    progress: &dyn Progress,
) -> Result<()> {
    let file = SnapshotFile::from_file(file, path, &Identities::default())?;
    let database = VerifiedSnapshot::from_file(&file, true, progress)?;
    // A write makes at most one revision.
    let before_wal = report.revision.saturating_sub_unsigned(wal_writes);
    let has_loss = report.missing_revisions.iter().any(|(_, last)| *last > before_wal);
    let mut keys = Keys::read(&database, backup, has_loss, progress)?;
    let (mut done, mut result) = (0, Ok(()));
    // A WAL that can't be read checks nothing, and the report already says so.
    let _ = visit_wal_dir(wal_dir, &mut |event| {
        if let (WalEvent::Entry(entry), Ok(())) = (event, &result) {
            if let Some(request) = Request::parse(&entry.data).ok().filter(|_| entry.entry_type == RaftEntry::NORMAL) {
                keys.compare(&request.body);
            }
            done += entry.data.len() as u64;
            result = progress.report_progress(ProgressStage::Check, done, None);
        }
    });
    result?;
    let unchecked = keys.live.iter().filter(|(_, version)| !version.is_checked).map(|(key, _)| &key[..]);
    (report.unchecked_keys, report.unchecked_count) = Salvage::list_keys(unchecked);
    (report.suspect_keys, report.suspect_count) = Salvage::list_keys(keys.suspect.iter().map(Vec::as_slice));
    Ok(())
}

/// The newest version of a live key.
struct Version {
    value: blake3::Hash,
    lease: i64,
    /// True if the backup has this entry, or if a put in the WAL has its value and its lease.
    is_checked: bool,
}

/// The live keys of a result, compared with the requests so far.
struct Keys {
    live: BTreeMap<Vec<u8>, Version>,
    leases: BTreeSet<i64>,
    /// The keys whose last write has another result.
    suspect: BTreeSet<Vec<u8>>,
    /// True if a missing revision may be from the WAL. Then each write with a condition counts as done.
    has_loss: bool,
}

impl Keys {
    fn read(
        database: &VerifiedSnapshot,
        backup: Option<&Backup>,
        has_loss: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let mut live = BTreeMap::new();
        visit_stored(database, 0..=i64::MAX, progress, &mut |entry| {
            let KeyValue { key, value, lease, .. } = KeyValue::parse_message(entry.stored_value).unwrap_or_default();
            // A restore writes entries of the empty key, which no client sees.
            if entry.at.tombstone || key.is_empty() {
                live.remove(key);
            } else {
                let is_checked = backup.map_or(Ok(None), |backup| backup.check(entry))? == Some(true);
                live.insert(key.to_vec(), Version { value: blake3::hash(value), lease, is_checked });
            }
            Ok(())
        })?;
        let leases = read_bucket(database, buckets::LEASE)?.into_iter();
        let leases = leases.filter_map(|(id, value)| Some(Lease::parse(&id, &value).ok()?.id)).collect();
        Ok(Self { live, leases, suspect: BTreeSet::new(), has_loss })
    }

    fn compare(&mut self, body: &Body) {
        match body {
            Body::Put(put) => self.compare_put(put, true),
            Body::Delete(delete) => self.compare_delete(delete, true),
            Body::Txn(txn) => self.compare_txn(txn, true),
            _ => {}
        }
    }

    /// `is_done` is false if a condition may have kept etcd from running the request.
    fn compare_txn(&mut self, txn: &Txn, is_done: bool) {
        let can_fail = !txn.compares.is_empty();
        let is_done = is_done && (!can_fail || self.has_loss);
        for op in txn.branch(false).filter(|_| can_fail).chain(txn.branch(true)) {
            match op {
                Op::Put(put) => self.compare_put(put, is_done),
                Op::Delete(delete) => self.compare_delete(delete, is_done),
                Op::Txn(nested) => self.compare_txn(nested, is_done),
                Op::Range(_) => {}
            }
        }
    }

    fn compare_put(&mut self, put: &Put, is_done: bool) {
        let is_explained = match self.live.get_mut(&put.key) {
            Some(version) => {
                let is_equal = (put.ignore_lease || put.lease == version.lease)
                    && (put.ignore_value || blake3::hash(&put.value) == version.value);
                version.is_checked |= is_equal && !put.ignore_value;
                is_equal
            }
            // The key has ended with its lease.
            None => put.lease != 0 && !self.leases.contains(&put.lease),
        };
        if is_explained {
            self.suspect.remove(&put.key);
        } else if is_done {
            self.suspect.insert(put.key.clone());
        }
    }

    fn compare_delete(&mut self, delete: &Delete, is_done: bool) {
        let range = key_range(&delete.key, &delete.end);
        let inside = self.suspect.range(range.start().to_vec()..).take_while(|key| range.contains(key));
        for key in inside.filter(|key| !self.live.contains_key(*key)).cloned().collect::<Vec<_>>() {
            self.suspect.remove(&key);
        }
        let live = self.live.range(range.start().to_vec()..).map(|(key, _)| key);
        self.suspect.extend(live.take_while(|key| is_done && range.contains(key)).cloned());
    }
}
