//! Brings a second repository up to date, while the jobs of the original go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rustix::io::Errno;
use serde::Serialize;

use super::prune::{KeepRules, choose_kept};
use crate::base::error::{Error, Result};
use crate::base::option::command;
use crate::base::problem::Problems;
use crate::base::progress::Progress;
use crate::base::threads::together;
use crate::repository::copy::{Courier, Item, Outcome, Plan, Policy, Stock, refuse_other_cluster};
use crate::repository::timeline::Timeline;
use crate::repository::{IS_COPY, Repository};

/// Number of listings after which files that keep vanishing count as missed.
const MAX_ROUNDS: usize = 8;

/// Options of [`copy`].
#[derive(Debug, Clone, Copy, Default)]
pub struct CopyOptions {
    /// The retention of the copy. Without a rule, everything is copied.
    pub rules: KeepRules,
    /// True if nothing is written.
    pub dry_run: bool,
    /// True if the target may have the backups of a cluster with other members.
    pub allow_other_cluster: bool,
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
    /// True if the target is marked as a copy, so that it may be pruned.
    pub follows_original: bool,
    /// The duration in seconds.
    pub duration_seconds: f64,
    /// The list to which the job adds the warnings of its drill.
    #[serde(rename = "problems")]
    pub warnings: Problems,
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
/// [`Error::InvalidArgument`] if both are the same repository, or are those of two clusters. [`Error::NotASnapshot`] if the
/// original has no backup.
pub fn copy(
    original: &Repository,
    target: &Repository,
    options: CopyOptions,
    now: u64,
    progress: &dyn Progress,
) -> Result<CopyReport> {
    let (started, mut report) = (Instant::now(), CopyReport::default());
    let prunes = options.rules != KeepRules::default();
    let choose =
        |timeline: &Timeline| choose_kept(timeline, &timeline.stored_policy().unwrap_or_default().union(options.rules));
    let (mut refused, mut vanished) = (BTreeMap::new(), Vec::new());
    for round in 0..MAX_ROUNDS {
        let (own, theirs) = together(|| Stock::list(target), || Stock::list(original));
        let (theirs, mut own) = (theirs?, own?);
        check_sides(original, &theirs, &own)?;
        if round == 0 && !own.has_backup() {
            target.refuse_folder()?;
        }
        if round == 0 && !options.allow_other_cluster {
            refuse_other_cluster(&theirs, &own)?;
        }
        // The way back from a copy creates the original.
        let is_new_copy = !own.has_backup() && !theirs.is_copy();
        if is_new_copy && !options.dry_run && target.mark_as_copy(now)? {
            own = Stock::list(target)?;
        }
        let policy = prunes.then_some(&choose as Policy<'_>);
        let plan = Plan::make(&theirs, &own, policy, &refused, now + started.elapsed().as_secs(), progress)?;
        (report.encrypted, report.follows_original) = (plan.is_encrypted, is_new_copy || own.is_copy());
        if options.dry_run {
            for item in plan.marks.iter().chain(&plan.backups).chain(&plan.changes) {
                report.count(item, own.has(item));
            }
            break;
        }
        let (size, refusals) = (report.size, refused.len());
        vanished.clear();
        for (item, outcome) in Courier::deliver(&theirs, &own, &plan, progress)? {
            match outcome {
                Outcome::Copied => report.count(item, false),
                Outcome::Repaired => report.count(item, true),
                Outcome::Intact => {}
                Outcome::Vanished => vanished.push(format!("the original lists {}, but does not find it", item.name())),
                Outcome::Refused(error) => refused.extend([(item.name(), explain(item, &error, original, target))]),
            }
        }
        // A listing is no snapshot. It can have a new backup and lack its holds, or lack both the small and the merged files.
        let may_be_torn = round == 0 && report.size > size;
        if !may_be_torn && vanished.is_empty() && refused.len() == refusals {
            break;
        }
    }
    report.missed = refused.into_values().chain(vanished).collect();
    report.missed.extend((prunes && !report.follows_original).then(|| explain_role(target)));
    report.duration_seconds = started.elapsed().as_secs_f64();
    Ok(report)
}

fn check_sides(original: &Repository, theirs: &Stock, own: &Stock) -> Result<()> {
    if original.is_missing() {
        return Err(Error::io("opening", &original.location().to_path())(Errno::NOENT.into()));
    }
    if !theirs.has_backup() {
        original.refuse_folder()?;
        let reason = "it has no backup of dcos-etcdctl, so nothing was copied. Check the order of the two paths, and \
                      whether its files were deleted. Copy the backups of other tools with rclone or rsync";
        return Err(Error::NotASnapshot { path: original.location().to_path(), reason: reason.to_owned() });
    }
    if theirs.is_same(own) {
        let message =
            format!("the original and the copy are both {}: give the copy another place", original.location());
        return Err(Error::invalid_argument(message));
    }
    Ok(())
}

fn explain_role(target: &Repository) -> String {
    format!(
        "{} is not marked as a copy, so it is not pruned. If it is the original, swap the two paths, or leave out the --keep \
         flags. If it is the copy, and no backup job writes to it, mark it with: {}",
        target.location(),
        command(format_args!("check {} --accept {IS_COPY}", target.location().quoted()))
    )
}

/// Says why an item was not copied, and how to go on.
fn explain(item: &Item, error: &Error, original: &Repository, target: &Repository) -> String {
    // The original has no alert for an old archive in cold storage, so only the copy can accept it.
    if let Some(sighting) = item.unreadable_sighting().filter(|_| !error.is_damage()) {
        let accept = command(format_args!("check {} --accept {sighting}", target.location().quoted()));
        return format!(
            "{error}. It was not copied. If the copy has a newer backup, and can do without this one, run '{accept}'"
        );
    }
    let path = original.location().quoted();
    format!(
        "{error}. It was not copied. With the settings of the original, run 'dcos-etcdctl verify {path} --all', and then \
         follow the advice of 'dcos-etcdctl check {path}'"
    )
}
