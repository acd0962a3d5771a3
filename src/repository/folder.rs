//! Tells the repositories in a folder apart from its other entries, with one small listing for each.

use std::io::ErrorKind;

use super::changes::{CHANGES_DIR, HASH_DIR};
use super::drill::DRILL_DIR;
use super::{Repository, SNAPSHOT_DIR, Survey, reverts};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::progress::NoProgress;
use crate::storage::encryption::Identities;
use crate::storage::{Dir, Level, Location};

/// The directories of a repository. One is enough, so that a repository that has lost its backups is still found.
const OWN_DIRS: [&str; 5] = [CHANGES_DIR, DRILL_DIR, HASH_DIR, reverts::DIR, SNAPSHOT_DIR];

/// What the first level of a directory shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A repository of ours.
    Own,
    /// Nothing. It can be the place of a cluster that was never backed up, or a disk that is not mounted.
    Empty,
    /// Only directories, which can be repositories.
    Dirs,
    /// Files, which can be the backups of another tool.
    Files,
}

/// The first level of a directory.
#[derive(Debug)]
pub struct Folder {
    /// What it seems to be.
    pub kind: Kind,
    /// The names of the subdirectories that can be repositories themselves.
    pub children: Vec<String>,
}

impl Folder {
    /// Lists the first level. A file counts as a directory with files.
    pub fn list(location: &Location) -> Result<Self> {
        let Level { has_files, dirs } = match Dir::new(location.clone()).list_level() {
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotADirectory => {
                Level { has_files: true, dirs: Vec::new() }
            }
            level => level?,
        };
        let shown = dirs.into_iter().filter(|dir| !dir.starts_with('.') && dir != "lost+found");
        let (own, children): (Vec<_>, Vec<_>) = shown.partition(|dir| OWN_DIRS.contains(&dir.as_str()));
        let kind = match (own.is_empty(), has_files, children.is_empty()) {
            (false, ..) => Kind::Own,
            (true, true, _) => Kind::Files,
            (true, false, false) => Kind::Dirs,
            (true, false, true) => Kind::Empty,
        };
        Ok(Self { kind, children })
    }
}

impl Repository {
    /// Fails if this is a folder of repositories. A command that lists only our own backups calls it after it has found none.
    ///
    /// # Errors
    /// Only [`Error::Folder`] and [`Error::Interrupted`], because the caller has its own answer for an empty repository.
    pub fn refuse_folder(&self) -> Result<()> {
        match Survey::of_backups(self, &Identities::default(), now_seconds(), &NoProgress) {
            Err(error @ (Error::Folder { .. } | Error::Interrupted)) => Err(error),
            _ => Ok(()),
        }
    }
}
