//! Decides when a recorder takes the next backup.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::RecordingOptions;
use super::background_work::{BackgroundWork, DoublingPause, wait_for_background_work};
use super::backup_thread::{ScheduledBackupOutcome, back_up_if_due};
use crate::error::Result;
use crate::progress::Progress;

/// Maximum time between two checks whether a backup is due. A backup can be due early, because another program may have
/// deleted changes that the newest ones need.
const MAX_CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// Pause before a failed backup is repeated. The first pauses are short, because a new history can't be restored
/// without its backup.
const RETRY_PAUSE: DoublingPause = DoublingPause { first: Duration::from_secs(5), max: Duration::from_mins(1) };

/// Time in which a cancelled backup can delete its incomplete files.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(10);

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
    pub(super) fn start_backup_if_due(&mut self, path: &Path, options: &RecordingOptions, progress: Arc<dyn Progress>) {
        if self.running.is_some() || Instant::now() < self.next_check {
            return;
        }
        let min_interval = if std::mem::take(&mut self.is_required) { None } else { Some(options.backup_interval) };
        self.running = Some(Box::pin(back_up_if_due(path.to_owned(), options.backup.clone(), min_interval, progress)));
    }

    /// Waits for the result of the running backup. Waits forever if there is none.
    pub(super) async fn wait_for_result(&mut self) -> Result<ScheduledBackupOutcome> {
        wait_for_background_work(&mut self.running).await
    }

    /// Waits a short time until a cancelled backup has deleted its incomplete files.
    pub(super) async fn wait_for_cleanup(self) {
        if let Some(backup) = self.running {
            let _ = timeout(MAX_CLEANUP_TIME, backup).await;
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
