//! The part of the check of a database that does not read the file.

use std::io;
use std::mem;

use super::CheckAbortedError;
use crate::database::{Bucket, EntryRef, inline_header_defect};
use crate::key_order::{AllowedKeyRange, LastReadKey, check_leaf};
use crate::page::{Page, PageKind};
use crate::page_set::PageSet;
use crate::subtree_threads::ValidSubtree;
use crate::tree_shape::LeafShapeChecker;
use crate::visitor::DatabaseVisitor;

/// The level of a bucket: the root bucket, a top-level bucket, or a nested bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BucketLevel {
    /// The root bucket. It contains all top-level buckets and no other entries.
    Root,
    /// A top-level bucket, for example etcd's bucket `key`. Its entries are passed to the visitor.
    TopLevel,
    /// A bucket inside a top-level bucket. Its entries are checked, but not passed to the visitor.
    Nested,
}

/// Checks pages that are already in memory, and collects the ids of all used pages and all free pages. This struct is
/// not a part of `DatabaseChecker`, because a page borrows the buffer of the `PageReader`.
pub(super) struct LoadedPageChecker<'v, V> {
    pub(super) visitor: &'v mut V,
    /// The pages that were reached from the meta pages.
    pub(super) referenced: PageSet,
    /// The pages in the stored freelist.
    pub(super) freed: PageSet,
    pub(super) last_key: LastReadKey,
    pub(super) leaf_shape: LeafShapeChecker,
}

impl<'v, V: DatabaseVisitor> LoadedPageChecker<'v, V> {
    pub(super) fn new(visitor: &'v mut V) -> Self {
        Self {
            visitor,
            referenced: PageSet::default(),
            freed: PageSet::default(),
            last_key: LastReadKey::default(),
            leaf_shape: LeafShapeChecker::default(),
        }
    }

    /// If `error` contains a defect, reports the defect to the visitor and returns `Ok`. Any other error is returned,
    /// and ends the check.
    pub(super) fn report_error(&mut self, error: io::Error) -> Result<(), CheckAbortedError> {
        self.visitor.visit_defect(error.downcast().map_err(CheckAbortedError::Read)?);
        Ok(())
    }

    /// Adds the results of a worker thread that has checked a subtree. Returns false if the subtree must be checked
    /// again on this thread.
    pub(super) fn try_merge(&mut self, subtree: ValidSubtree<V::Accumulator>, leaf_depth: u32) -> bool {
        let ValidSubtree { pages, last_key, accumulator } = subtree;
        let known = |set: &PageSet| pages.iter().any(|(first, count)| set.overlaps(*first, *count));
        let sound = !known(&self.referenced) && !known(&self.freed) && self.leaf_shape.accept_depth(leaf_depth);
        if !sound || self.visitor.merge(accumulator).is_err() {
            return false;
        }
        for (first, count) in pages {
            self.referenced.insert_range(first, count);
        }
        self.last_key = last_key;
        true
    }

    /// Checks a leaf page and passes its entries to the visitor. Returns the buckets on the leaf page.
    pub(super) fn visit_leaf(
        &mut self,
        page: &Page<'_>,
        allowed_keys: AllowedKeyRange<'_>,
        level: BucketLevel,
    ) -> Vec<Bucket> {
        let (visitor, mut buckets) = (&mut *self.visitor, Vec::new());
        // The keys and values of a page normally have no gaps between them, so they are hashed with one call.
        let mut unhashed = 0..0;
        let last_key = check_leaf(page, allowed_keys, |element| {
            let element = match element {
                Ok(element) => element,
                Err(defect) => return visitor.visit_defect(defect),
            };
            match (element.is_bucket(), level) {
                (false, BucketLevel::Root) => {
                    let message = "the root bucket has an entry that is not a bucket";
                    visitor.visit_defect(page.new_defect("root-entry", 0, message));
                }
                (false, BucketLevel::TopLevel) if page.has_digests => {
                    visitor.visit_entry(EntryRef::new(page, &element));
                }
                (false, BucketLevel::TopLevel) => {
                    let range = element.data_range();
                    if range.start != unhashed.end {
                        visitor.hash_entries(page.bytes().get(unhashed.clone()).unwrap_or_default());
                        unhashed.start = range.start;
                    }
                    unhashed.end = range.end;
                    visitor.visit_entry(EntryRef::new(page, &element));
                }
                (false, BucketLevel::Nested) => {}
                (true, _) => {
                    if level == BucketLevel::TopLevel {
                        visitor.visit_nested(EntryRef::new(page, &element));
                    }
                    match Bucket::parse(page, &element) {
                        Ok(bucket) => buckets.push(bucket),
                        Err(defect) => visitor.visit_defect(defect),
                    }
                }
            }
        });
        visitor.hash_entries(page.bytes().get(unhashed).unwrap_or_default());
        if let Some(last_key) = last_key {
            self.last_key.set(last_key);
        }
        buckets
    }

    /// Checks the leaf page of an inline bucket. An inline bucket must not contain nested buckets.
    pub(super) fn check_inline(&mut self, page_id: u64, page_offset: u64, page_bytes: &[u8], level: BucketLevel) {
        let Ok(page) = Page::inline_unchecked(page_id, page_offset, page_bytes) else { return };
        if let Some(defect) = inline_header_defect(&page) {
            self.visitor.visit_defect(defect);
        }
        if page.header.page_kind() != PageKind::Leaf {
            return;
        }
        let last_key = mem::take(&mut self.last_key);
        let buckets = self.visit_leaf(&page, AllowedKeyRange::default(), level);
        self.last_key = last_key;
        for bucket in buckets {
            let message = format!("contains a bucket with root page {}", bucket.root_page().unwrap_or_default());
            self.visitor.visit_defect(page.new_defect("bucket-inline-nested", 0, &message));
        }
    }
}
