//! A line of the log, and how lines are summed up if there are too many.

use std::cmp::Reverse;

use hashbrown::HashMap;

use super::source::{Change, Stamp};

/// Number of deleted keys whose names a group keeps.
const MAX_KEYS: usize = 20;

/// What the changes of a group have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Keys were created or changed.
    Write,
    /// Keys were deleted.
    Deletion,
    /// Keys with a lease were deleted, probably by its end.
    Leased,
    /// Keys were deleted as a part of the normal work, like the jobs of a queue.
    Transient,
    /// Writes and deletions that never stop, like heartbeats.
    Routine,
}

impl Kind {
    /// Returns the name for Python.
    pub fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Deletion => "deletion",
            Self::Leased => "leased",
            Self::Transient => "transient",
            Self::Routine => "routine",
        }
    }
}

/// Why the changes of a group are kept apart from those around them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// They are not.
    #[default]
    Usual,
    /// They are the normal work in a folder of plain keys.
    Routine,
    /// They are heartbeats, or change only the status of objects.
    Beat,
    /// `revert` has made them.
    Own,
}

/// Similar changes.
#[derive(Debug, Clone)]
pub struct Group {
    /// What they have in common.
    pub kind: Kind,
    /// What sets them apart.
    pub role: Role,
    /// The first change.
    pub first: Stamp,
    /// The last change.
    pub last: Stamp,
    /// The revision at which a deletion began. A [`Namer`](super::Namer) can set it before the first change.
    pub began: i64,
    /// The longest common prefix of the keys.
    pub prefix: Vec<u8>,
    /// True if all changes have the same key.
    pub is_one_key: bool,
    /// The first deleted keys.
    pub keys: Vec<Vec<u8>>,
    /// Number of puts that created a key.
    pub created: u64,
    /// Number of other puts.
    pub changed: u64,
    /// Number of deletions.
    pub deleted: u64,
    /// Number of deleted keys that are known to have had a lease.
    pub leased: u64,
    /// Number of groups that were summed up in this one.
    pub runs: u64,
    /// The tag of the [`Label`](super::Label), or `None` if the changes have none. A sum of different tags has 0.
    pub tag: Option<usize>,
    /// For a single deletion: the value of `--at` that the command to undo it needs, or why there is no such command.
    pub address: Option<Result<Option<u64>, String>>,
    /// Changes join a group with the same slot.
    pub(super) slot: Vec<u8>,
    /// Length of the start of `slot` that related groups share.
    pub(super) family: usize,
}

impl Group {
    /// Creates a group that is ready for `change`, but does not count it yet.
    pub(super) fn new(kind: Kind, change: &Change<'_>) -> Self {
        Self {
            kind,
            role: Role::Usual,
            first: change.stamp,
            last: change.stamp,
            began: change.stamp.revision,
            prefix: change.kv.key.to_vec(),
            is_one_key: true,
            keys: Vec::new(),
            created: 0,
            changed: 0,
            deleted: 0,
            leased: 0,
            runs: 1,
            tag: None,
            address: None,
            slot: Vec::new(),
            family: 0,
        }
    }

    pub(super) fn add(&mut self, change: &Change<'_>) {
        self.last = change.stamp;
        self.widen(change.kv.key);
        if change.is_deletion {
            self.deleted += 1;
            if self.kind == Kind::Deletion && self.keys.len() < MAX_KEYS {
                self.keys.push(change.kv.key.to_vec());
            }
        } else if change.kv.version == 1 {
            self.created += 1;
        } else {
            self.changed += 1;
        }
    }

    fn widen(&mut self, key: &[u8]) {
        self.is_one_key &= self.prefix == key;
        shorten(&mut self.prefix, key);
    }

    /// Adds the changes of another group of the same history.
    pub(super) fn join(&mut self, other: &Self) {
        self.first = if other.first.revision < self.first.revision { other.first } else { self.first };
        self.last = if other.last.revision > self.last.revision { other.last } else { self.last };
        self.began = self.began.min(other.began);
        self.widen(&other.prefix);
        self.is_one_key &= other.is_one_key;
        self.keys.extend(other.keys.iter().take(MAX_KEYS.saturating_sub(self.keys.len())).cloned());
        self.created += other.created;
        self.changed += other.changed;
        self.deleted += other.deleted;
        self.leased += other.leased;
    }

    /// Returns whether the group is one deletion, which one command can undo.
    pub(super) fn is_finding(&self) -> bool {
        (self.kind, self.role, self.runs) == (Kind::Deletion, Role::Usual, 1)
    }

    /// Returns the part of the slot by which groups are summed up. It gets shorter with each level.
    fn slot_at(&self, level: usize) -> &[u8] {
        let len = [self.slot.len(), self.family].get(level).copied().unwrap_or_default();
        self.slot.get(..len).unwrap_or_default()
    }
}

/// Shortens `prefix` to what it has in common with `key`.
pub(super) fn shorten(prefix: &mut Vec<u8>, key: &[u8]) {
    if !key.starts_with(prefix) {
        prefix.truncate(prefix.iter().zip(key).take_while(|(a, b)| a == b).count());
    }
}

/// Sums up groups until at most `limit` are left, or one of each kind. The largest and the newest deletions stay.
///
/// The most frequent groups are summed up first, so that a rare change keeps its line.
pub(super) fn fold(groups: &mut Vec<Group>, limit: usize) {
    for level in 0..3 {
        let Some(mut excess) = groups.len().checked_sub(limit).filter(|excess| *excess > 0) else { return };
        let mut sets: HashMap<_, Vec<usize>> = HashMap::new();
        for ((position, group), _) in groups.iter().enumerate().zip(spared(groups, limit)).filter(|(_, stays)| !stays) {
            let key = (group.first.history, group.kind, group.role, group.tag.is_some(), group.slot_at(level));
            sets.entry(key).or_default().push(position);
        }
        let mut sets: Vec<_> = sets.into_values().filter(|set| set.len() > 1).collect();
        sets.sort_unstable_by_key(|set| (Reverse(set.len()), set.first().copied()));
        let mut rest: Vec<_> = groups.drain(..).map(Some).collect();
        for set in sets {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(set.len() - 1);
            let members = set.into_iter().filter_map(|position| rest.get_mut(position)?.take());
            groups.extend(members.reduce(|first, other| sum(first, &other)));
        }
        groups.extend(rest.into_iter().flatten());
    }
}

fn sum(mut sum: Group, other: &Group) -> Group {
    sum.join(other);
    sum.runs += other.runs;
    sum.tag = if sum.tag == other.tag { sum.tag } else { Some(0) };
    if sum.slot != other.slot {
        shorten(&mut sum.slot, &other.slot);
        sum.slot.truncate(sum.family);
        sum.family = sum.slot.len();
    }
    sum
}

/// Marks the deletions that are never summed up.
fn spared(groups: &[Group], limit: usize) -> Vec<bool> {
    let mut findings: Vec<_> = groups.iter().enumerate().filter(|(_, group)| group.is_finding()).collect();
    let mut stays = vec![false; groups.len()];
    for is_by_size in [false, true] {
        findings.sort_unstable_by_key(|(_, group)| {
            Reverse((if is_by_size { group.deleted } else { 0 }, group.last.history, group.last.revision))
        });
        for (position, _) in findings.iter().take(limit.div_ceil(4)) {
            stays.get_mut(*position).into_iter().for_each(|stays| *stays = true);
        }
    }
    stays
}
