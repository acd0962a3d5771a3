//! Answers for the backups of other tools what our own names and manifests say: their revisions and times.
//!
//! A revision is only in the database, which must be unpacked. So few backups are read.

use std::cmp::Reverse;

use super::{Plan, Timeline, Want};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::problem::ProblemId;
use crate::repository::changes::gardener::{Name, Order};
use crate::repository::foreign::{Contents, Found, TimeSource, has_date};
use crate::storage::Location;

pub(super) const DAY: u64 = 24 * 3600;

impl Timeline {
    /// Creates the timeline of a directory that has only the backups of other tools, or none.
    pub fn of_foreign(repository: Location, found: Found, now: u64) -> Self {
        let paths = found.backups.iter().map(|backup| &backup.name).chain(found.deltas.iter().map(|file| &file.name));
        let gardener = Order::new(paths.filter_map(|path| Name::parse(path)));
        let mut timeline = Self { gardener, ..Self::new(repository, found.backups, now) };
        (timeline.remarks, timeline.hint) = (found.warnings, found.hint);
        if timeline.is_foreign() {
            // Nothing is written into such a directory.
            timeline.drills_since = 0;
        }
        timeline
    }

    /// Notes that these backups are used in a repository of ours, which does not reach back to the wanted time.
    pub fn mark_as_stand_in(&mut self) {
        self.is_stand_in = true;
    }

    /// Returns whether the backups are those of other tools.
    pub fn is_foreign(&self) -> bool {
        self.backups.first().is_some_and(|backup| backup.stored.tool.is_some())
    }

    /// Returns a sentence about other paths, if there is no backup.
    pub fn hint(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    /// Returns whether the whole archive was read, and is good.
    pub fn is_verified(&self, backup: usize) -> bool {
        self.backups[backup].is_verified
    }

    /// Returns whether the revision of a backup is known. No cluster has the revision 0.
    pub(super) fn has_revision(&self, backup: usize) -> bool {
        self.stored(backup).tool.is_none() || self.stored(backup).revision > 0
    }

    pub(super) fn contents(&self, backup: usize) -> Option<&Result<Contents>> {
        let contents = self.backups[backup].contents.as_ref();
        if contents.is_none() {
            self.want(Want::Contents(backup));
        }
        contents
    }

    /// Wants the revisions of enough backups to know the oldest one that has reached `revision`, in the history that the
    /// cluster had at `at`. Returns false while some are missing.
    ///
    /// # Errors
    /// The error of a backup that can't be read, but may be good, and the errors of [`Self::check_order`].
    pub(super) fn locate(&self, revision: i64, at: Option<u64>) -> Result<bool> {
        let is_usable = |backup: &usize| {
            at.is_none_or(|at| self.stored(*backup).created_at <= at)
                && !self.backups[*backup].flaw.as_ref().is_some_and(Error::is_damage)
        };
        let newest_first: Vec<_> = self.positions().rev().filter(is_usable).collect();
        if let Some(&newest) = newest_first.first()
            && let Err(error) = self.check_order(newest)
            && self.stored(newest).revision < revision
        {
            // In a wrong order, a higher revision would seem to be of an abandoned timeline.
            return Err(error);
        }
        // The backups before `reached` have the revision, and the one at `lower` does not. The steps grow with the
        // distance from the newest backup, and then halve the rest.
        let (mut reached, mut lower) = (0, newest_first.len());
        while reached < lower {
            let middle = (reached + reached / 2).min(reached.midpoint(lower));
            let backup = newest_first[middle];
            if !self.has_revision(backup) {
                return match self.contents(backup) {
                    Some(Err(error)) => Err(error.duplicate()),
                    read => Ok(read.is_some()),
                };
            }
            if self.stored(backup).revision < revision {
                lower = middle;
            } else {
                reached = middle + 1;
            }
        }
        // A revision in a name is only a lower limit. Recorded changes would have the revisions above it.
        let named = newest_first.get(lower).filter(|_| self.is_foreign() && self.files.is_empty());
        Ok(named.is_none_or(|backup| self.contents(*backup).is_some()))
    }

    /// Checks the choice of another tool's backup, and adds warnings about what it rests on.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if several clusters use the directory, and the errors of `check_order`.
    pub fn review_foreign(&self, mut plan: Plan, at: Option<u64>) -> Result<Plan> {
        let flag = self.wording.choice.at;
        if !self.is_foreign() {
            return Ok(plan);
        }
        self.health().check_series(plan.backup, at)?;
        if plan.revision.is_none() {
            self.check_order(plan.backup)?;
        }
        plan.warnings.push_each(ProblemId::OtherTimeline, self.health().warn_about_series(plan.backup, at));
        plan.warnings.push_each(ProblemId::OtherTimeline, self.warn_about_fall(&plan, at));
        plan.warnings.push_each(ProblemId::TimeUncertain, self.warn_about_time(&plan, at));
        if self.is_stand_in {
            plan.warnings.push(ProblemId::OtherBackups, format!(
                "no backup of dcos-etcdctl is as old as {flag}, so the file {} is used: check that it is of this cluster",
                self.stored(plan.backup).name
            ));
        }
        if at.is_none() {
            plan.warnings.extend(self.remarks.iter().cloned());
        }
        Ok(plan)
    }

    /// Returns whether only its modification time gives a backup its position.
    fn is_undated(&self, backup: usize) -> bool {
        let stored = self.stored(backup);
        stored.time_source == TimeSource::Modified && !has_date(&stored.name)
    }

    /// Returns the backups whose revisions must confirm the position of an undated one: all other undated backups, and
    /// the last dated one before it.
    fn witnesses(&self, backup: usize) -> Vec<usize> {
        if !self.is_undated(backup) {
            return Vec::new();
        }
        let dated = (0..backup).rfind(|other| !self.is_undated(*other));
        self.positions().filter(|other| *other != backup && self.is_undated(*other)).chain(dated).collect()
    }

    /// Refuses an undated backup unless the revisions confirm its position, because a copy or a download changes the
    /// modification times. The highest revision is not chosen instead: a restore of the cluster can lower the revision.
    fn check_order(&self, backup: usize) -> Result<()> {
        let witnesses = self.witnesses(backup);
        if witnesses.is_empty() {
            return Ok(());
        }
        let read: Vec<_> = witnesses.into_iter().filter_map(|other| Some((other, self.contents(other)?))).collect();
        let own = match self.contents(backup) {
            Some(Ok(contents)) => contents.revision,
            Some(Err(error)) if !error.is_damage() => return Err(error.duplicate()),
            // Corruption is reported when the backup is used.
            _ => return Ok(()),
        };
        let revisions = read.iter().filter_map(|&(other, read)| Some((read.as_ref().ok()?.revision, other)));
        let higher = revisions.clone().filter(|&(revision, other)| other < backup && revision > own).max();
        let lower = revisions.filter(|&(revision, other)| other > backup && revision < own).min();
        let pair = higher.map(|(_, other)| [other, backup]).or(lower.map(|(_, other)| [backup, other]));
        if let Some([earlier, later]) = pair.map(|pair| pair.map(|one| self.stored(one))) {
            return Err(Error::invalid_argument(format!(
                "the order of the backups is unknown: {} has the later modification time, but only revision {}, and {} \
                 has revision {}. A copy or a download changes that time. Instead of the directory, pass {} for the \
                 higher revision, or {} if the cluster was restored or replaced in between",
                later.name,
                later.revision,
                earlier.name,
                earlier.revision,
                earlier.location.quoted(),
                later.location.quoted()
            )));
        }
        let mut errors = read.iter().filter_map(|&(other, read)| Some((other, read.as_ref().err()?)));
        let Some((other, error)) = errors.find(|(_, error)| !error.is_damage()) else { return Ok(()) };
        Err(Error::invalid_argument(format!(
            "the order of the backups is unknown, because the revision of {} can't be read: {error}. To use the backup \
             that its modification time selects, pass {} instead of the directory",
            self.stored(other).name,
            self.stored(backup).location.quoted()
        )))
    }

    /// Returns a warning if the choice rests on a time that can be wrong.
    fn warn_about_time(&self, plan: &Plan, at: Option<u64>) -> Option<String> {
        let flag = self.wording.choice.at;
        let stored = self.stored(plan.backup);
        let (name, time) = (&stored.name, format_rfc3339(stored.created_at));
        match stored.time_source {
            _ if at.is_none() && (plan.revision.is_some() || self.backups.len() == 1) => None,
            TimeSource::Modified if at.is_none() => {
                let corrupt = self.witnesses(plan.backup).into_iter().rfind(|one| self.corruption(*one).is_some())?;
                Some(format!("{} is corrupt, and may be newer than {name}", self.stored(corrupt).name))
            }
            // Revisions confirm the order of the backups, but not their times.
            TimeSource::Modified => Some(format!(
                "{name} was chosen by its modification time, {time}, which changes when a file is copied: check that \
                 it is the backup that you mean"
            )),
            TimeSource::LocalName if at.is_some() => Some(format!(
                "the time in the name {name} has no zone, and was read as {time}. If it was written in another zone \
                 than that of this machine, set the variable TZ to that zone"
            )),
            TimeSource::Day if at.is_some_and(|at| at < stored.created_at + DAY) => {
                Some(format!("the name {name} has only a day, so the backup can be later than {flag}"))
            }
            _ => None,
        }
    }

    /// Names the backup before a damaged one of another tool, which has not been read.
    pub fn advise_older(&self, bad: usize) -> Option<String> {
        let is_candidate =
            |older: &usize| self.backups[*older].flaw.is_none() && !self.health().is_stranger(bad, *older);
        // Another series may be of another cluster.
        let older = self.newest_first(None).into_iter().skip_while(|one| *one != bad).skip(1);
        let mut older: Vec<_> = older.filter(is_candidate).collect();
        if self.is_undated(bad) {
            older.sort_by_key(|older| Reverse(self.stored(*older).revision));
        }
        let own = older.iter().find(|older| self.stored(**older).series == self.stored(bad).series);
        let older = *own.or(older.first()).filter(|_| self.is_foreign())?;
        Some(format!("For the backup before it, pass {}", self.stored(older).location.quoted()))
    }
}
