//! Parses the content of an etcd database: the buckets, keys and values that etcd stores in a bbolt file.
//!
//! The format is defined in the etcd source: `server/storage/schema`, `server/storage/mvcc` and the `.proto` files of
//! etcd 3.4 to 3.7.
//!
//! # Guarantees for damaged data
//!
//! The parsers do not copy values and never panic. Their time and memory are proportional to the length of the input.
//! Only the JSON of a member is parsed recursively, up to 128 levels.

pub mod buckets;
mod cluster_data;
mod encrypted;
mod key_bucket;
mod meta;
mod prefixes;
pub mod proto;
mod rights;
mod votes;

pub use cluster_data::{
    Lease, StoredAlarm, StoredMember, StoredPermission, StoredRole, StoredUser, StoredUserOptions, UNKNOWN_LEASE_TTL,
    is_lock_key, parse_member_id, to_go_json,
};
pub use encrypted::Encrypted;
pub use key_bucket::{KeyBucketEntry, KeyValue, KeyVersion, Revision, RevisionKey, folder};
pub use meta::{KeySpace, MetaBucketContents, NEWEST_STORAGE_VERSION, conf_state_json, open_key_space, parse_u64};
pub use prefixes::Prefixes;
pub use rights::Rights;
pub use votes::{Votes, read_members};

/// Maximum database size of etcd in bytes if `--quota-backend-bytes` is not set. A larger cluster rejects writes.
pub const DEFAULT_QUOTA: i64 = 2 * 1024 * 1024 * 1024;

/// The default of `--bump-revision`. Every advised value is a multiple of it.
pub const USUAL_BUMP: i64 = 1_000_000_000;

/// Reason why a database entry is malformed, as text for an error message. The text starts in lower case, because other
/// text of the message precedes it.
pub type Malformed = String;
