//! Repositories: directories, or prefixes in a bucket, with all backups of a cluster.
//!
//! A repository contains ordinary archives, so other tools can copy and unpack them. It has no index file that can be
//! lost: the list of its files is the list of its backups.
//!
//! | file | content |
//! |---|---|
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.tar.zst` | an archive, as `backup FILE` writes it |
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.json` | its manifest, which is written last |
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.reset`, `.no-quorum` and others | see [`marks`] |
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.history-1f2e3d4c-2` | see [`history`] |
//! | `changes/...` | all changes of the cluster, see [`changes`] |
//! | `hashes/...` | the hash of each encrypted change file |
//! | `drills/20261217T070000Z-83d10e.json` | the result of a test restore |
//! | `reverts/20261217T080000Z-5c01d7.json` | the writes of a `revert` |
//!
//! Each name ends with a random part. So all names are unique, and several machines can back up at the same time.
//!
//! A backup counts only if its manifest exists. So an interrupted backup is never listed.
//!
//! A directory with the backups of another tool is a repository for reading, see [`foreign`].
//!
//! A [`Survey`] lists a [`Repository`] once. Its [`Timeline`](timeline::Timeline) decides what can be restored.
//! [`choose()`] turns the choice of the timeline into a [`Source`], which a command reads or restores.

mod around;
#[cfg(feature = "client")]
mod bare_url;
mod catalog;
pub mod changes;
mod choose;
mod cluster_check;
pub mod continuity;
#[cfg(feature = "client")]
pub mod copy;
mod dangers;
mod drill;
mod earlier;
mod events;
mod expected;
mod folder;
pub mod foreign;
pub mod history;
mod integrity;
pub mod inventory;
mod leftovers;
mod logins;
mod manifest;
pub mod marks;
mod named;
mod peers;
mod pins;
mod plaintext;
mod policy;
mod rejection;
mod reverts;
mod role;
mod search;
mod sighting;
mod source;
mod survey;
mod tail;
#[cfg(test)]
pub(crate) mod tests;
pub mod timeline;

use std::fs;
use std::path::Path;

#[cfg(feature = "client")]
pub use self::bare_url::{Purpose, is_bare_url, resolve_url};
pub(crate) use self::catalog::new_backup_name;
use self::catalog::{Catalog, new_ordered_name};
pub use self::catalog::{StoredBackup, backup_name};
use self::changes::ChangeLog;
pub use self::choose::{Chosen, Findings, OpenData, Peers, Policy, Request, SeenRevision, choose, open_reader, read};
pub use self::cluster_check::{Admission, ClusterIdentity};
pub use self::dangers::{Danger, Held};
pub use self::drill::DrillResult;
pub use self::earlier::{Earlier, open_earlier};
pub use self::events::{Audience, Events};
pub use self::expected::Expected;
pub use self::folder::{Folder, Kind as FolderKind};
pub use self::integrity::Checked;
pub use self::leftovers::Leftovers;
pub use self::logins::Logins;
pub use self::manifest::{NewManifest, StoredManifest};
pub use self::named::resolve_name;
pub use self::pins::Pin;
#[cfg(feature = "client")]
pub use self::plaintext::explain_denied_listing;
pub use self::policy::KeepRules;
pub(crate) use self::rejection::log_rejection;
pub use self::reverts::{KeyHash, RevertNote};
pub use self::role::IS_COPY;
pub use self::search::{Archive, Selection, means_data_dir, newest_archive};
pub use self::sighting::Sighting;
pub use self::source::{Composite, Source};
pub use self::survey::{Budget, Survey, is_refusal};
pub use self::timeline::LATEST;
use crate::base::error::{Error, Result};
use crate::snapshot::file::member_dir;
use crate::storage::disk::{check_mounted, warn_about_mount};
use crate::storage::{Dir, Location};

/// Directory of the archives and their manifests.
pub(crate) const SNAPSHOT_DIR: &str = "snapshots";

/// A directory, or a prefix in a bucket, with the backups of one cluster.
#[derive(Debug, Clone)]
pub struct Repository {
    location: Location,
    snapshots: Dir,
    changes: ChangeLog,
    drills: Dir,
}

impl Repository {
    /// Returns the repository at `location`. Sends no request, and does not check that the repository exists.
    pub fn open(location: &Location) -> Self {
        Self {
            location: location.clone(),
            snapshots: Dir::new(location.join(SNAPSHOT_DIR)),
            changes: ChangeLog::open(location),
            drills: Dir::new(location.join(drill::DRILL_DIR)),
        }
    }

    /// Returns the repository at `location` if it ends with a slash or is a local directory. Does not check that the
    /// repository exists. Returns `None` for snapshot files, and for data directories of etcd. A URL that a user has
    /// given must pass `resolve_url` first.
    pub fn detect(location: &Location) -> Option<Self> {
        let path = location.as_local();
        let is_dir = location.ends_with_slash() || path.is_some_and(Path::is_dir);
        let is_data_dir = path.and_then(member_dir).is_some();
        (is_dir && !is_data_dir).then(|| Self::open(location))
    }

    /// Returns the location of the repository.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Returns whether this is a local directory that is known not to exist. One that can't be reached may have files.
    pub fn is_missing(&self) -> bool {
        self.location.as_local().is_some_and(|path| matches!(path.try_exists(), Ok(false)))
    }

    /// Returns the name and the Unix time of each of our own backups. A missing directory has none.
    pub fn backup_times(&self) -> Result<Vec<(String, u64)>> {
        let backups = if self.is_missing() { Vec::new() } else { self.catalog()?.backups };
        Ok(backups.into_iter().map(|backup| (backup.name, backup.created_at)).collect())
    }

    /// Checks with one small request that the store answers, and still has the backups of which `archive` is one.
    pub fn probe(&self, archive: Option<&str>) -> Result<()> {
        if archive.is_some_and(|name| self.snapshots.check_readable(name).is_ok()) {
            return Ok(());
        }
        // Another job may have pruned that archive.
        match self.backup_times() {
            Ok(times) if times.is_empty() && archive.is_some() => {
                let message = "all backups have vanished; check the mount or the bucket";
                Err(Error::io("listing", &self.location.to_path())(std::io::Error::other(message)))
            }
            // The key may only write.
            Err(error) if archive.is_none() && is_refusal(&error) => Ok(()),
            listed => listed.map(drop),
        }
    }

    /// Returns the recorded changes.
    pub fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// Returns the repository in which an archive seems to be, and its file name. Follows symbolic links.
    pub fn containing(archive: &Location) -> Option<(Self, String)> {
        let find = |archive: &Location| {
            let root = archive.parent().filter(|dir| dir.file_name() == Some(SNAPSHOT_DIR))?.parent()?;
            // The directory of k3s has the same name as ours.
            let name = archive.file_name().filter(|name| !foreign::is_known(name))?;
            Some((Self::open(&root.join("")), name.to_owned()))
        };
        find(archive).or_else(|| find(&Location::local(archive.as_local()?.canonicalize().ok()?)))
    }

    /// Fails if this is a local directory that is missing or empty because its disk is not mounted.
    pub fn check_mounted(&self) -> Result<()> {
        self.location.as_local().map_or(Ok(()), check_mounted)
    }

    /// Returns a warning if this directory has files, although its disk is not mounted.
    pub fn warn_about_mount(&self) -> Option<String> {
        warn_about_mount(self.location.as_local()?)
    }

    fn catalog(&self) -> Result<Catalog> {
        if let Some(path) =
            self.location.as_local().map(|path| path.components().as_path()).filter(|path| path.is_file())
        {
            let message = "it is one file and not a repository; pass its directory, or check it with 'verify'";
            return Err(Error::io("listing", path)(std::io::Error::new(std::io::ErrorKind::NotADirectory, message)));
        }
        let files = self.snapshots.list()?;
        if files.is_empty()
            && let Some(path) = self.location.as_local()
        {
            check_mounted(path)?;
            fs::read_dir(path).map_err(Error::io("opening", path))?;
        }
        let mut catalog = Catalog::new(&files, |name| self.snapshots.join(name));
        self.explain_orphans(&mut catalog);
        Ok(catalog)
    }

    /// Returns a new, unique path for the archive of a backup, and creates the directory of the path. `extension` is
    /// for example `tar.zst`.
    pub fn prepare_archive(&self, started_at_millis: u64, revision: i64, extension: &str) -> Result<Location> {
        self.snapshots.ensure()?;
        let name = new_ordered_name(started_at_millis, revision);
        Ok(self.snapshots.join(&format!("{name}.{extension}")))
    }
}
