//! Values that a forked child must not share with its parent.

use std::sync::OnceLock;
use std::{mem, process};

/// A value of which each process creates its own.
///
/// A forked child inherits the memory of its parent, but none of its other threads. So an inherited value can be locked
/// for ever, or wait for a thread that does not exist. The child does not even drop it, because that would also remove
/// the parent's sockets from the `epoll` instance that both processes share.
pub(crate) struct PerProcess<T>(OnceLock<Box<Entry<T>>>);

/// The entries form a chain from the oldest ancestor on, so that a child needs no lock to add its own.
struct Entry<T> {
    pid: u32,
    value: T,
    next: PerProcess<T>,
}

impl<T> Entry<T> {
    /// Only the last entry counts, because a process can get the id of an ancestor that has ended.
    fn is_own(&self) -> bool {
        self.pid == process::id() && self.next.0.get().is_none()
    }
}

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Returns the value of this process. Calls `init` if there is none yet.
    pub(crate) fn get_or_try_init<E>(&self, init: impl FnOnce() -> Result<T, E>) -> Result<&T, E> {
        let mut slot = self;
        while let Some(entry) = slot.0.get() {
            if entry.is_own() {
                return Ok(&entry.value);
            }
            slot = &entry.next;
        }
        let entry = Box::new(Entry { pid: process::id(), value: init()?, next: Self::new() });
        Ok(&slot.0.get_or_init(|| entry).value)
    }
}

impl<T> Drop for PerProcess<T> {
    fn drop(&mut self) {
        if let Some(inherited) = self.0.take().filter(|entry| !entry.is_own()) {
            mem::forget(inherited.value);
        }
    }
}
