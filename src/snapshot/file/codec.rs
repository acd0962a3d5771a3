//! The compression formats, and their detection by the first bytes of a file.

use std::io::Read;

use super::decoder::Decoder;
use super::layout::{GZIP_MAGIC, META_MAGIC, META_MAGIC_OFFSET, SKIPPABLE_MAGIC, ZSTD_MAGIC};
use super::tar_header::has_tar_magic;

/// Number of bytes that [`Codec::detect`] needs.
pub(super) const PROBE_LEN: usize = 1024;

/// Compression format of a file. All can be read. Archives are written without compression, or with gzip or zstd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    /// No compression.
    None,
    /// Gzip. Every tool can open gzip files.
    Gzip,
    /// Zstd. Zstd archives are smaller than gzip archives and several times faster to write and to read.
    Zstd,
    /// Xz.
    Xz,
    /// The format of `xz --format=lzma`.
    Lzma,
    /// Bzip2.
    Bzip2,
    /// Lz4, with frames or in the legacy format.
    Lz4,
    /// Zlib (RFC 1950).
    Zlib,
    /// The LZW of Go's `compress/lzw`, which has no header. It is not the format of the program `compress`.
    Lzw,
}

impl Codec {
    /// Returns the name of the compression, for example `none`, `gzip` or `zstd`.
    pub fn name(self) -> &'static str {
        self.names().0
    }

    /// Returns the name, and the usual extensions of a tar archive and of a database.
    pub(super) fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::None => ("none", "tar", "db"),
            Self::Gzip => ("gzip", "tar.gz", "db.gz"),
            Self::Zstd => ("zstd", "tar.zst", "db.zst"),
            Self::Xz => ("xz", "tar.xz", "db.xz"),
            Self::Lzma => ("lzma", "tar.lzma", "db.lzma"),
            Self::Bzip2 => ("bzip2", "tar.bz2", "db.bz2"),
            Self::Lz4 => ("lz4", "tar.lz4", "db.lz4"),
            Self::Zlib => ("zlib", "tar.zlib", "db.zlib"),
            Self::Lzw => ("LZW", "tar.Z", "db.Z"),
        }
    }

    /// Detects the compression of a file. `start` has at least [`PROBE_LEN`] bytes, or is the whole file.
    pub(super) fn detect(start: &[u8]) -> Self {
        let start = start.get(..PROBE_LEN).unwrap_or(start);
        let is_skippable = |magic: &[u8; 4]| u32::from_le_bytes(*magic) & !0xf == SKIPPABLE_MAGIC;
        match start {
            _ if start.starts_with(&GZIP_MAGIC) => Self::Gzip,
            _ if start.starts_with(&ZSTD_MAGIC) || start.first_chunk().is_some_and(is_skippable) => Self::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => Self::Lz4,
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, ..] => Self::Bzip2,
            // The other formats have no magic number that a name in a tar header or a damaged page could not have.
            _ if has_meta_page(start) || start.first_chunk().is_some_and(has_tar_magic) => Self::None,
            [0x5d, 0, _, _, _, _, _, _, _, _, _, 0 | 0xff, 0 | 0xff, 0, ..] => Self::Lzma,
            _ if is_zlib(start) => Self::Zlib,
            _ if is_lzw(start) => Self::Lzw,
            _ => Self::None,
        }
    }

    /// Returns the first bytes that `start` decompresses to.
    fn try_start(self, start: &[u8]) -> Vec<u8> {
        let mut content = Vec::new();
        // `start` ends in the middle of the data, so an error is expected.
        let _ = Decoder::new(self, start).and_then(|decoder| decoder.take(PROBE_LEN as u64).read_to_end(&mut content));
        content
    }
}

fn has_meta_page(start: &[u8]) -> bool {
    start.get(META_MAGIC_OFFSET..).is_some_and(|rest| rest.starts_with(&META_MAGIC))
}

/// Returns whether `start` begins like a database, a tar archive or a JSON array of objects.
fn is_known(start: &[u8]) -> bool {
    has_meta_page(start) || start.first_chunk().is_some_and(has_tar_magic) || start.starts_with(b"[{\"")
}

/// Some zlib headers are also the first letters of a text, such as `x^`. Then the content decides.
fn is_zlib(start: &[u8]) -> bool {
    match *start {
        [0x78, 0x01 | 0x9c | 0xda, ..] => true,
        [method, flags, ..] if method & 0x8f == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31) => {
            is_known(&Codec::Zlib.try_start(start))
        }
        _ => false,
    }
}

/// Many files are valid LZW, so the content decides. Only newer releases of Go begin with the clear code, 256.
fn is_lzw(start: &[u8]) -> bool {
    let content = Codec::Lzw.try_start(start);
    let is_cleared = matches!(start, [0, second, ..] if second & 1 == 1);
    is_known(&content) || (is_cleared && content.starts_with(b"["))
}
