//! Reads keys at many revisions of one history. No single backup of a repository may have all of them.

use std::sync::{Arc, Mutex, PoisonError};

use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::repository::{Selection, open_reader};
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::KeyVersion;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// A repository, and the time that selects one of its histories.
#[derive(Debug)]
pub(super) struct History {
    pub(super) location: Location,
    pub(super) at: Option<u64>,
    pub(super) identities: Identities,
}

/// The versions in a snapshot or a repository. Ask for the newest revision first: its data has most earlier ones too.
#[derive(Debug)]
pub struct Versions {
    history: Option<History>,
    readers: Mutex<Vec<Arc<SnapshotReader>>>,
}

impl Versions {
    pub(super) fn of_history(history: History) -> Self {
        Self { history: Some(history), readers: Mutex::default() }
    }

    pub(super) fn of_snapshot(reader: Arc<SnapshotReader>) -> Self {
        Self { history: None, readers: Mutex::new(vec![reader]) }
    }

    /// Returns data that can be read at `revision`.
    ///
    /// # Errors
    /// [`Error::Compacted`], and those of [`open_reader`].
    pub fn open(&self, revision: i64, progress: &dyn Progress) -> Result<Arc<SnapshotReader>> {
        let mut refusal = None;
        for reader in self.readers() {
            match reader.resolve_revision(Some(revision)) {
                Ok(_) => return Ok(reader),
                Err(error) => refusal = Some(error),
            }
        }
        let Some(History { location, at, identities }) = &self.history else {
            return Err(refusal.unwrap_or(Error::Compacted { revision, compact_revision: revision }));
        };
        let selection = Selection { at: *at, revision: Some(revision), ..Selection::default() };
        let reader = Arc::new(open_reader(location, selection, true, identities, progress)?.0);
        self.readers.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&reader));
        Ok(reader)
    }

    /// Returns a key as it was at `revision`.
    pub fn get(&self, key: &[u8], revision: i64, progress: &dyn Progress) -> Result<Option<KeyVersion>> {
        self.open(revision, progress)?.get_key(key, Some(revision), progress)
    }

    /// Converts each key as it was at its own revision, with one pass through each snapshot.
    pub fn get_all<T: Clone>(
        &self,
        wanted: &[(&[u8], i64)],
        progress: &dyn Progress,
        convert: impl Fn(KeyVersion) -> T,
    ) -> Result<Vec<Option<T>>> {
        let readers = wanted.iter().map(|(_, revision)| self.open(*revision, progress)).collect::<Result<Vec<_>>>()?;
        let mut found = vec![None; wanted.len()];
        for reader in self.readers() {
            let all = wanted.iter().zip(&mut found).zip(&readers);
            let (own, places): (Vec<(&[u8], i64)>, Vec<_>) =
                all.filter(|(_, its)| Arc::ptr_eq(its, &reader)).map(|((key, place), _)| (*key, place)).unzip();
            for (place, version) in places.into_iter().zip(reader.get_versions(&own, progress, &convert)?) {
                *place = version;
            }
        }
        Ok(found)
    }

    /// Opens the data for reads at these revisions, one for each.
    pub fn prepare(&self, revisions: impl Iterator<Item = i64>, progress: &dyn Progress) -> Result<()> {
        let mut revisions: Vec<_> = revisions.collect();
        revisions.sort_unstable();
        for same in revisions.chunk_by(|a, b| a == b).rev().filter_map(<[_]>::first) {
            self.open(*same, progress)?;
        }
        self.readers().iter().try_for_each(|reader| reader.expect_reads(revisions.len() as u64, progress))
    }

    /// Returns the data that was opened so far.
    pub fn readers(&self) -> Vec<Arc<SnapshotReader>> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
