//! Links deletions, which show no author, to the changes that they belong to.
//!
//! A deployment also deletes the objects that it no longer has. So a deletion is linked to the open changes of a
//! manager of its object, unless the marks of the object show that it is from another deployment.

use super::{Act, MAX_CAUSES, Mistake, Mistakes, Sort};
use crate::commands::log::JOB_AGE;
use crate::kubernetes::Author;
use crate::kubernetes::authors::Manager;
use crate::kubernetes::layout::cluster_root;
use crate::kubernetes::metadata::hash;

/// What the last value of an object shows about the deployment that it is from.
pub(in crate::kubernetes::log) struct Origin<'a> {
    pub writer: &'a Manager,
    pub pruners: &'a [u64],
    pub marks: &'a [u64],
    /// The revision at which it was created.
    pub created: i64,
}

impl Mistake {
    fn has_mark(&self, marks: &[u64]) -> bool {
        self.ties.marks.iter().any(|mark| marks.contains(mark))
    }

    /// Returns whether these changes can be of the deployment that had an object in `home`.
    fn can_have(&self, marks: &[u64], home: Option<&str>) -> bool {
        // kubectl and Helm find their objects by these marks. Other programs can keep a list of their own.
        let needs_mark = (self.author == Author::Person || self.is_release) && !self.ties.marks.is_empty();
        self.has_mark(marks) || (!needs_mark && self.namespaces.iter().any(|own| own.as_deref() == home))
    }
}

impl Mistakes {
    pub(super) fn add_deployment(&mut self, position: usize, act: &Act<'_>, manager: u64) {
        let open = self.deployments.entry(manager).or_default();
        open.retain(|other| self.all.get(*other).is_some_and(|other| other.is_open(act.stamp, act.is_wanted)));
        open.retain(|other| *other != position);
        open.drain(..open.len().saturating_sub(MAX_CAUSES));
        open.push(position);
    }

    /// Links the open deletion in a namespace to the changes that follow it. Some programs prune before they apply.
    pub(in crate::kubernetes::log) fn link_pruned(&mut self, position: usize, act: &Act<'_>) {
        let is_first = |changes: &&Mistake| changes.first == act.stamp && changes.author != Author::Person;
        let Some(changes) = self.all.get(position).filter(is_first) else { return };
        let is_pruned = |open: &usize| {
            self.all.get(*open).is_some_and(|Mistake { ties, .. }| {
                ties.pruners.contains(&changes.ties.manager) && changes.can_have(&ties.marks, act.home())
            })
        };
        if let Some(deletion) = self.find_open(act, Sort::Deleted, None).filter(is_pruned) {
            self.link(deletion, position);
            // Later deletions can be anybody's.
            self.last.remove(&act.place(Sort::Deleted, None));
        }
    }

    /// Links a deletion to the changes with which a person has just prepared it, as by scaling down.
    pub(in crate::kubernetes::log) fn link_change(
        &mut self,
        deletion: usize,
        changes: Option<usize>,
        origin: &Origin<'_>,
    ) {
        let is_prepared = |changes: &usize| {
            self.all.get(*changes).zip(self.all.get(deletion)).is_some_and(|(changes, deletion)| {
                changes.author == Author::Person && origin.created < changes.first.revision && changes.is_near(deletion)
            })
        };
        if let Some(changes) = changes.filter(is_prepared) {
            self.link(deletion, changes);
        }
    }

    /// Links a replaced object to the open upgrade of its author. Helm replaces hooks, which have no release mark.
    pub(super) fn link_hook(&mut self, deletion: usize, act: &Act<'_>, author: &Author) {
        let is_alone = self.all.get(deletion).is_some_and(|deletion| deletion.names.len() == 1);
        let is_upgrade = |changes: &usize| self.all.get(*changes).is_some_and(|changes| changes.is_release);
        if is_alone && let Some(upgrade) = self.find_open(act, Sort::Changed, Some(author)).filter(is_upgrade) {
            self.link(deletion, upgrade);
            self.last.remove(&act.place(Sort::Deleted, None));
        }
    }

    pub(super) fn link(&mut self, deletion: usize, changes: usize) {
        let Some(deletion) = self.all.get_mut(deletion) else { return };
        let changes = *deletion.ties.operation.get_or_insert(changes);
        if let Some(changes) = self.all.get_mut(changes) {
            changes.ties.has_deletion = true;
        }
    }

    /// Returns the open deployment that had a deleted object before it began.
    pub(super) fn find_deployment(&self, act: &Act<'_>, origin: &Origin<'_>) -> Option<(usize, &Mistake)> {
        let positions = origin.pruners.iter().filter_map(|id| self.deployments.get(id)).flatten();
        let open = positions.filter_map(|position| Some((*position, self.all.get(*position)?)));
        open.rev().find(|(_, changes)| {
            changes.is_open(act.stamp, act.is_wanted)
                && origin.created < changes.first.revision
                && changes.root == cluster_root(act.key.root)
                && changes.can_have(origin.marks, act.home())
        })
    }

    /// Returns whether a deleted object has a mark of the open deployment of one of its managers.
    pub(in crate::kubernetes::log) fn is_deploying(&self, act: &Act<'_>, origin: &Origin<'_>) -> bool {
        self.find_deployment(act, origin).is_some_and(|(_, changes)| changes.has_mark(origin.marks))
    }

    /// Takes the start of an uninstallation, which is no part of the upgrade before it.
    pub(in crate::kubernetes::log) fn end_deployments(&mut self, origin: &Origin<'_>) {
        for id in origin.pruners {
            self.deployments.remove(id);
        }
    }

    /// Takes a version of the Secret of a revision, which shows whether its upgrade is still running.
    pub(in crate::kubernetes::log) fn track_upgrade(&mut self, act: &Act<'_>, origin: &Origin<'_>, is_pending: bool) {
        let id = hash((act.home(), origin.marks));
        if is_pending {
            let Some(position) = self.find_open(act, Sort::Changed, Some(&origin.writer.author)) else { return };
            self.upgrades.insert(id, position);
            self.add_deployment(position, act, origin.writer.id);
        } else if let Some(position) = self.upgrades.remove(&id)
            && !self.upgrades.values().any(|other| *other == position)
            && let Some(open) = self.deployments.get_mut(&origin.writer.id)
        {
            open.retain(|other| *other != position);
        }
    }

    /// Returns the one of an object's marks that names a Helm release which is being deployed.
    pub(in crate::kubernetes::log) fn find_open_release(&self, act: &Act<'_>, marks: &[u64]) -> Option<u64> {
        let find_deployment = |mark: &u64| self.all.get(*self.releases.get(mark)?);
        marks
            .iter()
            .copied()
            .find(|mark| find_deployment(mark).is_some_and(|last| last.is_open(act.stamp, act.is_wanted)))
    }

    /// Keeps the running upgrade of an object open. Its hooks can take minutes.
    pub(in crate::kubernetes::log) fn resume_upgrade(&mut self, act: &Act<'_>, origin: &Origin<'_>) {
        if !self.upgrades.is_empty()
            && let Some(position) = self.upgrades.get(&hash((act.home(), origin.marks))).copied()
            && let Some(upgrade) = self.all.get_mut(position)
            && upgrade.first.history == act.stamp.history
            && !JOB_AGE.is_between(upgrade.first, act.stamp)
        {
            upgrade.active = act.stamp;
            let manager = upgrade.ties.manager;
            self.add_deployment(position, act, manager);
        }
    }
}
