//! Joins the rare changes of plain keys into operations.
//!
//! Programs change keys before they delete them. So an operation is all that was overwritten and deleted below one top
//! folder without a pause, and each of its keys gets the value from before its start. It ends before it would undo the
//! deletion of a key that it has created, because that key has no such value.
//!
//! A backup has no times, and neighbouring revisions can be days apart. There, overwrites and deletions are joined only
//! if they alternate on the same keys. The same holds for the changes that a recorder has received late.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hashbrown::HashMap;

use super::LogOptions;
use super::entry::Entry;
use super::group::shorten;
use super::notes::Undone;
use super::operation::{Member, Operation};
use super::routine::{Routine, STEP_PAUSE, Verdict, parent};
use super::runs::DELETION_PAUSE;
use crate::snapshot::schema::folder;

/// Number of keys that an operation remembers, unless the log has no limit.
const MAX_MEMBERS: usize = 1000;

/// Number of top folders with operations that can still grow. If there are more, all are ended.
const MAX_OPEN: usize = 256;

/// Number of such operations in one top folder, above which a burst is ended. Each change is compared with all of them.
const MAX_LANES: usize = 16;

/// Which changes of a top folder an operation takes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Lane {
    /// Overwrites and deletions. In a backup, only deletions.
    Main,
    /// The overwrites in a backup.
    Overwrites,
    /// The burst of this key. It can be a heartbeat that the mistake has stopped, so nothing else joins it.
    Burst(Vec<u8>),
}

/// An operation that can still grow.
struct Open {
    lane: Lane,
    operation: Operation,
    /// In a backup: the folder of the keys if the last revision has deleted several.
    range: Option<Vec<u8>>,
    /// In a backup: true if a key was deleted that had just been overwritten.
    has_steps: bool,
}

/// The operations of a scan.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// Oldest first.
    pub operations: Vec<Operation>,
    /// Number of further ones above the limit: those with only overwrites, and those with deletions.
    pub hidden: [u64; 2],
    /// With [`LogOptions::with_strays`], the changes that are neither routine nor part of an operation.
    pub strays: BTreeMap<Vec<u8>, Member>,
}

pub(super) struct Operations<'a> {
    options: &'a LogOptions,
    /// If a user has undone only a part of an operation, that part is one of its own.
    undone: Undone,
    /// By top folder.
    open: HashMap<Vec<u8>, Vec<Open>>,
    found: Found,
}

impl<'a> Operations<'a> {
    pub(super) fn new(options: &'a LogOptions, undone: Undone) -> Self {
        Self { options, undone, open: HashMap::new(), found: Found::default() }
    }

    /// Takes the changes of one revision.
    pub(super) fn add(&mut self, entries: &[Entry], routine: &Routine) {
        let mut deletions = entries.iter().filter(|entry| entry.is_deletion()).peekable();
        // The end of a lease deletes its keys, and no others.
        let lease = deletions.peek().map_or(0, |entry| entry.lease);
        let is_expiry = lease != 0 && deletions.all(|entry| entry.lease == lease);
        let is_rare = |entry: &&Entry| {
            let is_passive = entry.is_creation() || (entry.is_deletion() && is_expiry);
            entry.verdict == Some(Verdict::Rare) && !is_passive
        };
        let rare: Vec<_> = entries.iter().filter(is_rare).collect();
        if !rare.is_empty() {
            self.add_rare(&rare, None, routine);
        }
        for entry in entries.iter().filter(|entry| !is_rare(entry) && !entry.is_own) {
            match entry.verdict {
                Some(Verdict::Burst) => self.add_rare(&[entry], Some(Lane::Burst(entry.key.clone())), routine),
                // `revert` keeps a new key, and asks the cluster whether a lease has ended. So a command may have these.
                Some(Verdict::Rare) => self.add_passive(entry),
                verdict => {
                    self.avoid(entry);
                    match verdict {
                        Some(Verdict::Doubtful) => self.add_stray(entry),
                        Some(Verdict::Routine(_)) => self.add_beat(entry),
                        _ => {}
                    }
                }
            }
        }
    }

    pub(super) fn finish(mut self) -> Found {
        self.end_all();
        self.drop_excess();
        self.found
    }

    fn max_members(&self) -> usize {
        if self.options.limit == 0 { usize::MAX } else { MAX_MEMBERS }
    }

    fn add_rare(&mut self, entries: &[&Entry], lane: Option<Lane>, routine: &Routine) {
        let Some(first) = entries.first() else { return };
        let mut common = first.key.clone();
        for entry in entries {
            shorten(&mut common, &entry.key);
        }
        let (top, deletions) = (folder(&common, 0, 1), entries.iter().filter(|entry| entry.is_deletion()).count());
        let is_timed = first.stamp.is_timed();
        let lane = lane.unwrap_or(if is_timed || deletions > 0 { Lane::Main } else { Lane::Overwrites });
        let range = (!is_timed && deletions > 1).then(|| parent(&common).to_vec());
        let mut open = self.take(top, &lane);
        let has_ended = |open: &mut Open| {
            open.range != range
                || !continues(&open.operation, entries)
                || self.undone.separates(open.operation.last, first.stamp)
        };
        if let Some(ended) = open.take_if(has_ended) {
            self.end(ended.operation);
        }
        let mut open = open.unwrap_or_else(|| Open { lane, operation: Operation::new(first), range, has_steps: false });
        open.operation.is_burst = matches!(open.lane, Lane::Burst(_));
        for entry in entries {
            if entry.created >= open.operation.first.revision {
                // The operation goes on with a key that it has created.
                self.add_stray(entry);
                continue;
            }
            open.operation.add(entry, self.max_members());
            open.operation.is_among_heartbeats &= routine.is_among_heartbeats(&entry.key);
            self.avoid(entry);
            if entry.is_deletion() && is_timed {
                adopt_steps(&mut open.operation, entry, &self.undone);
            } else if entry.is_deletion() && open.range.is_none() {
                self.join_overwrites(top, &mut open, entry);
            }
        }
        if self.open.len() >= MAX_OPEN && !self.open.contains_key(top) {
            self.end_all();
        }
        let lanes = self.open.entry_ref(top).or_default();
        lanes.push(open);
        if lanes.len() > MAX_LANES
            && let Some(oldest) = lanes.iter().position(|open| open.operation.is_burst)
        {
            let ended = lanes.remove(oldest);
            self.end(ended.operation);
        }
    }

    /// Joins the overwrites in a backup to its deletions, at the second key that was overwritten and then deleted.
    fn join_overwrites(&mut self, top: &[u8], open: &mut Open, deletion: &Entry) {
        let Some(overwrites) = self.take(top, &Lane::Overwrites) else { return };
        let (own, other) = (&open.operation, &overwrites.operation);
        let is_step = other.members.contains_key(&deletion.key) && !DELETION_PAUSE.is_between(other.last, own.last);
        let alternates = other.last.revision > own.first.revision && own.created < other.first.revision;
        if is_step && open.has_steps && alternates {
            open.operation.merge(overwrites.operation, self.max_members());
        } else {
            open.has_steps |= is_step;
            self.open.entry_ref(top).or_default().push(overwrites);
        }
    }

    /// Takes a creation, or a deletion that can be the end of a lease. Neither begins an operation.
    fn add_passive(&mut self, entry: &Entry) {
        let max_members = self.max_members();
        let mut open =
            self.open.get_mut(folder(&entry.key, 0, 1)).into_iter().flatten().map(|open| &mut open.operation);
        let is_replacement = |operation: &&mut Operation| {
            let is_deleted = operation.members.get(&entry.key).is_some_and(|member| member.is_deleted);
            is_deleted && entry.is_creation() && entry.stamp.is_timed() && continues(operation, &[entry])
        };
        match open.find(is_replacement) {
            Some(operation) => operation.add(entry, max_members),
            None => self.add_stray(entry),
        }
    }

    fn add_stray(&mut self, entry: &Entry) {
        if self.options.with_strays {
            let member = Member { is_changed: entry.is_overwrite(), ..Member::of(entry) };
            self.found.strays.entry(entry.key.clone()).and_modify(|known| known.join(member)).or_insert(member);
        }
    }

    /// Remembers a routine overwrite of an old key, which can be a step of an open operation too.
    fn add_beat(&mut self, entry: &Entry) {
        if !(self.options.with_strays && entry.is_overwrite()) {
            return;
        }
        for Open { operation, .. } in self.open.get_mut(folder(&entry.key, 0, 1)).into_iter().flatten() {
            if !operation.beats.contains_key(&entry.key) && entry.created < operation.first.revision {
                operation.beats.insert(entry.key.clone(), Member::of(entry));
            }
        }
    }

    /// Keeps a change out of the commands of the open operations.
    fn avoid(&mut self, entry: &Entry) {
        if self.open.is_empty() {
            return;
        }
        let top = folder(&entry.key, 0, 1);
        // The prefix of an operation without a top folder can reach into all of them.
        for name in [top, b""].into_iter().take(if top.is_empty() { 1 } else { 2 }) {
            // The command of a burst has only its exact key.
            for open in self.open.get_mut(name).into_iter().flatten().filter(|open| !open.operation.is_burst) {
                open.operation.avoid(entry);
            }
        }
    }

    fn take(&mut self, top: &[u8], lane: &Lane) -> Option<Open> {
        let lanes = self.open.get_mut(top)?;
        Some(lanes.remove(lanes.iter().position(|open| open.lane == *lane)?))
    }

    fn end_all(&mut self) {
        for open in std::mem::take(&mut self.open).into_values().flatten() {
            self.end(open.operation);
        }
    }

    fn end(&mut self, mut operation: Operation) {
        if operation.members.is_empty() || (self.options.only_deleted && operation.deleted == 0) {
            return;
        }
        self.found.strays.extend(operation.take_suspects());
        operation.choose_keys(&self.options.filter);
        self.found.operations.push(operation);
        if self.options.limit > 0 && self.found.operations.len() > self.options.limit.saturating_mul(4) {
            self.drop_excess();
        }
    }

    /// Keeps the largest and the newest operations with deletions, and as many of those without.
    fn drop_excess(&mut self) {
        let Found { operations, hidden, .. } = &mut self.found;
        let limit = if self.options.limit == 0 { usize::MAX } else { self.options.limit };
        let age = |operation: &Operation| (operation.first.history, operation.first.revision, operation.prefix.clone());
        let (deleting, others): (Vec<_>, _) = operations.drain(..).partition(|operation| operation.deleted > 0);
        for (mut class, hidden) in [others, deleting].into_iter().zip(hidden) {
            class.sort_by_cached_key(|operation| Reverse((operation.deleted + operation.changed, age(operation))));
            let rest = class.get_mut(limit / 2..).unwrap_or_default();
            rest.sort_by_cached_key(|operation| Reverse(age(operation)));
            *hidden += class.len().saturating_sub(limit) as u64;
            operations.extend(class.into_iter().take(limit));
        }
        operations.sort_by_cached_key(age);
    }
}

/// Returns whether the changes of a revision belong to an operation.
fn continues(operation: &Operation, entries: &[&Entry]) -> bool {
    entries.iter().all(|entry| {
        let is_new_key = entry.created >= operation.first.revision;
        let needs_own_start = is_new_key && (entry.is_deletion() || !entry.stamp.is_timed());
        entry.stamp.history == operation.last.history
            && !DELETION_PAUSE.is_between(operation.last, entry.stamp)
            && !needs_own_start
    })
}

/// Lets an operation include the overwrites that have led to a deletion, even if the key is overwritten all the time.
fn adopt_steps(operation: &mut Operation, deletion: &Entry, undone: &Undone) {
    let Some((first, last)) = deletion.steps.as_deref().copied() else { return };
    let is_near = last.revision >= operation.first.revision || !STEP_PAUSE.is_between(last, operation.first);
    if is_near && first.revision > operation.created && !undone.separates(first, deletion.stamp) {
        operation.has_writes = true;
        operation.begin_at(first);
        if let Some(member) = operation.members.get_mut(&deletion.key) {
            member.join(Member { first, last, is_changed: true, is_deleted: false });
        }
    }
}
