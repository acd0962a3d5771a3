//! Repositories: directories, or prefixes in a bucket, with all backups of a cluster.
//!
//! A repository contains ordinary archives, so other tools can copy and unpack them. It has no index file that can be
//! lost: the list of its files is the list of its backups.
//!
//! | file | content |
//! |---|---|
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.tar.zst` | an archive, as `backup FILE` writes it |
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.json` | its manifest, which is written last |
//! | `changes/...` | all changes of the cluster, see [`change_log`](crate::repository::changes) |
//! | `drills/20261217T070000Z-83d10e.json` | the result of a test restore |
//!
//! Each name ends with a random part. So all names are unique, and several machines can back up at the same time.
//!
//! A backup counts only if its manifest exists. So an interrupted backup is never listed.

mod catalog;
pub mod changes;
mod cluster_check;
mod drill;
mod nearest_revisions;
mod newer_changes;
mod problem;
mod prune;
mod recorded_ranges;
mod restoring;
mod retention;
mod revision;

use std::path::Path;
use std::{fs, io};

use serde::Serialize;

pub use self::catalog::StoredBackup;
use self::catalog::{
    BackupsAndOrphanedManifests, find_backups_and_orphaned_manifests, generate_backup_name, manifest_file_name,
};
use self::changes::ChangeLog;
pub use self::cluster_check::ClusterIdAndMembers;
pub use self::drill::DrillResult;
pub use self::newer_changes::{LATEST, NewerChanges, warn_about_newer_changes};
pub use self::problem::BackupProblem;
pub(crate) use self::problem::is_from_future;
pub use self::prune::{PruneDecision, PruneReport};
pub use self::recorded_ranges::{RecordedRevisionRange, find_end_of_saved_data};
pub use self::restoring::restore_from_file_or_repository;
pub use self::retention::KeepRules;
pub use self::revision::{Selection, SnapshotFileAtRevision, find_or_build_snapshot};
use crate::base::clock::{current_unix_seconds, format_rfc3339};
use crate::base::error::{Error, Result};
use crate::snapshot::file::Manifest;
use crate::storage::{Dir, Location};

/// Directory of the archives and their manifests.
const SNAPSHOT_DIR: &str = "snapshots";

/// A directory, or a prefix in a bucket, with the backups of one cluster.
#[derive(Debug, Clone)]
pub struct Repository {
    location: Location,
    snapshots: Dir,
    changes: ChangeLog,
    drills: Dir,
}

/// Content of the manifest file next to an archive.
#[derive(Serialize)]
struct ManifestFileContent<'a> {
    /// Size of the archive in bytes.
    archive_size: u64,
    /// The manifest in the archive.
    #[serde(flatten)]
    manifest: &'a Manifest,
}

impl Repository {
    /// Returns the repository at `location`. Sends no request, and does not check that the repository exists.
    #[must_use]
    pub fn open(location: &Location) -> Self {
        Self {
            location: location.clone(),
            snapshots: Dir::new(location.join(SNAPSHOT_DIR)),
            changes: ChangeLog::open(location),
            drills: Dir::new(location.join(drill::DRILL_DIR)),
        }
    }

    /// Returns the repository at `location` if it ends with a slash or is a local directory. Does not check that the
    /// repository exists. Returns `None` for snapshot files, and for data directories of etcd.
    #[must_use]
    pub fn detect(location: &Location) -> Option<Self> {
        let path = location.as_local();
        let is_dir = location.ends_with_slash() || path.is_some_and(Path::is_dir);
        let is_data_dir = path.is_some_and(|path| path.join("member/snap/db").exists());
        (is_dir && !is_data_dir).then(|| Self::open(location))
    }

    /// Returns the location of the repository.
    #[must_use]
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Returns the recorded changes.
    #[must_use]
    pub fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// Lists all backups that have an archive and a manifest. The oldest backup is the first. The backups are not
    /// checked, so their field `problem` is `None`.
    pub fn list_unchecked_backups(&self) -> Result<Vec<StoredBackup>> {
        Ok(self.list_backups_and_orphaned_manifests()?.backups)
    }

    fn list_backups_and_orphaned_manifests(&self) -> Result<BackupsAndOrphanedManifests> {
        let files = self.snapshots.list()?;
        if files.is_empty()
            && let Some(path) = self.location.as_local()
        {
            fs::read_dir(path).map_err(Error::io("opening", path))?;
        }
        Ok(find_backups_and_orphaned_manifests(&files, |name| self.snapshots.join(name)))
    }

    /// Returns the newest backup. With `at` (Unix time in seconds), later backups are ignored.
    ///
    /// With `revision`, returns the oldest backup that has this revision, because a newer one may have compacted it.
    /// After a restore of the cluster, only the backups since the restore are searched. If none of them has the
    /// revision, the newest backup is returned.
    ///
    /// # Errors
    /// [`Error::NotASnapshot`] if there is no complete backup. [`Error::InvalidArgument`] if all backups are later than
    /// `at`, and if the newest backup is from the future.
    pub fn find_backup(&self, at: Option<u64>, revision: Option<i64>) -> Result<StoredBackup> {
        let mut backups = self.list_unchecked_backups()?;
        if let (Some(at), Some(oldest)) = (at, backups.first()) {
            if oldest.created_at > at {
                return Err(Error::invalid_argument(format!(
                    "--at: {} has no backup from {} or earlier; the oldest one is {}",
                    self.location,
                    format_rfc3339(at),
                    oldest.name
                )));
            }
            backups.retain(|backup| backup.created_at <= at);
        }
        let newest = backups.pop().ok_or_else(|| Error::NotASnapshot {
            path: self.location.to_path(),
            reason: "it is a directory without a complete backup; check the path. Archives without a .json file are \
                     not listed: pass the path of one"
                .to_owned(),
        })?;
        if is_from_future(newest.created_at) {
            return Err(Error::invalid_argument(format!(
                "{} is from the future, so it may not be the newest backup: correct the clock of this machine, \
                 delete this backup if its time is wrong, or pass the path of one backup in {}",
                newest.name,
                self.snapshots.location()
            )));
        }
        let Some(revision) = revision else { return Ok(newest) };
        // After a restore, the cluster uses old revisions again for other data. So the search ends at an older backup
        // with a higher revision.
        let mut found = newest;
        while let Some(older) = backups.pop_if(|older| (revision..=found.revision).contains(&older.revision)) {
            found = older;
        }
        Ok(found)
    }

    /// Returns a new, unique path for the archive of a backup, and creates the directory of the path. `extension` is
    /// for example `tar.zst`.
    pub fn create_dir_and_choose_archive_path(&self, revision: i64, extension: &str) -> Result<Location> {
        self.snapshots.create_dir_if_missing()?;
        let name = generate_backup_name(current_unix_seconds(), revision);
        Ok(self.snapshots.join(&format!("{name}.{extension}")))
    }

    /// Writes the manifest of a backup whose archive is complete. The backup is listed from now on.
    ///
    /// # Errors
    /// [`Error::Io`], also if the store returns another manifest than was sent. Then the manifest is deleted.
    pub fn add_manifest(&self, archive_path: &Path, archive_size: u64, manifest: &Manifest) -> Result<()> {
        let file_name = archive_path.file_name().unwrap_or_default().to_string_lossy();
        let backup_name = file_name.split_once('.').map_or(&*file_name, |(name, _)| name);
        let text = serde_json::to_vec_pretty(&ManifestFileContent { archive_size, manifest })
            .map_err(|error| Error::io("describing", archive_path)(error.into()))?;
        let name = manifest_file_name(backup_name);
        self.snapshots.create(&name, &text)?;
        // A manifest that can't be read is accepted, because the store has confirmed the write.
        let differs = |stored: Vec<u8>| stored != text && self.snapshots.confirm_len(&name, stored.len()).is_ok();
        if self.snapshots.read(&name).is_ok_and(differs) {
            // If the deletion fails, `check` reports a manifest that is not valid.
            let _ = self.snapshots.delete_if_exists(&name);
            let message =
                "the store has other data than was sent; try again, and check the server if this happens again";
            return Err(Error::io("checking", &self.snapshots.join(&name).to_path())(io::Error::other(message)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::progress::NoProgress;
    use crate::storage::encryption::Identities;

    fn add_backups(path: &Path, backups: &[(&str, bool)]) {
        fs::create_dir_all(path.join(SNAPSHOT_DIR)).unwrap();
        for (name, is_complete) in backups {
            fs::write(path.join(SNAPSHOT_DIR).join(format!("{name}.tar.zst")), "archive").unwrap();
            if *is_complete {
                fs::write(path.join(SNAPSHOT_DIR).join(format!("{name}.json")), r#"{"archive_size": 7}"#).unwrap();
            }
        }
    }

    fn find_newest_backup(path: &Path) -> Result<StoredBackup> {
        Repository::open(&Location::local(path)).find_backup(None, None)
    }

    #[test]
    fn finds_the_newest_complete_backup_or_the_oldest_with_a_revision() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["20201217T060000Z-r10-4f2a9c", "20201217T070000Z-r20-4f2a9c", "20201217T080000Z-r30-4f2a9c"];
        add_backups(dir.path(), &[(names[0], true), (names[1], true), (names[2], false)]);
        let repository = Repository::open(&Location::local(dir.path()));

        for (revision, name) in [(None, names[1]), (Some(9), names[0]), (Some(11), names[1]), (Some(40), names[1])] {
            let found = repository.find_backup(None, revision).unwrap();
            assert_eq!(found.location.to_path(), dir.path().join(SNAPSHOT_DIR).join(format!("{name}.tar.zst")));
        }
    }

    #[test]
    fn a_time_needs_a_repository() {
        let file = Location::local("etcd.tar.zst");
        let find = |at| {
            find_or_build_snapshot(&file, Selection { at, ..Selection::default() }, &Identities::default(), &NoProgress)
        };

        assert_eq!(find(None).unwrap().location, file);
        assert!(find(Some(0)).unwrap_err().to_string().contains("etcd.tar.zst is a single file"));
    }

    #[test]
    fn finds_the_newest_backup_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["20201214T000000Z-r10-4f2a9c", "20201214T000100Z-r20-4f2a9c", "99990101T000000Z-r30-4f2a9c"];
        add_backups(dir.path(), &names.map(|name| (name, true)));
        let repository = Repository::open(&Location::local(dir.path()));
        let first_time = 1_607_904_000;

        for (at, revision, name) in
            [(0, None, names[0]), (59, None, names[0]), (60, None, names[1]), (60, Some(5), names[0])]
        {
            assert_eq!(repository.find_backup(Some(first_time + at), revision).unwrap().name, name);
        }
        let error = repository.find_backup(Some(first_time - 1), None).unwrap_err().to_string();
        assert!(error.contains("no backup from 2020-12-13T23:59:59Z or earlier; the oldest one is 2020"), "{error}");
    }

    #[test]
    fn searches_a_revision_only_in_the_backups_since_a_restore() {
        let dir = tempfile::tempdir().unwrap();
        let names = [
            "20201217T060000Z-r10-4f2a9c",
            "20201217T070000Z-r20-4f2a9c",
            "20201217T080000Z-r5-4f2a9c",
            "20201217T090000Z-r15-4f2a9c",
        ];
        add_backups(dir.path(), &names.map(|name| (name, true)));
        let repository = Repository::open(&Location::local(dir.path()));

        for (revision, name) in [(4, names[2]), (8, names[3]), (18, names[3])] {
            assert_eq!(repository.find_backup(None, Some(revision)).unwrap().name, name);
        }
    }

    #[test]
    fn refuses_a_newest_backup_from_the_future() {
        let dir = tempfile::tempdir().unwrap();
        add_backups(dir.path(), &[("20201217T060000Z-r10-4f2a9c", true), ("99990101T000000Z-r20-4f2a9c", true)]);

        let error = find_newest_backup(dir.path()).unwrap_err().to_string();

        assert!(error.contains("99990101T000000Z-r20-4f2a9c is from the future"), "{error}");
    }

    #[test]
    fn warns_about_backup_from_the_future() {
        let dir = tempfile::tempdir().unwrap();
        add_backups(dir.path(), &[("99990101T000000Z-r20-4f2a9c", true)]);
        let cluster = ClusterIdAndMembers { cluster_id: "a1".to_owned(), members: Vec::new() };

        let warnings = Repository::open(&Location::local(dir.path())).check_new_backup(&cluster, false).unwrap();

        assert!(warnings.iter().any(|warning| warning.contains("correct the clock of this machine")), "{warnings:?}");
    }

    #[test]
    fn explains_missing_and_empty_repositories() {
        let dir = tempfile::tempdir().unwrap();

        let error = find_newest_backup(dir.path()).unwrap_err().to_string();
        assert!(error.contains("without a complete backup"), "{error}");
        let error = find_newest_backup(&dir.path().join("absent/")).unwrap_err().to_string();
        assert!(error.starts_with("opening") && error.contains("absent"), "{error}");
    }
}
