//! Verifies snapshots. A [`VerifiedSnapshot`] can only be created by the checks of this module.
//!
//! The module checks the archive, the SHA-256, the pages of bbolt, and the entries of etcd. A restore accepts only a
//! `VerifiedSnapshot`.
//!
//! The database of an archive is first extracted into a file. Then its pages are read and checked with several threads.
//!
//! # Guarantees
//!
//! No input causes a panic. Memory is limited to the limits of [`bbolt`] and [`file`](super::file), plus
//! 10 to 20 bytes for each live key, 16 MiB for lease ids, 16 MiB for the results of the threads, and 10,000 defects.
//! If a snapshot is accepted, [`read`](super::read) can read all of its data, it can be restored, and etcd starts
//! with the restored data.

mod bare_database;
mod checked;
mod content;
mod crc;
mod hashed;
mod live_key_counter;
mod report;
mod sha256;
mod status;
mod temp_file;
#[cfg(test)]
mod tests;
mod verified_snapshot;

pub(crate) use bare_database::{warn_if_meta_page_is_damaged, warn_if_not_a_snapshot};
pub(crate) use content::misnamed_bucket_defect;
pub use content::{DatabaseSummary, NO_KEYS_WARNING};
pub use hashed::{check_archive, check_hash_or_length_alignment, extract_to_temp_file_checking_hash};
pub(crate) use live_key_counter::count_matching_live_keys;
pub use report::{SnapshotStatus, VerifyReport};
pub use status::{StatusAndWarnings, check_database_and_get_status};
pub(crate) use temp_file::{temp_file_dirs, with_temp_file_elsewhere_if_full};
pub use verified_snapshot::{VerifiedSnapshot, VerifyOptions, verify};
