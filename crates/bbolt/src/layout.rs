//! Offsets and limits of bbolt's file format. All integers are little-endian.
//!
//! bbolt uses the byte order of the machine. Files from big-endian machines (s390x) are not supported.

/// Size of the header of every page, in bytes.
pub const PAGE_HEADER_SIZE: usize = 16;
/// Offset of the page id in the page header, `u64`.
pub const PAGE_ID: usize = 0;
/// Offset of the page flags in the page header, `u16`. Exactly one flag is set.
pub const PAGE_FLAGS: usize = 8;
/// Offset of the number of elements in the page header, `u16`.
pub const PAGE_COUNT: usize = 10;
/// Offset of the number of overflow pages in the page header, `u32`. The overflow pages follow the page.
pub const PAGE_OVERFLOW: usize = 12;

/// The page flag of a branch page, whose elements refer to child pages.
pub const BRANCH_PAGE_FLAG: u16 = 0x01;
/// The page flag of a leaf page, whose elements are keys with values.
pub const LEAF_PAGE_FLAG: u16 = 0x02;
/// Page flag of a meta page.
pub const META_PAGE_FLAG: u16 = 0x04;
/// The page flag of a freelist page, which lists the ids of the free pages.
pub const FREELIST_PAGE_FLAG: u16 = 0x10;

/// Size of one entry in the element table of a leaf or branch page, in bytes. The element table follows the page
/// header.
pub const ELEMENT_SIZE: usize = 16;
/// Offset of the flags in a leaf element, `u32`.
pub const LEAF_FLAGS: usize = 0;
/// Offset of the key position in a leaf element, `u32`. The position counts from the start of the element.
pub const LEAF_POS: usize = 4;
/// Offset of the key length in a leaf element, `u32`. The length is in bytes.
pub const LEAF_KSIZE: usize = 8;
/// Offset of the value length in a leaf element, `u32`. The length is in bytes. The value follows the key.
pub const LEAF_VSIZE: usize = 12;
/// Flag of a leaf element whose value is a bucket.
pub const BUCKET_LEAF_FLAG: u32 = 0x01;
/// Offset of the key position in a branch element, `u32`. The position counts from the start of the element.
pub const BRANCH_POS: usize = 0;
/// Offset of the key length in a branch element, `u32`. The length is in bytes.
pub const BRANCH_KSIZE: usize = 4;
/// Offset of the child's page id in a branch element, `u64`.
pub const BRANCH_PGID: usize = 8;

/// Offset of the meta in a meta page, in bytes. The meta follows the page header.
pub const META: usize = PAGE_HEADER_SIZE;
/// Size of a meta including its checksum, in bytes.
pub const META_SIZE: usize = 64;
/// Offset of the magic number [`MAGIC`] in bbolt's `meta` struct, `u32`.
pub const META_MAGIC: usize = 0;
/// Offset of the format version [`VERSION`] in bbolt's `meta` struct, `u32`.
pub const META_VERSION: usize = 4;
/// Offset of the page size in bytes in bbolt's `meta` struct, `u32`.
pub const META_PAGE_SIZE: usize = 8;
/// Offset of the page id of the root bucket's root page in bbolt's `meta` struct, `u64`.
pub const META_ROOT: usize = 16;
/// Offset of the root bucket's sequence number in bbolt's `meta` struct, `u64`.
pub const META_SEQUENCE: usize = 24;
/// Offset of the freelist's page id in bbolt's `meta` struct, `u64`. All bits are set if the database has no stored
/// freelist.
pub const META_FREELIST: usize = 32;
/// Offset of the high water mark in bbolt's `meta` struct, `u64`. The high water mark is the lowest page id that was
/// never used.
pub const META_PGID: usize = 40;
/// Offset of the transaction id in bbolt's `meta` struct, `u64`.
pub const META_TXID: usize = 48;
/// Offset of the checksum in bbolt's `meta` struct, `u64`. The checksum is the FNV-1a 64 hash of all bytes of the meta
/// before the checksum.
pub const META_CHECKSUM: usize = 56;
/// The magic number at the start of every meta.
pub const MAGIC: u32 = 0xED0C_DAED;
/// The version of bbolt's file format. Only this version exists.
pub const VERSION: u32 = 2;

/// Size of the bucket header in bytes. The value that stores a bucket begins with the bucket header.
pub const BUCKET_HEADER_SIZE: usize = 16;
/// Offset of the root page's id in a bucket header, `u64`. The id is 0 for an inline bucket, whose leaf page follows
/// the header.
pub const BUCKET_ROOT: usize = 0;
/// Offset of the bucket's sequence number in a bucket header, `u64`.
pub const BUCKET_SEQUENCE: usize = 8;

/// Size of a page id in a freelist page, in bytes.
pub const PGID_SIZE: usize = 8;
/// The element count in the page header of a freelist with more than 65534 pages. In this case, the first entry of the
/// freelist is the real count.
pub const FREELIST_COUNT_OVERFLOW: u16 = 0xFFFF;

/// The greatest transaction id that is accepted. bbolt panics when the transaction id overflows. No real database
/// reaches this limit.
pub const MAX_TXID: u64 = 1 << 63;
/// The maximum number of elements on a page. bbolt's `node.write` panics if a page has more.
pub const MAX_ELEMENTS: u16 = 0xFFFE;
/// The maximum length of a key in bytes (`bbolt.MaxKeySize`). The minimum length is 1 byte.
pub const MAX_KEY_SIZE: usize = 32_768;
/// The smallest page size that is accepted, in bytes.
pub const MIN_PAGE_SIZE: u32 = 512;
/// The largest page size that is accepted, in bytes. bbolt searches for the second meta page only up to this offset.
pub const MAX_PAGE_SIZE: u32 = 16 << 20;
/// The fraction of a page that an inline bucket may take: 4 means a quarter (`bucket.maxInlineBucketSize` in bbolt).
pub const INLINE_FRACTION: usize = 4;

/// The maximum depth of a tree, including nested buckets. bbolt has no limit, but no real database has 64 levels.
pub const MAX_DEPTH: u32 = 64;
/// The maximum size of a page with its overflow pages, in bytes. The same limit applies to the total size of all branch
/// pages above a page, because these branch pages are in memory at the same time.
pub const MAX_SPAN: u64 = 512 << 20;
/// The maximum number of bytes that are read into memory when a small bucket is read completely.
pub const MAX_COLLECTED: usize = 64 << 20;

pub(crate) fn read_u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes.get(offset..)?.first_chunk().map(|field| u16::from_le_bytes(*field))
}

pub(crate) fn read_u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().map(|field| u32::from_le_bytes(*field))
}

pub(crate) fn read_u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes.get(offset..)?.first_chunk().map(|field| u64::from_le_bytes(*field))
}

/// Writes `field_bytes` to `bytes` at `offset`. Does nothing if the field does not fit.
pub(crate) fn write_field(bytes: &mut [u8], offset: usize, field_bytes: &[u8]) {
    if let Some(place) = bytes.get_mut(offset..offset.saturating_add(field_bytes.len())) {
        place.copy_from_slice(field_bytes);
    }
}
