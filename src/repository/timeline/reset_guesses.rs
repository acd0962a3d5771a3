//! Guesses resets from revisions and raft indexes, for backups whose keys were not compared with those of the backup before.
//! These come from releases up to 0.4.0, from other tools, and from jobs that may not read the repository.
//!
//! The backups of several machines can be out of order. So a fall by less than half within ten minutes counts only if
//! `backup`, a recorder or the raft index has confirmed it. `verify` reads no recorded changes for this.
//!
//! A cluster with few writes can pass its old revision before the next backup. Then only its new history shows the reset.

use super::bases::Fit;
use super::foreign::DAY;
use super::histories::Same;
use super::recording::Recording;
use super::{Health, MAX_CLOCK_DIFFERENCE, Reset, differ};
use crate::repository::changes::GapReason;
use crate::repository::cluster_check::may_overlap;
use crate::repository::foreign::{TimeSource, Tool};
use crate::repository::marks::MarkKind;

/// Number of earlier backups among which the id of a cluster is searched.
const MAX_EARLIER: usize = 16;

/// Factor by which a file of another tool must be smaller than the one before it, so that their revisions are read.
const MIN_SHRINKING: u64 = 4;

impl Health<'_> {
    /// Returns the resets that were not accepted, oldest first.
    pub(super) fn guess_resets(&self) -> Vec<Reset> {
        if self.is_foreign() {
            return self.foreign_resets();
        }
        let is_dated = |backup: &usize| self.stored(*backup).revision > 0 && !self.is_future(self.time(*backup));
        let dated = self.positions().filter(is_dated);
        // A low revision proves nothing without a quorum, because the member may only be behind. A high revision does:
        // a member applies only writes that the cluster has committed.
        let current: Vec<_> = dated.clone().filter(|backup| !self.stored(*backup).without_quorum).collect();
        let next = |before: usize| current.get(current.partition_point(|backup| *backup <= before)).copied();
        let recorded = self.recordings.iter().filter_map(|recording| self.reset_after(recording, &current));
        let between = dated.filter_map(|before| self.reset_between(before, next(before)?));
        let mut resets: Vec<_> = between.chain(recorded).collect();
        // A backup without a quorum has no sample, so the next one was not compared with it.
        resets.retain(|reset| self.course(reset.after).is_none() || self.stored(reset.before).without_quorum);
        resets.sort_by_key(|reset| (reset.after, -reset.revision));
        resets.dedup_by_key(|reset| reset.after);
        resets
    }

    fn time(&self, backup: usize) -> u64 {
        self.stored(backup).created_at
    }

    fn has_mark(&self, kind: MarkKind, reset: Reset) -> bool {
        let (start, end) = (self.stored(reset.before).place(), self.stored(reset.after).place());
        self.marks.iter().any(|mark| mark.kind == kind && start < mark.place && mark.place <= end)
    }

    fn reset_between(&self, before: usize, after: usize) -> Option<Reset> {
        let reset = Reset { before, after, revision: self.stored(before).revision, loss: None };
        if self.has_mark(MarkKind::Accepted, reset) {
            return None;
        }
        if self.stored(after).revision >= reset.revision {
            return self.has_diverged(before, after).then_some(reset);
        }
        // Both are wanted at once.
        self.manifest(before).zip(self.manifest(after))?;
        // Only a wrong clock puts such backups in this order.
        let is_later = self.entry(before).zip(self.entry(after)).is_some_and(|(a, b)| a.revision > b.revision);
        if self.is_newer(before, after).unwrap_or(is_later && self.same_history(before, after) == Same::Yes) {
            return None;
        }
        // A manifest that can't be read may have the same id.
        let has_no_id = |backup| self.manifest_file(backup).is_some() && self.backup_cluster(backup).is_none();
        let is_reset = if has_no_id(after) || differ(self.backup_cluster(before), self.backup_cluster(after)) {
            self.has_started_empty(reset)
        } else {
            self.is_certain(reset, self.time(before))
                || (self.is_restored(after) && self.raft_index(after) < self.raft_index(before).map(|index| index / 2))
        };
        is_reset.then_some(reset)
    }

    /// Returns whether the cluster has begun a history that lacks the last changes of `before`, without a restore.
    fn has_diverged(&self, before: usize, after: usize) -> bool {
        // Only a backup from the start of a history counts. Later, the raft index of a restored cluster can have caught
        // up with its revision. This also saves reading the other manifests.
        let start = self.time(before).max(self.time(after).saturating_sub(MAX_CLOCK_DIFFERENCE))..=self.time(after);
        if !self.history_files.iter().any(|file| file.number > 1 && start.contains(&file.place.0)) {
            return false;
        }
        let Some((old, new)) = self.entry(before).zip(self.entry(after)) else { return false };
        // Each history begins with the empty revision 1.
        let last_shared = new.history.parent.map_or(1, |parent| parent.revision);
        last_shared < old.revision
            && old.history.cluster_id == new.history.cluster_id
            // `copy` can have raised a number since, only because the original had begun again.
            && new.history.number > old.history.number
            && !self.is_restored_since(before, after)
    }

    /// Finds a reset that only recorded changes show, because the last backup before it has a low revision.
    fn reset_after(&self, recording: &Recording, backups: &[usize]) -> Option<Reset> {
        let (end, revision) = (recording.last.last_arrival, recording.last.last_revision);
        let count = backups.partition_point(|backup| self.time(*backup) < end);
        // A backup in the last second of the recording can be on either side.
        let later = backups.get(count..)?.iter().copied();
        let mut later = later.enumerate().take_while(|(number, one)| *number == 0 || self.time(one - 1) <= end);
        let is_own = |backup: usize| self.fit(backup, recording) >= Fit::Equal;
        let (_, after) = later.find(|(_, backup)| self.stored(*backup).revision < revision && !is_own(*backup))?;
        if self.manifest(after).is_none()
            || self.awaits_cluster(recording)
            || differ(self.backup_cluster(after), self.cluster(recording))
            || self.same_history(after, recording) == Same::Yes
            || self.is_newer(recording, after) == Some(true)
        {
            return None;
        }
        let before = self.backups_within(recording).into_iter().rfind(|one| *one < after && is_own(*one))?;
        // A backup without a quorum has no place in a history, so the order must come from the recording.
        let follows_recording = self.is_newer(after, recording) == Some(true);
        let reset = Reset { before, after, revision, loss: None };
        let is_witness = |next: &Recording| {
            next.reason == GapReason::ClusterRestored
                && next.first.first_arrival >= end
                && self.fit(after, next) == Fit::Timely
        };
        (!self.has_mark(MarkKind::Accepted, reset)
            && (follows_recording || self.is_certain(reset, end) || self.recordings.iter().any(is_witness)))
        .then_some(reset)
    }

    /// Returns whether a fall from a revision of the time `since` is more than the disorder of several machines that
    /// back up at once, with clocks that differ a little.
    fn is_certain(&self, reset: Reset, since: u64) -> bool {
        self.time(reset.after) > since + MAX_CLOCK_DIFFERENCE
            || self.stored(reset.after).revision < reset.revision / 2
            || self.has_mark(MarkKind::Reset, reset)
            || self.is_newer(reset.after, reset.before) == Some(true)
    }

    /// Returns whether a cluster has inherited revisions. Each revision of its own needs an entry in its raft log.
    fn is_restored(&self, backup: usize) -> bool {
        self.raft_index(backup).is_some_and(|index| index < self.stored(backup).revision.unsigned_abs())
    }

    /// Returns whether a cluster with a new id is the old one without its data. A restore changes the id, and a start
    /// without data changes it back to the one that the settings give.
    fn has_started_empty(&self, Reset { before, after, revision: highest, .. }: Reset) -> bool {
        let (revision, members) = (self.stored(after).revision, |one| Some(&self.manifest_file(one)?.members));
        let has_no_source = || (0..after).all(|other| revision < self.stored(other).revision);
        let has_old_id = || {
            let mut earlier = (0..before).rev().take(MAX_EARLIER);
            let last = earlier.find(|other| self.backup_cluster(*other) == self.backup_cluster(after));
            last.is_some_and(|last| revision < self.stored(last).revision)
        };
        revision < highest / 2
            && self.raft_index(after).is_some()
            && !self.is_restored(after)
            && members(before).zip(members(after)).is_some_and(|(a, b)| may_overlap(a, b))
            && (has_no_source() || has_old_id())
    }

    /// Finds resets among the backups of other tools. Their revisions must be unpacked, so only the last file that is
    /// much smaller than the one before it is read for this.
    fn foreign_resets(&self) -> Vec<Reset> {
        let is_dated = |backup: &usize| {
            let stored = self.stored(*backup);
            stored.tool != Some(Tool::Gardener)
                && stored.time_source != TimeSource::Modified
                && self.backups[*backup].flaw.is_none()
        };
        let with_previous = |after: usize| {
            let is_same_job = |other: &usize| self.stored(*other).series == self.stored(after).series;
            let before = (0..after).rev().filter(is_dated).find(is_same_job)?;
            // A name with only a day can be the later one of that day.
            let is_ordered =
                self.stored(before).time_source != TimeSource::Day || self.time(before) + DAY <= self.time(after);
            is_ordered.then_some((before, after))
        };
        let pairs: Vec<_> = self.positions().filter(is_dated).filter_map(with_previous).collect();
        if let Some((before, after)) =
            pairs.iter().rfind(|(a, b)| self.stored(*b).size < self.stored(*a).size / MIN_SHRINKING)
        {
            let _wanted = (self.contents(*before), self.contents(*after));
        }
        let find = |(before, after): (usize, usize)| {
            let [old, new] = [before, after].map(|one| self.backups[one].contents.as_ref()?.as_ref().ok());
            let (old, new) = old.zip(new)?;
            // A restore with another token gives the members new ids.
            let is_same = old.members.iter().any(|a| new.members.iter().any(|b| a.id == b.id));
            let reset = Reset { before, after, revision: old.revision, loss: None };
            (is_same && new.revision < old.revision && self.is_certain(reset, self.time(before))).then_some(reset)
        };
        pairs.into_iter().filter_map(find).collect()
    }

    /// Returns whether the cluster of `backup` was restored after a reset, with at least the old revision.
    pub(super) fn seems_repaired(&self, reset: Reset, backup: usize) -> bool {
        let has_reached = |one: &usize| self.stored(*one).revision >= self.stored(reset.before).revision;
        let is_replaced = |one| differ(self.backup_cluster(one), self.backup_cluster(reset.after));
        // The reset itself can be a restore, to a point in time after the last backup.
        let since = |first: usize| if first == reset.after { reset.before } else { reset.after };
        let shows_restore = |first: usize| self.is_restored_since(since(first), first);
        (reset.after..=backup).find(has_reached).is_some_and(shows_restore)
            || (has_reached(&backup) && (is_replaced(backup) || shows_restore(backup)))
    }

    /// Returns whether the cluster was restored between two backups.
    ///
    /// After `--bump-revision`, [`Self::is_restored`] stays true for years. Taking that for a new restore would hide
    /// each later rollback of a disk or a virtual machine. A rollback keeps the raft log, and a restore begins a new one.
    fn is_restored_since(&self, earlier: usize, later: usize) -> bool {
        let added = self.stored(later).revision.abs_diff(self.stored(earlier).revision);
        // A rollback can lose a few entries without losing a revision, so only a much shorter log is a new one.
        let has_new_log = || self.raft_index(later) < self.raft_index(earlier).map(|index| added.max(index / 2));
        self.is_restored(later) && (!self.is_restored(earlier) || has_new_log())
    }
}
