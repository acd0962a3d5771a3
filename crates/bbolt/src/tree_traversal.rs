//! Visits the elements of a B+tree whose pages were not checked before. Stops at the first defect.

use std::io;
use std::ops::ControlFlow;

use crate::Defect;
use crate::ReadAt;
use crate::layout::MAX_DEPTH;
use crate::page::{LeafElement, Page, PageKind};
use crate::page_reader::{PageExtent, PageReader};
use crate::page_set::PageSet;
use crate::tree_shape::empty_branch;

/// A callback that is called for each visited leaf element. The arguments are the leaf page and the element.
pub(crate) type ElementCallback<'v> = dyn FnMut(&Page<'_>, &LeafElement<'_>) -> ControlFlow<()> + 'v;

/// The elements of a tree that are visited, and their order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ElementsToVisit<'k> {
    /// The elements whose keys are equal to or greater than this key, in key order. An empty key means all elements.
    FromKey(&'k [u8]),
    /// All elements, in reverse key order.
    AllReversed,
}

/// A single traversal of a B+tree. Each page is read at most once, so the traversal ends even if damaged pages refer to
/// each other in a loop.
pub(crate) struct TreeTraversal<'d, R> {
    pages: PageReader<'d, R>,
    seen: PageSet,
}

impl<'d, R: ReadAt> TreeTraversal<'d, R> {
    pub(crate) fn new(source: &'d R, page_size: u64, high_water_mark: u64) -> Self {
        Self { pages: PageReader::new(source, page_size, high_water_mark), seen: PageSet::default() }
    }

    /// Calls `visit` for the elements below page `root_page` that `to_visit` selects, until `visit` returns `Break`.
    pub(crate) fn visit_tree(
        mut self,
        root_page: u64,
        to_visit: ElementsToVisit<'_>,
        visit: &mut ElementCallback<'_>,
    ) -> io::Result<()> {
        self.visit_subtree(root_page, 1, 0, to_visit, visit).map(drop)
    }

    /// Returns copies of all pages on the path from `root_page` to the last leaf page. The list begins with the root
    /// page.
    pub(crate) fn rightmost_path(mut self, root_page: u64) -> io::Result<Vec<Vec<u8>>> {
        let mut path = Vec::new();
        let mut page_id = root_page;
        loop {
            let depth = u32::try_from(path.len()).unwrap_or(MAX_DEPTH);
            let PageExtent { header, page_count } = self.enter_page(page_id, 1, depth)?;
            let page_bytes = self.pages.copy_page(page_id, page_count)?;
            if header.page_kind() == PageKind::Leaf {
                path.push(page_bytes);
                return Ok(path);
            }
            let branch = Page::new(page_id, self.pages.page_offset(page_id), &page_bytes)?;
            let last_child = branch.element_count().checked_sub(1).and_then(|last| branch.child_page_id(last));
            page_id = last_child.ok_or_else(|| empty_branch(&branch))?;
            path.push(page_bytes);
        }
    }

    fn visit_subtree(
        &mut self,
        page_id: u64,
        read_ahead: u64,
        depth: u32,
        mut to_visit: ElementsToVisit<'_>,
        visit: &mut ElementCallback<'_>,
    ) -> io::Result<ControlFlow<()>> {
        let PageExtent { header, page_count } = self.enter_page(page_id, read_ahead, depth)?;
        if header.page_kind() == PageKind::Leaf {
            return visit_leaf(&self.pages.read_page(page_id, page_count)?, to_visit, visit);
        }
        let branch_bytes = self.pages.copy_page(page_id, page_count)?;
        let branch = Page::new(page_id, self.pages.page_offset(page_id), &branch_bytes)?;
        branch.check_table()?;
        let child_count = branch.element_count();
        let first = match to_visit {
            ElementsToVisit::FromKey(first_key) => search_branch(&branch, first_key)?,
            ElementsToVisit::AllReversed => 0,
        };
        for index in first..child_count {
            let (index, read_ahead) = match to_visit {
                ElementsToVisit::FromKey([]) => (index, self.pages.read_ahead(&branch, index)),
                ElementsToVisit::FromKey(_) => (index, 1),
                ElementsToVisit::AllReversed => (child_count - 1 - index, 1),
            };
            let Some(child) = branch.child_page_id(index) else { break };
            if self.visit_subtree(child, read_ahead, depth + 1, to_visit, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            if let ElementsToVisit::FromKey(first_key) = &mut to_visit {
                // Only the first visited child can contain keys before `first_key`. In the other children, all elements
                // are visited.
                *first_key = &[];
            }
        }
        self.pages.release(branch_bytes.len() as u64);
        Ok(ControlFlow::Continue(()))
    }

    /// Reads the header of a page of the tree, and marks the page and its overflow pages as read. Returns an error with
    /// a [`Defect`] inside if the header has a defect, the tree is too deep, or one of the pages was already read.
    fn enter_page(&mut self, page_id: u64, read_ahead: u64, depth: u32) -> io::Result<PageExtent> {
        if depth >= MAX_DEPTH {
            return Err(too_deep(page_id).into());
        }
        let (found, defects) = self.pages.read_header(page_id, read_ahead)?;
        if let Some(defect) = defects.into_iter().next() {
            return Err(defect.into());
        }
        if !matches!(found.header.page_kind(), PageKind::Branch | PageKind::Leaf) {
            return Err(found.header.type_defect(page_id).into());
        }
        for page in page_id..page_id.saturating_add(found.page_count) {
            if !self.seen.insert(page) {
                return Err(used_twice(page).into());
            }
        }
        Ok(found)
    }
}

/// Calls `visit` for the elements of a leaf page that `to_visit` selects, until `visit` returns `Break`.
pub(crate) fn visit_leaf(
    page: &Page<'_>,
    to_visit: ElementsToVisit<'_>,
    visit: &mut ElementCallback<'_>,
) -> io::Result<ControlFlow<()>> {
    page.check_table()?;
    match to_visit {
        ElementsToVisit::FromKey(first_key) => {
            let is_before = |index| Some(page.leaf_element(index)?.map(|element| element.key < first_key));
            let first = if first_key.is_empty() { 0 } else { partition_point(page, is_before)? };
            for element in page.leaf_elements_from(first) {
                if visit(page, &element?).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        ElementsToVisit::AllReversed => {
            for element in (0..page.element_count()).rev().filter_map(|index| page.leaf_element(index)) {
                if visit(page, &element?).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Returns the index of the child that contains `key`, if the key exists. This is the last child whose key is not
/// greater than `key`, or the first child if all keys are greater.
fn search_branch(branch: &Page<'_>, key: &[u8]) -> Result<usize, Defect> {
    let is_before = |index| Some(branch.branch_element(index)?.map(|element| element.key <= key));
    Ok(partition_point(branch, is_before)?.saturating_sub(1))
}

/// Returns the index of the first element of `page` for which the callback returns false. This is a binary search like
/// `slice::partition_point`, so the callback must return false for all later elements too.
///
/// The callback gets the index of an element. If it returns `None`, because the page has no such element, the search
/// ends without an error.
fn partition_point(
    page: &Page<'_>,
    is_element_before: impl Fn(usize) -> Option<Result<bool, Defect>>,
) -> Result<usize, Defect> {
    let (mut low, mut high) = (0, page.element_count());
    while low < high {
        let middle = low + (high - low) / 2;
        let Some(is_before) = is_element_before(middle) else { break };
        if is_before? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

pub(crate) fn too_deep(page_id: u64) -> Defect {
    let message = format!("page {page_id}: the tree has more than {MAX_DEPTH} levels");
    Defect::new("page-depth", message).on_page(page_id)
}

pub(crate) fn used_twice(page_id: u64) -> Defect {
    Defect::new("page-multiple-references", format!("page {page_id}: multiple references")).on_page(page_id)
}
