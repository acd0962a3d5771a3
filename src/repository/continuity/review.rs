//! Works out what a new backup means for the earlier ones: which of them must stay, and which losses begin or end.

use std::io::ErrorKind;

use super::census::Census;
use super::judge::Step;
use super::names::Names;
use super::sample::KeySample;
use super::{Continuity, Course, NewBackup, Past, Turn, Twin};
use crate::base::error::{Error, Result};
use crate::repository::marks::{HoldReason, Loss, MarkKind};
use crate::repository::timeline::COMPARED_BACKUPS;
use crate::repository::{Danger, Repository, Sighting};

/// Number of cluster ids that a manifest remembers.
const MAX_TURNS: usize = 8;

/// Number of the oldest open losses, and of the newest ones, with which a new backup is compared.
const MAX_COMPARED_LOSSES: usize = 8;

/// The consequences of a new backup.
#[derive(Debug, Default)]
pub struct Review {
    /// What its manifest stores. `None` if its keys are unknown.
    pub continuity: Option<Continuity>,
    /// The names of earlier backups that `prune` must keep.
    pub holds: Vec<(String, HoldReason)>,
    /// True if the backup follows a loss that was neither accepted nor repaired.
    pub follows_loss: bool,
    /// True if its keys show that it is of the same cluster as the previous backup, or of a clone, whatever its id is.
    pub is_same_cluster: bool,
    /// The name of the previous backup, if new keys have taken the place of nearly all of its long-lived ones.
    pub replaced: Option<String>,
    /// Dropped recipients.
    pub danger: Option<Danger>,
    /// The change of the recipients, if it only corrects a wrong key, and the Unix time.
    correction: Option<(Sighting, u64)>,
    /// The name of the last backup before a new loss.
    lost: Option<String>,
    /// The backups that are held for deleted keys, each with the number of long-lived keys that were lost after it.
    ranks: Vec<(String, u64)>,
    /// The names of the losses that end.
    repaired: Vec<String>,
}

impl Past {
    /// Reviews a new backup. `new` is `None` if its keys are unknown or may be stale. `recipients` are fingerprints.
    pub fn review(&self, new: Option<NewBackup<'_>>, recipients: &[String]) -> Review {
        let mut review = Review { follows_loss: self.has_open_loss(), ..Review::default() };
        self.review_recipients(recipients, &mut review);
        let Some(new) = new else { return review };
        let mut continuity = Continuity {
            course: Course::Unknown,
            earlier_revision: 0,
            long_lived: 0,
            turned_over_at: None,
            turns: vec![Turn {
                cluster_id: new.manifest.cluster_id.clone(),
                raft_term: new.manifest.raft_term,
                history: new.observation.map(|seen| seen.entry.history.name),
            }],
            turn_began_at: self.now,
            twin: None,
            sample: KeySample::take(new.keys, new.revision),
            census: Some(Census::take(new.keys, 0)),
            names: Some(Names::take(new.keys)),
        };
        if let Some(previous) = self.previous() {
            self.review_keys(&Step::new(self, previous, new), new, &mut continuity, &mut review);
        } else if let Some(newest) = self.newest_first().next().filter(|_| self.last_intact().is_none()) {
            // No manifest could be read, so nothing else would protect the old data.
            let is_unread = matches!(self.manifest(newest), Some(Err(Error::Io { source, .. })) if source.kind() != ErrorKind::InvalidData);
            let name = self.backups.get(newest).filter(|_| is_unread).map(|backup| backup.name.clone());
            review.holds.extend(name.map(|name| (name, HoldReason::NotCompared)));
        }
        Review { continuity: Some(continuity), ..review }
    }

    fn review_keys(&self, step: &Step<'_>, new: NewBackup<'_>, continuity: &mut Continuity, review: &mut Review) {
        let repair = self.find_repair(step, new);
        let course = match step.course() {
            // The data that is lost now is only what the cluster has had in the meantime.
            course if course.is_loss() && repair.is_some() => Course::Restored,
            course => course,
        };
        (continuity.course, continuity.earlier_revision) = (course, step.earlier_revision());
        review.hold(step, course);
        let is_replaced = course == Course::Thinned && repair.is_none() && step.has_replaced_keys();
        review.replaced = is_replaced.then(|| step.old.name.to_owned());
        let is_reported = self.open_losses.iter().any(|loss| loss.before == step.old.name);
        review.lost = (course.is_loss() && !is_reported).then(|| step.old.name.to_owned());
        review.follows_loss |= course.is_loss();
        review.is_same_cluster = step.old.continuity.has_turn(&new.manifest.cluster_id) || step.is_related();
        if review.is_same_cluster {
            self.pass_turn(step.old.continuity, continuity);
        }
        if let Some((losses, repair)) = &repair {
            review.is_same_cluster |= repair.has_new_id();
            review.hold(repair, repair.course());
            review.holds.extend(losses.iter().skip(1).map(|later| (later.before.clone(), HoldReason::BeforeRestore)));
            review.repaired = losses.iter().map(|loss| loss.name.clone()).collect();
        }
        if !course.is_loss() {
            let origin = repair.as_ref().map_or(step, |(_, repair)| repair);
            continuity.long_lived = origin.keys.survivors.try_into().unwrap_or(u32::MAX);
            continuity.turned_over_at = origin.has_turned_over().then_some(self.now);
            continuity.census = Some(Census::take(new.keys, origin.old.continuity.sample.revision.min(new.revision)));
        }
    }

    /// Finds the oldest open loss whose data is back. Returns it with all later losses, which end with it.
    fn find_repair<'a>(&'a self, last: &Step<'_>, new: NewBackup<'a>) -> Option<(&'a [Loss], Step<'a>)> {
        let count = self.open_losses.len();
        let is_compared = |index: &usize| *index < MAX_COMPARED_LOSSES || index + MAX_COMPARED_LOSSES >= count;
        (0..count).filter(is_compared).find_map(|index| {
            let losses = self.open_losses.get(index..)?;
            let Loss { name, before, .. } = losses.first()?;
            let step = Step::new(self, self.find(before)?, new);
            // Later writes can wipe out the traces of a loss. So its end needs a sign that something was done about it.
            let is_back = match self.find(name).map(|after| after.continuity.course) {
                Some(Course::Emptied) => {
                    step.keys.has_same_names
                        || step.is_rewritten()
                        || step.is_reverted()
                        || step.has_first_keys()
                        || (last.is_broken() && step.course() == Course::Restored)
                }
                Some(Course::Replaced) if !last.is_broken() => step.continues() && step.keys.has_same_names,
                Some(_) => last.is_broken() && step.is_related(),
                None => step.continues(),
            };
            (is_back && !step.course().is_loss()).then_some((losses, step))
        })
    }

    /// Adds the earlier turns to a new backup, and notes a copy of the cluster that is still running.
    fn pass_turn(&self, old: &Continuity, new: &mut Continuity) {
        let is_own = |turn: &Turn| new.turns.iter().any(|own| own.cluster_id == turn.cluster_id);
        let mut turns = old.turns.clone();
        let has_changed = turns.pop_if(|last| is_own(last)).is_none();
        if new.course.is_loss() {
            // A cluster that starts without data gets its first id again. That is no turn of a second cluster. If it writes
            // the same defaults as before, it looks rolled back, and not replaced.
            turns.retain(|turn| !is_own(turn));
        }
        turns.drain(..turns.len().saturating_sub(MAX_TURNS - 1));
        turns.append(&mut new.turns);
        // The undo of a recovery also brings an id back, but only once, and its restart raises the raft term.
        let other = match turns.as_slice() {
            [.., a, other, b] if a == b => Some(other),
            [.., a, b, other, d] if a.cluster_id == other.cluster_id && b.is_timeline_of(d) => Some(other),
            _ => None,
        };
        let found = other.filter(|_| has_changed).map(|other| other.cluster_id.clone());
        let known = old.twin.clone().filter(|twin| twin.backups_since < COMPARED_BACKUPS - 1);
        new.twin = found
            .map(|cluster_id| Twin { cluster_id, at: self.now, backups_since: 0 })
            .or(known.map(|twin| Twin { backups_since: twin.backups_since + 1, ..twin }));
        new.turns = turns;
        new.turn_began_at = if has_changed { self.now } else { old.turn_began_at };
    }

    fn review_recipients(&self, recipients: &[String], review: &mut Review) {
        let Some((backup, manifest)) = self.last_intact() else { return };
        let mut dropped = manifest.recipients.clone().unwrap_or_default();
        dropped.retain(|fingerprint| !recipients.contains(fingerprint));
        if dropped.is_empty() {
            return;
        }
        review.holds.push((backup.name.clone(), HoldReason::RecipientDropped));
        if self.is_correction(recipients) {
            review.correction = Some((Danger::change_of_key(&backup.into()), self.now));
            return;
        }
        // A backup without any recipient is refused, unless that is meant.
        review.danger = (!recipients.is_empty()).then(|| Danger::RecipientDropped {
            held: backup.into(),
            current: recipients.to_vec(),
            dropped,
        });
    }

    /// Returns whether the recipients from before an open change are back.
    fn is_correction(&self, recipients: &[String]) -> bool {
        let earlier = self.before_new_key.and_then(|position| self.manifest(position)?.ok()?.recipients.as_ref());
        earlier.is_some_and(|earlier| earlier.iter().all(|key| recipients.contains(key)))
    }
}

impl Review {
    fn hold(&mut self, step: &Step<'_>, course: Course) {
        let name = step.old.name;
        let reason = match course {
            Course::Thinned => HoldReason::KeysDeleted,
            Course::Restored => HoldReason::BeforeRestore,
            // A restore that raises the revision can't be told from a deletion of the newer keys.
            Course::Continued if step.is_broken() && step.lacks_any() => HoldReason::BeforeRestore,
            Course::Continued if step.has_halved() => HoldReason::YoungKeysDeleted,
            _ => return,
        };
        self.holds.push((name.to_owned(), reason));
        self.ranks.extend((course == Course::Thinned).then(|| (name.to_owned(), step.deletions().lost)));
    }

    /// Writes the marks that protect older backups. They must exist before the backup `name` is listed.
    pub fn protect(&self, repository: &Repository, name: &str) -> Result<()> {
        self.lost.iter().try_for_each(|before| repository.link_mark(name, MarkKind::Lost, before))?;
        self.correction
            .iter()
            .try_for_each(|(sighting, now)| repository.add_acceptance(&sighting.to_string(), *now))?;
        self.ranks.iter().try_for_each(|(held, lost)| repository.rank_hold(held, *lost))?;
        // The mark with the rank is the hold for deleted keys.
        let mut unranked = self.holds.iter().filter(|(_, reason)| *reason != HoldReason::KeysDeleted);
        unranked.try_for_each(|(held, reason)| repository.add_mark(held, MarkKind::Held(*reason)))
    }

    /// Ends the losses that the backup `name` repairs. It must be listed first, because it replaces the old data.
    pub fn release(&self, repository: &Repository, name: &str) -> Result<()> {
        self.repaired.iter().try_for_each(|loss| repository.link_mark(name, MarkKind::Repaired, loss))
    }
}
