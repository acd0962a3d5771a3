//! Decides whether a repository is encrypted, and which of its plaintext backups nobody has asked for.
//!
//! `--no-encryption` covers only its own backup, which gets a mark. If it ended the encryption of the repository, one
//! urgent backup by hand would let the next forgotten recipient through.

use std::io::ErrorKind;

use super::marks::{Mark, MarkKind};
use super::{Danger, Repository, StoredBackup};
use crate::base::error::{Error, Result};
use crate::base::option::{ENV_FILE, INCLUDE, NO_ENCRYPTION, RECIPIENT};

/// The end of the name of the acceptance that marks a backup whose plaintext is meant.
const MEANT: &str = "no-encryption";

/// The backups of a repository, oldest first, and its marks.
pub(super) struct Encryption<'a> {
    backups: Vec<&'a StoredBackup>,
    marks: &'a [Mark],
}

impl<'a> Encryption<'a> {
    pub(super) fn new(backups: impl IntoIterator<Item = &'a StoredBackup>, marks: &'a [Mark]) -> Self {
        let mut backups = Vec::from_iter(backups);
        backups.sort_by_key(|backup| (backup.place(), &backup.name));
        Self { backups, marks }
    }

    /// Returns whether plaintext must be refused: a backup is encrypted, and no operator has accepted the end of that.
    pub(super) fn is_on(&self) -> bool {
        let Some(last) = self.backups.iter().rfind(|backup| backup.encrypted) else { return false };
        let end = Danger::end_of_encryption(last.created_at);
        self.backups.last().is_some_and(|newest| newest.encrypted) || !end.is_accepted(self.marks)
    }

    /// Returns the newest series of plaintext backups that follows an encrypted one, which is returned first, and whose
    /// last backup was not meant to be plaintext. Earlier releases could store these.
    pub(super) fn lapse(&self) -> Option<(&'a StoredBackup, &[&'a StoredBackup])> {
        let is_meant = |backup: &StoredBackup| {
            self.marks.iter().any(|mark| mark.allows_plaintext() && mark.backup_name() == backup.name)
        };
        self.backups.chunk_by(|_, next| !next.encrypted).rev().find_map(|series| {
            let (first, plain) = series.split_first()?;
            (first.encrypted && !is_meant(plain.last()?)).then_some((*first, plain))
        })
    }
}

impl Mark {
    /// Returns whether this mark says that its backup is plaintext on purpose.
    pub(super) fn allows_plaintext(&self) -> bool {
        self.kind == MarkKind::Acceptance && self.linked() == Some(MEANT)
    }
}

impl Repository {
    /// Stores that the backup with this name is plaintext on purpose.
    pub fn allow_plaintext(&self, backup_name: &str) -> Result<()> {
        self.link_mark(backup_name, MarkKind::Acceptance, MEANT)
    }

    /// Returns whether plaintext must be refused.
    ///
    /// # Errors
    /// A failure of the listing, because the repository may be encrypted.
    pub fn is_encrypted(&self) -> Result<bool> {
        match self.catalog() {
            Ok(catalog) => Ok(Encryption::new(&catalog.backups, &catalog.marks).is_on()),
            Err(Error::Io { source, .. })
                if self.location.as_local().is_some()
                    && matches!(source.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the refusal of plaintext. It names each flag of the job that a backup by hand needs to leave no alert.
    pub fn plaintext_error(&self) -> Error {
        let includes = if self.includes_files() { format!(" and each {INCLUDE}") } else { String::new() };
        Error::invalid_argument(format!(
            "{} has encrypted backups, but no public key is given, so anybody who can read it would get all secrets of \
             the cluster. Pass {}{includes}, as the backup job does, or use the job's settings with {ENV_FILE}. To store \
             plaintext on purpose, pass {NO_ENCRYPTION}",
            self.location,
            RECIPIENT.text("age1...")
        ))
    }

    /// Returns whether the newest encrypted backup is known to include files.
    fn includes_files(&self) -> bool {
        let Ok(catalog) = self.catalog() else { return false };
        let newest = Encryption::new(&catalog.backups, &catalog.marks).backups.into_iter().rfind(|one| one.encrypted);
        let manifest = newest.and_then(|backup| self.read_manifest(&backup.name).ok()??.ok());
        manifest.is_some_and(|manifest| manifest.included.is_some())
    }

    /// Fails if a new plaintext file or repository would lie in the folder of an encrypted repository, or below it,
    /// or would have its name.
    #[cfg(feature = "client")]
    pub fn refuse_around(new: &crate::storage::Location) -> Result<()> {
        // The parent of the working directory is that directory again.
        let dirs = std::iter::successors(new.parent(), |dir| dir.parent().filter(|up| up.to_path() != dir.to_path()));
        let around = Self::containing(new).map(|(found, _)| found).into_iter().chain(dirs.map(|dir| Self::open(&dir)));
        // A URL without its slash is taken for a file if the repository of that name can't be listed.
        let namesake = super::bare_url::is_bare_url(new).then(|| Self::open(&new.join("")));
        for repository in namesake.into_iter().chain(around) {
            match repository.is_encrypted() {
                Ok(false) => {}
                Ok(true) => return Err(repository.plaintext_error()),
                // A key is often limited to its own folder.
                Err(Error::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Adds the next step to the failed listing of a writer without a recipient, if its key may only write.
#[cfg(feature = "client")]
pub fn explain_denied_listing(error: Error) -> Error {
    let is_denied = crate::storage::cloud::lacks_permission(&error);
    match error {
        Error::Io { action, path, source } if is_denied => {
            let message = format!(
                "{source}. Without a listing, the repository may be encrypted, so no plaintext is stored. Pass {}, or \
                 {NO_ENCRYPTION} to store plaintext on purpose",
                RECIPIENT.text("age1...")
            );
            Error::Io { action, path, source: std::io::Error::new(source.kind(), message) }
        }
        other => other,
    }
}
