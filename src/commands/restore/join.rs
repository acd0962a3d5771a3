//! Writes the data directory with which a new member joins a running cluster.
//!
//! A member with a WAL ignores `--initial-cluster` and `--initial-cluster-state`, which are often wrong for a new
//! member. If the WAL has only the ids, the member waits until the leader connects, and answers at the
//! `--initial-advertise-peer-urls` of the leader. etcd does not document this. Where that setting is outdated, the member
//! also gets a [`Seed`], which lists the peers.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bbolt::{DatabasePatch, EntryMap};

use super::staged_member::create_dirs;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::Progress;
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::raft::snap::{V2Cluster, write_join_snap};
use crate::snapshot::raft::wal::write_join_wal;
use crate::snapshot::raft::{ConfState, SnapshotMetadata, WalMetadata};
use crate::snapshot::schema::{MetaBucketContents, StoredMember, buckets, parse_member_id};
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::Location;
use crate::storage::disk::{DirDestination, StagedDir};
use crate::storage::encryption::Identities;

/// The state of a cluster that already lists the new member, as its leader would send it.
#[derive(Debug, Clone)]
pub struct Seed {
    /// A snapshot of a member that had applied `index`.
    pub snapshot: PathBuf,
    /// A raft index after which the members have not changed.
    pub index: u64,
    /// The term at this index.
    pub term: u64,
    /// All members, also the new one.
    pub members: Vec<StoredMember>,
}

/// Creates `data_dir`, which must be missing or empty, for a member that the cluster already lists.
pub fn stage_join(
    data_dir: &Path,
    ids: WalMetadata,
    seed: Option<Seed>,
    owner: (u32, u32),
    progress: &dyn Progress,
) -> Result<()> {
    let mut staged = StagedDir::create(DirDestination::check(data_dir, "data-dir", false)?, Some(owner))?;
    let member = staged.pinned_path().join("member");
    ["snap", "wal"].iter().try_for_each(|name| create_dirs(&member.join(name)))?;
    let start = seed.map(|seed| write_seed(&member.join("snap"), seed, progress)).transpose()?;
    write_join_wal(&member.join("wal"), ids, start.as_ref())?;
    staged.seal()?;
    staged.commit()?;
    staged.sync_parents()?;
    staged.keep_new_dir();
    Ok(())
}

/// Writes the database and the `.snap` file, and returns the position of both.
fn write_seed(snap_dir: &Path, mut seed: Seed, progress: &dyn Progress) -> Result<SnapshotMetadata> {
    let path = snap_dir.join("db");
    let target = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
    let target = target.map_err(Error::io("creating", &path))?;
    let file = SnapshotFile::open(&Location::local(&seed.snapshot), &Identities::default())?;
    let snapshot = VerifiedSnapshot::extract(&file, &target, false, progress)?;
    let database = snapshot.database();
    let read = |name| buckets::bucket_entries(database, name).map_err(|error| read_error(error, &path));
    let mut meta: EntryMap = read(buckets::META)?.into_iter().collect();
    let mut fields = MetaBucketContents::default();
    for (key, value) in &meta {
        // The verification has parsed the same entries.
        let _ = fields.set_field(key, value);
    }
    // etcd 3.4 stores the index only with a write, and no etcd starts with a database behind its `.snap` file.
    let applied = fields.consistent_index.unwrap_or_default().max(seed.index);
    meta.insert(buckets::META_CONSISTENT_INDEX.to_vec(), applied.to_be_bytes().to_vec());
    let removed: Vec<u64> = read(buckets::MEMBERS_REMOVED)?.iter().flat_map(|(id, _)| parse_member_id(id)).collect();
    let version = read(buckets::CLUSTER)?.into_iter().find(|(key, _)| key == buckets::CLUSTER_VERSION);
    let version = version.and_then(|(_, value)| String::from_utf8(value).ok());

    let change = DatabasePatch { replace: BTreeMap::from([(buckets::META.to_vec(), meta)]), append: None };
    let pages = change.to_pages(database).map_err(|error| read_error(error, &path))?;
    let write = || -> io::Result<()> {
        target.set_len(database.size())?;
        target.write_all_at(&pages.tail, database.size())?;
        target.write_all_at(&pages.metas.concat(), 0)?;
        target.sync_all()
    };
    write().map_err(Error::io("writing", &path))?;

    seed.members.sort_unstable_by_key(|member| member.id);
    let ids = |is_learner| seed.members.iter().filter(|one| one.is_learner == is_learner).map(|one| one.id).collect();
    let conf_state = ConfState { learners: ids(true), ..ConfState::from_voters(ids(false)) };
    let metadata = SnapshotMetadata { conf_state, index: seed.index, term: seed.term };
    let cluster = V2Cluster { members: &seed.members, removed: &removed, version: version.as_deref() };
    write_join_snap(snap_dir, metadata.clone(), &cluster).map(|()| metadata)
}
