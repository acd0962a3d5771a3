//! Decodes bbolt pages and their elements. No read goes beyond the end of the page, even if the page is damaged.

use std::ops::Range;

use crate::Defect;
use crate::layout::{
    BRANCH_KSIZE, BRANCH_PAGE_FLAG, BRANCH_PGID, BRANCH_POS, BUCKET_HEADER_SIZE, BUCKET_LEAF_FLAG, BUCKET_ROOT,
    BUCKET_SEQUENCE, ELEMENT_SIZE, FREELIST_COUNT_OVERFLOW, FREELIST_PAGE_FLAG, LEAF_FLAGS, LEAF_KSIZE, LEAF_PAGE_FLAG,
    LEAF_POS, LEAF_VSIZE, MAX_ELEMENTS, MAX_KEY_SIZE, META_PAGE_FLAG, PAGE_COUNT, PAGE_FLAGS, PAGE_HEADER_SIZE,
    PAGE_ID, PAGE_OVERFLOW, PGID_SIZE, read_u16_at, read_u32_at, read_u64_at, write_field,
};

/// The type of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageKind {
    Branch,
    Leaf,
    Meta,
    Freelist,
    Unknown,
}

/// The header of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageHeader {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    pub(crate) count: u16,
    pub(crate) overflow: u32,
}

impl PageHeader {
    pub(crate) fn decode(page_bytes: &[u8]) -> Option<Self> {
        Some(Self {
            id: read_u64_at(page_bytes, PAGE_ID)?,
            flags: read_u16_at(page_bytes, PAGE_FLAGS)?,
            count: read_u16_at(page_bytes, PAGE_COUNT)?,
            overflow: read_u32_at(page_bytes, PAGE_OVERFLOW)?,
        })
    }

    pub(crate) fn write_to(self, page_bytes: &mut [u8]) {
        write_field(page_bytes, PAGE_ID, &self.id.to_le_bytes());
        write_field(page_bytes, PAGE_FLAGS, &self.flags.to_le_bytes());
        write_field(page_bytes, PAGE_COUNT, &self.count.to_le_bytes());
        write_field(page_bytes, PAGE_OVERFLOW, &self.overflow.to_le_bytes());
    }

    /// Returns the type of the page. Exactly one of the four page flags must be set, as in bbolt's `Page.FastCheck`
    /// since version 1.3.7.
    pub(crate) fn page_kind(self) -> PageKind {
        match self.flags {
            BRANCH_PAGE_FLAG => PageKind::Branch,
            LEAF_PAGE_FLAG => PageKind::Leaf,
            META_PAGE_FLAG => PageKind::Meta,
            FREELIST_PAGE_FLAG => PageKind::Freelist,
            _ => PageKind::Unknown,
        }
    }

    /// Returns the number of pages that the page takes: 1 plus the number of its overflow pages.
    pub(crate) fn page_count(self) -> u64 {
        u64::from(self.overflow) + 1
    }

    /// Returns a defect if the page header does not contain the id `expected_id`.
    pub(crate) fn id_defect(self, expected_id: u64) -> Option<Defect> {
        (self.id != expected_id).then(|| {
            let message =
                format!("page {expected_id}: page expected to be {expected_id}, but self identifies as {}", self.id);
            Defect::new("page-id", message).on_page(expected_id)
        })
    }

    /// Creates the defect `page-type` for a page of the wrong type, for example a meta page inside a tree. The message
    /// is bbolt's `invalid type`.
    pub(crate) fn type_defect(self, page_id: u64) -> Defect {
        let found = match self.page_kind() {
            PageKind::Branch => "branch".to_owned(),
            PageKind::Leaf => "leaf".to_owned(),
            PageKind::Meta => "meta".to_owned(),
            PageKind::Freelist => "freelist".to_owned(),
            PageKind::Unknown => format!("unknown<{:02x}>", self.flags),
        };
        Defect::new("page-type", format!("page {page_id}: invalid type: {found}")).on_page(page_id)
    }
}

/// A database page including its overflow pages, or the leaf page of an inline bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Page<'a> {
    /// The page id. For the page of an inline bucket, this is the id of the page that contains the bucket.
    pub(crate) id: u64,
    /// The byte offset of the page in the database file.
    pub(crate) offset: u64,
    /// True if the page is the leaf page of an inline bucket.
    pub(crate) inline: bool,
    /// See [`EntryRef::is_digest`](crate::EntryRef::is_digest).
    pub(crate) has_digests: bool,
    pub(crate) header: PageHeader,
    bytes: &'a [u8],
}

/// A key and its value on a leaf page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeafElement<'a> {
    pub(crate) flags: u32,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    start: usize,
}

/// An element of a branch page: a reference to a child page. The keys in the child page are equal to or greater than
/// `key`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BranchElement<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) pgid: u64,
    start: usize,
}

impl LeafElement<'_> {
    pub(crate) fn is_bucket(&self) -> bool {
        self.flags & BUCKET_LEAF_FLAG != 0
    }

    /// Returns the byte range of the element's key and value in the page. The value follows the key.
    pub(crate) fn data_range(&self) -> Range<usize> {
        self.start..self.start + self.key.len() + self.value.len()
    }
}

impl<'a> Page<'a> {
    /// Creates a page from its bytes. Returns a defect if the bytes are shorter than a page header.
    pub(crate) fn new(page_id: u64, offset: u64, bytes: &'a [u8]) -> Result<Self, Defect> {
        let header = PageHeader::decode(bytes)
            .ok_or_else(|| Defect::new("database-unreadable", "a page has no header").on_page(page_id))?;
        Ok(Self { id: page_id, offset, inline: false, has_digests: false, header, bytes })
    }

    /// Creates the leaf page of an inline bucket. The leaf page begins at byte `page_offset` of the database file.
    /// Returns a defect if the bytes are shorter than a page header. The content of the header is not checked.
    pub(crate) fn inline_unchecked(page_id: u64, page_offset: u64, page_bytes: &'a [u8]) -> Result<Self, Defect> {
        Ok(Self { inline: true, ..Self::new(page_id, page_offset, page_bytes)? })
    }

    /// Returns all bytes of the page, including its header and its overflow pages.
    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the number of elements that the page header claims.
    pub(crate) fn element_count(&self) -> usize {
        usize::from(self.header.count)
    }

    /// Creates a defect of the page. The defect is at byte `offset_in_page` of the page.
    pub(crate) fn new_defect(&self, code: &'static str, offset_in_page: usize, message: &str) -> Defect {
        let place = if self.inline { "inline bucket: " } else { "" };
        let offset = self.offset.saturating_add(offset_in_page as u64);
        Defect::new(code, format!("page {}: {place}{message}", self.id)).on_page(self.id).at_offset(offset)
    }

    /// Returns a defect if the page has too many elements, or if the element table is longer than the page.
    pub(crate) fn check_table(&self) -> Result<(), Defect> {
        let (count, end, page_size) = (self.header.count, self.table_end(), self.bytes.len());
        let message = if end > page_size {
            format!("{count} elements end at byte {end}, but the page has only {page_size} bytes")
        } else if count > MAX_ELEMENTS {
            format!("{count} elements are too many, the limit is {MAX_ELEMENTS}")
        } else {
            return Ok(());
        };
        Err(self.new_defect("page-element-table", PAGE_COUNT, &message))
    }

    /// Decodes element `element_index` of a leaf page. Returns `None` if the page has no such element, and a defect if
    /// the element is damaged.
    pub(crate) fn leaf_element(&self, element_index: usize) -> Option<Result<LeafElement<'a>, Defect>> {
        let (at, element) = self.element_header(element_index)?;
        let flags = read_u32_at(element, LEAF_FLAGS)?;
        let (pos, ksize) = (read_u32_at(element, LEAF_POS)?, read_u32_at(element, LEAF_KSIZE)?);
        let start = at.saturating_add(pos as usize);
        let key_and_value = self.element_data(element_index, start, ksize, read_u32_at(element, LEAF_VSIZE)?);
        Some(key_and_value.and_then(|(key, value)| {
            if flags & !BUCKET_LEAF_FLAG == 0 {
                return Ok(LeafElement { flags, key, value, start });
            }
            Err(self.new_defect("element-flags", at, &format!("element {element_index}: unknown flags {flags:x}")))
        }))
    }

    /// Decodes element `element_index` of a branch page. Returns `None` if the page has no such element, and a defect
    /// if the element is damaged.
    pub(crate) fn branch_element(&self, element_index: usize) -> Option<Result<BranchElement<'a>, Defect>> {
        let (at, element) = self.element_header(element_index)?;
        let (pos, ksize) = (read_u32_at(element, BRANCH_POS)?, read_u32_at(element, BRANCH_KSIZE)?);
        let (start, pgid) = (at.saturating_add(pos as usize), read_u64_at(element, BRANCH_PGID)?);
        let key_and_value = self.element_data(element_index, start, ksize, 0);
        Some(key_and_value.map(|(key, _)| BranchElement { key, pgid, start }))
    }

    /// Returns the page id of a child of a branch page, even if the key of the child is damaged.
    pub(crate) fn child_page_id(&self, child_index: usize) -> Option<u64> {
        read_u64_at(self.element_header(child_index)?.1, BRANCH_PGID)
    }

    /// Iterates over the elements of a leaf page. Returns a defect for an element that overlaps the previous element.
    pub(crate) fn leaf_elements(&self) -> impl Iterator<Item = Result<LeafElement<'a>, Defect>> + use<'a> {
        self.leaf_elements_from(0)
    }

    /// Iterates like [`Page::leaf_elements`], beginning with element `first_index`.
    pub(crate) fn leaf_elements_from(
        &self,
        first_index: usize,
    ) -> impl Iterator<Item = Result<LeafElement<'a>, Defect>> + use<'a> {
        let (page, mut floor) = (*self, self.table_end());
        (first_index..self.element_count()).map_while(move |index| {
            Some(page.leaf_element(index)?.and_then(|element| {
                page.check_overlap(index, element.start, floor)?;
                floor = element.start + element.key.len() + element.value.len();
                Ok(element)
            }))
        })
    }

    /// Iterates over the elements of a branch page. Returns a defect for an element that overlaps the previous element.
    pub(crate) fn branch_elements(&self) -> impl Iterator<Item = Result<BranchElement<'a>, Defect>> + use<'a> {
        let (page, mut floor) = (*self, self.table_end());
        (0..self.element_count()).map_while(move |index| {
            Some(page.branch_element(index)?.and_then(|element| {
                page.check_overlap(index, element.start, floor)?;
                floor = element.start + element.key.len();
                Ok(element)
            }))
        })
    }

    /// Returns the byte offset of the element's key in the database file.
    pub(crate) fn key_offset(&self, element: &LeafElement<'_>) -> u64 {
        self.offset.saturating_add(element.start as u64)
    }

    /// Returns the ids of the free pages in a freelist page. Also returns a defect if the page claims to contain more
    /// ids than it has room for.
    pub(crate) fn free_pages(&self) -> (impl Iterator<Item = u64> + use<'a>, Option<Defect>) {
        let entries = self.bytes.get(PAGE_HEADER_SIZE..).unwrap_or_default();
        let (claimed, entries) = if self.header.count == FREELIST_COUNT_OVERFLOW {
            (read_u64_at(entries, 0).unwrap_or_default(), entries.get(PGID_SIZE..).unwrap_or_default())
        } else {
            (u64::from(self.header.count), entries)
        };
        let room = (entries.len() / PGID_SIZE) as u64;
        let defect = (claimed > room).then(|| {
            let message = format!("the freelist should have {claimed} pages, but its page has only {room}");
            self.new_defect("freelist-count", PAGE_COUNT, &message)
        });
        let count = usize::try_from(claimed.min(room)).unwrap_or_default();
        (entries.as_chunks().0.iter().take(count).map(|id| u64::from_le_bytes(*id)), defect)
    }

    /// Returns the offset and the bytes of one entry of the element table. Returns `None` if the page has no such
    /// entry.
    fn element_header(&self, element_index: usize) -> Option<(usize, &'a [u8])> {
        if element_index >= self.element_count() {
            return None;
        }
        let at = PAGE_HEADER_SIZE + element_index * ELEMENT_SIZE;
        Some((at, self.bytes.get(at..at + ELEMENT_SIZE)?))
    }

    /// Returns the offset in the page of the first byte after the element table.
    fn table_end(&self) -> usize {
        PAGE_HEADER_SIZE + self.element_count() * ELEMENT_SIZE
    }

    /// Returns the key and the value of an element. The key begins at byte `key_offset` of the page, and the value
    /// follows the key.
    fn element_data(
        &self,
        element_index: usize,
        key_offset: usize,
        key_size: u32,
        value_size: u32,
    ) -> Result<(&'a [u8], &'a [u8]), Defect> {
        let (key_size, value_size) = (key_size as usize, value_size as usize);
        let new_defect = |code, message: &str| {
            let offset = PAGE_HEADER_SIZE + element_index * ELEMENT_SIZE;
            self.new_defect(code, offset, &format!("element {element_index}: {message}"))
        };
        if key_size == 0 || key_size > MAX_KEY_SIZE {
            let message = format!("the key has {key_size} bytes, but must have 1 to {MAX_KEY_SIZE}");
            return Err(new_defect("key-size", &message));
        }
        let key_and_value = self.bytes.get(key_offset..).and_then(|data| {
            let (key, rest) = data.split_at_checked(key_size)?;
            Some((key, rest.get(..value_size)?))
        });
        key_and_value.ok_or_else(|| {
            let (end, page_size) = (key_offset.saturating_add(key_size).saturating_add(value_size), self.bytes.len());
            let message =
                format!("the data is at bytes {key_offset} to {end}, but the page has only {page_size} bytes");
            new_defect("element-out-of-bounds", &message)
        })
    }

    /// Checks that the key of an element begins after the data of the previous element. bbolt stores keys and values in
    /// element order. If they could overlap, a small damaged file could produce an unlimited amount of output.
    fn check_overlap(&self, element_index: usize, data_start: usize, previous_end: usize) -> Result<(), Defect> {
        if data_start >= previous_end {
            return Ok(());
        }
        let message = format!(
            "element {element_index}: the data begins at byte {data_start}, but the data before ends at byte \
             {previous_end}"
        );
        Err(self.new_defect("element-overlap", PAGE_HEADER_SIZE + element_index * ELEMENT_SIZE, &message))
    }
}

/// Parses a bucket header and returns two numbers: the id of the root page and the sequence number of the bucket.
pub(crate) fn parse_bucket_header(bucket_value: &[u8]) -> Option<(u64, u64)> {
    Some((read_u64_at(bucket_value, BUCKET_ROOT)?, read_u64_at(bucket_value, BUCKET_SEQUENCE)?))
}

/// Returns the leaf page of an inline bucket. The leaf page follows the bucket header in the bucket's value.
pub(crate) fn inline_page_bytes(bucket_value: &[u8]) -> &[u8] {
    bucket_value.get(BUCKET_HEADER_SIZE..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::{NewLeafElement, encode_leaf};

    fn image(items: &[NewLeafElement<'_>]) -> Vec<u8> {
        encode_leaf(items).unwrap()
    }

    fn first_code(bytes: &[u8]) -> &'static str {
        Page::new(5, 0, bytes).unwrap().leaf_elements().find_map(Result::err).unwrap().code
    }

    #[test]
    fn reads_the_elements_of_an_encoded_leaf() {
        let items = [
            NewLeafElement::from_entry(b"a", b"1"),
            NewLeafElement::from_entry(b"bb", b""),
            NewLeafElement::from_entry(b"c", b"333"),
        ];
        let bytes = image(&items);
        let page = Page::new(5, 100, &bytes).unwrap();
        assert_eq!(page.check_table(), Ok(()));
        let read: Vec<_> = page.leaf_elements().map(Result::unwrap).collect();
        assert_eq!(read.len(), 3);
        for (read, item) in read.iter().zip(&items) {
            assert_eq!((read.key, read.value, read.is_bucket()), (item.key, item.value, false));
        }
        assert_eq!(page.key_offset(&read[1]), 100 + 16 + 3 * 16 + 2);
    }

    #[test]
    fn rejects_pages_with_zero_or_several_type_flags() {
        for flags in [0, 3, 6, 0x12, 0x8002, 0x08] {
            let header = PageHeader { id: 5, flags, count: 0, overflow: 0 };
            assert_eq!(header.page_kind(), PageKind::Unknown);
            assert!(header.type_defect(5).message.starts_with("page 5: invalid type: unknown<"));
        }
    }

    #[test]
    fn rejects_elements_outside_the_page() {
        for (field, value, code) in [
            (LEAF_POS, u32::MAX, "element-out-of-bounds"),
            (LEAF_VSIZE, 2, "element-out-of-bounds"),
            (LEAF_VSIZE, u32::MAX, "element-out-of-bounds"),
            (LEAF_KSIZE, 0, "key-size"),
            (LEAF_KSIZE, 32_769, "key-size"),
            (LEAF_FLAGS, 2, "element-flags"),
            (LEAF_POS, 0, "element-overlap"),
        ] {
            let mut bytes = image(&[NewLeafElement::from_entry(b"a", b"1")]);
            write_field(&mut bytes, PAGE_HEADER_SIZE + field, &value.to_le_bytes());
            assert_eq!(first_code(&bytes), code, "{field} {value}");
        }
    }

    #[test]
    fn rejects_overlapping_elements() {
        let mut bytes = image(&[NewLeafElement::from_entry(b"a", b"1"), NewLeafElement::from_entry(b"b", b"2")]);
        let pos = read_u32_at(&bytes, PAGE_HEADER_SIZE + LEAF_POS).unwrap();
        write_field(&mut bytes, PAGE_HEADER_SIZE + ELEMENT_SIZE + LEAF_POS, &(pos - 16).to_le_bytes());
        assert_eq!(first_code(&bytes), "element-overlap");
    }

    #[test]
    fn reads_the_elements_of_a_truncated_element_table() {
        let mut bytes = image(&[NewLeafElement::from_entry(b"a", b"1")]);
        write_field(&mut bytes, PAGE_COUNT, &u16::MAX.to_le_bytes());
        let page = Page::new(5, 0, &bytes).unwrap();
        assert_eq!(page.check_table().unwrap_err().code, "page-element-table");
        assert!(page.leaf_elements().count() <= 2);
    }

    #[test]
    fn reads_the_count_of_a_long_freelist_from_its_first_entry() {
        let mut bytes = vec![0; 16 + 8 * 4];
        for (index, id) in [3_u64, 10, 11, 12].iter().enumerate() {
            write_field(&mut bytes, 16 + 8 * index, &id.to_le_bytes());
        }
        PageHeader { id: 2, flags: FREELIST_PAGE_FLAG, count: 4, overflow: 0 }.write_to(&mut bytes);
        let (ids, defect) = Page::new(2, 0, &bytes).unwrap().free_pages();
        assert_eq!((ids.collect::<Vec<_>>(), defect), (vec![3, 10, 11, 12], None));
        write_field(&mut bytes, PAGE_COUNT, &FREELIST_COUNT_OVERFLOW.to_le_bytes());
        let (ids, defect) = Page::new(2, 0, &bytes).unwrap().free_pages();
        assert_eq!((ids.collect::<Vec<_>>(), defect), (vec![10, 11, 12], None));
        write_field(&mut bytes, 16, &4_u64.to_le_bytes());
        let (ids, defect) = Page::new(2, 0, &bytes).unwrap().free_pages();
        assert_eq!((ids.count(), defect.unwrap().code), (3, "freelist-count"));
    }
}
