//! Verifies snapshots. A [`VerifiedSnapshot`] can only be created by the checks of this module.
//!
//! The module checks the archive, the SHA-256, the pages of bbolt, and the entries of etcd. A restore accepts only a
//! `VerifiedSnapshot`.
//!
//! A database that is received or unpacked is checked while it passes, through its [`bbolt::Outline`]. A database in a
//! file is checked in place, and only that check lists the exact defects. Both apply the same rules.
//!
//! # Guarantees
//!
//! No input causes a panic. Memory is limited to the limits of [`bbolt`] and [`file`](super::file), plus
//! 10 to 20 bytes for each live key, 20 to 40 more if it is encrypted at rest, 16 MiB for lease ids,
//! 16 MiB for the results of the threads, and 10,000 defects.
//! If a snapshot is accepted, [`read`](super::read) can read all of its data, it can be restored, and etcd starts
//! with the restored data.

mod bare_database;
mod checked;
mod content;
mod corrupt_member;
mod crc;
mod digest;
mod entries;
mod free_list;
mod hashed;
mod key_proof;
mod leases;
mod live_key_counter;
mod loss;
mod needs;
mod newest;
mod received;
mod report;
mod samples;
mod sha256;
mod status;
mod streamed;
mod temp_file;
#[cfg(test)]
mod tests;
mod verified_snapshot;

pub(crate) use bare_database::{warn_about_meta, warn_about_origin};
pub(crate) use content::misnamed_bucket;
pub use content::{DatabaseSummary, NO_KEYS_WARNING, PERMANENT, StoredKeys};
pub(crate) use corrupt_member::{CORRUPT, find_corrupt_member, find_member_id};
pub(crate) use crc::combine_crcs;
pub(crate) use digest::crc_of;
pub use entries::{EntryList, HashedEntry};
pub use hashed::{check_archive, check_file_hash, extract_to_temp};
pub use key_proof::{KeyConfig, KeyProof};
pub(crate) use leases::LeasedPut;
pub(crate) use live_key_counter::count_matching;
pub(crate) use loss::WRITES_LOST;
pub use needs::Needs;
pub use newest::NewestVersions;
pub use received::ReceivedDatabase;
pub use report::{SnapshotStatus, VerifyReport};
pub use status::{StatusReport, file_status, snapshot_status};
pub use streamed::StreamCheck;
#[cfg(feature = "client")]
pub(crate) use temp_file::{dir_of, with_private_file};
pub(crate) use temp_file::{temp_dirs, with_temp_file};
pub(crate) use verified_snapshot::{Scanned, scan};
pub use verified_snapshot::{VerifiedSnapshot, VerifyOptions, file_report, verify};
