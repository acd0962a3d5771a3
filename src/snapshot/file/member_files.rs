//! Finds the database of a data directory, and the files that can have newer writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use bbolt::{Database, ReadAt};

use super::SnapshotFile;
use crate::snapshot::raft::wal::read_wal_dir;
use crate::snapshot::schema::buckets;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The WAL of a member, and the other files next to its database.
#[derive(Debug)]
pub enum MemberFiles {
    /// The directory `member` on this machine.
    Dir(PathBuf),
    /// Copies from an archive of a data directory.
    Packed(PackedMember),
}

/// The files of a member that were found in an archive.
#[derive(Debug)]
pub struct PackedMember {
    /// The files in `member/wal` by their names, as temporary files.
    pub segments: BTreeMap<String, File>,
    /// The names of the databases in `member/snap`, and the paths that choose them in the archive.
    pub snap_files: Vec<(String, PathBuf)>,
    /// False if the archive has too many segments, so that some may be missing here.
    pub is_complete: bool,
}

/// Returns whether a file is a bbolt database without the bucket `key`.
pub(super) fn lacks_keys(source: impl ReadAt) -> bool {
    let is_key_bucket = |name: &[u8]| name == buckets::KEY || buckets::similar_bucket(name) == Some(buckets::KEY);
    let found = Database::open(source).and_then(|database| database.buckets());
    found.is_ok_and(|found| !found.iter().any(|bucket| is_key_bucket(bucket.name())))
}

/// Returns whether a stored file is a database without the bucket `key`. A file that can't be read may have keys.
pub fn is_keyless(database: &Location) -> bool {
    SnapshotFile::open_file(database, &Identities::default()).is_ok_and(|file| lacks_keys(&*file.source))
}

/// Returns whether the directory `member` has no data of the v3 API, and so belongs to no v3 member.
///
/// `etcdctl backup` writes such a directory, and the scripts of kubespray and KubeKey put it next to each snapshot.
/// The database of a real member can lose its bucket `key` too, by a lost write or a deletion. But its WAL still has
/// writes, and it must count as corrupt, so that no older snapshot takes its place. The WAL in a bucket is not read.
pub fn is_v2_backup(member: &Location) -> bool {
    let lacks_writes =
        |dir: &Path| read_wal_dir(&dir.join("wal")).is_ok_and(|wal| wal.defects.is_empty() && wal.writes_after(0) == 0);
    is_keyless(&member.join("snap/db")) && member.as_local().is_none_or(lacks_writes)
}

fn has_database(member: &Path) -> bool {
    member.join("snap/db").exists() && !is_v2_backup(&Location::local(member))
}

/// Returns the directory with `snap/db`, if `path` is a data directory or the directory `member` of one.
pub fn member_dir(path: &Path) -> Option<PathBuf> {
    [path.join("member"), path.to_owned()].into_iter().find(|dir| has_database(dir))
}

/// Returns the data directories directly in `path`, such as `etcd` or `default.etcd`, sorted.
pub fn data_dirs_in(path: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut dirs: Vec<_> = children.filter(|child| has_database(&child.join("member"))).collect();
    dirs.sort();
    dirs
}
