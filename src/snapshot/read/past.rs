//! Describes the keys at an earlier revision from the last entries of a database, so that it needs no index.

use std::ops::ControlFlow;
use std::sync::Arc;

use hashbrown::HashMap;

use super::{KeyRange, RevisionScan, SnapshotReader};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::file::hash_key;
use crate::snapshot::schema::{KeyBucketEntry, KeyVersion, Revision};

/// Factor by which the search for the last writes goes back further, if it has found too few keys.
const WIDENING: usize = 8;

/// Returns the `count` versions that were written last up to the revision `up_to`, newest first. All are live at that
/// revision, or at the last compaction if that is later.
pub fn find_last_written(
    reader: &Arc<SnapshotReader>,
    up_to: i64,
    count: usize,
    progress: &dyn Progress,
) -> Result<Vec<KeyVersion>> {
    let live_at = up_to.max(reader.compact_revision().unwrap_or_default());
    let mut entries = count.max(1);
    loop {
        let first = find_start(reader, up_to, entries, progress)?;
        let mut live: HashMap<_, Revision> = HashMap::new();
        visit(reader, first, live_at, progress, |KeyBucketEntry { at, kv }| {
            if at.tombstone || at.revision.main > up_to {
                live.remove(&hash_key(kv.key));
            } else {
                live.insert(hash_key(kv.key), at.revision);
            }
        })?;
        if live.len() < count && first > 0 {
            entries = entries.saturating_mul(WIDENING);
            continue;
        }
        let mut newest: Vec<_> = live.into_values().collect();
        newest.sort_unstable();
        let newest = newest.split_off(newest.len().saturating_sub(count));
        let mut versions = Vec::new();
        visit(reader, newest.first().map_or(up_to, |oldest| oldest.main), up_to, progress, |entry| {
            versions.extend(newest.binary_search(&entry.at.revision).is_ok().then(|| KeyVersion::from(&entry)));
        })?;
        versions.reverse();
        return Ok(versions);
    }
}

/// Returns the last revision from which there are so many `entries` up to `last`, or 0. Revisions can have any gaps.
fn find_start(reader: &Arc<SnapshotReader>, last: i64, entries: usize, progress: &dyn Progress) -> Result<i64> {
    let (mut enough, mut too_few) = (0, last.saturating_add(1));
    while too_few - enough > 1 {
        let (middle, mut found) = (enough.midpoint(too_few), 0);
        scan(reader, middle, last).visit(progress, &mut |_| {
            found += 1;
            if found < entries { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        *(if found < entries { &mut too_few } else { &mut enough }) = middle;
    }
    Ok(enough)
}

/// Returns the number of live keys at a revision that is not compacted.
pub fn count_keys_at(reader: &Arc<SnapshotReader>, revision: i64, progress: &dyn Progress) -> Result<u64> {
    // For each key that was written later: whether it existed at the revision, and whether it exists now.
    let mut written = HashMap::new();
    visit(reader, revision.saturating_add(1), i64::MAX, progress, |KeyBucketEntry { at, kv }| {
        let existed = at.tombstone || kv.version > 1;
        written.entry(hash_key(kv.key)).or_insert((existed, false)).1 = !at.tombstone;
    })?;
    let count = |change| written.values().filter(|found| **found == change).count() as u64;
    let (deleted, created) = (count((true, false)), count((false, true)));
    Ok((reader.stored_keys(progress)?.count + deleted).saturating_sub(created))
}

fn visit(
    reader: &Arc<SnapshotReader>,
    first: i64,
    last: i64,
    progress: &dyn Progress,
    mut visit_entry: impl FnMut(KeyBucketEntry<'_>),
) -> Result<()> {
    scan(reader, first, last).visit(progress, &mut |entry| {
        visit_entry(entry);
        ControlFlow::Continue(())
    })
}

fn scan(reader: &Arc<SnapshotReader>, first: i64, last: i64) -> RevisionScan {
    RevisionScan::all(Arc::clone(reader), KeyRange::with_prefix(b"")).starting_at(first).ending_at(last)
}
