//! Compares an archive with its name, and with the manifest next to it.
//!
//! The checksums inside an archive can't show that the whole file was replaced by another valid one. But a repository
//! chooses backups by their names, so such a file would restore other data than was asked for.

use bbolt::Defect;

use super::Repository;
use super::catalog::{backup_name, parse_file_name};
use super::manifest::Hashes;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::snapshot::file::Manifest;
use crate::storage::Location;
use crate::storage::hash::hash_file;

/// What a repository says about one of its archives.
#[derive(Debug, Clone)]
pub struct Expected {
    archive: Location,
    /// The revision in the name, if it has one.
    revision: Option<i64>,
    hashes: Hashes,
}

impl Expected {
    pub(super) fn new(archive: &Location, hashes: Hashes) -> Self {
        let revision = archive.file_name().and_then(parse_file_name).map(|(_, revision)| revision);
        Self { archive: archive.clone(), revision: revision.filter(|revision| *revision > 0), hashes }
    }

    /// Reads the manifest next to an archive. Returns `None` if the file is not a backup in a repository.
    pub fn read(archive: &Location) -> Option<Self> {
        let (repository, name) = Repository::containing(archive).filter(|(_, name)| parse_file_name(name).is_some())?;
        // The user may have the right to read only the archive. Its name can still be compared.
        let read = repository.read_manifest(&backup_name(name.as_ref()));
        let manifest = read.inspect_err(|error| log::warn!("{error}")).ok().flatten().and_then(std::result::Result::ok);
        Some(Self::new(archive, manifest.unwrap_or_default().hashes))
    }

    /// Checks the manifest inside the archive, if it has one.
    pub fn check_manifest(&self, manifest: Option<&Manifest>) -> Result<()> {
        let Some(manifest) = manifest else { return Ok(()) };
        self.check_revision(manifest.revision, &manifest.member_id)?;
        self.check_sha256(&manifest.sha256)
    }

    /// Checks the SHA-256 of the database.
    pub fn check_sha256(&self, sha256: &str) -> Result<()> {
        let expected = &self.hashes.sha256;
        if expected.is_empty() || expected == sha256 {
            return Ok(());
        }
        let message = format!("its database has the SHA-256 {sha256}, but the manifest next to it says {expected}");
        Err(self.corrupt("other-backup", message))
    }

    /// Checks the revision in a manifest against the name.
    pub(super) fn check_revision(&self, revision: i64, member_id: &str) -> Result<()> {
        let Some(named) = self.revision else { return Ok(()) };
        // The name is chosen before the download. If the snapshot then ends earlier, `backup` lowers the revision in the
        // manifest, and removes the id of the member.
        let was_lowered = revision < named && member_id.is_empty();
        if revision == named || was_lowered {
            return Ok(());
        }
        let message =
            format!("its name says revision {named}, but its manifest says {revision}, so it was replaced or renamed");
        Err(self.corrupt("other-backup", message))
    }

    /// Returns whether the archive can be checked without its private key.
    pub fn has_hash(&self) -> bool {
        !self.hashes.archive_blake3.is_empty()
    }

    /// Reads the archive, and checks the hash of its stored bytes. Returns false if the manifest has no such hash.
    pub fn check_bytes(&self, progress: &dyn Progress) -> Result<bool> {
        if !self.has_hash() {
            return Ok(false);
        }
        if hash_file(&self.archive, progress)? == self.hashes.archive_blake3 {
            return Ok(true);
        }
        Err(self.corrupt("stored-hash", "the file differs from the one that the backup wrote".to_owned()))
    }

    fn corrupt(&self, code: &'static str, message: String) -> Error {
        Error::Corrupt { path: self.archive.to_path(), defects: vec![Defect::new(code, message)] }
    }
}
