//! Answers what is special about Gardener's `Incr` files: they are a part of the newest backup.

use super::recording::Recording;
use super::revision::{Claim, Query};
use super::{Plan, Timeline};
use crate::base::error::Result;
use crate::repository::changes::ChangeFileName;

impl Timeline {
    /// Returns the newest `Incr` file if it is after the newest backup, whether it can be used or not.
    pub fn last_incr(&self) -> Option<ChangeFileName> {
        let newest = *self.newest_first(None).first()?;
        let (since, end) = (self.current_at(newest), self.gardener.emptied_at().unwrap_or(u64::MAX));
        let mut later = self.files.keys().rev().take_while(|file| file.last_arrival >= since);
        later
            .find(|file| {
                file.is_incr() && file.last_arrival <= end && file.last_revision > self.stored(newest).revision
            })
            .copied()
    }

    /// Returns the last revision of a plan.
    pub fn last_revision(&self, plan: &Plan) -> i64 {
        plan.revision.unwrap_or(self.stored(plan.backup).revision)
    }

    /// Checks that a plan reaches the end of [`Self::last_incr`].
    ///
    /// # Errors
    /// [`Error::RevisionNotRestorable`](crate::Error::RevisionNotRestorable) with the cause, and with the last revision
    /// that can be restored.
    pub(super) fn require_incrs(&self, plan: &Plan) -> Result<()> {
        match self.last_incr().filter(|file| file.last_revision > self.last_revision(plan)) {
            Some(file) => Err(self.adviser().refuse_revision(Query::new(file.last_revision, None), &[])),
            None => Ok(()),
        }
    }

    /// Returns a warning if the newest `Incr` file has other data than the chosen recording with a higher revision.
    pub(super) fn warn_about_newest_incr(&self, chosen: &Recording) -> Option<String> {
        let newest = self.recordings.last().filter(|newest| newest.last.is_incr() && newest.last != chosen.last)?;
        let revision = newest.last.last_revision;
        // The warning about a reset names the new data.
        chosen.file_with(revision).filter(|_| self.gardener.emptied_at().is_none())?;
        self.contradict(Claim::Recording(newest), Claim::Recording(chosen), revision).then(|| {
            format!(
                "the newest file {} is left out. It has other changes than the older files with the same revisions, \
                 so it is of another cluster, or from after a restore",
                newest.last
            )
        })
    }
}
