//! Finds the data that the restored member had before, apart from the directory that the restore replaces.
//!
//! Data that can't be read is left out, because it must not prevent a restore.

use std::fs;
use std::path::{Path, PathBuf};

use crate::base::advice::shell_word;
use crate::base::progress::NoProgress;
use crate::commands::risks::OldData;
use crate::member::{Identity, MemberInspection, Peer, Traces, find_nearby, inspect_member_dir, read_stored_members};
use crate::snapshot::raft::{BootstrapConfig, RESTORED_TERM};
use crate::storage::disk::is_old_dir_name;
use crate::storage::disk::side_dir::list_sides;

use super::inputs::RestoreInputs;
use super::options::DEFAULT_CLUSTER;

/// The data on this machine with which the restored member has run before.
#[derive(Default)]
pub(super) struct OldMembers {
    replaced: Option<MemberInspection>,
    beside: Vec<MemberInspection>,
    kept: Vec<MemberInspection>,
}

impl OldMembers {
    /// `source` is the cluster of the restored data.
    pub(super) fn find(inputs: &RestoreInputs<'_>, source: &Identity) -> Self {
        let data_dir = inputs.destination.data_dir.absolute_path();
        let beside = find_beside(data_dir, &inputs.options.bootstrap, source);
        Self { replaced: inputs.replaced_member.clone(), beside, kept: find_kept(data_dir) }
    }

    /// Returns the data with which the member has run last: the replaced data, or else the newest beside it.
    pub(super) fn last_used(&self) -> Option<&MemberInspection> {
        self.replaced.as_ref().or_else(|| self.beside.iter().max_by_key(|old| old.revision_with_wal))
    }

    /// Returns all data that clients may have seen.
    pub(super) fn served(&self) -> impl Iterator<Item = &MemberInspection> {
        self.replaced.iter().chain(&self.kept).chain(&self.beside).filter(|member| has_served(member))
    }
}

/// Returns false for restored data whose cluster has never had a leader, so that no client has seen it.
fn has_served(member: &MemberInspection) -> bool {
    // A restore writes one entry for each member, in the first term. A leader begins a later term.
    member.applied_index != Some(member.members.len() as u64) || member.end_term > Some(RESTORED_TERM)
}

/// Returns the facts about a member from which risks follow, apart from its locks.
pub(super) fn describe(member: &MemberInspection) -> OldData {
    let revision = member.revision_with_wal.unwrap_or_default();
    let name = member.name.clone().unwrap_or_default();
    OldData {
        place: format!("in {}", shell_word(&member.data_dir)),
        identity: Identity::of_member(member),
        own: own_urls(member).map(|urls| Peer { name, peer_urls: urls.to_vec() }),
        revision,
        has_keys: revision > 1 && has_served(member),
        auth_enabled: member.auth_enabled,
        traces: Traces::read(&member.data_dir),
        ..OldData::default()
    }
}

pub(super) fn inspect(dir: &Path) -> Option<MemberInspection> {
    inspect_member_dir(dir, None, false, &NoProgress).ok()
}

/// Returns the data that earlier restores and recoveries have kept: the directories `NAME.old-DATE`, and the side
/// directories in them and in the data directory.
///
/// These directories count, because a repeated restore replaces only the result of the first attempt.
fn find_kept(data_dir: &Path) -> Vec<MemberInspection> {
    let (Some(name), Some(parent)) = (data_dir.file_name(), data_dir.parent()) else { return Vec::new() };
    let siblings = fs::read_dir(parent).into_iter().flatten().flatten();
    siblings
        .filter(|entry| is_old_dir_name(&entry.file_name(), name))
        .flat_map(|entry| list_sides(&entry.path()).into_iter().chain([entry.path()]))
        .chain(list_sides(data_dir))
        .filter_map(|dir| inspect(&dir))
        .collect()
}

/// Returns the data of this member beside `data_dir`. etcdutl replaces no directory, so operators are used to moving
/// the old one away, or to restoring into a new one.
///
/// A name such as `etcd-prod` alone proves nothing, because it can also belong to another cluster on this machine.
fn find_beside(data_dir: &Path, new: &BootstrapConfig, source: &Identity) -> Vec<MemberInspection> {
    // All restores without flags have the default URL, so it identifies no member.
    let is_new_url = |url: &String| {
        new.initial_cluster != DEFAULT_CLUSTER && new.initial_advertise_peer_urls.split(',').any(|own| own == url)
    };
    // The database alone rules out other clusters, without a read of their WAL.
    let lists_member = |dir: &PathBuf| {
        let members = read_stored_members(&dir.join("member/snap/db"));
        members.is_ok_and(|members| members.iter().flat_map(|member| &member.peer_urls).any(is_new_url))
    };
    let candidates = find_nearby(data_dir).into_iter().filter(|dir| is_moved_aside(dir, data_dir) || lists_member(dir));
    let is_own = |old: &MemberInspection| {
        own_urls(old).is_some_and(|urls| urls.iter().any(is_new_url))
            || (is_moved_aside(&old.data_dir, data_dir) && old.in_use.is_none() && describe(old).is_related(source))
    };
    candidates.filter_map(|dir| inspect(&dir)).filter(is_own).collect()
}

/// Returns the peer URLs of a member, as its own data lists them.
pub(super) fn own_urls(member: &MemberInspection) -> Option<&[String]> {
    let mut listed = member.members.iter().chain(&member.log_members);
    listed.find(|one| Some(&one.id) == member.member_id.as_ref()).map(|own| &own.peer_urls[..])
}

/// Returns whether `dir` has a name that an operator gives to the old `data_dir`, such as `etcd.bak` or `etcd-0105`.
pub(super) fn is_moved_aside(dir: &Path, data_dir: &Path) -> bool {
    let (dir, data_dir) = (dir.to_string_lossy(), data_dir.to_string_lossy());
    let suffix = dir.strip_prefix(&*data_dir).and_then(|rest| rest.strip_prefix(['.', '-', '_']));
    // These endings belong to the usual names of data directories: `default.etcd` and `etcd-data`.
    suffix.is_some_and(|suffix| !["etcd", "data"].contains(&suffix) && !suffix.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_a_copy_from_another_data_directory() {
        let is_copy = |dir: &str| is_moved_aside(Path::new(dir), Path::new("/lib/m1"));
        assert_eq!(["/lib/m1.bak", "/lib/m1-20270105", "/lib/m1_old"].map(is_copy), [true; 3]);
        assert_eq!(["/lib/m1.etcd", "/lib/m1-data", "/lib/m10", "/lib/m1/default", "/lib"].map(is_copy), [false; 5]);
    }
}
