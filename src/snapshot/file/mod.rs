//! Reads and writes snapshot archives: tar files with `etcd_snapshot.db` and `manifest.json`, compressed with gzip or
//! zstd.
//!
//! # Format of the archives that are written
//!
//! A snapshot archive contains `etcd_snapshot.db` (the database and its 32-byte SHA-256, as etcd sent them), then
//! `key_revisions.bin` (the newest revisions of each key, see [`KeyRevisionCollector`]), then `manifest.json`, then two
//! zero blocks. The uncompressed tar is divided into blocks, and each block is compressed independently. The first
//! block has the tar header of the snapshot. The next blocks have [`BLOCK_LEN`] bytes of the snapshot each. The blocks
//! of `key_revisions.bin` follow in the same way. The manifest starts a new block. The bytes of an archive do not
//! depend on the number of threads.
//!
//! - **gzip**: each block starts with an empty window and ends with a sync flush. All blocks are in one gzip member,
//!   because Python's `tarfile` stops after the first member in mode `r|gz`.
//! - **zstd**: each block is one zstd frame with content size and checksum.
//!
//! The field `blocks` of the manifest has the file offset and the BLAKE3 hash of each block, so a reader can check
//! every block alone. The backup computes the hashes from the same bytes whose SHA-256 it compares with the one from
//! etcd. The archive ends with a footer that has the file offset of the manifest, and a hash of all bytes between this
//! offset and the footer. The footer is an empty gzip member or a skippable zstd frame, so other tools ignore it.
//!
//! An archive with [`Included`] files has the further entry `included_files.tar`.
//!
//! # Formats that can be read
//!
//! - Archives with a footer: several threads extract the blocks in any order and compare their hashes.
//!   [`RandomAccessArchive`] reads single blocks.
//! - All other files are read from start to end by one thread: archives of older releases, tar files of GNU tar and
//!   Python's `tarfile`, archives that another tool has compressed again, and databases, compressed or not. The caller
//!   must compute the SHA-256 of the database and compare it.
//! - The zip and tar files of other tools, and nested layers, are searched for a database. [`SnapshotFile::unpack`]
//!   copies it into a temporary file.
//! - A data directory is read as its database. [`member::catch_up`](crate::member::catch_up) adds the writes of its WAL.
//!
//! The format of a file is detected by its content, not by its name.
//!
//! # Guarantees for damaged and hostile files
//!
//! - No file causes a panic or an endless loop. One of our archives can have at most 64 headers, and at most 16 MiB of
//!   zeros after its end. Other archives can unpack to 1 GiB plus 100 times their size, apart from databases.
//! - The memory is limited, even if a file contains wrong lengths: 8 threads with a block of up to 4 MiB each, a window of
//!   128 MiB for each compression, 1 MiB of PAX records, a manifest of 64 MiB, a zip directory of 16 MiB, and 32 MiB of
//!   cached blocks for random access. Included files add a tar of 64 MiB, and a copy of its contents.
//! - An archive without its footer is read like an archive of another tool. Then the SHA-256 of the database shows
//!   whether the database is damaged. The caller shows the warning [`SnapshotFileInfo::footer_warning`].

mod blocks;
mod codec;
mod content;
mod decoder;
mod decompressed_reader;
mod encoder;
mod extract;
mod format;
mod included;
mod key_revisions;
mod layout;
mod mangled;
mod manifest;
mod member_files;
mod origin;
mod plain_copy;
mod pool;
mod random_access;
mod salvage;
mod search;
mod size_limit;
mod snapshot_file;
mod tar_header;
mod tar_reader;
#[cfg(test)]
pub(crate) mod tests;
mod unpack;
mod write_detector;
mod writer;

pub use codec::Codec;
pub use decoder::{Decoder, decompress};
pub use format::SnapshotFileFormat;
pub use included::{Included, IncludedFile, IncludedSummary};
pub use key_revisions::{KeyRevisionCollector, hash_key};
pub use layout::{BLOCK_LEN, HASH_LEN, MANIFEST_ENTRY, SNAPSHOT_ENTRY};
pub use mangled::IgnoredText;
pub use manifest::{DatabaseCheck, FORMAT_VERSION, Manifest, Verdict};
pub use member_files::{MemberFiles, PackedMember, data_dirs_in, is_keyless, is_v2_backup, member_dir};
pub use origin::Origin;
pub use random_access::RandomAccessArchive;
pub(crate) use salvage::MAX_LISTED;
pub use salvage::{Salvage, Way};
pub use snapshot_file::{SnapshotFile, SnapshotFileInfo, read_info};
pub(crate) use write_detector::WriteDetector;
pub use writer::ArchiveWriter;
