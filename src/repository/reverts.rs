//! The notes in which `revert` names its own writes, so that nobody takes them for a mistake.
//!
//! Notes are not encrypted. So they have hashes in place of keys.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Repository;
use super::catalog::{new_stamped_name, parse_stamped_name};
use crate::base::error::{Error, Result};
use crate::storage::Dir;

pub(super) const DIR: &str = "reverts";
const EXTENSION: &str = ".json";

/// The first 48 bits of the BLAKE3 hash of a key. Every reader of JSON can hold such a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash(u64);

impl KeyHash {
    /// Hashes a key.
    pub fn of(key: &[u8]) -> Self {
        Self(blake3::hash(key).as_bytes().iter().take(6).fold(0, |hash, byte| hash << 8 | u64::from(*byte)))
    }
}

/// One run of `revert` that has written keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevertNote {
    /// The end of the run as Unix time in seconds. It is in the name of the file.
    #[serde(skip)]
    pub time: u64,
    /// The first and the last revision that it has taken back.
    pub span: (i64, i64),
    /// The first and the last revision of the cluster during the run.
    pub revisions: (i64, i64),
    /// The keys that it has written.
    pub keys: BTreeSet<KeyHash>,
    /// True if nothing was left.
    pub complete: bool,
}

impl Repository {
    fn reverts(&self) -> Dir {
        Dir::new(self.location.join(DIR))
    }

    /// Returns the name and the time of each note, oldest first.
    fn list_reverts(&self) -> Result<impl Iterator<Item = (String, u64)> + use<>> {
        let files = self.reverts().list()?.into_iter();
        Ok(files
            .filter_map(|file| parse_stamped_name(file.name.strip_suffix(EXTENSION)?).map(|time| (file.name, time))))
    }

    /// Stores a note.
    pub fn add_revert(&self, note: &RevertNote) -> Result<()> {
        let (dir, name) = (self.reverts(), format!("{}{EXTENSION}", new_stamped_name(note.time)));
        let text =
            serde_json::to_vec(note).map_err(|error| Error::io("writing", &dir.join(&name).to_path())(error.into()))?;
        dir.create(&name, &text)
    }

    /// Returns the notes since a time, oldest first. A damaged one is left out, as if it had not been written.
    pub fn read_reverts(&self, since: u64) -> Result<Vec<RevertNote>> {
        let mut notes = Vec::new();
        for (name, time) in self.list_reverts()?.filter(|(_, time)| *time >= since) {
            notes.extend(self.reverts().read_json(&name)?.and_then(|note| Some(RevertNote { time, ..note.ok()? })));
        }
        Ok(notes)
    }

    /// Deletes the notes for whose time `is_needed` is false.
    pub fn delete_reverts(&self, is_needed: impl Fn(u64) -> bool) -> Result<()> {
        self.list_reverts()?
            .filter(|(_, time)| !is_needed(*time))
            .try_for_each(|(name, _)| self.reverts().delete(&name))
    }
}
