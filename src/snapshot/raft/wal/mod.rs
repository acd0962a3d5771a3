//! Reads and writes the write-ahead log (WAL): segment files with framed records and a running CRC-32C.
//!
//! A frame is a length word, a `walpb.Record`, and padding to a multiple of eight bytes. The CRC covers the data of all
//! records and continues from one segment to the next: the first record of each segment repeats the current CRC.
//!
//! # Guarantees
//!
//! Damaged segments are safe to read, even if their checksums are correct. The functions of this module never panic,
//! and they read every segment once, from start to end. They keep only this data in memory: one record of at most 64
//! MiB, the membership changes, the snapshot records, the index ranges of writes, and at most 1,000 defects.
//!
//! Source: etcd `server/storage/wal`: `wal.go`, `encoder.go`, `decoder.go`, `util.go`.

mod frame;
mod reader;
mod summary;
#[cfg(test)]
mod tests;
mod writer;

pub use frame::{SEGMENT_SIZE, first_segment_name};
pub(crate) use reader::find_nonzero;
pub use reader::{WalEvent, read_wal_dir, visit_wal_dir, visit_wal_files};
pub use summary::{ConfChangeEntry, Run, WalSegmentInfo, WalSummary};
pub use writer::{RESTORED_TERM, encode_wal, write_join_wal, write_wal};
