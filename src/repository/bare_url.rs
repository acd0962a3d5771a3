//! Decides whether a bucket URL without a slash at its end means an object or a repository.
//!
//! Unlike a disk, a bucket can have both under one name. The URL means the repository if there are backups below it. If
//! the object exists too, the command warns, and its [`Purpose`] decides.

use std::path::Path;

use super::{Repository, Survey, is_refusal};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::progress::NoProgress;
use crate::snapshot::file::SnapshotFileFormat;
use crate::storage::Location;
use crate::storage::encryption::{self, Identities};

const BOTH: &str = "names both a single file and a repository";
const UNLISTED: &str = "is taken as a single file, because";

/// What a command does with a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Reads a file, or else a repository.
    Read,
    /// Reads a point in time, so a repository comes first.
    ReadAt,
    /// Adds a backup to a repository of ours, or else writes a file.
    Backup,
    /// Writes a file that no repository takes.
    File,
    /// Works only on a repository, which may be new.
    Repository,
}

impl Purpose {
    /// Returns the purpose of a command that reads.
    pub fn reading(has_time: bool) -> Self {
        if has_time { Self::ReadAt } else { Self::Read }
    }
}

/// Returns whether a location is a bucket URL that ends with neither a slash nor the extension of a backup file.
pub fn is_bare_url(location: &Location) -> bool {
    let extension = location.file_name().and_then(|name| Path::new(name).extension()?.to_str());
    let is_known = |text| text == encryption::EXTENSION || SnapshotFileFormat::from_extension(text).is_some();
    lacks_slash(location) && !extension.is_some_and(is_known)
}

fn lacks_slash(location: &Location) -> bool {
    location.as_local().is_none() && !location.ends_with_slash()
}

/// Adds the slash to a URL that means a repository. A doubt is added to [`Location::warnings`].
///
/// # Errors
/// Only [`Error::Interrupted`], because an access key may permit nothing but to read or write one object.
pub fn resolve_url(location: Location, purpose: Purpose) -> Result<Location> {
    let prefers_repository = matches!(purpose, Purpose::ReadAt | Purpose::Repository);
    let is_open = is_bare_url(&location) || (prefers_repository && lacks_slash(&location));
    if !is_open {
        return Ok(location);
    }
    let dir = location.join("");
    let mut is_usable = purpose != Purpose::File;
    if purpose != Purpose::Repository {
        match Survey::of_backups(&Repository::open(&dir), &Identities::default(), now_seconds(), &NoProgress) {
            Ok(survey) if survey.timeline().positions().is_empty() => return Ok(location),
            // One backup of ours would hide all those of the other tool.
            Ok(survey) => is_usable &= !(purpose == Purpose::Backup && survey.timeline().is_foreign()),
            // The command then names the repositories in it.
            Err(Error::Folder { .. }) if matches!(purpose, Purpose::Read | Purpose::ReadAt) => {}
            Err(Error::Folder { .. }) => return Ok(location),
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                if is_bare_url(&location) && (prefers_repository || !is_refusal(&error)) {
                    location.warn(format!("{location} {UNLISTED} {dir} can't be listed: {error}"));
                }
                return Ok(location);
            }
        }
    }
    let has_object = match location.is_object() {
        Err(Error::Interrupted) => return Err(Error::Interrupted),
        // The access key of a repository often has no rights outside of it.
        Err(error) => !prefers_repository && !is_refusal(&error),
        Ok(exists) => exists,
    };
    let both = format!("{location} {BOTH}");
    if !is_usable || (has_object && !prefers_repository) {
        location.warn(format!("{both}. The file is used; for the repository, pass {}", dir.quoted()));
        return Ok(location);
    }
    if has_object {
        dir.warn(format!("{both}. The repository {dir} is used; rename the file, so that no command takes it instead"));
    }
    Ok(dir)
}
