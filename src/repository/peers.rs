//! Lets several jobs share a repository without a lock. One may prune a backup that another has just listed.

use std::collections::BTreeSet;

use super::Survey;
use crate::base::error::{Error, Result};

/// Number of new listings after which a problem is reported, even if backups keep disappearing.
const MAX_REPEATS: usize = 4;

impl Survey<'_> {
    /// Runs `work` on the survey from `list`. If it fails or its result `has_problem`, and a listed backup has been
    /// deleted meanwhile, begins again with a new listing.
    pub fn settle<T>(
        list: impl Fn() -> Result<Self>,
        work: impl Fn(&mut Self) -> Result<T>,
        has_problem: impl Fn(&T) -> bool,
    ) -> Result<(Self, T)> {
        let mut repeats = 0;
        loop {
            let mut survey = list()?;
            let result = work(&mut survey);
            let is_doubtful = result.as_ref().map_or_else(|error| !matches!(error, Error::Interrupted), &has_problem);
            if !is_doubtful || repeats == MAX_REPEATS || !survey.is_outdated() {
                return result.map(|value| (survey, value));
            }
            repeats += 1;
        }
    }

    fn is_outdated(&self) -> bool {
        let timeline = self.timeline();
        !timeline.is_foreign()
            && self.repository().catalog().is_ok_and(|catalog| {
                let names: BTreeSet<_> = catalog.backups.iter().map(|backup| &backup.name).collect();
                timeline.positions().any(|backup| !names.contains(&timeline.stored(backup).name))
            })
    }
}
