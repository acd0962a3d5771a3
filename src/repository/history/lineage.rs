//! Decides whether a live cluster continues a history of the repository.
//!
//! The cluster continues the newest history with its id, unless one of these contradicts:
//!
//! - Its revision is lower than one that the history has had.
//! - Its raft index has grown less than its revision. Each revision needs an entry, and a restore begins a new log.
//! - One of the last stored changes is another one in the cluster. Compacted changes can't be compared.
//!
//! A restore that keeps the cluster id is missed if the revision and the raft index have both caught up, and the last
//! stored changes are compacted or more than `MAX_READ_REVISIONS` old. If the changes are encrypted, only the version
//! numbers of the keys in the last backup are compared. A restore of the very last stored data looks like an idle
//! cluster.

use crc32c::{crc32c, crc32c_append};

use super::{ChangeHashes, History, HistoryEntry, HistoryId, Parent};
use crate::base::clock::now_seconds;
use crate::base::error::Result;
use crate::base::progress::NoProgress;
use crate::repository::changes::{COMPARED_REVISIONS, ChangeFileName, decode_revision};
use crate::repository::timeline::Timeline;
use crate::repository::{Repository, Survey};
use crate::snapshot::schema::KeyValue;
use crate::storage::encryption::Identities;

/// Maximum number of old revisions that are read from the cluster. etcd reads them under a lock that writes need.
const MAX_READ_REVISIONS: i64 = 1000;

/// Number of history files among which the one of a cluster is searched.
const MAX_READ_FILES: usize = 32;

/// The state of a cluster, read after the [`Lineage`].
#[derive(Debug, Clone, Default)]
pub struct Live {
    /// The newest revision, from a linearizable read.
    pub revision: i64,
    /// The applied raft index before that read.
    pub index_before: u64,
    /// The committed raft index after it.
    pub index_after: u64,
    /// The changes from [`Lineage::first_wanted`] on, as far as the cluster has sent them.
    pub changes: ChangeHashes,
    /// Their [`HistoryEntry::counters`].
    pub counters: ChangeHashes,
}

impl Live {
    /// Adds the changes of a revision, as a change file encodes them.
    pub fn add(&mut self, revision: i64, encoded: &[u8]) {
        self.changes.insert(revision, crc32c(encoded));
        self.counters.extend(hash_counters(revision, encoded).map(|hash| (revision, hash)));
    }

    /// Returns false if one of the last changes of an entry is another one in the cluster.
    pub fn agrees_with(&self, entry: &HistoryEntry) -> bool {
        agree(&entry.changes, &self.changes) && agree(&entry.counters, &self.counters)
    }
}

fn agree(stored: &ChangeHashes, found: &ChangeHashes) -> bool {
    stored.iter().all(|(revision, hash)| found.get(revision).is_none_or(|found| found == hash))
}

fn hash_counters(revision: i64, encoded: &[u8]) -> Option<u32> {
    decode_revision(revision, encoded).ok()?.changes.iter().try_fold(0, |hash, change| {
        let KeyValue { create_revision, version, .. } = KeyValue::parse_message(change.stored_value).ok()?;
        Some(crc32c_append(hash, [create_revision, version].map(i64::to_le_bytes).as_flattened()))
    })
}

/// The history of a live cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// What a manifest stores.
    pub entry: HistoryEntry,
    /// True if no history file has its number yet.
    pub needs_file: bool,
}

/// What a repository has about the histories of one cluster id.
#[derive(Debug, Clone)]
pub struct Lineage {
    repository: Repository,
    cluster_id: String,
    /// The entries that were read, of any history.
    entries: Vec<HistoryEntry>,
    /// The files of each recording, oldest first.
    recordings: Vec<(HistoryId, Vec<ChangeFileName>)>,
    /// The history that the cluster may continue.
    current: Option<History>,
    /// The highest number.
    newest: u64,
    /// The history that has a file with this number.
    filed: Option<HistoryId>,
}

impl Lineage {
    /// Reads the ends of the newest histories. A history that is known to have `ended` is not continued. With the
    /// `revision` of the cluster, the memory does not grow with the number of change files.
    ///
    /// # Errors
    /// `Io` if the repository can't be read. Then the history is unknown, and none must be stored.
    pub fn read(
        repository: &Repository,
        cluster_id: &str,
        revision: Option<i64>,
        ended: Option<HistoryId>,
    ) -> Result<Self> {
        let (entries, recordings, current, newest, filed) = Default::default();
        let (repository, cluster_id) = (repository.clone(), cluster_id.to_owned());
        let mut lineage = Self { repository, cluster_id, entries, recordings, current, newest, filed };
        if !lineage.repository.is_missing() {
            lineage.read_ends(revision)?;
        }
        lineage.current.take_if(|current| Some(current.name) == ended);
        Ok(lineage)
    }

    fn read_ends(&mut self, revision: Option<i64>) -> Result<()> {
        let identities = Identities::default();
        let mut survey = Survey::of_catalog(&self.repository, &identities, now_seconds(), &NoProgress)?;
        survey.require_quorum();
        let changes = &self.repository.changes;
        let files = revision.map_or_else(|| changes.list(), |revision| changes.list_near(revision))?;
        survey.timeline_mut().add_changes(files, None);
        self.entries = survey.ask(Timeline::last_entries)?;
        let timeline = survey.timeline();
        if let Some(error) = timeline.positions().next_back().and_then(|newest| timeline.read_error(newest)) {
            return Err(error.duplicate());
        }
        self.recordings = timeline.stored_recordings();
        let files = timeline.history_files();
        self.newest = timeline.newest_number();
        self.filed = files.last().filter(|file| file.number == self.newest).map(|file| file.id);
        // A history can have changes before its first backup is complete.
        let mut lost = 0;
        for file in files.iter().rev().take(MAX_READ_FILES) {
            if !self.entries.iter().any(|entry| entry.history.name == file.id) {
                self.entries.extend(self.repository.snapshots.read_json(&file.file_name)?.into_iter().flatten());
            }
            match self.entries.iter().find(|entry| entry.history.name == file.id) {
                Some(entry) if entry.history.cluster_id == self.cluster_id => break,
                Some(_) => {}
                None => lost = lost.max(file.number),
            }
        }
        let own = self.entries.iter().map(|entry| &entry.history).filter(|one| one.cluster_id == self.cluster_id);
        let numbered = own.map(|one| History { number: timeline.number_of(one.name).max(one.number), ..one.clone() });
        let newest = numbered.max_by_key(|one| (one.number, Some(one.name) == self.filed));
        self.current = newest.filter(|one| one.number >= lost);
        Ok(())
    }

    /// Returns the first revision whose changes [`Self::decide`] compares or stores.
    pub fn first_wanted(&self, live: &Live) -> i64 {
        let oldest = live.revision - MAX_READ_REVISIONS;
        // Old changes can only show a parent. Reading them is a risk, because etcd panics at a corrupt page.
        let for_parent = if self.entries.is_empty() { live.revision } else { oldest };
        let end = self.fitting(live).map_or(for_parent, |current| self.last_compared(current.name));
        (if end < oldest { live.revision } else { end.min(live.revision) }) + 1 - COMPARED_REVISIONS
    }

    /// Returns the history of the cluster. With `is_encrypted`, the entry has no hashes of keys and values.
    pub fn decide(&self, live: &Live, is_encrypted: bool) -> Decision {
        let continued = self.continued(live);
        let is_newest = continued.is_some_and(|current| current.number == self.newest);
        let number = self.newest + u64::from(!is_newest);
        let history = continued.map_or_else(
            || History {
                name: HistoryId::generate(),
                number,
                cluster_id: self.cluster_id.clone(),
                first_revision: live.revision,
                parent: self.find_parent(live),
            },
            |current| History { number, ..current.clone() },
        );
        let last = |all: &ChangeHashes| {
            let last = all.range(live.revision + 1 - COMPARED_REVISIONS..=live.revision);
            last.map(|(revision, hash)| (*revision, *hash)).collect()
        };
        let none = ChangeHashes::new();
        let (changes, counters) = if is_encrypted { (none, last(&live.counters)) } else { (last(&live.changes), none) };
        Decision {
            needs_file: !is_newest || self.filed != Some(history.name),
            entry: HistoryEntry { history, revision: live.revision, raft_index: live.index_before, changes, counters },
        }
    }

    /// Returns the last stored revision of the cluster's history, or 0 if the repository does not have this history.
    /// `None` if no recording names its history, as with a recorder before release 0.3.0.
    pub fn last_saved(&self, live: &Live) -> Option<i64> {
        let last = self.continued(live).and_then(|current| {
            self.entries_of(current.name).map(|entry| entry.revision).chain(self.last_recorded(current.name)).max()
        });
        (!self.recordings.is_empty()).then_some(last.unwrap_or(0))
    }

    /// Returns the last revision in the change files of a history.
    pub fn last_recorded(&self, id: HistoryId) -> Option<i64> {
        self.recordings_of(id).filter_map(|files| files.last()).map(|file| file.last_revision).max()
    }

    /// Returns the current history, if the cluster continues it.
    fn continued(&self, live: &Live) -> Option<&History> {
        let is_same = |current: &&History| {
            self.hashes_of(current.name, live.revision).iter().all(|hashes| agree(hashes, &live.changes))
                && self.entries_of(current.name).all(|entry| agree(&entry.counters, &live.counters))
        };
        self.fitting(live).filter(is_same)
    }

    /// Returns the current history, if the revision and the raft index of the cluster fit it.
    fn fitting(&self, live: &Live) -> Option<&History> {
        let fits = |entry: &HistoryEntry| {
            let added = u64::try_from(live.revision - entry.revision);
            added.is_ok_and(|added| live.index_after >= entry.raft_index.saturating_add(added))
        };
        self.current.as_ref().filter(|current| {
            let mut files = self.recordings_of(current.name).filter_map(|files| files.last());
            self.entries_of(current.name).all(fits) && files.all(|file| file.last_revision <= live.revision)
        })
    }

    fn entries_of(&self, id: HistoryId) -> impl Iterator<Item = &HistoryEntry> {
        self.entries.iter().filter(move |entry| entry.history.name == id)
    }

    fn recordings_of(&self, id: HistoryId) -> impl Iterator<Item = &[ChangeFileName]> {
        self.recordings.iter().filter(move |(one, _)| *one == id).map(|(_, files)| &files[..])
    }

    /// Returns the last revision of a history that has a hash.
    fn last_compared(&self, id: HistoryId) -> i64 {
        let stored = self.entries_of(id).flat_map(|entry| entry.changes.keys().chain(entry.counters.keys()).copied());
        let files = self.recordings_of(id).filter_map(|files| files.last()).filter(|file| !file.is_encrypted);
        stored.chain(files.map(|file| file.last_revision)).max().unwrap_or(i64::MAX)
    }

    /// Returns the hashes in the entries of a history, and those of its last recorded changes up to a revision.
    fn hashes_of(&self, id: HistoryId, revision: i64) -> Vec<ChangeHashes> {
        let is_readable = |file: &&ChangeFileName| !file.is_encrypted && file.first_revision <= revision;
        let last = |files: &&[ChangeFileName]| files.iter().rfind(is_readable).map(|file| file.last_revision);
        // A file that can't be read shows nothing, and `check` reports it.
        let recorded = self.recordings_of(id).max_by_key(last).and_then(|files| {
            let end = last(&files)?.min(revision);
            self.read_hashes(files, end).ok()
        });
        self.entries_of(id).map(|entry| entry.changes.clone()).chain(recorded).collect()
    }

    fn read_hashes(&self, files: &[ChangeFileName], end: i64) -> Result<ChangeHashes> {
        let (first, mut hashes) = (end + 1 - COMPARED_REVISIONS, ChangeHashes::new());
        for name in files.iter().filter(|file| file.last_revision >= first && file.first_revision <= end) {
            self.repository.changes.read_file(name, &Identities::default())?.visit_revisions(end, |recorded| {
                hashes.extend((recorded.revision >= first).then(|| (recorded.revision, crc32c(recorded.encoded))));
                Ok(())
            })?;
        }
        Ok(hashes)
    }

    /// Returns the history that has the most revisions in common with the cluster. Of equal ones, the oldest is taken.
    fn find_parent(&self, live: &Live) -> Option<Parent> {
        let last_common = |hashes: ChangeHashes| {
            let compared =
                hashes.iter().filter_map(|(revision, hash)| Some((revision, live.changes.get(revision)? == hash)));
            compared.take_while(|(_, is_equal)| *is_equal).last().map(|(revision, _)| *revision)
        };
        let mut known: Vec<_> = self.entries.iter().map(|entry| (entry.history.number, entry.history.name)).collect();
        known.sort_unstable();
        known.dedup();
        let common = |(_, name)| {
            Some(Parent {
                name,
                revision: self.hashes_of(name, live.revision).into_iter().filter_map(last_common).max()?,
            })
        };
        known.into_iter().rev().filter_map(common).max_by_key(|parent| parent.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Location;

    #[test]
    fn only_a_missing_directory_has_no_histories() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "").unwrap();
        let read = |name| Lineage::read(&Repository::open(&Location::local(dir.path().join(name))), "c0", None, None);

        assert_eq!([read("new/").is_ok(), read("file/backups/").is_ok()], [true, false]);
    }
}
