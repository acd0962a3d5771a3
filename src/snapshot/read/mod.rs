//! Reads the keys of a snapshot at any stored revision, and the cluster data of the snapshot.
//!
//! A [`SnapshotReader`] reads an open snapshot of any file format. Opening takes constant time and does not verify the
//! data. Data is checked when it is read: a damaged entry is reported as [`Error::Corrupt`](crate::Error::Corrupt) with
//! its page and offset.
//!
//! # Index
//!
//! The bucket `key` is ordered by revision and not by key. So finding a key requires a [`KeyIndex`], like etcd's
//! treeIndex. The index is built when it is first needed, and then kept in memory. It contains no values:
//!
//! | for each | bytes |
//! |---|---|
//! | revision in the file | 20 |
//! | key | its length and 16 |
//! | key, while the index is built or sorted | up to 16 more |
//!
//! A few single keys can be read from an archive without the index, see the module `keys`. The index is also
//! not needed to read members, leases, alarms, users, roles, or all revisions in file order
//! ([`RevisionScan`]). Reading the leases needs memory for the names of all keys that have a lease.
//!
//! # Guarantees
//!
//! No input causes a panic. Damaged data causes an error and never a wrong answer. A snapshot that
//! [`verify`](super::verify::verify) accepts causes no errors. Memory is limited to the index, a batch of
//! keys ([`KeyCursor`]), the keys with leases, and the limits of [`bbolt`] and [`file`](crate::snapshot::file).
//!
//! # Compatibility with etcd
//!
//! Ranges, revisions and errors are the same as in etcd's `mvcc` (`kvstore_txn.go: rangeKeys`, `key_index.go`). The
//! hash of the key space is the same as in etcd's `hash.go`. [`SnapshotReader::leases`] returns for each lease the keys
//! that etcd attaches to it when a server starts.

mod facts;
mod hash_kv;
mod index;
mod keys;
mod past;
mod scan;
mod stats;
mod storage;
mod store;
#[cfg(test)]
mod tests;
mod written;

pub use facts::LeaseWithKeys;
pub use hash_kv::{HashKvVariant, KeySpaceHash};
pub use index::{KeyIndex, KeyRange};
pub use keys::{KeyCursor, VersionDigest};
pub use past::{count_keys_at, find_last_written};
pub use scan::RevisionScan;
pub use stats::{KeyGroupStats, KeySpaceStats, RevisionSpanStats, TopKey};
pub use store::SnapshotReader;
pub use written::count_written;
