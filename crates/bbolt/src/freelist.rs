//! Helps to save a database whose stored freelist is damaged. The freelist has no data: bbolt can find the free pages by
//! reading all trees.

use std::io;
use std::ops::Range;

use crate::check::{CheckAbortedError, CheckProgress, check_file};
use crate::database::{Database, EntryRef};
use crate::meta::{Meta, PGID_NO_FREELIST};
use crate::page::PageKind;
use crate::page_reader::PageReader;
use crate::visitor::DatabaseVisitor;
use crate::{Defect, ReadAt, ReadError};

/// Removes the pointer to the freelist from both meta pages in `database_start`.
pub fn drop_freelist(database_start: &mut [u8], page_size: usize) {
    for (page_id, page) in (0..2).zip(database_start.chunks_exact_mut(page_size.max(1))) {
        let Ok(meta) = Meta::decode(page, page_id) else { continue };
        if meta.freelist != PGID_NO_FREELIST {
            let encoded = Meta { freelist: PGID_NO_FREELIST, ..meta }.encode(page_id);
            page.iter_mut().zip(encoded).for_each(|(byte, new)| *byte = new);
        }
    }
}

/// Calls `visit` with the keys of the leaf pages that are neither in a tree nor in the stored freelist. Either the
/// freelist has lost such a page, or a tree has. Without a stored freelist, all unused pages are read.
///
/// # Errors
/// The errors of [`check_file`].
pub fn for_each_leaked_key<R: ReadAt>(
    db: &Database<R>,
    progress: &CheckProgress<'_>,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<(), CheckAbortedError> {
    let pages = PageReader::new(db.source(), db.page_size(), db.meta().high_water_mark);
    let mut visitor = LeakVisitor { pages, visit, failure: None };
    check_file(db, &mut visitor, progress)?;
    visitor.failure.map_or(Ok(()), |error| Err(CheckAbortedError::Read(error)))
}

struct LeakVisitor<'a, R> {
    pages: PageReader<'a, R>,
    visit: &'a mut dyn FnMut(&[u8]),
    failure: Option<io::Error>,
}

impl<R: ReadAt> LeakVisitor<'_, R> {
    /// Visits the keys of a page if it is a valid leaf. Returns the number of pages that were read.
    fn visit_page(&mut self, page_id: u64) -> io::Result<u64> {
        let (extent, defects) = self.pages.read_header(page_id, 1)?;
        if !defects.is_empty() || extent.header.page_kind() != PageKind::Leaf {
            return Ok(1);
        }
        for element in self.pages.read_page(page_id, extent.page_count)?.leaf_elements().flatten() {
            (self.visit)(element.key);
        }
        Ok(extent.page_count.max(1))
    }
}

impl<R: ReadAt> DatabaseVisitor for LeakVisitor<'_, R> {
    type Accumulator = ();

    fn enter_bucket(&mut self, _: &[u8]) {}

    fn visit_entry(&mut self, _: EntryRef<'_>) {}

    fn visit_defect(&mut self, _: Defect) {}

    fn visit_leaked(&mut self, mut page_ids: Range<u64>) {
        while !page_ids.is_empty() && self.failure.is_none() {
            match self.visit_page(page_ids.start).map_err(ReadError::from) {
                Ok(count) => page_ids.start = page_ids.start.saturating_add(count),
                Err(ReadError::Damaged(_)) => page_ids.start += 1,
                Err(ReadError::Io(error)) => self.failure = Some(error),
            }
        }
    }
}
