//! Finds the data of a member near a path that has none.
//!
//! Some images keep `member` at the top of their volume, and others in a folder such as `data`. A path that misses the
//! data by one level looks like a member that has lost its data.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use super::unused::is_unused;
use crate::snapshot::file::is_v2_backup;
use crate::storage::Location;
use crate::storage::disk::side_dir::is_side_name;
use crate::storage::disk::{is_in_temp_dir, is_old_dir_name};

/// Number of directories above the path that are examined.
const MAX_LEVELS: usize = 3;
/// Number of entries that are examined in one directory.
const MAX_ENTRIES: usize = 1000;

/// Returns true if `data_dir` has the database directory or the WAL directory of a member.
pub fn has_member(data_dir: &Path) -> bool {
    ["member/snap", "member/wal"].iter().any(|path| data_dir.join(path).exists())
}

/// Returns true if `data_dir` has a member that is more than the remains of a failed first start.
pub fn has_data(data_dir: &Path) -> bool {
    has_member(data_dir) && !is_unused(data_dir, None)
}

/// Returns the data directories above the absolute `path`, directly in it, and beside it, in this order.
///
/// `path` need not exist. Unreadable directories, and old data that a restore or a recovery has kept, are left out.
pub fn find_nearby(path: &Path) -> Vec<PathBuf> {
    let above = || path.ancestors().skip(1).take(MAX_LEVELS);
    let beside = above().find(|parent| parent.exists()).map_or_default(list_candidates);
    let candidates = above().map(Path::to_owned).chain(list_candidates(path)).chain(beside);
    let is_member = |dir: &Path| has_data(dir) && !is_v2_backup(&Location::local(dir.join("member")));
    candidates.filter(|candidate| candidate != path && is_member(candidate)).collect()
}

/// Returns the sorted entries of `dir` that an etcd may use as its data directory.
fn list_candidates(dir: &Path) -> Vec<PathBuf> {
    let names = fs::read_dir(dir).into_iter().flatten().take(MAX_ENTRIES).flatten().map(|entry| entry.file_name());
    let mut paths: Vec<_> = names.filter(|name| !is_set_aside(name)).map(|name| dir.join(name)).collect();
    paths.sort_unstable();
    paths
}

fn is_set_aside(name: &OsStr) -> bool {
    let path = Path::new(name);
    is_side_name(name) || is_in_temp_dir(path) || path.file_stem().is_some_and(|stem| is_old_dir_name(name, stem))
}
