//! Checks the backups of a repository, each as far as the private keys allow.

use std::iter::repeat_n;
use std::sync::atomic::{AtomicU64, Ordering};

use super::verify_file;
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::option::{IDENTITY, SKIP_HASH_CHECK};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::{Progress, ProgressStage};
use crate::repository::marks::MarkKind;
use crate::repository::timeline::{BackupProblem, Fact, Timeline};
use crate::repository::{Budget, Checked, Repository, Selection, StoredBackup, Survey, is_refusal};
use crate::snapshot::verify::VerifyOptions;
use crate::storage::encryption::Identities;
use crate::storage::{Location, SMALL_FILE_LEN};

/// Options of [`verify_stored`].
#[derive(Debug, Clone, Default)]
pub struct StoredOptions {
    /// The private keys, and whether a SHA-256 is required.
    pub file: VerifyOptions,
    /// False if only the backup and the change files are checked that a restore of the newest data takes.
    pub all: bool,
    /// True if corrupt backups are not marked in the repository.
    pub dry_run: bool,
}

/// The result for one backup.
#[derive(Debug, Clone)]
pub struct VerifiedBackup {
    /// The backup, with the problem that was known before.
    pub backup: StoredBackup,
    /// How far it was checked.
    pub checked: Checked,
    /// Why it is corrupt, or could not be read.
    pub failure: Option<String>,
    /// True if the failure proves that the file is bad.
    pub corrupt: bool,
}

/// The result of [`verify_stored`].
#[derive(Debug, Clone, Default)]
pub struct Verification {
    /// The oldest backup is the first.
    pub backups: Vec<VerifiedBackup>,
    /// Missing archives, corrupt change files, newest data that a restore would refuse, and private keys that fit nothing.
    pub failures: Vec<String>,
    /// What could not be checked or marked.
    pub warnings: Problems,
}

/// Checks backups. One that is corrupt or can't be read is part of the result.
///
/// # Errors
/// [`Error::NotASnapshot`] if there is no backup, and [`Error::Io`] if the whole store fails.
pub fn verify_stored(
    repository: &Repository,
    options: &StoredOptions,
    progress: &dyn Progress,
) -> Result<Verification> {
    let (identities, now) = (&options.file.identities, now_seconds());
    let mut survey = Survey::of_backups(repository, identities, now, progress)?;
    let has_stale = options.all && !survey.timeline().stale().is_empty();
    if has_stale {
        survey = Survey::of_catalog(repository, identities, now, progress)?;
    }
    let mut backups: Vec<_> = survey.timeline().positions().collect();
    if !options.all || backups.is_empty() {
        backups = find_newest(&mut survey)?;
    }
    let sharing = survey.warn_about_sharing(backups.last().copied());
    let timeline = survey.timeline();
    let mut report = Verification { warnings: timeline.remarks(0), ..Verification::default() };
    report.warnings.extend(sharing);
    if options.all {
        add_missing_files(&survey, &mut report);
    } else {
        report.failures.extend(timeline.lost_backup());
    }
    let (mut start, total) = (0, backups.iter().map(|backup| timeline.stored(*backup).size).sum());
    let ahead = Location::fetch_ahead(list_reads(timeline, &backups, identities));
    for backup in backups {
        let size = survey.timeline().stored(backup).size;
        let part = Part { whole: progress, start, size, total, done: AtomicU64::new(start) };
        report.backups.extend(verify_backup(&mut survey, backup, options, &part, &mut report.warnings)?);
        start += size;
        progress.report_progress(ProgressStage::Read, start, Some(total))?;
    }
    drop(ahead);
    if options.all && !survey.timeline().is_foreign() {
        verify_changes(&mut survey, &mut report)?;
    }
    if report.failures.is_empty() && report.backups.iter().all(|result| result.failure.is_none()) {
        // The survey of all backups has the stale ones too, so it must not choose among them.
        if has_stale {
            survey = Survey::of_backups(repository, identities, now, progress)?;
        }
        verify_newest(&mut survey, &mut report)?;
    }
    // A job with a wrong key must not pass until the day on which a restore needs that key.
    let passed = report.backups.iter().filter(|result| result.backup.encrypted && result.failure.is_none());
    let is_locked = passed.map(|result| result.checked != Checked::Content).reduce(|a, b| a && b) == Some(true);
    if is_locked && !identities.is_empty() {
        report.failures.push(format!("no key of {IDENTITY} decrypts any of these backups"));
    }
    Ok(report)
}

/// Returns the files that [`verify_backup`] opens for these backups, in order.
fn list_reads(timeline: &Timeline, backups: &[usize], identities: &Identities) -> Vec<(Location, u64)> {
    let reads = backups.iter().map(|backup| timeline.stored(*backup)).flat_map(|backup| {
        let archive = (backup.location.clone(), backup.size);
        // Without a key, the archive is opened again for its hash.
        let archives = repeat_n(archive, 1 + usize::from(backup.encrypted && identities.is_empty()));
        backup.manifest_location().map(|manifest| (manifest, SMALL_FILE_LEN)).into_iter().chain(archives)
    });
    reads.collect()
}

/// Returns the newest backup, after the one to which a restore adds the recorded changes, if that is another one.
fn find_newest(survey: &mut Survey<'_>) -> Result<Vec<usize>> {
    let newest = survey.ask(|timeline| timeline.select(Selection::default(), None))??.backup;
    survey.use_hashes();
    // `verify_newest` reports why there is no plan.
    let find_base = |timeline: &Timeline| {
        let plan = timeline.select_newest().ok()?;
        timeline.adviser().shortfall(&plan).is_none().then_some(plan.backup)
    };
    let base = survey.add_changes().ok().and_then(|()| survey.confirmed(|it| it.ask(find_base).ok()?, Option::is_none));
    let base = base.filter(|base| *base != newest);
    Ok(base.into_iter().chain([newest]).collect())
}

/// Reads the change files of the newest data, and fails if a restore would refuse that data.
fn verify_newest(survey: &mut Survey<'_>, report: &mut Verification) -> Result<()> {
    survey.use_hashes();
    let judge = |timeline: &Timeline| {
        let plan = timeline.select_newest()?;
        timeline.want_changes(&plan);
        timeline.adviser().require_certain(&plan, "restore with")
    };
    let is_refused = |verdict: &Result<Result<()>>| matches!(verdict, Ok(Err(_)));
    let verdict = survey.add_changes().and_then(|()| survey.confirmed(|survey| survey.ask(judge), is_refused));
    match verdict {
        Err(error) if !is_refusal(&error) => return Err(error),
        Err(error) => report.failures.push(format!("no change file was checked: {error}")),
        Ok(verdict) => report.failures.extend(verdict.err().map(|error| error.to_string())),
    }
    Ok(())
}

/// Reads all change files that a restore can need.
fn verify_changes(survey: &mut Survey<'_>, report: &mut Verification) -> Result<()> {
    survey.use_hashes();
    match survey.add_changes().and_then(|()| survey.check_changes(Budget::ALL)) {
        // `verify_newest` reports a refusal.
        Err(error) if !is_refusal(&error) => return Err(error),
        _ => {}
    }
    for file in survey.timeline().damaged_files() {
        if file.is_damage && !file.has_copy {
            report.failures.push(file.message);
        } else {
            report.warnings.push(ProblemId::ChangesDamaged, file.message);
        }
    }
    if let count @ 1.. = survey.timeline().unchecked_files() {
        report.warnings.push(ProblemId::HashMissing, format!(
            "{count} of the change files can't be checked: they are encrypted, and have no stored hash. Pass {IDENTITY}"
        ));
    }
    Ok(())
}

/// Adds the backups that lack their archive or their manifest, as in a copy that is not complete.
fn add_missing_files(survey: &Survey<'_>, report: &mut Verification) {
    for manifest in survey.orphans() {
        report.failures.push(format!(
            "the manifest {} has no archive: copy the archive again, or delete the manifest",
            manifest.name
        ));
    }
    report.failures.extend(survey.timeline().lost_pins());
    for archive in survey.timeline().unlisted() {
        report.warnings.push(
            ProblemId::FilesUnlisted,
            format!("{} has no manifest, so it was not checked: verify it by its path", archive.location),
        );
    }
}

/// Returns `None` if `prune` has deleted the backup since it was listed.
fn verify_backup(
    survey: &mut Survey<'_>,
    position: usize,
    options: &StoredOptions,
    progress: &dyn Progress,
    warnings: &mut Problems,
) -> Result<Option<VerifiedBackup>> {
    let (expected, _) = survey.ask(|timeline| (timeline.expected(position), timeline.problem(position)))?;
    let backup = survey.timeline().described(position);
    let (name, is_own) = (&backup.name, backup.tool.is_none());
    let (mut checked, mut outcome) =
        match verify_file(&backup.location, is_own.then_some(&expected), &options.file, progress) {
            Err(Error::NoKey { .. }) => match survey.check_locked(position, progress) {
                Ok(checked) => (checked, Ok(())),
                Err(error) => (Checked::Hash, Err(error)),
            },
            // Some tools copy the database of a member, which never has a SHA-256.
            Err(Error::MissingHash { .. }) if !is_own => {
                warnings.push(
                    ProblemId::HashMissing,
                    format!("{name} was not checked, because it has no SHA-256: pass {SKIP_HASH_CHECK}"),
                );
                return Ok(Some(VerifiedBackup { backup, checked: Checked::Nothing, failure: None, corrupt: false }));
            }
            // Gardener's `Full` can have later data than its name, and then needs fewer `Incr` files.
            Ok(verified) if !is_own && verified.status.revision > backup.revision => {
                survey.learn([Fact::Reached(position, verified.status.revision)]);
                (Checked::Content, Ok(()))
            }
            verified => (Checked::Content, verified.map(drop)),
        };
    if let Some(error) = survey.timeline().corruption(position).or(survey.timeline().read_error(position)) {
        outcome = outcome.and(Err(error.duplicate()));
    }
    let is_incomplete = backup.problem == Some(BackupProblem::Incomplete);
    let corrupt = !is_incomplete && outcome.as_ref().is_err_and(Error::is_damage);
    let failure = match outcome {
        Err(error @ (Error::Io { .. } | Error::Interrupted)) if !is_refusal(&error) => return Err(error),
        Err(Error::Io { .. }) if is_own && survey.repository().find(name)?.is_none() => return Ok(None),
        _ if is_incomplete => Some(format!("the archive or the manifest of {name} is incomplete: copy both again")),
        Err(error) => {
            checked = if corrupt { checked } else { Checked::Nothing };
            Some(error.to_string())
        }
        Ok(()) => {
            warnings.push_each(ProblemId::BackupUnchecked, warn_about_passed(&backup, checked, options));
            None
        }
    };
    if let Some(failure) = failure.as_ref().filter(|_| corrupt && is_own && !options.dry_run)
        && let Err(error) = survey.mark_corrupt(position, failure)
    {
        warnings.push(ProblemId::MarkNotStored, format!("{name} was not marked as bad: {error}"));
    }
    if is_own
        && !options.dry_run
        && survey.timeline().has_invalid_manifest(position)
        && let Err(error) = survey.repository().add_mark(name, MarkKind::InvalidManifest)
    {
        warnings.push(
            ProblemId::MarkNotStored,
            format!("'copy' may not repair the manifest of {name}, because it was not marked: {error}"),
        );
    }
    Ok(Some(VerifiedBackup { backup, checked, failure, corrupt }))
}

/// Returns a warning if a backup without a failure may still be of no use.
fn warn_about_passed(backup: &StoredBackup, checked: Checked, options: &StoredOptions) -> Option<String> {
    let name = &backup.name;
    if checked != Checked::Content && !options.file.identities.is_empty() {
        Some(format!("no key of {IDENTITY} decrypts {name}: make sure that you still have its private key"))
    } else if checked == Checked::Nothing {
        Some(format!("{name} was not checked: it is encrypted, and no hash was stored with it. Pass {IDENTITY}"))
    } else if backup.problem == Some(BackupProblem::NotRestorable) {
        let path = backup.location.quoted();
        Some(format!("{name} is marked as bad until it passes a test restore: dcos-etcdctl drill {path}"))
    } else {
        None
    }
}

/// Reports the progress of one backup as a part of the bytes of all backups.
struct Part<'a> {
    whole: &'a dyn Progress,
    start: u64,
    size: u64,
    total: u64,
    /// It never falls, although each stage of a check begins at zero.
    done: AtomicU64,
}

impl Progress for Part<'_> {
    fn proceed(&self, _stage: ProgressStage, done: u64, _total: Option<u64>) -> bool {
        self.done.fetch_max(self.start + done.min(self.size), Ordering::Relaxed);
        self.whole.proceed(ProgressStage::Read, self.done.load(Ordering::Relaxed), Some(self.total))
    }
}
