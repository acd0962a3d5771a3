//! Checks subtrees with several worker threads, while the main thread merges their results in key order. A subtree is a
//! branch page and the leaf pages below it.
//!
//! A worker thread returns only valid subtrees. If it finds a defect, the main thread reads the subtree again and
//! reports the defect. So the reported defects do not depend on the timing of the threads.
//!
//! Even in a damaged file, a page is read at most twice: once by one of the worker threads, and once by the main
//! thread.

use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::ReadAt;
use crate::database::EntryRef;
use crate::key_order::{AllowedKeyRange, CheckedBranchChild, LastReadKey, check_leaf_and_get_last_key};
use crate::page::{Page, PageKind};
use crate::page_reader::{HeaderAndPageCount, PageReader, count_pages_to_read_together};
use crate::page_set::PageSet;
use crate::tree_shape::find_table_and_child_count_defects;
use crate::visitor::EntryAccumulator;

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
pub(crate) type SubtreeCheckResult<A> = Option<ValidSubtreeSummary<A>>;

/// The page ids, the last key and the collected entries of a subtree in which a worker thread has found no defect.
pub(crate) struct ValidSubtreeSummary<A> {
    /// The pages of the subtree as ranges. A range consists of the first page id and the number of pages.
    pub(crate) pages: Vec<(u64, u64)>,
    pub(crate) last_key: LastReadKey,
    pub(crate) accumulator: A,
}

type QueuedTask<A> = (SubtreeCheckTask<A>, SyncSender<SubtreeCheckResult<A>>);

/// The threads that check subtrees. The threads end when this value is dropped.
pub(crate) struct SubtreeCheckThreads<A> {
    tasks: Sender<QueuedTask<A>>,
    threads: usize,
    failed_checks: u32,
}

impl<A: EntryAccumulator> SubtreeCheckThreads<A> {
    /// Starts up to `max_threads` threads that read pages from `source`. Returns `None` if no thread can be started.
    pub(crate) fn try_start_subtree_check_threads<'s, R: ReadAt>(
        scope: &'s thread::Scope<'s, '_>,
        source: &'s R,
        page_size: u64,
        high_water_mark: u64,
        max_threads: usize,
    ) -> Option<Self>
    where
        A: 's,
    {
        let (tasks, requests) = channel::<QueuedTask<A>>();
        let requests = Arc::new(Mutex::new(requests));
        let read_pages = Arc::new(Mutex::new(PageSet::default()));
        let mut started = 0;
        for _ in 0..max_threads {
            let (requests, read_pages) = (Arc::clone(&requests), Arc::clone(&read_pages));
            let work = move || {
                let mut reader = SubtreeChecker {
                    pages: PageReader::new(source, page_size, high_water_mark),
                    read_pages: &read_pages,
                    page_size,
                };
                while let Some((task, answer)) = receive_check_task(&requests) {
                    // Sending the result fails only if the check of the database was cancelled. So the error is
                    // ignored.
                    let _ = answer.send(reader.check_branch_and_leaves(task));
                }
            };
            started += usize::from(thread::Builder::new().spawn_scoped(scope, work).is_ok());
        }
        (started > 0).then_some(Self { tasks, threads: started, failed_checks: 0 })
    }

    /// Gives a task to the threads, and returns the channel that will receive the result. If all threads have ended,
    /// receiving from this channel fails.
    pub(crate) fn submit_check_task(&self, task: SubtreeCheckTask<A>) -> Receiver<SubtreeCheckResult<A>> {
        let (answer, result) = sync_channel(1);
        let _ = self.tasks.send((task, answer));
        result
    }

    /// Returns how many tasks the main thread can submit before it must fetch a result. Returns 0 after
    /// [`MAX_FAILED_CHECKS`] failed checks.
    pub(crate) fn max_unfetched_results(&self) -> usize {
        if self.failed_checks < MAX_FAILED_CHECKS { self.threads * TASKS_PER_THREAD } else { 0 }
    }

    /// Counts a failed check, see [`MAX_FAILED_CHECKS`].
    pub(crate) fn increment_failed_checks(&mut self) {
        self.failed_checks = self.failed_checks.saturating_add(1);
    }
}

fn receive_check_task<A>(task_queue: &Mutex<Receiver<QueuedTask<A>>>) -> Option<QueuedTask<A>> {
    task_queue.lock().ok()?.recv().ok()
}

/// Checks subtrees on one worker thread.
struct SubtreeChecker<'d, R> {
    pages: PageReader<'d, R>,
    /// The ids of all pages that the worker threads have read.
    read_pages: &'d Mutex<PageSet>,
    page_size: u64,
}

impl<R: ReadAt> SubtreeChecker<'_, R> {
    fn check_branch_and_leaves<A: EntryAccumulator>(&mut self, task: SubtreeCheckTask<A>) -> SubtreeCheckResult<A> {
        let SubtreeCheckTask { page_id, first_key, max, mut accumulator } = task;
        let page_count = self.try_claim_page_with_overflow(page_id, 1, PageKind::Branch)?;
        let branch_bytes = self.pages.read_page(page_id, page_count).ok()?.bytes().to_vec();
        let branch = Page::new(page_id, self.pages.page_offset(page_id), &branch_bytes).ok()?;
        if find_table_and_child_count_defects(&branch).next().is_some() {
            return None;
        }
        let (mut pages, mut last_key) = (vec![(page_id, page_count)], LastReadKey::default());
        let allowed_keys = AllowedKeyRange { first_key: first_key.as_deref(), max: max.as_deref() };
        for child in allowed_keys.iterate_children_and_check_keys(branch) {
            if last_key.find_child_key_defect(&branch, &child).is_some() {
                return None;
            }
            let CheckedBranchChild { index, page_id, allowed_keys, .. } = child;
            let pages_to_read_together = count_pages_to_read_together(&branch, index, self.page_size);
            let page_count = self.try_claim_page_with_overflow(page_id, pages_to_read_together, PageKind::Leaf)?;
            let leaf = self.pages.read_page(page_id, page_count).ok()?;
            last_key.remember_last_key(try_accumulate_leaf_entries(&leaf, allowed_keys, &mut accumulator)?);
            match pages.last_mut() {
                Some((first, count)) if first.saturating_add(*count) == page_id => *count += page_count,
                _ => pages.push((page_id, page_count)),
            }
        }
        Some(ValidSubtreeSummary { pages, last_key, accumulator })
    }

    /// Reads the header of page `page_id`, and marks the page and its overflow pages as read. Returns the number of
    /// marked pages. Returns `None` and marks nothing in four cases: the header has a defect, the page is too large,
    /// its kind is not `expected_kind`, or a worker thread has already read one of the pages.
    fn try_claim_page_with_overflow(
        &mut self,
        page_id: u64,
        pages_to_read_together: u64,
        expected_kind: PageKind,
    ) -> Option<u64> {
        let (HeaderAndPageCount { header, page_count }, defects) =
            self.pages.read_header_and_find_defects(page_id, pages_to_read_together).ok()?;
        let is_too_large = page_count.saturating_mul(self.page_size) > MAX_BYTES;
        let mut read_pages = self.read_pages.lock().ok()?;
        if !defects.is_empty()
            || header.page_kind() != expected_kind
            || is_too_large
            || read_pages.has_any_in_range(page_id, page_count)
        {
            return None;
        }
        read_pages.insert_range(page_id, page_count);
        Some(page_count)
    }
}

/// Checks a leaf page and adds its entries to `accumulator`. Returns the last key of the page. Returns `None` if the
/// page is damaged, is empty, contains a nested bucket, or has an entry that the accumulator rejects.
fn try_accumulate_leaf_entries<'p, A: EntryAccumulator>(
    leaf: &Page<'p>,
    allowed_keys: AllowedKeyRange<'_>,
    accumulator: &mut A,
) -> Option<&'p [u8]> {
    let (mut is_valid, mut run) = (true, 0..0);
    let last_key = check_leaf_and_get_last_key(leaf, allowed_keys, |element| {
        is_valid = is_valid
            && element.is_ok_and(|element| {
                let range = element.key_and_value_range_in_page();
                if range.start == run.end {
                    run.end = range.end;
                } else {
                    accumulator.hash_bytes_of_entries(leaf.bytes().get(run.clone()).unwrap_or_default());
                    run = range;
                }
                !element.is_bucket() && accumulator.add_entry(EntryRef::new(leaf, &element)).is_ok()
            });
    });
    accumulator.hash_bytes_of_entries(leaf.bytes().get(run).unwrap_or_default());
    last_key.filter(|_| is_valid)
}
