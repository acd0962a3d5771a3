//! Decides when a recorder takes the next backup, and takes it.
//!
//! Backups and checks of the repository run on separate threads, so that the recorder never waits for a slow
//! repository.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};

use super::RecordingOptions;
use super::background_work::{BackgroundWork, CancellableThread, DoublingPause, wait_for_background_work};
use super::connection_end::ConnectionEndReason;
use crate::base::clock::current_unix_seconds;
use crate::base::error::{Error, Result};
use crate::base::facts::MemberList;
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::base::threads::{CancelFlag, cancel_flag_of_this_thread};
use crate::commands::backup::{BackupOptions, BackupReport, backup};
use crate::repository::changes::{ChangeFileList, ChangeLog};
use crate::repository::{ClusterIdAndMembers, Repository, StoredBackup, is_from_future};
use crate::storage::Location;

/// Maximum time between two checks whether a backup is due. A backup can be due early, because another program may have
/// deleted changes that the newest ones need.
const MAX_CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// Pause before a failed backup is repeated. The first pauses are short, because a new history can't be restored
/// without its backup.
const RETRY_PAUSE: DoublingPause = DoublingPause { first: Duration::from_secs(5), max: Duration::from_mins(1) };

/// Time in which a cancelled backup can delete its incomplete files.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(10);

/// Time limit for the check whether the repository contains backups of another cluster.
const MAX_CLUSTER_CHECK_TIME: Duration = Duration::from_secs(10);

/// Result of [`back_up_if_due`].
pub(super) enum ScheduledBackupOutcome {
    /// A new backup.
    Complete(Box<BackupReport>),
    /// The newest backup is new enough. The next one is due after this time.
    NotDue(Duration),
}

/// The running backup of a recorder, and the time of the next one.
pub(super) struct BackupSchedule {
    running: BackgroundWork<Result<ScheduledBackupOutcome>>,
    /// Time at which the next backup is due, or at which the recorder checks this again.
    next_check: Instant,
    /// True if the history needs a backup that was not started yet.
    is_required: bool,
    /// Number of backups, or checks whether one is due, that have failed since the last successful one.
    failures: usize,
}

impl BackupSchedule {
    /// Creates a schedule whose first check is due now.
    pub(super) fn new() -> Self {
        Self { running: None, next_check: Instant::now(), is_required: false, failures: 0 }
    }

    /// Makes a backup due now, even if the repository has a recent one.
    ///
    /// A running backup is not cancelled. Otherwise, no backup would ever be complete if new histories begin often.
    pub(super) fn require_backup(&mut self) {
        (self.next_check, self.is_required) = (Instant::now(), true);
    }

    /// Returns whether the history needs a backup that was not started yet.
    pub(super) fn is_backup_required(&self) -> bool {
        self.is_required
    }

    /// Starts the next backup in the background, if it is due.
    pub(super) fn start_backup_if_due(
        &mut self,
        location: &Location,
        options: &RecordingOptions,
        progress: Arc<dyn Progress>,
    ) {
        if self.running.is_some() || Instant::now() < self.next_check {
            return;
        }
        let min_interval = if std::mem::take(&mut self.is_required) { None } else { Some(options.backup_interval) };
        self.running = Some(Box::pin(back_up_if_due(location.clone(), options.backup.clone(), min_interval, progress)));
    }

    /// Waits for the result of the running backup. Waits forever if there is none.
    pub(super) async fn wait_for_result(&mut self) -> Result<ScheduledBackupOutcome> {
        wait_for_background_work(&mut self.running).await
    }

    /// Waits a short time until the running backup is complete, or is cancelled and has deleted its incomplete files.
    /// Returns its revision if it is complete, and the history needs no other backup.
    pub(super) async fn wait_for_last_backup(&mut self) -> Option<i64> {
        match timeout(MAX_CLEANUP_TIME, self.running.take()?).await {
            Ok(Ok(ScheduledBackupOutcome::Complete(report))) if !self.is_required => Some(report.manifest.revision),
            _ => None,
        }
    }

    /// Schedules the next backup after a successful backup or check.
    pub(super) fn schedule_after_success(&mut self, time_until_due: Duration) {
        self.failures = 0;
        self.schedule_check(time_until_due.min(MAX_CHECK_INTERVAL));
    }

    /// Schedules the next attempt after a failure, and returns the time until then.
    pub(super) fn schedule_after_failure(&mut self, has_backup: bool) -> Duration {
        let pause = RETRY_PAUSE.choose_duration(self.failures);
        self.failures = self.failures.saturating_add(1);
        let pause = self.schedule_check(pause);
        // A history without a backup can't be restored. So the next attempt does not check whether a backup is due.
        self.is_required |= !has_backup;
        pause
    }

    /// Schedules the next check, and returns the time until then.
    fn schedule_check(&mut self, pause: Duration) -> Duration {
        // A history that has begun during the last backup needs another one at once.
        let pause = if self.is_required { Duration::ZERO } else { pause };
        self.next_check = Instant::now() + pause;
        pause
    }
}

/// Returns when the first change after the last gap was received, as Unix time in seconds. Returns 0 if there are no
/// changes, or if this time is in the future, because the clock was wrong.
fn find_newest_history_start_time(files: &ChangeFileList) -> u64 {
    let newest = files.find_newest_file();
    let first = newest.and_then(|newest| files.list_files_back_to_gap(newest).last());
    first.map(|first| first.first_arrival).filter(|start| !is_from_future(*start)).unwrap_or_default()
}

/// Returns the time until the next backup is due, or zero if it is due now. A backup that is older than
/// `start_of_changes` is ignored, because the changes directly after it were not recorded. `start_of_changes` and `now`
/// are Unix times in seconds.
fn find_time_until_next_backup(
    interval: Duration,
    start_of_changes: u64,
    backups: &[StoredBackup],
    now: u64,
) -> Duration {
    // A backup from the future does not count, because the clock was wrong when it was taken.
    let newest = backups.iter().rev().find(|backup| !is_from_future(backup.created_at));
    // One second is added, because `created_at` and `start_of_changes` are rounded down to seconds.
    let newest = newest.filter(|newest| newest.created_at + 1 >= start_of_changes);
    newest.map_or(Duration::ZERO, |newest| {
        interval.saturating_sub(Duration::from_secs(now.saturating_sub(newest.created_at)))
    })
}

/// Progress of a backup thread. It also cancels the backup when the recorder no longer waits for it.
struct BackupThreadProgress {
    progress: Arc<dyn Progress>,
    is_cancelled: CancelFlag,
}

impl Progress for BackupThreadProgress {
    fn should_continue_after_report(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool {
        !self.is_cancelled.load(Ordering::Relaxed)
            && self.progress.should_continue_after_report(stage, done_bytes, total_bytes)
    }
}

/// Takes a backup if the newest one is as old as the interval, or if the recorded changes after it are missing. With
/// `None` instead of an interval, a backup is due now. Another program may also back up to the repository.
///
/// If the returned future is dropped, the backup is cancelled.
async fn back_up_if_due(
    location: Location,
    options: BackupOptions,
    min_interval: Option<Duration>,
    progress: Arc<dyn Progress>,
) -> Result<ScheduledBackupOutcome> {
    let path = location.to_path();
    let back_up = move || {
        let progress = Arc::new(BackupThreadProgress { progress, is_cancelled: cancel_flag_of_this_thread() });
        back_up_on_this_thread(&location, &options, min_interval, progress)
    };
    run_on_new_thread(&path, back_up).await
}

/// Returns an error if the repository contains backups of another cluster than `cluster`. A repository that can't be
/// read within a few seconds is accepted, because each backup checks this again.
pub(super) async fn refuse_repository_of_other_cluster(
    location: &Location,
    options: &BackupOptions,
    cluster_id: &str,
    list: MemberList,
) -> std::result::Result<(), ConnectionEndReason> {
    let (repository, is_proxy) = (Repository::open(location), list.is_from_proxy());
    let cluster = ClusterIdAndMembers { cluster_id: cluster_id.to_owned(), members: list.members };
    let check = move || repository.check_new_backup(&cluster, false).map(drop);
    let checked =
        timeout(MAX_CLUSTER_CHECK_TIME, run_on_new_thread(&location.to_path(), check)).await.unwrap_or(Ok(()));
    if checked.is_ok() || !is_proxy {
        return checked.map_err(ConnectionEndReason::OtherCluster);
    }
    // A proxy hides the members, which show whether the cluster was only restored. A backup finds them in the snapshot.
    match back_up_if_due(location.clone(), options.clone(), None, Arc::new(NoProgress)).await {
        Ok(_) => Ok(()),
        Err(error @ Error::InvalidArgument { .. }) => Err(ConnectionEndReason::OtherCluster(error)),
        Err(error) => Err(ConnectionEndReason::Reconnect(error.to_string())),
    }
}

/// Runs `work` on a new thread. If the returned future is dropped, the thread is cancelled.
async fn run_on_new_thread<T: Send + 'static>(
    path_in_errors: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let thread_error = |error| Error::io("backing up to", path_in_errors)(error);
    let thread = CancellableThread::start("dcos-etcd-backup", work).map_err(thread_error)?;
    thread.wait_for_result().await.ok_or_else(|| thread_error(io::Error::other("the backup thread panicked")))?
}

fn back_up_on_this_thread(
    location: &Location,
    options: &BackupOptions,
    min_interval: Option<Duration>,
    progress: Arc<dyn Progress>,
) -> Result<ScheduledBackupOutcome> {
    if let Some(interval) = min_interval {
        let start_of_changes = find_newest_history_start_time(&ChangeLog::open(location).list_files()?);
        let backups = Repository::open(location).list_unchecked_backups()?;
        let remaining = find_time_until_next_backup(interval, start_of_changes, &backups, current_unix_seconds());
        if !remaining.is_zero() {
            return Ok(ScheduledBackupOutcome::NotDue(remaining));
        }
    }
    let runtime =
        Builder::new_current_thread().enable_all().build().map_err(Error::io("backing up to", &location.to_path()))?;
    let result = runtime.block_on(Box::pin(backup(location, options, progress)));
    // The runtime ends in the background, because it would otherwise wait for DNS requests that get no answer.
    runtime.shutdown_background();
    Ok(ScheduledBackupOutcome::Complete(Box::new(result?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::changes::ChangeFileName;

    #[test]
    fn repeats_failed_backup_soon_at_first() {
        let mut schedule = BackupSchedule::new();
        assert_eq!([(); 6].map(|()| schedule.schedule_after_failure(true).as_secs()), [5, 10, 20, 40, 60, 60]);
        schedule.failures = 1000;
        assert_eq!(schedule.schedule_after_failure(true).as_secs(), 60);
        assert!(!schedule.is_backup_required());

        schedule.schedule_after_success(Duration::ZERO);
        assert_eq!(schedule.schedule_after_failure(false), RETRY_PAUSE.first);
        assert!(schedule.is_backup_required());
    }

    #[test]
    fn backs_up_new_history_at_once() {
        let mut schedule = BackupSchedule::new();
        schedule.require_backup();
        schedule.schedule_after_success(Duration::from_hours(6));
        assert!(schedule.next_check <= Instant::now());
    }

    #[test]
    fn finds_the_time_until_the_next_backup() {
        let now = current_unix_seconds();
        let backup = |created_at| StoredBackup {
            name: String::new(),
            location: Location::local(""),
            created_at,
            revision: 1,
            size: 1,
            encrypted: false,
            problem: None,
            read_error: None,
        };
        for (backups, seconds) in [
            (vec![], 0),
            (vec![backup(now - 60)], 0),
            (vec![backup(now - 40)], 60),
            (vec![backup(now - 40), backup(now + 86_400)], 60),
            (vec![backup(now + 86_400)], 0),
        ] {
            let found = find_time_until_next_backup(Duration::from_secs(100), now - 50, &backups, now);
            assert_eq!(found.as_secs(), seconds, "{backups:?}");
        }
    }

    #[test]
    fn finds_start_time_of_newest_changes() {
        let names = [
            "20201217T060000Z-20201217T060001Z.r2-r5.0000000000000000-0000000000000001.zst",
            "20201217T060002Z-20201217T060003Z.r6-r7.0000000000000001-0000000000000002.zst",
            "20201217T060004Z-20201217T060005Z.r8-r9.0000000000000002-0000000000000003.zst",
        ]
        .map(|name| ChangeFileName::parse_name(name).unwrap());
        let find_start = |names: &[ChangeFileName]| find_newest_history_start_time(&names.iter().copied().collect());

        assert_eq!(find_start(&[]), 0);
        assert_eq!(find_start(&names), names[0].first_arrival);
        // The second file is missing.
        assert_eq!(find_start(&[names[0], names[2]]), names[2].first_arrival);
        // Otherwise each check until this time would take a backup.
        let from_future = ChangeFileName { first_arrival: u64::MAX, ..names[0] };
        assert_eq!(find_start(&[from_future, names[1]]), 0);
    }
}
