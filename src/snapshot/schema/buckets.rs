//! Names of the buckets in an etcd database, and names of the keys in the buckets `meta`, `auth` and `cluster`.
//!
//! The names are from `server/storage/schema/bucket.go` and `migration.go` in the etcd source.

use bbolt::{BucketEntry, Database, ReadAt, ReadError};

/// Name of the bucket with the active alarms. Each key is an `AlarmMember` message, and the values are empty.
pub const ALARM: &[u8] = b"alarm";
/// Name of the bucket with the authentication settings.
pub const AUTH: &[u8] = b"auth";
/// Name of the bucket with the roles. It maps role names to `authpb.Role` messages.
pub const AUTH_ROLES: &[u8] = b"authRoles";
/// Name of the bucket with the users. It maps user names to `authpb.User` messages.
pub const AUTH_USERS: &[u8] = b"authUsers";
/// Name of the bucket with the cluster version and the state of a downgrade.
pub const CLUSTER: &[u8] = b"cluster";
/// Name of the bucket with the key-value data. It maps revisions to `mvccpb.KeyValue` messages.
pub const KEY: &[u8] = b"key";
/// Name of the bucket with the leases. It maps lease ids to `leasepb.Lease` messages.
pub const LEASE: &[u8] = b"lease";
/// Name of the bucket with the members. It maps member ids in hex to members as JSON.
pub const MEMBERS: &[u8] = b"members";
/// Name of the bucket with the removed members. It maps member ids in hex to the text `removed`.
pub const MEMBERS_REMOVED: &[u8] = b"members_removed";
/// Name of the bucket with the raft index, the raft term, the compaction revisions and the storage version.
pub const META: &[u8] = b"meta";

/// Names of all buckets in an etcd database. Every etcd since 3.4 creates them when it starts. In a database that
/// another program has written, some buckets can be missing.
pub const ALL: [&[u8]; 10] = [ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META];

/// Returns the etcd bucket whose name differs from `name` in exactly one byte. A damaged database can have such a name.
///
/// No damaged name matches two buckets, because bucket names of etcd with the same length differ in at least three
/// bytes.
pub fn similar_bucket(name: &[u8]) -> Option<&'static [u8]> {
    ALL.into_iter()
        .find(|own| own.len() == name.len() && own.iter().zip(name).filter(|(own, byte)| own != byte).count() == 1)
}

/// Reads all entries of the small bucket `name` into memory. Returns no entries if the bucket doesn't exist.
pub fn bucket_entries<R: ReadAt>(database: &Database<R>, name: &[u8]) -> Result<Vec<BucketEntry>, ReadError> {
    let Some(bucket) = database.bucket(name)? else { return Ok(Vec::new()) };
    database.entries(&bucket)
}

/// Key in bucket `meta` of the raft index of the last applied entry. The value is a big-endian u64.
pub const META_CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// Key in bucket `meta` of the raft term of the last applied entry. The value is a big-endian u64. Since etcd 3.5.
pub const META_TERM: &[u8] = b"term";
/// Key in bucket `meta` of the raft membership. The value is a `raftpb.ConfState` as JSON. Since etcd 3.5.
pub const META_CONF_STATE: &[u8] = b"confState";
/// Key in bucket `meta` of the storage version. The value is a text such as `3.6.0`. Since etcd 3.6.
pub const META_STORAGE_VERSION: &[u8] = b"storageVersion";
/// Key in bucket `meta`. Its value is the revision of the last requested compaction.
pub const META_SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
/// Key in bucket `meta`. Its value is the revision of the last finished compaction.
pub const META_FINISHED_COMPACT: &[u8] = b"finishedCompactRev";

/// Key in bucket `auth` that shows whether authentication is enabled. The value is one byte: 1 means enabled.
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
/// Key in bucket `auth` of the authentication revision. The value is a big-endian u64.
pub const AUTH_REVISION: &[u8] = b"authRevision";

/// Key in bucket `cluster` of the cluster version. The value is a text such as `3.6.0`. Since etcd 3.5.
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";
/// Key in bucket `cluster` of the state of a downgrade. The value is JSON. Since etcd 3.5.
pub const CLUSTER_DOWNGRADE: &[u8] = b"downgrade";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_bucket_for_a_name_with_one_damaged_byte() {
        assert_eq!(similar_bucket(b"lembers"), Some(MEMBERS));
        assert_eq!(similar_bucket(b"authRoleS"), Some(AUTH_ROLES));
        for name in ALL.into_iter().chain([&b"leases"[..], b"test", b"lembfrs", b""]) {
            assert_eq!(similar_bucket(name), None, "{}", String::from_utf8_lossy(name));
        }
    }
}
