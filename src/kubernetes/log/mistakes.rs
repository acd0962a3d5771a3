//! Joins what people have done to objects into mistakes, each of which one `revert` takes back.
//!
//! Deletions with short pauses are one mistake, and so are changes of specs. What an announced deletion removes later
//! still belongs to it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::MAX_ENTRIES;
use crate::commands::log::{DELETION_PAUSE, Stamp};
use crate::kubernetes::ObjectKey;
use crate::kubernetes::layout::cluster_root;

/// Number of objects of a mistake that are named.
const MAX_NAMES: usize = 1000;

/// An object: the tag of its resource, its namespace, and its name.
type Name = (usize, Option<String>, String);

/// Deletions, or changes, that belong together.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Mistake {
    /// Such as `/registry`.
    pub root: String,
    /// False for changes.
    pub is_deletion: bool,
    /// The first change.
    #[serde(skip)]
    pub first: Stamp,
    /// The last change that `revert` needs.
    #[serde(skip)]
    pub last: Stamp,
    /// Numbers of deleted or changed objects, by the tag of their resource. Those in `teardowns` are left out.
    pub counts: BTreeMap<usize, u64>,
    /// The first of these objects.
    pub names: BTreeSet<Name>,
    /// The namespaces of all objects. `None` stands for the whole cluster.
    pub namespaces: BTreeSet<Option<String>>,
    /// The tags of the deleted namespaces.
    pub teardowns: Vec<usize>,
    /// The first objects that are still being deleted.
    pub pending: BTreeSet<Name>,
    #[serde(skip)]
    is_listed: bool,
    /// False if it began before the window.
    #[serde(skip)]
    is_wanted: bool,
    /// True if it has changed a StatefulSet, whose claims may go with its pods.
    #[serde(skip)]
    pub(super) has_stateful: bool,
    /// A pause counts from here.
    #[serde(skip)]
    active: Stamp,
}

/// The mistakes of a scan.
#[derive(Debug, Default)]
pub(super) struct Mistakes {
    all: Vec<Mistake>,
    /// The position of the last mistake, by its root and whether it is a deletion.
    last: BTreeMap<(String, bool), usize>,
    /// Number of mistakes that are not in `all`.
    hidden: u64,
}

/// A change of an object.
pub(super) struct Act<'a> {
    pub(super) stamp: Stamp,
    pub(super) key: ObjectKey<'a>,
    pub(super) tag: usize,
    pub(super) is_wanted: bool,
    pub(super) is_listed: bool,
}

impl Act<'_> {
    fn name(&self) -> Name {
        (self.tag, self.key.namespace.map(str::to_owned), self.key.name.to_owned())
    }
}

impl Mistakes {
    fn find_open(&self, act: &Act<'_>, is_deletion: bool) -> Option<usize> {
        let position = *self.last.get(&(cluster_root(act.key.root).into_owned(), is_deletion))?;
        let Mistake { active, is_wanted, .. } = *self.all.get(position)?;
        // The start of the window is how a user parts two mistakes.
        let is_same_side = active.history == act.stamp.history && is_wanted == act.is_wanted;
        (is_same_side && !DELETION_PAUSE.is_between(active, act.stamp)).then_some(position)
    }

    /// Adds the start of a deletion, or a change, and returns the position of its mistake.
    pub(super) fn begin(&mut self, act: &Act<'_>, is_deletion: bool) -> Option<usize> {
        let position = match self.find_open(act, is_deletion) {
            Some(position) => position,
            None if self.all.len() >= MAX_ENTRIES => {
                self.hidden += 1;
                return None;
            }
            None => {
                let root = cluster_root(act.key.root).into_owned();
                self.last.insert((root.clone(), is_deletion), self.all.len());
                self.all.push(Mistake {
                    root,
                    is_deletion,
                    first: act.stamp,
                    is_wanted: act.is_wanted,
                    ..Mistake::default()
                });
                self.all.len() - 1
            }
        };
        let mistake = self.all.get_mut(position)?;
        (mistake.last, mistake.active) = (act.stamp, act.stamp);
        mistake.is_listed |= act.is_listed;
        let own = (act.key.kind == Some("Namespace")).then_some(act.key.name);
        mistake.namespaces.insert(own.or(act.key.namespace).map(str::to_owned));
        Some(position)
    }

    /// Lets the revisions of an open mistake include the creation of an object.
    pub(super) fn extend(&mut self, act: &Act<'_>) {
        if let Some(mistake) = self.find_open(act, false).and_then(|position| self.all.get_mut(position)) {
            mistake.last = act.stamp;
        }
    }

    /// Lets the revisions of the last changes include a late result of them in one of their namespaces.
    pub(super) fn follow(&mut self, act: &Act<'_>, is_cause: impl Fn(&Mistake) -> bool) {
        let last = self.last.get(&(cluster_root(act.key.root).into_owned(), false));
        if let Some(mistake) = last.and_then(|position| self.all.get_mut(*position))
            && (mistake.last.history, mistake.is_wanted) == (act.stamp.history, act.is_wanted)
            && mistake.namespaces.contains(&act.key.namespace.map(str::to_owned))
            && is_cause(mistake)
        {
            mistake.last = act.stamp;
        }
    }

    /// Adds a change to an open mistake, and returns its position. It does not keep the mistake open.
    pub(super) fn join(&mut self, act: &Act<'_>) -> Option<usize> {
        let active = self.all.get(self.find_open(act, false)?)?.active;
        let position = self.begin(act, false)?;
        self.all.get_mut(position)?.active = active;
        Some(position)
    }

    pub(super) fn add_teardown(&mut self, position: usize, tag: usize) {
        self.all.get_mut(position).into_iter().for_each(|mistake| mistake.teardowns.push(tag));
    }

    /// Notes that the deletion of an object is announced.
    pub(super) fn announce(&mut self, position: usize, act: &Act<'_>) {
        if let Some(mistake) = self.all.get_mut(position).filter(|mistake| mistake.pending.len() < MAX_NAMES) {
            mistake.pending.insert(act.name());
        }
    }

    /// Notes that a deletion has ended: the object is gone, or was put back.
    pub(super) fn settle(&mut self, position: usize, act: &Act<'_>, is_gone: bool) {
        let is_last = self.last.values().any(|last| *last == position);
        let Some(mistake) = self.all.get_mut(position) else { return };
        mistake.pending.remove(&act.name());
        mistake.is_listed |= is_gone && act.is_listed;
        // A longer range would include later mistakes, and `revert` follows a deletion to its end anyway.
        if is_gone && is_last {
            (mistake.last, mistake.active) = (act.stamp, act.stamp);
        }
    }

    /// Counts a deleted or changed object.
    pub(super) fn count(&mut self, position: usize, act: &Act<'_>) {
        let Some(mistake) = self.all.get_mut(position) else { return };
        mistake.has_stateful |= act.key.kind == Some("StatefulSet");
        *mistake.counts.entry(act.tag).or_default() += 1;
        mistake.names.extend((mistake.names.len() < 2).then(|| act.name()));
    }

    /// Keeps the listed mistakes. Above `limit`, the newest ones and the largest one of each sort stay.
    pub(super) fn finish(&mut self, limit: usize, size: impl Fn(&Mistake) -> u64) {
        self.all.retain(|one| one.is_listed && (size(one) > 0 || !one.pending.is_empty()));
        for is_deletion in [false, true] {
            let sort = || self.all.iter().filter(|one| one.is_deletion == is_deletion);
            let largest = sort().max_by_key(|one| size(one)).map(|one| one.first);
            let mut excess = if limit == 0 { 0 } else { sort().count().saturating_sub(limit) };
            self.all.retain(|one| {
                let is_dropped = excess > 0 && one.is_deletion == is_deletion && Some(one.first) != largest;
                excess -= usize::from(is_dropped);
                self.hidden += u64::from(is_dropped);
                !is_dropped
            });
        }
    }

    /// Returns the mistakes, oldest first, and the number of those that are left out.
    pub(super) fn list(&self) -> (&[Mistake], u64) {
        (&self.all, self.hidden)
    }
}
