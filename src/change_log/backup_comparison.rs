//! Compares the end of a backup with the recorded changes, to find out whether both belong to the same cluster.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bbolt::{Defect, EntryMap};

use super::change_file::RecordedRevision;
use crate::schema::{KeyValue, buckets};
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

    /// Compares the next recorded revision with the backup. Each revision must be passed once, in ascending order.
    /// Returns false if the backup has other changes at this revision, or if it lacks a change that is newer than its
    /// last compaction.
    pub(super) fn compare_next_revision(&mut self, recorded: &RecordedRevision<'_>) -> Result<bool, Defect> {
        let mut backup_entries = self.read_entries_of_revision(recorded.revision)?;
        let compact_revision = self.backup.contents().meta.compact_revision();
        let is_compacted = compact_revision.is_some_and(|compacted| recorded.revision <= compacted);
        for (at, stored_value) in recorded.key_bucket_entries() {
            let is_in_backup = match backup_entries.remove(&*at.to_bytes()) {
                Some(value) if value == stored_value => true,
                None if is_compacted => false,
                _ => return Ok(false),
            };
            self.has_common_change |= is_in_backup;
            if !is_compacted {
                continue;
            }
            let Ok(kv) = KeyValue::parse_message(stored_value) else { return Ok(false) };
            if is_in_backup || at.tombstone {
                self.keys_with_removed_change.remove(kv.key);
            } else {
                self.keys_with_removed_change.insert(kv.key.to_vec());
            }
        }
        Ok(backup_entries.is_empty())
    }

    /// Reads the entries of bucket `key` that have the main revision `revision`.
    fn read_entries_of_revision(&self, revision: i64) -> Result<EntryMap, Defect> {
        let (database, mut entries) = (self.backup.database(), EntryMap::new());
        let Some(bucket) = database.bucket(buckets::KEY)? else { return Ok(entries) };
        // Each database key begins with its main revision.
        let prefix = revision.to_be_bytes();
        database.for_each_entry_from(&bucket, &prefix, &mut |entry| {
            if !entry.key.starts_with(&prefix) {
                return ControlFlow::Break(());
            }
            entries.insert(entry.key.to_vec(), entry.value.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(entries)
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
