//! The end of the recorded changes, from which a recorder continues.

use std::collections::BTreeMap;
use std::time::Duration;

use crc32c::crc32c;

use crate::base::error::Result;
use crate::repository::changes::{
    COMPARED_REVISIONS, ChangeFileId, ChangeFileName, ChangeLog, GapReason, RecordedCompaction, RecordingStatus,
};
use crate::storage::encryption::Identities;

/// Maximum number of missed revisions that a recorder reads to catch up. If it is further behind, it takes a new
/// backup. etcd reads old revisions under a lock that writes need, so reading many of them would make the cluster slow.
const MAX_LATE_REVISIONS: i64 = 10_000;

/// Maximum time without a watch message while the cluster has new changes. After it, another endpoint is used. The time
/// must be long enough for the largest message, or else the server would send it again and again.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// Reason why a recorder must begin a new history, and a description for its log.
pub(super) type GapReasonAndMessage = (GapReason, String);

/// The end of the recorded changes of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HistoryPosition {
    /// Id of the cluster in hex.
    pub(super) cluster_id: String,
    /// Last recorded revision.
    pub(super) last_revision: i64,
    /// Highest revision that was received, but was then discarded, or 0.
    last_discarded_revision: i64,
    /// Id of the last change file. In a new history, the reason why it has begun.
    pub(super) last_file_id: ChangeFileId,
    /// Time until which all changes were recorded, as Unix time in milliseconds.
    pub(super) recorded_until: u64,
    /// The newest revision of the cluster, and the Unix time in milliseconds at which it was read. `None` if this
    /// revision is recorded.
    awaited_revision: Option<(i64, u64)>,
    /// True if `recorded_until` is newer than the last recording status.
    has_new_status: bool,
    /// True if there is a backup to which a restore can add the changes.
    pub(super) has_backup: bool,
    /// Last known compaction.
    pub(super) compaction: RecordedCompaction,
    /// CRC-32C of the changes of each of the last revisions.
    recent_hashes: BTreeMap<i64, u32>,
}

impl HistoryPosition {
    /// Creates the start of a new history. The first recorded revision will be the one after `last_revision`.
    pub(super) fn start_new_history(
        cluster_id: String,
        last_revision: i64,
        compact_revision: i64,
        reason: GapReason,
    ) -> Self {
        let compaction = RecordedCompaction { revision: compact_revision, found_at: last_revision };
        Self { cluster_id, last_revision, last_file_id: reason.into(), compaction, ..Self::default() }
    }

    /// Finds the end of the newest recorded changes in a repository. Returns `None` if there are no changes, or if they
    /// are encrypted, because a recorder has no private key.
    pub(super) fn read_from_unencrypted_changes(change_log: &ChangeLog) -> Result<Option<Self>> {
        let files = change_log.list_files()?;
        let Some(newest) = files.find_newest_file().filter(|file| !file.is_encrypted) else { return Ok(None) };
        let mut position = Self {
            last_file_id: newest.id,
            last_revision: newest.last_revision,
            recorded_until: newest.last_arrival.saturating_mul(1000),
            ..Self::default()
        };
        for name in files.list_files_back_to_gap(newest) {
            position.load_from_change_file(change_log, &name)?;
            if name.first_revision <= newest.last_revision - COMPARED_REVISIONS || name.is_encrypted {
                break;
            }
        }
        // If the cluster was idle after the last change, the status has a later time.
        let status = change_log.read_status().ok().flatten();
        if let Some(status) = status.filter(|status| status.last_revision == newest.last_revision) {
            position.recorded_until = status.saved_until.saturating_mul(1000).max(position.recorded_until);
        }
        Ok(Some(position))
    }

    /// Adds the hashes of the last revisions in a change file. From the last file, also takes the cluster id, the last
    /// compaction, and the time until which all changes were recorded.
    fn load_from_change_file(&mut self, change_log: &ChangeLog, name: &ChangeFileName) -> Result<()> {
        let file = change_log.read_file(name, &Identities::default())?;
        if name.id == self.last_file_id {
            self.cluster_id.clone_from(&file.header.cluster_id);
            self.compaction = file.header.compactions.last().copied().unwrap_or_default();
            if let Some(late) = file.header.late.last().filter(|late| late.last > self.last_revision) {
                self.recorded_until = late.written_after;
            }
        }
        file.visit_revisions(i64::MAX, |recorded| {
            if recorded.revision > self.last_revision - COMPARED_REVISIONS {
                self.add_recent_hash(recorded.revision, recorded.encoded);
            }
            Ok(())
        })
    }

    /// Returns why the recorder can't continue after the recorded changes, so that a new history must begin. Returns
    /// `None` if it can continue. `newest` is the newest revision of the cluster with the id `cluster_id`, and
    /// `compact_revision` is its last compaction.
    pub(super) fn find_reason_for_new_history(
        &self,
        cluster_id: &str,
        newest: i64,
        compact_revision: i64,
    ) -> Option<GapReasonAndMessage> {
        use GapReason::{ClusterRestored, Compacted, TooFarBehind};
        let (last, highest_known) = (self.last_revision, self.highest_recorded_or_compacted_revision());
        if self.cluster_id != cluster_id {
            Some((ClusterRestored, format!("the cluster {cluster_id} has replaced the cluster {}", self.cluster_id)))
        } else if newest < highest_known {
            Some((
                ClusterRestored,
                format!("the cluster was restored: it has gone back from revision {highest_known} to {newest}"),
            ))
        } else if compact_revision > last {
            let first = last + 1;
            Some((
                Compacted,
                format!("the revisions {first} to {compact_revision} were compacted before they were recorded"),
            ))
        } else if compact_revision == last && !self.is_new() {
            // Without a revision that can be compared, a restore of the cluster would not be noticed.
            Some((
                Compacted,
                format!("the last recorded revision {compact_revision} was compacted, and can't be compared"),
            ))
        } else if newest - last > MAX_LATE_REVISIONS {
            Some((TooFarBehind, format!("{} revisions were not recorded yet", newest - last)))
        } else {
            None
        }
    }

    /// Returns why the watch must be ended, or `None` if it works. `newest` is the newest revision of the cluster, and
    /// `silence` is the time since the last message of the watch.
    pub(super) fn find_reason_to_end_watch(&self, newest: i64, silence: Duration) -> Option<String> {
        let missing = newest - self.last_revision;
        if missing > MAX_LATE_REVISIONS {
            Some(format!("the recorder is {missing} revisions behind the cluster"))
        } else if missing > 0 && silence >= STALL_TIMEOUT {
            Some("the watch receives no changes".to_owned())
        } else {
            None
        }
    }

    /// Returns the last recorded revision, or the revision of the last compaction if it is higher. The recorder can
    /// detect a compaction before it has received the compacted revision.
    pub(super) fn highest_recorded_or_compacted_revision(&self) -> i64 {
        self.last_revision.max(self.compaction.revision)
    }

    /// Stores the newest revision that the cluster had at `unix_millis`. When this revision is recorded,
    /// `recorded_until` advances to `unix_millis`. If the recorder still waits for an earlier revision, that one is
    /// kept.
    pub(super) fn set_awaited_revision_if_none(&mut self, newest_revision: i64, unix_millis: u64) {
        // An earlier revision is not replaced until it is recorded. Otherwise, `recorded_until` would never advance if
        // the recorder is always a little behind.
        self.awaited_revision.get_or_insert((newest_revision, unix_millis));
        self.advance_recorded_time_if_caught_up();
    }

    /// If `awaited_revision` is recorded, advances `recorded_until` to the time at which this revision was read.
    fn advance_recorded_time_if_caught_up(&mut self) {
        let last_revision = self.last_revision;
        if let Some((_, read_at)) = self.awaited_revision.take_if(|(awaited, _)| *awaited <= last_revision) {
            self.recorded_until = read_at;
            self.has_new_status = true;
        }
    }

    /// Returns the recording status to write after all queued files. Returns `None` if there is no backup yet, or if
    /// `recorded_until` has not advanced since the last status. An old status is never repeated, because it could
    /// overwrite the newer status of another recorder.
    pub(super) fn get_status_to_write(&self) -> Option<RecordingStatus> {
        let status = RecordingStatus { saved_until: self.recorded_until / 1000, last_revision: self.last_revision };
        (self.has_backup && self.has_new_status).then_some(status)
    }

    /// Forgets the changes after an earlier position of the same history.
    pub(super) fn go_back_to(&mut self, earlier: Self) {
        let last_discarded_revision = self.last_discarded_revision.max(self.last_revision);
        *self = Self { has_backup: self.has_backup, last_discarded_revision, ..earlier };
    }

    /// Returns whether received changes were discarded by [`Self::go_back_to`], and were not received again.
    pub(super) fn lacks_discarded_changes(&self) -> bool {
        self.last_discarded_revision > self.last_revision
    }

    /// Stores that the recording status will be written.
    pub(super) fn set_status_queued(&mut self) {
        self.has_new_status = false;
    }

    /// Stores the revision of the last compaction. Returns whether it was not known before.
    pub(super) fn set_compaction_if_newer(&mut self, revision: i64) -> bool {
        let is_new = revision > self.compaction.revision;
        if is_new {
            self.compaction = RecordedCompaction { revision, found_at: self.last_revision };
        }
        is_new
    }

    /// Returns whether no change of the history was recorded yet.
    pub(super) fn is_new(&self) -> bool {
        self.recent_hashes.is_empty()
    }

    /// Moves the position to the next revision.
    pub(super) fn add_next_revision(&mut self, encoded_changes: &[u8]) {
        self.last_revision += 1;
        self.add_recent_hash(self.last_revision, encoded_changes);
        self.advance_recorded_time_if_caught_up();
    }

    fn add_recent_hash(&mut self, revision: i64, encoded_changes: &[u8]) {
        self.recent_hashes.insert(revision, crc32c(encoded_changes));
        while self.recent_hashes.len() as u64 > COMPARED_REVISIONS.unsigned_abs() {
            self.recent_hashes.pop_first();
        }
    }

    /// Returns whether the cluster has other changes with this revision than those that were recorded. Returns false if
    /// the recorded changes are not known any more.
    pub(super) fn differs_from_recorded_changes(&self, revision: i64, encoded_changes: &[u8]) -> bool {
        self.recent_hashes.get(&revision).is_some_and(|recorded| *recorded != crc32c(encoded_changes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_status_only_after_awaited_revision() {
        let mut position = HistoryPosition::start_new_history("a1".to_owned(), 5, 0, GapReason::RecorderStarted);
        position.has_backup = true;
        position.set_awaited_revision_if_none(7, 1000);
        position.add_next_revision(b"6");
        // The recorder is slower than the cluster.
        position.set_awaited_revision_if_none(9, 2000);
        assert_eq!(position.get_status_to_write(), None);

        position.add_next_revision(b"7");

        assert_eq!(position.get_status_to_write(), Some(RecordingStatus { saved_until: 1, last_revision: 7 }));
        position.set_status_queued();
        position.set_awaited_revision_if_none(9, 3000);
        assert_eq!(position.get_status_to_write(), None);
        assert_eq!(position.recorded_until, 1000);
    }

    #[test]
    fn lacks_discarded_changes_until_they_are_received_again() {
        let start = HistoryPosition::start_new_history("a1".to_owned(), 5, 0, GapReason::RecorderStarted);
        let mut position = start.clone();
        position.add_next_revision(b"6");
        position.add_next_revision(b"7");
        position.go_back_to(start);

        position.add_next_revision(b"6");
        assert!(position.lacks_discarded_changes());
        position.add_next_revision(b"7");
        assert!(!position.lacks_discarded_changes());
    }
}
