//! Checks that each object can exist in the cluster, and that it leaves the other objects intact.

use std::collections::{BTreeSet, HashMap};

use super::disks;
use super::facts::{Facts, Reference, State};
use super::findings::{escape, quote};
use super::place::Place;
use super::review::{Item, Review};
use crate::base::error::Result;
use crate::base::option::{AT, DELETE_EXTRA, ENCRYPTION_CONFIG, PREFIX, REVISION};
use crate::base::problem::ProblemId;
use crate::commands::put_back::PlannedChangeKind;
use crate::kubernetes::layout::cluster_root;
use crate::kubernetes::revision_before_deletion;

/// Maximum number of objects for which the revision before their deletion is searched.
const MAX_SEARCHED_OBJECTS: usize = 1000;

/// Objects by key, as they will be after the put-back.
type Future = HashMap<Vec<u8>, Facts>;

/// The state of the checks between two batches.
#[derive(Default)]
pub(super) struct ObjectCheck<'a> {
    /// Keys whose values are being deleted. Namespaces are first, because their deletion causes the others.
    deleted: Vec<&'a [u8]>,
    /// The plural of each custom kind and whether it has namespaces, by root and group, and then by kind.
    custom_kinds: HashMap<(String, String), HashMap<String, (String, bool)>>,
}

impl<'a> ObjectCheck<'a> {
    pub(super) async fn check(&mut self, review: &mut Review<'a>, items: &[Item<'a>]) -> Result<()> {
        let mut needed = BTreeSet::new();
        for item in items {
            let Some(facts) = &item.stored else { continue };
            needed.extend([item.place.namespace_key(), item.place.definition_key()].into_iter().flatten());
            let live_claim = item.live.as_ref().and_then(|live| live.claim.as_ref());
            for reference in facts.owners.iter().chain(&facts.claim).chain(live_claim) {
                needed.extend(self.locate(review, &item.place, reference)?);
            }
        }
        let future = review.future_facts(&needed).await?;
        for item in items {
            let Some(facts) = &item.stored else {
                check_deletion(review, item);
                continue;
            };
            if facts.is_being_deleted {
                let position = if item.place.is_namespace() { 0 } else { self.deleted.len() };
                self.deleted.insert(position, &item.change.key);
                continue;
            }
            check_value(review, item, facts);
            check_namespace(review, item, &future)?;
            check_definition(review, item, facts, &future)?;
            self.check_owners(review, item, facts, &future)?;
            if let Some(live) = &item.live {
                check_update(review, item, facts, live);
                let key = live.claim.as_ref().map(|claim| self.locate(review, &item.place, claim)).transpose()?;
                disks::check_update(review, item, facts, live, key.flatten().and_then(|key| future.get(&key)));
            }
        }
        Ok(())
    }

    /// Refuses the values that are being deleted. The advice names one revision for all of them.
    pub(super) fn finish(&self, review: &mut Review<'_>) -> Result<()> {
        let searched = self.deleted.iter().take(MAX_SEARCHED_OBJECTS);
        let (plan, decoder) = (&review.plan, &review.options.decoder);
        let revisions = searched
            .map(|key| revision_before_deletion(plan.snapshot(), key, plan.snapshot_revision, decoder, review.progress))
            .collect::<Result<Vec<_>>>()?;
        let earliest = revisions.iter().flatten().min();
        for (number, key) in self.deleted.iter().enumerate() {
            let cause = "being deleted in the snapshot (deletionTimestamp), so Kubernetes would delete it again";
            if let Some(revision) = earliest.filter(|_| revisions.get(number) != Some(&None)) {
                let advice =
                    || format!("choose the last revision before the deletion began: {}", REVISION.number(revision));
                review.refusals.add(ProblemId::BeingDeleted, key, cause, advice);
            } else {
                let cause = format!("{cause}, and the snapshot has no version from before that");
                let advice = || format!("use an older backup, or an earlier {AT} for a repository");
                review.refusals.add(ProblemId::BeingDeleted, key, &cause, advice);
            }
        }
        Ok(())
    }

    /// The garbage collector deletes an object if none of its owners exists with the same UID. A volume with the policy
    /// `Delete` or `Recycle` goes the same way with its claim.
    fn check_owners(&mut self, review: &mut Review<'_>, item: &Item<'_>, facts: &Facts, future: &Future) -> Result<()> {
        let key = &item.change.key;
        let is_gone = |target: &Option<Vec<u8>>, reference: &Reference| {
            target.as_ref().is_some_and(|target| match future.get(target) {
                Some(found) => found.state == State::Readable && found.uid != reference.uid,
                None => true,
            })
        };
        if let Some(claim) = &facts.claim
            && facts.deletes_data
            && is_gone(&self.locate(review, &item.place, claim)?, claim)
        {
            let cause =
                "its PVC is gone and its reclaim policy is Delete or Recycle, so Kubernetes would delete its data";
            let advice = || format!("put the PVC back with it, with another {PREFIX}");
            review.refusals.add(ProblemId::VolumeDeleted, key, cause, advice);
        }
        let targets = facts.owners.iter().map(|owner| self.locate(review, &item.place, owner));
        let targets = targets.collect::<Result<Vec<_>>>()?;
        let is_create = item.change.action == PlannedChangeKind::Create;
        if let Some(Some(first)) = targets.first()
            && targets.iter().zip(&facts.owners).all(|(target, owner)| is_gone(target, owner))
        {
            let cause = "its owner is gone or has another UID now, so the garbage collector";
            let command = review.revert_command(item);
            let advice = || {
                format!(
                    "put each owner back too, as with {}, or drop the owner: {command}",
                    PREFIX.text(&escape(first))
                )
            };
            if is_create {
                review.warnings.add(ProblemId::NoOwner, key, &format!("{cause} will delete it again"), advice);
            } else {
                review.refusals.add(ProblemId::NoOwner, key, &format!("{cause} would delete the live object"), advice);
            }
        } else if is_create && targets.iter().flatten().any(|target| review.change(target).is_some()) {
            let cause = "it is put back together with its owner, and running controllers may delete or replace it";
            let advice = || "to keep it, stop kube-controller-manager during the put-back".to_owned();
            review.warnings.add(ProblemId::Controllers, key, cause, advice);
        }
        Ok(())
    }

    /// Returns the key of an object that the one at `from` refers to, or `None` if its kind is unknown.
    fn locate(&mut self, review: &Review<'_>, from: &Place<'_>, to: &Reference) -> Result<Option<Vec<u8>>> {
        let (folder, is_namespaced) = if let Some(found) = Place::built_in_folder(&to.group, &to.kind) {
            found
        } else {
            let group = (from.root.to_owned(), to.group.clone());
            if !self.custom_kinds.contains_key(&group) {
                self.custom_kinds.insert(group.clone(), read_kinds(review, from.root, &to.group)?);
            }
            let found = self.custom_kinds.get(&group).and_then(|kinds| kinds.get(&to.kind));
            let Some((plural, is_namespaced)) = found else { return Ok(None) };
            (format!("{}/{plural}", to.group), *is_namespaced)
        };
        let namespace = match to.namespace.as_deref().or(from.namespace) {
            _ if !is_namespaced => String::new(),
            Some(namespace) => format!("{namespace}/"),
            None => return Ok(None),
        };
        Ok(Some(format!("{}/{folder}/{namespace}{}", cluster_root(from.root), to.name).into_bytes()))
    }
}

/// Reads the custom kinds of a group from the definitions in the snapshot.
fn read_kinds(review: &Review<'_>, root: &str, group: &str) -> Result<HashMap<String, (String, bool)>> {
    let (mut cursor, mut kinds) = (review.cursor(&Place::definitions(root), None)?, HashMap::new());
    let is_in_group = |key: &&[u8]| key.ends_with(group.as_bytes());
    loop {
        let keys = cursor.next_keys();
        if keys.is_empty() {
            return Ok(kinds);
        }
        for key in keys.iter().map(Vec::as_slice).filter(is_in_group) {
            let found = review.stored_facts([key].into_iter())?.into_values().filter_map(|facts| facts.definition);
            kinds.extend(found.filter(|one| one.group == group).map(|one| (one.kind, (one.plural, one.is_namespaced))));
        }
    }
}

fn check_value(review: &mut Review<'_>, item: &Item<'_>, facts: &Facts) {
    let key = &item.change.key;
    if facts.state == State::Damaged {
        let cause = "the value can't be decoded, and one such value keeps the API server from listing its resource";
        review.refusals.add(ProblemId::Damaged, key, cause, || "use another revision or backup".to_owned());
    }
}

fn check_namespace(review: &mut Review<'_>, item: &Item<'_>, future: &Future) -> Result<()> {
    let (Some(name), Some(parent)) = (item.place.namespace, item.place.namespace_key()) else { return Ok(()) };
    // Events and the objects of an extension API server can have an etcd of their own.
    if !item.has_namespaces && (item.place.is_event() || item.place.kind.is_none()) {
        return Ok(());
    }
    let state = match future.get(&parent) {
        None => "does not exist",
        // If the deleted version is put back, the namespace has its own refusal.
        Some(found) if found.is_being_deleted && review.change(&parent).is_none() => "is being deleted",
        Some(found) => {
            if found.state == State::Encrypted {
                let cause = "its namespace is encrypted, so it was not checked whether this is being deleted";
                review
                    .warnings
                    .add(ProblemId::Unchecked, &item.change.key, cause, || format!("pass {ENCRYPTION_CONFIG}"));
            }
            require(review, parent, found, ProblemId::NoNamespace);
            return Ok(());
        }
    };
    let is_stored = is_stored(review, &parent)?;
    let wait = if future.contains_key(&parent) { "wait until it is gone, and then " } else { "" };
    let advice = || {
        if is_stored {
            format!("{wait}put it back too, with {}", PREFIX.text(&escape(&parent)))
        } else {
            format!("{wait}run kubectl create namespace {}", quote(name))
        }
    };
    let cause = format!("its namespace {} {state} in the cluster", escape(name));
    review.refusals.add(ProblemId::NoNamespace, &item.change.key, &cause, advice);
    Ok(())
}

/// Lets the guard watch a namespace or a definition, unless the user has accepted what the guard would stop for.
fn require(review: &mut Review<'_>, parent: Vec<u8>, found: &Facts, risk: ProblemId) {
    // A parent that is written as being deleted has its own refusal.
    if !found.is_being_deleted && !review.options.accepted.has(risk) {
        review.required.insert(parent);
    }
}

/// Without its definition, an object is invisible. In a version that the definition lacks, it breaks each list.
fn check_definition(review: &mut Review<'_>, item: &Item<'_>, facts: &Facts, future: &Future) -> Result<()> {
    let Some(parent) = item.place.definition_key() else { return Ok(()) };
    let (key, name) = (&item.change.key, escape(item.place.full_resource()));
    match future.get(&parent) {
        Some(found) if !found.is_being_deleted || review.change(&parent).is_some() => {
            let versions = found.definition.as_ref().map(|definition| &definition.versions);
            if facts.state == State::Readable && versions.is_some_and(|all| !all.contains(&facts.version)) {
                let version = escape(&facts.version);
                let cause =
                    format!("the API server could not list {name}, whose definition has no version {version} now");
                let advice = || "add this version to the definition, or use a newer backup".to_owned();
                review.refusals.add(ProblemId::UnknownVersion, key, &cause, advice);
            }
            require(review, parent, found, ProblemId::NoDefinition);
        }
        // The resources of an extension API server have no definition.
        None if !is_stored(review, &parent)? => {}
        found => {
            let (state, wait) = match found {
                Some(_) => ("is being deleted", "wait until it is gone, and then "),
                None => ("does not exist", ""),
            };
            let cause = format!("its CustomResourceDefinition {name} {state} in the cluster");
            let advice =
                || format!("{wait}install it again, or put it back too, with {}", PREFIX.text(&escape(&parent)));
            review.refusals.add(ProblemId::NoDefinition, key, &cause, advice);
        }
    }
    Ok(())
}

fn is_stored(review: &Review<'_>, key: &[u8]) -> Result<bool> {
    review.plan.snapshot().contains_key(key, Some(review.plan.snapshot_revision), review.progress)
}

/// Checks what is lost with the live object.
fn check_update(review: &mut Review<'_>, item: &Item<'_>, stored: &Facts, live: &Facts) {
    let key = &item.change.key;
    if stored.state != State::Readable || live.state != State::Readable {
        return;
    }
    if live.is_being_deleted && item.place.is_disk() {
        let cause = "it is being deleted in the cluster, and its disk can be deleted with it";
        let advice = || "this is urgent: put it back before its pod ends".to_owned();
        review.warnings.add(ProblemId::DeletionStopped, key, cause, advice);
    } else if live.is_being_deleted {
        let cause = "it is being deleted in the cluster, and what this deletion has already started goes on";
        let advice = || "check what its finalizers have already removed".to_owned();
        review.warnings.add(ProblemId::DeletionStopped, key, cause, advice);
    }
    if stored.uid != live.uid {
        let cause = "it was created again since the snapshot, and with its old UID";
        if item.place.is("", "persistentvolumeclaims") {
            let cause = format!("{cause} it would lose its present volume, which Kubernetes may then delete");
            let advice = || "to give up that volume, delete the PVC with kubectl first".to_owned();
            review.refusals.add(ProblemId::VolumeDeleted, key, &cause, advice);
        } else if !item.place.is_namespace() {
            let cause = format!("{cause} it loses the objects that it owns now");
            let command = review.revert_command(item);
            review
                .warnings
                .add(ProblemId::OtherUid, key, &cause, || format!("to keep the present UID, use: {command}"));
        }
    }
    if item.place.is("coordination.k8s.io", "leases") {
        let advice = || "choose prefixes without Leases, which their holders renew".to_owned();
        if live.holder.is_some() && stored.holder != live.holder {
            let cause = "the Lease has another holder now, so two leaders could run at the same time";
            review.refusals.add(ProblemId::LeaseHolder, key, cause, advice);
        } else {
            review.warnings.add(ProblemId::Lease, key, "the Lease looks expired until it is renewed", advice);
        }
    }
    if let (Some(stored), Some(live)) = (&stored.definition, &live.definition)
        && let Some(lost) = live.stored_versions.iter().find(|version| !stored.versions.contains(version))
    {
        let cause =
            format!("the cluster has stored objects in version {}, which the old definition lacks", escape(lost));
        let advice = || "change the definition with kubectl edit instead".to_owned();
        review.refusals.add(ProblemId::UnknownVersion, key, &cause, advice);
    }
}

/// Kubernetes deletes the content of a namespace or a definition first. A deletion in etcd does not.
fn check_deletion(review: &mut Review<'_>, item: &Item<'_>) {
    let (key, place) = (&item.change.key, &item.place);
    let command = || format!("kubectl delete {} {}", quote(place.full_resource()), quote(place.name));
    if !item.has_namespaces {
        let cause = format!("{DELETE_EXTRA} would delete a namespace, and the snapshot has no data of Kubernetes");
        review.refusals.add(ProblemId::ObjectsLeft, key, &cause, || "check the snapshot and the prefixes".to_owned());
    } else if place.content().is_some_and(|prefix| !review.covers(&prefix)) {
        let cause = format!("{DELETE_EXTRA} would delete it and leave its objects behind");
        let advice = || format!("leave out {DELETE_EXTRA}, or first delete each one as in: {}", command());
        review.refusals.add(ProblemId::ObjectsLeft, key, &cause, advice);
    } else if !place.is_event() {
        let cause =
            format!("{DELETE_EXTRA} skips finalizers and grace periods, so volumes and load balancers can stay behind");
        review.warnings.add(ProblemId::Deleted, key, &cause, || "kubectl delete cleans up".to_owned());
    }
}
