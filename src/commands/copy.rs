//! Brings a second repository up to date, while the jobs of the original go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rustix::io::Errno;
use serde::Serialize;

use super::prune::{KeepRules, choose_kept};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::base::warning::{WarningId, Warnings};
use crate::repository::Repository;
use crate::repository::copy::{Courier, Item, Outcome, Plan, Policy, Stock};
use crate::repository::timeline::Timeline;

/// Number of listings after which files that keep vanishing count as missed.
const MAX_ROUNDS: usize = 8;

/// Options of [`copy`].
#[derive(Debug, Clone, Copy, Default)]
pub struct CopyOptions {
    /// The retention of the copy. Without a rule, everything is copied.
    pub rules: KeepRules,
    /// True if nothing is written.
    pub dry_run: bool,
    /// True if the target is known to be a copy, from an earlier run.
    pub is_known: bool,
}

/// What [`copy`] has moved, or would move.
#[derive(Debug, Clone, Default, Serialize)]
pub struct CopyReport {
    /// The names of the new backups.
    pub backups: BTreeSet<String>,
    /// The number of new change files.
    pub change_files: usize,
    /// The names of the backups and files that have replaced broken ones.
    pub repaired: BTreeSet<String>,
    /// The size of all these in bytes.
    pub size: u64,
    /// A message for each backup or file that the copy needs, and that the original can't deliver.
    pub missed: Vec<String>,
    /// True if the newest backup is encrypted.
    pub encrypted: bool,
    /// True if the target may be pruned. With swapped paths, it would never get a backup that is newer than its own.
    pub follows_original: bool,
    /// The duration in seconds.
    pub duration_seconds: f64,
    /// Says why the target is not pruned.
    #[serde(flatten)]
    pub warnings: Warnings,
}

impl CopyReport {
    fn count(&mut self, item: &Item, is_repair: bool) {
        self.size += item.size();
        match item {
            _ if is_repair => self.repaired.extend([item.name()]),
            Item::Backup(_) => self.backups.extend([item.name()]),
            Item::Change { .. } => self.change_files += 1,
            Item::Note(..) => {}
        }
    }
}

/// Gives `target` the files of `original` that it lacks, and repairs its broken ones. `now` is a Unix time in seconds.
///
/// # Errors
/// [`Error::InvalidArgument`] if both are the same repository, or are unrelated. [`Error::NotASnapshot`] if the original has no backup.
pub fn copy(
    original: &Repository,
    target: &Repository,
    options: CopyOptions,
    now: u64,
    progress: &dyn Progress,
) -> Result<CopyReport> {
    target.location().check_mounted()?;
    let (started, mut report) = (Instant::now(), CopyReport::default());
    let choose = |timeline: &Timeline| choose_kept(timeline, &options.rules);
    let policy = (options.rules != KeepRules::default()).then_some(&choose as Policy<'_>);
    let (mut refused, mut vanished) = (BTreeMap::new(), Vec::new());
    let (mut is_copy, mut is_ahead) = (options.is_known, false);
    for round in 0..MAX_ROUNDS {
        let (theirs, own) = (Stock::list(original)?, Stock::list(target)?);
        check_sides(original, &theirs, &own)?;
        let plan = Plan::make(&theirs, &own, policy, &refused, now + started.elapsed().as_secs(), progress)?;
        if plan.is_suspect() && !options.is_known && !theirs.shares_backup(&own) {
            return Err(refuse_target(original, target));
        }
        let newest = own.newest_time(now);
        is_ahead = newest > theirs.newest_time(now);
        report.encrypted = plan.is_encrypted;
        if options.dry_run {
            for item in plan.marks.iter().chain(&plan.backups).chain(&plan.changes) {
                report.count(item, own.has(item));
            }
            break;
        }
        let (size, refusals) = (report.size, refused.len());
        vanished.clear();
        for (item, outcome) in Courier::deliver(&theirs, &own, &plan, progress)? {
            is_copy |= matches!(outcome, Outcome::Copied) && item.backup_time().filter(|time| *time <= now) > newest;
            match outcome {
                Outcome::Copied => report.count(item, false),
                Outcome::Repaired => report.count(item, true),
                Outcome::Intact => {}
                Outcome::Vanished => vanished.push(format!("the original lists {}, but does not find it", item.name())),
                Outcome::Refused(error) => refused.extend([(item.name(), explain(original, &error))]),
            }
        }
        // A listing is no snapshot. It can have a new backup and lack its holds, or lack both the small and the merged files.
        let may_be_torn = round == 0 && report.size > size;
        if !may_be_torn && vanished.is_empty() && refused.len() == refusals {
            break;
        }
    }
    report.missed = refused.into_values().chain(vanished).collect();
    report.follows_original = is_copy && !is_ahead;
    if policy.is_some() {
        let (target, original) = (target.location(), original.location());
        let ahead = format!("{target} has a newer backup than {original}, so it is not pruned");
        match (is_copy, is_ahead) {
            (false, true) => report
                .missed
                .push(format!("{ahead}. Check the order of the two paths, and whether the original has lost backups")),
            (true, true) => {
                report
                    .warnings
                    .push(WarningId::PruneSkipped, format!("{ahead}: check whether the original has lost backups"));
            }
            (false, false) if !options.dry_run => report.warnings.push(
                WarningId::PruneSkipped,
                format!(
                    "{target} is not pruned until a run brings it a newer backup: only that shows that it is the copy, \
                     and not the original"
                ),
            ),
            (_, false) => {}
        }
    }
    report.duration_seconds = started.elapsed().as_secs_f64();
    Ok(report)
}

fn check_sides(original: &Repository, theirs: &Stock, own: &Stock) -> Result<()> {
    if original.is_missing() {
        return Err(Error::io("opening", &original.location().to_path())(Errno::NOENT.into()));
    }
    if !theirs.has_backup() {
        let reason = "it has no backup of dcos-etcdctl, so nothing was copied. Check the order of the two paths, and \
                      whether its files were deleted";
        return Err(Error::NotASnapshot { path: original.location().to_path(), reason: reason.to_owned() });
    }
    if theirs.is_same(own) {
        let message =
            format!("the original and the copy are both {}: give the copy another place", original.location());
        return Err(Error::invalid_argument(message));
    }
    Ok(())
}

fn refuse_target(original: &Repository, target: &Repository) -> Error {
    Error::invalid_argument(format!(
        "{} has backups that those of {} do not continue, so nothing was copied. It belongs to another cluster, or the \
         original was wiped. Leave it as it is, and give the copy another place",
        target.location(),
        original.location()
    ))
}

fn explain(original: &Repository, error: &Error) -> String {
    let path = original.location().quoted();
    format!(
        "{error}. It was not copied. With the settings of the original, run 'dcos-etcdctl verify {path} --all', and then \
         follow the advice of 'dcos-etcdctl check {path}'"
    )
}
