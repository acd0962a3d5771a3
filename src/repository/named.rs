//! Finds a backup by the name that `list` prints.

use std::io;

use super::catalog::parse_backup_name;
use super::{Repository, SNAPSHOT_DIR, StoredBackup, Survey};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::storage::Location;
use crate::storage::disk::check_mounted;
use crate::storage::encryption::Identities;

/// Returns the archive that `REPO/NAME` means. Any other location is returned as it is, without a request. The name of
/// another tool's backup is its path in the repository, so it needs no search.
///
/// # Errors
/// [`Error::Io`] if the location has the name of a backup, but is neither a file nor a backup of its directory, or if it
/// is missing because its disk is not mounted.
pub fn resolve_name(location: Location) -> Result<Location> {
    location.as_local().filter(|path| !path.exists()).map_or(Ok(()), check_mounted)?;
    let name = location.file_name().filter(|name| parse_backup_name(name).is_some());
    let Some((name, dir)) = name.zip(location.parent()) else { return Ok(location) };
    if location.ends_with_slash() || location.as_local().is_some_and(|path| path.symlink_metadata().is_ok()) {
        return Ok(location);
    }
    let root = dir.parent().filter(|_| dir.file_name() == Some(SNAPSHOT_DIR));
    for root in [Some(dir), root].iter().flatten() {
        let found = match Repository::open(root).find(name) {
            // The user may have the right to read an object of this name, but not to list.
            Err(_) if location.as_local().is_none() => return Ok(location),
            found => found?,
        };
        if let Some(backup) = found {
            return Ok(backup.location);
        }
    }
    let Some(path) = location.as_local() else { return Ok(location) };
    let message = "no such file or backup; write REPO/NAME, with a NAME that 'dcos-etcdctl list REPO' prints";
    Err(Error::io("opening", path)(io::Error::new(io::ErrorKind::NotFound, message)))
}

impl Repository {
    /// Lists the repository, and returns our own backup with this name.
    pub fn find(&self, name: &str) -> Result<Option<StoredBackup>> {
        Ok(self.catalog()?.backups.into_iter().find(|backup| backup.name == name))
    }

    /// Returns the file of the backup with this name, which can be another tool's.
    pub fn find_named(&self, name: &str, identities: &Identities, progress: &dyn Progress) -> Result<Option<Location>> {
        let mut survey = Survey::of_backups(self, identities, now_seconds(), progress)?;
        let locate = |backup: &StoredBackup| {
            (backup.name == name || (backup.tool.is_none() && backup.location.file_name() == Some(name)))
                .then(|| backup.location.clone())
        };
        match survey.timeline().all_backups().iter().find_map(locate) {
            Some(found) => Ok(Some(found)),
            None => Ok(survey.others()?.iter().find_map(locate)),
        }
    }
}
