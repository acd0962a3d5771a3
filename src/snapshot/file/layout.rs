//! Constants of the file formats of snapshots (tar, gzip, zstd, bbolt): names, offsets and magic numbers.

/// Name of the tar entry that contains the snapshot. The old DC/OS tool uses the same name.
pub const SNAPSHOT_ENTRY: &str = "etcd_snapshot.db";

/// Name of the tar entry that contains the manifest.
pub const MANIFEST_ENTRY: &str = "manifest.json";

/// Name of the tar entry that contains the newest revisions of each key.
pub(super) const KEY_REVISIONS_ENTRY: &str = "key_revisions.bin";

/// Name of the tar entry that contains the included files.
pub(super) const INCLUDED_ENTRY: &str = "included_files.tar";

/// Length in bytes of the SHA-256 that etcd appends to a snapshot.
pub const HASH_LEN: u64 = 32;

/// Uncompressed length in bytes of a block of an archive. Each block is compressed independently. The last block of the
/// snapshot and the last block of the archive can be shorter.
pub const BLOCK_LEN: usize = 1 << 20;

/// Every page size of bbolt is a multiple of this number of bytes.
pub(super) const PAGE_UNIT: u64 = 512;

/// Returns whether a snapshot of `snapshot_len` bytes ends with a SHA-256. A database consists of whole pages, so 32
/// extra bytes are a SHA-256. etcd uses the same rule in `hasChecksum`.
pub(super) fn has_hash_trailer(snapshot_len: u64) -> bool {
    snapshot_len % PAGE_UNIT == HASH_LEN
}

/// Offset of the magic number in a bbolt meta page, in bytes. The page header is before the magic number.
pub(super) const META_MAGIC_OFFSET: usize = 16;
/// Magic number in the meta pages of a bbolt database, stored as little-endian.
pub(super) const META_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
/// Smallest page size of a bbolt database, in bytes. If meta page 0 is damaged, bbolt searches for meta page 1 at the
/// offsets 1024, 2048, 4096 and so on.
pub(super) const MIN_PAGE_SIZE: usize = 1024;
/// Largest page size of a bbolt database, in bytes. Systems that run etcd have no larger pages.
pub(super) const MAX_PAGE_SIZE: usize = 65536;

/// Length of a tar block in bytes. A tar header has one block, and the content of a tar entry is padded to full blocks.
pub(super) const TAR_BLOCK: usize = 512;
pub(super) const TAR_BLOCK_U64: u64 = TAR_BLOCK as u64;

/// First bytes of a gzip member.
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Gzip header of the archives that this program writes: deflate, no file name, no time, unknown operating system.
pub(super) const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// First bytes of the footer of a gzip archive: the header of a gzip member with 44 bytes of extra data, and the header
/// of an extra field with the id `de` and 40 bytes.
pub(super) const GZIP_FOOTER_START: [u8; 16] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 255, 44, 0, b'd', b'e', 40, 0];
/// Last bytes of the footer of a gzip archive: an empty deflate stream, its CRC-32 and its length.
pub(super) const GZIP_FOOTER_END: [u8; 10] = [3, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// First bytes of a zstd frame.
pub(super) const ZSTD_MAGIC: [u8; 4] = 0xFD2F_B528_u32.to_le_bytes();
/// Magic number of skippable zstd frames, without the lowest four bits, which can have any value.
pub(super) const SKIPPABLE_MAGIC: u32 = 0x184D_2A50;
/// First bytes of the footer of a zstd archive: the header of a skippable frame. The frame contains 40 bytes.
pub(super) const ZSTD_FOOTER_START: [u8; 8] = [0x5d, 0x2a, 0x4d, 0x18, 40, 0, 0, 0];
