//! Encodes pages and buckets in bbolt's format. A page consists of a page header, a table of elements, and the keys and
//! values of the elements (see bbolt's `WriteInodeToPage`).

use crate::Defect;
use crate::layout::{
    BRANCH_KSIZE, BRANCH_PAGE_FLAG, BRANCH_PGID, BRANCH_POS, BUCKET_HEADER_SIZE, BUCKET_LEAF_FLAG, ELEMENT_SIZE,
    LEAF_FLAGS, LEAF_KSIZE, LEAF_PAGE_FLAG, LEAF_POS, LEAF_VSIZE, MAX_ELEMENTS, MAX_KEY_SIZE, MAX_SPAN,
    PAGE_HEADER_SIZE, write_field,
};
use crate::page::PageHeader;

/// A leaf element that is not yet written: flags, key and value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewLeafElement<'a> {
    pub(crate) flags: u32,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> NewLeafElement<'a> {
    pub(crate) fn from_entry(key: &'a [u8], value: &'a [u8]) -> Self {
        Self { flags: 0, key, value }
    }

    pub(crate) fn from_bucket(bucket_name: &'a [u8], bucket_value: &'a [u8]) -> Self {
        Self { flags: BUCKET_LEAF_FLAG, key: bucket_name, value: bucket_value }
    }
}

/// Encodes a leaf page. The page id and the overflow count are 0, and the page is not padded to the page size.
///
/// # Errors
/// `too-large` if the elements do not fit into a page, or a key has no bytes or too many.
pub(crate) fn encode_leaf(elements: &[NewLeafElement<'_>]) -> Result<Vec<u8>, Defect> {
    let element = |item: &NewLeafElement<'_>, pos: u32| {
        let mut element = [0; ELEMENT_SIZE];
        write_field(&mut element, LEAF_FLAGS, &item.flags.to_le_bytes());
        write_field(&mut element, LEAF_POS, &pos.to_le_bytes());
        write_field(&mut element, LEAF_KSIZE, &len_u32(item.key).to_le_bytes());
        write_field(&mut element, LEAF_VSIZE, &len_u32(item.value).to_le_bytes());
        element
    };
    encode_page(LEAF_PAGE_FLAG, elements, |item| (item.key, item.value), element)
}

/// Encodes a branch page. The page id and the overflow count are 0, and the page is not padded to the page size.
///
/// # Errors
/// The errors of [`encode_leaf`].
pub(crate) fn encode_branch(keys_and_page_ids: &[(&[u8], u64)]) -> Result<Vec<u8>, Defect> {
    let element = |(key, pgid): &(&[u8], u64), pos: u32| {
        let mut element = [0; ELEMENT_SIZE];
        write_field(&mut element, BRANCH_POS, &pos.to_le_bytes());
        write_field(&mut element, BRANCH_KSIZE, &len_u32(key).to_le_bytes());
        write_field(&mut element, BRANCH_PGID, &pgid.to_le_bytes());
        element
    };
    encode_page(BRANCH_PAGE_FLAG, keys_and_page_ids, |(key, _)| (key, &[]), element)
}

/// Encodes the header of a bucket whose tree has the root page `root_page`.
pub(crate) fn encode_bucket_header(root_page: u64, sequence: u64) -> Vec<u8> {
    let mut value = Vec::with_capacity(BUCKET_HEADER_SIZE);
    value.extend_from_slice(&root_page.to_le_bytes());
    value.extend_from_slice(&sequence.to_le_bytes());
    value
}

/// Sets the page id and the overflow count of an encoded page, and fills the page with zeros up to a multiple of
/// `page_size`.
pub(crate) fn finish_page(mut page: Vec<u8>, page_id: u64, page_size: usize) -> Result<Vec<u8>, Defect> {
    let pages = page.len().div_ceil(page_size.max(1)).max(1);
    page.resize(pages * page_size, 0);
    if let Some(header) = PageHeader::decode(&page) {
        let overflow = u32::try_from(pages - 1).map_err(|_| too_large("a page has more than 2^32 overflow pages"))?;
        PageHeader { id: page_id, overflow, ..header }.write_to(&mut page);
    }
    Ok(page)
}

pub(crate) fn too_large(message: &str) -> Defect {
    Defect::new("too-large", message)
}

fn encode_page<T>(
    page_flags: u16,
    elements: &[T],
    key_and_value: impl Fn(&T) -> (&[u8], &[u8]),
    encode_element_with_position: impl Fn(&T, u32) -> [u8; ELEMENT_SIZE],
) -> Result<Vec<u8>, Defect> {
    let count = u16::try_from(elements.len()).ok().filter(|count| *count <= MAX_ELEMENTS).ok_or_else(|| {
        too_large(&format!("a page can't have {} elements, the limit is {MAX_ELEMENTS}", elements.len()))
    })?;
    let table = PAGE_HEADER_SIZE + elements.len() * ELEMENT_SIZE;
    let mut bytes = vec![0; table];
    bytes.reserve(elements.iter().map(&key_and_value).map(|(key, value)| key.len() + value.len()).sum());
    PageHeader { id: 0, flags: page_flags, count, overflow: 0 }.write_to(&mut bytes);
    for (index, element) in elements.iter().enumerate() {
        let (key, value) = key_and_value(element);
        if key.is_empty() || key.len() > MAX_KEY_SIZE {
            return Err(too_large(&format!("a key has {} bytes, but must have 1 to {MAX_KEY_SIZE}", key.len())));
        }
        let end = bytes.len().saturating_add(key.len()).saturating_add(value.len());
        if end as u64 > MAX_SPAN {
            return Err(too_large(&format!("a page can't have {end} bytes, the limit is {MAX_SPAN}")));
        }
        let at = PAGE_HEADER_SIZE + index * ELEMENT_SIZE;
        let pos = u32::try_from(bytes.len() - at)
            .map_err(|_| too_large("the position of an element is greater than 2^32"))?;
        write_field(&mut bytes, at, &encode_element_with_position(element, pos));
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
    }
    Ok(bytes)
}

/// Returns the length of a key or value. Keys and values are shorter than [`MAX_SPAN`], so the length fits into `u32`.
fn len_u32(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_an_empty_inline_bucket_in_32_bytes() {
        let value = [encode_bucket_header(0, 0), encode_leaf(&[]).unwrap()].concat();
        let mut expected = vec![0; 32];
        expected[24] = 2;
        assert_eq!(value, expected);
    }

    #[test]
    fn encodes_positions_relative_to_the_element() {
        let image =
            encode_leaf(&[NewLeafElement::from_entry(b"k", b"vv"), NewLeafElement::from_bucket(b"b", b"x")]).unwrap();
        let expected: [&[u8]; 4] = [
            &[0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 2, 0, 0, 0, 0, 0],
            &[0, 0, 0, 0, 32, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0],
            &[1, 0, 0, 0, 19, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0],
            b"kvvbx",
        ];
        assert_eq!(image, expected.concat());
    }

    #[test]
    fn rejects_entries_that_do_not_fit_into_a_page() {
        assert_eq!(encode_leaf(&[NewLeafElement::from_entry(b"", b"")]).unwrap_err().code, "too-large");
        assert_eq!(encode_leaf(&[NewLeafElement::from_entry(&vec![1; 32_769], b"")]).unwrap_err().code, "too-large");
        assert_eq!(encode_leaf(&vec![NewLeafElement::from_entry(b"k", b""); 65_535]).unwrap_err().code, "too-large");
        assert!(encode_leaf(&vec![NewLeafElement::from_entry(b"k", b""); 65_534]).is_ok());
    }

    #[test]
    fn pads_a_page_and_sets_its_overflow() {
        let page = finish_page(encode_leaf(&[NewLeafElement::from_entry(b"k", &[7; 5000])]).unwrap(), 9, 4096).unwrap();
        assert_eq!(page.len(), 8192);
        let header = PageHeader::decode(&page).unwrap();
        assert_eq!((header.id, header.overflow, header.count), (9, 1, 1));
    }
}
