//! Works out what has happened to the data between an earlier backup and a new one.

use super::census::{Deletions, count_lasting};
use super::names::Names;
use super::past::Sampled;
use super::sample::{Comparison, FEW_KEYS, is_lasting};
use super::{Course, Past};
use crate::base::facts::{Member, clusters_differ};
use crate::repository::catalog::parse_backup_name;
use crate::repository::history::{HistoryEntry, Lineage, Live};
use crate::snapshot::file::Manifest;
use crate::snapshot::verify::HashedEntry;

/// If less than one in this many keys is left, the cluster can count as emptied.
pub const EMPTIED_RATIO: u64 = 50;

/// If one in this many long-lived keys is lost, and at least [`FEW_KEYS`], the earlier backup is kept.
const THINNED_RATIO: u64 = 10;

/// A backup that is not stored yet.
#[derive(Debug, Clone, Copy)]
pub struct NewBackup<'a> {
    /// Its manifest.
    pub manifest: &'a Manifest,
    /// The exact revision of its database.
    pub revision: i64,
    /// Its live keys, in the order of their last writes.
    pub keys: &'a [HashedEntry],
    /// `None` if the cluster was not asked for its history.
    pub observation: Option<Observation<'a>>,
}

/// What a cluster has answered after the repository was listed.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// The stored histories.
    pub lineage: &'a Lineage,
    /// The answers.
    pub live: &'a Live,
    /// The history that follows from both.
    pub entry: &'a HistoryEntry,
}

/// An earlier backup and a new one.
pub(super) struct Step<'a> {
    past: &'a Past,
    pub(super) old: Sampled<'a>,
    new: NewBackup<'a>,
    pub(super) keys: Comparison,
}

impl<'a> Step<'a> {
    pub(super) fn new(past: &'a Past, old: Sampled<'a>, new: NewBackup<'a>) -> Self {
        Self { past, old, new, keys: old.continuity.sample.compare(new.keys) }
    }

    pub(super) fn course(&self) -> Course {
        if !self.is_broken() {
            return if self.is_rewritten() { Course::Continued } else { self.judge_deletions() };
        }
        let has_other_keys = self.old_count() > 0 && !self.is_related();
        if has_other_keys && (self.has_gone_back() || !self.is_queue()) {
            return Course::Replaced;
        }
        if self.has_gone_back() {
            return if self.is_intended() { Course::Restored } else { Course::RolledBack };
        }
        // The cluster has all data of the earlier backup. Only recorded changes can be missing.
        let is_restored = (self.has_new_id() || self.has_new_log()) && (self.is_inherited() || self.keys.has_any());
        match self.judge_deletions() {
            Course::Emptied if self.has_outgrown_sample() => Course::Restored,
            Course::Emptied => Course::Emptied,
            Course::Thinned if self.lacks_long_lived() && !self.is_inherited() && !self.is_queue() => Course::Replaced,
            _ if self.lacks_recorded() && !is_restored => Course::RolledBack,
            // An application can also fill an empty cluster with the same keys in the same order.
            _ if self.lacks_recorded() || (self.old_count() > 0 && !self.is_inherited()) => Course::Restored,
            course => course,
        }
    }

    /// Returns whether anything but writes and deletions has happened to the cluster.
    pub(super) fn is_broken(&self) -> bool {
        let has_lower_term = (1..self.old.manifest.raft_term).contains(&self.new.manifest.raft_term);
        self.has_new_id() || self.has_new_history() || has_lower_term || self.has_gone_back()
    }

    /// Returns whether the new backup has the old keys, or those of an earlier time.
    pub(super) fn is_related(&self) -> bool {
        self.continues()
            || self.keys.is_earlier_state()
            || self.has_outgrown_sample()
            || (self.is_tiny() && self.keys.has_any() && self.has_new_id() && !self.is_behind())
            || self.ancestors().any(|step| step.continues() || step.is_return())
    }

    /// Returns whether the new data has grown out of the old data.
    pub(super) fn continues(&self) -> bool {
        self.keys.has_any() && !self.has_gone_back()
    }

    /// Returns whether the old keys were short-lived: most were new, and most are gone again, with all the oldest ones.
    pub(super) fn has_turned_over(&self) -> bool {
        if self.old_count() == 0 {
            return self.is_queue();
        }
        let staying = self.keys.survivors.max(self.old.continuity.long_lived.into());
        staying * 2 < self.old_count()
            && !self.keys.has_any_oldest()
            && !self.old.continuity.sample.is_kubernetes
            && !self.is_broken()
            && !self.is_rewritten()
    }

    /// Returns whether keys were deleted, but all of them were written again.
    pub(super) fn is_rewritten(&self) -> bool {
        let (old, live) = (self.old.continuity, self.new.keys);
        let recreated = self.old_total().saturating_sub(count_lasting(live, old.sample.revision));
        let added = count_lasting(live, i64::MAX).checked_sub(self.old_total()).filter(|_| recreated > 0);
        old.names
            .as_ref()
            .zip(added)
            .is_some_and(|(names, added)| names.remain_in(&Names::take(live), added, recreated))
    }

    /// Returns whether `revert` has undone the open loss after the old backup, and has written most of the keys again.
    ///
    /// It brings back the keys from just before the deletion, so their names can differ from those in any backup.
    pub(super) fn is_reverted(&self) -> bool {
        let loss = self.past.open_losses.iter().find(|loss| loss.before == self.old.name);
        let Some((_, lost_by)) = loss.and_then(|loss| parse_backup_name(&loss.name)) else { return false };
        let sample = &self.old.continuity.sample;
        let notes = || self.past.reverts.iter().filter(|note| note.span.0 <= lost_by && note.span.1 > sample.revision);
        let is_written = |key: &&HashedEntry| {
            is_lasting(key, sample.is_kubernetes)
                && notes().any(|note| (note.revisions.0..=note.revisions.1).contains(&key.created))
        };
        // Applications can create keys during the run too.
        let written = self.new.keys.iter().filter(is_written).count().min(notes().map(|note| note.keys.len()).sum());
        written as u64 * 2 > self.old_count() && !self.is_broken()
    }

    pub(super) fn deletions(&self) -> Deletions {
        let (old, live) = (self.old.continuity, self.new.keys.len() as u64);
        match old.census {
            Some(census) => census.compare(self.new.keys, self.is_broken()),
            // Only the number of all keys shows the loss of those beside Kubernetes.
            None if old.sample.is_kubernetes && live * 2 < old.key_count() => Deletions::between(old.key_count(), live),
            None => Deletions::between(self.old_count(), self.keys.lasting),
        }
    }

    /// Returns whether half of the lasting keys are gone, however young they were.
    pub(super) fn has_halved(&self) -> bool {
        let lost = self.old_total().saturating_sub(count_lasting(self.new.keys, i64::MAX));
        lost >= FEW_KEYS && lost * 2 >= self.old_total()
    }

    /// Returns whether any lasting key of the old backup is gone.
    pub(super) fn lacks_any(&self) -> bool {
        let old = self.old.continuity;
        self.keys.survivors < self.old_count() || count_lasting(self.new.keys, old.sample.revision) < self.old_total()
    }

    /// Returns whether the keys with which the cluster began are still there, as after the deletion of a namespace.
    /// A forgotten test key is no such sign.
    pub(super) fn has_first_keys(&self) -> bool {
        self.keys.has_any_oldest() && (self.keys.survivors >= FEW_KEYS || !self.has_lost_long_lived())
    }

    /// Returns the last revision that was saved before the cluster has left the history of the old backup.
    pub(super) fn earlier_revision(&self) -> i64 {
        let ended = self.histories().filter(|_| self.has_new_history());
        let recorded = ended.and_then(|(old, new)| new.lineage.last_recorded(old.history.name));
        self.old.continuity.sample.revision.max(recorded.unwrap_or_default())
    }

    pub(super) fn has_new_id(&self) -> bool {
        clusters_differ(&self.old.manifest.cluster_id, &self.new.manifest.cluster_id)
    }

    /// Returns whether a restored cluster can come from the recorded changes after a backup with hardly any keys.
    fn has_outgrown_sample(&self) -> bool {
        let says_little = self.old.continuity.long_lived == 0 && self.old_count() < FEW_KEYS;
        says_little && self.is_inherited() && !self.has_gone_back() && self.keys.lasting * 2 >= self.old_count()
    }

    /// Returns whether new keys have taken the place of data that had stayed. An application that publishes its keys again
    /// looks the same as a deletion that clients have refilled, so only a person can tell.
    pub(super) fn has_replaced_keys(&self) -> bool {
        let was_mostly_old = u64::from(self.old.continuity.long_lived) * 2 > self.old_count();
        self.is_emptied() && self.has_lost_long_lived() && was_mostly_old
    }

    fn is_all_gone(&self) -> bool {
        let (old, old_count) = (self.old.continuity, self.old_count());
        // Before a queue is known as one, its sign is that many more keys can have passed through it than it had.
        let is_drained = old.long_lived == 0 && self.has_turned_over() && self.added_revisions() > 2 * old_count;
        self.keys.survivors * EMPTIED_RATIO < old_count && !is_drained && !self.is_queue()
    }

    fn is_emptied(&self) -> bool {
        self.is_all_gone()
            && !self.has_first_keys()
            && !self.keys.has_same_names
            && !self.is_lagging()
            && !self.is_reverted()
    }

    fn judge_deletions(&self) -> Course {
        let old = self.old.continuity;
        let is_refilled = self.new.keys.len() as u64 * 2 >= old.key_count();
        // An API server writes its defaults again, and other applications can have more keys than it has.
        let is_kubernetes = old.sample.is_kubernetes && !self.is_tiny();
        let Deletions { total, lost, unreplaced } = self.deletions();
        let has_shrunk = lost > total / 2 || unreplaced >= (total / THINNED_RATIO).max(FEW_KEYS);
        if self.is_emptied() && (!is_refilled || is_kubernetes || self.is_broken()) {
            Course::Emptied
        } else if self.is_all_gone() || has_shrunk || self.lacks_long_lived() {
            Course::Thinned
        } else {
            Course::Continued
        }
    }

    fn old_count(&self) -> u64 {
        self.old.continuity.sample.lasting.into()
    }

    /// Returns the number of the old lasting keys of all applications, as far as the old backup has counted them.
    fn old_total(&self) -> u64 {
        self.old.continuity.lasting_count().unwrap_or_else(|| self.old_count())
    }

    fn is_tiny(&self) -> bool {
        (1..FEW_KEYS).contains(&self.old_count())
    }

    fn lacks_long_lived(&self) -> bool {
        self.keys.survivors * 2 < self.old.continuity.long_lived.into()
    }

    /// Returns whether there were many long-lived keys, and nearly all of them are gone.
    fn has_lost_long_lived(&self) -> bool {
        let long_lived = u64::from(self.old.continuity.long_lived);
        long_lived >= FEW_KEYS && self.keys.survivors * EMPTIED_RATIO < long_lived
    }

    fn added_revisions(&self) -> u64 {
        self.new.revision.abs_diff(self.old.continuity.sample.revision)
    }

    /// Returns whether the old keys are the jobs of a queue, and can have been deleted one by one.
    fn is_queue(&self) -> bool {
        let old = self.old.continuity;
        old.turned_over_at.is_some()
            && u64::from(old.long_lived) * 2 <= self.old_count()
            && self.added_revisions() >= self.old_count()
    }

    /// Returns whether the cluster lacks writes of the old backup.
    fn has_gone_back(&self) -> bool {
        let has_other_changes = self.histories().is_some_and(|(old, new)| !new.live.agrees_with(old));
        (self.is_behind() || self.keys.is_contradicted || has_other_changes) && !self.is_lagging()
    }

    fn is_behind(&self) -> bool {
        self.new.revision < self.old.continuity.sample.revision
    }

    /// Returns whether only the snapshot is behind, and not its cluster. This happens if two machines back up at once.
    fn is_lagging(&self) -> bool {
        let has_caught_up = |new: Observation<'_>| new.live.revision >= self.old.continuity.sample.revision;
        self.is_behind()
            && self.new.observation.is_some_and(has_caught_up)
            && !self.has_new_id()
            && !self.has_new_history()
    }

    /// Returns whether somebody has taken the cluster back to older data on purpose.
    ///
    /// A restore that keeps the cluster id and lowers the revision does not count. A start script does that by itself if it
    /// finds an old snapshot, and clients can't tell the new revisions from the old ones.
    fn is_intended(&self) -> bool {
        // The log of a tiny cluster soon outgrows its inherited revisions.
        let is_tiny = self.is_tiny();
        let is_restored = if self.has_new_id() {
            self.is_inherited() || is_tiny
        } else {
            !self.is_behind() && self.is_inherited() && self.has_new_log()
        };
        // The backup of another cluster can begin with the same defaults, and so look like a very early state.
        let is_source = |step: Step<'_>| step.continues() || step.has_outgrown_sample();
        let is_own_data = || is_tiny || self.keys.has_most() || self.ancestors().any(is_source);
        (is_restored && is_own_data()) || (self.has_new_id() && self.ancestors().any(|step| step.is_return()))
    }

    /// Returns whether the cluster is still the one of the old backup, as after the undo of a recovery.
    fn is_return(&self) -> bool {
        !self.is_broken() && (self.keys.has_any() || self.old.continuity.sample.revision > 1 && self.old_count() == 0)
    }

    fn ancestors(&self) -> impl Iterator<Item = Step<'a>> {
        self.past.ancestors(self.old).map(|ancestor| Step::new(self.past, ancestor, self.new))
    }

    /// Returns whether the new cluster has revisions from a snapshot.
    fn is_inherited(&self) -> bool {
        let Manifest { revision, raft_index, members, .. } = self.new.manifest;
        is_inherited(*revision, *raft_index, members)
    }

    /// Returns whether the raft log has begun again, as after a restore. The rollback of a disk keeps the log.
    fn has_new_log(&self) -> bool {
        let (old, new) = (self.old.manifest, self.new.manifest);
        let old_revision = old.revision.unwrap_or_default();
        // After `--bump-revision`, a cluster has inherited revisions for years. A rollback shortens its log a little.
        let is_much_shorter =
            (1..new.revision.abs_diff(old_revision).max(old.raft_index / 2)).contains(&new.raft_index);
        is_much_shorter || (self.is_inherited() && !is_inherited(old_revision, old.raft_index, &old.members))
    }

    fn histories(&self) -> Option<(&'a HistoryEntry, Observation<'a>)> {
        self.old.manifest.history.as_deref().zip(self.new.observation)
    }

    /// Two writers that begin at once give one history two names with the same number.
    fn has_new_history(&self) -> bool {
        self.histories().is_some_and(|(old, new)| {
            old.history.name != new.entry.history.name && old.history.number < new.entry.history.number
        })
    }

    fn lacks_recorded(&self) -> bool {
        self.has_new_history()
            && self.new.observation.is_some_and(|new| new.entry.history.first_revision < self.earlier_revision())
    }
}

/// Returns whether a raft log is too short for a revision. A cluster begins at revision 1, with an entry for the election,
/// one for its version, one that adds each member, and one with which each member announces its client URLs.
fn is_inherited(revision: i64, raft_index: u64, members: &[Member]) -> bool {
    let started = members.iter().filter(|member| !member.client_urls.is_empty()).count();
    (1..=revision.unsigned_abs() + (members.len() + started) as u64).contains(&raft_index)
}
