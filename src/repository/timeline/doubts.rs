//! Finds the doubts about a plan that stop a write, so that `check` and `verify` fail for them too.

use super::{Adviser, Plan};
use crate::base::error::{Error, Result};
use crate::base::problem::{Problem, ProblemId};
use crate::repository::marks::MarkKind;
use crate::snapshot::verify::{CORRUPT, WRITES_LOST};

impl Adviser<'_> {
    /// Returns a problem if the member of the planned backup had wrong data. It names the last backup without that doubt.
    pub fn doubt_member(&self, plan: &Plan, verb: &str) -> Option<Problem> {
        let (subject, flaw) = self.find_member_flaw(plan.backup)?;
        let is_sound = |older| older < plan.backup && self.is_good(older) && self.find_member_flaw(older).is_none();
        let advice = self.newest_of(is_sound).map_or_else(
            || "There is no good backup from before that".to_owned(),
            |older| self.offer_plan("the last good backup before that", &Plan::whole(older), verb),
        );
        let name = &self.stored(plan.backup).name;
        let message = format!("the member of the backup {name} {flaw}, so its data may be wrong. {advice}");
        Some(Problem::new(ProblemId::DataDoubtful, message).about(subject))
    }

    fn find_member_flaw(&self, backup: usize) -> Option<(&'static str, &'static str)> {
        let stored = self.stored(backup);
        if stored.without_quorum && self.manifest_file(backup).is_some_and(|manifest| manifest.corrupt_member) {
            return Some((CORRUPT, "had the alarm CORRUPT"));
        }
        let has_loss = self.marks_of(&stored.name).any(|mark| mark.kind == MarkKind::WritesLost);
        has_loss.then_some((WRITES_LOST, "had lost writes"))
    }

    /// Does the same as [`Self::require_newest`], and also fails if a restore of the newest data would stop at a doubt
    /// about it. Lost writes are left out, because they have a state that the operator can accept.
    pub fn require_certain(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.require_newest(plan, verb)?;
        let revision = self.last_revision(plan);
        let mut doubts = (plan.warnings.clone().into_iter())
            .chain(self.warn_about_unlisted((self.fixed_time(plan), revision), None))
            .chain(self.warn_about_other_changes(revision, verb))
            .chain(self.doubt_member(plan, verb).filter(|doubt| doubt.subject != WRITES_LOST));
        match doubts.find(|doubt| [ProblemId::OtherData, ProblemId::DataDoubtful].contains(&doubt.id)) {
            Some(doubt) => Err(Error::NeedsChoice { path: self.repository.to_path(), message: doubt.message }),
            None => Ok(()),
        }
    }
}
