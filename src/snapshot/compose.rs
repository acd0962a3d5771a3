//! Creates a snapshot from a list of changes, without an etcd server. Tests use this module because it is fast.
//!
//! The snapshot is the same as if an etcd 3.5 server had executed each change in its own transaction, without
//! compactions, users or leases. Every later etcd release can restore the snapshot. The snapshot contains no members,
//! because a restore writes new members.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use bbolt::{EntryMap, build_database};

use crate::base::error::{Error, Result};
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets};

/// Revision of the first change in the snapshot. A new etcd without keys already has revision 1.
const FIRST_WRITE: i64 = 2;
/// Number of raft log entries that a new etcd cluster has before the first write. The entries contain the members, an
/// election and the cluster version.
const ENTRIES_BEFORE: i64 = 4;
/// Raft term that is written to the snapshot. The first leader of a new etcd cluster has this term.
const TERM: u64 = 2;
/// Cluster version that is written to the snapshot. The snapshot has no storage version, because etcd 3.5 writes none.
const CLUSTER_VERSION: &[u8] = b"3.5.0";

/// A change of one key: a put or a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// The key.
    pub key: Vec<u8>,
    /// The new value, or `None` to delete the key.
    pub value: Option<Vec<u8>>,
}

/// Writes a snapshot with the given changes to a new file at `path`. Each change has its own revision, starting with 2.
///
/// Returns the revision of the last change. The function does not sync the file to disk.
///
/// # Errors
/// [`Error::ArchiveExists`] if the file exists; [`Error::InvalidArgument`] for an empty key, an entry that is too large
/// for a page, and the deletion of a key that does not exist; [`Error::Io`]. An incomplete file is deleted.
pub fn make_snapshot(path: &Path, changes: &[KeyChange]) -> Result<i64> {
    let (database, revision) = compose(changes)?;
    let mut file = File::create_new(path).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => Error::ArchiveExists { path: path.to_owned() },
        _ => Error::Io { action: "creating", path: path.to_owned(), source },
    })?;
    let written = file.write_all(&database).and_then(|()| file.write_all(digest(&SHA256, &database).as_ref()));
    written.map_err(|source| {
        let _ = fs::remove_file(path);
        Error::Io { action: "writing", path: path.to_owned(), source }
    })?;
    Ok(revision)
}

fn compose(changes: &[KeyChange]) -> Result<(Vec<u8>, i64)> {
    let mut live_keys = BTreeMap::new();
    let mut key_versions = EntryMap::new();
    let mut revision = FIRST_WRITE - 1;
    for change in changes {
        revision += 1;
        let mut message = Vec::new();
        apply_change(&mut live_keys, change, revision)?.encode(&mut message);
        let at = RevisionKey { revision: Revision { main: revision, sub: 0 }, tombstone: change.value.is_none() };
        key_versions.insert(at.to_bytes(), message);
    }
    let index = (revision + ENTRIES_BEFORE).cast_unsigned().to_be_bytes().to_vec();
    let term = TERM.to_be_bytes().to_vec();
    let mut contents = BTreeMap::from(buckets::ALL.map(|name| (name.to_vec(), EntryMap::new())));
    contents.extend([
        (buckets::CLUSTER.to_vec(), EntryMap::from([(buckets::CLUSTER_VERSION.to_vec(), CLUSTER_VERSION.to_vec())])),
        (buckets::KEY.to_vec(), key_versions),
        (
            buckets::META.to_vec(),
            EntryMap::from([(buckets::META_CONSISTENT_INDEX.to_vec(), index), (buckets::META_TERM.to_vec(), term)]),
        ),
    ]);
    let database = build_database(4096, &contents).map_err(|source| Error::invalid_argument(source.to_string()))?;
    Ok((database, revision))
}

/// Updates `live_keys` with a change. Returns the entry that etcd stores in bucket `key` for the change.
fn apply_change<'a>(
    live_keys: &mut BTreeMap<&'a [u8], KeyValue<'a>>,
    change: &'a KeyChange,
    revision: i64,
) -> Result<KeyValue<'a>> {
    let KeyChange { key, value } = change;
    if key.is_empty() {
        return Err(Error::invalid_argument(format!(
            "the change with revision {revision} has an empty key, which etcd rejects"
        )));
    }
    let Some(value) = value else {
        if live_keys.remove(key.as_slice()).is_none() {
            return Err(Error::invalid_argument(format!(
                "the change with revision {revision} deletes a key that does not exist"
            )));
        }
        return Ok(KeyValue { key, ..KeyValue::default() });
    };
    let live = live_keys.entry(key).or_insert(KeyValue { key, create_revision: revision, ..KeyValue::default() });
    *live = KeyValue { mod_revision: revision, version: live.version + 1, value, ..*live };
    Ok(*live)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::verify::{VerifyOptions, verify};
    use crate::storage::Location;

    fn put(key: &str, value: &str) -> KeyChange {
        KeyChange { key: key.into(), value: Some(value.into()) }
    }

    fn deletion(key: &str) -> KeyChange {
        KeyChange { key: key.into(), value: None }
    }

    #[test]
    fn written_snapshots_pass_verification() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db");
        let changes = [put("/a", "1"), put("/a", "2"), put("/b", ""), deletion("/a"), put("/a", "3")];

        assert_eq!(6, make_snapshot(&path, &changes).unwrap());

        let report = verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress).unwrap();
        assert_eq!((6, 2, ""), (report.status.revision, report.status.total_key, report.status.version.as_str()));
        assert!(report.warnings.is_empty());
    }

    #[test]
    fn counts_versions_since_the_last_creation_of_a_key() {
        let changes = [put("/a", "1"), put("/a", "2"), deletion("/a"), put("/a", "3")];
        let mut live_keys = BTreeMap::new();

        let written: Vec<_> = (2..)
            .zip(&changes)
            .map(|(revision, change)| apply_change(&mut live_keys, change, revision).unwrap())
            .map(|kv| (kv.create_revision, kv.mod_revision, kv.version, kv.value))
            .collect();

        assert_eq!(vec![(2, 2, 1, &b"1"[..]), (2, 3, 2, b"2"), (0, 0, 0, b""), (5, 5, 1, b"3")], written);
    }

    #[test]
    fn writes_an_empty_store() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("empty.db");

        assert_eq!(1, make_snapshot(&path, &[]).unwrap());

        assert_eq!(
            0,
            verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress).unwrap().status.total_key
        );
    }

    #[test]
    fn rejects_impossible_changes_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db");
        for (changes, words) in [
            (vec![put("", "1")], "revision 2 has an empty key"),
            (vec![put("/a", "1"), deletion("/b")], "revision 3 deletes a key that does not exist"),
            (vec![put("/a", "1"), deletion("/a"), deletion("/a")], "revision 4 deletes"),
        ] {
            let error = make_snapshot(&path, &changes).unwrap_err();
            assert!(matches!(error, Error::InvalidArgument { .. }) && error.to_string().contains(words), "{error}");
            assert!(!path.exists());
        }
    }

    #[test]
    fn does_not_overwrite_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db");
        fs::write(&path, b"mine").unwrap();

        assert!(matches!(make_snapshot(&path, &[]).unwrap_err(), Error::ArchiveExists { .. }));

        assert_eq!(b"mine", fs::read(&path).unwrap().as_slice());
    }
}
