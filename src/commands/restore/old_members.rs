//! Finds the data that the restored member had before, apart from the directory that the restore replaces.
//!
//! Data that can't be read is left out, because it must not prevent a restore.

use std::fs;
use std::path::{Path, PathBuf};

use crate::base::progress::NoProgress;
use crate::member::{MemberInspection, find_nearby, inspect_member_dir, read_stored_members};
use crate::snapshot::raft::BootstrapConfig;
use crate::storage::disk::is_old_dir_name;
use crate::storage::disk::side_dir::list_sides;

use super::options::DEFAULT_CLUSTER;

pub(super) fn inspect(dir: &Path) -> Option<MemberInspection> {
    inspect_member_dir(dir, None, false, &NoProgress).ok()
}

/// Returns the data that earlier restores and recoveries have kept: the directories `NAME.old-DATE`, and the side
/// directories in them and in the data directory.
///
/// These directories count, because a repeated restore replaces only the result of the first attempt.
pub(super) fn find_kept(data_dir: &Path) -> Vec<MemberInspection> {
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
pub(super) fn find_beside(data_dir: &Path, new: &BootstrapConfig) -> Vec<MemberInspection> {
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
        is_moved_aside(&old.data_dir, data_dir) || own_urls(old).is_some_and(|urls| urls.iter().any(is_new_url))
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
