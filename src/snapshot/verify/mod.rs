//! Verifies snapshots. A [`VerifiedSnapshot`] can only be created by the checks of this module.
//!
//! The module checks the archive, the SHA-256, the pages of bbolt, and the entries of etcd. A restore accepts only a
//! `VerifiedSnapshot`.
//!
//! The database of an archive is first extracted into a file. Then its pages are read and checked with several threads.
//!
//! # Guarantees
//!
//! No input causes a panic. Memory is limited to the limits of [`bbolt`](bbolt) and [`archive`](crate::snapshot::file), plus
//! 10 to 20 bytes for each live key, 16 MiB for lease ids, 16 MiB for the results of the threads, and 10,000 defects.
//! If a snapshot is accepted, [`history`](crate::snapshot::read) can read all of its data, it can be restored, and etcd starts
//! with the restored data.

mod bare_database;
mod content;
mod crc;
mod live_key_counter;
mod report;
mod sha256;
#[cfg(test)]
mod tests;
mod verified_snapshot;

pub(crate) use bare_database::{warn_if_meta_page_is_damaged, warn_if_not_a_snapshot};
pub(crate) use content::misnamed_bucket_defect;
pub use content::{DatabaseSummary, NO_KEYS_WARNING};
pub(crate) use live_key_counter::count_matching_live_keys;
pub use report::{SnapshotStatus, VerifyReport};
pub use verified_snapshot::{
    StatusAndWarnings, VerifiedSnapshot, VerifyOptions, check_database_and_get_status, check_hash_or_length_alignment,
    extract_to_temp_file_checking_hash, verify,
};
pub(crate) use verified_snapshot::{temp_file_dirs, with_temp_file_elsewhere_if_full};
