//! Checks the shape of a B+tree: the number of children, the depth of the leaf pages, and that no leaf page below a
//! branch page is empty. bbolt's own check (`Tx.Check`) does not check the shape.
//!
//! bbolt can read a tree with a wrong shape, but it panics when it writes to the tree. `node.rebalance` requires that a
//! branch page has at least two children and that all children are of the same type, and it removes empty leaf pages.
//! `node.split` never creates a branch page with a single child.

use crate::Defect;
use crate::page::Page;

/// Checks that all leaf pages of one tree have the same depth, and that no leaf page below a branch page is empty.
#[derive(Debug, Default)]
pub(crate) struct LeafShapeChecker {
    /// The depth of the root page.
    root: u32,
    /// The depth of the first leaf page, or `None` before the first leaf page.
    leaves: Option<u32>,
}

impl LeafShapeChecker {
    /// Creates a checker for a tree whose root page is at depth `root_depth`.
    pub(crate) fn new(root_depth: u32) -> Self {
        Self { root: root_depth, leaves: None }
    }

    /// Stores the depth of the first leaf page, and returns true. For all other leaf pages, returns whether
    /// `leaf_depth` is equal to the stored depth.
    pub(crate) fn accept_depth(&mut self, leaf_depth: u32) -> bool {
        *self.leaves.get_or_insert(leaf_depth) == leaf_depth
    }

    /// Reports a defect if a leaf page below a branch page is empty, and a defect if a leaf page is not at the same
    /// depth as the first leaf page.
    pub(crate) fn check(&mut self, leaf: &Page<'_>, leaf_depth: u32, report_defect: &mut dyn FnMut(Defect)) {
        if leaf_depth > self.root && leaf.element_count() == 0 {
            report_defect(leaf.new_defect("page-empty-leaf", 0, "a leaf below a branch has no elements"));
        }
        let expected = *self.leaves.get_or_insert(leaf_depth);
        if leaf_depth != expected {
            let (depth, others) = (leaf_depth.saturating_sub(self.root), expected.saturating_sub(self.root));
            let message =
                format!("the leaf is {depth} levels below the root, but the first leaf is {others} levels below it");
            report_defect(leaf.new_defect("page-leaf-depth", 0, &message));
        }
    }
}

/// Returns a defect if the element table of a branch page is damaged, and a defect if the branch page has fewer than
/// two children.
pub(crate) fn branch_defects(branch: &Page<'_>) -> impl Iterator<Item = Defect> {
    let child_count_defect = match branch.element_count() {
        0 => Some(empty_branch(branch)),
        1 => Some(branch.new_defect("page-single-child", 0, "the branch has one child, but must have at least 2")),
        _ => None,
    };
    branch.check_table().err().into_iter().chain(child_count_defect)
}

pub(crate) fn empty_branch(page: &Page<'_>) -> Defect {
    page.new_defect("page-empty-branch", 0, "the branch has no elements")
}
