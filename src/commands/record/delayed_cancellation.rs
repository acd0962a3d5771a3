//! Gives a cancelled recorder the time to save the last changes of the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::time::{interval, sleep};

use super::StartFunction;
use crate::base::progress::{Progress, ProgressStage};
use crate::base::threads::is_cancelled;

/// Maximum time between two checks whether the recorder was cancelled, or has to write a file.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// Maximum time for which a recorder keeps running after it was asked to stop.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// Result of work that was cancelled.
pub(super) struct Cancelled;

/// Progress callback of a recorder. It delays the caller's request to cancel by a few seconds. In the meantime, the
/// recorder receives the changes that the cluster already has.
pub(super) struct DelayedCancellation {
    progress: Arc<dyn Progress>,
    on_start: StartFunction,
    /// True if `on_start` was called.
    has_started: AtomicBool,
    /// True if received changes can be restored. Until then, the recorder is cancelled at once.
    is_delayed: AtomicBool,
    requested_at: OnceLock<Instant>,
}

impl DelayedCancellation {
    pub(super) fn new(progress: Arc<dyn Progress>, on_start: StartFunction) -> Self {
        let [has_started, is_delayed] = [false; 2].map(AtomicBool::new);
        Self { progress, on_start, has_started, is_delayed, requested_at: OnceLock::new() }
    }

    /// Delays a cancellation from now on.
    pub(super) fn delay(&self) {
        self.is_delayed.store(true, Ordering::Relaxed);
    }

    /// Marks the recording as started. The first call runs `on_start`.
    pub(super) fn mark_started(&self) {
        if !self.has_started.swap(true, Ordering::Relaxed) {
            (self.on_start)();
        }
    }

    /// Returns whether the caller has requested the cancellation.
    pub(super) fn is_requested(&self) -> bool {
        self.requested_at.get().is_some()
    }

    /// Waits until the cancellation was requested `delay` ago. Reports no progress.
    pub(super) async fn wait_after_request(&self, delay: Duration) {
        while self.requested_at.get().is_none_or(|at| at.elapsed() < delay) {
            // The progress callback is not called while the recorder waits for a request that hangs.
            if is_cancelled() {
                self.requested_at.get_or_init(Instant::now);
            }
            sleep(TICK).await;
        }
    }

    /// Runs `work` until it is complete, or until the recorder is cancelled.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, Cancelled> {
        let mut ticks = interval(TICK);
        let wait_for_cancellation = async {
            loop {
                ticks.tick().await;
                if !self.proceed(ProgressStage::Receive, 0, None) {
                    return;
                }
            }
        };
        tokio::select! {
            result = work => Ok(result),
            () = wait_for_cancellation => Err(Cancelled),
        }
    }
}

impl Progress for DelayedCancellation {
    fn proceed(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool {
        if self.progress.proceed(stage, done_bytes, total_bytes) {
            return true;
        }
        let requested_at = self.requested_at.get_or_init(Instant::now);
        self.is_delayed.load(Ordering::Relaxed) && requested_at.elapsed() < MAX_DELAY
    }
}
