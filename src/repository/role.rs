//! Stores whether a repository is a copy. `copy` prunes only a copy, so that swapped paths can't prune the original.
//!
//! | mark | written by |
//! |---|---|
//! | `NAME.role.copy` | `copy`, into an empty target unless its source is a copy; or an operator |
//! | `NAME.role.original` | the backup `NAME`, if it finds a copy here or may not look |
//! | `NAME.ended` | whoever ends the mark of a role or of a [policy](super::policy) with this `NAME` |
//!
//! The names hold all facts, and no file is replaced. So this needs no clock, and works with Object Lock and with keys
//! that may only write.

use super::Repository;
use super::catalog::new_backup_name;
use super::continuity::Past;
use super::marks::{Mark, MarkKind};
use crate::base::error::Result;

/// The name that `check --accept` takes to mark a repository as a copy.
pub const IS_COPY: &str = "is-copy";

const COPY: &str = "copy";
const ORIGINAL: &str = "original";

/// Returns the marks of a kind that have not ended.
pub(super) fn open_marks(marks: &[Mark], kind: MarkKind) -> impl Iterator<Item = &Mark> {
    marks.iter().filter(move |mark| mark.kind == kind && !has_ended(marks, mark.backup_name()))
}

pub(super) fn has_ended(marks: &[Mark], name: &str) -> bool {
    marks.iter().any(|mark| mark.kind == MarkKind::Ended && mark.backup_name() == name)
}

fn marks_of_role<'a>(marks: &'a [Mark], role: &'a str) -> impl Iterator<Item = &'a Mark> {
    open_marks(marks, MarkKind::Role).filter(move |mark| mark.linked() == Some(role))
}

/// Returns whether the repository with these marks is a copy, into which no backup was written since.
pub(super) fn is_copy(marks: &[Mark]) -> bool {
    marks_of_role(marks, COPY).next().is_some() && marks_of_role(marks, ORIGINAL).next().is_none()
}

/// Returns whether a mark only repeats a later one. A key that may only write leaves one with each backup.
pub(super) fn is_repeated(mark: &Mark, marks: &[Mark]) -> bool {
    mark.linked() == Some(ORIGINAL) && marks_of_role(marks, ORIGINAL).any(|later| later.file_name > mark.file_name)
}

impl Repository {
    /// Marks this repository as a copy. Returns false if it is one. `now` is a Unix time in seconds.
    pub fn mark_as_copy(&self, now: u64) -> Result<bool> {
        let marks = if self.is_missing() { Vec::new() } else { self.catalog()?.marks };
        if is_copy(&marks) {
            return Ok(false);
        }
        marks_of_role(&marks, ORIGINAL).try_for_each(|mark| self.add_mark(mark.backup_name(), MarkKind::Ended))?;
        self.link_mark(&new_backup_name(now, 1), MarkKind::Role, COPY).map(|()| true)
    }

    /// Stores that a job writes here, if this may have been a copy. `past` is `None` if the backup `name` could not list it.
    pub fn mark_as_original(&self, name: &str, past: Option<&Past>) -> Result<()> {
        if past.is_some_and(|past| !past.is_copy) {
            return Ok(());
        }
        self.link_mark(name, MarkKind::Role, ORIGINAL)
    }
}
