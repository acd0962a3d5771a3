//! Finds keys of the v2 API in the raft files of a member.

use std::io::Read;
use std::path::Path;

use super::verify::try_open;
use crate::snapshot::raft::snap::{MAX_SNAP_LEN, SnapFileContents, parse_snap};
use crate::snapshot::raft::v2::V2Log;
use crate::storage::disk::PinnedDir;

/// Returns whether the newest readable `.snap` file and the requests after it leave a key.
///
/// The WAL need not have a record of the file, because the keys of a member with a lost or corrupt WAL count too.
pub(super) fn has_v2_keys(snap_dir: &Path, log: V2Log) -> bool {
    let mut names = PinnedDir::open(snap_dir).and_then(|dir| dir.names()).unwrap_or_default();
    names.retain(|name| Path::new(name).extension().is_some_and(|extension| extension == "snap"));
    names.sort_unstable();
    let newest = names.iter().rev().find_map(|name| read_snap(&snap_dir.join(name))).unwrap_or_default();
    log.leaves_keys(newest.keys, newest.metadata.index)
}

fn read_snap(path: &Path) -> Option<SnapFileContents> {
    let (file, _) = try_open(path).ok()??;
    let mut bytes = Vec::new();
    file.take(MAX_SNAP_LEN).read_to_end(&mut bytes).ok()?;
    parse_snap(&bytes).ok()
}
