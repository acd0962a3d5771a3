//! Stores the retention policies that have pruned a repository, so that a job with shorter flags deletes nothing of theirs.
//!
//! | mark | meaning |
//! |---|---|
//! | `NAME.policy.daily-14.within-172800` | these rules have pruned this repository |
//! | `NAME.original-policy.daily-14.within-172800` | they have pruned the one from which it was filled |
//!
//! A copy only stores the second kind, for the way back. In any other repository, both count. A mark counts until it has
//! [ended](super::role).

use super::Repository;
use super::catalog::new_backup_name;
use super::marks::{Mark, MarkKind};
use super::role::{is_copy, open_marks};
use crate::base::error::Result;

/// The `--keep-*` flags of `prune`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeepRules {
    /// Number of newest backups to keep.
    pub last: usize,
    /// Number of hours for which the newest backup of the hour is kept. Hours without a backup are not counted.
    pub hourly: usize,
    /// Number of days for which the newest backup of the day is kept. Days without a backup are not counted. All times
    /// are in UTC.
    pub daily: usize,
    /// Number of weeks for which the newest backup of the week is kept. Weeks begin on Monday. Weeks without a backup
    /// are not counted.
    pub weekly: usize,
    /// Number of months for which the newest backup of the month is kept. Months without a backup are not counted.
    pub monthly: usize,
    /// Number of years for which the newest backup of the year is kept. Years without a backup are not counted.
    pub yearly: usize,
    /// Age in seconds up to which all backups are kept. The age is measured from the newest good backup. The
    /// last backup before that window is kept too.
    pub within_seconds: u64,
}

impl KeepRules {
    /// Returns the rules that keep all that either of two keeps.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            last: self.last.max(other.last),
            hourly: self.hourly.max(other.hourly),
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            monthly: self.monthly.max(other.monthly),
            yearly: self.yearly.max(other.yearly),
            within_seconds: self.within_seconds.max(other.within_seconds),
        }
    }

    /// Returns the name and the number of each rule that counts backups.
    pub fn counts(self) -> [(&'static str, usize); 6] {
        let Self { last, hourly, daily, weekly, monthly, yearly, .. } = self;
        [
            ("last", last),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
            ("yearly", yearly),
        ]
    }

    fn to_name(self) -> String {
        let counts = self.counts().into_iter().filter(|(_, count)| *count > 0);
        let counts: Vec<_> = counts.map(|(rule, count)| format!("{rule}-{count}.")).collect();
        format!("{}within-{}", counts.concat(), self.within_seconds)
    }

    /// Rules of a later release are left out.
    fn from_mark(mark: &Mark) -> Self {
        let find = |rule: &str| mark.linked()?.split('.').find_map(|part| part.strip_prefix(rule)?.strip_prefix('-'));
        let count = |rule| find(rule).and_then(|number| number.parse().ok()).unwrap_or_default();
        Self {
            last: count("last"),
            hourly: count("hourly"),
            daily: count("daily"),
            weekly: count("weekly"),
            monthly: count("monthly"),
            yearly: count("yearly"),
            within_seconds: find("within").and_then(|number| number.parse().ok()).unwrap_or_default(),
        }
    }
}

fn counting_marks(marks: &[Mark]) -> impl Iterator<Item = &Mark> {
    let inherited = (!is_copy(marks)).then(|| open_marks(marks, MarkKind::OriginalPolicy));
    open_marks(marks, MarkKind::Policy).chain(inherited.into_iter().flatten())
}

/// Returns what all policies of the repository with these marks keep, or `None` if it has stored none.
pub(super) fn stored_policy(marks: &[Mark]) -> Option<KeepRules> {
    counting_marks(marks).map(KeepRules::from_mark).reduce(KeepRules::union)
}

/// Returns the file names of the marks that pass the policy of the original from `source` to `target`.
///
/// Only those policies end that have come this way. So whoever can write to the original can't shorten that of the copy.
#[cfg(feature = "client")]
pub(super) fn pass_on(source: &[Mark], target: &[Mark]) -> Vec<String> {
    let own = (!is_copy(source)).then(|| open_marks(source, MarkKind::Policy));
    let offered = open_marks(source, MarkKind::OriginalPolicy).chain(own.into_iter().flatten());
    let new = offered.filter(|mark| target.iter().all(|known| known.backup_name() != mark.backup_name()));
    let new = new.filter_map(|mark| Some(MarkKind::OriginalPolicy.linked_name(mark.backup_name(), mark.linked()?)));
    let ended = open_marks(target, MarkKind::OriginalPolicy).map(Mark::backup_name);
    let ended = ended.filter(|name| super::role::has_ended(source, name)).map(|name| MarkKind::Ended.file_name(name));
    new.chain(ended).collect()
}

impl Repository {
    /// Stores that `rules` have pruned the repository, unless one of its `marks` keeps as much. `now` is a Unix time.
    pub fn add_policy(&self, rules: KeepRules, marks: &[Mark], now: u64) -> Result<()> {
        let mut stored = open_marks(marks, MarkKind::Policy).map(KeepRules::from_mark);
        if stored.any(|stored| stored.union(rules) == stored) {
            return Ok(());
        }
        self.link_mark(&new_backup_name(now, 1), MarkKind::Policy, &rules.to_name())
    }

    /// Makes `rules` the only policy of the repository.
    pub fn adopt_policy(&self, rules: KeepRules, marks: &[Mark], now: u64) -> Result<()> {
        let (same, others): (Vec<_>, Vec<_>) = counting_marks(marks).partition(|it| KeepRules::from_mark(it) == rules);
        if same.is_empty() {
            self.add_policy(rules, &[], now)?;
        }
        others.iter().try_for_each(|mark| self.add_mark(mark.backup_name(), MarkKind::Ended))
    }
}
