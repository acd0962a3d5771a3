//! Decides which backups of a repository to keep.

use chrono::{DateTime, Datelike, Utc};

use crate::base::error::{Error, Result};
use crate::base::option::{KEEP_DAILY, KEEP_HOURLY, KEEP_LAST, KEEP_MONTHLY, KEEP_WEEKLY, KEEP_WITHIN, KEEP_YEARLY};
use crate::repository::{KeepRules, StoredBackup};

/// Function that returns the number of the hour, day, week, month or year of a time.
type PeriodFunction = fn(DateTime<Utc>) -> i64;

/// Reason to keep the newest good backup, and all backups after it. No rule is needed for it.
pub(super) const NEWEST: &str = "newest";

/// The rule that keeps all backups of a period.
pub(super) const WITHIN: &str = "within";

impl KeepRules {
    /// Returns an error if no rule is set.
    pub(super) fn check(&self) -> Result<()> {
        if *self == Self::default() {
            return Err(Error::invalid_argument(format!(
                "no rule says which backups to keep: pass at least one of {KEEP_LAST}, {KEEP_HOURLY}, {KEEP_DAILY}, \
                 {KEEP_WEEKLY}, {KEEP_MONTHLY}, {KEEP_YEARLY} and {KEEP_WITHIN}"
            )));
        }
        Ok(())
    }

    /// Returns the rules that keep each backup, for example `daily`. A backup without a rule can be deleted.
    ///
    /// `backups` must be sorted by time, with the oldest backup first. Backups with a problem do not count for any
    /// rule. They are deleted only if there is a newer good backup.
    pub(super) fn reasons(&self, backups: &[StoredBackup]) -> Vec<Vec<&'static str>> {
        let mut good: Vec<_> = backups.iter().enumerate().filter(|(_, backup)| backup.problem.is_none()).collect();
        good.reverse();
        let (newest_good, newest_time) = good.first().map_or((0, 0), |(number, backup)| (*number, backup.created_at));
        let mut rules = vec![Vec::new(); backups.len()];
        let mut keep = |number: usize, rule| rules.get_mut(number).into_iter().for_each(|rules| rules.push(rule));
        (newest_good..backups.len()).for_each(|number| keep(number, NEWEST));
        good.iter().take(self.last).for_each(|(number, _)| keep(*number, "last"));
        let periods: [(usize, &str, PeriodFunction); 5] = [
            (self.hourly, "hourly", |time| time.timestamp().div_euclid(3600)),
            (self.daily, "daily", |time| i64::from(time.num_days_from_ce())),
            // Day 1 is a Monday.
            (self.weekly, "weekly", |time| i64::from((time.num_days_from_ce() - 1).div_euclid(7))),
            (self.monthly, "monthly", |time| i64::from(time.year()) * 12 + i64::from(time.month())),
            (self.yearly, "yearly", |time| i64::from(time.year())),
        ];
        for (count, rule, period_of) in periods {
            let mut newest_of_each_period = good.clone();
            newest_of_each_period.dedup_by_key(|(_, backup)| {
                period_of(DateTime::from_timestamp(backup.created_at.cast_signed(), 0).unwrap_or_default())
            });
            newest_of_each_period.iter().take(count).for_each(|(number, _)| keep(*number, rule));
        }
        if self.within_seconds > 0 {
            // The data at the start of the window comes from the last backup up to that time.
            let start = newest_time.saturating_sub(self.within_seconds);
            let base = good.iter().find(|(_, backup)| backup.created_at <= start);
            let within = good.iter().filter(|(_, backup)| backup.created_at >= start);
            within
                .chain(base.filter(|(_, base)| base.created_at < start))
                .for_each(|(number, _)| keep(*number, WITHIN));
        }
        backups.iter().enumerate().filter(|(_, backup)| backup.pinned).for_each(|(number, _)| keep(number, "pinned"));
        rules
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::repository::timeline::BackupProblem;
    use crate::storage::Location;

    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;

    /// 2026-12-14T00:00:00Z, which is a Monday.
    const MONDAY: u64 = 1_797_206_400;

    fn make_backups(times: impl IntoIterator<Item = u64>) -> Vec<StoredBackup> {
        let make = |created_at| StoredBackup::new(String::new(), Location::local(""), created_at, 1, 1, false);
        times.into_iter().map(make).collect()
    }

    #[test]
    fn keeps_the_newest_backup_of_each_period() {
        let newest = MONDAY + HOUR + 60;
        let times = [MONDAY - 40 * DAY, MONDAY - DAY, MONDAY - HOUR, MONDAY, MONDAY + HOUR, newest];
        let none = KeepRules::default();
        for (rules, kept) in [
            (KeepRules { last: 2, ..none }, vec![MONDAY + HOUR, newest]),
            (KeepRules { hourly: 2, ..none }, vec![MONDAY, newest]),
            (KeepRules { daily: 2, ..none }, vec![MONDAY - HOUR, newest]),
            (KeepRules { weekly: 2, ..none }, vec![MONDAY - HOUR, newest]),
            (KeepRules { monthly: 9, ..none }, vec![MONDAY - 40 * DAY, newest]),
            (KeepRules { within_seconds: HOUR + 60, ..none }, vec![MONDAY, MONDAY + HOUR, newest]),
            (KeepRules { within_seconds: 61, ..none }, vec![MONDAY, MONDAY + HOUR, newest]),
        ] {
            let found = rules.reasons(&make_backups(times));
            let found: Vec<u64> =
                times.into_iter().zip(found).filter(|(_, rules)| !rules.is_empty()).map(|(time, _)| time).collect();
            assert_eq!(found, kept, "{rules:?}");
        }
    }

    #[test]
    fn rejects_missing_rules() {
        let error = KeepRules::default().check().unwrap_err();
        assert!(error.to_string().contains("--keep-last"), "{error}");
    }

    proptest! {
        /// Compares the result with the promise of each rule, which is computed in another way.
        #[test]
        fn keeps_what_the_rules_promise(
            gaps in prop::collection::vec((0..40 * HOUR, any::<bool>(), 0..9u8), 1..24),
            counts in prop::array::uniform6(0..5usize),
            within_seconds in 0..10 * DAY,
        ) {
            let mut time = MONDAY + 14 * DAY;
            let times = gaps.iter().map(|(gap, is_short, _)| {
                time += 1 + if *is_short { gap % 900 } else { *gap };
                time
            });
            let mut all = make_backups(times);
            for (backup, (.., dice)) in all.iter_mut().zip(&gaps) {
                backup.problem = (*dice == 0).then_some(BackupProblem::NotRestorable);
            }
            let [last, hourly, daily, weekly, monthly, yearly] = counts;
            let rules = KeepRules { last: last + 1, hourly, daily, weekly, monthly, yearly, within_seconds };

            let found = rules.reasons(&all);

            let kept = all.iter().zip(&found).filter(|(_, rules)| !rules.is_empty());
            let kept: BTreeSet<u64> = kept.map(|(backup, _)| backup.created_at).collect();
            let good: Vec<u64> =
                all.iter().filter(|backup| backup.problem.is_none()).map(|backup| backup.created_at).collect();
            let Some(newest) = good.last() else {
                prop_assert_eq!(kept.len(), all.len());
                return Ok(());
            };
            let mut expected: BTreeSet<u64> =
                all.iter().map(|backup| backup.created_at).filter(|time| time >= newest).collect();
            expected.extend(good.iter().rev().take(last + 1));
            expected.extend(good.iter().filter(|time| within_seconds > 0 && *newest - *time <= within_seconds));
            expected.extend(good.iter().rfind(|time| within_seconds > 0 && *newest - *time >= within_seconds));
            let formats = ["%Y%m%d%H", "%Y%m%d", "%G%V", "%Y%m", "%Y"];
            for (format, count) in formats.into_iter().zip([hourly, daily, weekly, monthly, yearly]) {
                let mut newest_in_period = BTreeMap::new();
                for time in &good {
                    let text = DateTime::from_timestamp(time.cast_signed(), 0).unwrap().format(format).to_string();
                    newest_in_period.insert(text, *time);
                }
                expected.extend(newest_in_period.values().rev().take(count));
            }
            prop_assert_eq!(kept, expected);
        }
    }
}
