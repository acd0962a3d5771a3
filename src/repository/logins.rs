//! Reads the names of etcd's users and roles from backups. Their changes have no revision, and are not recorded.

use std::path::PathBuf;

use super::timeline::Window;
use super::{Repository, StoredBackup};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::member::open_snapshot;
use crate::snapshot::read::SnapshotReader;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Number of backups that are opened between the first and the last one of a window. The newest ones are chosen.
const MAX_BETWEEN: usize = 8;

/// The users and roles of a backup.
#[derive(Debug, Clone)]
pub struct Logins {
    /// The path or URL of the backup.
    pub path: PathBuf,
    /// The names of the users.
    pub users: Vec<String>,
    /// The names of the roles.
    pub roles: Vec<String>,
    /// See [`SnapshotReader::auth_revision`].
    auth_revision: u64,
}

impl Logins {
    /// Reads them from open data, which the user knows as `path`.
    pub fn read(reader: &SnapshotReader, path: PathBuf) -> Result<Self> {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        Ok(Self {
            path,
            users: reader.users()?.iter().map(|user| text(&user.name)).collect(),
            roles: reader.roles()?.iter().map(|role| text(&role.name)).collect(),
            auth_revision: reader.auth_revision()?,
        })
    }

    /// Reads them from a backup of a repository. Only a few blocks of the archive are read.
    pub fn of_backup(backup: &StoredBackup, identities: &Identities, progress: &dyn Progress) -> Result<Self> {
        let file = open_snapshot(&backup.location, identities, progress)?;
        Self::read(&SnapshotReader::from_snapshot_file(file, progress)?, backup.location.to_path())
    }

    /// Returns whether the cluster has never had a user or a role up to this backup.
    pub fn is_unused(&self) -> bool {
        self.auth_revision <= 1 && self.users.is_empty() && self.roles.is_empty()
    }

    /// Returns the backups of ours at a location, oldest first. Those of other tools would have to be read whole.
    pub fn list_backups(location: &Location) -> Result<Vec<StoredBackup>> {
        Repository::detect(location).map_or(Ok(Vec::new()), |repository| Ok(repository.catalog()?.backups))
    }

    /// Returns those of the backups from just before a window to just after it, oldest first. Returns none if users and
    /// roles have not changed. A backup that can't be read is left out, because other commands report it.
    ///
    /// # Errors
    /// [`Error::Interrupted`].
    pub fn in_window(
        location: &Location,
        window: Window,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Vec<Self>> {
        let backups = skip_failure(Self::list_backups(location))?.unwrap_or_default();
        let is_before = |backup: &StoredBackup| backup.created_at < window.since || backup.revision < window.first;
        let is_after = |backup: &StoredBackup| backup.created_at > window.until || backup.revision > window.last;
        let backups = backups.get(backups.iter().rposition(is_before).unwrap_or_default()..).unwrap_or_default();
        let backups = backups.iter().position(is_after).and_then(|end| backups.get(..=end)).unwrap_or(backups);
        let [first, between @ .., last] = backups else { return Ok(Vec::new()) };
        let read = |backup| skip_failure(Self::of_backup(backup, identities, progress));
        let Some(last) = read(last)?.filter(|last| !last.is_unused()) else { return Ok(Vec::new()) };
        let mut found = Vec::from_iter(read(first)?);
        if found.iter().any(|first| first.auth_revision == last.auth_revision) {
            return Ok(Vec::new());
        }
        for backup in between.iter().rev().take(MAX_BETWEEN).rev() {
            found.extend(read(backup)?);
        }
        found.push(last);
        Ok(found)
    }
}

fn skip_failure<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Interrupted) => Err(Error::Interrupted),
        result => Ok(result.ok()),
    }
}
