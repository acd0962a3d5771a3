//! Looks up the history that a writer has stored with a backup or a recording.
//!
//! The files of older releases and of other tools have none. For them the answer is unknown, and `guess` takes over.

use std::collections::BTreeSet;

use serde::Serialize;

use super::recording::Recording;
use super::revision::{Claim, Query};
use super::{Plan, Timeline, differ};
use crate::base::error::{Error, Result};
use crate::base::problem::Problems;
use crate::repository::catalog::serialize_rfc3339;
use crate::repository::changes::ChangeFileName;
use crate::repository::history::{HistoryEntry, HistoryFile, HistoryId};

/// Number of the newest manifests that are read in a repository with several histories. Of the older ones, only those
/// next to the start of a history are read.
pub(super) const MAX_READ: usize = 32;

/// Whether two files are of one history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Same {
    Yes,
    No,
    Unknown,
}

/// A history that has a backup, with the first and the last of its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HistorySpan {
    /// The value of `--at` that chooses it.
    pub name: HistoryId,
    /// Id of the cluster in hex.
    pub cluster_id: String,
    /// Revision of its first backup.
    pub first_revision: i64,
    /// Its last stored revision.
    pub last_revision: i64,
    /// Time of its first backup.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub started_at: u64,
    /// Time of its last stored revision.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub ended_at: u64,
    /// See [`Parent::name`](crate::repository::history::Parent::name).
    pub parent: Option<HistoryId>,
    /// See [`Parent::revision`](crate::repository::history::Parent::revision).
    pub parent_revision: Option<i64>,
}

/// The history of the newest backup that has one.
#[derive(Debug, Clone, Copy)]
pub struct NewestHistory {
    /// Its id.
    pub id: HistoryId,
    /// Its last stored revision.
    pub last_revision: i64,
    /// The latest time of its files.
    pub saved_at: u64,
    /// True if an older history has a later backup.
    pub is_doubtful: bool,
}

impl Timeline {
    /// Adds the history files of the repository.
    pub fn add_history_files(&mut self, mut files: Vec<HistoryFile>) {
        files.sort_by_key(|file| (file.number, file.place, file.id));
        for file in &files {
            self.note_history(file.id, file.number);
        }
        self.history_files = files;
    }

    /// Returns the history files, oldest first.
    pub fn history_files(&self) -> &[HistoryFile] {
        &self.history_files
    }

    pub(super) fn note_history(&mut self, id: HistoryId, number: u64) {
        let known = self.numbers.entry(id).or_default();
        *known = number.max(*known);
    }

    /// Returns the highest number of a history, or 0 if it is unknown.
    pub fn number_of(&self, id: HistoryId) -> u64 {
        self.numbers.get(&id).copied().unwrap_or_default()
    }

    /// Returns the highest number of all histories, or 0.
    pub fn newest_number(&self) -> u64 {
        self.numbers.values().copied().max().unwrap_or_default()
    }

    /// Returns the highest number of all other histories, or 0.
    pub fn highest_number_except(&self, id: HistoryId) -> u64 {
        self.numbers.iter().filter(|(other, _)| **other != id).map(|(_, number)| *number).max().unwrap_or_default()
    }

    /// Returns what `copy` compares between two repositories.
    pub fn newest_history(&self) -> Option<NewestHistory> {
        let first = self.backups.len().saturating_sub(MAX_READ);
        // The search stops at an unread manifest, so that the older ones are not read.
        let may_have_one =
            |backup| backup >= first && (self.manifest(backup).is_none() || self.entry(backup).is_some());
        let backup = self.newest_of(may_have_one)?;
        let id = self.history_of(backup.into())?;
        let times = self.backups_of(id).into_iter().chain([backup]).map(|one| self.stored(one).created_at);
        let times = times.chain(self.recordings_of(id).map(|one| one.last.last_arrival));
        Some(NewestHistory {
            id,
            last_revision: self.last_revision_of(id).unwrap_or_default().max(self.stored(backup).revision),
            saved_at: times.max()?,
            is_doubtful: self.later_rival(&Plan::whole(backup)).is_some(),
        })
    }

    /// Returns the last stored revision of a history.
    pub fn last_revision_of(&self, id: HistoryId) -> Option<i64> {
        let backups = self.backups_of(id).into_iter().map(|backup| self.stored(backup).revision);
        backups.chain(self.recordings_of(id).map(|one| one.last.last_revision)).max()
    }

    /// Returns the entry and the time of the first backup of a history since a time, or else of its last one.
    pub fn first_entry_since(&self, id: HistoryId, since: u64) -> Option<(HistoryEntry, u64)> {
        let mut backups = self.positions().rev().take(MAX_READ).chain(self.backups_of(id)).collect::<Vec<_>>();
        backups.retain(|backup| self.history_of((*backup).into()) == Some(id));
        let later = backups.iter().filter(|backup| self.stored(**backup).created_at >= since);
        let backup = *later.min().or(backups.iter().max())?;
        Some((self.entry(backup)?.clone(), self.stored(backup).created_at))
    }

    pub(super) fn entry(&self, backup: usize) -> Option<&HistoryEntry> {
        self.manifest_file(backup)?.history.as_deref()
    }

    /// Returns the stored history of a change file. The id of an old file is random, so it names no known history.
    pub fn file_history(&self, file: &ChangeFileName) -> Option<HistoryId> {
        let id = file.id.history(file.last_revision);
        let is_own = self.numbers.contains_key(&id) || file.previous_id.history(file.first_revision - 1) == id;
        (is_own && !file.is_incr()).then_some(id)
    }

    pub(super) fn history_of(&self, claim: Claim<'_>) -> Option<HistoryId> {
        match claim {
            Claim::Backup(backup) => Some(self.entry(backup)?.history.name),
            // A recorder continues only changes that the cluster has too, so the last file speaks for all.
            Claim::Recording(recording) => self.file_history(&recording.last),
        }
    }

    /// Returns whether two backups or recordings are of one history.
    pub(super) fn same_history<'a>(&self, a: impl Into<Claim<'a>>, b: impl Into<Claim<'a>>) -> Same {
        let (a, b) = (a.into(), b.into());
        match self.history_of(a).zip(self.history_of(b)) {
            Some((a, b)) if a == b => Same::Yes,
            Some(_) => Same::No,
            None if differ(self.claim_cluster(a), self.claim_cluster(b)) => Same::No,
            None => Same::Unknown,
        }
    }

    /// Returns whether two backups or recordings are known to be of different histories.
    pub(super) fn are_apart<'a>(&self, a: impl Into<Claim<'a>>, b: impl Into<Claim<'a>>) -> bool {
        self.same_history(a, b) == Same::No
    }

    /// Returns the number of a stored history.
    pub(super) fn number<'a>(&self, claim: impl Into<Claim<'a>>) -> Option<u64> {
        self.numbers.get(&self.history_of(claim.into())?).copied()
    }

    /// Returns the order of two stored histories, if they have different numbers.
    pub(super) fn is_newer<'a>(&self, a: impl Into<Claim<'a>>, b: impl Into<Claim<'a>>) -> Option<bool> {
        self.number(a).zip(self.number(b)).filter(|(a, b)| a != b).map(|(a, b)| a > b)
    }

    /// Returns whether two writers have each begun a history for one cluster id, before they saw the other one.
    pub(super) fn have_begun_at_once(&self, a: Claim<'_>, b: Claim<'_>) -> bool {
        self.number(a).is_some_and(|number| self.number(b) == Some(number))
            && self.claim_cluster(a).is_some_and(|id| self.claim_cluster(b) == Some(id))
    }

    /// Returns the revision at which a stored history was first seen.
    pub(super) fn first_seen(&self, claim: Claim<'_>) -> Option<i64> {
        let id = self.history_of(claim)?;
        let filed = self.history_files.iter().find(|file| file.id == id).map(|file| file.place.1);
        match claim {
            Claim::Backup(backup) => Some(self.entry(backup)?.history.first_revision),
            Claim::Recording(recording) => Some(filed.unwrap_or(i64::MAX).min(recording.origin())),
        }
    }

    /// Returns the backups whose manifests show where each history begins and ends, oldest first.
    pub(super) fn landmarks(&self) -> BTreeSet<usize> {
        let count = self.backups.len();
        let mut found = BTreeSet::from_iter(count.checked_sub(1));
        // A wrong clock can have given the last backup an early time.
        found.extend(self.positions().max_by_key(|backup| self.stored(*backup).revision));
        if self.newest_number() > 1 {
            found.extend(count.saturating_sub(MAX_READ)..count);
            found.extend(self.positions().next());
            for file in self.history_files.iter().rev().take(MAX_READ) {
                let first = self.backups.partition_point(|one| one.stored.created_at < file.place.0);
                found.extend(first.saturating_sub(1)..count.min(first + 2));
            }
        }
        for backup in &found {
            self.manifest(*backup);
        }
        found
    }

    /// Returns the known backups of a history, sorted by revision.
    fn backups_of(&self, id: HistoryId) -> Vec<usize> {
        let mut backups = self.landmarks();
        backups.extend(self.positions().next());
        let mut backups = Vec::from_iter(backups);
        backups.retain(|backup| self.history_of(Claim::Backup(*backup)) == Some(id));
        backups.sort_by_key(|backup| self.stored(*backup).revision);
        backups
    }

    pub(super) fn recordings_of(&self, id: HistoryId) -> impl Iterator<Item = &Recording> {
        self.recordings.iter().filter(move |one| self.file_history(&one.last) == Some(id))
    }

    /// Returns the entries with which a writer compares the live cluster.
    pub fn last_entries(&self) -> Vec<HistoryEntry> {
        // A corrupt member is not asked for its last changes, so only an earlier backup has hashes to compare.
        let is_corrupt = |backup| self.manifest(backup).is_some() && self.corruption(backup).is_some();
        let mut backups = self.landmarks();
        backups.extend(self.positions().rfind(|backup| !is_corrupt(*backup)));
        backups.into_iter().filter_map(|backup| self.entry(backup).cloned()).collect()
    }

    /// Returns the history and the files of each recording that has a stored history.
    pub fn stored_recordings(&self) -> Vec<(HistoryId, Vec<ChangeFileName>)> {
        self.recordings.iter().filter_map(|one| Some((self.file_history(&one.last)?, one.files.clone()))).collect()
    }

    /// Returns whether another writer has begun a newer history for the cluster of a recorder.
    pub fn is_superseded(&self, id: HistoryId, cluster_id: &str) -> bool {
        let Some(newest) = self.history_files.last().filter(|newest| newest.id != id) else { return false };
        self.backups_of(newest.id).first().is_some_and(|backup| self.backup_cluster(*backup) == Some(cluster_id))
    }

    /// Returns the histories, oldest first.
    pub fn history_spans(&self) -> Vec<HistorySpan> {
        let describe = |id: HistoryId| {
            let backups = self.backups_of(id);
            let (first, last) = (self.stored(*backups.first()?), self.stored(*backups.last()?));
            let history = &self.entry(*backups.first()?)?.history;
            let recorded = self.recordings_of(id).map(|one| (one.last.last_revision, one.last.last_arrival));
            let (last_revision, ended_at) = recorded.fold((last.revision, last.created_at), Ord::max);
            Some(HistorySpan {
                name: id,
                cluster_id: history.cluster_id.clone(),
                first_revision: first.revision,
                last_revision,
                started_at: first.created_at,
                ended_at,
                parent: history.parent.map(|parent| parent.name),
                parent_revision: history.parent.map(|parent| parent.revision),
            })
        };
        let mut spans: Vec<_> = self.numbers.keys().copied().filter_map(describe).collect();
        spans.sort_by_key(|span| (self.number_of(span.name), span.started_at));
        spans
    }

    /// Plans a revision of a history, or else its last data.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the repository has no backup of it, and those of [`Self::plan_revision`].
    pub fn plan_history(&self, id: HistoryId, revision: Option<i64>) -> Result<Plan> {
        let Some(backup) = self.backups_of(id).pop() else {
            let (at, repository) = (self.wording.choice.at, &self.repository);
            let message = format!("{at}: {repository} has no backup of {id}; 'dcos-etcdctl list' shows its timelines");
            return Err(Error::invalid_argument(message));
        };
        let recorded = self.recordings_of(id).map(|one| one.last.last_revision).max();
        match revision.or(recorded.filter(|last| *last > self.stored(backup).revision)) {
            Some(revision) => self.plan_query(Query { history: Some(id), ..Query::new(revision, None) }),
            None => Ok(Plan { backup, revision: None, changes: None, warnings: Problems::default() }),
        }
    }

    /// Returns the history files that repeat a newer one, or of which neither a kept backup nor a change is left.
    pub fn unneeded_histories(&self, kept: &BTreeSet<usize>) -> Vec<HistoryFile> {
        let Some((_, older)) = self.history_files.split_last() else { return Vec::new() };
        let is_used = |id| {
            let may_be_own =
                |backup: &usize| self.manifest_file(*backup).is_none() || self.history_of((*backup).into()) == Some(id);
            kept.iter().any(may_be_own) || self.files.keys().any(|file| self.file_history(file) == Some(id))
        };
        // The first file of a history shows where it begins.
        let is_repeated = |file: &HistoryFile| {
            file.number < self.number_of(file.id)
                && older.iter().any(|one| one.id == file.id && one.number < file.number)
        };
        older.iter().filter(|file| is_repeated(file) || !is_used(file.id)).cloned().collect()
    }
}
