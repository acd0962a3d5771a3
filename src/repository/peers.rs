//! Lets several jobs share a repository without a lock.
//!
//! A listing is no snapshot. One job may prune a backup that another has just listed. And a slow listing can have a new
//! file, but lack the one that was written before it. So a problem counts only if a second listing shows it too.

use std::collections::BTreeSet;
use std::path::Path;

use super::marks::{Mark, MarkKind};
use super::{StoredBackup, Survey, backup_name};
use crate::base::error::{Error, Result};

/// Number of new listings after which a problem is reported, even if the backups keep changing.
const MAX_REPEATS: usize = 4;

impl Survey<'_> {
    /// Runs `work` on the survey from `list`. If it fails or its result `has_problem`, and a second listing has other
    /// backups, begins again.
    pub fn settle<T>(
        list: impl Fn() -> Result<Self>,
        work: impl Fn(&mut Self) -> Result<T>,
        has_problem: impl Fn(&T) -> bool,
    ) -> Result<(Self, T)> {
        let is_doubtful = |result: &Result<T>| {
            result.as_ref().map_or_else(|error| !matches!(error, Error::Interrupted), &has_problem)
        };
        let mut repeats = 0;
        loop {
            let mut survey = list()?;
            let result = survey.confirmed(&work, is_doubtful);
            if !is_doubtful(&result) || repeats == MAX_REPEATS || !survey.has_other_backups() {
                return result.map(|value| (survey, value));
            }
            repeats += 1;
        }
    }

    /// Runs `work`. If its result `is_doubtful`, and the listing has missed change files, runs it again with them.
    pub fn confirmed<T>(&mut self, work: impl Fn(&mut Self) -> T, is_doubtful: impl Fn(&T) -> bool) -> T {
        let result = work(self);
        if is_doubtful(&result) && self.add_missed_changes() { work(self) } else { result }
    }

    /// Lists the change files again, and returns whether the first listing has missed one.
    ///
    /// The second listing is complete up to the last file of the first one. Its later files are left out, because it can
    /// have a gap among those.
    pub(super) fn add_missed_changes(&mut self) -> bool {
        self.repository().location().forget();
        let timeline = self.timeline();
        !timeline.is_foreign()
            && timeline.has_changes_before(u64::MAX)
            && self.repository().changes().list().is_ok_and(|files| self.timeline_mut().fill_gaps(files))
    }

    /// Lists the backups again, and returns the names of those that a plan to delete the `expired` ones has misjudged: an
    /// expired one has got a pin or a hold, or the archive of another one was deleted or replaced.
    pub fn find_changed(&self, expired: &[&StoredBackup]) -> Result<BTreeSet<String>> {
        self.repository().location().forget();
        let now = self.repository().catalog()?;
        let expired: BTreeSet<_> = expired.iter().map(|backup| &backup.name).collect();
        let kept = self.archives.iter().filter(|(name, _)| !expired.contains(name));
        let lost =
            kept.filter(|(name, archive)| now.archives.get(*name) != Some(archive)).map(|(name, _)| name.clone());
        let pinned = now.backups.iter().filter(|backup| backup.pinned).map(|backup| backup.name.clone());
        let is_new_hold =
            |mark: &&Mark| matches!(mark.kind, MarkKind::Held(_)) && !self.timeline().marks().contains(mark);
        let held = now.marks.iter().filter(is_new_hold).map(|mark| backup_name(Path::new(&mark.file_name)));
        Ok(pinned.chain(held).filter(|name| expired.contains(name)).chain(lost).collect())
    }

    fn has_other_backups(&self) -> bool {
        self.repository().location().forget();
        let timeline = self.timeline();
        let listed: BTreeSet<_> = timeline.all_backups().into_iter().map(|backup| backup.name).collect();
        !timeline.is_foreign()
            && self
                .repository()
                .catalog()
                .is_ok_and(|catalog| listed != catalog.backups.into_iter().map(|backup| backup.name).collect())
    }
}
