//! Runs pieces of work side by side, so that one that hangs holds up no other.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use super::error::{Error, Result};
use super::threads::{CancelFlag, is_cancelled, set_cancel_flag, spawn_named};

/// Time between two looks at the limits, and at the cancellation of the waiting thread.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Work that has begun. It is cancelled when it is dropped.
struct Running(CancelFlag, Instant);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Calls `work` for each item on a thread of its own, for up to `threads` items at a time. Returns the results in the order
/// of the items, with `None` for work that has taken longer than `limit`.
///
/// Such work is cancelled, but not awaited, because a call to a lost network disk never returns.
///
/// # Errors
/// [`Error::Interrupted`] if the work of this thread is cancelled.
pub(crate) fn run_apart<T: Clone + Send + 'static, R: Send + 'static>(
    items: &[T],
    threads: usize,
    limit: Option<Duration>,
    work: impl Fn(T) -> Result<R> + Send + Sync + 'static,
) -> Result<Vec<Option<Result<R>>>> {
    let (work, (sender, ended)) = (Arc::new(work), channel());
    let (mut waiting, mut running) = (items.iter().cloned().enumerate(), BTreeMap::new());
    let mut results = BTreeMap::new();
    while !is_cancelled() {
        for (position, item) in waiting.by_ref().take(threads - running.len()) {
            let (work, sender, flag) = (Arc::clone(&work), sender.clone(), CancelFlag::default());
            let entry = Running(Arc::clone(&flag), Instant::now());
            spawn_named("dcos-etcd-apart", move || {
                set_cancel_flag(flag);
                let _ = sender.send((position, catch_unwind(AssertUnwindSafe(|| work(item)))));
            })
            .map_err(Error::io("starting", Path::new("")))?;
            running.insert(position, entry);
        }
        if running.is_empty() {
            return Ok((0..items.len()).map(|position| results.remove(&position)).collect());
        }
        if let Ok((position, result)) = ended.recv_timeout(POLL_INTERVAL)
            && running.remove(&position).is_some()
        {
            results.insert(position, result.unwrap_or_else(|panic| resume_unwind(panic)));
        }
        running.retain(|_, Running(_, started)| limit.is_none_or(|limit| started.elapsed() < limit));
    }
    Err(Error::Interrupted)
}
