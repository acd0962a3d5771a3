//! Writes a new database that contains only some keys of a snapshot, or an earlier revision.
//!
//! The verified database is read once, in key order. The selected entries go to a
//! [`NewDatabaseWriter`](bbolt::NewDatabaseWriter), together with the changes that every restore makes
//! ([`DatabasePatch`](bbolt::DatabasePatch)). Memory use is constant.
//!
//! - `--revision R`: the bucket `key` is sorted by revision, so the first entries, up to revision R, are the state
//!   at R. R can't be below the revision of a compaction. So if a compaction was in progress, it can continue after the
//!   restore, and removes no key that exists at R.
//! - `--prefix`: all versions of keys without the prefix are dropped. The remaining versions keep their revisions,
//!   because etcd accepts gaps between revisions. If the last revision is dropped, a deletion of the empty key is
//!   written at this revision, so that the current revision stays the same. Clients can't use the empty key. The key
//!   space hash differs from the old cluster, but is the same on all members that are restored with the same options.
//! - `--exclude-prefix`: the same, but the versions of keys with the prefix are dropped.
//! - `--drop-leases`: all leases are dropped. Their keys are kept without a lease.
//! - `--compact`: the new database has no free pages.
//!
//! Only keys have revisions. So `--revision` does not change leases, users and roles: they are restored as they are in
//! the snapshot.

mod database_rewriter;
mod report;
mod selection;
#[cfg(test)]
mod tests;

pub(super) use database_rewriter::{
    DatabaseRewriteInputs, RewriteOutcome, read_back_and_check_database, write_new_database,
};
pub use report::NewDatabaseReport;
pub(super) use report::{
    collect_content_warnings, describe_disable_auth_if_requested, describe_dropped_content, describe_written_database,
    fail_if_no_live_key_matches,
};
pub use selection::{AuthAndLeaseOptions, RewriteOptions};
