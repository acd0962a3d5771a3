//! Answers for the backups of other tools what our own names and manifests say: their revisions and times.
//!
//! A revision is only in the database, which must be unpacked. So few backups are read.

use super::{Plan, Timeline, Want};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::repository::changes::gardener::{Name, Order};
use crate::repository::foreign::{Contents, Found, TimeSource};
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

    /// Returns warnings about files that are not listed, although they may be newer backups.
    pub fn remarks(&self) -> &[String] {
        &self.remarks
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
    /// The error of a backup that can't be read, but may be good.
    pub(super) fn locate(&self, revision: i64, at: Option<u64>) -> Result<bool> {
        let is_usable = |backup: &usize| {
            at.is_none_or(|at| self.stored(*backup).created_at <= at)
                && !self.backups[*backup].flaw.as_ref().is_some_and(Error::is_damage)
        };
        let newest_first: Vec<_> = self.positions().rev().filter(is_usable).collect();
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
    /// [`Error::InvalidArgument`] if several clusters use the directory.
    pub fn review_foreign(&self, mut plan: Plan, at: Option<u64>) -> Result<Plan> {
        let flag = self.choice.at;
        if !self.is_foreign() {
            return Ok(plan);
        }
        self.check_series(plan.backup, at)?;
        plan.warnings.extend(self.warn_about_series(plan.backup, at));
        plan.warnings.extend(self.warn_about_fall(&plan, at));
        plan.warnings.extend(self.warn_about_order(&plan, at));
        plan.warnings.extend(self.warn_about_time(&plan, at));
        if self.is_stand_in {
            plan.warnings.push(format!(
                "no backup of dcos-etcdctl is as old as {flag}, so the file {} is used: check that it is of this cluster",
                self.stored(plan.backup).name
            ));
        }
        if at.is_none() {
            plan.warnings.extend(self.remarks.iter().cloned());
        }
        Ok(plan)
    }

    /// Returns a warning if a backup that was read anyway seems older than the chosen one, but has a higher revision.
    fn warn_about_order(&self, plan: &Plan, at: Option<u64>) -> Option<String> {
        let stored = self.stored(plan.backup);
        let is_unsure = stored.time_source == TimeSource::Modified && self.has_revision(plan.backup);
        let earlier = (0..plan.backup).filter(|_| is_unsure && plan.revision.is_none() && at.is_none());
        let highest = earlier.map(|other| self.stored(other)).max_by_key(|other| other.revision)?;
        (highest.revision > stored.revision).then(|| {
            format!(
                "{} has the revision {}, but {} has {}. Unless the cluster was restored in between, that file is \
                 newer: pass {}",
                stored.name,
                stored.revision,
                highest.name,
                highest.revision,
                highest.location.quoted()
            )
        })
    }

    /// Returns a warning if the choice rests on a time that can be wrong.
    fn warn_about_time(&self, plan: &Plan, at: Option<u64>) -> Option<String> {
        let flag = self.choice.at;
        let stored = self.stored(plan.backup);
        let (name, time) = (&stored.name, format_rfc3339(stored.created_at));
        match stored.time_source {
            _ if at.is_none() && (plan.revision.is_some() || self.backups.len() == 1) => None,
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
        let is_candidate = |older: &usize| self.backups[*older].flaw.is_none() && !self.is_stranger(bad, *older);
        // Another series may be of another cluster.
        let older = self.newest_first(None).into_iter().skip_while(|one| *one != bad).skip(1);
        let older: Vec<_> = older.filter(is_candidate).collect();
        let own = older.iter().find(|older| self.stored(**older).series == self.stored(bad).series);
        let older = *own.or(older.first()).filter(|_| self.is_foreign())?;
        Some(format!("For the backup before it, pass {}", self.stored(older).location.quoted()))
    }
}
