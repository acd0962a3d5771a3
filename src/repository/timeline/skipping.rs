//! Skips bad backups in the search for the newest data.
//!
//! A restore of one member never does this, because the next member could get another backup. It is safe if the data is
//! chosen once for all members. If the other files lack the data of a skipped backup, `refusals` refuses them.

use super::{Plan, Timeline};
use crate::base::error::{Error, Result};

impl Timeline {
    /// Lets all later plans avoid the backups with an [objection](Self::objection), as long as there is another one.
    pub fn skip_bad_backups(&mut self) {
        self.skips_bad = true;
    }

    /// Returns whether [`Self::skip_bad_backups`] was called.
    pub fn skips_bad(&self) -> bool {
        self.skips_bad
    }

    pub(super) fn is_skipped(&self, backup: usize) -> bool {
        self.skips_bad && self.objection(backup).is_some()
    }

    /// Returns whether a skipped backup has newer data than a plan.
    pub(super) fn is_left_out(&self, backup: usize, plan: &Plan) -> bool {
        let (stored, revision) = (self.stored(backup), plan.revision.unwrap_or(self.stored(plan.backup).revision));
        let is_other = || {
            stored.created_at >= self.fixed_time(plan)
                && (plan.revision.is_none() || stored.revision != revision || self.are_apart(backup, plan.backup))
        };
        let is_newer =
            backup > plan.backup || self.passed_at(plan.backup).is_some_and(|time| time <= stored.created_at);
        is_newer && self.is_skipped(backup) && (stored.revision > revision || is_other())
    }

    /// Checks that no skipped backup may be good after all.
    ///
    /// # Errors
    /// The flaw of the planned backup, if all backups are bad. The flaw of a skipped backup that may be good, for
    /// example because only its private key is missing.
    pub fn check_skips(&self, plan: Plan) -> Result<Plan> {
        let own = self.backups[plan.backup].flaw.as_ref().filter(|_| self.skips_bad);
        let skipped = self.positions().rev().filter(|backup| self.is_left_out(*backup, &plan));
        let mut flaws = skipped.filter_map(|backup| self.backups[backup].flaw.as_ref());
        let flaw = own.or_else(|| flaws.find(|flaw| !flaw.is_damage())).map(Error::duplicate);
        flaw.map_or(Ok(plan), Err)
    }
}
