//! Marks: small files next to the backups. Their names show in one listing what is known about the backups.
//!
//! The mark of a reset has the name of the first backup after the reset. It stays when this backup is deleted, because
//! the backups before and after it still show the same reset. Every other mark describes only its own backup.
//!
//! Two kinds also name a second backup: `AFTER.lost.BEFORE`, and `RESTORED.repaired.AFTER`.
//! `NAME.keys-deleted.COUNT` is a hold with its rank. Older repositories also have it without the count.
//! The marks of events and acceptances end with what they are about, and can outlast their backup.

use std::collections::BTreeMap;

use serde::Serialize;

use super::catalog::{new_backup_name, parse_backup_name};
use super::{Repository, StoredBackup};
use crate::base::error::Result;

/// The content of a mark. An empty file would look like a failed copy.
pub(super) const CONTENT: &[u8] = b"{}\n";

/// What a [`Mark`] says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkKind {
    /// The cluster had a lower revision than a backup that was already complete. No clock is needed for this.
    Reset,
    /// An operator has accepted the reset.
    Accepted,
    /// See [`StoredBackup::without_quorum`].
    NoQuorum,
    /// See [`StoredBackup::pinned`].
    Pin,
    /// The keys of this backup show that the cluster has lost the data of the linked backup.
    Lost,
    /// This backup has the data again that was lost before the linked backup.
    Repaired,
    /// The database of this backup lacks the linked revision, because its member has lost writes.
    WritesLost,
    /// A command has seen the event with the linked id.
    Event,
    /// A job has reported that event to its monitor.
    Reported,
    /// A run without a monitor has shown that event. A suffix after the id names its [`Audience`](super::Audience).
    Shown,
    /// An operator has accepted the linked [`Sighting`](super::Sighting), or the plaintext of this backup.
    Acceptance,
    /// `verify` could not parse the manifest. This is no verdict: it only lets `copy` look at the backup.
    InvalidManifest,
    /// The repository is a copy or an original, see the module `role`.
    Role,
    /// The linked rules have pruned this repository, see the module `policy`.
    Policy,
    /// The linked rules have pruned the repository from which this one was filled.
    OriginalPolicy,
    /// The role or the policy with this name no longer counts.
    Ended,
    /// Later backups may not replace this one.
    Held(HoldReason),
}

/// Why `prune` keeps a backup that nobody has pinned.
///
/// Where a report has room for only one reason, it shows the last one in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum HoldReason {
    /// Half of its keys were deleted before the next backup, but they were too young to count as lost.
    YoungKeysDeleted,
    /// It has files or keys that later backups may lack, but nothing shows a mistake. Often they are of another master.
    FilesDiffer,
    /// It includes a file or a needed key that a later backup has dropped.
    FilesDropped,
    /// The next backup could not be compared with it.
    NotCompared,
    /// Many of its keys were deleted before the next backup.
    KeysDeleted,
    /// The cluster was restored after it, perhaps to older data.
    BeforeRestore,
    /// The next backup is not encrypted for one of its recipients.
    RecipientDropped,
    /// It is in a copy, whose original was then wiped, or got a backup with a false time. The mark links that backup.
    OriginalTampered,
    /// The cluster has lost its data after it. This follows from the reset, and has no mark of its own.
    BeforeReset,
}

impl HoldReason {
    pub(super) const MARKED: [Self; 8] = [
        Self::YoungKeysDeleted,
        Self::FilesDiffer,
        Self::FilesDropped,
        Self::NotCompared,
        Self::KeysDeleted,
        Self::BeforeRestore,
        Self::RecipientDropped,
        Self::OriginalTampered,
    ];

    pub(super) fn is_for_files(self) -> bool {
        matches!(self, Self::FilesDiffer | Self::FilesDropped)
    }
}

impl From<HoldReason> for &str {
    fn from(reason: HoldReason) -> Self {
        match reason {
            HoldReason::YoungKeysDeleted => "young-keys-deleted",
            HoldReason::KeysDeleted => "keys-deleted",
            HoldReason::BeforeRestore => "before-restore",
            HoldReason::RecipientDropped => "recipient-dropped",
            HoldReason::FilesDiffer => "files-differ",
            HoldReason::FilesDropped => "files-dropped",
            HoldReason::NotCompared => "not-compared",
            HoldReason::OriginalTampered => "original-tampered",
            HoldReason::BeforeReset => "before-reset",
        }
    }
}

impl MarkKind {
    fn extension(self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Accepted => "accepted",
            Self::NoQuorum => "no-quorum",
            Self::Pin => "pin",
            Self::Lost => "lost",
            Self::Repaired => "repaired",
            Self::WritesLost => "writes-lost",
            Self::Event => "event",
            Self::Reported => "reported",
            Self::Shown => "shown",
            Self::Acceptance => "acceptance",
            Self::InvalidManifest => "invalid-manifest",
            Self::Role => "role",
            Self::Policy => "policy",
            Self::OriginalPolicy => "original-policy",
            Self::Ended => "ended",
            Self::Held(reason) => reason.into(),
        }
    }

    fn from_extension(extension: &str) -> Option<Self> {
        let kinds = [
            Self::Reset,
            Self::Accepted,
            Self::NoQuorum,
            Self::Pin,
            Self::Lost,
            Self::Repaired,
            Self::WritesLost,
            Self::Event,
            Self::Reported,
            Self::Shown,
            Self::Acceptance,
            Self::InvalidManifest,
            Self::Role,
            Self::Policy,
            Self::OriginalPolicy,
            Self::Ended,
        ];
        kinds.into_iter().chain(HoldReason::MARKED.map(Self::Held)).find(|kind| kind.extension() == extension)
    }

    pub(super) fn file_name(self, backup_name: &str) -> String {
        format!("{backup_name}.{}", self.extension())
    }

    pub(super) fn linked_name(self, backup_name: &str, linked: &str) -> String {
        format!("{}.{linked}", self.file_name(backup_name))
    }

    /// Returns whether a [`StoredBackup`] has a field for this mark.
    pub(super) fn is_field(self) -> bool {
        matches!(self, Self::NoQuorum | Self::Pin)
    }
}

/// A mark in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// What the mark says.
    pub kind: MarkKind,
    /// The time and the revision of its backup, by which backups are sorted.
    pub place: (u64, i64),
    pub(super) file_name: String,
    /// The last part of the file name, such as the name of a second backup.
    linked: Option<String>,
}

impl Mark {
    /// Returns `None` for the names of other files.
    pub(super) fn parse(file_name: &str) -> Option<Self> {
        let (name, extension) = file_name.split_once('.')?;
        let (extension, linked) =
            extension.split_once('.').map_or((extension, None), |(kind, rest)| (kind, Some(rest)));
        let (kind, place) = (MarkKind::from_extension(extension)?, parse_backup_name(name)?);
        let is_valid = match kind {
            MarkKind::Lost | MarkKind::Repaired | MarkKind::Held(HoldReason::OriginalTampered) => {
                linked.and_then(parse_backup_name).is_some()
            }
            MarkKind::Held(HoldReason::KeysDeleted) => linked.is_none_or(|count| count.parse::<u64>().is_ok()),
            MarkKind::WritesLost => linked.is_some_and(|revision| revision.parse::<i64>().is_ok()),
            MarkKind::Event
            | MarkKind::Reported
            | MarkKind::Shown
            | MarkKind::Acceptance
            | MarkKind::Role
            | MarkKind::Policy
            | MarkKind::OriginalPolicy => linked.is_some(),
            _ => linked.is_none(),
        };
        is_valid.then(|| Self { kind, place, file_name: file_name.to_owned(), linked: linked.map(str::to_owned) })
    }

    pub(super) fn backup_name(&self) -> &str {
        self.file_name.split('.').next().unwrap_or_default()
    }

    pub(super) fn linked(&self) -> Option<&str> {
        self.linked.as_deref()
    }

    /// Returns the names of the backups that are marked for their included files, each with its strongest reason.
    pub(super) fn file_holds(marks: &[Self]) -> BTreeMap<&str, HoldReason> {
        let marked = |reason| {
            marks
                .iter()
                .filter(move |mark| mark.kind == MarkKind::Held(reason))
                .map(move |mark| (mark.backup_name(), reason))
        };
        let mut holds: BTreeMap<_, _> = marked(HoldReason::FilesDiffer).collect();
        holds.extend(marked(HoldReason::FilesDropped));
        holds
    }

    /// Returns the number of long-lived keys that were lost after its backup, if this mark has it.
    pub(super) fn lost_keys(&self) -> Option<u64> {
        self.linked.as_ref()?.parse().ok()
    }

    /// Returns whether this mark says that the reset before the backup `name` was repaired.
    pub(super) fn repairs(&self, name: &str) -> bool {
        self.kind == MarkKind::Repaired && self.linked.as_deref() == Some(name)
    }
}

/// A reset that `backup` has found by comparing keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// The name of the first backup after it, which may have been deleted.
    pub(super) name: String,
    /// The name of the last backup before it.
    pub(super) before: String,
    pub(super) is_accepted: bool,
    pub(super) is_repaired: bool,
}

impl Loss {
    /// Returns the losses that marks describe, in the order of these marks.
    pub(super) fn find_all(marks: &[Mark]) -> Vec<Self> {
        let describe = |lost: &Mark| {
            let name = lost.backup_name();
            Some(Self {
                name: name.to_owned(),
                before: lost.linked.clone()?,
                is_accepted: marks.iter().any(|mark| mark.kind == MarkKind::Accepted && mark.backup_name() == name),
                is_repaired: marks.iter().any(|mark| mark.repairs(name)),
            })
        };
        let mut losses: Vec<_> = marks.iter().filter(|mark| mark.kind == MarkKind::Lost).filter_map(describe).collect();
        // Machines that back up at once all find the same loss.
        losses.dedup_by(|later, first| later.before == first.before);
        losses
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_accepted && !self.is_repaired
    }
}

impl StoredBackup {
    /// Returns the time and the revision, by which backups are sorted.
    pub fn place(&self) -> (u64, i64) {
        (self.created_at, self.revision)
    }
}

impl Repository {
    /// Marks the backup with this name.
    pub fn add_mark(&self, backup_name: &str, kind: MarkKind) -> Result<()> {
        self.snapshots.write(&kind.file_name(backup_name), CONTENT)
    }

    /// Adds a mark whose name ends with `linked`, such as the name of a second backup.
    pub fn link_mark(&self, backup_name: &str, kind: MarkKind, linked: &str) -> Result<()> {
        self.snapshots.write(&kind.linked_name(backup_name, linked), CONTENT)
    }

    /// Stores that a [`Sighting`](super::Sighting) was accepted at the Unix time `now`. The mark belongs to no backup, but
    /// its name has that form, so that all releases take it for a file of the repository.
    pub fn add_acceptance(&self, sighting: &str, now: u64) -> Result<()> {
        self.link_mark(&new_backup_name(now, 1), MarkKind::Acceptance, sighting)
    }

    /// Holds a backup, and stores how many long-lived keys were lost after it.
    pub(super) fn rank_hold(&self, backup_name: &str, lost_keys: u64) -> Result<()> {
        self.link_mark(backup_name, MarkKind::Held(HoldReason::KeysDeleted), &lost_keys.to_string())
    }

    /// Deletes a mark.
    pub fn delete_mark(&self, mark: &Mark) -> Result<()> {
        self.snapshots.delete(&mark.file_name)
    }
}
