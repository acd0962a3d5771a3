//! Deletes the backups that no rule keeps, and the files that only they need.
//!
//! A file is deleted only after the file that replaces it was read: the newest backup, or a merged change file.

mod earlier_policy;
mod retention;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::time::UNIX_EPOCH;

use self::retention::{NEWEST, WITHIN};
use crate::base::error::{Error, Result};
use crate::base::option::IDENTITY;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::timing::timed;
pub use crate::repository::KeepRules;
use crate::repository::changes::ChangeFileName;
use crate::repository::history::HistoryFile;
use crate::repository::marks::{HoldReason, MarkKind};
use crate::repository::timeline::{Among, BackupProblem, Fact, Timeline};
use crate::repository::{Checked, DrillResult, Repository, StoredBackup, Survey, new_backup_name};
use crate::storage::encryption::Identities;

/// Minimum age in seconds of a manifest without an archive before it is deleted. Another program may still copy the
/// archive.
const MIN_ORPHAN_AGE: u64 = 24 * 60 * 60;

/// Number of backups before one that can't be checked, among which one with a stored hash is searched.
const MAX_FALLBACKS: usize = 32;

/// Number of plans after which `prune` fails, if the backups change between each plan and its deletions.
const MAX_PLANS: usize = 5;

/// Options of [`prune`].
#[derive(Debug, Clone, Default)]
pub struct PruneOptions {
    /// The `--keep-*` flags.
    pub rules: KeepRules,
    /// Private keys, with which encrypted files are checked.
    pub identities: Identities,
    /// True if nothing is deleted.
    pub dry_run: bool,
    /// The name of a backup that has just passed [`Repository::confirm`]. It is kept, and not downloaded again.
    pub confirmed: Option<String>,
    /// The names of the backups, manifests and change files in a plan that a person has read. No other is deleted.
    pub shown: Option<BTreeSet<String>>,
    /// True if a person has given up all earlier policies, so that only `rules` count.
    pub adopts: bool,
}

/// A backup, and the rules that keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneDecision {
    /// The backup.
    pub backup: StoredBackup,
    /// Rules that keep the backup, for example `daily`. The backup is deleted if there is none.
    pub keep: Vec<&'static str>,
}

/// Backups that `prune` has kept and deleted, or would keep and delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneReport {
    /// All backups. The oldest backup is the first.
    pub decisions: Vec<PruneDecision>,
    /// Names of manifests without an archive, and of the archives of unfinished backups, which are deleted too.
    pub incomplete: Vec<String>,
    /// Number of change files that are deleted, because the backup before them is deleted, or because their changes
    /// are also in a larger file.
    pub change_files: usize,
    /// Their names.
    pub change_names: Vec<String>,
    /// True if nothing was deleted.
    pub dry_run: bool,
    /// Damage that was found, and files that could not be checked.
    pub warnings: Problems,
}

/// Prunes a repository. `now` is a Unix time in seconds.
///
/// # Errors
/// [`Error::InvalidArgument`] if no rule is set. Nothing is deleted if a file that decides about it can't be read.
pub fn prune(
    repository: &Repository,
    options: &PruneOptions,
    now: u64,
    progress: &dyn Progress,
) -> Result<PruneReport> {
    options.rules.check()?;
    let run = options.confirmed.clone().unwrap_or_else(|| new_backup_name(now, 1));
    let mut options = options.clone();
    for _ in 0..MAX_PLANS {
        let (report, changed) = attempt(repository, &options, &run, now, progress)?;
        if changed.is_empty() {
            return Ok(report);
        }
        log::info!(
            "planning again, because these backups have changed: {}",
            Vec::from_iter(changed.clone()).join(", ")
        );
        options.confirmed.take_if(|name| changed.contains(name));
    }
    let cause = io::Error::other("another program keeps changing the backups, so none was deleted; try again later");
    Err(Error::io("pruning", &repository.location().to_path())(cause))
}

/// Makes a plan and carries it out. Also returns the backups whose change has prevented that. `run` names its events.
fn attempt(
    repository: &Repository,
    options: &PruneOptions,
    run: &str,
    now: u64,
    progress: &dyn Progress,
) -> Result<(PruneReport, BTreeSet<String>)> {
    // An earlier step of the job may have listed the repository.
    repository.location().forget();
    let list = || {
        let mut survey =
            Survey::with_status(repository, || Survey::of_own(repository, &options.identities, now, progress))?;
        survey.add_changes().map(|()| survey)
    };
    let (survey, Plan { mut report, files, histories, knows_policy }) =
        Survey::settle(list, |survey| plan(survey, options, now), |_| false)?;
    if survey.timeline().positions().is_empty() {
        repository.refuse_folder()?;
    }
    if options.dry_run {
        return Ok((report, BTreeSet::new()));
    }
    let marks = survey.timeline().marks();
    let store = if options.adopts { Repository::adopt_policy } else { Repository::add_policy };
    // A full disk must not prevent the deletion.
    if knows_policy && let Err(error) = store(repository, options.rules, marks, now) {
        report.warnings.push(ProblemId::MarkNotStored, format!("the retention policy was not stored: {error}"));
    }
    repository.add_events(run, &mut report.warnings);
    let changed = timed!("deleting", delete(&survey, &report, &files))?;
    if changed.is_empty() {
        histories.iter().try_for_each(|file| repository.delete_history(file))?;
    }
    Ok((report, changed))
}

/// What [`prune`] deletes.
struct Plan {
    report: PruneReport,
    files: Vec<ChangeFileName>,
    histories: Vec<HistoryFile>,
    /// False if old backups show a longer policy that is not stored. Storing the rules would let the next run delete them.
    /// Also false without a backup of ours, because the directory may be that of another tool.
    knows_policy: bool,
}

/// Chooses the files to delete, and marks the corrupt backups that it finds.
fn plan(survey: &mut Survey<'_>, options: &PruneOptions, now: u64) -> Result<Plan> {
    let rules = earlier_policy::rules_in_force(survey.timeline(), options);
    survey.use_hashes();
    let confirmed = options.confirmed.as_ref().and_then(|name| survey.timeline().find_backup(name));
    survey.learn(confirmed.map(Fact::Verified));
    let Findings { mut warnings, hopeless, fallbacks } =
        timed!("checking the newest backup", check_newest(survey, &rules))?;
    // Any of the older backups may be the one to restore, and the later ones have the only copy of the new writes.
    let reset = survey.ask(|timeline| timeline.health().reset_alarm())?;
    let tampering = survey.ask(|timeline| timeline.health().tampering_warning())?;
    let freeze = reset.as_ref().map(|_| "open-reset").or(tampering.as_ref().map(|_| "open-tampering"));
    warnings.push_each(ProblemId::ClusterReset, reset);
    warnings.extend(tampering);
    let mut decisions = timed!("choosing the backups", survey.ask(|timeline| decide(timeline, &rules)))??;
    let distant = survey.ask(|timeline| earlier_policy::find_distant(timeline, options))?;
    let timeline = survey.timeline();
    let knows_policy = distant.is_empty() && !timeline.positions().is_empty();
    if freeze.is_none()
        && let count @ 1.. = earlier_policy::spare(timeline, options, &distant, &mut decisions)
    {
        let location = survey.repository().location();
        warnings.extend([earlier_policy::warn(count, options.rules, timeline.stored_policy(), location)]);
    }
    for backup in fallbacks {
        decisions.get_mut(backup).into_iter().for_each(|decision| decision.keep.push("last-checked"));
    }
    // Another backup of the same second, or of another host, can count as newer than the one that the job reports.
    if let Some(own) = confirmed.and_then(|backup| decisions.get_mut(backup)).filter(|own| own.keep.is_empty()) {
        own.keep.push("just-saved");
    }
    // A backup or a merge can have arrived during the question.
    let is_shown = |name: &str| options.shown.as_ref().is_none_or(|shown| shown.contains(name));
    let spare = |mut decision: PruneDecision| {
        if decision.keep.is_empty() && freeze.is_some() {
            decision.keep.extend(freeze);
        } else if decision.keep.is_empty() && !is_shown(&decision.backup.name) {
            decision.keep.push("not-shown");
        }
        decision
    };
    let mut decisions: Vec<_> = decisions.into_iter().map(spare).collect();
    let kept = decisions.iter().enumerate().filter(|(_, decision)| !decision.keep.is_empty());
    let kept: BTreeSet<_> = kept.map(|(position, _)| position).collect();
    let choose = |timeline: &Timeline| deletable_files(timeline, &kept, freeze.is_some());
    let (mut files, locked) = timed!("choosing the change files", survey.ask(choose))?;
    files.retain(|file| is_shown(&file.to_string()));
    let histories = survey.ask(|timeline| timeline.unneeded_histories(&kept))?;
    survey.timeline().check_all_readable()?;
    survey.learn_flaws(hopeless);
    if !options.dry_run {
        warnings.push_each(ProblemId::MarkNotStored, survey.mark_flaws(kept));
    }
    decisions.extend(decide_stale(survey.timeline(), &rules).into_iter().map(spare));
    decisions.sort_by_key(|decision| decision.backup.place());
    warn_about_files(survey, locked, &mut warnings)?;
    let age = |modified: std::time::SystemTime| {
        now.saturating_sub(modified.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()))
    };
    let orphans = survey.orphans().iter().filter(|file| age(file.modified) > MIN_ORPHAN_AGE);
    let mut incomplete: Vec<_> = orphans.map(|file| file.name.clone()).collect();
    incomplete.extend_from_slice(&survey.leftovers().manifests);
    if freeze.is_none() {
        incomplete.extend(expired_uploads(survey, &rules, &decisions));
    }
    incomplete.retain(|name| is_shown(name));
    let report = PruneReport {
        decisions,
        incomplete,
        change_files: files.len(),
        change_names: files.iter().map(ToString::to_string).collect(),
        dry_run: options.dry_run,
        warnings,
    };
    Ok(Plan { report, files, histories, knows_policy })
}

/// Adds the warnings about files that stay. `locked` is the number of change files that could go with a private key.
fn warn_about_files(survey: &mut Survey<'_>, locked: usize, warnings: &mut Problems) -> Result<()> {
    let damaged = survey.timeline().damaged_files();
    warnings.push_each(ProblemId::ChangesDamaged, damaged.into_iter().map(|file| file.message));
    if locked > 0 {
        warnings.push(
            ProblemId::ChangesKept,
            format!(
                "{locked} small change files are kept until their backup is deleted, because the encrypted files that \
             replace them can't be checked. To delete them earlier, pass {IDENTITY}"
            ),
        );
    }
    // In an object store, the search can list everything below the prefix. That is too much for each scheduled run.
    let is_searched = survey.repository().location().as_local().is_some() || survey.timeline().positions().is_empty();
    if is_searched && let others @ [.., newest] = survey.others()? {
        warnings.push(
            ProblemId::OtherBackups,
            format!(
                "the backups of other tools are left alone, and no rule counts them: {} in all, such as {}",
                others.len(),
                newest.name
            ),
        );
    }
    Ok(())
}

/// The result of [`check_newest`].
#[derive(Default)]
struct Findings {
    warnings: Problems,
    /// Corrupt backups that no intact one can replace. None of them is better than another, so the rules alone decide
    /// about them, and the timeline has not learned their flaws.
    hopeless: Vec<(usize, Error)>,
    /// Backups that have passed their check, and stay because a newer one can't be checked.
    fallbacks: BTreeSet<usize>,
}

/// Reads the backups that take the place of the deleted ones.
fn check_newest(survey: &mut Survey<'_>, rules: &KeepRules) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut backups: Vec<_> = survey.timeline().positions().collect();
    let replacement = survey.ask(|timeline| timeline.newest(Among::Good))?;
    backups.sort_by_key(|backup| Some(*backup) == replacement);
    let newest = check_group(survey, &backups, 0, rules, &mut findings)?;
    // No backup without a quorum replaces one with a quorum.
    if newest.is_some_and(|newest| survey.timeline().stored(newest).without_quorum) {
        backups.retain(|backup| !survey.timeline().stored(*backup).without_quorum);
        check_group(survey, &backups, 0, rules, &mut findings)?;
    }
    // No later backup replaces a held one, or those before it.
    for (held, reasons) in survey.ask(|timeline| timeline.health().holds())? {
        // Each run deletes some older backup. Only a reset is worth a download each time.
        let kept = survey.ask(|timeline| timeline.health().last_good(held))?.unwrap_or(held);
        let first = if reasons.contains(&HoldReason::BeforeReset) { 0 } else { kept.saturating_sub(1) };
        let earlier: Vec<_> = (0..=held).collect();
        check_group(survey, &earlier, first, rules, &mut findings)?;
    }
    Ok(findings)
}

/// Reads the last good one of `backups`, if one from the position `first` on would be deleted. If it is corrupt, the
/// next one is read, also before `first`. Returns the backup that has passed.
fn check_group(
    survey: &mut Survey<'_>,
    backups: &[usize],
    first: usize,
    rules: &KeepRules,
    findings: &mut Findings,
) -> Result<Option<usize>> {
    let decisions = survey.ask(|timeline| decide(timeline, rules))??;
    let stale = decide_stale(survey.timeline(), rules);
    let loses_data = |decision: &PruneDecision| decision.keep.is_empty() && decision.backup.problem.is_none();
    let watched = backups.iter().filter(|backup| **backup >= first);
    if !watched.filter_map(|backup| decisions.get(*backup)).chain(&stale).any(loses_data)
        && expired_uploads(survey, rules, &decisions).is_empty()
    {
        return Ok(None);
    }
    let mut flaws = Vec::new();
    let Some((backup, checked)) = survey.find_intact(backups.iter().copied().rev(), &mut flaws)? else {
        let message = flaws.first().map(|(_, error)| format!("no backup is intact: {error}"));
        findings.warnings.push_each(ProblemId::BackupCorrupt, message);
        findings.hopeless.extend(flaws);
        return Ok(None);
    };
    let messages = flaws.iter().map(|(_, error)| format!("{error}; an older backup is kept"));
    findings.warnings.push_each(ProblemId::BackupCorrupt, messages);
    survey.learn_flaws(flaws);
    if checked == Checked::Nothing {
        findings.warnings.push(ProblemId::HashMissing, format!(
            "the backup {} can't be checked, although it replaces older ones: it is encrypted, and the release that \
             wrote it stored no hash. Pass {IDENTITY}, or take a new backup before you prune",
            survey.timeline().stored(backup).name
        ));
        let older = backups.iter().copied().rev().filter(|older| *older < backup).take(MAX_FALLBACKS);
        let checkable: Vec<_> =
            survey.ask(|timeline| older.clone().filter(|older| timeline.expected(*older).has_hash()).collect())?;
        findings.fallbacks.extend(survey.find_intact(checkable, &mut findings.hopeless)?.map(|(older, _)| older));
    }
    Ok(Some(backup))
}

/// Returns the positions of the backups that the rules and the holds keep.
pub fn choose_kept(timeline: &Timeline, rules: &KeepRules) -> BTreeSet<usize> {
    let decisions = apply_rules(timeline, rules).into_iter().enumerate();
    decisions.filter(|(_, decision)| !decision.keep.is_empty()).map(|(position, _)| position).collect()
}

fn decide(timeline: &Timeline, rules: &KeepRules) -> Result<Vec<PruneDecision>> {
    let decisions = apply_rules(timeline, rules);
    timeline.check_all_readable().map(|()| decisions)
}

fn apply_rules(timeline: &Timeline, rules: &KeepRules) -> Vec<PruneDecision> {
    let _wanted = timeline.drills();
    let backups: Vec<_> = timeline.positions().map(|backup| timeline.described(backup)).collect();
    let mut keep = rules.reasons(&backups);
    // A member that is cut off sends the same data again and again. These backups must not use up the rules.
    let with_quorum: Vec<_> = backups.iter().filter(|backup| !backup.without_quorum).cloned().collect();
    let places = keep.iter_mut().zip(&backups).filter(|(_, backup)| !backup.without_quorum);
    for ((place, _), reasons) in places.zip(rules.reasons(&with_quorum)) {
        *place = reasons;
    }
    let kept: BTreeSet<_> =
        keep.iter().enumerate().filter(|(_, rules)| !rules.is_empty()).map(|(one, _)| one).collect();
    // A manifest is read only if a rule would keep another backup in place of a bad one. Of those in the period of
    // `within`, that is true only for the oldest.
    let base = keep.iter().position(|rules| rules.contains(&WITHIN));
    let decides = |(backup, rules): &(usize, &Vec<&str>)| !matches!(***rules, [] | [WITHIN]) || base == Some(*backup);
    for (backup, _) in keep.iter().enumerate().filter(decides).filter(|_| kept.len() < backups.len()) {
        let _wanted = timeline.problem(backup);
    }
    let mut add_all = |backup: usize, reasons: &[&'static str]| {
        keep.get_mut(backup).filter(|rules| rules.is_empty()).into_iter().for_each(|rules| rules.extend(reasons));
    };
    let mut add = |backup, reason| add_all(backup, &[reason]);
    timeline.needed_base(&kept).into_iter().for_each(|backup| add(backup, "changes"));
    // The rules count times. After a wrong clock, the data that a restore takes can look old.
    let newest =
        [Among::All, Among::Good, Among::GoodWithQuorum].into_iter().filter_map(|among| timeline.newest(among));
    newest.for_each(|backup| add(backup, "newest-history"));
    // The backups of a clone must not use up the rules either, or they would replace those of its original.
    for clone in timeline.health().possible_clones() {
        let is_other = |(position, backup): &(usize, StoredBackup)| {
            !backup.without_quorum && timeline.backup_cluster(*position) != Some(clone.as_str())
        };
        let (positions, others): (Vec<_>, Vec<_>) = backups.iter().cloned().enumerate().filter(is_other).unzip();
        let wanted = positions.into_iter().zip(rules.reasons(&others)).filter(|(_, reasons)| !reasons.is_empty());
        wanted.for_each(|(backup, _)| add(backup, "second-cluster"));
    }
    timeline.health().newest_of_rivals().into_iter().for_each(|backup| add(backup, "second-cluster"));
    timeline.last_of_stale_clusters().into_iter().for_each(|backup| add(backup, "second-cluster"));
    for (held, reasons) in timeline.health().holds() {
        let reasons: Vec<_> = reasons.into_iter().rev().map(Into::into).collect();
        timeline.health().last_good(held).into_iter().chain([held]).for_each(|backup| add_all(backup, &reasons));
    }
    let mut add = |backup, reason| add_all(backup, &[reason]);
    let displaced = timeline.newest(Among::All).map(|newest| timeline.health().last_of_displaced(newest));
    displaced.into_iter().flatten().for_each(|backup| add(backup, "second-cluster"));
    // Its manifest shows what has happened.
    timeline.health().open_resets().into_iter().for_each(|reset| add(reset.after, "after-reset"));
    // Another program may still copy an incomplete archive.
    for (backup, _) in backups.iter().enumerate().filter(|(_, one)| one.problem == Some(BackupProblem::Incomplete)) {
        add(backup, "incomplete");
    }
    backups.into_iter().zip(keep).map(|(backup, keep)| PruneDecision { backup, keep }).collect()
}

/// Returns the file names of the archives of unfinished backups that would be deleted even if they were complete.
///
/// Their proof alone is not enough: a key that can't delete leaves it beside a complete backup, whose manifest can get
/// lost later.
fn expired_uploads(survey: &Survey<'_>, rules: &KeepRules, decisions: &[PruneDecision]) -> Vec<String> {
    let timeline = survey.timeline();
    let is_good = |backup: &&StoredBackup| {
        !backup.without_quorum
            && timeline.find_backup(&backup.name).is_some_and(|one| timeline.corruption(one).is_none())
    };
    let is_expired = |archive: &&StoredBackup| {
        let kept = decisions.iter().filter(|decision| !decision.keep.is_empty()).map(|decision| &decision.backup);
        let mut backups: Vec<_> = kept.filter(is_good).cloned().collect();
        let position = backups.partition_point(|backup| backup.place() < archive.place());
        backups.insert(position, (*archive).clone());
        rules.reasons(&backups).get(position).is_some_and(Vec::is_empty)
            && !timeline.marks_of(&archive.name).any(|mark| matches!(mark.kind, MarkKind::Held(_)))
    };
    let abandoned =
        timeline.unlisted().iter().filter(|archive| survey.leftovers().is_abandoned(archive, timeline.now()));
    abandoned.filter(is_expired).filter_map(|archive| archive.location.file_name()).map(str::to_owned).collect()
}

/// Decides about the [stale](Timeline::stale) backups. The rules keep them in addition to the others.
fn decide_stale(timeline: &Timeline, rules: &KeepRules) -> Vec<PruneDecision> {
    let newest = timeline.positions().map(|backup| timeline.described(backup)).rfind(|backup| backup.problem.is_none());
    let backups = timeline.all_backups();
    let mut decisions = Vec::new();
    for (mut keep, backup) in rules.reasons(&backups).into_iter().zip(backups) {
        if !backup.without_quorum || !timeline.stale().contains(&backup) {
            continue;
        }
        // If the backup with the newer data is corrupt, a stale one can be the best that is left.
        let replaces = |good: &StoredBackup| good.created_at > backup.created_at || good.revision >= backup.revision;
        if keep.is_empty() && !newest.as_ref().is_some_and(replaces) {
            keep.push(NEWEST);
        }
        decisions.push(PruneDecision { backup, keep });
    }
    decisions
}

/// Returns the change files in the order in which they are deleted, and how many more could be deleted with a key.
/// With `is_frozen`, only files go whose changes are in another file.
fn deletable_files(timeline: &Timeline, kept: &BTreeSet<usize>, is_frozen: bool) -> (Vec<ChangeFileName>, usize) {
    // Anyone who can write to the original can forge a merged file, even an encrypted one. So in a copy, the small files
    // stay until their backup goes.
    let (superseded, locked) = if timeline.is_copy() { (Vec::new(), 0) } else { timeline.superseded_files() };
    let mut files = if is_frozen { Vec::new() } else { timeline.unneeded_files(kept) };
    files.extend(superseded);
    // A superseded file is found only through the one after it, so the older one must go first.
    files.sort_by_key(|file| (file.last_revision, std::cmp::Reverse(file.first_revision), *file));
    files.dedup();
    (files, locked)
}

/// Returns the result of [`Survey::delete_backups`].
fn delete(survey: &Survey<'_>, report: &PruneReport, files: &[ChangeFileName]) -> Result<BTreeSet<String>> {
    let (repository, timeline) = (survey.repository(), survey.timeline());
    let expired = report.decisions.iter().filter(|decision| decision.keep.is_empty());
    let backups: Vec<_> = expired.map(|decision| &decision.backup).collect();
    for backup in &backups {
        log::info!("deleting {}", backup.name);
    }
    let is_listed = |name: &str| report.decisions.iter().any(|decision| decision.backup.name == name);
    repository.delete_leftovers(
        &report.incomplete,
        survey.leftovers(),
        timeline.unlisted(),
        is_listed,
        timeline.now(),
    )?;
    let changed = survey.delete_backups(&backups)?;
    if !changed.is_empty() {
        return Ok(changed);
    }
    timeline.health().unneeded_marks().try_for_each(|mark| repository.delete_mark(mark))?;
    repository.changes().delete_files(files)?;
    // Another user may have made their folder, and a note that stays does no harm.
    if let Err(error) = repository.delete_reverts(|time| timeline.has_changes_before(time + 1)) {
        log::info!("the notes of revert are kept: {error}");
    }
    // The results for data that was deleted just now are deleted next time.
    let is_stored = |drill: &DrillResult| match (&drill.backup, drill.revision) {
        (Some(name), _) => is_listed(name),
        (None, revision) => revision.is_some_and(|revision| timeline.has_file_with(revision)),
    };
    survey.drill_files().delete_unneeded(repository, timeline.now(), is_stored).map(|()| changed)
}
