//! Finds the older data of the same history, for a reader that needs versions which a backup has compacted.

use super::bases::{Fit, ROUNDING};
use super::histories::Same;
use super::revision::Way;
use super::{Plan, Timeline};
use crate::base::problem::Problems;

/// Number of backups before the wanted revision that are offered. The older ones replace those that can't be read.
const MAX_OFFERED: usize = 3;

/// The data before a revision.
#[derive(Debug, Default)]
pub(in crate::repository) struct Ancestry {
    /// The plans that may have it, best first. Each has the last revision that belongs to the history.
    pub(in crate::repository) plans: Vec<(Plan, i64)>,
    /// The time of the last data before a restore, if that is where the history begins.
    pub(in crate::repository) restored_at: Option<u64>,
}

impl Timeline {
    /// Returns the data before the revision `first` in the history that `head` had at the time `at`.
    pub(in crate::repository) fn ancestry(&self, head: usize, first: i64, at: Option<u64>) -> Ancestry {
        let (mut found, mut later) = (Ancestry::default(), None);
        let (mut newer, mut last, mut until) = (None, first - 1, at.unwrap_or(u64::MAX));
        for backup in (0..=head).rev() {
            if !self.has_revision(backup) && self.contents(backup).is_none() {
                break;
            }
            if !self.has_revision(backup) || (backup < head && self.problem(backup).is_some()) {
                continue;
            }
            if newer.is_some_and(|newer| !self.continues(backup, newer)) {
                found.restored_at = Some(self.fixed_time(&self.plan_end(backup)));
                break;
            }
            let stored = self.stored(backup);
            let whole = Plan { backup, revision: None, changes: None, warnings: Problems::default() };
            if stored.revision >= first {
                // Of the backups that have reached `first`, the oldest one has compacted the least.
                later = Some((whole, last));
            } else {
                let recording = self.recordings.iter().rfind(|one| {
                    (one.first.first_arrival <= until && one.first.first_revision <= last)
                        && stored.revision < one.last.last_revision
                        && self.fit(backup, one) >= Fit::Equal
                });
                let way = Way { backup, recording };
                found.plans.extend(recording.map(|one| (self.plan(way, last.min(one.last.last_revision)), last)));
                found.plans.push((whole, last));
            }
            if found.plans.iter().filter(|(plan, _)| plan.revision.is_none()).count() == MAX_OFFERED {
                break;
            }
            (newer, last, until) = (Some(backup), last.min(stored.revision), stored.created_at + ROUNDING);
        }
        found.plans.extend(later);
        // The sort is stable, so recorded changes come before a backup with the same end.
        let end = |(plan, last): &(Plan, i64)| plan.revision.unwrap_or(self.stored(plan.backup).revision).min(*last);
        found.plans.sort_by_key(|one| -end(one));
        found
    }

    /// Returns the time of the last change that a plan has.
    pub(in crate::repository) fn end_time(&self, plan: &Plan) -> u64 {
        let last_file = plan.changes.as_ref().and_then(|changes| changes.files.last());
        last_file.map_or(self.stored(plan.backup).created_at, |file| file.last_arrival)
    }

    /// Returns whether the cluster of the backup `newer` has had the data of `older`, up to the lower revision.
    fn continues(&self, older: usize, newer: usize) -> bool {
        match self.same_history(older, newer) {
            Same::Unknown => self.guess_continuation(older, newer),
            same => same == Same::Yes,
        }
    }
}
