//! Joins what was done to objects into mistakes, each of which one `revert` takes back.
//!
//! The changes of one author in one namespace are one mistake if their pauses are short. So are the deletions in a
//! namespace, which show no author. What an announced deletion removes later still belongs to it.
//!
//! `links` finds the deletions that belong to changes, and `joins` puts all parts of an operation together.

mod links;

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::{HashMap, HashSet};
use serde::Serialize;

pub(super) use self::links::Origin;
use super::{MAX_ENTRIES, joins};
use crate::commands::log::{DELETION_PAUSE, Stamp, WRITE_PAUSE};
use crate::kubernetes::authors::Manager;
use crate::kubernetes::layout::cluster_root;
use crate::kubernetes::metadata::hash;
use crate::kubernetes::{Author, ObjectKey};
use crate::repository::KeyHash;

/// Number of objects of a mistake that are named.
const MAX_NAMES: usize = 1000;

/// Number of writes that are remembered. After them, each mistake counts as crowded.
const MAX_WRITES: usize = 1_000_000;

/// Number of the last mistakes among which the cause of a late change is searched.
pub(super) const MAX_CAUSES: usize = 100;

/// An object: the tag of its resource, its namespace, and its name.
pub(super) type Name = (usize, Option<String>, String);

/// What a mistake has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Sort {
    /// It has changed objects, and may have deleted others.
    #[default]
    Changed,
    /// It has created objects that restrict others.
    Created,
    /// It has deleted objects.
    Deleted,
}

/// Deletions, changes or creations that belong together.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Mistake {
    /// Such as `/registry`.
    pub root: String,
    /// What it has done.
    pub sort: Sort,
    /// Who has done it, unless it is a deletion.
    pub author: Author,
    /// The first change.
    #[serde(skip)]
    pub first: Stamp,
    /// The last change that `revert` needs.
    #[serde(skip)]
    pub last: Stamp,
    /// Numbers of its objects, by the tag of their resource. Those in `teardowns` are left out.
    pub counts: BTreeMap<usize, u64>,
    /// The first of these objects, and those in `dropped`.
    pub names: BTreeSet<Name>,
    /// Those of `names` that it has changed, if it has deleted objects too.
    pub changed: BTreeSet<Name>,
    /// Numbers of the objects that were deleted along with its changes.
    pub dropped_counts: BTreeMap<usize, u64>,
    /// The first of these objects.
    pub dropped: BTreeSet<Name>,
    /// The first of the other objects that `revert` needs, such as those that were created along with a change.
    pub extras: BTreeSet<Name>,
    /// The namespaces of all objects. `None` stands for the whole cluster.
    pub namespaces: BTreeSet<Option<String>>,
    /// The tags of the deleted namespaces.
    pub teardowns: Vec<usize>,
    /// The first objects that are still being deleted.
    pub pending: BTreeSet<Name>,
    /// False if one of these lists is cut.
    pub is_named: bool,
    /// True if it is an upgrade of Helm.
    pub is_release: bool,
    /// True if deleted objects were created again at once.
    pub is_replacement: bool,
    /// The tags of what others have written in its revisions and its namespace. 0 stands for any key.
    pub crowd: BTreeSet<usize>,
    /// The keys of all its objects.
    #[serde(skip)]
    keys: HashSet<u64>,
    /// The first keys that `revert` writes for it.
    #[serde(skip)]
    pub(super) written: Vec<KeyHash>,
    #[serde(skip)]
    is_listed: bool,
    /// False if it began before the window.
    #[serde(skip)]
    is_wanted: bool,
    /// True if a later mistake has its place.
    #[serde(skip)]
    is_closed: bool,
    /// True if it has changed a StatefulSet, whose claims may go with its pods.
    #[serde(skip)]
    pub(super) has_stateful: bool,
    /// A pause counts from here.
    #[serde(skip)]
    active: Stamp,
    /// The last change that has begun something. The end of an announced deletion can be much later.
    #[serde(skip)]
    begun: Stamp,
    #[serde(skip)]
    pub(super) ties: Ties,
}

/// What shows that mistakes are parts of one operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Ties {
    /// The positions of its parts in the scan.
    pub(super) parts: Vec<usize>,
    /// The position of the first of the changes that one author has made in its namespace without a pause.
    pub(super) series: usize,
    /// The id of the manager that has made its changes. For kubectl, this is the command.
    pub(super) manager: u64,
    /// The ids of the managers that can prune all its objects.
    pub(super) pruners: Vec<u64>,
    /// The marks that all its objects have.
    pub(super) marks: Vec<u64>,
    /// The mark of the Helm release that its changes deploy.
    pub(super) release: Option<u64>,
    /// For a deletion, the position of the changes that it belongs to.
    pub(super) operation: Option<usize>,
    /// True if it has only what that operation has pruned.
    pub(super) is_pruning: bool,
    /// True if a deletion belongs to it.
    pub(super) has_deletion: bool,
}

impl Ties {
    /// Returns whether both are changes of Helm releases, but not of the same one.
    pub(super) fn excludes(&self, release: Option<u64>) -> bool {
        self.release.zip(release).is_some_and(|(own, other)| own != other)
    }
}

impl Mistake {
    /// Returns whether another mistake begins without a pause after this one.
    pub(super) fn is_near(&self, later: &Self) -> bool {
        self.is_open(later.first, later.is_wanted)
    }

    fn is_open(&self, stamp: Stamp, is_wanted: bool) -> bool {
        // The start of the window is how a user parts two mistakes.
        (self.active.history, self.is_wanted) == (stamp.history, is_wanted)
            && (stamp.revision <= self.active.revision || !DELETION_PAUSE.is_between(self.active, stamp))
    }

    fn list(&mut self, act: &Act<'_>, choose: fn(&mut Self) -> &mut BTreeSet<Name>) {
        self.keys.insert(act.id);
        let names = choose(self);
        let has_room = names.len() < MAX_NAMES;
        names.extend(has_room.then(|| act.name()));
        self.is_named &= has_room;
    }

    /// Adds the deletions that belong to these changes.
    pub(super) fn absorb(mut self, mut deletion: Self) -> Self {
        // A longer range would include later changes, and `revert` follows a deletion to its end anyway.
        if DELETION_PAUSE.is_between(deletion.begun, deletion.last) {
            deletion.last = deletion.begun;
        }
        for (tag, count) in std::mem::take(&mut deletion.counts) {
            *self.dropped_counts.entry(tag).or_default() += count;
        }
        if self.dropped.is_empty() {
            self.changed.clone_from(&self.names);
        }
        self.dropped.extend(deletion.names.iter().cloned());
        self.names.append(&mut deletion.names);
        self.merge(deletion)
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        let later = |a: Stamp, b: Stamp| if b.revision > a.revision { b } else { a };
        (self.last, self.active) = (later(self.last, other.last), later(self.active, other.active));
        self.begun = later(self.begun, other.begun);
        if other.first.revision < self.first.revision {
            self.first = other.first;
        }
        self.ties.parts.extend(other.ties.parts);
        self.ties.operation = self.ties.operation.or(other.ties.operation);
        self.ties.release = self.ties.release.or(other.ties.release);
        self.ties.has_deletion |= other.ties.has_deletion;
        for (tag, count) in other.counts {
            *self.counts.entry(tag).or_default() += count;
        }
        for (tag, ..) in self.names.intersection(&other.names) {
            self.counts.entry(*tag).and_modify(|count| *count = count.saturating_sub(1));
        }
        self.names.extend(other.names);
        self.extras.extend(other.extras);
        self.pending.extend(other.pending);
        self.namespaces.extend(other.namespaces);
        self.teardowns.extend(other.teardowns);
        self.keys.extend(other.keys);
        self.written.extend(other.written);
        self.is_named &= other.is_named && self.names.len() <= MAX_NAMES;
        self.is_listed |= other.is_listed;
        self.is_release |= other.is_release;
        self.is_replacement |= other.is_replacement;
        self
    }
}

/// A change of an object.
pub(super) struct Act<'a> {
    pub(super) stamp: Stamp,
    pub(super) key: ObjectKey<'a>,
    /// The whole key, and its hash.
    pub(super) whole: &'a [u8],
    pub(super) id: u64,
    pub(super) tag: usize,
    pub(super) is_wanted: bool,
    pub(super) is_listed: bool,
    /// True if it is listed, or if only the compaction hides it.
    pub(super) is_chosen: bool,
    /// The mark of the object's Helm release, if that is being deployed.
    pub(super) release: Option<u64>,
}

impl Act<'_> {
    pub(super) fn name(&self) -> Name {
        (self.tag, self.key.namespace.map(str::to_owned), self.key.name.to_owned())
    }

    /// Returns the namespace that the object is, or is in.
    fn home(&self) -> Option<&str> {
        (self.key.kind == Some("Namespace")).then_some(self.key.name).or(self.key.namespace)
    }

    /// A deletion has an author only as a part of a deployment.
    fn place(&self, sort: Sort, author: Option<&Author>) -> u64 {
        hash((cluster_root(self.key.root), self.home(), sort, author))
    }
}

/// A write that `revert` would take back.
#[derive(Debug)]
struct Write {
    at: (u32, i64),
    id: u64,
    home: u64,
    tag: usize,
    is_deletion: bool,
}

/// The mistakes of a scan.
#[derive(Debug, Default)]
pub(super) struct Mistakes {
    all: Vec<Mistake>,
    /// The position of the last mistake, by [`Act::place`]. For a Helm release, also by that place and its mark.
    last: HashMap<u64, usize>,
    /// The positions of the open changes of each manager that can prune, by its id.
    deployments: HashMap<u64, Vec<usize>>,
    /// The positions of the upgrades that Helm has not finished, by the hash of their namespace and their marks.
    upgrades: HashMap<u64, usize>,
    /// The position of the last deployment of each Helm release, by its mark.
    releases: HashMap<u64, usize>,
    writes: Vec<Write>,
    /// Number of mistakes that are not in `all`.
    hidden: u64,
}

impl Mistakes {
    fn find_open(&self, act: &Act<'_>, sort: Sort, author: Option<&Author>) -> Option<usize> {
        let place = act.place(sort, author);
        let places = act.release.map(|release| hash((place, release))).into_iter().chain([place]);
        let fits = |mistake: &Mistake| mistake.is_open(act.stamp, act.is_wanted) && !mistake.ties.excludes(act.release);
        places.filter_map(|place| self.last.get(&place).copied()).find(|last| self.all.get(*last).is_some_and(fits))
    }

    /// Notes a write that `revert` would take back, whoever has made it. Without `act`, it is that of a plain key.
    pub(super) fn note(&mut self, stamp: Stamp, act: Option<&Act<'_>>, is_deletion: bool) {
        if !self.all.is_empty() && self.writes.len() < MAX_WRITES {
            let (id, home, tag) = act.map_or((0, 0, 0), |act| (act.id, hash(act.home()), act.tag));
            self.writes.push(Write { at: (stamp.history, stamp.revision), id, home, tag, is_deletion });
        }
    }

    /// Starts a mistake at a place, and returns its position.
    fn push(&mut self, act: &Act<'_>, place: u64, sort: Sort, author: &Author, ties: Ties) -> Option<usize> {
        let position = self.all.len();
        if position >= MAX_ENTRIES {
            self.hidden += 1;
            return None;
        }
        if let Some(earlier) = self.last.insert(place, position).and_then(|earlier| self.all.get_mut(earlier)) {
            earlier.is_closed = true;
        }
        self.all.push(Mistake {
            root: cluster_root(act.key.root).into_owned(),
            sort,
            author: author.clone(),
            first: act.stamp,
            is_wanted: act.is_wanted,
            is_named: true,
            ties: Ties { parts: vec![position], ..ties },
            ..Mistake::default()
        });
        Some(position)
    }

    /// Lets a mistake reach up to a change.
    fn advance(&mut self, position: usize, act: &Act<'_>) -> Option<&mut Mistake> {
        let mistake = self.all.get_mut(position)?;
        (mistake.last, mistake.begun) = (act.stamp, act.stamp);
        mistake.is_listed |= act.is_listed;
        mistake.namespaces.insert(act.home().map(str::to_owned));
        Some(mistake)
    }

    /// Adds a creation that restricts other objects, and returns the position of its mistake.
    pub(super) fn begin_creation(&mut self, act: &Act<'_>, author: &Author) -> Option<usize> {
        let (sort, place) = (Sort::Created, act.place(Sort::Created, Some(author)));
        let open = self.find_open(act, sort, Some(author));
        let position = open.or_else(|| self.push(act, place, sort, author, Ties::default()))?;
        self.advance(position, act)?.active = act.stamp;
        Some(position)
    }

    /// Adds a change, and returns the position of its mistake. Each command of kubectl begins a part of its own.
    pub(super) fn begin_change(&mut self, act: &Act<'_>, writer: &Manager, marks: &[u64]) -> Option<usize> {
        let (sort, author) = (Sort::Changed, &writer.author);
        let open = self.find_open(act, sort, Some(author)).and_then(|open| Some((open, &self.all.get(open)?.ties)));
        let position = match open {
            Some((position, ties)) if ties.manager == writer.id => position,
            _ => {
                let series = open.map_or(self.all.len(), |(_, ties)| ties.series);
                let pruners = Vec::from_iter(writer.can_prune.then_some(writer.id));
                let ties = Ties { series, manager: writer.id, pruners, marks: marks.to_vec(), ..Ties::default() };
                let position = self.push(act, act.place(sort, Some(author)), sort, author, ties)?;
                if writer.can_prune {
                    self.add_deployment(position, act, writer.id);
                }
                position
            }
        };
        if let Some(release) = act.release {
            self.last.insert(hash((act.place(sort, Some(author)), release)), position);
        }
        let mistake = self.advance(position, act)?;
        mistake.active = act.stamp;
        mistake.ties.release = mistake.ties.release.or(act.release);
        mistake.ties.marks.retain(|mark| marks.contains(mark));
        Some(position)
    }

    /// Adds the start of a deletion, and returns the position of its mistake.
    pub(super) fn begin_deletion(&mut self, act: &Act<'_>, origin: &Origin<'_>) -> Option<usize> {
        let deployment = self.find_deployment(act, origin);
        let (operation, author) = deployment.map(|(position, changes)| (position, changes.author.clone())).unzip();
        let is_same = |open: &usize| {
            operation.is_none() || self.all.get(*open).is_some_and(|open| open.ties.operation == operation)
        };
        let position = self.find_open(act, Sort::Deleted, author.as_ref()).filter(is_same).or_else(|| {
            let (pruners, marks) = (origin.pruners.to_vec(), origin.marks.to_vec());
            let ties = Ties { pruners, marks, is_pruning: operation.is_some(), ..Ties::default() };
            self.push(act, act.place(Sort::Deleted, author.as_ref()), Sort::Deleted, &origin.writer.author, ties)
        })?;
        let mistake = self.advance(position, act)?;
        mistake.active = act.stamp;
        mistake.ties.pruners.retain(|id| origin.pruners.contains(id));
        mistake.ties.marks.retain(|mark| origin.marks.contains(mark));
        if let Some(operation) = operation {
            self.link(position, operation);
            self.all.get_mut(operation)?.active = act.stamp;
        }
        Some(position)
    }

    /// Begins the changes of an upgrade with the Secret of its revision.
    pub(super) fn begin_release(&mut self, act: &Act<'_>, writer: &Manager, marks: &[u64]) {
        let Some(position) = self.begin_change(act, writer, marks) else { return };
        if let Some(mistake) = self.all.get_mut(position) {
            mistake.is_release = true;
            mistake.list(act, |one| &mut one.extras);
        }
        self.releases.extend(act.release.map(|release| (release, position)));
        self.link_pruned(position, act);
    }

    /// Lets the open changes of an author include the creation of an object.
    pub(super) fn extend(&mut self, act: &Act<'_>, author: &Author) {
        let open = self.find_open(act, Sort::Changed, Some(author));
        if let Some(mistake) = open.and_then(|position| self.all.get_mut(position)) {
            mistake.last = act.stamp;
            mistake.list(act, |one| &mut one.extras);
        }
    }

    /// Lets an open deletion include the creation of an object that it has deleted. Returns its position.
    pub(super) fn replace(&mut self, act: &Act<'_>, author: &Author) -> Option<usize> {
        let has_object = |open: &usize| {
            self.all.get(*open).is_some_and(|open| open.teardowns.is_empty() && open.keys.contains(&act.id))
        };
        let mut open = [None, Some(author)].into_iter().filter_map(|author| self.find_open(act, Sort::Deleted, author));
        let position = open.find(has_object)?;
        if let Some(mistake) = self.all.get_mut(position) {
            (mistake.last, mistake.begun, mistake.is_replacement) = (act.stamp, act.stamp, true);
        }
        self.link_hook(position, act, author);
        Some(position)
    }

    pub(super) fn is_by(&self, position: usize, author: &Author) -> bool {
        self.all.get(position).is_some_and(|mistake| mistake.author == *author)
    }

    /// Lets a mistake reach up to a change that continues it after a pause. Returns false if the pause is too long.
    pub(super) fn prolong(&mut self, position: usize, act: &Act<'_>) -> bool {
        let is_recent = self.all.get(position).is_some_and(|mistake| {
            (mistake.last.history, mistake.is_wanted) == (act.stamp.history, act.is_wanted)
                && !WRITE_PAUSE.is_between(mistake.last, act.stamp)
        });
        is_recent && self.advance(position, act).is_some()
    }

    /// Lets the last changes in a namespace include a late result of them.
    pub(super) fn follow(&mut self, act: &Act<'_>, is_cause: impl Fn(&Mistake) -> bool) {
        let home = act.key.namespace.map(str::to_owned);
        let fits = |one: &&mut Mistake| {
            (one.sort, one.last.history, one.is_wanted) == (Sort::Changed, act.stamp.history, act.is_wanted)
                && one.namespaces.contains(&home)
                && is_cause(one)
        };
        if let Some(mistake) = self.all.iter_mut().rev().take(MAX_CAUSES).find(fits) {
            mistake.last = act.stamp;
            mistake.list(act, |one| &mut one.extras);
        }
    }

    /// Adds a change to the open mistake of its author, and returns its position. It does not keep the mistake open.
    pub(super) fn join(&mut self, act: &Act<'_>, author: &Author) -> Option<usize> {
        let position = self.find_open(act, Sort::Changed, Some(author))?;
        self.advance(position, act)?;
        Some(position)
    }

    pub(super) fn add_teardown(&mut self, position: usize, act: &Act<'_>, tag: usize) {
        if let Some(mistake) = self.all.get_mut(position) {
            mistake.teardowns.push(tag);
            mistake.list(act, |one| &mut one.extras);
        }
    }

    /// Notes that the deletion of an object is announced.
    pub(super) fn announce(&mut self, position: usize, act: &Act<'_>) {
        let Some(mistake) = self.all.get_mut(position) else { return };
        mistake.list(act, |one| &mut one.pending);
        // A volume or claim can be rescued without its compacted versions.
        mistake.is_listed |= act.is_chosen && !act.is_wanted && act.key.is_disk();
    }

    /// Notes that a deletion has ended: the object is gone, or was put back.
    pub(super) fn settle(&mut self, position: usize, act: &Act<'_>, is_gone: bool) {
        let Some(mistake) = self.all.get_mut(position) else { return };
        mistake.pending.remove(&act.name());
        mistake.keys.insert(act.id);
        mistake.is_listed |= is_gone && act.is_listed;
        // A longer range would include later mistakes, and `revert` follows a deletion to its end anyway.
        if is_gone && !mistake.is_closed {
            (mistake.last, mistake.active) = (act.stamp, act.stamp);
        }
    }

    /// Notes an object that is back only if `revert` has written it. The objects of a teardown are not counted.
    pub(super) fn count(&mut self, position: usize, act: &Act<'_>, is_inside: bool) {
        let Some(mistake) = self.all.get_mut(position) else { return };
        mistake.written.extend((mistake.written.len() < MAX_NAMES).then(|| KeyHash::of(act.whole)));
        if !is_inside {
            mistake.has_stateful |= act.key.kind == Some("StatefulSet");
            *mistake.counts.entry(act.tag).or_default() += 1;
            mistake.namespaces.insert(act.home().map(str::to_owned));
            mistake.list(act, |one| &mut one.names);
        }
    }

    /// Keeps the listed mistakes. Above `limit`, the newest ones and the largest one of each sort stay.
    pub(super) fn finish(&mut self, limit: usize, only_deleted: bool, size: impl Fn(&Mistake) -> u64) {
        let has_objects = |mistake: &Mistake| size(mistake) > 0 || !mistake.pending.is_empty();
        self.all.retain(|mistake| has_objects(mistake) || mistake.ties.has_deletion);
        self.all = joins::join(std::mem::take(&mut self.all));
        self.all.retain(|mistake| {
            let has_deletion = mistake.sort == Sort::Deleted || mistake.ties.has_deletion;
            mistake.is_listed && has_objects(mistake) && (has_deletion || !only_deleted)
        });
        for sort in [Sort::Changed, Sort::Created, Sort::Deleted] {
            let same = || self.all.iter().filter(|one| one.sort == sort);
            let largest = same().max_by_key(|one| size(one)).map(|one| one.first);
            let mut excess = if limit == 0 { 0 } else { same().count().saturating_sub(limit) };
            self.all.retain(|one| {
                let is_dropped = excess > 0 && one.sort == sort && Some(one.first) != largest;
                excess -= usize::from(is_dropped);
                self.hidden += u64::from(is_dropped);
                !is_dropped
            });
        }
        for mistake in &mut self.all {
            mistake.crowd = find_crowd(mistake, &self.writes);
        }
    }

    /// Returns the mistakes, oldest first, and the number of those that are left out.
    pub(super) fn list(&self) -> (&[Mistake], u64) {
        (&self.all, self.hidden)
    }
}

/// Returns the tags of the other writes that a command for the revisions and the namespace of a mistake would choose.
fn find_crowd(mistake: &Mistake, writes: &[Write]) -> BTreeSet<usize> {
    let [first, last] = [mistake.first, mistake.last].map(|stamp| (stamp.history, stamp.revision));
    let only = mistake.namespaces.first().filter(|home| home.is_some() && mistake.namespaces.len() == 1);
    let home = only.map(|home| hash(home.as_deref()));
    let is_chosen = |write: &&Write| {
        home.is_none_or(|home| home == write.home)
            && (write.is_deletion || mistake.sort != Sort::Deleted || mistake.is_replacement)
    };
    let inside =
        writes.iter().skip(writes.partition_point(|write| write.at < first)).take_while(|write| write.at <= last);
    let others = inside.filter(is_chosen).filter(|write| !mistake.keys.contains(&write.id));
    let is_cut = writes.len() >= MAX_WRITES && writes.last().is_some_and(|write| write.at < last);
    others.map(|write| write.tag).chain(is_cut.then_some(0)).collect()
}
