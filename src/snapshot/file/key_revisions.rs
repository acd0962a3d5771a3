//! The key revision table, which lists the newest revisions of each key. A reader uses it to find the newest entry of a
//! key.
//!
//! The entries of a snapshot are sorted by revision and not by key. With this table, a reader finds a single key
//! without reading the whole snapshot. The table is the tar entry `key_revisions.bin` of an archive.

/// Length of a [`KeyRevision`] in the table, in bytes.
pub(super) const RECORD_LEN: usize = 16;

/// Maximum number of records of the key revision table that are kept in memory during a backup (64 MiB).
const MAX_RECORDS: usize = 4 << 20;

/// Maximum length of the table in bytes.
pub(super) const MAX_LEN: u64 = (MAX_RECORDS * RECORD_LEN) as u64;

/// Hash of a key, and the main revision of one of its entries. Records are ordered by hash and then by revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRevision {
    pub(super) key_hash: u64,
    pub(super) main_revision: i64,
}

impl KeyRevision {
    /// Returns the record as it is stored in the table.
    pub(super) fn to_bytes(self) -> [u8; RECORD_LEN] {
        let mut record = [0; RECORD_LEN];
        let (key_hash, main_revision) = record.split_at_mut(RECORD_LEN / 2);
        key_hash.copy_from_slice(&self.key_hash.to_be_bytes());
        main_revision.copy_from_slice(&self.main_revision.to_be_bytes());
        record
    }

    /// Parses a record of the table.
    pub(super) fn from_bytes(record: &[u8; RECORD_LEN]) -> Self {
        let (numbers, _) = record.as_chunks();
        let number = |index: usize| numbers.get(index).map_or(0, |bytes| u64::from_be_bytes(*bytes));
        Self { key_hash: number(0), main_revision: number(1).cast_signed() }
    }
}

/// Returns the first 8 bytes of the BLAKE3 hash of a key.
pub fn hash_key(key: &[u8]) -> u64 {
    blake3::hash(key).as_bytes().first_chunk().map_or(0, |start| u64::from_be_bytes(*start))
}

/// Collects the newest revisions of each key in a snapshot.
///
/// It keeps every revision after the start of the backup, and the last revision up to the start. A reader picks the
/// highest listed revision at which the snapshot really has the key, because two keys can have the same hash, and
/// because the tables of releases up to 0.4.0 also list entries of free pages.
#[derive(Debug)]
pub struct KeyRevisionCollector {
    /// Records of the received entries. A key can occur several times until the records are sorted.
    records: Vec<KeyRevision>,
    max_records: usize,
    /// True if older revisions were removed while the snapshot was received.
    has_removed_revisions: bool,
    has_too_many_keys: bool,
}

impl Default for KeyRevisionCollector {
    fn default() -> Self {
        let records = Vec::new();
        Self { records, max_records: MAX_RECORDS, has_removed_revisions: false, has_too_many_keys: false }
    }
}

impl KeyRevisionCollector {
    /// Adds an entry that was written at `main_revision`. `key_hash` comes from [`hash_key`].
    pub fn add_entry(&mut self, key_hash: u64, main_revision: i64) {
        if self.records.len() == self.max_records {
            self.compact(i64::MAX);
            self.has_removed_revisions = true;
            // If more than three quarters of the records remain, the list would soon be full again, and sorting it so
            // often takes too long. So the archive gets no table.
            if self.records.len() > self.max_records / 4 * 3 {
                self.has_too_many_keys = true;
                self.records = Vec::new();
            }
        }
        if !self.has_too_many_keys {
            self.records.push(KeyRevision { key_hash, main_revision });
        }
    }

    /// Returns the records of the table, sorted by hash and revision. `keep_all_after_revision` must be the revision of
    /// etcd when the backup started. For each key, the table lists every revision after the start of the backup, and
    /// the last revision up to the start. The list is empty if there were too many keys.
    pub(super) fn into_records(mut self, keep_all_after_revision: i64) -> Vec<KeyRevision> {
        // If records were already dropped to save memory, a key may lack its last revision before the start of the
        // backup. In that case, the table gets only the highest revision of each key.
        self.compact(if self.has_removed_revisions { i64::MAX } else { keep_all_after_revision });
        self.records
    }

    /// Sorts the records. For each key, keeps every revision after `keep_all_after_revision`, and the last revision up
    /// to `keep_all_after_revision`.
    fn compact(&mut self, keep_all_after_revision: i64) {
        self.records.sort_unstable();
        self.records.dedup_by(|next, kept| {
            let is_kept_record_too_old =
                next.key_hash == kept.key_hash && next.main_revision <= keep_all_after_revision;
            if is_kept_record_too_old {
                *kept = *next;
            }
            is_kept_record_too_old
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collector(max_records: usize) -> KeyRevisionCollector {
        KeyRevisionCollector { max_records, ..KeyRevisionCollector::default() }
    }

    #[test]
    fn keeps_the_highest_revision_of_each_key() {
        let mut collector = collector(8);
        for revision in [3, 9, 5, 7, 2, 8, 4, 6, 1] {
            for key in ["a", "b", "c", "d"] {
                collector.add_entry(hash_key(key.as_bytes()), revision * 10);
            }
        }

        let records = collector.into_records(50);

        assert!(records.is_sorted());
        assert_eq!(records.iter().map(|record| record.main_revision).collect::<Vec<_>>(), [90; 4]);
        assert_eq!(records.iter().filter(|record| record.key_hash == hash_key(b"a")).count(), 1);
    }

    #[test]
    fn keeps_all_revisions_since_the_start_of_the_backup() {
        for (start_revision, kept) in [(1, &[2, 3, 5, 8][..]), (3, &[3, 5, 8]), (4, &[3, 5, 8]), (9, &[8])] {
            let mut collector = KeyRevisionCollector::default();
            for revision in [5, 2, 8, 3] {
                collector.add_entry(hash_key(b"a"), revision);
            }

            let records = collector.into_records(start_revision);

            assert_eq!(records.iter().map(|record| record.main_revision).collect::<Vec<_>>(), kept);
        }
    }

    #[test]
    fn collects_nothing_if_there_are_too_many_keys() {
        let mut collector = collector(8);
        for key in 0..20_u8 {
            collector.add_entry(hash_key(&[key]), 2);
        }
        assert_eq!(collector.into_records(0), []);
    }

    #[test]
    fn records_have_the_documented_format() {
        let record = KeyRevision { key_hash: hash_key(b"a"), main_revision: 258 };
        let bytes = record.to_bytes();

        assert_eq!(bytes[..8], blake3::hash(b"a").as_bytes()[..8]);
        assert_eq!(bytes[8..], [0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(KeyRevision::from_bytes(&bytes), record);
    }
}
