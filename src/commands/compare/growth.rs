//! Sums the differences of a comparison by prefix, and by kind for the objects of Kubernetes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;

use super::{KeyChangeKind, KeyDifference};
use crate::snapshot::read::VersionDigest;

/// The number of parts in the longest prefix.
const MAX_DEPTH: usize = 4;
/// With more groups, the prefixes get shorter, so that the memory does not grow with the differences.
const MAX_GROUPS: usize = 10_000;
/// A prefix with this percentage of the change is divided.
const NEARLY_ALL: u64 = 95;

/// Returns the prefix that a key shares with all objects of its kind, and the name of that kind.
pub type FindKind = fn(&[u8]) -> Option<(&[u8], String)>;

/// The differences of the keys with one prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Growth {
    /// It is empty for keys without a `/`.
    pub prefix: Vec<u8>,
    /// Such as `pods`, if the keys are the objects of one kind.
    pub kind: Option<String>,
    /// Number of keys that only B has.
    pub added: u64,
    /// Number of keys that only A has.
    pub removed: u64,
    /// Number of other differences.
    pub changed: u64,
    /// The bytes of the keys and values in B, minus those in A.
    pub size_change: i64,
}

impl Growth {
    fn add(&mut self, other: &Self) {
        self.added += other.added;
        self.removed += other.removed;
        self.changed += other.changed;
        self.size_change += other.size_change;
    }

    /// Counts each key too, so that changes of the same size have a weight.
    fn weight(&self) -> u64 {
        self.size_change.unsigned_abs() + self.added + self.removed + self.changed
    }
}

/// The sums of the differences so far.
#[derive(Debug)]
pub(super) struct Tally {
    groups: BTreeMap<Vec<u8>, Growth>,
    depth: usize,
    find_kind: FindKind,
}

impl Tally {
    pub(super) fn new(find_kind: FindKind) -> Self {
        Self { groups: BTreeMap::new(), depth: MAX_DEPTH, find_kind }
    }

    pub(super) fn add(&mut self, difference: &KeyDifference) {
        let key = difference.key.as_slice();
        let size = |side: Option<VersionDigest>| side.map_or(0, |found| key.len() as u64 + found.size).cast_signed();
        let one = Growth {
            added: (difference.change == KeyChangeKind::Added).into(),
            removed: (difference.change == KeyChangeKind::Removed).into(),
            changed: (difference.a.is_some() && difference.b.is_some()).into(),
            size_change: size(difference.b) - size(difference.a),
            ..Growth::default()
        };
        let (prefix, kind) = (self.find_kind)(key).filter(|_| self.depth > 0).unzip();
        let prefix = prefix.unwrap_or_else(|| cut(key, self.depth));
        if let Some(group) = self.groups.get_mut(prefix) {
            return group.add(&one);
        }
        self.groups.insert(prefix.to_vec(), Growth { prefix: prefix.to_vec(), kind, ..one });
        while self.groups.len() > MAX_GROUPS {
            self.depth -= 1;
            self.groups = merge(mem::take(&mut self.groups).values(), self.depth);
        }
    }

    /// Returns the groups, the largest change first. Their prefixes are the shortest with which none has nearly all.
    pub(super) fn finish(self) -> Vec<Growth> {
        let mut chosen = Vec::<Growth>::new();
        for depth in self.depth.min(1)..=self.depth {
            let mut groups = Vec::from_iter(merge(self.groups.values(), depth).into_values());
            groups.sort_by_key(|group| Reverse(group.weight()));
            let Some(largest) = groups.first() else { break };
            if chosen.first().is_some_and(|before| before.prefix == largest.prefix) {
                break;
            }
            let is_divided = 100 * largest.weight() < NEARLY_ALL * groups.iter().map(Growth::weight).sum::<u64>();
            chosen = groups;
            if is_divided {
                break;
            }
        }
        chosen
    }
}

/// Joins the groups whose prefixes have the same first parts. A kind stays whole, unless all keys become one group.
fn merge<'a>(groups: impl Iterator<Item = &'a Growth>, depth: usize) -> BTreeMap<Vec<u8>, Growth> {
    let mut merged = BTreeMap::new();
    for group in groups {
        let kind = group.kind.clone().filter(|_| depth > 0);
        let prefix = if kind.is_some() { &group.prefix } else { cut(&group.prefix, depth) }.to_vec();
        merged.entry(prefix.clone()).or_insert(Growth { prefix, kind, ..Growth::default() }).add(group);
    }
    merged
}

/// Returns up to `depth` parts, each of which ends with `/`. A slash at the start is not counted.
fn cut(key: &[u8], depth: usize) -> &[u8] {
    let ends = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    ends.take(depth).last().and_then(|(end, _)| key.get(..=end)).unwrap_or_default()
}
