//! Parses the bucket `meta` of an etcd database, which has the raft index, the raft term, the compaction revisions and
//! the storage version.

use bbolt::{Bucket, Database, Defect, ReadAt, ReadError};

use super::{Malformed, Revision, RevisionKey, buckets};
use crate::base::version::EtcdVersion;

/// Newest storage version (etcd release) that this program can read. Later etcd releases may change the format of the
/// database.
pub const NEWEST_STORAGE_VERSION: &str = "3.7.0";

/// Contents of the bucket `meta` of an etcd database.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MetaBucketContents {
    /// Raft index of the last entry that etcd applied to the database.
    pub consistent_index: Option<u64>,
    /// Raft term of the last entry that etcd applied to the database. Since etcd 3.5.
    pub term: Option<u64>,
    /// Raft membership: a `raftpb.ConfState` as JSON. Since etcd 3.5.
    pub conf_state: Option<String>,
    /// Storage version of the database, such as `3.6.0`. Since etcd 3.6.
    pub storage_version: Option<String>,
    /// Revision of the last requested compaction.
    pub scheduled_compact: Option<Revision>,
    /// Revision of the last finished compaction.
    pub finished_compact: Option<Revision>,
}

/// Revision of an empty etcd store. The first write of a client gets revision 2.
const FIRST_REVISION: i64 = 1;

impl MetaBucketContents {
    /// Reads the bucket `meta`, and leaves out its malformed entries.
    pub fn read_valid<R: ReadAt>(database: &Database<R>) -> Result<Self, ReadError> {
        let mut meta = Self::default();
        for (key, value) in buckets::bucket_entries(database, buckets::META)? {
            let _ = meta.set_field(&key, &value);
        }
        Ok(meta)
    }

    /// Parses one entry of bucket `meta`, and stores the value in the field that corresponds to `key`. Unknown keys are
    /// ignored.
    pub fn set_field(&mut self, key: &[u8], value: &[u8]) -> Result<(), Malformed> {
        let mut set_field = || -> Result<(), Malformed> {
            match key {
                buckets::META_CONSISTENT_INDEX => self.consistent_index = Some(parse_u64(value)?),
                buckets::META_TERM => self.term = Some(parse_u64(value)?),
                buckets::META_CONF_STATE => self.conf_state = Some(parse_text(value)?),
                buckets::META_STORAGE_VERSION => self.storage_version = Some(parse_text(value)?),
                buckets::META_SCHEDULED_COMPACT => {
                    self.scheduled_compact = Some(Revision::parse(value)?);
                }
                buckets::META_FINISHED_COMPACT => {
                    self.finished_compact = Some(Revision::parse(value)?);
                }
                _ => {}
            }
            Ok(())
        };
        set_field().map_err(|error| format!("meta {}: {error}", String::from_utf8_lossy(key)))
    }

    /// Returns the last compacted revision. Returns `None` if there was no compaction.
    pub fn compact_revision(&self) -> Option<i64> {
        // etcd ignores a scheduled compaction of revision 0.
        let scheduled = self.scheduled_compact.filter(|revision| revision.main > 0);
        scheduled.max(self.finished_compact).map(|revision| revision.main)
    }

    /// Returns the current revision that an etcd server has after it starts with the database. `last_key_revision` is
    /// the main revision of the last entry in bucket `key`.
    ///
    /// The start revision is the maximum of `last_key_revision` and both compaction revisions, because a compaction may
    /// have removed the last entries. An empty store has revision 1 (`NewStore` and `restore` in etcd's `kvstore.go`).
    /// Some older releases start at a lower revision: see [`Self::min_start_revision`].
    pub fn start_revision(&self, last_key_revision: i64) -> i64 {
        let main = |revision: Option<Revision>| revision.map_or(0, |revision| revision.main);
        [main(self.scheduled_compact), main(self.finished_compact), FIRST_REVISION]
            .into_iter()
            .fold(last_key_revision, i64::max)
    }

    /// Returns the revision at which etcd starts with this database. If releases differ, returns the lowest one.
    ///
    /// An unfinished compaction may have removed the entries with the highest revisions. etcd releases before 3.4.32
    /// and 3.5.14 do not count the revision of such a compaction when they compute the current revision at their start
    /// (etcd pull requests 17864 and 17865).
    pub fn min_start_revision(&self, last_key_revision: i64) -> i64 {
        Self { finished_compact: self.finished_compact, ..Self::default() }.start_revision(last_key_revision)
    }

    /// Returns the storage version of the database if this program does not support it, because it is newer than
    /// [`NEWEST_STORAGE_VERSION`].
    pub fn unsupported_version(&self) -> Option<&str> {
        let minor_version = |version: &str| EtcdVersion::parse(version).map(|version| (version.major, version.minor));
        let known = minor_version(NEWEST_STORAGE_VERSION)?;
        self.storage_version.as_deref().filter(|found| minor_version(found).is_some_and(|found| found > known))
    }
}

/// Parses a big-endian u64, which is the format of numbers in the buckets `meta` and `auth`.
pub fn parse_u64(value: &[u8]) -> Result<u64, Malformed> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| format!("a number has {} bytes instead of 8", value.len()))
}

fn parse_text(value: &[u8]) -> Result<String, Malformed> {
    std::str::from_utf8(value).map(str::to_owned).map_err(|_| "not UTF-8".to_owned())
}

/// Returns a raft membership with the given voters and no learners, as JSON (`raftpb.ConfState`).
pub fn conf_state_json(voter_ids: &[u64]) -> String {
    let ids: Vec<String> = voter_ids.iter().map(u64::to_string).collect();
    format!(r#"{{"voters":[{}],"auto_leave":false}}"#, ids.join(","))
}

/// The bucket `key`, the content of bucket `meta`, and the last revision of an etcd database.
pub struct KeySpace {
    /// Handle of the bucket `key`, for reading its entries.
    pub key_bucket: Bucket,
    /// Content of bucket `meta`.
    pub meta: MetaBucketContents,
    /// Main revision of the last entry in bucket `key`, 0 if the bucket is empty.
    pub last_key_revision: i64,
}

/// Opens the bucket `key`, and reads the bucket `meta` and the last key of bucket `key`. The rest of the database is
/// not read.
///
/// # Errors
/// A failed read, or the first defect in the pages that are read.
pub fn open_key_space<R: ReadAt>(database: &Database<R>) -> Result<KeySpace, ReadError> {
    let key_bucket = require_bucket(database, buckets::KEY)?;
    let mut meta = MetaBucketContents::default();
    for (name, value) in database.entries(&require_bucket(database, buckets::META)?)? {
        meta.set_field(&name, &value).map_err(|message| Defect::new("meta-malformed", message))?;
    }
    let last = database.last_entry(&key_bucket)?.map(|(last, _)| RevisionKey::parse(&last)).transpose();
    let last = last.map_err(|message| Defect::new("revision-malformed", message))?;
    Ok(KeySpace { key_bucket, meta, last_key_revision: last.map_or(0, |last| last.revision.main) })
}

fn require_bucket<R: ReadAt>(database: &Database<R>, name: &[u8]) -> Result<Bucket, ReadError> {
    database.bucket(name)?.ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        Defect::new("bucket-missing", format!("the bucket `{name}` is missing, so this is not an etcd database")).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_revision_is_the_highest_of_last_key_and_compactions() {
        let mut meta = MetaBucketContents::default();
        assert_eq!(7, meta.start_revision(7));
        assert_eq!(1, meta.start_revision(0), "an empty store");

        meta.set_field(buckets::META_SCHEDULED_COMPACT, &Revision { main: 9, sub: 0 }.to_bytes()).unwrap();
        meta.set_field(buckets::META_FINISHED_COMPACT, &Revision { main: 8, sub: 0 }.to_bytes()).unwrap();

        assert_eq!(9, meta.start_revision(7));
        assert_eq!(12, meta.start_revision(12));
        assert_eq!(
            [8, 9],
            [7, 9].map(|last_key_revision| meta.min_start_revision(last_key_revision)),
            "what is scheduled does not count"
        );
    }

    #[test]
    fn names_the_key_of_a_malformed_number() {
        let error = MetaBucketContents::default().set_field(buckets::META_TERM, b"\x01").unwrap_err();

        assert_eq!("meta term: a number has 1 bytes instead of 8", error);
    }

    #[test]
    fn writes_the_conf_state_exactly_like_etcd() {
        assert_eq!(
            r#"{"voters":[15885997446024340187],"auto_leave":false}"#,
            conf_state_json(&[15_885_997_446_024_340_187])
        );
    }
}
