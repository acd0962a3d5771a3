//! Decides to which backups the changes of a recording can be added. Such a backup is a base of the recording.
//!
//! A restored cluster uses old revisions again for other data. So a base must have the id of the recorded cluster, and
//! a revision of the recording. A restore with the old token keeps the id. So the time of the backup must fit too, or
//! else its last changes must be those of the recording. Then a wrong clock does no harm.

use super::recording::Recording;
use super::{Holder, MAX_CLOCK_DIFFERENCE, Timeline, differ};

/// Seconds by which the times of a backup and of its revision can differ on right clocks. Both are rounded down.
pub(super) const ROUNDING: u64 = 1;

/// Number of earlier backups among which one is searched whose raft index can be compared.
const MAX_EARLIER: usize = 16;

/// How a backup fits a recording. A better fit is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    /// It is of another cluster or history, or has none of the revisions.
    No,
    /// The time is wrong, and the data could not be compared. It is tried last, and is never called restorable.
    Doubtful,
    /// The time is wrong, but the last changes are equal.
    Equal,
    /// The time is right.
    Timely,
}

impl Timeline {
    pub(super) fn fit(&self, backup: usize, recording: &Recording) -> Fit {
        let stored = self.stored(backup);
        if !(recording.first.first_revision - 1..=recording.last.last_revision).contains(&stored.revision)
            || self.mismatches.contains_key(&(backup, recording.last.id))
            || differ(self.backup_cluster(backup), self.cluster(recording))
        {
            return Fit::No;
        }
        if self.is_timely(backup, recording, ROUNDING) {
            return Fit::Timely;
        }
        if self.has_new_raft_log(backup, recording) {
            return Fit::No;
        }
        let is_waiting = self.manifest(backup).is_none() || self.awaits_cluster(recording);
        match (!is_waiting).then(|| self.has_equal_tail(backup, recording)).flatten() {
            Some(true) => Fit::Equal,
            Some(false) => Fit::No,
            // Gardener deletes the files from which it has built a backup.
            None if !is_waiting && self.is_rebuilt(backup) && recording.first.first_arrival <= stored.created_at => {
                Fit::Equal
            }
            // A backup of a restored cluster is later than the whole recording.
            None if self.is_timely(backup, recording, MAX_CLOCK_DIFFERENCE)
                && stored.created_at <= recording.last.last_arrival =>
            {
                Fit::Equal
            }
            None => Fit::Doubtful,
        }
    }

    /// Returns the id of the recorded cluster. Without a private key, this is the cluster of its oldest timely backup.
    pub(super) fn cluster<'a>(&'a self, recording: &Recording) -> Option<&'a str> {
        self.recorded_cluster(recording).or_else(|| {
            let is_locked = recording.last.is_encrypted && !self.is_unread(&recording.last);
            self.backup_cluster(recording.first_backup.filter(|_| is_locked)?)
        })
    }

    pub(super) fn oldest_timely(&self, recording: &Recording) -> Option<usize> {
        // The recorder takes a backup at its start. An older one can be of the cluster before a restore.
        let start =
            self.backups.partition_point(|one| one.stored.created_at + ROUNDING < recording.first.first_arrival);
        (start..self.backups.len()).find(|backup| {
            let revision = self.stored(*backup).revision;
            recording.file_with(revision + 1).is_some() && self.is_timely(*backup, recording, ROUNDING)
        })
    }

    /// Returns whether a backup was taken after its revision arrived, and before the next one.
    pub(super) fn is_timely(&self, backup: usize, recording: &Recording, tolerance: u64) -> bool {
        let stored = self.stored(backup);
        let (before, after) = (recording.file_with(stored.revision), recording.file_with(stored.revision + 1));
        // If the clock was set back, the later file can have the earlier times.
        let times = || before.into_iter().chain(after).flat_map(|file| [file.first_arrival, file.last_arrival]);
        let (Some(first), Some(last)) = (times().min(), times().max()) else { return false };
        (before.is_none() || first <= stored.created_at + tolerance)
            && (after.is_none() || last + tolerance >= stored.created_at)
    }

    /// Returns whether the raft index shows that the cluster was restored before this backup. Each revision needs an
    /// entry in the raft log, and a restore begins a new log.
    fn has_new_raft_log(&self, backup: usize, recording: &Recording) -> bool {
        let revision = self.stored(backup).revision;
        let is_earlier = |other: &usize| {
            self.stored(*other).revision <= revision
                && self.is_timely(*other, recording, ROUNDING)
                && !differ(self.backup_cluster(*other), self.cluster(recording))
        };
        let Some(earlier) = (0..backup).rev().take(MAX_EARLIER).find(is_earlier) else { return false };
        let added = (revision - self.stored(earlier).revision).unsigned_abs();
        self.raft_index(backup).zip(self.raft_index(earlier)).is_some_and(|(index, earlier)| index < earlier.max(added))
    }

    /// Compares the last changes of a backup with the recorded ones. Returns `None` if that is not possible.
    fn has_equal_tail(&self, backup: usize, recording: &Recording) -> Option<bool> {
        let revision = self.stored(backup).revision;
        recording.file_with(revision)?;
        let recorded = self.tail(recording.holder(revision), revision)?.as_ref().ok()?;
        self.tail(Holder::Backup(backup), revision)?.as_ref().ok()?.equals(recorded)
    }

    /// Returns the backups that have a revision of a recording, sorted by revision. They may not fit.
    pub(super) fn backups_within(&self, recording: &Recording) -> Vec<usize> {
        let revisions = recording.first.first_revision - 1..=recording.last.last_revision;
        let mut backups: Vec<_> =
            self.positions().filter(|one| revisions.contains(&self.stored(*one).revision)).collect();
        backups.sort_by_key(|backup| self.stored(*backup).revision);
        backups
    }

    /// Returns the good base with the lowest revision. All later revisions of the recording can be restored.
    pub(super) fn first_base(&self, recording: &Recording) -> Option<usize> {
        let mut backups = self.backups_within(recording).into_iter();
        backups.find(|backup| self.fit(*backup, recording) >= Fit::Equal && self.is_good(*backup))
    }
}
