//! Reads the keys of a snapshot or a live cluster for a comparison.

use std::sync::Arc;

use super::key_diff::KeysWaitingForComparison;
use crate::client::ClusterKeyReader;
use crate::error::Result;
use crate::history::{KeyCursor, KeyMetadataAndValueHash, KeyRange, SnapshotReader};
use crate::progress::{Progress, ProgressStage};
use crate::schema::KeyVersion;

/// The keys of a snapshot or a live cluster, which are read in key order.
pub enum KeySource {
    /// Keys of a snapshot at one revision.
    Snapshot {
        /// Open snapshot.
        store: Arc<SnapshotReader>,
        /// Revision of the snapshot at which the keys are read.
        revision: i64,
        /// Cursor that returns the keys of the snapshot in key order.
        cursor: KeyCursor,
    },
    /// Keys of a cluster at one revision.
    Cluster {
        /// Client that reads the keys of the cluster page by page.
        keys: Box<ClusterKeyReader>,
        /// Keys and values in the last response of the cluster. The list is empty if the caller needs no values.
        page: Vec<KeyVersion>,
        /// Size of all keys and values that were received from the cluster, in bytes.
        received: u64,
    },
}

impl KeySource {
    /// Creates a source for the keys of `range` in a snapshot at `revision`. `None` is the newest revision.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::new`].
    pub fn from_snapshot(
        store: Arc<SnapshotReader>,
        range: &KeyRange,
        revision: Option<i64>,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let revision = store.resolve_revision(revision)?;
        let cursor = KeyCursor::new(Arc::clone(&store), range, Some(revision), None, false, progress)?;
        Ok(Self::Snapshot { store, revision, cursor })
    }

    /// Creates a source for the keys of a cluster.
    #[must_use]
    pub fn from_cluster(reader: ClusterKeyReader) -> Self {
        Self::Cluster { keys: Box::new(reader), page: Vec::new(), received: 0 }
    }

    /// Returns the revision at which the keys are read.
    #[must_use]
    pub fn revision_of_read_keys(&self) -> i64 {
        match self {
            Self::Snapshot { revision, .. } => *revision,
            Self::Cluster { keys, .. } => keys.revision_of_read_keys(),
        }
    }

    /// Returns the next keys in key order with their digests. The batch is empty after the last key.
    ///
    /// With `keep_values`, [`KeySource::read_values_of_last_batch`] can return the values of this batch until the next
    /// batch is read. A request to a cluster ends near the last waiting key of the other key space, because later keys
    /// can't be compared yet.
    ///
    /// # Errors
    /// The errors of [`KeyCursor::next_digests`] and [`ClusterKeyReader::read_next_page`].
    pub(super) async fn next_key_digests(
        &mut self,
        other_keys: &KeysWaitingForComparison,
        keep_values: bool,
        progress: &dyn Progress,
    ) -> Result<Vec<(Vec<u8>, KeyMetadataAndValueHash)>> {
        match self {
            Self::Snapshot { cursor, .. } => cursor.next_digests(progress),
            Self::Cluster { keys, page, received } => {
                // The keys of the last response are freed before the next request, so that memory contains only one
                // response.
                page.clear();
                let found = keys.read_next_page(other_keys.find_key_after(keys.max_keys_in_next_page())).await?;
                *received += found.iter().map(|one| (one.key.len() + one.value.len()) as u64).sum::<u64>();
                let digests = found.iter().map(|one| (one.key.clone(), one.into())).collect();
                progress.report_progress(ProgressStage::Read, *received, None)?;
                if keep_values {
                    *page = found;
                }
                Ok(digests)
            }
        }
    }

    /// Returns the values of `keys` in the same order. The keys must be sorted, and belong to the last batch that
    /// [`KeySource::next_key_digests`] returned. If the source is a cluster, this batch must have been read with
    /// `keep_values`.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::get_existing_keys`].
    pub(super) fn read_values_of_last_batch<'a>(
        &self,
        keys: impl Iterator<Item = &'a [u8]>,
        progress: &dyn Progress,
    ) -> Result<Vec<Vec<u8>>> {
        match self {
            Self::Snapshot { store, revision, .. } => {
                let rows = store.get_existing_keys(keys, Some(*revision), progress)?;
                Ok(rows.into_iter().map(|row| row.value).collect())
            }
            Self::Cluster { page, .. } => {
                let value = |key: &[u8]| {
                    let found = page.binary_search_by(|one| one.key.as_slice().cmp(key)).ok()?;
                    page.get(found).map(|one| one.value.clone())
                };
                Ok(keys.filter_map(value).collect())
            }
        }
    }
}
