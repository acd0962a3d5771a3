//! Reads and writes the raft files in a member's data directory: the write-ahead log (WAL) and the `.snap` file. Both
//! contain the members of the cluster.
//!
//! The raft files of a restored member are identical to those that etcdutl writes, byte for byte.
//!
//! # Guarantees
//!
//! Damaged files are safe to read: the functions return defects and never panic. At most 64 MiB are read at once: one
//! WAL record ([`wal`]) or one `.snap` file ([`snap`]). The memory use is at most a constant multiple of this size. The
//! JSON of the v2 store can have at most 128 nested levels. At most 1,000 defects are returned for a WAL.

mod membership;
mod messages;

pub(crate) mod names;
pub(crate) mod requests;
pub mod snap;
pub mod v2;
pub mod wal;

#[cfg(test)]
pub(crate) mod fixture;

pub use membership::{BootstrapConfig, InitialMembership, derive_membership};
pub use messages::{
    ConfChange, ConfState, HardState, RaftEntry, RaftSnapshot, SnapshotMetadata, WalMetadata, WalSnapshotRecord,
};
pub use wal::{RESTORED_TERM, SEGMENT_SIZE};
