//! Writes the data directory with which a new member joins a running cluster.
//!
//! It has only a WAL with the ids. etcd then ignores `--initial-cluster` and `--initial-cluster-state`, which are
//! often wrong for a new member, and waits until the leader connects. etcd does not document this.

use std::path::Path;

use super::staged_member::create_dirs;
use crate::base::error::Result;
use crate::snapshot::raft::WalMetadata;
use crate::snapshot::raft::wal::write_empty_wal;
use crate::storage::disk::{DirDestination, StagedDir};

/// Creates `data_dir`, which must be missing or empty, for a member that the cluster already lists.
pub fn stage_join(data_dir: &Path, cluster_id: u64, member_id: u64, owner: (u32, u32)) -> Result<()> {
    let mut staged = StagedDir::create(DirDestination::check(data_dir, "data-dir", false)?, Some(owner))?;
    let member = staged.pinned_path().join("member");
    ["snap", "wal"].iter().try_for_each(|name| create_dirs(&member.join(name)))?;
    write_empty_wal(&member.join("wal"), WalMetadata { node_id: member_id, cluster_id })?;
    staged.seal()?;
    staged.commit()?;
    staged.sync_parents()?;
    staged.keep_new_dir();
    Ok(())
}
