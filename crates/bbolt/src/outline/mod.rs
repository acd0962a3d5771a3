//! Checks a database that passes only once, in file order, such as a download.
//!
//! An [`Outline`] is a small copy of the database in memory. It has the same pages and keys, but the caller replaces the
//! bulk of the values by short digests. [`Database`](crate::Database) opens an outline like a file, so
//! [`check_file`](crate::check_file) applies the same rules to both.
//!
//! While a page passes, nothing shows whether it is in use. So an invalid page is only left out, and becomes a defect if
//! a tree reaches it. That defect is less precise than those which the check of the file lists.
//!
//! # Limits
//!
//! An outline takes at most 512 MiB, and a page that is still arriving at most 64 MiB. What exceeds a limit gets the
//! defect [`OVER_LIMIT`], which says nothing about the database.

mod builder;
mod packing;

use std::io;

pub use self::builder::{Digester, OutlineBuilder};
use crate::page_set::PageSet;
use crate::{Defect, ReadAt};

/// The code of the defect for data that may be intact, but needs more memory or work than a reader may use.
pub const OVER_LIMIT: &str = "over-limit";

/// The pages of a database, with digests in place of most values. An [`OutlineBuilder`] creates it.
#[derive(Debug, Default)]
pub struct Outline {
    database_len: u64,
    page_size: usize,
    /// The packed pages, without gaps.
    packed: Vec<u8>,
    /// The end of each page in `packed`. A page that was left out is empty.
    ends: Vec<u32>,
    with_digests: PageSet,
    too_large: PageSet,
}

impl Outline {
    /// Replaces `buffer` by a page, including its overflow pages. The page ends soon after its last element.
    pub(crate) fn read_page(&self, page_id: u64, buffer: &mut Vec<u8>) -> Result<(), Defect> {
        if let Some(packed) = self.packed_page(page_id) {
            packing::unpack(packed, buffer);
            return Ok(());
        }
        let (code, problem) = if self.too_large.contains(page_id) {
            (OVER_LIMIT, "too large to be checked in memory")
        } else {
            ("page-invalid", "in use, but its header or its elements are invalid")
        };
        Err(Defect::new(code, format!("page {page_id}: {problem}")).on_page(page_id))
    }

    /// Returns whether the values on a page are digests.
    pub(crate) fn has_digests(&self, page_id: u64) -> bool {
        self.with_digests.contains(page_id)
    }

    fn packed_page(&self, page_id: u64) -> Option<&[u8]> {
        let (end, earlier) = self.ends.get(..=usize::try_from(page_id).ok()?)?.split_last()?;
        let start = earlier.last().copied().unwrap_or_default();
        self.packed.get(start as usize..*end as usize).filter(|packed| !packed.is_empty())
    }
}

impl ReadAt for Outline {
    fn len(&self) -> u64 {
        self.database_len
    }

    fn as_outline(&self) -> Option<&Outline> {
        Some(self)
    }

    /// Reads the start of a meta page. An outline has no other bytes at their offsets.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let page_id = (0..2).find(|id| id * self.page_size as u64 == offset).ok_or(io::ErrorKind::Unsupported)?;
        let mut page = Vec::new();
        self.read_page(page_id, &mut page)?;
        buf.copy_from_slice(page.get(..buf.len()).ok_or(io::ErrorKind::Unsupported)?);
        Ok(())
    }
}
