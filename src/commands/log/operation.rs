//! The changes of plain keys that one `revert` undoes, and the prefixes and keys that choose exactly these.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;

use super::entry::Entry;
use super::filter::KeyFilter;
use super::group::shorten;
use super::routine::parent;
use super::source::Stamp;

/// Number of prefixes and keys in a command. With more, it chooses the common prefix, and so other keys too.
const MAX_CHOICES: usize = 100;

/// Number of folders that an operation remembers: of its further keys, and of other changes.
const MAX_FOLDERS: usize = 10_000;

/// What was done to one key.
#[derive(Debug, Clone, Copy, Default)]
pub struct Member {
    /// Its first change.
    pub first: Stamp,
    /// Its last change.
    pub last: Stamp,
    /// True if it was overwritten, or was created again.
    pub is_changed: bool,
    /// True if it was deleted.
    pub is_deleted: bool,
}

/// Rare overwrites and deletions that belong together.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Operation {
    /// The first change.
    pub first: Stamp,
    /// The last change.
    pub last: Stamp,
    /// The first keys.
    pub members: BTreeMap<Vec<u8>, Member>,
    /// The longest common prefix of all keys.
    pub prefix: Vec<u8>,
    /// Number of keys that were only overwritten. Beyond `members`, each change counts as a key.
    pub changed: u64,
    /// Number of deleted keys.
    pub deleted: u64,
    /// True if the last value of a deleted key can be the work of the operation, so that `--deleted` would be wrong.
    pub has_writes: bool,
    /// True if all its keys are next to heartbeats.
    pub is_among_heartbeats: bool,
    /// True if it is many overwrites of one key, which can also be a heartbeat that has stopped.
    pub is_burst: bool,
    /// The keys that its command chooses.
    pub filter: KeyFilter,
    /// True if `filter` also chooses other changes.
    pub is_crowded: bool,
    /// What [`Group::address`](super::Group::address) is for a deletion.
    pub address: Option<Result<Option<u64>, String>>,
    /// When `revert` has undone it, as Unix time in seconds.
    pub taken_back: Option<u64>,
    /// The folders of the keys that `members` lacks. With too many of them, it has only the empty one.
    further: BTreeSet<Vec<u8>>,
    /// The last revision that created one of its keys.
    pub(super) created: i64,
    /// The first revision since its start that has changed another key, by the folder and whether it was a deletion.
    others: [HashMap<Vec<u8>, i64>; 2],
    /// The first routine overwrite of each key in its top folder since its start.
    pub(super) beats: BTreeMap<Vec<u8>, Member>,
    /// True if `others` is incomplete.
    has_unknown_others: bool,
}

impl Operation {
    pub(super) fn new(entry: &Entry) -> Self {
        Self { first: entry.stamp, prefix: entry.key.clone(), is_among_heartbeats: true, ..Self::default() }
    }

    /// Adds a change. At most `max_members` keys are remembered.
    pub(super) fn add(&mut self, entry: &Entry, max_members: usize) {
        (self.last, self.has_writes) = (entry.stamp, self.has_writes || !entry.is_deletion());
        if !entry.is_creation() {
            self.created = self.created.max(entry.created);
        }
        self.add_member(&entry.key, Member::of(entry), max_members);
    }

    fn add_member(&mut self, key: &[u8], member: Member, max_members: usize) {
        shorten(&mut self.prefix, key);
        if let Some(known) = self.members.get_mut(key) {
            if member.is_deleted && !known.is_deleted {
                (self.changed, self.deleted) = (self.changed - 1, self.deleted + 1);
            }
            known.join(member);
            return;
        }
        *if member.is_deleted { &mut self.deleted } else { &mut self.changed } += 1;
        if self.members.len() < max_members {
            self.members.insert(key.to_vec(), member);
        } else {
            self.add_further(parent(key));
        }
    }

    fn add_further(&mut self, folder: &[u8]) {
        if self.further.len() >= MAX_FOLDERS {
            self.further = BTreeSet::from([Vec::new()]);
        }
        if !self.further.contains(folder) && !self.further.contains(&b""[..]) {
            self.further.insert(folder.to_vec());
        }
    }

    /// Takes the changes of another operation of the same time.
    pub(super) fn merge(&mut self, other: Self, max_members: usize) {
        self.begin_at(other.first);
        (self.has_writes, self.created) = (true, self.created.max(other.created));
        shorten(&mut self.prefix, &other.prefix);
        other.further.iter().for_each(|folder| self.add_further(folder));
        for (key, member) in other.members {
            self.add_member(&key, member, max_members);
        }
    }

    /// Moves the start back, to where the other changes are unknown.
    pub(super) fn begin_at(&mut self, stamp: Stamp) {
        if stamp.revision < self.first.revision {
            (self.first, self.has_unknown_others) = (stamp, true);
        }
    }

    /// Notes a change that its command must not choose.
    pub(super) fn avoid(&mut self, entry: &Entry) {
        let [writes, deletions] = &mut self.others;
        let others = if entry.is_deletion() { deletions } else { writes };
        if others.len() < MAX_FOLDERS {
            others.entry_ref(parent(&entry.key)).or_insert(entry.stamp.revision);
        } else {
            self.has_unknown_others = true;
        }
    }

    /// Returns those of `beats` that were written during the operation, next to a key that it has overwritten.
    pub(super) fn take_suspects(&mut self) -> BTreeMap<Vec<u8>, Member> {
        let mut beats = std::mem::take(&mut self.beats);
        let changed = self.members.iter().filter(|(_, member)| member.is_changed);
        let folders: BTreeSet<_> = changed.map(|(key, _)| parent(key)).collect();
        beats.retain(|key, beat| beat.first.revision <= self.last.revision && folders.contains(parent(key)));
        beats
    }

    /// Sets `filter` to the shortest prefixes that choose no other change, and no key that `listed` leaves out.
    pub(super) fn choose_keys(&mut self, listed: &KeyFilter) {
        let [writes, deletions] = std::mem::take(&mut self.others);
        let writes = writes.into_iter().filter(|_| self.has_writes);
        let others = deletions.into_iter().chain(writes).filter(|(_, revision)| *revision <= self.last.revision);
        let others: BTreeSet<_> = others.map(|(folder, _)| folder).collect();
        let is_clean = |prefix: &[u8]| {
            let has_other_below = others.range(prefix.to_vec()..).next().is_some_and(|other| other.starts_with(prefix));
            !(self.has_unknown_others || has_other_below || others.contains(parent(prefix)))
        };
        let common = if parent(&self.prefix).is_empty() { &self.prefix[..] } else { parent(&self.prefix) };
        let find_prefix = |name: &[u8]| {
            let shortest = listed.find_prefix(name)?.len().max(common.len());
            let ends = (shortest..=name.len()).filter(|end| *end == shortest || name.get(end - 1) == Some(&b'/'));
            ends.filter_map(|end| name.get(..end)).find(|prefix| is_clean(prefix)).map(<[u8]>::to_vec)
        };
        let further: Option<BTreeSet<_>> = self.further.iter().map(|folder| find_prefix(folder)).collect();
        let is_complete = further.is_some();
        let (mut prefixes, mut keys) = (further.unwrap_or_default(), BTreeSet::new());
        for key in self.members.keys() {
            match find_prefix(key).filter(|_| self.members.len() > 1) {
                Some(prefix) => prefixes.insert(prefix),
                None => keys.insert(key.clone()),
            };
        }
        (self.filter, self.is_crowded) = if is_complete && prefixes.len() + keys.len() <= MAX_CHOICES {
            (KeyFilter { prefixes: prefixes.into_iter().collect(), keys }, false)
        } else {
            (listed.below(common), !is_clean(common))
        };
    }
}

impl Member {
    pub(super) fn of(entry: &Entry) -> Self {
        let is_deleted = entry.is_deletion();
        Self { first: entry.stamp, last: entry.stamp, is_changed: !is_deleted, is_deleted }
    }

    pub(super) fn join(&mut self, other: Self) {
        self.first = if other.first.revision < self.first.revision { other.first } else { self.first };
        self.last = if other.last.revision > self.last.revision { other.last } else { self.last };
        self.is_changed |= other.is_changed;
        self.is_deleted |= other.is_deleted;
    }
}
