//! Finds a single key in an archive without the index of all keys.
//!
//! An archive has a table with candidates for the newest revision of each key. The highest candidate that is in the
//! snapshot is the newest entry of the key. A key without candidates does not exist. All other searches, for example
//! for an older entry, need the index of all keys.
//!
//! The table can't cause a wrong answer. If the snapshot has no entry of the key at any of its revisions, the reader
//! ignores the table and builds the index. A backup contains the table only if every page of the bucket `key` was
//! received without damage.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use super::store::SnapshotReader;
use crate::error::Result;
use crate::schema::{KeyVersion, Revision};

/// Maximum number of keys that are searched in an archive before the index of all keys is built. The number is limited,
/// because each search without the index decompresses several blocks.
const MAX_LOOKUPS: u32 = 100;

/// Result of the search for a key in an archive.
pub(super) enum ArchiveKeyLookupResult {
    Found(KeyVersion),
    /// The key does not exist at the revision.
    Missing,
    /// The key can only be found with the index of all keys.
    NeedsIndex,
}

impl SnapshotReader {
    /// Searches for `key` at `revision` in an archive. Reads only a few blocks.
    pub(super) fn find_key_in_archive(&self, key: &[u8], revision: i64) -> Result<ArchiveKeyLookupResult> {
        let Some(archive) = self.archive().filter(|archive| archive.has_key_revisions()) else {
            return Ok(ArchiveKeyLookupResult::NeedsIndex);
        };
        if self.lookups_in_archive.fetch_add(1, Ordering::Relaxed) >= MAX_LOOKUPS {
            return Ok(ArchiveKeyLookupResult::NeedsIndex);
        }
        // If the table is damaged, the key can still be found with the index.
        let Ok(revisions) = archive.find_possible_newest_revisions(key) else {
            return Ok(ArchiveKeyLookupResult::NeedsIndex);
        };
        // Clients can't write the empty key: see `KeyIndex::find_key_id`.
        if revisions.is_empty() || key.is_empty() {
            return Ok(ArchiveKeyLookupResult::Missing);
        }
        for main_revision in revisions.into_iter().rev() {
            match self.read_key_written_at(key, main_revision)? {
                ArchiveKeyLookupResult::NeedsIndex => {}
                // An older entry of the key is needed.
                _ if main_revision > revision => break,
                newest => return Ok(newest),
            }
        }
        Ok(ArchiveKeyLookupResult::NeedsIndex)
    }

    /// Reads the entry of `key` that was written at `main_revision`. Returns [`ArchiveKeyLookupResult::NeedsIndex`] if
    /// there is none.
    fn read_key_written_at(&self, key: &[u8], main_revision: i64) -> Result<ArchiveKeyLookupResult> {
        let mut found = ArchiveKeyLookupResult::NeedsIndex;
        let first_entry = Revision { main: main_revision, sub: 0 }.to_bytes();
        self.visit_entries_ignoring_concurrent_writes(self.key_bucket(), Some(&first_entry), &mut |element| {
            let stored = self.parse_key_entry(&element)?;
            if stored.at.revision.main != main_revision {
                return Ok(ControlFlow::Break(()));
            }
            if stored.kv.key == key {
                let is_deletion = stored.at.tombstone;
                found = if is_deletion {
                    ArchiveKeyLookupResult::Missing
                } else {
                    ArchiveKeyLookupResult::Found((&stored).into())
                };
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }
}
