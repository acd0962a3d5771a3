//! Finds the database of a data directory, and the files that can have newer writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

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

/// Returns the directory with `snap/db`, if `path` is a data directory or the directory `member` of one.
pub fn member_dir(path: &Path) -> Option<PathBuf> {
    [path.join("member"), path.to_owned()].into_iter().find(|dir| dir.join("snap/db").exists())
}

/// Returns the data directories directly in `path`, such as `etcd` or `default.etcd`, sorted.
pub fn data_dirs_in(path: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut dirs: Vec<_> = children.filter(|child| child.join("member/snap/db").exists()).collect();
    dirs.sort();
    dirs
}
