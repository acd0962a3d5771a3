//! Reads the `Incr` files of Gardener's etcd-backup-restore as change files. They are never written or deleted.
//!
//! `links` gives each file a [`ChangeFileName`], and `events` converts its content. All other code then treats it like a
//! file of our recorder that has no cluster id, leases, compactions or hashes. `order` finds where the revisions fall.
//!
//! Users, roles and compactions come from the `Full` file. Each change must follow from the version of its key before
//! it, which exposes the changes of another cluster. Gardener drops its unwritten changes at a `Full` file. The
//! revisions of this gap come from that file, its times are refused, and `log` only names the file.

mod events;
mod links;
mod order;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

pub use self::order::{Fall, Order};
use super::compression::{MAX_REVISION, corrupt_error};
use super::{ChangeFileName, ChangeLog, CompressedFile, ListedChangeFile};
use crate::base::error::Result;
use crate::repository::StoredBackup;
use crate::snapshot::file::decompress;
use crate::storage::{Dir, ListedFile, Location};

/// The revision of a new cluster. It has no event.
pub const EMPTY_REVISION: i64 = 1;

/// The parts of a file name such as `Incr-00004712-00004720-1767323045.gz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name {
    /// True for a snapshot, false for changes.
    pub is_full: bool,
    /// First revision.
    pub first_revision: i64,
    /// Last revision. A snapshot can also have later ones.
    pub last_revision: i64,
    /// Unix time in seconds.
    pub written_at: u64,
}

impl Name {
    /// Parses the last part of a path. Returns `None` for the names of other programs, and for unfinished copies.
    pub fn parse(path: &str) -> Option<Self> {
        let mut parts = path.rsplit('/').next()?.split('.');
        let [kind @ ("Full" | "Incr"), first, last, time] = parts.next()?.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let revision = |text: &str| text.parse().ok().filter(|revision| (0..=MAX_REVISION).contains(revision));
        let name = Self {
            is_full: kind == "Full",
            first_revision: revision(first)?.max(EMPTY_REVISION + 1),
            last_revision: revision(last)?,
            written_at: time.parse::<u32>().ok()?.into(),
        };
        let is_finished =
            parts.all(|part| matches!(part, "gz" | "zlib" | "Z" | "zst" | "xz" | "bz2" | "lz4" | "age" | "final"));
        (is_finished && (name.is_full || name.first_revision <= name.last_revision)).then_some(name)
    }

    /// Returns a value that grows in the order in which the files were written.
    fn place(&self) -> (u64, i64, bool) {
        (self.written_at, self.last_revision, self.is_full)
    }

    /// Returns the name of a file of Gardener, and the directory that has it together with the files before and after it.
    pub fn locate(file: &Location) -> Option<(Self, Location)> {
        let (name, dir) = (Self::parse(file.file_name()?)?, file.parent()?);
        let is_of_one_backup = dir.file_name().is_some_and(|name| name.starts_with("Backup-"));
        let old_layout = dir.parent().filter(|parent| is_of_one_backup && parent.file_name() == Some("v1"));
        Some((name, old_layout.unwrap_or(dir).join("")))
    }
}

impl ChangeLog {
    /// Returns the `Incr` files among `files`, whose names are paths in `root`. `backups` are the snapshots next to them.
    pub fn of_gardener(
        root: &Location,
        files: &[ListedFile],
        backups: &[StoredBackup],
    ) -> (Self, Vec<ListedChangeFile>) {
        let incrs: Vec<_> = files.iter().filter_map(|file| Some((file, Name::parse(&file.name)?))).collect();
        let fulls = backups.iter().filter_map(|backup| Name::parse(&backup.name));
        let names: Vec<_> = incrs.iter().map(|(_, name)| *name).chain(fulls).collect();
        let (mut paths, mut listed) = (HashMap::new(), Vec::new());
        for (position, name) in links::link(&names) {
            let Some((file, _)) = incrs.get(position) else { continue };
            paths.insert(name.id, file.name.clone());
            listed.push(ListedChangeFile { name, size: file.size, modified: name.last_arrival });
        }
        (Self { dir: Dir::new(root.clone()), incr_paths: Arc::new(paths), ..Self::open(root) }, listed)
    }
}

/// Returns a warning if the newest of Gardener's `Incr` files is not read, because of the end of its name.
pub fn warn_about_ignored(files: &[ListedFile]) -> Option<String> {
    let parse_start = |file: &ListedFile| {
        let numbers = file.name.rsplit('/').next()?.strip_prefix("Incr-")?.split(|one: char| !one.is_ascii_digit());
        Name::parse(&format!("Incr-{}", numbers.take(3).collect::<Vec<_>>().join("-")))
    };
    let rank = |file: &&ListedFile| Some((parse_start(file)?.written_at, Name::parse(&file.name).is_some()));
    let newest = files.iter().max_by_key(rank).filter(|file| Name::parse(&file.name).is_none())?;
    Some(format!(
        "the file {} is left out, because Gardener writes no such name. If it is complete, rename it",
        newest.name
    ))
}

/// Converts a stored file, which must have exactly the revisions from `first` to `last`. `path` is used in error messages.
///
/// # Errors
/// [`Error::Corrupt`](crate::Error::Corrupt) if the file is damaged, or exceeds a limit.
pub fn parse(path: &Path, stored: &[u8], first: i64, last: i64) -> Result<CompressedFile> {
    let content = decompress(stored).map_err(|error| corrupt_error(path, error.to_string()))?;
    events::convert(path, content, &(first..=last))
}

/// Finds overlapping files that have different changes with the same revision.
#[derive(Default)]
pub(super) struct Overlaps {
    /// The revisions that two files have, from the first to the one after the last.
    ranges: Vec<std::ops::Range<i64>>,
    hashes: HashMap<i64, blake3::Hash>,
}

impl Overlaps {
    pub(super) fn new(files: &[ChangeFileName]) -> Self {
        let ranges = files.iter().filter_map(|file| Some(file.incr_from?..file.first_revision));
        Self { ranges: ranges.filter(|range| !range.is_empty()).collect(), ..Self::default() }
    }

    /// Returns false if an earlier call had other changes for this revision.
    pub(super) fn agrees(&mut self, revision: i64, encoded: &[u8]) -> bool {
        !self.ranges.iter().any(|range| range.contains(&revision)) || {
            let hash = blake3::hash(encoded);
            *self.hashes.entry(revision).or_insert(hash) == hash
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_finished_files() {
        let expected =
            Name { is_full: false, first_revision: 5, last_revision: 123_456_789, written_at: 1_767_323_045 };
        for suffix in ["", ".gz", ".zlib", ".Z", ".gz.final"] {
            assert_eq!(Name::parse(&format!("v2/Incr-00000005-123456789-1767323045{suffix}")), Some(expected));
        }
        for other in [
            "Incr-00000005-00000007-1767323045.gz/0000000001",
            "Incr-00000005-00000007-1767323045.gz.part",
            "Incr-00000008-00000007-1767323045",
            "Incr-00000005-9223372036854775807-1767323045",
            "Incr-00000005-00000007",
        ] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
