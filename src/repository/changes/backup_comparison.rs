//! Compares the end of a backup with the recorded changes, to find out whether both belong to the same cluster.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bbolt::{EntryMap, ReadError};

use super::change_file::RecordedRevision;
use crate::base::facts::clusters_differ;
use crate::snapshot::schema::{KeyValue, buckets};
use crate::snapshot::verify::VerifiedSnapshot;

/// Compares the last revisions of a backup with the same revisions in the change files.
pub(super) struct BackupComparison<'a> {
    backup: &'a VerifiedSnapshot,
    /// Keys whose last compared change is not in the backup. A compaction removes a put only if its key was changed
    /// again before the compaction. So if this set is not empty after the last change, the backup belongs to another
    /// history.
    compacted_keys: BTreeSet<Vec<u8>>,
}

impl<'a> BackupComparison<'a> {
    pub(super) fn new(backup: &'a VerifiedSnapshot) -> Self {
        Self { backup, compacted_keys: BTreeSet::new() }
    }

    /// Compares the next recorded revision with the backup. Each revision must be passed once, in ascending order.
    /// Returns false if the backup has other changes at this revision, or if it lacks a change that is newer than its
    /// last compaction.
    pub(super) fn compare(&mut self, recorded: &RecordedRevision<'_>) -> Result<bool, ReadError> {
        // Sub-revisions are not compared, because a restore with `--exclude-prefix` leaves holes between them.
        let mut backup_values = self.entries_at(recorded.revision)?.into_values().peekable();
        let compact_revision = self.backup.contents().meta.compact_revision();
        let is_compacted = compact_revision.is_some_and(|compacted| recorded.revision <= compacted);
        for (at, stored_value) in recorded.entries() {
            let is_in_backup = backup_values.next_if(|value| value == stored_value).is_some();
            match (is_compacted, is_in_backup) {
                (false, true) => continue,
                (false, false) => return Ok(false),
                (true, _) => {}
            }
            let Ok(kv) = KeyValue::parse_message(stored_value) else { return Ok(false) };
            if is_in_backup || at.tombstone {
                self.compacted_keys.remove(kv.key);
            } else {
                self.compacted_keys.insert(kv.key.to_vec());
            }
        }
        Ok(backup_values.next().is_none())
    }

    /// Reads the entries of bucket `key` that have the main revision `revision`.
    fn entries_at(&self, revision: i64) -> Result<EntryMap, ReadError> {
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
    /// Equal changes are not enough. A cluster that was restored without some of its keys has the same last changes as
    /// the old one, and differs only in its id.
    pub(super) fn has_same_history(&self, recorded_cluster_id: &str) -> bool {
        let backup_id = self.backup.manifest().map_or("", |manifest| &manifest.cluster_id);
        self.compacted_keys.is_empty() && !clusters_differ(backup_id, recorded_cluster_id)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use bbolt::build_database;

    use super::super::change_file::RecordedChange;
    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::schema::Revision;
    use crate::snapshot::verify::VerifyOptions;
    use crate::storage::Location;

    fn encode_put(key: &[u8], create_revision: i64, mod_revision: i64, version: i64) -> Vec<u8> {
        let mut stored_value = Vec::new();
        KeyValue { key, create_revision, mod_revision, version, value: b"value", lease: 0 }.encode(&mut stored_value);
        stored_value
    }

    /// Writes and opens a backup that was compacted at revision 3, with the puts of the revisions 3 and 4.
    fn make_compacted_backup(puts: &[Vec<u8>; 2]) -> VerifiedSnapshot {
        let encode = |main| Revision { main, sub: 0 }.to_bytes().to_vec();
        let meta = EntryMap::from([
            (buckets::META_CONSISTENT_INDEX.to_vec(), 8_u64.to_be_bytes().to_vec()),
            (buckets::META_TERM.to_vec(), 2_u64.to_be_bytes().to_vec()),
            (buckets::META_SCHEDULED_COMPACT.to_vec(), encode(3)),
            (buckets::META_FINISHED_COMPACT.to_vec(), encode(3)),
        ]);
        let mut contents = BTreeMap::from(buckets::ALL.map(|name| (name.to_vec(), EntryMap::new())));
        contents.insert(buckets::META.to_vec(), meta);
        contents.insert(buckets::KEY.to_vec(), (3..).map(encode).zip(puts.clone()).collect());
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), build_database(4096, &contents).unwrap()).unwrap();
        let options = VerifyOptions { skip_hash_check: true, ..VerifyOptions::default() };
        VerifiedSnapshot::open(&Location::local(file.path()), &options, &NoProgress).unwrap()
    }

    #[test]
    fn only_known_ids_show_another_cluster() {
        assert!(clusters_differ("a1", "b2"));
        for (a, b) in [("a1", "a1"), ("0", "a1"), ("a1", "0"), ("", "a1")] {
            assert!(!clusters_differ(a, b), "{a} {b}");
        }
    }

    #[test]
    fn only_a_change_up_to_the_compaction_explains_a_missing_put() {
        let in_backup = [encode_put(b"a", 2, 3, 2), encode_put(b"b", 4, 4, 1)];
        let backup = make_compacted_backup(&in_backup);
        // The backup lacks the put of revision 2. The compaction can have removed a put of `a`, but not one of `b`.
        for (key, is_same_history) in [(b"a", true), (b"b", false)] {
            let mut comparison = BackupComparison::new(&backup);

            for (revision, stored_value) in (2..).zip([&encode_put(key, 2, 2, 1), &in_backup[0], &in_backup[1]]) {
                let changes = vec![RecordedChange { is_deletion: false, stored_value }];
                let recorded = RecordedRevision { revision, changes, encoded: &[] };
                assert!(comparison.compare(&recorded).unwrap());
            }

            assert_eq!(comparison.has_same_history("a1"), is_same_history);
        }
    }
}
