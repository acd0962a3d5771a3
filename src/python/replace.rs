//! The Python functions with which a member is replaced.

use std::path::PathBuf;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::PyAccess;
use super::work::PyStartableTask;
use crate::base::error::Result;
use crate::base::progress::NoProgress;
use crate::client::{MemberChange, change_members};
use crate::commands::restore::{self, Seed};
use crate::snapshot::raft::WalMetadata;
use crate::snapshot::schema::StoredMember;

fn change(access: PyAccess, change: MemberChange) -> Result<PyStartableTask> {
    let access = access.into_access()?;
    let work = |_| async move { change_members(&access, change).await };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

#[pyfunction]
#[pyo3(signature = (member_id, *, access))]
pub(super) fn remove_member(member_id: u64, access: PyAccess) -> Result<PyStartableTask> {
    change(access, MemberChange::Remove(member_id))
}

#[pyfunction]
#[pyo3(signature = (peer_urls, *, access))]
pub(super) fn add_learner(peer_urls: Vec<String>, access: PyAccess) -> Result<PyStartableTask> {
    change(access, MemberChange::AddLearner(peer_urls))
}

#[pyfunction]
#[pyo3(signature = (member_id, *, access))]
pub(super) fn promote_member(member_id: u64, access: PyAccess) -> Result<PyStartableTask> {
    change(access, MemberChange::Promote(member_id))
}

/// The arguments of a [`Seed`]. Each member is its id, name, peer URLs, client URLs and whether it is a learner.
type SeedFromPython = (PathBuf, u64, u64, Vec<(u64, String, Vec<String>, Vec<String>, bool)>);

#[pyfunction]
#[pyo3(signature = (data_dir, *, cluster_id, member_id, owner, seed=None))]
pub(super) fn stage_join(
    py: Python<'_>,
    data_dir: PathBuf,
    cluster_id: u64,
    member_id: u64,
    owner: (u32, u32),
    seed: Option<SeedFromPython>,
) -> PyResult<()> {
    let to_member =
        |(id, name, peer_urls, client_urls, is_learner)| StoredMember { id, peer_urls, is_learner, name, client_urls };
    let seed = seed.map(|(snapshot, index, term, members)| Seed {
        snapshot,
        index,
        term,
        members: members.into_iter().map(to_member).collect(),
    });
    let ids = WalMetadata { node_id: member_id, cluster_id };
    Ok(py.detach(|| restore::stage_join(&data_dir, ids, seed, owner, &NoProgress))?)
}
