//! Recognizes the remains of a first start that has failed.
//!
//! etcd creates its database before it checks its settings and asks its peers, and its WAL only afterwards. After a
//! failure in between, the database of etcd 3.4 has no bucket, and that of 3.5 to 3.7 has an empty bucket `meta`.

use std::io::ErrorKind;
use std::path::Path;

use bbolt::{Database, FileSource, ReadError};

use super::verify::try_open;
use crate::snapshot::schema::{MetaBucketContents, buckets};
use crate::storage::disk::PinnedDir;

/// Returns true if the member has no raft files, and a database in which nothing was ever stored.
///
/// Files that are corrupt or can't be read may have had data, so they are never unused.
pub(super) fn is_unused(data_dir: &Path, wal_dir: Option<&Path>) -> bool {
    let snap_dir = data_dir.join("member/snap");
    let has_no_wal = has_only(&data_dir.join("member/wal"), &[]) && wal_dir.is_none_or(|dir| has_only(dir, &[]));
    if !has_no_wal || !has_only(&snap_dir, &["db"]) {
        return false;
    }
    let Ok(Some((file, len))) = try_open(&snap_dir.join("db")) else { return false };
    Database::open(FileSource::new(file, len)).and_then(|database| is_blank(&database)).unwrap_or(false)
}

/// Returns true if `dir` is missing, or has no other entries than `allowed`.
fn has_only(dir: &Path, allowed: &[&str]) -> bool {
    match PinnedDir::open(dir).and_then(|dir| dir.names()) {
        Ok(names) => names.iter().all(|name| name == "lost+found" || allowed.iter().any(|allowed| name == allowed)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn is_blank(database: &Database<FileSource>) -> Result<bool, ReadError> {
    for bucket in database.buckets()?.iter().filter(|bucket| bucket.name() != buckets::META) {
        if database.last_entry(bucket)?.is_some() {
            return Ok(false);
        }
    }
    let mut meta = MetaBucketContents::default();
    let entries = buckets::bucket_entries(database, buckets::META)?;
    Ok(entries.iter().all(|(key, value)| meta.set_field(key, value).is_ok())
        && meta.consistent_index.unwrap_or_default() == 0
        && meta.compact_revision().is_none()
        && database.unused_meta_defect().is_none())
}
