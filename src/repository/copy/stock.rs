//! Lists the files that a copy takes, in the original or in the copy.

use super::plan::Item;
use crate::base::error::{Error, Result};
use crate::base::threads::together;
use crate::repository::catalog::Catalog;
use crate::repository::changes::{CHANGES_DIR, HASH_DIR, ListedChangeFile};
use crate::repository::drill::DRILL_DIR;
use crate::repository::{Repository, SNAPSHOT_DIR, is_refusal, reverts, role};
use crate::storage::{Dir, ListedFile};

/// A directory of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Folder {
    Changes,
    /// It is not listed, because few of its files are copied.
    Drills,
    Hashes,
    Reverts,
    Snapshots,
}

/// One listing of a repository.
#[derive(Debug)]
pub struct Stock {
    pub(super) repository: Repository,
    changes: Vec<ListedFile>,
    hashes: Vec<ListedFile>,
    reverts: Vec<ListedFile>,
    snapshots: Vec<ListedFile>,
    catalog: Catalog,
}

impl Stock {
    /// Lists a repository. The backups come last, so that each listed change has its base among them.
    pub fn list(repository: &Repository) -> Result<Self> {
        repository.check_mounted()?;
        repository.location().forget();
        let list = |folder| dir_of(repository, folder).list();
        // No restore needs these two, and a policy may grant no rights for them.
        let try_list =
            |folder| list(folder).or_else(|error| if is_refusal(&error) { Ok(Vec::new()) } else { Err(error) });
        // A hash is written after its change file.
        let list_changes = || {
            Ok::<_, Error>((list(Folder::Changes)?, together(|| try_list(Folder::Hashes), || list(Folder::Snapshots))))
        };
        let (reverts, listed) = together(|| try_list(Folder::Reverts), list_changes);
        let (changes, (hashes, snapshots)) = listed?;
        let (hashes, reverts, snapshots) = (hashes?, reverts?, snapshots?);
        let catalog = Catalog::new(&snapshots, |name| repository.snapshots.join(name));
        Ok(Self { repository: repository.clone(), changes, hashes, reverts, snapshots, catalog })
    }

    /// Returns whether both listings are of one repository. The same URL alone can be on two servers.
    pub fn is_same(&self, other: &Self) -> bool {
        let (own, theirs) = (self.repository.location(), other.repository.location());
        match own.as_local().zip(theirs.as_local()) {
            Some((own, theirs)) => own.canonicalize().is_ok_and(|own| theirs.canonicalize().is_ok_and(|it| it == own)),
            None => own == theirs && self.snapshots.first().is_some_and(|first| other.snapshots.contains(first)),
        }
    }

    /// Returns whether the repository has a complete backup of ours.
    pub fn has_backup(&self) -> bool {
        !self.catalog.backups.is_empty()
    }

    /// Returns whether the repository is marked as a copy.
    pub fn is_copy(&self) -> bool {
        role::is_copy(&self.catalog.marks)
    }

    /// Returns whether a backup is in both repositories.
    pub fn shares_backup(&self, other: &Self) -> bool {
        let is_there = |name: &str| other.find(Folder::Snapshots, name).is_some();
        self.catalog.backups.iter().any(|backup| backup.location.file_name().is_some_and(is_there))
    }

    /// Returns whether this repository has the last backup of another one.
    pub(super) fn has_last_of(&self, other: &Self) -> bool {
        let name = other.catalog.backups.last().and_then(|backup| backup.location.file_name());
        name.is_some_and(|name| self.find(Folder::Snapshots, name).is_some())
    }

    /// Returns whether the repository has the main file of an item, whole or not.
    pub fn has(&self, item: &Item) -> bool {
        match item {
            Item::Backup(backup) => self.find(Folder::Snapshots, backup.archive()),
            Item::Change { name, .. } => self.find(Folder::Changes, &name.to_string()),
            Item::Note(folder, file) => self.find(*folder, &file.name),
        }
        .is_some()
    }

    pub(super) fn dir(&self, folder: Folder) -> Dir {
        dir_of(&self.repository, folder)
    }

    /// Returns the files of a folder, sorted by name.
    pub(super) fn files(&self, folder: Folder) -> &[ListedFile] {
        match folder {
            Folder::Changes => &self.changes,
            Folder::Drills => &[],
            Folder::Hashes => &self.hashes,
            Folder::Reverts => &self.reverts,
            Folder::Snapshots => &self.snapshots,
        }
    }

    pub(super) fn find(&self, folder: Folder, name: &str) -> Option<&ListedFile> {
        let files = self.files(folder);
        files.get(files.binary_search_by(|file| file.name.as_str().cmp(name)).ok()?)
    }

    pub(super) fn catalog(&self) -> Catalog {
        self.catalog.clone()
    }

    pub(super) fn change_files(&self) -> Vec<ListedChangeFile> {
        self.changes.iter().filter_map(ListedChangeFile::parse).collect()
    }
}

fn dir_of(repository: &Repository, folder: Folder) -> Dir {
    Dir::new(repository.location().join(match folder {
        Folder::Changes => CHANGES_DIR,
        Folder::Drills => DRILL_DIR,
        Folder::Hashes => HASH_DIR,
        Folder::Reverts => reverts::DIR,
        Folder::Snapshots => SNAPSHOT_DIR,
    }))
}
