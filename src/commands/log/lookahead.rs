//! Holds changes back until later ones have shown what is routine. The first beat of a heartbeat looks like a mistake.

use std::collections::{BTreeMap, VecDeque};

use super::routine::{Routine, Verdict};
use super::source::{Change, Stamp};
use super::writes::{Write, Writes};
use super::{Kind, Label};
use crate::snapshot::schema::KeyValue;

/// Number of later changes that are read before a change is judged.
const LOOKAHEAD: usize = 100_000;

/// Number of deleted keys whose leases are looked up, and that of one revision.
const MAX_UNKNOWN: usize = 1000;
const MAX_UNKNOWN_TOGETHER: usize = 20;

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
    pub(super) is_own: bool,
    pub(super) label: Option<Box<Label>>,
    /// The last write of the key, which is this change unless it is a deletion.
    pub(super) write: Option<Write>,
    /// For a deletion, the result of [`Routine::find_steps`].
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
        let Self { stamp, version, lease, created: create_revision, is_own, .. } = *self;
        let kv = KeyValue { key: &self.key, version, lease, create_revision, ..KeyValue::default() };
        Change { stamp, kv, is_deletion: self.is_deletion(), is_wanted: true, is_own }
    }

    /// The end of a lease deletes many Events at once, so these are never a bulk deletion.
    fn can_be_bulk(&self) -> bool {
        self.is_deletion() && self.label.as_ref().is_none_or(|label| label.kind != Kind::Routine)
    }
}

/// Gets the judged changes of one revision. A very large revision comes in parts.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[Entry], &Routine);

#[derive(Default)]
pub(super) struct Lookahead {
    leases: Leases,
    writes: Writes,
    routine: Routine,
    waiting: VecDeque<Entry>,
    judged: Vec<Entry>,
    /// The deleted keys that were written before the changes that were read, by history. They may have had a lease.
    pub(super) unknown: BTreeMap<u32, Vec<Vec<u8>>>,
}

impl Lookahead {
    pub(super) fn new(leases: Leases) -> Self {
        Self { leases, ..Self::default() }
    }

    /// Takes the next change. If it is not wanted, it only explains later ones.
    pub(super) fn add(&mut self, change: &Change<'_>, label: Option<&Label>, sink: Sink<'_>) {
        let (stamp, kv) = (change.stamp, change.kv);
        if stamp.history != self.routine.end.history {
            self.finish(sink);
            (self.writes, self.routine) = Default::default();
        }
        self.routine.end = stamp;
        let write = if change.is_deletion {
            self.writes.remove(kv.key)
        } else {
            let is_remembered = label.is_none_or(|label| label.kind != Kind::Routine && label.began.is_none());
            is_remembered.then(|| self.writes.insert(change))
        };
        let is_plain = label.is_none() && !change.is_own;
        if is_plain {
            self.routine.learn(change, write);
        }
        if !change.is_wanted {
            return;
        }
        let (key, label) = (kv.key.to_vec(), label.cloned().map(Box::new));
        let (version, lease, created, is_own) = (kv.version.max(1), kv.lease, kv.create_revision, change.is_own);
        let put = Entry { stamp, key, version, lease, created, is_own, label, write, steps: None, verdict: None };
        self.waiting.push_back(if change.is_deletion { self.describe_deletion(put, is_plain) } else { put });
        if self.waiting.len() > LOOKAHEAD {
            self.judge_oldest(sink);
        }
    }

    /// Judges the changes that still wait.
    pub(super) fn finish(&mut self, sink: Sink<'_>) {
        while !self.waiting.is_empty() {
            self.judge_oldest(sink);
        }
    }

    fn describe_deletion(&self, entry: Entry, is_plain: bool) -> Entry {
        let earlier_lease = || self.leases.get(&entry.stamp.history)?.get(&entry.key).copied();
        Entry {
            version: 0,
            lease: entry.write.map(|write| write.lease).or_else(earlier_lease).unwrap_or_default(),
            created: entry.write.map_or(0, |write| write.created),
            steps: self.routine.find_steps(&entry.key).filter(|_| is_plain).map(Box::new),
            ..entry
        }
    }

    fn judge_oldest(&mut self, sink: Sink<'_>) {
        let oldest = self.waiting.front().map(|entry| entry.stamp);
        let len = self.waiting.iter().take_while(|entry| Some(entry.stamp) == oldest).count();
        self.judged.clear();
        self.judged.extend(self.waiting.drain(..len));
        let deletions = self.judged.iter().filter(|entry| entry.can_be_bulk()).count();
        let mut has_rare_deletion = false;
        for entry in self.judged.iter_mut().filter(|entry| !entry.is_own) {
            // A program with a namer deletes one key at a time. What was deleted behind its back is a plain key.
            if entry.label.is_some() && !(deletions > 1 && entry.can_be_bulk()) {
                continue;
            }
            let verdict = self.routine.judge(&entry.to_change(), entry.write, deletions > 1);
            entry.verdict = Some(verdict);
            if entry.is_deletion() && verdict == Verdict::Rare {
                has_rare_deletion = true;
                if entry.write.is_none() && deletions <= MAX_UNKNOWN_TOGETHER {
                    let unknown = self.unknown.entry(entry.stamp.history).or_default();
                    unknown.extend((unknown.len() < MAX_UNKNOWN).then(|| entry.key.clone()));
                }
            }
        }
        // One request has deleted all of these keys, such as a range with a queue in it.
        if has_rare_deletion {
            let deleted = self.judged.iter_mut().filter(|entry| entry.is_deletion());
            deleted.filter_map(|entry| entry.verdict.as_mut()).for_each(|verdict| *verdict = Verdict::Rare);
        }
        sink(&self.judged, &self.routine);
    }
}
