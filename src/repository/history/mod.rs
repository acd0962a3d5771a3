//! Histories: the lives of a cluster between its restores. Within one history, a revision has one meaning.
//!
//! A writer decides the history once, against the live cluster (see [`Lineage`]), and stores it in three places:
//!
//! | place | content |
//! |---|---|
//! | the key `history` of a manifest | a [`HistoryEntry`] |
//! | `snapshots/20261217T060000Z-r12345-4f2a9c.history-1f2e3d4c-2` | the entry with which the history got its number |
//! | the id of a change file | the [`HistoryId`] |
//!
//! Each manifest has the whole [`History`], so a lost history file loses no fact. Those files show in a listing how many
//! histories there are, and which one is the newest.

mod lineage;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub use self::lineage::{Decision, Lineage, Live};
use super::Repository;
use super::catalog::{new_backup_name, parse_backup_name};
use crate::base::error::{Error, Result};
use crate::base::hex::random_u64;

const PREFIX: &str = "history-";

/// The value of `--at` that stands for the history with the id 0. No clock reaches it.
const FIRST_AS_TIME: u64 = 1 << 62;

/// A random id, written as `history-1f2e3d4c`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HistoryId(pub(super) u32);

impl HistoryId {
    fn generate() -> Self {
        Self(u32::try_from(random_u64() >> 32).unwrap_or_default())
    }

    /// Returns `None` for any text that [`fmt::Display`] does not write.
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self(u32::from_str_radix(text.strip_prefix(PREFIX)?, 16).ok()?);
        (id.to_string() == text).then_some(id)
    }

    /// Returns the value of [`Selection::at`](super::Selection::at) that chooses this history.
    pub fn to_time(self) -> u64 {
        FIRST_AS_TIME + u64::from(self.0)
    }

    pub(super) fn from_time(at: u64) -> Option<Self> {
        u32::try_from(at.checked_sub(FIRST_AS_TIME)?).ok().map(Self)
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:08x}", self.0)
    }
}

impl From<HistoryId> for String {
    fn from(id: HistoryId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for HistoryId {
    type Error = String;

    fn try_from(text: String) -> std::result::Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text} is not the name of a timeline"))
    }
}

/// What is decided about a history when it begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The id.
    pub name: HistoryId,
    /// Higher than the numbers of all histories that were in use before. A history that comes back gets a new one.
    pub number: u64,
    /// Id of the cluster in hex.
    pub cluster_id: String,
    /// The revision of the cluster when a writer first saw it. All later revisions are its own.
    pub first_revision: i64,
    /// `None` if no other history was shown to have the same changes.
    pub parent: Option<Parent>,
}

/// The history from which a cluster was restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// Its id.
    pub name: HistoryId,
    /// The last revision that was shown to be the same in both. They can have parted later.
    pub revision: i64,
}

/// The CRC-32C of the changes of some revisions, as a change file encodes them.
pub type ChangeHashes = BTreeMap<i64, u32>;

/// A history, and a state of its cluster that the next writer compares with the live one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// The history.
    #[serde(flatten)]
    pub history: History,
    /// A revision of the cluster.
    pub revision: i64,
    /// A raft index that the cluster had applied before it passed `revision`.
    pub raft_index: u64,
    /// The last changes. Empty next to encrypted files, because a hash lets anybody test a guess of a value.
    pub changes: ChangeHashes,
    /// In their place, the hashes of only `create_revision` and `version`, which say nothing about a key or a value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counters: ChangeHashes,
}

/// A history file in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryFile {
    /// See [`History::name`].
    pub id: HistoryId,
    /// See [`History::number`].
    pub number: u64,
    /// The time and the revision at which it was written.
    pub place: (u64, i64),
    pub(super) file_name: String,
}

impl HistoryFile {
    /// Returns the file of an entry. `time` is when the cluster was first seen.
    pub(super) fn new(entry: &HistoryEntry, time: u64) -> Self {
        let History { name: id, number, .. } = entry.history;
        let file_name = format!("{}.{id}-{number}", new_backup_name(time, entry.revision));
        Self { id, number, place: (time, entry.revision), file_name }
    }

    /// Returns `None` for the names of other files.
    pub(super) fn parse(file_name: &str) -> Option<Self> {
        let (name, extension) = file_name.split_once('.')?;
        let (id, number) = extension.rsplit_once('-')?;
        let (id, number) = (HistoryId::parse(id)?, number.parse::<u32>().ok()?.into());
        Some(Self { id, number, place: parse_backup_name(name)?, file_name: file_name.to_owned() })
    }
}

impl Repository {
    /// Writes the history file of a decision, if it needs one. `time` is when the cluster was first seen.
    pub fn add_history(&self, Decision { entry, needs_file }: &Decision, time: u64) -> Result<()> {
        if !needs_file {
            return Ok(());
        }
        let name = HistoryFile::new(entry, time).file_name;
        let text =
            serde_json::to_vec_pretty(entry).map_err(|error| Error::io("writing", Path::new(&name))(error.into()));
        self.snapshots.ensure()?;
        self.snapshots.create(&name, &text?)
    }

    /// Deletes a history file.
    pub fn delete_history(&self, file: &HistoryFile) -> Result<()> {
        self.snapshots.delete(&file.file_name)
    }
}
