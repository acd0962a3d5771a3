//! The one answer to "which data?". Each command that restores, reads, tests, checks, prunes or copies asks it here.
//!
//! The newest backup is found in three steps:
//!
//! 1. If the last backup by time has no stored timeline, it is the newest. Older releases, other tools and write-only keys
//!    store none.
//! 2. Otherwise the timeline with the highest number wins, and the time breaks a tie.
//! 3. Within that timeline, the highest revision wins. So a clock that was set back changes nothing.
//!
//! A number is valid only in the repository that gave it. `copy` keeps the numbers right, but a merge by hand does not. So
//! the newest data is refused if a timeline that has lost has a later backup.
//!
//! A restore of one member never skips a bad backup, because the next member could get another one. That is safe only if
//! the data is chosen once for all members. If the other files lack the data of a skipped backup, `refusals` refuses them.

use super::histories::MAX_READ;
use super::{LATEST, Plan, Timeline};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::repository::{SNAPSHOT_DIR, Selection};

/// The backups among which the newest one is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Among {
    /// Good or not. This is the backup that a restore takes, or refuses.
    All,
    /// Those without a problem.
    Good,
    /// The good ones whose time is that of their data.
    GoodWithQuorum,
}

impl Timeline {
    /// Plans the wanted data. `base` is a backup that the user has named, to which recorded changes are added.
    ///
    /// # Errors
    /// Those of the plan for a timeline, a revision, a time or the newest data.
    pub fn select(&self, wanted: Selection, base: Option<usize>) -> Result<Plan> {
        let plan = match (wanted.history(), wanted.revision, wanted.at) {
            (Some(history), revision, _) => self.plan_history(history, revision),
            (None, Some(revision), _) => self.plan_revision(revision, wanted.time(), base),
            (None, None, Some(LATEST)) => self.check_skips(self.plan_latest()?),
            (None, None, Some(at)) => self.plan_time(at),
            (None, None, None) => self.plan_backup(None),
        };
        self.review_foreign(plan?, wanted.time())
    }

    /// Plans the newest data, with the recorded changes.
    pub fn select_newest(&self) -> Result<Plan> {
        self.select(Selection { at: Some(LATEST), ..Selection::default() }, None)
    }

    /// Returns the backup with the newest data.
    pub fn newest(&self, among: Among) -> Option<usize> {
        match among {
            Among::All => self.newest_of(|backup| !self.is_skipped(backup)).or_else(|| self.newest_of(|_| true)),
            Among::Good => self.newest_of(|backup| self.is_good(backup)),
            Among::GoodWithQuorum => {
                self.newest_of(|backup| !self.stored(backup).without_quorum && self.is_good(backup))
            }
        }
    }

    /// Returns the backup that stands for the repository in reports. One without a quorum counts only if there is no other.
    pub fn newest_reliable(&self) -> Option<usize> {
        self.newest(Among::GoodWithQuorum).or_else(|| self.newest(Among::Good))
    }

    /// Returns the newest of the backups that `counts` accepts. It is asked about few of them, because each answer can
    /// cost a request.
    pub(super) fn newest_of(&self, counts: impl Fn(usize) -> bool) -> Option<usize> {
        let last = self.newest_first(None).into_iter().find(|backup| counts(*backup))?;
        let Some(number) = self.number(last) else { return Some(last) };
        let landmarks = if number < self.newest_number() { self.landmarks() } else { [].into() };
        let newer = landmarks.into_iter().filter(|other| self.number(*other) > Some(number) && counts(*other));
        let winner = newer.max_by_key(|other| (self.number(*other), *other)).unwrap_or(last);
        let rank = |backup: &usize| (self.stored(*backup).revision, *backup);
        let higher = self.positions().rev().filter(|other| rank(other) > rank(&winner)).take(MAX_READ);
        let is_own = |other: &usize| self.history_of((*other).into()) == self.history_of(winner.into());
        higher.filter(|other| is_own(other) && counts(*other)).max_by_key(rank).or(Some(winner))
    }

    /// Returns the last backup if it is later than the data of a plan, although its timeline has lost.
    pub fn later_rival(&self, plan: &Plan) -> Option<usize> {
        // A time in the future is known to be wrong.
        let is_dated = |backup: &usize| !self.is_future(self.stored(*backup).created_at) && !self.is_skipped(*backup);
        let last =
            self.positions().rfind(is_dated).filter(|last| self.stored(*last).created_at > self.end_time(plan))?;
        (self.is_newer(plan.backup, last) == Some(true)).then_some(last)
    }

    /// Returns the newest backup up to a time, good or not.
    pub(super) fn backup_at(&self, at: Option<u64>) -> Option<usize> {
        if at.is_none() {
            return self.newest(Among::All);
        }
        let backups = self.newest_first(at);
        backups.iter().find(|backup| !self.is_skipped(**backup)).or(backups.first()).copied()
    }

    /// Plans the newest backup up to a time.
    ///
    /// # Errors
    /// [`Error::NotASnapshot`] if there is no backup. [`Error::InvalidArgument`] if all backups are later than `at`,
    /// and if the newest one is from the future.
    pub fn plan_backup(&self, at: Option<u64>) -> Result<Plan> {
        let Some(backup) = self.backup_at(at) else {
            return Err(match at.zip(self.backups.first()) {
                Some((at, oldest)) => Error::invalid_argument(format!(
                    "{} has no backup from {} or earlier; the oldest one is {}",
                    self.repository,
                    format_rfc3339(at),
                    oldest.stored.name
                )),
                None => Error::NotASnapshot { path: self.repository.to_path(), reason: self.explain_empty() },
            });
        };
        if self.is_future(self.stored(backup).created_at) {
            return Err(Error::invalid_argument(format!(
                "{} is from the future, so it may not be the newest backup: correct the clock of this machine, \
                 delete this backup if its time is wrong, or pass the path of one backup in {}",
                self.stored(backup).name,
                if self.is_foreign() { self.repository.clone() } else { self.repository.join(SNAPSHOT_DIR) }
            )));
        }
        Ok(Plan::whole(backup))
    }

    fn explain_empty(&self) -> String {
        let advice = "Check the path. Archives in snapshots/ without a .json file are not listed: pass the path of one";
        let remarks = self.remarks(0).iter().map(|remark| format!("; {remark}")).collect::<Vec<_>>().concat();
        format!("it is a directory without a complete backup{remarks}. {}", self.hint().unwrap_or(advice))
    }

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
    fn check_skips(&self, plan: Plan) -> Result<Plan> {
        let own = self.backups[plan.backup].flaw.as_ref().filter(|_| self.skips_bad);
        let skipped = self.positions().rev().filter(|backup| self.is_left_out(*backup, &plan));
        let mut flaws = skipped.filter_map(|backup| self.backups[backup].flaw.as_ref());
        let flaw = own.or_else(|| flaws.find(|flaw| !flaw.is_damage())).map(Error::duplicate);
        flaw.map_or(Ok(plan), Err)
    }
}
