//! Finds the newest revision in a snapshot, and the newest revision of each key, while the snapshot is received.
//!
//! The revisions can't always be read from the written file afterwards, because the file may be encrypted, or already
//! uploaded to an object store.

use bbolt::StreamedEntryFinder;

use crate::archive::{KeyRevisionCollector, Manifest};
use crate::schema::{KeyValue, MetaBucketContents, RevisionKey, buckets};

/// Finds the newest revision in a snapshot, and the newest revision of each key, while the snapshot is received.
pub(super) struct NewestRevisionFinder {
    entries: StreamedEntryFinder,
    /// `None` if the newest revision of each key is not needed.
    key_revisions: Option<KeyRevisionCollector>,
}

impl NewestRevisionFinder {
    pub(super) fn new(database_len: u64, collects_key_revisions: bool) -> Self {
        let entries = StreamedEntryFinder::new(database_len, buckets::KEY);
        Self { entries, key_revisions: collects_key_revisions.then(KeyRevisionCollector::default) }
    }

    /// Adds the next bytes of the database.
    pub(super) fn add_received_bytes(&mut self, bytes: &[u8]) {
        let Self { entries, key_revisions } = self;
        entries.add_received_bytes(bytes, &mut |key, value| {
            let (Ok(found), Ok(stored)) = (RevisionKey::parse_database_key(key), KeyValue::parse_message(value)) else {
                return false;
            };
            if let Some(key_revisions) = key_revisions {
                key_revisions.add_entry(stored.key, found.revision.main);
            }
            true
        });
    }

    /// Returns the revision at which the received database ends, or `None` if the database can't be read.
    ///
    /// Free pages are ignored. They can contain writes that the member applied while it sent the snapshot, and those
    /// writes are not part of the snapshot.
    fn find_newest_revision_if_readable(&self) -> Option<i64> {
        let mut meta = MetaBucketContents::default();
        for (name, value) in self.entries.find_inline_entries(buckets::META)? {
            meta.parse_and_set_field(&name, &value).ok()?;
        }
        // The first 8 bytes of a key in the bucket `key` are its main revision.
        let last_key_revision = self.entries.last_key_prefix()?.try_into().ok()?;
        Some(meta.revision_after_server_start(last_key_revision))
    }

    /// Corrects the manifest and returns a warning if the received database ends at a lower revision than the endpoint
    /// reported.
    ///
    /// A lower revision means that a different member sent the snapshot, or that the member has lost writes. If the
    /// database can't be read, the manifest is not changed.
    pub(super) fn correct_manifest_revision(&self, manifest: &mut Manifest) -> Option<String> {
        let reported_revision = manifest.revision;
        let received_revision =
            self.find_newest_revision_if_readable().filter(|received| *received < reported_revision)?;
        manifest.revision = received_revision;
        manifest.raft_index = 0;
        manifest.member_id.clear();
        Some(format!(
            "the snapshot ends at revision {received_revision}, but the endpoint reported revision \
             {reported_revision}: the newest writes are missing, because the sender lags behind or has lost data. Run \
             'dcos-etcdctl diagnostic', and back up again from the addresses of the members"
        ))
    }

    /// Returns the newest revision of each key. Returns `None` if these revisions were not collected. Also returns
    /// `None` if a part of the database can't be read, because that part may contain newer revisions.
    pub(super) fn into_key_revisions_if_complete(self) -> Option<KeyRevisionCollector> {
        self.key_revisions.filter(|_| self.entries.has_valid_tree_of_examined_bucket())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::{KeyChange, make_snapshot_and_get_last_revision};

    #[test]
    fn ignores_newer_revisions_on_free_pages() {
        const PAGE_SIZE: usize = 4096;
        for last_revision in [2, 900_u16] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("snapshot.db");
            let change = |number: u16| KeyChange { key: number.to_be_bytes().to_vec(), value: Some(b"value".to_vec()) };
            let changes: Vec<KeyChange> = (1..last_revision).map(change).collect();
            make_snapshot_and_get_last_revision(&path, &changes).unwrap();
            let mut received = std::fs::read(&path).unwrap();
            received.truncate(received.len() / PAGE_SIZE * PAGE_SIZE);
            // A leaf page with one entry: the page header, the position and length of the key, and the key.
            let page_id = received.len() as u64 / PAGE_SIZE as u64;
            let header = [&page_id.to_le_bytes()[..], &[2, 0, 1, 0, 0, 0, 0, 0]].concat();
            let element = [0, 0, 0, 0, 16, 0, 0, 0, 17, 0, 0, 0, 0, 0, 0, 0];
            let key = [&1_000_000_u64.to_be_bytes()[..], b"_", &[0; 8]].concat();
            let page = [&header[..], &element, &key].concat();
            received.extend(page.iter().chain(&[0; PAGE_SIZE]).take(PAGE_SIZE));

            let mut finder = NewestRevisionFinder::new(received.len() as u64, false);
            received.chunks(32 << 10).for_each(|bytes| finder.add_received_bytes(bytes));

            assert_eq!(finder.find_newest_revision_if_readable(), Some(last_revision.into()));
        }
    }
}
