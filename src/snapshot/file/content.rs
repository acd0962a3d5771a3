//! Recognizes the content of a file or an entry by its first bytes.

use super::codec::Codec;
use super::layout::{MAX_PAGE_SIZE, META_MAGIC, META_MAGIC_OFFSET, MIN_PAGE_SIZE, SNAPSHOT_ENTRY, TAR_BLOCK};
use super::tar_header::{has_tar_magic, has_valid_checksum};
use crate::base::option::SKIP_HASH_CHECK;
use crate::storage::encryption::is_encrypted;

/// Number of bytes by which content is recognized. They contain the start of the second meta page of a database.
pub(super) const HEAD_LEN: usize = 256 << 10;

/// A database, or a layer that can contain one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Database,
    Tar,
    Zip,
    Compressed,
    Encrypted,
}

impl Content {
    /// Detects the content. `head` has [`HEAD_LEN`] bytes, or is the whole file.
    pub(super) fn detect(head: &[u8]) -> Option<Self> {
        Some(match head {
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Self::Zip,
            _ if Codec::detect(head) != Codec::None => Self::Compressed,
            // Even if the tar header is damaged, a tar archive is not mistaken for a database file: the database starts
            // at offset 512 of the tar archive, where a database file has no meta page.
            _ if is_tar(head) => Self::Tar,
            _ if is_database(head) => Self::Database,
            _ if is_encrypted(head) => Self::Encrypted,
            _ => return None,
        })
    }
}

fn is_tar(head: &[u8]) -> bool {
    match head.first_chunk::<TAR_BLOCK>() {
        Some(block) => has_tar_magic(block) || has_valid_checksum(block),
        // The file is shorter than a tar header. If it starts with the name of the snapshot entry, it is a truncated
        // snapshot archive, which is treated as a tar archive and reported as damaged.
        None => head.starts_with(SNAPSHOT_ENTRY.as_bytes()),
    }
}

/// Returns whether a file starts with a bbolt database: one of the two meta pages must have bbolt's magic number.
///
/// If the first meta page is damaged, the page size is unknown. So the second meta page is searched at the offset of
/// every allowed page size.
fn is_database(head: &[u8]) -> bool {
    let sizes =
        std::iter::successors(Some(MIN_PAGE_SIZE), |size| Some(size * 2)).take_while(|size| *size <= MAX_PAGE_SIZE);
    let mut pages = std::iter::once(0).chain(sizes);
    pages.any(|page| head.get(page + META_MAGIC_OFFSET..).is_some_and(|bytes| bytes.starts_with(&META_MAGIC)))
}

/// Returns whether `head` begins a `.snap` file: a CRC and two lengths in protobuf, and then the JSON of the v2 store.
fn is_raft_snapshot(head: &[u8]) -> bool {
    head.starts_with(b"\x08") && head.windows(8).take(20).any(|text| text == br#"{"Root":"#)
}

/// First bytes of an SQLite database.
pub(super) const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";

/// Returns what a file is and how to go on, if its format is known but can't be read.
pub(super) fn find_advice(head: &[u8]) -> Option<&'static str> {
    const GPG: &str = "it is encrypted with gpg; decrypt it first: gpg --output COPY --decrypt FILE";
    const KNOWN: [(&[u8], &str); 12] = [
        (b"7z\xbc\xaf\x27\x1c", "it is a 7z archive; unpack it first: 7z x FILE"),
        (b"Rar!\x1a\x07", "it is a rar archive; unpack it first: unrar x FILE"),
        (b"\x1f\x9d", "it is compressed with the program compress; unpack it first: gzip -dc < FILE > COPY"),
        (b"LZIP", "it is compressed with lzip; unpack it first: lzip -dc < FILE > COPY"),
        (b"\x89LZO\0", "it is compressed with lzop; unpack it first: lzop -dc < FILE > COPY"),
        (b"\xff\x06\0\0sNaPpY", "it is compressed with snappy; unpack it first: s2d -c FILE > COPY"),
        (b"\xff\x06\0\0S2sTwO", "it is compressed with S2; unpack it first: s2d -c FILE > COPY"),
        (b"07070", "it is a cpio archive; unpack it first: cpio -id --no-absolute-filenames < FILE"),
        (b"PK\x07\x08PK", "it is a part of a split zip file; join the parts first: zip -s 0 FILE.zip --out COPY.zip"),
        (b"-----BEGIN PGP MESSAGE", GPG),
        (
            b"Salted__",
            "it is encrypted with openssl; decrypt it first, with the options that have encrypted it: openssl enc -d \
             OPTIONS -in FILE -out COPY",
        ),
        (
            SQLITE_MAGIC,
            "it is an SQLite database, as k3s and k0s have one if they use kine instead of etcd; restore it with k3s \
             or k0s",
        ),
    ];
    match head {
        // The first packet has a session key, for a passphrase or for a public key. Its length and its version follow.
        [0x8c | 0xc3, _, 4..=6, ..] | [0x84 | 0xc1, _, 3 | 6, ..] | [0x85 | 0xc1, _, _, 3 | 6, ..] => Some(GPG),
        _ => KNOWN.iter().find(|(magic, _)| head.starts_with(magic)).map(|(_, advice)| *advice),
    }
}

/// Describes content that [`Content::detect`] does not know, for an error message. `codec` is its compression.
pub(super) fn describe(codec: Codec, head: &[u8]) -> String {
    let start = head.get(..TAR_BLOCK).unwrap_or(head);
    let content = if let Some(advice) = find_advice(head) {
        advice
    } else if head.is_empty() {
        "it is empty"
    } else if head.starts_with(b"\x7fELF") {
        "it is a program"
    } else if is_raft_snapshot(head) {
        &format!(
            "it is a .snap file of raft, which has no keys of the v3 API; they are in member/snap/db of the same data \
             directory: pass that directory with {SKIP_HASH_CHECK}"
        )
    } else if start.iter().all(|byte| *byte == 0) {
        "it starts with zeros, like an empty tar archive or a file that was never written"
    } else if start.iter().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~' | 0x80..)) {
        "it is a text file"
    } else {
        "it is neither a tar archive nor a bbolt database"
    };
    if codec == Codec::None { content.to_owned() } else { format!("decompressed with {}, {content}", codec.name()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_database_by_either_meta_page() {
        for page in [0, 1024, 4096, 16384, 65536] {
            let mut bytes = vec![0xaa; 2 * MAX_PAGE_SIZE];
            bytes[page + 16..][..4].copy_from_slice(&META_MAGIC);
            assert_eq!(Some(Content::Database), Content::detect(&bytes), "page at {page}");
        }
        let mut off = vec![0; 8192];
        off[512 + 16..][..4].copy_from_slice(&META_MAGIC);
        assert_eq!(None, Content::detect(&off));
    }

    #[test]
    fn detects_a_tar_by_checksum_or_magic() {
        let block = super::super::tar_header::render_header(SNAPSHOT_ENTRY, 10, 0).unwrap();
        let mut damaged = block;
        damaged[0] = b'x';
        let mut old = tar::Header::new_old();
        old.set_cksum();
        for start in [&block[..], &damaged, old.as_bytes(), &block[..100]] {
            assert_eq!(Some(Content::Tar), Content::detect(start));
        }
    }

    #[test]
    fn describes_unknown_files() {
        for (bytes, clause) in [
            (b"".as_slice(), "it is empty"),
            (b"hello, world\n", "it is a text file"),
            (b"7z\xbc\xaf\x27\x1c..", "it is a 7z archive; unpack it first: 7z x FILE"),
            (&[0; 4096], "it starts with zeros, like an empty tar archive or a file that was never written"),
            (&[1; 4096], "it is neither a tar archive nor a bbolt database"),
        ] {
            assert_eq!((Content::detect(bytes), describe(Codec::None, bytes)), (None, clause.to_owned()));
        }
        assert_eq!("decompressed with gzip, it is empty", describe(Codec::Gzip, b""));
    }
}
