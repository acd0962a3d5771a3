//! Checks subtrees with several worker threads, while the main thread merges their results in key order. A subtree is a
//! branch page and the leaf pages below it.
//!
//! A worker thread runs the same checks as the main thread, but returns only valid subtrees. If it finds a defect, the
//! main thread reads the subtree again and reports the defect. So the reported defects do not depend on the timing of
//! the threads.
//!
//! Even in a damaged file, a page is read at most twice: once by one of the worker threads, and once by the main
//! thread.

use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::Defect;
use crate::database::EntryRef;
use crate::key_order::LastReadKey;
use crate::page_set::PageSet;
use crate::visitor::{DatabaseVisitor, EntryAccumulator};

/// The maximum size of a page that a worker thread reads, including its overflow pages, in bytes. Each worker thread
/// has one branch page and one leaf page in memory.
const MAX_BYTES: u64 = 4 << 20;
/// The number of failed subtree checks after which the worker threads get no more tasks. A check has failed if its
/// [`SubtreeCheckResult`] is `None`.
const MAX_FAILED_CHECKS: u32 = 64;
/// The main thread submits at most this many tasks for each worker thread. Then it must fetch a result before it can
/// submit the next task.
const TASKS_PER_THREAD: usize = 8;

/// A task for a worker thread: check a branch page and the leaf pages below it. The first key must be `first_key`,
/// and all keys must be less than `max`.
pub(crate) struct SubtreeCheckTask<A> {
    pub(crate) page_id: u64,
    pub(crate) first_key: Option<Vec<u8>>,
    pub(crate) max: Option<Vec<u8>>,
    /// An empty accumulator for the entries of the subtree.
    pub(crate) accumulator: A,
}

/// The result of a subtree check on a worker thread. It is `None` if the main thread must check the subtree itself, for
/// example because the subtree has a defect, or because one of its pages is too large for a worker thread.
pub(crate) type SubtreeCheckResult<A> = Option<ValidSubtree<A>>;

/// The page ids, the last key and the collected entries of a subtree in which a worker thread has found no defect.
pub(crate) struct ValidSubtree<A> {
    /// The pages of the subtree as ranges. A range consists of the first page id and the number of pages.
    pub(crate) pages: Vec<(u64, u64)>,
    pub(crate) last_key: LastReadKey,
    pub(crate) accumulator: A,
}

type QueuedTask<A> = (SubtreeCheckTask<A>, SyncSender<SubtreeCheckResult<A>>);

/// The tasks that wait for a worker thread. All worker threads share the queue.
pub(crate) struct SubtreeTaskQueue<A>(Mutex<Receiver<QueuedTask<A>>>);

impl<A> SubtreeTaskQueue<A> {
    /// Waits for the next task. Returns it with the channel for its result, or `None` if the check has ended.
    pub(crate) fn receive_task(&self) -> Option<QueuedTask<A>> {
        self.0.lock().ok()?.recv().ok()
    }
}

/// The threads that check subtrees. The threads end when this value is dropped.
pub(crate) struct SubtreeThreads<A> {
    tasks: Sender<QueuedTask<A>>,
    threads: usize,
    failed_checks: u32,
}

impl<A: EntryAccumulator> SubtreeThreads<A> {
    /// Starts up to `max_threads` threads that call `run_tasks`. Returns `None` if no thread can be started.
    pub(crate) fn try_start<'s>(
        scope: &'s thread::Scope<'s, '_>,
        max_threads: usize,
        run_tasks: &'s (impl Fn(&SubtreeTaskQueue<A>) + Sync),
    ) -> Option<Self>
    where
        A: 's,
    {
        let (tasks, queue) = channel();
        let queue = Arc::new(SubtreeTaskQueue(Mutex::new(queue)));
        let mut started = 0;
        for _ in 0..max_threads {
            let queue = Arc::clone(&queue);
            started += usize::from(thread::Builder::new().spawn_scoped(scope, move || run_tasks(&queue)).is_ok());
        }
        (started > 0).then_some(Self { tasks, threads: started, failed_checks: 0 })
    }

    /// Gives a task to the threads, and returns the channel that will receive the result. If all threads have ended,
    /// receiving from this channel fails.
    pub(crate) fn submit(&self, task: SubtreeCheckTask<A>) -> Receiver<SubtreeCheckResult<A>> {
        let (answer, result) = sync_channel(1);
        let _ = self.tasks.send((task, answer));
        result
    }

    /// Returns how many tasks the main thread can submit before it must fetch a result. Returns 0 after
    /// [`MAX_FAILED_CHECKS`] failed checks.
    pub(crate) fn max_pending(&self) -> usize {
        if self.failed_checks < MAX_FAILED_CHECKS { self.threads * TASKS_PER_THREAD } else { 0 }
    }

    /// Counts a failed check, see [`MAX_FAILED_CHECKS`].
    pub(crate) fn count_failure(&mut self) {
        self.failed_checks = self.failed_checks.saturating_add(1);
    }
}

/// The pages that worker threads have read.
pub(crate) struct ClaimedPages<'s> {
    pub(crate) of_all_threads: &'s Mutex<PageSet>,
    /// The pages of the current task of one thread, see [`ValidSubtree::pages`].
    pub(crate) of_task: Vec<(u64, u64)>,
}

impl ClaimedPages<'_> {
    /// Marks page `page_id` and its overflow pages as read. Returns `None` and marks nothing if the page is unreadable
    /// or too large, or if a worker thread has already read one of the pages.
    pub(crate) fn try_claim(&mut self, page_id: u64, page_count: u64, page_size: u64) -> Option<()> {
        let mut claimed = self.of_all_threads.lock().ok()?;
        if !(1..=MAX_BYTES / page_size).contains(&page_count) || claimed.overlaps(page_id, page_count) {
            return None;
        }
        claimed.insert_range(page_id, page_count);
        match self.of_task.last_mut() {
            Some((first, count)) if first.saturating_add(*count) == page_id => *count += page_count,
            _ => self.of_task.push((page_id, page_count)),
        }
        Some(())
    }
}

/// The visitor of a worker thread. It adds all entries to an accumulator, and discards the accumulator after a defect,
/// a nested bucket, or a rejected entry.
pub(crate) struct AccumulatingVisitor<A>(pub(crate) Option<A>);

impl<A: EntryAccumulator> DatabaseVisitor for AccumulatingVisitor<A> {
    type Accumulator = ();

    fn enter_bucket(&mut self, _name: &[u8]) {}

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        if self.0.as_mut().is_some_and(|accumulator| accumulator.add_entry(element).is_err()) {
            self.0 = None;
        }
    }

    fn hash_entries(&mut self, keys_and_values: &[u8]) {
        if let Some(accumulator) = &mut self.0 {
            accumulator.hash_entries(keys_and_values);
        }
    }

    fn visit_nested(&mut self, _element: EntryRef<'_>) {
        self.0 = None;
    }

    fn visit_defect(&mut self, _defect: Defect) {
        self.0 = None;
    }
}
