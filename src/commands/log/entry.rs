//! Copies a change without its value, so that it can wait for its verdict.

use std::collections::BTreeMap;

use super::routine::Verdict;
use super::source::{Change, Stamp};
use super::writes::{Write, Writes};
use super::{Kind, Label};
use crate::snapshot::schema::KeyValue;

/// The leases that keys had before the changes that were read, by history and key.
pub(super) type Leases = BTreeMap<u32, BTreeMap<Vec<u8>, i64>>;

/// A change without its value, with what was known about its key then.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) stamp: Stamp,
    pub(super) key: Vec<u8>,
    /// 0 for a deletion.
    version: i64,
    /// For a deletion, the lease that the key is known to have had.
    pub(super) lease: i64,
    /// The revision that created the key, or 0 if that is unknown.
    pub(super) created: i64,
    pub(super) is_wanted: bool,
    pub(super) is_own: bool,
    pub(super) label: Option<Box<Label>>,
    /// The last write of the key, which is this change unless it is a deletion.
    pub(super) write: Option<Write>,
    /// For a deletion, the result of [`Routine::find_steps`](super::routine::Routine::find_steps).
    pub(super) steps: Option<Box<(Stamp, Stamp)>>,
    /// `None` for the keys of a [`Namer`](super::Namer), and for the writes of `revert`.
    pub(super) verdict: Option<Verdict>,
}

impl Entry {
    pub(super) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    pub(super) fn is_creation(&self) -> bool {
        self.version == 1
    }

    pub(super) fn is_overwrite(&self) -> bool {
        self.version > 1
    }

    pub(super) fn to_change(&self) -> Change<'_> {
        let Self { stamp, version, lease, created: create_revision, is_wanted, is_own, .. } = *self;
        let kv = KeyValue { key: &self.key, version, lease, create_revision, ..KeyValue::default() };
        Change { stamp, kv, is_deletion: self.is_deletion(), is_wanted, is_own }
    }

    /// The end of a lease deletes many Events at once, so these are never a bulk deletion.
    pub(super) fn can_be_bulk(&self) -> bool {
        self.is_deletion() && self.label.as_ref().is_none_or(|label| label.kind != Kind::Routine)
    }
}

/// Turns changes into entries. It must get them in order, because a deletion is described by the write before it.
#[derive(Default)]
pub(super) struct EntryMaker {
    leases: Leases,
    history: u32,
    writes: Writes,
}

impl EntryMaker {
    pub(super) fn new(leases: Leases) -> Self {
        Self { leases, ..Self::default() }
    }

    /// Returns the entry of the next change, without `steps` and `verdict`.
    pub(super) fn make(&mut self, change: &Change<'_>, label: Option<&Label>) -> Entry {
        let Change { stamp, kv, is_deletion, is_wanted, is_own } = *change;
        if std::mem::replace(&mut self.history, stamp.history) != stamp.history {
            self.writes = Writes::default();
        }
        let (version, lease, created, write) = if is_deletion {
            let write = self.writes.remove(kv.key);
            let earlier_lease = || self.leases.get(&stamp.history)?.get(kv.key).copied();
            let lease = write.map(|write| write.lease).or_else(earlier_lease).unwrap_or_default();
            (0, lease, write.map_or(0, |write| write.created), write)
        } else {
            let is_remembered = label.is_none_or(|label| label.kind != Kind::Routine && label.began.is_none());
            (kv.version.max(1), kv.lease, kv.create_revision, is_remembered.then(|| self.writes.insert(change)))
        };
        let (key, label) = (kv.key.to_vec(), label.cloned().map(Box::new));
        Entry { stamp, key, version, lease, created, is_wanted, is_own, label, write, steps: None, verdict: None }
    }
}
