//! Work that runs while the watch receives changes, and the pause before failed work is repeated.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::base::threads::{CancelFlag, set_cancel_flag, spawn_named};

/// A future that the recorder polls together with the watch, or `None` if no work is running.
pub(super) type BackgroundWork<T> = Option<Pin<Box<dyn Future<Output = T>>>>;

/// Waits for the result of background work. Waits forever if there is none.
pub(super) async fn wait_for<T>(work: &mut BackgroundWork<T>) -> T {
    let Some(running) = work else { return pending().await };
    let result = running.await;
    *work = None;
    result
}

/// A thread for work that blocks, so that a slow repository does not delay the watch. Dropping it cancels the work.
pub(super) struct CancellableThread<T> {
    result: oneshot::Receiver<T>,
    is_cancelled: CancelFlag,
}

impl<T: Send + 'static> CancellableThread<T> {
    /// Runs `work` on a new thread. `work` can call `is_cancelled`.
    pub(super) fn start(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Self> {
        let (sender, result) = oneshot::channel();
        let is_cancelled = CancelFlag::default();
        let flag_of_thread = Arc::clone(&is_cancelled);
        spawn_named(name, move || {
            set_cancel_flag(flag_of_thread);
            // Sending fails only if the recorder no longer waits for the result.
            let _ = sender.send(work());
        })?;
        Ok(Self { result, is_cancelled })
    }

    /// Waits for the result of the work. Returns `None` if the thread has panicked.
    pub(super) async fn wait(mut self) -> Option<T> {
        (&mut self.result).await.ok()
    }
}

impl<T> Drop for CancellableThread<T> {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// A pause that is doubled after each failure, up to a maximum.
pub(super) struct DoublingPause {
    pub(super) first: Duration,
    pub(super) max: Duration,
}

impl DoublingPause {
    /// Returns the pause after a failure. `earlier_failures` is the number of failures directly before it.
    pub(super) fn after(&self, earlier_failures: usize) -> Duration {
        let doublings = u32::try_from(earlier_failures).unwrap_or(u32::MAX);
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }
}
