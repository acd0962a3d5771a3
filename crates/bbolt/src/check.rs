//! Reads and checks all pages of a bbolt database. The rules include all rules of bbolt's `Tx.Check`.
//!
//! bbolt's `Tx.Check` may panic if a page is damaged, and it does not check inline buckets. [`check_file`] checks
//! inline buckets too, never panics, and continues after a defect.

mod loaded_page;

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::mem;
use std::sync::Mutex;
use std::sync::mpsc::Receiver;
use std::thread::{self, available_parallelism};

use self::loaded_page::{BucketLevel, LoadedPageChecker};
use crate::Defect;
use crate::ReadAt;
use crate::database::{Bucket, BucketContent, Database};
use crate::key_order::{AllowedKeyRange, CheckedBranchChild};
use crate::layout::MAX_DEPTH;
use crate::meta::PGID_NO_FREELIST;
use crate::page::{Page, PageKind};
use crate::page_reader::{PageExtent, PageReader, out_of_bounds};
use crate::subtree_threads::{
    AccumulatingVisitor, ClaimedPages, SubtreeCheckResult, SubtreeCheckTask, SubtreeTaskQueue, SubtreeThreads,
    ValidSubtree,
};
use crate::tree_shape::{LeafShapeChecker, branch_defects};
use crate::tree_traversal::{too_deep, used_twice};
use crate::visitor::{DatabaseVisitor, EntryAccumulator};

/// The number of bytes between two calls of the progress callback.
const PROGRESS_INTERVAL_BYTES: u64 = 512 << 10;
/// The minimum size of a database that is checked with worker threads, in bytes.
const MIN_BYTES_FOR_THREADS: u64 = 8 << 20;
/// The maximum number of worker threads. More threads are not faster, because they wait for memory.
const MAX_THREADS: usize = 4;

/// The numbers of used, free and total pages of a database, as [`check_file`] has counted them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageCounts {
    /// The number of used pages: meta pages, freelist pages and tree pages, including overflow pages.
    pub pages_reachable: u64,
    /// The number of free pages. Without a stored freelist, this is the number of unreachable pages.
    pub pages_free: u64,
    /// The total number of pages below the high water mark.
    pub pages: u64,
}

/// The reason why [`check_file`] stopped before it had read all pages. A defect is no reason to stop.
#[derive(Debug)]
pub enum CheckAbortedError {
    /// Reading the file failed.
    Read(io::Error),
    /// The progress callback returned false.
    Cancelled,
}

impl std::error::Error for CheckAbortedError {}

impl fmt::Display for CheckAbortedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => write!(f, "reading the database failed: {error}"),
            Self::Cancelled => f.write_str("cancelled"),
        }
    }
}

/// A callback that gets the number of checked bytes and the size of the database. It returns false to cancel the check.
pub type CheckProgress<'p> = dyn Fn(u64, u64) -> bool + 'p;

/// Checks every page of `db`, and passes all entries and defects to `visitor`. A defect is not an error, so the result
/// can be `Ok` for a damaged database.
///
/// # Errors
/// [`CheckAbortedError::Cancelled`] if `progress` returns false, and [`CheckAbortedError::Read`] if reading
/// fails.
pub fn check_file<R: ReadAt, V: DatabaseVisitor>(
    db: &Database<R>,
    visitor: &mut V,
    progress: &CheckProgress<'_>,
) -> Result<PageCounts, CheckAbortedError> {
    let threads = if db.size() < MIN_BYTES_FOR_THREADS { 1 } else { available_parallelism().map_or(1, usize::from) };
    check_file_with_threads(db, visitor, progress, threads.min(MAX_THREADS))
}

/// Checks every page of `db` like [`check_file`], with up to `threads` worker threads.
pub(crate) fn check_file_with_threads<R: ReadAt, V: DatabaseVisitor>(
    db: &Database<R>,
    visitor: &mut V,
    progress: &CheckProgress<'_>,
    threads: usize,
) -> Result<PageCounts, CheckAbortedError> {
    if threads < 2 {
        return DatabaseChecker::new(db, visitor, progress, None).run(db);
    }
    let all_claimed_pages = &Mutex::default();
    let run_tasks = |queue: &SubtreeTaskQueue<V::Accumulator>| {
        let mut visitor = AccumulatingVisitor(None);
        let mut checker = DatabaseChecker::new(db, &mut visitor, &|_, _| true, None);
        while let Some((task, answer)) = queue.receive_task() {
            checker.claimed_pages = Some(ClaimedPages { of_all_threads: all_claimed_pages, of_task: Vec::new() });
            // Sending the result fails only if the check of the database was cancelled. So the error is ignored.
            let _ = answer.send(checker.run_task(task));
        }
    };
    thread::scope(|scope| {
        let workers = SubtreeThreads::try_start(scope, threads, &run_tasks);
        DatabaseChecker::new(db, visitor, progress, workers).run(db)
    })
}

/// Checks all pages of a database, or the subtrees that a worker thread gets.
struct DatabaseChecker<'d, R, V: DatabaseVisitor> {
    pages: PageReader<'d, R>,
    page_size: u64,
    high_water_mark: u64,
    reported: u64,
    progress: &'d CheckProgress<'d>,
    workers: Option<SubtreeThreads<V::Accumulator>>,
    /// `None` on the main thread.
    claimed_pages: Option<ClaimedPages<'d>>,
    checker: LoadedPageChecker<'d, V>,
}

/// The children of a branch page, and the results of the worker threads that check the subtrees below these children.
struct PendingChecks<'b, A> {
    /// The children whose subtrees were not yet given to a worker thread.
    children: std::vec::IntoIter<CheckedBranchChild<'b>>,
    results: VecDeque<Receiver<SubtreeCheckResult<A>>>,
}

impl<'d, R: ReadAt, V: DatabaseVisitor> DatabaseChecker<'d, R, V> {
    fn new(
        db: &'d Database<R>,
        visitor: &'d mut V,
        progress: &'d CheckProgress<'d>,
        workers: Option<SubtreeThreads<V::Accumulator>>,
    ) -> Self {
        let high_water_mark = db.meta().high_water_mark;
        Self {
            pages: PageReader::new(db.source(), db.page_size(), high_water_mark),
            page_size: db.page_size(),
            high_water_mark,
            reported: 0,
            progress,
            workers,
            claimed_pages: None,
            checker: LoadedPageChecker::new(visitor),
        }
    }

    fn run(mut self, db: &Database<R>) -> Result<PageCounts, CheckAbortedError> {
        let meta = db.meta();
        self.report_progress(0, db.size())?;
        for defect in db.unused_meta_defect().cloned().into_iter().chain(meta.txid_defect()) {
            self.report_defect(defect);
        }
        self.check_metas()?;
        if meta.freelist != PGID_NO_FREELIST {
            self.check_freelist(meta.freelist)?;
        }
        self.check_tree(meta.root, BucketLevel::Root, 0)?;
        self.report_progress(db.size(), db.size())?;
        Ok(self.finish(meta.freelist != PGID_NO_FREELIST))
    }

    fn check_metas(&mut self) -> Result<(), CheckAbortedError> {
        for page_id in 0..2 {
            if let Some(PageExtent { header, .. }) = self.enter_page(page_id, 1)?
                && header.page_kind() != PageKind::Meta
            {
                self.report_defect(header.type_defect(page_id));
            }
        }
        Ok(())
    }

    /// Checks the stored freelist, which begins at page `page_id`.
    fn check_freelist(&mut self, page_id: u64) -> Result<(), CheckAbortedError> {
        let Some(PageExtent { header, page_count }) = self.enter_page(page_id, 1)? else {
            return Ok(());
        };
        if header.page_kind() != PageKind::Freelist {
            self.report_defect(header.type_defect(page_id));
            return Ok(());
        }
        let page = match self.pages.read_page(page_id, page_count) {
            Ok(page) => page,
            Err(error) => return self.checker.report_error(error),
        };
        let LoadedPageChecker { visitor, freed, .. } = &mut self.checker;
        let (ids, count_defect) = page.free_pages();
        for id in ids {
            if id < 2 || id >= self.high_water_mark {
                visitor.visit_defect(out_of_bounds(id, self.high_water_mark).at_offset(page.offset));
            } else if !freed.insert(id) {
                let message = format!("page {id}: already freed");
                visitor.visit_defect(Defect::new("page-already-freed", message).on_page(id));
            }
        }
        if let Some(defect) = count_defect {
            visitor.visit_defect(defect);
        }
        for page in (page_id..page_id.saturating_add(page_count)).filter(|page| freed.contains(*page)) {
            visitor.visit_defect(freed_in_use(page));
        }
        Ok(())
    }

    /// Checks all pages of the tree with the root page `root_page`.
    fn check_tree(&mut self, root_page: u64, level: BucketLevel, depth: u32) -> Result<(), CheckAbortedError> {
        let last_key = mem::take(&mut self.checker.last_key);
        let leaf_shape = mem::replace(&mut self.checker.leaf_shape, LeafShapeChecker::new(depth));
        let checked = self.check_page(root_page, 1, AllowedKeyRange::default(), level, depth);
        (self.checker.last_key, self.checker.leaf_shape) = (last_key, leaf_shape);
        checked
    }

    fn check_page(
        &mut self,
        page_id: u64,
        read_ahead: u64,
        allowed_keys: AllowedKeyRange<'_>,
        level: BucketLevel,
        depth: u32,
    ) -> Result<(), CheckAbortedError> {
        if depth >= MAX_DEPTH {
            self.report_defect(too_deep(page_id));
            return Ok(());
        }
        let checked = self.enter_page(page_id, read_ahead)?;
        let Some(PageExtent { header, page_count }) = checked else { return Ok(()) };
        match header.page_kind() {
            PageKind::Branch => self.check_branch(page_id, page_count, allowed_keys, level, depth),
            PageKind::Leaf => {
                let buckets = match self.pages.read_page(page_id, page_count) {
                    Ok(page) => {
                        let LoadedPageChecker { leaf_shape, visitor, .. } = &mut self.checker;
                        leaf_shape.check(&page, depth, &mut |defect| {
                            visitor.visit_defect(defect);
                        });
                        self.checker.visit_leaf(&page, allowed_keys, level)
                    }
                    Err(error) => return self.checker.report_error(error),
                };
                self.check_buckets(&buckets, level, depth)
            }
            _ => {
                self.report_defect(header.type_defect(page_id));
                Ok(())
            }
        }
    }

    fn check_branch(
        &mut self,
        page_id: u64,
        page_count: u64,
        allowed_keys: AllowedKeyRange<'_>,
        level: BucketLevel,
        depth: u32,
    ) -> Result<(), CheckAbortedError> {
        let branch_bytes = match self.pages.copy_page(page_id, page_count) {
            Ok(branch_bytes) => branch_bytes,
            Err(error) => return self.checker.report_error(error),
        };
        let branch = Page::new(page_id, self.pages.page_offset(page_id), &branch_bytes);
        let checked = branch.map_or(Ok(()), |branch| self.check_children(&branch, allowed_keys, level, depth));
        self.pages.release(branch_bytes.len() as u64);
        checked
    }

    fn check_children(
        &mut self,
        branch: &Page<'_>,
        allowed_keys: AllowedKeyRange<'_>,
        level: BucketLevel,
        depth: u32,
    ) -> Result<(), CheckAbortedError> {
        for defect in branch_defects(branch) {
            self.report_defect(defect);
        }
        let mut pending = self.plan_subtrees(branch, allowed_keys, level, depth);
        for child in allowed_keys.children(*branch) {
            let subtree = self.next_result(&mut pending);
            if let Some(defect) = self.checker.last_key.child_defect(branch, &child) {
                // The key in the branch page is damaged, but the child page may be valid. So the child page is checked.
                self.report_defect(defect);
                if child.allowed_keys.first_key.is_none() {
                    self.checker.last_key.clear();
                }
            } else if subtree.is_some_and(|subtree| self.checker.try_merge(subtree, depth + 2)) {
                self.tick()?;
                continue;
            }
            let read_ahead = self.pages.read_ahead(branch, child.index);
            self.check_page(child.page_id, read_ahead, child.allowed_keys, level, depth + 1)?;
        }
        Ok(())
    }

    /// Prepares to check the subtrees below `branch` with worker threads. Returns `None` if threads can't be used.
    fn plan_subtrees<'b>(
        &mut self,
        branch: &Page<'b>,
        allowed_keys: AllowedKeyRange<'b>,
        level: BucketLevel,
        depth: u32,
    ) -> Option<PendingChecks<'b, V::Accumulator>> {
        // Worker threads check subtrees of two levels: a branch page and its leaf pages. Both levels below `branch`
        // must be within the maximum depth.
        if self.workers.is_none() || level != BucketLevel::TopLevel || depth + 2 >= MAX_DEPTH {
            return None;
        }
        self.checker.visitor.accumulator()?;
        let children: Vec<_> = allowed_keys.children(*branch).collect();
        let first_child = children.first().filter(|_| children.iter().all(|child| child.defect.is_none()))?.page_id;
        // The first child must be a branch page above leaf pages. To check this, the first child and the first
        // grandchild are read. Errors in these two pages are reported later, when the pages are read again.
        let first_child = self.pages.read_page(first_child, 1).ok()?;
        let first_grandchild =
            first_child.child_page_id(0).filter(|_| first_child.header.page_kind() == PageKind::Branch)?;
        let is_leaf = self.pages.raw_header(first_grandchild, 1).ok()?.page_kind() == PageKind::Leaf;
        is_leaf.then(|| PendingChecks { children: children.into_iter(), results: VecDeque::new() })
    }

    /// Gives the next subtrees to the worker threads, and waits for the result of the subtree below the next child.
    fn next_result(
        &mut self,
        pending: &mut Option<PendingChecks<'_, V::Accumulator>>,
    ) -> SubtreeCheckResult<V::Accumulator> {
        let (pending, workers) = (pending.as_mut()?, self.workers.as_mut()?);
        while pending.results.len() < workers.max_pending() {
            let Some(accumulator) = self.checker.visitor.accumulator() else { break };
            let Some(CheckedBranchChild { page_id, allowed_keys, .. }) = pending.children.next() else { break };
            let [first_key, max] = [allowed_keys.first_key, allowed_keys.max].map(|key| key.map(<[u8]>::to_vec));
            let task = SubtreeCheckTask { page_id, first_key, max, accumulator };
            pending.results.push_back(workers.submit(task));
        }
        // The results are queued in the order of the children, so the first result belongs to the next child.
        let subtree = pending.results.pop_front()?.recv().ok().flatten();
        if subtree.is_none() {
            workers.count_failure();
        }
        subtree
    }

    /// Checks all pages of `buckets`. The leaf page that contains these buckets is at `leaf_page_depth`, in a bucket
    /// of `parent_bucket_level`. Defects are passed to the visitor.
    fn check_buckets(
        &mut self,
        buckets: &[Bucket],
        parent_bucket_level: BucketLevel,
        leaf_page_depth: u32,
    ) -> Result<(), CheckAbortedError> {
        let sizes = buckets.iter().map(|bucket| match bucket.content() {
            BucketContent::Tree(_) => 0,
            BucketContent::Inline { page_bytes, .. } => page_bytes.len() as u64,
        });
        let size = sizes.fold(0, u64::saturating_add);
        let Some(first) = buckets.first() else { return Ok(()) };
        if let Err(defect) = self.pages.reserve(first.root_page().unwrap_or_default(), size) {
            self.report_defect(defect);
            return Ok(());
        }
        let level = if parent_bucket_level == BucketLevel::Root { BucketLevel::TopLevel } else { BucketLevel::Nested };
        for bucket in buckets {
            if parent_bucket_level == BucketLevel::Root {
                self.checker.visitor.enter_bucket(bucket.name());
            }
            match bucket.content() {
                BucketContent::Tree(root) => self.check_tree(*root, level, leaf_page_depth + 1)?,
                BucketContent::Inline { page, offset, page_bytes } => {
                    self.checker.check_inline(*page, *offset, page_bytes, level);
                }
            }
        }
        self.pages.release(size);
        Ok(())
    }

    /// Reads the header of page `page_id`, and marks the page and its overflow pages as used. Reports a defect and
    /// returns `None` if the page can't be read or was already used.
    fn enter_page(&mut self, page_id: u64, read_ahead: u64) -> Result<Option<PageExtent>, CheckAbortedError> {
        if self.checker.referenced.contains(page_id) {
            self.report_defect(used_twice(page_id).at_offset(self.pages.page_offset(page_id)));
            return Ok(None);
        }
        let (mut found, defects) = match self.pages.read_header(page_id, read_ahead) {
            Ok(found_and_defects) => found_and_defects,
            Err(error) => return self.checker.report_error(error).map(|()| None),
        };
        for defect in defects {
            self.report_defect(defect);
        }
        if let Some(claimed) = &mut self.claimed_pages {
            // The main thread marks the pages of a worker thread when it merges the subtree. If the claim fails, the
            // worker cancels its task, and the main thread checks the subtree itself.
            claimed.try_claim(page_id, found.page_count, self.page_size).ok_or(CheckAbortedError::Cancelled)?;
            return Ok(Some(found));
        }
        let readable_pages = mem::take(&mut found.page_count);
        for page in page_id..page_id.saturating_add(readable_pages.max(1)) {
            if !self.checker.referenced.insert(page) {
                self.report_defect(used_twice(page).at_offset(self.pages.page_offset(page_id)));
                break;
            }
            if self.checker.freed.contains(page) {
                self.report_defect(freed_in_use(page).at_offset(self.pages.page_offset(page_id)));
            }
            found.page_count += 1;
        }
        self.tick()?;
        Ok((readable_pages > 0).then_some(found))
    }

    fn report_defect(&mut self, defect: Defect) {
        self.checker.visitor.visit_defect(defect);
    }

    fn tick(&mut self) -> Result<(), CheckAbortedError> {
        let done = self.checker.referenced.len().saturating_mul(self.page_size);
        if done.saturating_sub(self.reported) < PROGRESS_INTERVAL_BYTES {
            return Ok(());
        }
        self.reported = done;
        self.report_progress(done, self.high_water_mark.saturating_mul(self.page_size))
    }

    fn report_progress(&self, checked_bytes: u64, total_bytes: u64) -> Result<(), CheckAbortedError> {
        if (self.progress)(checked_bytes, total_bytes) { Ok(()) } else { Err(CheckAbortedError::Cancelled) }
    }

    /// Returns the numbers of used, free and total pages. If the database has a stored freelist, reports a defect for
    /// each range of pages that are neither used nor in the freelist.
    fn finish(self, has_freelist: bool) -> PageCounts {
        let LoadedPageChecker { visitor, referenced, freed, .. } = self.checker;
        let pages = self.high_water_mark;
        referenced.for_each_gap(&freed, pages, &mut |first, count| {
            if has_freelist {
                visitor.visit_defect(unreachable_pages(first, count));
            }
            visitor.visit_leaked(first..first.saturating_add(count));
        });
        let reachable = referenced.len().min(pages);
        let free = if has_freelist { freed.len() } else { pages - reachable };
        PageCounts { pages_reachable: reachable, pages_free: free, pages }
    }
}

impl<R: ReadAt, A: EntryAccumulator> DatabaseChecker<'_, R, AccumulatingVisitor<A>> {
    fn run_task(&mut self, task: SubtreeCheckTask<A>) -> SubtreeCheckResult<A> {
        // At this depth, no page below the leaves is read. So a worker thread has at most two pages in memory.
        let branch_depth = MAX_DEPTH - 2;
        let SubtreeCheckTask { page_id, first_key, max, accumulator } = task;
        self.checker.visitor.0 = Some(accumulator);
        self.checker.last_key.clear();
        self.checker.leaf_shape = LeafShapeChecker::new(branch_depth);
        self.checker.leaf_shape.accept_depth(branch_depth + 1);
        let allowed_keys = AllowedKeyRange { first_key: first_key.as_deref(), max: max.as_deref() };
        self.check_page(page_id, 1, allowed_keys, BucketLevel::TopLevel, branch_depth).ok()?;
        let (pages, accumulator) = (self.claimed_pages.take()?.of_task, self.checker.visitor.0.take()?);
        Some(ValidSubtree { pages, last_key: mem::take(&mut self.checker.last_key), accumulator })
    }
}

fn freed_in_use(page_id: u64) -> Defect {
    Defect::new("page-reachable-freed", format!("page {page_id}: reachable freed")).on_page(page_id)
}

fn unreachable_pages(first_page: u64, page_count: u64) -> Defect {
    let more = if page_count > 1 { format!(" (and {} pages after it)", page_count - 1) } else { String::new() };
    Defect::new("page-unreachable-unfreed", format!("page {first_page}: unreachable unfreed{more}")).on_page(first_page)
}
