//! Checks that a repository has a recent good backup, and that its changes are recorded and can be restored.

use std::path::PathBuf;

use super::list::{ListOptions, survey};
use crate::base::clock::{format_age, format_rfc3339};
use crate::base::error::{Error, Result};
use crate::base::option::{AT, IDENTITY, MAX_AGE, MAX_DRILL_AGE};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::repository::changes::GapReason;
use crate::repository::foreign::TimeSource;
use crate::repository::timeline::{Among, BackupProblem, Coverage, Rivals, Timeline};
use crate::repository::{DrillResult, Repository, Sighting, StoredBackup, Survey};
use crate::snapshot::file::{SnapshotFile, Verdict};
use crate::storage::encryption::Identities;

/// Seconds after which a change must be recorded. It is long, because the clocks of the machines can differ.
const MAX_RECORDING_DELAY: u64 = 10 * 60;

/// Seconds after which the first backup of a new recording must be complete.
const MAX_FIRST_BACKUP_TIME: u64 = 10 * 60;

/// Seconds for which recorded changes count instead of a new backup. They contain no users and roles.
const MAX_TIME_WITHOUT_BACKUP: u64 = 24 * 60 * 60;

const FIND_QUORUM: &str = "run 'dcos-etcdctl diagnostic', and give the backup job the endpoints of all members";

/// The highest ages in seconds. `None` means that an age is not checked.
#[derive(Debug, Clone, Copy, Default)]
pub struct MaxAges {
    /// Age of the newest saved data.
    pub data: Option<u64>,
    /// Age of the last successful drill.
    pub drill: Option<u64>,
    /// Age up to which an archive without a manifest counts as a running backup, and gets no warning.
    pub running: u64,
}

/// A problem of a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// Stable name of the problem.
    pub id: ProblemId,
    /// The problem, and what to do.
    pub message: String,
    /// `None` unless `check --accept` can end the alert.
    sighting: Option<Sighting>,
}

impl Alarm {
    fn new(id: ProblemId, message: String) -> Self {
        Self { id, message, sighting: None }
    }

    /// Returns whether the alert says only that something is too long ago, so that it explains no refusal of a restore.
    fn is_about_age(&self) -> bool {
        matches!(self.id, ProblemId::BackupTooOld | ProblemId::ChangesNotRecorded | ProblemId::DrillTooOld)
    }

    /// Creates an alert that an operator can accept, or `None` if that was done. `message` ends with the condition for that.
    fn acceptable(id: ProblemId, message: &str, sighting: Sighting, timeline: &Timeline) -> Option<Self> {
        (!timeline.health().has_accepted(&sighting)).then(|| Self {
            id,
            message: message.to_owned(),
            sighting: Some(sighting),
        })
    }
}

/// Ends each acceptable alert with the command that accepts all alerts of its id.
fn add_commands(alarms: &mut [Alarm], timeline: &Timeline) {
    let open: Vec<_> = alarms.iter().filter_map(|alarm| Some((alarm.id, alarm.sighting.clone()?))).collect();
    for alarm in alarms.iter_mut().filter(|alarm| alarm.sighting.is_some()) {
        let alike = open.iter().filter(|(id, _)| *id == alarm.id).map(|(_, sighting)| sighting);
        alarm.message += &timeline.health().advise_acceptance(alike);
    }
}

/// The result of [`check`].
#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    /// The repository.
    pub repository: PathBuf,
    /// All problems. The repository is healthy if there are none.
    pub alarms: Vec<Alarm>,
    /// Number of backups, including bad ones.
    pub backups: usize,
    /// Size of all archives in bytes.
    pub total_size: u64,
    /// The newest good backup. One without a quorum counts only if there is no other.
    pub newest: Option<StoredBackup>,
    /// See [`Timeline::restorable_until`].
    pub restorable_until: Option<u64>,
    /// See [`Timeline::last_passed_drill`].
    pub last_drill: Option<DrillResult>,
    /// See [`Timeline::coverage`].
    pub coverage: Coverage,
    /// See [`Timeline::saved_until`].
    pub changes_saved_until: Option<u64>,
    /// Names of the properties that were not checked.
    pub not_checked: Vec<&'static str>,
    /// The states, files that are not listed although they may be newer backups, and doubts about the newest backup.
    pub warnings: Problems,
    /// The alerts and states that an operator can accept, apart from resets.
    pub acceptable: Vec<Sighting>,
}

/// Checks a repository. `now` is a Unix time in seconds.
pub fn check(
    repository: &Repository,
    options: &ListOptions,
    max_ages: MaxAges,
    now: u64,
    progress: &dyn Progress,
) -> Result<Check> {
    let (_, mut check) = Survey::settle(
        || survey(repository, options, now, progress),
        |survey| survey.ask(|timeline| judge(timeline, max_ages)),
        |check| !check.alarms.is_empty(),
    )?;
    if let Some(newest) = &check.newest {
        check.alarms.extend(identity_alarm(newest, &options.identities)?);
    }
    check.warnings.push_each(ProblemId::Store, repository.warn_about_mount());
    Ok(check)
}

fn judge(timeline: &Timeline, max_ages: MaxAges) -> Check {
    let newest = timeline.newest_reliable();
    let (backups, drills) = (timeline.all_backups(), timeline.drills());
    let last_drill = timeline.last_passed_drill();
    let mut alarms: Vec<_> = timeline.positions().filter_map(|backup| backup_alarm(timeline, backup)).collect();
    let lost = timeline.lost_backup().into_iter().chain(timeline.lost_pins());
    alarms.extend(lost.map(|message| Alarm::new(ProblemId::BackupIncomplete, message)));
    alarms.extend(age_alarm(timeline, newest, max_ages.data));
    alarms.extend(max_ages.drill.and_then(|max_age| drill_alarm(timeline, last_drill, max_age)));
    alarms.extend(change_alarms(timeline));
    alarms.extend(timeline.health().reset_alarm().map(|message| Alarm::new(ProblemId::ClusterReset, message)));
    alarms.extend(timeline.health().rivals().and_then(|rivals| cluster_alarm(timeline, &rivals)));
    let rivals = newest.and_then(|newest| timeline.health().warn_about_rivals(newest));
    alarms.extend(rivals.map(|message| Alarm::new(ProblemId::SecondCluster, message)));
    alarms.extend(newest.and_then(|newest| unchecked_alarm(timeline, newest)));
    if alarms.iter().all(Alarm::is_about_age) {
        alarms.extend(refusal_alarm(timeline));
    }
    add_commands(&mut alarms, timeline);
    let foreign = newest.filter(|_| timeline.is_foreign());
    let newest_drill = newest.and_then(|backup| {
        let name = Some(&timeline.stored(backup).name);
        drills.iter().rfind(|drill| drill.failure.is_none() && drill.backup.as_ref() == name)
    });
    let has_changes = timeline.has_changes_before(u64::MAX);
    let unchecked = [
        ("age", max_ages.data.is_none()),
        ("drill-age", max_ages.drill.is_none()),
        ("backup-data", newest.is_some() && newest_drill.is_none()),
        ("decryption", last_drill.into_iter().chain(newest_drill).any(|drill| drill.unproven.is_some())),
        ("backup-file", foreign.is_some_and(|backup| !timeline.is_verified(backup))),
        (
            "backup-time",
            max_ages.data.is_some()
                && foreign.is_some_and(|backup| timeline.stored(backup).time_source == TimeSource::Modified),
        ),
        ("clusters", foreign.is_some_and(|backup| !timeline.health().knows_clusters(backup))),
        ("change-data", has_changes),
        ("change-files", timeline.unchecked_files() > 0),
        ("recording", has_changes && !timeline.is_foreign() && timeline.saved_until().is_none()),
    ];
    let mut warnings = timeline.remarks(max_ages.running);
    if let Some(StoredBackup { name, .. }) = backups.last().filter(|newest| newest.without_quorum) {
        let message = format!(
            "the newest backup {name} was taken from a member without a quorum or with the alarm CORRUPT, so it does not \
             count as recent: {FIND_QUORUM}"
        );
        warnings.push(ProblemId::NoQuorum, message);
    }
    let mut acceptable: Vec<_> = alarms.iter().filter_map(|alarm| alarm.sighting.clone()).collect();
    for state in timeline.health().open_states() {
        warnings.extend([state.warning]);
        acceptable.push(state.sighting);
    }
    Check {
        repository: timeline.location().to_path(),
        restorable_until: timeline.restorable_until(),
        coverage: timeline.coverage(),
        acceptable,
        alarms,
        backups: backups.len(),
        total_size: backups.iter().map(|backup| backup.size).sum(),
        newest: newest.map(|backup| timeline.described(backup)),
        last_drill: last_drill.cloned(),
        changes_saved_until: timeline.saved_until(),
        not_checked: unchecked.into_iter().filter_map(|(name, applies)| applies.then_some(name)).collect(),
        warnings,
    }
}

/// Returns an alarm if a restore refuses the newest data, so that a green check always means that it does not.
fn refusal_alarm(timeline: &Timeline) -> Option<Alarm> {
    // The first backup of a new recording may still be running, and a wiped original has a warning that fails the check.
    if timeline.newest_baseless().is_some() || timeline.health().tampering_warning().is_some() {
        return None;
    }
    let error =
        timeline.select_newest().and_then(|plan| timeline.adviser().require_certain(&plan, "restore with")).err()?;
    Some(Alarm::new(ProblemId::RestoreRefused, format!("a restore of the newest data would stop: {error}")))
}

/// Returns an alarm if nothing has shown that this release can read the database of the newest backup.
fn unchecked_alarm(timeline: &Timeline, newest: usize) -> Option<Alarm> {
    let StoredBackup { name, check, .. } = timeline.stored(newest);
    let is_unproven =
        check.is_some_and(|check| check.verdict == Verdict::Unchecked) && timeline.last_drill(newest).is_none();
    is_unproven.then(|| {
        let message = format!(
            "the database in the newest backup {name} could not be checked, so it may not be restorable: run \
             'dcos-etcdctl drill REPO', which either proves it or names the cause"
        );
        Alarm::new(ProblemId::BackupUnchecked, message)
    })
}

/// Returns an alarm if private keys are given, and none of them opens the newest backup.
fn identity_alarm(newest: &StoredBackup, identities: &Identities) -> Result<Option<Alarm>> {
    if !newest.encrypted || identities.is_empty() || newest.tool.is_some() {
        return Ok(None);
    }
    let name = &newest.name;
    Ok(Some(match SnapshotFile::open(&newest.location, identities) {
        Ok(_) => return Ok(None),
        Err(Error::NoKey { .. }) => Alarm::new(
            ProblemId::BackupWrongKey,
            format!(
                "no key of {IDENTITY} opens the newest backup {name}: give the backup job the public key that belongs to \
                 your private key, and take a new backup"
            ),
        ),
        Err(error) if error.is_damage() => {
            Alarm::new(ProblemId::BackupNotRestorable, format!("{name} can't be restored: {error}"))
        }
        Err(error) => return Err(error),
    }))
}

fn backup_alarm(timeline: &Timeline, backup: usize) -> Option<Alarm> {
    let StoredBackup { name, problem, read_error, created_at, .. } = timeline.described(backup);
    let (id, message) = match problem? {
        // Only the newest backup gets this alarm, because a wrong clock can affect many backups.
        BackupProblem::FromFuture if backup + 1 < timeline.positions().len() => return None,
        BackupProblem::FromFuture => {
            let message = format!(
                "{name} is from the future: correct the clock of the machine that backs up, or of this one, or delete \
                 this backup if its time is wrong"
            );
            return Some(Alarm::new(ProblemId::BackupFromFuture, message));
        }
        BackupProblem::NotRestorable => (
            ProblemId::BackupNotRestorable,
            format!("{name} can't be restored: {}", timeline.failure(backup).unwrap_or_default()),
        ),
        BackupProblem::Incomplete => (
            ProblemId::BackupIncomplete,
            format!("the archive or the manifest of {name} is incomplete: copy both again, or delete this backup"),
        ),
        BackupProblem::Unreadable => {
            (ProblemId::BackupUnreadable, format!("{name} can't be read: {}", read_error.unwrap_or_default()))
        }
    };
    if timeline.is_foreign() {
        return Some(Alarm::new(id, message));
    }
    // A restore takes the newest backup, so its problem can't be accepted.
    if timeline.newest(Among::All) == Some(backup) || timeline.newest(Among::Good).is_none_or(|good| good < backup) {
        return Some(Alarm::new(id, format!("{message}. There is no newer good backup: {}", advise_backup(timeline))));
    }
    let message = format!("{message}. There is a newer good backup. If you can do without the data of that time");
    Alarm::acceptable(id, &message, Sighting::new(id.name(), &name, created_at), timeline)
}

fn age_alarm(timeline: &Timeline, newest: Option<usize>, max_age: Option<u64>) -> Option<Alarm> {
    let Some(backup) = newest else {
        let message = match timeline.hint() {
            Some(hint) => format!("there is no backup at this path. {hint}"),
            None if timeline.is_foreign() => "there is no good backup: check the job that backs up".to_owned(),
            None => "there is no good backup: run your backup job".to_owned(),
        };
        return Some(Alarm::new(ProblemId::NoBackup, message));
    };
    let (max_age, created_at) = (max_age?, timeline.stored(backup).created_at);
    if timeline.stored(backup).without_quorum {
        let message =
            format!("every good backup was taken without a quorum, so the age of its data is unknown: {FIND_QUORUM}");
        return Some(Alarm::new(ProblemId::BackupTooOld, message));
    }
    let saved_until = timeline.covered_until(backup).min(created_at + MAX_TIME_WITHOUT_BACKUP);
    is_older(saved_until, max_age, timeline.now()).then(|| {
        let age = format_age(timeline.now().saturating_sub(created_at));
        let message = format!(
            "the newest good backup is {age} old, and {MAX_AGE} allows {}: check the job that backs up",
            format_limit(max_age)
        );
        Alarm::new(ProblemId::BackupTooOld, message)
    })
}

/// Writes a limit without rounding it to days, because the usual one is 26 hours.
fn format_limit(seconds: u64) -> String {
    if seconds > 0 && seconds.is_multiple_of(3600) { format!("{}h", seconds / 3600) } else { format!("{seconds}s") }
}

/// Returns whether a time is more than `max_age` seconds ago. `now` is rounded down.
fn is_older(time: u64, max_age: u64, now: u64) -> bool {
    now.saturating_sub(time) >= max_age
}

fn drill_alarm(timeline: &Timeline, last_success: Option<&DrillResult>, max_age: u64) -> Option<Alarm> {
    if timeline.is_foreign() {
        let message = format!(
            "the time of the last test restore is not known, because 'drill' stores no result in the directory of \
             another tool: omit {MAX_DRILL_AGE}, and watch the exit status of 'dcos-etcdctl drill REPO'"
        );
        return Some(Alarm::new(ProblemId::DrillTooOld, message));
    }
    let now = timeline.now();
    let since = match last_success {
        Some(drill) if !is_older(drill.finished_at, max_age, now) => return None,
        Some(drill) => format!("for {}", format_age(now.saturating_sub(drill.finished_at))),
        None => "yet".to_owned(),
    };
    let message = format!("no test restore was successful {since}: run 'dcos-etcdctl drill REPO'");
    Some(Alarm::new(ProblemId::DrillTooOld, message))
}

fn change_alarms(timeline: &Timeline) -> Vec<Alarm> {
    let (now, mut alarms) = (timeline.now(), Vec::new());
    for DrillResult { revision, failure, finished_at, .. } in timeline.failed_drills() {
        let (revision, failure) = (revision.unwrap_or_default(), failure.unwrap_or_default());
        let message = format!(
            "revision {revision} can't be restored from the recorded changes: {failure}. Mend the cause, and repeat the \
             drill. If you have a newer backup and don't need that revision"
        );
        let sighting = Sighting::new(ProblemId::ChangesNotRestorable.name(), &revision.to_string(), finished_at);
        alarms.extend(Alarm::acceptable(ProblemId::ChangesNotRestorable, &message, sighting, timeline));
    }
    let damaged = timeline.damaged_files();
    if let Some(worst) = damaged.iter().rfind(|file| !file.has_copy).or(damaged.last()) {
        let advice = if !worst.is_damage {
            "The file may be good, so keep it".to_owned()
        } else if worst.has_copy {
            "Other files have its changes: copy it again, or delete it".to_owned()
        } else {
            format!("Copy it again, or delete it and {}", advise_backup(timeline))
        };
        let more =
            if damaged.len() > 1 { format!(". 'list' shows all {} files", damaged.len()) } else { String::new() };
        alarms.push(Alarm::new(ProblemId::ChangesDamaged, format!("{}. {advice}{more}", worst.message)));
    }
    alarms.extend(explain_baseless(timeline).map(|message| Alarm::new(ProblemId::ChangesWithoutBackup, message)));
    if let Some(time) = timeline.saved_until().filter(|time| is_older(*time, MAX_RECORDING_DELAY, now))
        && let Some(end) = timeline.recording_end()
    {
        let message = format!(
            "the changes of the last {} are not recorded: check the service that runs 'dcos-etcdctl record' and the \
             clock of its machine. If you have stopped it on purpose",
            format_age(now - time)
        );
        alarms.extend(Alarm::acceptable(ProblemId::ChangesNotRecorded, &message, end, timeline));
    }
    alarms.extend(timeline.lost_end().map(|message| Alarm::new(ProblemId::ChangesMissing, message)));
    if let Some(time) = timeline.future_end() {
        let message = format!(
            "changes were recorded at {}, which is in the future, so {AT} can choose wrong data: correct the clock of \
             the machine that runs {}, or of this one",
            format_rfc3339(time),
            if timeline.is_foreign() { "Gardener" } else { "'dcos-etcdctl record'" }
        );
        alarms.push(Alarm::new(ProblemId::ChangesFromFuture, message));
    }
    alarms
}

/// Returns a message if the newest changes can't be restored, because a file before them is missing.
fn explain_baseless(timeline: &Timeline) -> Option<String> {
    let span = timeline.newest_baseless()?;
    let is_backup_expected = span.start_reason != GapReason::FilesDeleted
        && !timeline.is_foreign()
        && timeline.now().saturating_sub(span.started_at) <= MAX_FIRST_BACKUP_TIME;
    (!is_backup_expected).then(|| {
        format!(
            "the recorded revisions {} to {} can't be restored, because their backup or earlier changes are missing: {}",
            span.first_revision,
            span.last_revision,
            advise_backup(timeline)
        )
    })
}

fn advise_backup(timeline: &Timeline) -> &'static str {
    // A backup of ours would hide the files of the other tool.
    if timeline.is_foreign() {
        "let Gardener take a full snapshot"
    } else if timeline.is_copy() {
        "run 'copy' from the original again"
    } else {
        "run your backup job"
    }
}

fn cluster_alarm(timeline: &Timeline, rivals: &Rivals) -> Option<Alarm> {
    let message = format!(
        "two clusters used this repository at {}: {} and {}. Give each its own repository. Once only one of them \
         writes here",
        format_rfc3339(rivals.at),
        rivals.first,
        rivals.second
    );
    Alarm::acceptable(ProblemId::SecondCluster, &message, rivals.sighting(), timeline)
}
