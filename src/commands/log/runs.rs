//! Collects changes in groups while they are read. The memory does not grow with their number.
//!
//! A deletion is a run of revisions that delete keys below one top folder. It ends with a pause, and before a key that
//! was written after its start. So the revision before it has the last value of each of its keys. A revision that
//! deletes several keys is a deletion of its own, unless it follows one like it.
//!
//! Writes are grouped by their first two folders. They end with a pause, and where a deletion begins. Routine has a
//! group for each folder, and the work of `revert` has groups of its own.

use std::mem;

use hashbrown::HashMap;

use super::Label;
use super::entry::Entry;
use super::filter::KeyFilter;
use super::group::{Group, Kind, Role, fold};
use super::routine::{Verdict, parent};
use super::source::Stamp;
use crate::snapshot::schema::folder;

/// A distance between two changes, in milliseconds. Without times, it is in revisions, and
/// each backup between them counts as longer.
#[derive(Debug, Clone, Copy)]
pub struct Pause(u64, i64);

/// The longest pause within one deletion.
pub const DELETION_PAUSE: Pause = Pause(10_000, 100);
/// Also the age up to which a deleted key counts as short-lived.
pub const WRITE_PAUSE: Pause = Pause(60_000, 1000);
/// The age up to which an object can be that of one job of a program.
pub const JOB_AGE: Pause = Pause(3_600_000, 1000);

/// Number of groups that can still grow. If there are more, all are ended.
const MAX_OPEN: usize = 2048;

/// Number of ended groups above the limit at which they are summed up.
const MAX_SPARE: usize = 2048;

impl Pause {
    pub(super) const fn new(millis: u64, revisions: i64) -> Self {
        Self(millis, revisions)
    }

    /// Returns whether two changes are further apart than this.
    pub fn is_between(self, earlier: Stamp, later: Stamp) -> bool {
        match earlier.time.zip(later.time) {
            Some((earlier, later)) => earlier.abs_diff(later) > self.0,
            None => later.period != earlier.period || later.revision - earlier.revision > self.1,
        }
    }
}

/// The deletions of one revision.
struct Batch {
    group: Group,
    /// The label of the first key.
    label: Option<Label>,
    /// The last revision that wrote one of the keys.
    written: i64,
    /// The length of the folder in which all of them are routine.
    queue: Option<usize>,
    /// The lease that all keys had, or 0. The end of a lease deletes no others.
    lease: i64,
}

/// A group that can still grow.
struct Run {
    group: Group,
    /// Number of keys that its last revision has deleted.
    batch: u64,
}

/// Turns changes into groups.
#[derive(Default)]
pub(super) struct Runs {
    /// The slots of writes begin below its prefixes.
    filter: KeyFilter,
    /// 0 means that groups are never summed up.
    limit: usize,
    history: u32,
    batch: Option<Batch>,
    /// By kind, role, whether the changes have a label, and slot.
    open: HashMap<Vec<u8>, Run>,
    open_key: Vec<u8>,
    ended: Vec<Group>,
    /// The revision at which the last deletion began.
    barrier: i64,
}

impl Runs {
    pub(super) fn new(filter: KeyFilter, limit: usize) -> Self {
        Self { filter, limit, ..Self::default() }
    }

    /// Takes the next change.
    pub(super) fn add(&mut self, entry: &Entry) {
        let stamp = entry.stamp;
        if let Some(batch) = self.batch.take_if(|batch| batch.group.first != stamp) {
            self.add_batch(batch);
        }
        if mem::replace(&mut self.history, stamp.history) != stamp.history {
            self.end_all();
            self.barrier = 0;
        }
        let is_routine = entry.label.as_ref().is_some_and(|label| label.kind == Kind::Routine);
        if entry.is_deletion() && !is_routine && !entry.is_own {
            self.add_deletion(entry);
        } else {
            self.add_write(entry);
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

    fn add_write(&mut self, entry: &Entry) {
        let (change, label) = (&entry.to_change(), entry.label.as_deref());
        let (key, own_kind) = (change.kv.key, if change.is_deletion { Kind::Deletion } else { Kind::Write });
        let kind = label.map_or(own_kind, |label| label.kind);
        let start = self.filter.find_prefix(key).map_or(0, <[u8]>::len);
        let (role, slot, family) = match (label, entry.verdict) {
            (Some(label), _) => (label.role, &label.slot[..], label.family),
            (None, Some(Verdict::Routine(len))) => {
                (Role::Routine, key.get(..len).unwrap_or(key), folder(key, start, 1).len().min(len))
            }
            (None, _) => (Role::Usual, folder(key, start, 2), folder(key, start, 1).len()),
        };
        let role = if change.is_own && kind != Kind::Routine { Role::Own } else { role };
        self.set_open_key(kind, role, label.is_some(), slot);
        if let Some(Run { group, .. }) = self.open.get_mut(&self.open_key) {
            let has_ended = WRITE_PAUSE.is_between(group.last, change.stamp) || group.first.revision < self.barrier;
            let is_endless = kind != own_kind || matches!(role, Role::Beat | Role::Routine);
            if (is_endless || !has_ended) && group.tag == label.map(|label| label.tag) {
                return group.add(change);
            }
        }
        let mut group = Group { role, slot: slot.to_vec(), family, ..Group::new(kind, change) };
        group.add(change);
        group.tag = label.map(|label| label.tag);
        group.began = label.and_then(|label| label.began).unwrap_or(group.began);
        self.start(Run { group, batch: 0 });
    }

    fn add_deletion(&mut self, entry: &Entry) {
        let (change, lease) = (&entry.to_change(), entry.lease);
        let queue = match entry.verdict {
            Some(Verdict::Routine(len)) => Some(len),
            Some(Verdict::Doubtful) => Some(parent(&entry.key).len()),
            _ => None,
        };
        let batch = self.batch.get_or_insert_with(|| Batch {
            group: Group::new(Kind::Deletion, change),
            label: entry.label.as_deref().cloned(),
            written: 0,
            queue,
            lease,
        });
        batch.group.add(change);
        batch.group.leased += u64::from(lease != 0);
        batch.lease = if batch.lease == lease { lease } else { 0 };
        batch.written = batch.written.max(entry.write.map_or(0, |write| write.revision));
        batch.queue = batch.queue.min(queue);
    }

    fn add_batch(&mut self, Batch { mut group, label, written, queue, lease }: Batch) {
        let (count, stamp) = (group.deleted, group.first);
        let label = label.filter(|_| count == 1);
        let is_lasting = label.as_ref().is_some_and(|label| label.is_lasting);
        group.family = folder(&group.prefix, 0, 1).len();
        if let Some(label) = label {
            (group.kind, group.slot, group.family) = (label.kind, label.slot, label.family);
            (group.tag, group.began) = (Some(label.tag), label.began.unwrap_or(group.began));
        } else if lease != 0 {
            (group.kind, group.slot) = (Kind::Leased, folder(&group.prefix, 0, 2).to_vec());
        } else if let Some(len) = queue {
            (group.kind, group.slot) = (Kind::Transient, group.prefix.get(..len).unwrap_or(&group.prefix).to_vec());
        } else {
            group.slot = folder(&group.prefix, 0, 1).to_vec();
        }
        self.set_open_key(group.kind, group.role, group.tag.is_some(), &group.slot);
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
        }
        self.start(Run { group, batch: count });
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
        self.ended.extend(self.open.insert(self.open_key.clone(), run).map(|run| run.group));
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
        self.ended.extend(self.open.extract_if(|_, run| ends(&run.group)).map(|(_, run)| run.group));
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
