//! Reads bbolt pages with positioned reads. Several adjacent pages are read with one system call.

use std::io;
use std::ops::Range;

use crate::Defect;
use crate::ReadAt;
use crate::layout::MAX_SPAN;
use crate::page::{Page, PageHeader};

/// The maximum number of bytes that are read with one system call, unless a single page is larger. A larger buffer is
/// not faster, and this size fits into the L2 cache.
const READ_AHEAD: u64 = 256 << 10;
/// Two needed pages are read with one system call if at most this many unneeded pages are between them. Reading a few
/// unneeded pages costs less than a second system call.
const MAX_GAP: u64 = 4;

/// Reads database pages through a buffer. Page ids that are not below the high water mark are rejected.
pub(crate) struct PageReader<'d, R> {
    source: &'d R,
    page_size: u64,
    high_water_mark: u64,
    /// The buffer. Its first `filled` bytes are the bytes of the file from offset `start`.
    window: Vec<u8>,
    start: u64,
    filled: usize,
    /// The length of the last page with its overflow pages. Its neighbours in the tree are mostly as long.
    last_page_count: u64,
    /// The memory that copies of pages and inline buckets use now, in bytes.
    used_memory: u64,
}

/// The header of a page, and the number of readable pages that the page takes, including its overflow pages.
pub(crate) struct PageExtent {
    pub(crate) header: PageHeader,
    /// The number of readable pages. 0 if the page is too large.
    pub(crate) page_count: u64,
}

impl<'d, R: ReadAt> PageReader<'d, R> {
    /// Creates a page reader. [`Database::open`](super::Database::open) has checked that all pages below
    /// `high_water_mark` are inside `source`, so page offsets can't overflow.
    pub(crate) fn new(source: &'d R, page_size: u64, high_water_mark: u64) -> Self {
        Self {
            source,
            page_size,
            high_water_mark,
            window: Vec::new(),
            start: 0,
            filled: 0,
            last_page_count: 1,
            used_memory: 0,
        }
    }

    /// Returns the byte offset of page `page_id` in the database file.
    pub(crate) fn page_offset(&self, page_id: u64) -> u64 {
        page_id.saturating_mul(self.page_size)
    }

    /// Returns how many pages should be read together with child `child_index` of `branch`. They are counted only if
    /// the child is not in the buffer, because counting them for every child is slow.
    pub(crate) fn read_ahead(&self, branch: &Page<'_>, child_index: usize) -> u64 {
        let offset = branch.child_page_id(child_index).map(|page_id| self.page_offset(page_id));
        let is_in_buffer = offset.is_some_and(|offset| self.buffered(offset, self.page_size).is_some());
        if is_in_buffer || self.source.as_outline().is_some() {
            1
        } else {
            count_read_ahead(branch, child_index, self.page_size)
        }
    }

    /// Reads the header of page `page_id`. Returns an error if the page is not below the high water mark, but does not
    /// check the header. `read_ahead` is the number of pages that the caller will probably read next, including page
    /// `page_id`.
    pub(crate) fn raw_header(&mut self, page_id: u64, read_ahead: u64) -> io::Result<PageHeader> {
        if page_id >= self.high_water_mark {
            return Err(out_of_bounds(page_id, self.high_water_mark).into());
        }
        // Without the overflow pages, the last of these pages would have to be read a second time.
        let read_ahead = read_ahead.saturating_add(self.last_page_count.saturating_sub(1));
        let bytes = self.read_pages(page_id, 1, read_ahead.clamp(1, self.high_water_mark - page_id))?;
        PageHeader::decode(bytes).ok_or_else(eof_error)
    }

    /// Reads the header of a page like [`PageReader::raw_header`], and checks the page id and the number of overflow
    /// pages. Returns the header even if it has defects.
    pub(crate) fn read_header(&mut self, page_id: u64, read_ahead: u64) -> io::Result<(PageExtent, Vec<Defect>)> {
        let header = self.raw_header(page_id, read_ahead)?;
        let (page_count, defect) = self.readable_pages(page_id, header);
        let id_defect = header.id_defect(page_id).map(|defect| defect.at_offset(self.page_offset(page_id)));
        Ok((PageExtent { header, page_count }, id_defect.into_iter().chain(defect).collect()))
    }

    /// Counts page `page_id` and those of its overflow pages that are below the high water mark. The count is 0 if the
    /// page exceeds the memory limit. Also returns a defect if the count is lower than the page header claims.
    fn readable_pages(&self, page_id: u64, header: PageHeader) -> (u64, Option<Defect>) {
        let (page_count, room) = (header.page_count(), self.high_water_mark.saturating_sub(page_id));
        if page_count.saturating_mul(self.page_size) > MAX_SPAN {
            return (0, Some(too_much_memory(page_id, page_count.saturating_mul(self.page_size))));
        }
        if page_count > room {
            let message = format!(
                "page {}: out of bounds: {} (in the overflow of page {page_id})",
                page_id.saturating_add(header.overflow.into()),
                self.high_water_mark
            );
            return (
                room,
                Some(Defect::new("page-out-of-bounds", message).on_page(page_id).at_offset(self.page_offset(page_id))),
            );
        }
        (page_count, None)
    }

    /// Reads page `page_id` and its overflow pages, which are `page_count` pages in total.
    pub(crate) fn read_page(&mut self, page_id: u64, page_count: u64) -> io::Result<Page<'_>> {
        self.last_page_count = page_count;
        let offset = self.page_offset(page_id);
        let has_digests = self.source.as_outline().is_some_and(|outline| outline.has_digests(page_id));
        let mut page = Page::new(page_id, offset, self.read_pages(page_id, page_count, page_count)?)?;
        page.has_digests = has_digests;
        Ok(page)
    }

    /// Returns a copy of page `page_id` and its overflow pages, and adds its size to the used memory.
    /// [`PageReader::release`] subtracts this size again.
    pub(crate) fn copy_page(&mut self, page_id: u64, page_count: u64) -> io::Result<Vec<u8>> {
        let size = page_count.saturating_mul(self.page_size);
        self.reserve(page_id, size)?;
        let copied = self.read_page(page_id, page_count).map(|page| page.bytes().to_vec());
        // An outline returns a whole page, even if the caller has found that a part of it belongs to another page.
        self.used_memory += copied.as_ref().map_or(0, |bytes| bytes.len() as u64);
        self.release(size);
        copied
    }

    /// Adds `bytes` to the counter of the used memory. Does not allocate memory. If the sum would exceed the memory
    /// limit, adds nothing and returns a defect of page `page_id`.
    pub(crate) fn reserve(&mut self, page_id: u64, bytes: u64) -> Result<(), Defect> {
        let used_memory = self.used_memory.saturating_add(bytes);
        if used_memory > MAX_SPAN {
            return Err(too_much_memory(page_id, used_memory));
        }
        self.used_memory = used_memory;
        Ok(())
    }

    /// Subtracts `bytes` from the used memory, after the caller no longer needs the copy.
    pub(crate) fn release(&mut self, bytes: u64) {
        self.used_memory -= bytes;
    }

    /// Returns the bytes of `page_count` pages, beginning with page `page_id`. If the buffer does not contain all of
    /// them, they are read from the file together with the next pages, up to `read_ahead` pages in total.
    fn read_pages(&mut self, page_id: u64, page_count: u64, read_ahead: u64) -> io::Result<&[u8]> {
        let (offset, length) = (self.page_offset(page_id), page_count.saturating_mul(self.page_size));
        if let Some(outline) = self.source.as_outline() {
            if self.filled == 0 || self.start != offset {
                outline.read_page(page_id, &mut self.window)?;
                (self.start, self.filled) = (offset, self.window.len());
            }
            return Ok(&self.window);
        }
        if self.buffered(offset, length).is_none() {
            let wanted = read_ahead.saturating_mul(self.page_size).min(READ_AHEAD).max(length);
            self.fill_buffer(offset, wanted)?;
        }
        let range = self.buffered(offset, length).ok_or_else(eof_error)?;
        self.window.get(range).ok_or_else(eof_error)
    }

    fn buffered(&self, file_offset: u64, length: u64) -> Option<Range<usize>> {
        let from = usize::try_from(file_offset.checked_sub(self.start)?).ok()?;
        let to = from.checked_add(usize::try_from(length).ok()?)?;
        (to <= self.filled).then_some(from..to)
    }

    fn fill_buffer(&mut self, file_offset: u64, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).map_err(|_| eof_error())?;
        if self.window.len() < length {
            self.window.resize(length, 0);
        }
        self.filled = 0;
        let page_id = file_offset / self.page_size;
        let window = self.window.get_mut(..length).ok_or_else(eof_error)?;
        self.source
            .read_exact_at(window, file_offset)
            // A read error can contain a defect, for example if a block of an archive is damaged. The defect then gets
            // the page id.
            .map_err(|error| {
                error.downcast().map_or_else(|error| error, |defect: Defect| defect.on_page(page_id).into())
            })?;
        (self.start, self.filled) = (file_offset, length);
        Ok(())
    }
}

/// Returns how many pages should be read together, beginning with child `child_index` of `branch`. The next children
/// are included as long as their page ids ascend with small gaps and all pages fit into the buffer. The pages in the
/// gaps are also counted.
fn count_read_ahead(branch: &Page<'_>, child_index: usize, page_size: u64) -> u64 {
    let Some(first) = branch.child_page_id(child_index) else { return 1 };
    let most = (READ_AHEAD / page_size).max(1);
    let mut end = first.saturating_add(1);
    for next in (child_index + 1..branch.element_count()).map_while(|child_index| branch.child_page_id(child_index)) {
        if next < end || next - end > MAX_GAP || next - first >= most {
            break;
        }
        end = next.saturating_add(1);
    }
    end - first
}

/// Creates the defect for a reference to a page that is not below the high water mark.
pub(crate) fn out_of_bounds(page_id: u64, high_water_mark: u64) -> Defect {
    Defect::new("page-out-of-bounds", format!("page {page_id}: out of bounds: {high_water_mark}")).on_page(page_id)
}

/// Creates the defect for a page that would take too much memory, alone or together with the branch pages above it.
fn too_much_memory(page_id: u64, needed_bytes: u64) -> Defect {
    let message = format!("page {page_id}: needs {needed_bytes} bytes of memory, the limit is {MAX_SPAN}");
    Defect::new("page-span", message).on_page(page_id)
}

fn eof_error() -> io::Error {
    io::ErrorKind::UnexpectedEof.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::{NewLeafElement, encode_branch, encode_leaf, finish_page};
    use crate::tests::CountingSource;

    fn counting(pages: u64) -> CountingSource {
        let leaf = |id| finish_page(encode_leaf(&[NewLeafElement::from_entry(b"k", b"v")]).unwrap(), id, 4096).unwrap();
        CountingSource::new((0..pages).flat_map(leaf).collect())
    }

    #[test]
    fn reads_adjacent_pages_with_one_call() {
        let source = counting(40);
        let mut pages = PageReader::new(&source, 4096, 40);
        for number in 2..34 {
            assert_eq!(pages.raw_header(number, 32).unwrap().id, number);
            assert_eq!(pages.read_page(number, 1).unwrap().id, number);
        }
        assert_eq!(source.read_calls(), 1);
    }

    #[test]
    fn stops_reading_ahead_at_the_high_water_mark() {
        let source = counting(40);
        let mut pages = PageReader::new(&source, 4096, 39);
        assert_eq!(pages.raw_header(38, 1000).unwrap().id, 38);
        assert_eq!(crate::tests::error_codes(pages.raw_header(39, 1).unwrap_err().into()), ["page-out-of-bounds"]);
    }

    #[test]
    fn reads_ahead_over_small_gaps_between_children() {
        let ids = [10, 11, 14, 30, 31, 5, 6];
        let children: Vec<(&[u8], u64)> = ids.iter().map(|id| (b"k".as_slice(), *id)).collect();
        let image = encode_branch(&children).unwrap();
        let branch = Page::new(3, 0, &image).unwrap();
        let runs: Vec<_> = (0..ids.len()).map(|index| count_read_ahead(&branch, index, 4096)).collect();
        assert_eq!(runs, [5, 4, 1, 2, 1, 2, 1]);
        assert_eq!(count_read_ahead(&branch, 99, 4096), 1);
    }

    #[test]
    fn rejects_an_overflow_that_is_too_long() {
        let source = counting(4);
        let pages = PageReader::new(&source, 4096, 4);
        let header = |overflow| PageHeader { id: 2, flags: 2, count: 0, overflow };
        assert_eq!(pages.readable_pages(2, header(1)), (2, None));
        let (room, defect) = pages.readable_pages(2, header(2));
        assert_eq!((room, defect.unwrap().code), (2, "page-out-of-bounds"));
        let (room, defect) = pages.readable_pages(2, header(u32::MAX));
        assert_eq!((room, defect.unwrap().code), (0, "page-span"));
    }
}
