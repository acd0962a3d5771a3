//! Results of the verification of a snapshot, and the values that `etcdutl snapshot status` prints.

use std::path::PathBuf;

use serde::Serialize;

use super::Needs;
use crate::base::problem::Problems;
use crate::snapshot::file::Manifest;

/// The values that `etcdutl snapshot status` prints for a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SnapshotStatus {
    /// CRC-32C of the names, keys and values of all buckets, in order.
    pub hash: u32,
    /// Main revision of the last key of bucket `key`, 0 if the bucket is empty.
    pub revision: i64,
    /// Number of live keys that users wrote, as in etcdutl 3.6 and later. etcdutl 3.4 and 3.5 count all entries of all
    /// buckets.
    pub total_key: u64,
    /// Size of the database in bytes up to the high water mark. The SHA-256 at the end of the file is not included.
    pub total_size: u64,
    /// Storage version such as `3.6.0`. It is empty if the snapshot was taken from etcd 3.5 or earlier.
    pub version: String,
}

/// Result of a successful verification of a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct VerifyReport {
    /// Path of the snapshot file.
    #[serde(skip)]
    pub path: PathBuf,
    /// File format of the snapshot, see [`Origin::kind`](crate::snapshot::file::Origin::kind).
    pub kind: String,
    /// Name of the database in another tool's archive or in a data directory.
    pub entry: Option<String>,
    /// Size of the file in bytes.
    pub file_size: u64,
    /// Size of the uncompressed database in bytes, without the SHA-256 at its end.
    pub database_size: u64,
    /// SHA-256 of the database in hex.
    pub sha256: String,
    /// True if the SHA-256 of the database was compared with the expected one. It can be false only with
    /// `skip_hash_check`.
    pub hash_checked: bool,
    /// The values that `etcdutl snapshot status` prints for the snapshot.
    pub status: SnapshotStatus,
    /// Number of keys that clients can read. `etcdutl` also counts the entry that raises the revision.
    pub key_count: u64,
    /// Manifest of the archive, or `None` if the file has no manifest.
    pub manifest: Option<Manifest>,
    /// Number of database pages up to the high water mark.
    pub pages: u64,
    /// Number of free pages in the database.
    pub pages_free: u64,
    /// The revision up to which the recorded changes after the snapshot were checked too.
    pub incr_revision: Option<i64>,
    /// What a restored cluster needs besides the data.
    pub needs: Needs,
    /// Warnings about the snapshot that an operator should read before a restore.
    #[serde(rename = "problems")]
    pub warnings: Problems,
}
