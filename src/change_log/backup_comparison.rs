//! Compares the end of a backup with the recorded changes, to find out whether both belong to the same cluster.

use std::collections::BTreeSet;

use bbolt::Defect;

use crate::schema::{KeyValue, RevisionKey, buckets};
use crate::snapshot::VerifiedSnapshot;

/// Compares the last revisions of a backup with the same revisions in the change files.
pub(super) struct BackupComparison<'a> {
    backup: &'a VerifiedSnapshot,
    /// Keys whose last compared change is not in the backup. A compaction removes a put only if its key was changed
    /// again before the compaction. So if this set is not empty after the last change, the backup belongs to another
    /// history.
    keys_with_removed_change: BTreeSet<Vec<u8>>,
    /// True if at least one change is in the backup and in the change files.
    has_common_change: bool,
}

impl<'a> BackupComparison<'a> {
    pub(super) fn new(backup: &'a VerifiedSnapshot) -> Self {
        Self { backup, keys_with_removed_change: BTreeSet::new(), has_common_change: false }
    }

    /// Compares the next recorded change with the backup. Each change must be passed once, in order of revision.
    /// Returns false if the backup has a different change at this revision, or if it lacks a change that is newer than
    /// its last compaction.
    pub(super) fn compare_next_change(&mut self, at: RevisionKey, stored_value: &[u8]) -> Result<bool, Defect> {
        let database = self.backup.database();
        let Some(bucket) = database.bucket(buckets::KEY)? else { return Ok(false) };
        let value_in_backup = database.get(&bucket, &at.to_bytes())?;
        let is_in_backup = value_in_backup.as_deref() == Some(stored_value);
        self.has_common_change |= is_in_backup;
        let compact_revision = self.backup.contents().meta.compact_revision();
        let is_compacted = compact_revision.is_some_and(|compacted| at.revision.main <= compacted);
        if !is_compacted {
            return Ok(is_in_backup);
        }
        let Ok(kv) = KeyValue::parse_message(stored_value) else { return Ok(false) };
        if is_in_backup || at.tombstone {
            self.keys_with_removed_change.remove(kv.key);
        } else {
            self.keys_with_removed_change.insert(kv.key.to_vec());
        }
        if value_in_backup.is_some() {
            return Ok(is_in_backup);
        }
        // A put and a deletion with the same revision have different database keys.
        let opposite = RevisionKey { tombstone: !at.tombstone, ..at };
        Ok(database.get(&bucket, &opposite.to_bytes())?.is_none())
    }

    /// Returns whether the backup belongs to the recorded history, after all changes up to its end were compared.
    ///
    /// If no change could be compared, the cluster ids must be equal. Otherwise the ids are ignored, because a restored
    /// cluster has a new id, although its changes before the restore are the same.
    pub(super) fn has_same_history(&self, recorded_cluster_id: &str) -> bool {
        let has_equal_id = || self.backup.manifest().is_none_or(|manifest| manifest.cluster_id == recorded_cluster_id);
        self.keys_with_removed_change.is_empty() && (self.has_common_change || has_equal_id())
    }
}
