//! Decides which backups stay although no rule of `prune` keeps them, because later backups may not replace them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{Among, Health};
use crate::repository::marks::{HoldReason, Mark, MarkKind};
use crate::repository::role;

/// Number of the newest holds that count for each reason.
const NEWEST_HOLDS: usize = 3;

/// Number of older holds that stay because the most long-lived keys were lost after them. So a series of harmless deletions
/// can't push out the backup before a large one.
const WORST_HOLDS: usize = 2;

/// Number of backups among which the last one with a sample is searched.
const MAX_UNSAMPLED: usize = 32;

impl Health<'_> {
    /// Returns the held backups with their reasons.
    pub fn holds(&self) -> BTreeMap<usize, BTreeSet<HoldReason>> {
        let marked = HoldReason::MARKED.into_iter().filter(|reason| !reason.is_for_files());
        let marked = marked.flat_map(|reason| self.held_for(reason).into_iter().map(move |backup| (backup, reason)));
        let marked = marked.chain(self.file_holds().into_iter().map(|(backup, reason, _)| (backup, reason)));
        let before_resets = self.open_resets().into_iter().map(|reset| (reset.before, HoldReason::BeforeReset));
        let last_sampled = self.last_sampled().map(|backup| (backup, HoldReason::NotCompared));
        let mut holds = BTreeMap::<usize, BTreeSet<_>>::new();
        for (backup, reason) in last_sampled.into_iter().chain(marked).chain(before_resets) {
            holds.entry(backup).or_default().insert(reason);
        }
        holds
    }

    /// Returns the backups whose marks for a reason still count, oldest first. The reason is not about files.
    pub fn held_for(&self, reason: HoldReason) -> Vec<usize> {
        let marks = self.marks.iter().filter(|mark| mark.kind == MarkKind::Held(reason));
        let mut lost_keys = BTreeMap::<usize, Option<u64>>::new();
        for (backup, mark) in marks.filter_map(|mark| Some((self.find_backup(mark.backup_name())?, mark))) {
            let lost = lost_keys.entry(backup).or_default();
            *lost = mark.lost_keys().max(*lost);
        }
        let mut held: Vec<_> = lost_keys.keys().copied().collect();
        if reason == HoldReason::RecipientDropped && !held.is_empty() {
            let staying: Vec<_> = held.iter().copied().chain(self.newest(Among::GoodWithQuorum)).collect();
            held.retain(|old| !staying.iter().any(|later| later > old && self.has_recipients_of(*later, *old)));
        }
        let (older, newest) = held.split_at(held.len().saturating_sub(NEWEST_HOLDS));
        let rank = |backup: &usize| lost_keys.get(backup).copied().flatten();
        let (mut kept, unranked): (Vec<usize>, Vec<usize>) = older.iter().partition(|backup| rank(backup).is_some());
        kept.sort_by_key(|backup| Reverse(rank(backup)));
        kept.truncate(WORST_HOLDS);
        // Holds for other reasons, and those of release 0.5.0, have no number. The oldest and the largest of them stay.
        let largest = unranked.iter().skip(1).max_by_key(|backup| self.stored(**backup).size);
        kept.extend(unranked.first().into_iter().chain(largest).chain(newest));
        kept.sort_unstable();
        kept
    }

    /// Returns the marks that deleted backups have left, and those of resets that have no backup before them.
    pub fn unneeded_marks(&self) -> impl Iterator<Item = &Mark> {
        let is_first = |mark: &Mark| self.backups.first().is_some_and(|oldest| mark.place < oldest.stored.place());
        // With a wrong clock, the backup before a loss can be the later one.
        let has_loss = self.losses.iter().any(|loss| self.find_backup(&loss.before).is_some());
        let is_left = |mark: &Mark| self.find_backup(mark.backup_name()).is_none();
        self.marks.iter().filter(move |mark| match mark.kind {
            MarkKind::Reset | MarkKind::Accepted | MarkKind::Lost | MarkKind::Repaired => is_first(mark) && !has_loss,
            MarkKind::Held(_) | MarkKind::WritesLost | MarkKind::InvalidManifest => is_left(mark),
            MarkKind::Role => role::is_repeated(mark, &self.marks),
            // An event that outlived its receipt would be reported again.
            MarkKind::Reported | MarkKind::Shown => !self.marks.iter().any(|event| mark.is_receipt_of(event)),
            MarkKind::Event => is_left(mark) && !mark.awaits_job(&self.marks),
            MarkKind::NoQuorum => true,
            MarkKind::Acceptance if mark.allows_plaintext() => is_left(mark),
            // A pin is the only trace of a backup that had to stay. An accepted danger or a policy can last longer than any backup.
            MarkKind::Pin | MarkKind::Acceptance | MarkKind::Policy | MarkKind::OriginalPolicy | MarkKind::Ended => {
                false
            }
        })
    }

    /// Returns the backup with which the next one will be compared, if later backups could not be compared with it.
    fn last_sampled(&self) -> Option<usize> {
        let has_quorum = |backup: &usize| !self.stored(*backup).without_quorum;
        let recent = self.positions().rev().filter(has_quorum).take(MAX_UNSAMPLED);
        // Releases without samples stored no recipients either.
        let could_sample = |backup: &usize| self.manifest_file(*backup).is_some_and(|file| file.recipients.is_some());
        let last = recent.clone().take_while(could_sample).find(|backup| self.continuity(*backup).is_some())?;
        recent.take_while(|later| *later > last).any(|later| self.problem(later).is_none()).then_some(last)
    }

    /// Returns whether each private key for the backup `old` also opens the good backup `later`.
    fn has_recipients_of(&self, later: usize, old: usize) -> bool {
        let [wanted, found] = [old, later].map(|backup| self.manifest_file(backup)?.recipients.as_ref());
        wanted.zip(found).is_some_and(|(wanted, found)| wanted.iter().all(|key| found.contains(key)))
            && self.problem(later).is_none()
    }
}
