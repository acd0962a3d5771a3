//! Counts the keys that were written after a revision, by prefix. It reads only these writes, and needs no index.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use hashbrown::HashMap;

use super::{KeyRange, RevisionScan, SnapshotReader};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::file::hash_key;
use crate::snapshot::schema::{KeyBucketEntry, Prefixes};

/// Returns the number of keys that were put or deleted after the revision `after`, for each of the [`Prefixes`].
/// Without a revision, all live keys count.
pub fn count_written(
    reader: Arc<SnapshotReader>,
    after: Option<i64>,
    progress: &dyn Progress,
) -> Result<BTreeMap<String, u64>> {
    let (mut keys, mut prefixes) = (HashMap::new(), Prefixes::default());
    let scan = RevisionScan::all(reader, KeyRange::with_prefix(b""));
    scan.starting_at(after.unwrap_or_default().saturating_add(1)).visit(
        progress,
        &mut |KeyBucketEntry { at, kv }| {
            if at.tombstone && after.is_none() {
                keys.remove(&hash_key(kv.key));
            } else {
                keys.insert(hash_key(kv.key), prefixes.position(kv.key));
            }
            ControlFlow::Continue(())
        },
    )?;
    Ok(prefixes.count(keys.into_values()))
}
