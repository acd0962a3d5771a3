//! Decides what a backup is worth that was taken without a quorum.
//!
//! A member that is cut off from its cluster keeps sending the same old data, with ever newer times. But when a whole
//! cluster has lost its quorum, such a backup has the newest data that exists.
//!
//! So a backup without a quorum is *stale* if the repository already had newer data when it was taken. Stale backups
//! are set aside before any other question is asked, because all other rules take the time of a backup for the time of
//! its data. They are still listed and pruned, and can be restored by their paths.

use super::histories::{MAX_READ, Same};
use super::recording::Recording;
use super::{Plan, Timeline, differ};
use crate::base::problem::{ProblemId, Problems};
use crate::repository::StoredBackup;

impl Timeline {
    /// Returns the positions of the backups that were taken without a quorum.
    pub fn without_quorum(&self) -> Vec<usize> {
        self.positions().filter(|backup| self.stored(*backup).without_quorum).collect()
    }

    /// Wants the manifest of the last backup with a lower revision than the one before it. A copy of the repository may
    /// lack its mark, which the manifest repeats.
    pub fn want_lost_mark(&self) {
        let falls = |backup: &usize| self.stored(*backup).revision < self.stored(backup - 1).revision;
        let Some(first) = self.positions().skip(1).rfind(falls) else { return };
        // A member without a quorum stays at its revision.
        for backup in
            (first..self.backups.len()).take_while(|later| self.stored(*later).revision == self.stored(first).revision)
        {
            if self.manifest(backup).is_none() || !self.stored(backup).without_quorum {
                break;
            }
        }
    }

    /// Returns the positions of the stale backups, oldest first.
    pub fn find_stale(&self) -> Vec<usize> {
        let (mut stale, mut previous) = (Vec::new(), None);
        for backup in self.positions() {
            if previous.is_some_and(|previous| self.is_stale(backup, previous)) {
                let _wanted = self.problem(backup);
                stale.push(backup);
            } else {
                previous = Some(backup);
            }
        }
        stale
    }

    /// `previous` is the last backup before this one that is not stale.
    fn is_stale(&self, backup: usize, previous: usize) -> bool {
        let stored = self.stored(backup);
        // The revision is 0 if the user may not read the status of the member. Then the data may be the newest.
        if !stored.without_quorum || stored.revision == 0 {
            return false;
        }
        let cluster = self.backup_cluster(backup);
        if differ(cluster, self.backup_cluster(previous)) {
            // Revisions of two clusters can't be compared. A member that a restore has left behind has an id that the
            // repository knows. A new id belongs to a restored cluster, unless no backup can have been its source.
            let is_left_behind = (0..backup).rev().any(|other| self.backup_cluster(other) == cluster);
            return is_left_behind || (0..backup).all(|other| self.stored(other).revision > stored.revision);
        }
        let had_newer_change = |recording: &Recording| {
            let is_later = recording.last.last_arrival >= self.stored(previous).created_at;
            recording.last.last_revision > stored.revision
                && (is_later || self.same_history(recording, previous) == Same::Yes)
                && !self.are_apart(recording, previous)
                && self.arrival_second(recording, stored.revision + 1) <= stored.created_at
        };
        // After a clock was set back, the newest data of a timeline can be before `previous`.
        let higher = (0..previous).rev().filter(|other| self.stored(*other).revision > self.checked_revision(backup));
        self.checked_revision(previous) > self.checked_revision(backup)
            || self.recordings.iter().any(had_newer_change)
            || higher.take(MAX_READ).any(|other| self.same_history(other, previous) == Same::Yes)
    }

    /// Returns the revision of a backup's data. On a busy cluster, it is higher than the one in the backup's name.
    fn checked_revision(&self, backup: usize) -> i64 {
        let checked = self.manifest_file(backup).and_then(|manifest| manifest.check?.revision);
        checked.unwrap_or(self.stored(backup).revision)
    }

    /// Moves backups from the timeline to [`Self::stale`]. `backups` must be sorted. The positions of the other backups
    /// change, so no plan may exist yet.
    pub(in crate::repository) fn set_aside(&mut self, backups: &[usize]) {
        self.stale = backups.iter().map(|backup| self.described(*backup)).collect();
        self.stale_clusters =
            backups.iter().filter_map(|backup| self.backup_cluster(*backup)).map(str::to_owned).collect();
        for backup in backups.iter().rev() {
            self.backups.remove(*backup);
        }
        self.update_recordings();
    }

    /// Returns the backups that were set aside, oldest first.
    pub fn stale(&self) -> &[StoredBackup] {
        &self.stale
    }

    /// Returns the last backup of each cluster that has stale backups. If `prune` deleted it, a member that a restore has
    /// left behind would look like a new cluster, and its old data would be restored.
    pub fn last_of_stale_clusters(&self) -> Vec<usize> {
        let may_be_of = |backup, id: &str| self.manifest(backup).is_none() || self.backup_cluster(backup) == Some(id);
        self.stale_clusters.iter().filter_map(|id| self.positions().rfind(|backup| may_be_of(*backup, id))).collect()
    }

    /// Returns all backups with their known problems, including the stale ones. The oldest backup is the first.
    pub fn all_backups(&self) -> Vec<StoredBackup> {
        let mut backups: Vec<_> = self.positions().map(|backup| self.described(backup)).collect();
        for stale in &self.stale {
            backups.insert(backups.partition_point(|other| other.place() <= stale.place()), stale.clone());
        }
        backups
    }

    /// Returns warnings if a plan for the newest data up to `at` uses a backup without a quorum, or passes over one.
    pub fn warn_about_quorum(&self, plan: &Plan, at: Option<u64>) -> Problems {
        let (chosen, mut warnings) = (self.stored(plan.backup), Problems::default());
        if plan.changes.is_some() {
            return warnings;
        }
        if chosen.without_quorum {
            warnings.push(
                ProblemId::NoQuorum,
                format!(
                    "the backup {} was taken from a member without a quorum or with the alarm CORRUPT, so it may lack \
                 the last writes of the cluster",
                    chosen.name
                ),
            );
        }
        let period = chosen.created_at..=at.unwrap_or(u64::MAX);
        if let Some(stale) = self.stale.iter().rfind(|stale| period.contains(&stale.created_at)) {
            warnings.push(ProblemId::DataLeftOut, format!(
                "the later backup {} is not used: it was taken from a member without a quorum or with the alarm CORRUPT, and \
                 the repository has newer data",
                stale.name
            ));
        }
        warnings
    }
}
