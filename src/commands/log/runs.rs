//! Collects changes in groups while they are read. The memory does not grow with their number.
//!
//! A deletion is a run of revisions that delete keys below one top folder. It ends with a pause, and before a key that
//! was written after its start. So the revision before it has the last value of each of its keys. A revision that
//! deletes several keys is a deletion of its own, unless it follows one like it.
//!
//! Writes are grouped by their first two folders. They end with a pause, and where a deletion begins. A rare
//! change among heartbeats, and the work of `revert`, have groups of their own.

use std::hash::BuildHasher;
use std::mem;

use hashbrown::{DefaultHashBuilder, HashMap, HashSet};

use super::Label;
use super::group::{Group, Kind, Role, fold, shorten};
use super::pulse::Pulses;
use super::source::{Change, Stamp};
use crate::snapshot::schema::folder;

/// A distance between two changes, in milliseconds. Without times, it is in revisions.
#[derive(Debug, Clone, Copy)]
pub struct Pause(u64, i64);

/// The longest pause within one deletion.
pub const DELETION_PAUSE: Pause = Pause(10_000, 100);
/// Also the age up to which a deleted key counts as short-lived.
pub const WRITE_PAUSE: Pause = Pause(60_000, 1000);
/// The age up to which an object can be that of one job of a program.
pub const JOB_AGE: Pause = Pause(3_600_000, 1000);

/// Number of deletions in a row that must end because of a new key before their folder counts as busy.
const BUSY_RESTARTS: usize = 8;
const MAX_BUSY: usize = 32;

/// Number of groups that can still grow. If there are more, all are ended.
const MAX_OPEN: usize = 2048;

/// Number of ended groups above the limit at which they are summed up.
const MAX_SPARE: usize = 2048;

/// The last write of at least so many keys is remembered, and of at most twice as many.
const REMEMBERED_KEYS: usize = 200_000;

impl Pause {
    pub(super) const fn new(millis: u64, revisions: i64) -> Self {
        Self(millis, revisions)
    }

    /// Returns whether two changes are further apart than this.
    pub fn is_between(self, earlier: Stamp, later: Stamp) -> bool {
        match earlier.time.zip(later.time) {
            Some((earlier, later)) => earlier.abs_diff(later) > self.0,
            None => later.revision - earlier.revision > self.1,
        }
    }
}

/// The last writes, by the hash of their key. A deletion itself shows neither the age nor the lease of its key.
#[derive(Default)]
struct Writes {
    hasher: DefaultHashBuilder,
    new: HashMap<u64, Write>,
    old: HashMap<u64, Write>,
}

#[derive(Clone, Copy)]
struct Write {
    revision: i64,
    time: u64,
    lease: i64,
}

impl Writes {
    fn insert(&mut self, change: &Change<'_>) {
        if self.new.len() >= REMEMBERED_KEYS {
            mem::swap(&mut self.new, &mut self.old);
            self.new.clear();
        }
        let Stamp { revision, time, .. } = change.stamp;
        let write = Write { revision, time: time.unwrap_or_default(), lease: change.kv.lease };
        self.new.insert(self.hasher.hash_one(change.kv.key), write);
    }

    fn remove(&mut self, key: &[u8]) -> Option<Write> {
        let hash = self.hasher.hash_one(key);
        self.new.remove(&hash).or(self.old.remove(&hash))
    }
}

/// The deletions of one revision.
struct Batch {
    group: Group,
    /// The label of the first key.
    label: Option<Label>,
    /// The last revision that wrote one of the keys.
    written: i64,
    is_young: bool,
    /// The lease that all keys had, or 0. The end of a lease deletes no others.
    lease: i64,
}

/// A group that can still grow.
struct Run {
    group: Group,
    /// Number of keys that its last revision has deleted.
    batch: u64,
    /// The deletions just before this one that have ended because of a new key.
    restarts: Vec<Group>,
}

/// Turns changes into groups.
#[derive(Default)]
pub(super) struct Runs {
    /// The slots of writes begin below these.
    prefixes: Vec<Vec<u8>>,
    /// 0 means that groups are never summed up.
    limit: usize,
    history: u32,
    writes: Writes,
    batch: Option<Batch>,
    /// By kind, role, whether the changes have a label, and slot.
    open: HashMap<Vec<u8>, Run>,
    open_key: Vec<u8>,
    ended: Vec<Group>,
    /// The revision at which the last deletion began.
    barrier: i64,
    /// Prefixes below which keys come and go, with their last deletion.
    busy: Vec<(Vec<u8>, Stamp)>,
    /// The result of [`Pulses::list_rare`] in an earlier scan.
    rare: HashSet<Vec<u8>>,
    pub(super) pulses: Pulses,
}

impl Runs {
    pub(super) fn new(prefixes: &[Vec<u8>], limit: usize, rare: HashSet<Vec<u8>>) -> Self {
        Self { prefixes: prefixes.to_vec(), limit, rare, ..Self::default() }
    }

    /// Takes the next change. If it is not listed, it only explains later ones.
    pub(super) fn add(&mut self, change: &Change<'_>, label: Option<&Label>, is_listed: bool) {
        let stamp = change.stamp;
        if let Some(batch) = self.batch.take_if(|batch| batch.group.first != stamp) {
            self.add_batch(batch);
        }
        if mem::replace(&mut self.history, stamp.history) != stamp.history {
            self.end_all();
            (self.writes, self.barrier, self.busy) = Default::default();
        }
        let kind = label.map(|label| label.kind);
        if change.is_deletion && kind != Some(Kind::Routine) {
            let write = self.writes.remove(change.kv.key);
            if is_listed && change.is_own {
                self.add_write(change, label);
            } else if is_listed {
                self.add_deletion(change, label, write);
            }
            return;
        }
        if label.is_none_or(|label| label.kind != Kind::Routine && label.began.is_none()) {
            self.writes.insert(change);
        }
        if is_listed {
            self.add_write(change, label);
        }
    }

    /// Returns all groups, oldest first.
    pub(super) fn finish(mut self) -> Vec<Group> {
        if let Some(batch) = self.batch.take() {
            self.add_batch(batch);
        }
        self.end_all();
        if self.limit > 0 {
            fold(&mut self.ended, self.limit);
        }
        sort(&mut self.ended);
        self.ended
    }

    fn add_write(&mut self, change: &Change<'_>, label: Option<&Label>) {
        let (key, own_kind) = (change.kv.key, if change.is_deletion { Kind::Deletion } else { Kind::Write });
        let (kind, is_change) = (label.map_or(own_kind, |label| label.kind), change.kv.version > 1);
        let (mut slot, family) = label.map_or_else(
            || {
                let start = self.prefixes.iter().find(|prefix| key.starts_with(prefix)).map_or(0, Vec::len);
                (folder(key, start, 2), folder(key, start, 1).len())
            },
            |label| (&label.slot[..], label.family),
        );
        let role = match label {
            _ if change.is_own && kind != Kind::Routine => Role::Own,
            Some(label) => label.role,
            None if is_change && self.rare.contains(key) => {
                slot = key;
                Role::Rare
            }
            None if is_change => {
                self.pulses.add(change, slot.len());
                Role::Usual
            }
            None => Role::Usual,
        };
        self.set_open_key(kind, role, label.is_some(), slot);
        if let Some(Run { group, .. }) = self.open.get_mut(&self.open_key) {
            let has_ended = WRITE_PAUSE.is_between(group.last, change.stamp) || group.first.revision < self.barrier;
            if (kind != own_kind || role == Role::Beat || !has_ended) && group.tag == label.map(|label| label.tag) {
                return group.add(change);
            }
        }
        let mut group = Group { role, slot: slot.to_vec(), family, ..Group::new(kind, change) };
        group.add(change);
        group.tag = label.map(|label| label.tag);
        group.began = label.and_then(|label| label.began).unwrap_or(group.began);
        self.start(Run { group, batch: 0, restarts: Vec::new() });
    }

    fn add_deletion(&mut self, change: &Change<'_>, label: Option<&Label>, write: Option<Write>) {
        let lease = write.map_or(0, |write| write.lease);
        let batch = self.batch.get_or_insert_with(|| Batch {
            group: Group::new(Kind::Deletion, change),
            label: label.cloned(),
            written: 0,
            is_young: true,
            lease,
        });
        batch.group.add(change);
        batch.group.leased += u64::from(lease != 0);
        batch.lease = if batch.lease == lease { lease } else { 0 };
        batch.written = batch.written.max(write.map_or(0, |write| write.revision));
        batch.is_young &= write.is_some_and(|Write { revision, time, .. }| {
            let written = Stamp { revision, time: change.stamp.time.and(Some(time)), ..change.stamp };
            !WRITE_PAUSE.is_between(written, change.stamp)
        });
    }

    fn add_batch(&mut self, Batch { mut group, label, written, is_young, lease }: Batch) {
        let (count, stamp) = (group.deleted, group.first);
        let label = label.filter(|_| count == 1);
        let is_lasting = label.as_ref().is_some_and(|label| label.is_lasting);
        self.busy.retain(|(_, last)| !WRITE_PAUSE.is_between(*last, stamp));
        let busy = self.busy.iter_mut().find(|(prefix, _)| is_young && count == 1 && group.prefix.starts_with(prefix));
        group.family = folder(&group.prefix, 0, 1).len();
        if let Some(label) = label {
            (group.kind, group.slot, group.family) = (label.kind, label.slot, label.family);
            (group.tag, group.began) = (Some(label.tag), label.began.unwrap_or(group.began));
        } else if lease != 0 {
            (group.kind, group.slot) = (Kind::Leased, folder(&group.prefix, 0, 2).to_vec());
        } else if let Some((prefix, last)) = busy {
            (group.kind, group.slot, *last) = (Kind::Transient, prefix.clone(), stamp);
        } else {
            group.slot = folder(&group.prefix, 0, 1).to_vec();
        }
        self.set_open_key(group.kind, group.role, group.tag.is_some(), &group.slot);
        let mut restarts = Vec::new();
        if let Some(run) = self.open.get_mut(&self.open_key).filter(|run| run.group.tag == group.tag) {
            let is_strict = group.kind == Kind::Deletion && !is_lasting;
            let pause = if is_strict { DELETION_PAUSE } else { WRITE_PAUSE };
            let is_close = is_lasting || !pause.is_between(run.group.last, stamp);
            let is_alike =
                if count == 1 { run.batch == 1 } else { count <= run.batch && same_folder(&run.group, &group) };
            let is_new = written >= run.group.began || group.began < run.group.began;
            if is_close && (!is_strict || (is_alike && !is_new)) {
                run.batch = count;
                return run.group.join(&group);
            }
            let is_restart = is_young && count == 1 && run.batch == 1 && group.tag.is_none();
            if is_close
                && is_restart
                && let Some(run) = self.open.remove(&self.open_key)
            {
                restarts = run.restarts;
                restarts.push(run.group);
            }
        }
        if restarts.len() >= BUSY_RESTARTS {
            return self.start_busy(group, &restarts);
        }
        self.start(Run { group, batch: count, restarts });
    }

    /// Joins deletions that turned out to be the normal work of their folder.
    fn start_busy(&mut self, mut group: Group, earlier: &[Group]) {
        let mut prefix = group.prefix.clone();
        for other in earlier.iter().skip(1) {
            shorten(&mut prefix, &other.prefix);
            group.join(other);
        }
        if !group.is_one_key {
            prefix.truncate(folder(&prefix, 0, usize::MAX).len());
        }
        // The first one was not caused by a new key, so it can be a mistake.
        match earlier.first() {
            Some(first) if first.deleted == 1 && first.prefix.starts_with(&prefix) => group.join(first),
            first => self.ended.extend(first.cloned()),
        }
        self.busy.truncate(MAX_BUSY);
        self.busy.insert(0, (prefix.clone(), group.last));
        (group.kind, group.slot) = (Kind::Transient, prefix);
        self.set_open_key(group.kind, group.role, false, &group.slot);
        self.start(Run { group, batch: 1, restarts: Vec::new() });
    }

    fn set_open_key(&mut self, kind: Kind, role: Role, has_label: bool, slot: &[u8]) {
        self.open_key.clear();
        self.open_key.extend([kind as u8, role as u8, has_label.into()]);
        self.open_key.extend_from_slice(slot);
    }

    /// Opens a group under the current key, and ends the one that had it.
    fn start(&mut self, run: Run) {
        if run.group.kind == Kind::Deletion {
            self.barrier = run.group.first.revision;
        }
        if let Some(Run { group, restarts, .. }) = self.open.insert(self.open_key.clone(), run) {
            self.ended.extend(restarts.into_iter().chain([group]));
        }
        if self.open.len() > MAX_OPEN {
            // Many different writes must not cut a deletion in two.
            self.end_where(|group| group.kind != Kind::Deletion && group.kind != Kind::Routine);
            if self.open.len() > MAX_OPEN / 2 {
                self.end_all();
            }
        }
        if self.limit > 0 && self.ended.len() > self.limit.saturating_mul(2).saturating_add(MAX_SPARE) {
            fold(&mut self.ended, self.limit.saturating_mul(2));
        }
    }

    fn end_all(&mut self) {
        self.end_where(|_| true);
    }

    fn end_where(&mut self, ends: impl Fn(&Group) -> bool) {
        let start = self.ended.len();
        for (_, Run { group, restarts, .. }) in self.open.extract_if(|_, run| ends(&run.group)) {
            self.ended.extend(restarts.into_iter().chain([group]));
        }
        // The order of a hash table differs from run to run.
        sort(self.ended.get_mut(start..).unwrap_or_default());
    }
}

fn sort(groups: &mut [Group]) {
    let key = |group: &Group| (group.first.history, group.first.revision, group.kind as u8);
    groups.sort_unstable_by(|a, b| key(a).cmp(&key(b)).then_with(|| a.prefix.cmp(&b.prefix)));
}

fn same_folder(a: &Group, b: &Group) -> bool {
    folder(&a.prefix, 0, usize::MAX) == folder(&b.prefix, 0, usize::MAX)
}
