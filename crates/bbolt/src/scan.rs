//! Finds the pages of a damaged database without its trees.
//!
//! A page is recognized by a header with its own position. Free pages are found too, so an entry can be found several
//! times, and after its deletion. Each byte is read once, and the memory holds one page with its overflow pages.

use std::ops::ControlFlow;

use crate::page::{Page, PageHeader, PageKind};
use crate::{EntryRef, ReadAt};

/// Number of bytes that are read at once.
const CHUNK_LEN: usize = 1 << 20;

/// Bytes of one page with its overflow pages that are kept. Later elements count as damaged.
const MAX_PAGE_LEN: usize = 64 << 20;

/// An element of a page that [`scan_pages`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scanned<'a> {
    /// A key and its value.
    Entry(EntryRef<'a>),
    /// The name of a bucket.
    Bucket(&'a [u8]),
    /// The first key of a child of a branch page, and the id of the child.
    Child(&'a [u8], u64),
    /// The element can't be read, or a later page has overwritten its data.
    Damaged,
}

/// Calls `visit` with the id and the elements of each leaf and branch page. A page that can't be read is skipped.
/// `report` gets the number of bytes that were read. Both can end the scan.
pub fn scan_pages<B>(
    source: &dyn ReadAt,
    page_size: u32,
    report: &dyn Fn(u64) -> ControlFlow<B>,
    visit: &mut dyn FnMut(u64, &[Scanned<'_>]) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let size = page_size.max(1) as usize;
    let mut open = OpenPage { page_size: size as u64, id: 0, len: 0, bytes: Vec::new() };
    let mut chunk = vec![0; CHUNK_LEN.next_multiple_of(size)];
    for start in (0..source.len()).step_by(chunk.len()) {
        report(start)?;
        chunk.truncate(usize::try_from(source.len() - start).unwrap_or(usize::MAX));
        let is_read = source.read_exact_at(&mut chunk, start).is_ok();
        for (id, bytes) in (start / open.page_size..).zip(chunk.chunks_mut(size)) {
            if !is_read && source.read_exact_at(bytes, id * open.page_size).is_err() {
                open.close(visit)?;
                continue;
            }
            // The overflow pages of a free page may have been used again.
            let is_page = |header: &PageHeader| header.id == id && header.page_kind() != PageKind::Unknown;
            if let Some(header) = PageHeader::decode(bytes).filter(is_page) {
                open.close(visit)?;
                let len = usize::try_from(header.page_count() * open.page_size).unwrap_or(usize::MAX);
                (open.id, open.len) = (id, len.min(MAX_PAGE_LEN.max(size)));
            }
            if open.bytes.len() < open.len {
                open.bytes.extend_from_slice(bytes);
            }
        }
    }
    open.close(visit)
}

/// The page whose overflow pages are being read.
struct OpenPage {
    page_size: u64,
    id: u64,
    /// The length that its header claims.
    len: usize,
    bytes: Vec<u8>,
}

impl OpenPage {
    fn close<B>(&mut self, visit: &mut dyn FnMut(u64, &[Scanned<'_>]) -> ControlFlow<B>) -> ControlFlow<B> {
        if let Ok(page) = Page::new(self.id, self.id * self.page_size, &self.bytes)
            && let Some(elements) = read_elements(&page)
        {
            visit(self.id, &elements)?;
        }
        self.len = 0;
        self.bytes.clear();
        ControlFlow::Continue(())
    }
}

fn read_elements<'a>(page: &Page<'a>) -> Option<Vec<Scanned<'a>>> {
    page.check_table().ok()?;
    let elements: Vec<_> = match page.header.page_kind() {
        PageKind::Leaf => page
            .leaf_elements()
            .map(|element| match element {
                Ok(element) if element.is_bucket() => Scanned::Bucket(element.key),
                Ok(element) => Scanned::Entry(EntryRef::new(page, &element)),
                Err(_) => Scanned::Damaged,
            })
            .collect(),
        PageKind::Branch => page
            .branch_elements()
            .map(|element| element.map_or(Scanned::Damaged, |child| Scanned::Child(child.key, child.pgid)))
            .collect(),
        _ => return None,
    };
    Some(elements)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{EntryMap, build_database};

    fn scan_keys(file: &Vec<u8>) -> Vec<Option<Vec<u8>>> {
        let mut keys = Vec::new();
        let _ = scan_pages::<()>(file, 512, &|_| ControlFlow::Continue(()), &mut |_, elements| {
            keys.extend(elements.iter().filter_map(|element| match element {
                Scanned::Entry(entry) => Some(Some(entry.key.to_vec())),
                Scanned::Damaged => Some(None),
                _ => None,
            }));
            ControlFlow::Continue(())
        });
        keys
    }

    fn build(entries: EntryMap) -> Vec<u8> {
        build_database(512, &BTreeMap::from([(b"bucket".to_vec(), entries)])).unwrap()
    }

    #[test]
    fn finds_all_entries_without_the_meta_pages() {
        let entries: EntryMap = (1..=200).map(|number| (vec![number], vec![7; usize::from(number) * 5])).collect();
        let mut file = build(entries.clone());
        file[..1024].fill(0);

        assert_eq!(scan_keys(&file), entries.into_keys().map(Some).collect::<Vec<_>>());
    }

    #[test]
    fn a_value_whose_overflow_page_was_used_again_is_damaged() {
        let mut file = build(EntryMap::from([(b"large".to_vec(), vec![7; 2000])]));
        PageHeader { id: 4, flags: crate::layout::LEAF_PAGE_FLAG, count: 0, overflow: 0 }.write_to(&mut file[2048..]);

        assert_eq!(scan_keys(&file), [None]);
    }
}
