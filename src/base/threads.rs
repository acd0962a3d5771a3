//! Starts threads, and cancels their work with flags.
//!
//! A new thread can be cancelled only after it has called [`set_cancel_flag`]. Several threads can share a flag.
//!
//! If a thread can't be started, the error names the limits that the user can raise: `ulimit -u`, systemd's `TasksMax`,
//! or `pids.max` of a container.

use std::cell::RefCell;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

use super::error::{Error, Result};

/// Flag that is true if the work of the threads that share it is cancelled.
pub(crate) type CancelFlag = Arc<AtomicBool>;

thread_local! {
    /// The flag that cancels the work of this thread.
    static CANCEL_FLAG: RefCell<CancelFlag> = RefCell::default();
}

/// Sets which flag cancels the work of this thread. The flag itself is not changed.
///
/// While the thread waits for an object store, it checks the flag regularly. Reading a file needs no such check,
/// because it takes only a short time.
pub(crate) fn set_cancel_flag(flag: CancelFlag) {
    CANCEL_FLAG.set(flag);
}

/// Returns the flag that cancels the work of this thread, for other threads that do a part of the work.
pub(crate) fn cancel_flag() -> CancelFlag {
    CANCEL_FLAG.with_borrow(Arc::clone)
}

/// Returns whether the work of this thread is cancelled.
pub(crate) fn is_cancelled() -> bool {
    cancel_flag().load(Ordering::Relaxed)
}

/// Runs `function` to its end, even if the work of this thread is cancelled.
#[cfg(feature = "client")]
pub(crate) fn uncancellable<T>(function: impl FnOnce() -> T) -> T {
    let flag = CANCEL_FLAG.replace(Arc::default());
    let result = function();
    CANCEL_FLAG.set(flag);
    result
}

/// Calls `work` for each item on up to `threads` threads, of which this is one, until the first failure. Returns the results
/// so far in any order, and that failure. If no thread can be started, this thread does all the work.
#[cfg_attr(not(feature = "client"), expect(dead_code, reason = "only `copy` uses it"))]
pub(crate) fn share_work<T: Sync, R: Send>(
    items: &[T],
    threads: usize,
    work: impl Fn(&T) -> Result<R> + Sync,
) -> (Vec<R>, Result<()>) {
    let (next, results) = (AtomicUsize::new(0), Mutex::new((Vec::new(), Ok(()))));
    let take_items = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            let result = if is_cancelled() { Err(Error::Interrupted) } else { work(item) };
            let (done, failure) = &mut *results.lock().unwrap_or_else(PoisonError::into_inner);
            match result {
                Ok(value) => done.push(value),
                Err(error) => {
                    next.store(items.len(), Ordering::Relaxed);
                    *failure = std::mem::replace(failure, Ok(())).and(Err(error));
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(items.len()) {
            let cancel_flag = cancel_flag();
            let _ = Builder::new().name("dcos-etcd-files".to_owned()).spawn_scoped(scope, || {
                set_cancel_flag(cancel_flag);
                take_items();
            });
        }
        take_items();
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `aside` on another thread while `here` runs on this one, or afterwards if no thread can be started.
pub(crate) fn together<A: Send, B>(aside: impl Fn() -> A + Sync, here: impl FnOnce() -> B) -> (A, B) {
    let cancel_flag = cancel_flag();
    std::thread::scope(|scope| {
        let started = Builder::new().name("dcos-etcd-aside".to_owned()).spawn_scoped(scope, || {
            set_cancel_flag(cancel_flag);
            aside()
        });
        let own = here();
        (started.map_or_else(|_| aside(), |thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic))), own)
    })
}

/// Starts a thread called `name`.
///
/// # Errors
/// The error of the operating system, with a message that names the limits to raise.
pub(crate) fn spawn_named<T: Send + 'static>(
    name: &str,
    thread_function: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(thread_function).map_err(|error| spawn_error(&error))
}

/// Checks that another thread can be started. Tokio panics if it can't start a thread for a DNS request.
///
/// # Errors
/// An error if no thread can be started. Its message names the limits to raise.
#[cfg(feature = "python")]
pub(crate) fn check_thread_limit() -> io::Result<()> {
    // The new thread is only a test and does nothing, so the result of `join` is ignored.
    spawn_named("dcos-etcd-try", || ()).map(|thread| drop(thread.join()))
}

fn spawn_error(error: &io::Error) -> io::Error {
    let message = format!("can't start another thread ({error}): raise ulimit -u, TasksMax or pids.max");
    io::Error::new(error.kind(), message)
}
