//! Tells what an interrupted backup or deletion has left from files that were lost.
//!
//! A backup has two files, so a kill or a full disk can leave only one of them. But an incomplete copy looks the same:
//! its archive may be the only good backup, and its missing archive must be reported. So each command leaves a proof
//! while it works:
//!
//! | file | exists |
//! |---|---|
//! | `NAME.uploading` | from before the archive `NAME` appears until its manifest is written |
//! | `NAME.deleting` | while `prune` deletes the backups that this file lists, of which `NAME` is the first |
//!
//! No command fails for these files. A disk may be full, and a key or a retention lock may forbid their deletion.

use std::collections::BTreeSet;
use std::path::Path;

use super::catalog::{Catalog, manifest_name, parse_backup_name};
use super::{Repository, StoredBackup, Survey, backup_name};
use crate::base::error::Result;
use crate::storage::ListedFile;

const UPLOADING: &str = "uploading";
const DELETING: &str = "deleting";

/// Seconds after its start for which a backup without a manifest may still be running.
const MAX_RUNNING_AGE: u64 = 24 * 60 * 60;

/// The proofs in a repository, and the manifests that they explain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leftovers {
    /// The file names of the manifests whose archives `prune` has deleted.
    pub manifests: Vec<String>,
    /// The backups with a file `NAME.uploading`.
    uploads: BTreeSet<String>,
    /// The backups with a file `NAME.deleting`.
    deletions: BTreeSet<String>,
}

impl Leftovers {
    pub(super) fn new(files: &[ListedFile]) -> Self {
        let find = |extension| {
            let names = files.iter().filter_map(|file| file.name.strip_suffix(extension)?.strip_suffix('.'));
            names.filter(|name| parse_backup_name(name).is_some()).map(str::to_owned).collect()
        };
        Self { manifests: Vec::new(), uploads: find(UPLOADING), deletions: find(DELETING) }
    }

    /// Returns whether an archive without a manifest is from a backup that has ended before it wrote one.
    pub fn is_abandoned(&self, archive: &StoredBackup, now: u64) -> bool {
        self.uploads.contains(&archive.name) && has_ended(&archive.name, now)
    }
}

fn has_ended(name: &str, now: u64) -> bool {
    parse_backup_name(name).is_some_and(|(started_at, _)| now.saturating_sub(started_at) > MAX_RUNNING_AGE)
}

impl Repository {
    /// Notes that an archive is about to appear. The file is empty, so that it fits on a full disk.
    pub fn begin_upload(&self, name: &str) {
        self.add_proof(name, UPLOADING, b"");
    }

    /// Notes that a backup has its manifest.
    pub fn end_upload(&self, name: &str) {
        self.delete_proof(name, UPLOADING);
    }

    /// Returns whether a `prune` has begun to delete a backup, or was killed while it did.
    pub(super) fn is_being_deleted(&self, name: &str, leftovers: &Leftovers) -> bool {
        let read = |first| self.snapshots.read_json::<BTreeSet<String>>(&format!("{first}.{DELETING}"));
        leftovers.deletions.iter().any(|first| matches!(read(first), Ok(Some(Ok(names))) if names.contains(name)))
    }

    /// Deletes archives and manifests that are no backup, and then the proofs that explain no file any more.
    ///
    /// `unlisted` are all archives without a manifest. `is_listed` says whether a backup is complete.
    pub fn delete_leftovers(
        &self,
        file_names: &[String],
        leftovers: &Leftovers,
        unlisted: &[StoredBackup],
        is_listed: impl Fn(&str) -> bool,
        now: u64,
    ) -> Result<()> {
        self.snapshots.delete_all(file_names.iter().cloned())?;
        let deleted: BTreeSet<_> = file_names.iter().map(|file| backup_name(Path::new(file))).collect();
        let stays = |name: &String| !deleted.contains(name) && unlisted.iter().any(|archive| archive.name == *name);
        for name in leftovers.uploads.iter().filter(|name| is_listed(name) || (has_ended(name, now) && !stays(name))) {
            self.end_upload(name);
        }
        if leftovers.manifests.iter().all(|manifest| file_names.contains(manifest)) {
            leftovers.deletions.iter().for_each(|name| self.delete_proof(name, DELETING));
        }
        Ok(())
    }

    /// Moves the manifests whose archives `prune` has deleted from the orphans to the leftovers.
    pub(super) fn explain_orphans(&self, Catalog { orphans, leftovers, .. }: &mut Catalog) {
        for name in &leftovers.deletions {
            if orphans.is_empty() {
                return;
            }
            match self.snapshots.read_json::<BTreeSet<String>>(&format!("{name}.{DELETING}")) {
                Ok(Some(Ok(names))) => {
                    let deleted = orphans.extract_if(.., |file| names.contains(&backup_name(Path::new(&file.name))));
                    leftovers.manifests.extend(deleted.map(|file| file.name));
                }
                // That deletion has ended since the listing.
                Ok(None) => orphans.retain(|file| !matches!(self.snapshots.try_read(&file.name), Ok(None))),
                Ok(Some(Err(_))) | Err(_) => log::info!("{name}.{DELETING} can't be read"),
            }
        }
    }

    fn add_proof(&self, name: &str, extension: &str, content: &[u8]) {
        if let Err(error) = self.snapshots.write(&format!("{name}.{extension}"), content) {
            log::info!("{name}.{extension} was not written: {error}");
        }
    }

    fn delete_proof(&self, name: &str, extension: &str) {
        if let Err(error) = self.snapshots.delete(&format!("{name}.{extension}")) {
            log::info!("{name}.{extension} stays: {error}");
        }
    }
}

impl Survey<'_> {
    /// Deletes backups, unless [`Self::find_changed`] returns names. The manifests go last, because an archive without one
    /// would have to stay.
    ///
    /// The proof precedes that listing, and `pin` looks for the proof after its pin. So one of the two sees the other.
    pub fn delete_backups(&self, backups: &[&StoredBackup]) -> Result<BTreeSet<String>> {
        let (Some(first), repository) = (backups.first(), self.repository()) else { return Ok(BTreeSet::new()) };
        let names: Vec<_> = backups.iter().map(|backup| backup.name.as_str()).collect();
        repository.add_proof(&first.name, DELETING, serde_json::json!(names).to_string().as_bytes());
        let changed = self.find_changed(backups);
        if changed.as_ref().is_ok_and(BTreeSet::is_empty) {
            let archives = backups.iter().filter_map(|backup| backup.location.file_name());
            repository.snapshots.delete_all(archives.map(str::to_owned))?;
            repository.snapshots.delete_all(names.into_iter().map(manifest_name))?;
        }
        repository.delete_proof(&first.name, DELETING);
        changed
    }
}
