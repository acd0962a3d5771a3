//! Work that runs while the watch receives changes.

use std::future::pending;
use std::pin::Pin;

/// A future that the recorder polls together with the watch, or `None` if no work is running.
pub(super) type BackgroundWork<T> = Option<Pin<Box<dyn Future<Output = T>>>>;

/// Waits for the result of background work. Waits forever if there is none.
pub(super) async fn wait_for_background_work<T>(work: &mut BackgroundWork<T>) -> T {
    let Some(running) = work else { return pending().await };
    let result = running.await;
    *work = None;
    result
}
