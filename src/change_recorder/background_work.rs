//! Work that runs while the watch receives changes, and the pause before failed work is repeated.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

/// A future that the recorder polls together with the watch, or `None` if no work is running.
pub(super) type BackgroundWork<T> = Option<Pin<Box<dyn Future<Output = T>>>>;

/// Waits for the result of background work. Waits forever if there is none.
pub(super) async fn wait_for_background_work<T>(work: &mut BackgroundWork<T>) -> T {
    let Some(running) = work else { return pending().await };
    let result = running.await;
    *work = None;
    result
}

/// A pause that is doubled after each failure, up to a maximum.
pub(super) struct DoublingPause {
    pub(super) first: Duration,
    pub(super) max: Duration,
}

impl DoublingPause {
    /// Returns the pause after a failure. `earlier_failures` is the number of failures directly before it.
    pub(super) fn choose_duration(&self, earlier_failures: usize) -> Duration {
        let doublings = u32::try_from(earlier_failures).unwrap_or(u32::MAX);
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }
}
