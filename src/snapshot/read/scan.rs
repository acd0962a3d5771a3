//! Reads the stored key versions of a snapshot in the order of their revisions.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::index::{EntrySet, KeyRange};
use super::store::{EntryReadProgress, SnapshotReader};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::schema::{KeyBucketEntry, Revision};

/// Scan of the key versions of a snapshot in the order of their revisions. It can pause after any entry and continue
/// later.
#[derive(Debug)]
pub struct RevisionScan {
    store: Arc<SnapshotReader>,
    range: KeyRange,
    /// Numbers of the entries that the scan returns. `None` means all entries.
    entries: Option<EntrySet>,
    /// Number of the next entry that the scan reads.
    entry: u64,
    /// Key in bucket `key` at which the next call of [`RevisionScan::visit`] starts. `None` means the first entry.
    next_key: Option<Vec<u8>>,
    previous: Option<Revision>,
    /// Last main revision that the scan returns.
    last_revision: i64,
    is_done: bool,
}

impl RevisionScan {
    /// Creates a scan of all stored versions and deletions of the keys in `range`. The scan needs no index.
    pub fn all(store: Arc<SnapshotReader>, range: KeyRange) -> Self {
        Self {
            store,
            range,
            entries: None,
            entry: 0,
            next_key: None,
            previous: None,
            last_revision: i64::MAX,
            is_done: false,
        }
    }

    /// Creates a scan of the keys in `range` that are live at `revision`. The keys are returned in the order of their
    /// last change.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`] and [`SnapshotReader::ensure_index`].
    pub fn live(
        store: Arc<SnapshotReader>,
        range: KeyRange,
        revision: Option<i64>,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let revision = store.resolve_revision(revision)?;
        let entries = store.ensure_index(progress)?.live_entries(revision, &range);
        Ok(Self { entries: Some(entries), ..Self::all(store, range) })
    }

    /// Lets a scan of all revisions skip those before `first_revision`.
    pub fn starting_at(self, first_revision: i64) -> Self {
        Self { next_key: Some(first_revision.max(0).to_be_bytes().to_vec()), ..self }
    }

    /// Returns the same scan, but the new scan ends after the entries with main revision `last_revision`.
    pub fn ending_at(self, last_revision: i64) -> Self {
        Self { last_revision, ..self }
    }

    /// Calls `visit_entry` for the next entries, until `visit_entry` returns `Break` or all entries were read. A later
    /// call continues with the entry after the last visited one.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) with page and offset. The scan can't be continued after an error.
    pub fn visit(
        &mut self,
        progress: &dyn Progress,
        visit_entry: &mut dyn FnMut(KeyBucketEntry<'_>) -> ControlFlow<()>,
    ) -> Result<()> {
        if std::mem::replace(&mut self.is_done, true) {
            return Ok(());
        }
        let store = Arc::clone(&self.store);
        let mut read_progress = EntryReadProgress::new(&store, progress);
        let mut resume_key = None;
        let from = self.next_key.take();
        store.visit_unchecked(store.key_bucket(), from.as_deref(), &mut |element| {
            read_progress.advance(&element)?;
            let wanted = self.entries.as_ref().is_none_or(|entries| entries.contains(self.entry));
            self.entry += 1;
            if !wanted {
                return Ok(ControlFlow::Continue(()));
            }
            let stored = store.parse_entry(&element)?;
            store.check_order(&mut self.previous, stored.at.revision, &element)?;
            if stored.at.revision.main > self.last_revision {
                return Ok(ControlFlow::Break(()));
            }
            if !self.range.contains(stored.kv.key) || visit_entry(stored).is_continue() {
                return Ok(ControlFlow::Continue(()));
            }
            resume_key = Some([element.key, b"\0"].concat());
            Ok(ControlFlow::Break(()))
        })?;
        store.check_unchanged()?;
        self.is_done = resume_key.is_none();
        self.next_key = resume_key;
        Ok(())
    }

    /// Returns whether the scan has returned all of its entries.
    pub fn is_finished(&self) -> bool {
        self.is_done
    }
}
