//! Finds the changes of a plan that belong to Kubernetes, and passes them to the checks in batches.
//!
//! The form of a key proves nothing, and neither does JSON with `apiVersion`, `kind` and `metadata`: Calico stores its
//! own data like that. So JSON counts only below a root, such as `/registry`, at which the snapshot has a namespace.
//! Protobuf and encrypted values begin with a mark of Kubernetes, and count everywhere.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::CheckOptions;
use super::encryption::EncryptionCheck;
use super::facts::{Facts, State};
use super::findings::{Findings, quote};
use super::network::{Internal, NetworkCheck};
use super::objects::ObjectCheck;
use super::place::Place;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Refusal, Result};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::commands::put_back::{Live, PlannedChange, PlannedChangeKind, PutBackPlan};
use crate::kubernetes::layout::cluster_root;
use crate::snapshot::read::{KeyCursor, KeyRange};
use crate::snapshot::schema::KeyVersion;

/// Maximum number of keys whose values are read from the snapshot at once.
const MAX_BATCH_KEYS: usize = 1 << 14;
/// Maximum size of these values in bytes. A single value can be larger.
const MAX_BATCH_BYTES: u64 = 32 << 20;

/// The position of a change in the order of writing. A put-back with many keys needs several transactions, and
/// Kubernetes deletes an object that it sees without its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// A namespace or a CustomResourceDefinition.
    Parent,
    Plain,
    Owned,
    /// A pod, whose owner often has an owner too.
    OwnedPod,
}

/// The result of a review.
pub(super) struct Outcome {
    pub(super) refusals: Vec<Refusal>,
    pub(super) warnings: Problems,
    /// The namespaces and definitions that the written objects need.
    pub(super) required: HashSet<Vec<u8>>,
    /// The rank of each change of the plan. Empty if the plan has no objects.
    pub(super) ranks: Vec<Rank>,
}

/// The planned change of one object.
pub(super) struct Item<'a> {
    pub(super) change: &'a PlannedChange,
    pub(super) place: Place<'a>,
    /// The object in the snapshot. `None` for a deletion.
    pub(super) stored: Option<Facts>,
    /// The object in the cluster.
    pub(super) live: Option<Facts>,
    /// True if the snapshot has namespaces for this root.
    pub(super) has_namespaces: bool,
    index: usize,
}

/// What all checks share: the two sides, and the findings so far.
pub(super) struct Review<'a> {
    pub(super) plan: &'a PutBackPlan,
    pub(super) options: &'a CheckOptions,
    pub(super) progress: &'a dyn Progress,
    pub(super) live: Live<'a>,
    pub(super) refusals: Findings,
    pub(super) warnings: Findings,
    pub(super) required: HashSet<Vec<u8>>,
    ranks: Vec<Rank>,
    /// The changes that may belong to Kubernetes in key order, each with its index in the plan.
    changes: Vec<(usize, &'a PlannedChange)>,
    /// The roots of all reviewed changes.
    roots: BTreeSet<&'a str>,
    /// The last root that was looked up, and whether the snapshot has namespaces for it.
    last_root: Option<(String, bool)>,
}

impl<'a> Review<'a> {
    pub(super) async fn run(
        plan: &'a PutBackPlan,
        options: &'a CheckOptions,
        progress: &'a dyn Progress,
    ) -> Result<Outcome> {
        let mut review = Self {
            plan,
            options,
            progress,
            live: Live::new(plan, progress),
            refusals: Findings::default(),
            warnings: Findings::default(),
            required: HashSet::new(),
            ranks: Vec::new(),
            changes: Vec::new(),
            roots: BTreeSet::new(),
            last_root: None,
        };
        match Box::pin(review.check_all()).await {
            Err(Error::Denied { message, .. }) => {
                let cause = format!("etcd has denied a read that the checks for Kubernetes need ({message})");
                for (_, change) in &review.changes {
                    let advice = || "use a user that may read all keys of Kubernetes".to_owned();
                    review.refusals.add(ProblemId::Unchecked, &change.key, &cause, advice);
                }
            }
            other => other?,
        }
        let is_copy = !review.refusals.is_empty() && !Box::pin(review.has_live_cluster()).await?;
        let Self { refusals, warnings, required, ranks, .. } = review;
        let (mut refusals, mut warnings) = (refusals.into_refusals(), warnings.into_problems());
        if is_copy {
            let note = "this etcd has no Kubernetes cluster, but if an API server will use it, note";
            let notes = refusals.drain(..).map(|one| Problem::new(one.code, format!("{note} {}", one.message)));
            warnings = notes.chain(warnings).collect();
        }
        Ok(Outcome { refusals, warnings, required, ranks })
    }

    /// Returns whether the live etcd may have a cluster that the changes could harm.
    ///
    /// An API server creates namespaces and allocation tables at its first start. An etcd for only some resources has
    /// neither, and nor has its snapshot. Then every key below the root counts.
    async fn has_live_cluster(&mut self) -> Result<bool> {
        for root in self.roots.clone() {
            let mut signs = vec![Place::namespaces(root), format!("{}/ranges/", cluster_root(root)).into_bytes()];
            if !self.has_namespaces(root)? {
                signs.push(format!("{root}/").into_bytes());
            }
            for prefix in signs {
                let mut is_found = false;
                let scan = self.live.scan(&prefix, |_| {
                    is_found = true;
                    Ok(ControlFlow::Break(()))
                });
                match scan.await {
                    Err(Error::Denied { .. }) => return Ok(true),
                    other => other?,
                }
                if is_found {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn check_all(&mut self) -> Result<()> {
        let (mut objects, mut encryption) = (ObjectCheck::default(), EncryptionCheck::default());
        let mut network = NetworkCheck::default();
        for (index, change) in self.plan.changes.iter().enumerate() {
            if let Some((root, internal)) = Internal::parse(&change.key) {
                if self.has_namespaces(root)? {
                    self.roots.insert(root);
                    network.add_internal(self, change, root, internal);
                }
            } else if self.may_be_object(change)? {
                self.roots.extend(Place::parse(&change.key, &self.options.layout).map(|place| place.root));
                self.changes.push((index, change));
            }
        }
        self.changes.sort_unstable_by_key(|(_, change)| &change.key);
        let changes = self.changes.clone();
        let mut rest = changes.as_slice();
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(MAX_BATCH_KEYS).take_while(|(_, change)| {
                bytes += change.size;
                bytes <= MAX_BATCH_BYTES
            });
            let count = fitting.count().max(1);
            let items = self.read_items(rest.split_off(..count).unwrap_or_default()).await?;
            objects.check(self, &items).await?;
            for item in &items {
                encryption.check(self, item).await?;
                network.add_service(item);
                self.rank(item);
            }
        }
        objects.finish(self)?;
        network.finish(self).await
    }

    fn may_be_object(&mut self, change: &PlannedChange) -> Result<bool> {
        let Some(place) = Place::parse(&change.key, &self.options.layout) else { return Ok(false) };
        // A backup of other data with `--delete-extra` would delete the whole cluster.
        let is_likely =
            if change.is_put() { place.kind.is_some() } else { place.root == "/registry" && place.is_namespace() };
        Ok(is_likely || self.has_namespaces(place.root)?)
    }

    /// Returns whether the snapshot has a namespace for the objects below `root`.
    fn has_namespaces(&mut self, root: &str) -> Result<bool> {
        if let Some((_, answer)) = self.last_root.as_ref().filter(|(last, _)| last == root) {
            return Ok(*answer);
        }
        let first = self.cursor(&Place::namespaces(root), Some(1))?.next_versions(self.progress)?.pop();
        let answer = first.is_some_and(|entry| {
            let facts = self.facts(&entry);
            facts.has_mark || facts.is_core_namespace
        });
        self.last_root = Some((root.to_owned(), answer));
        Ok(answer)
    }

    /// Reads both sides of the changes, and leaves out those that turn out to be other data.
    async fn read_items(&mut self, changes: &[(usize, &'a PlannedChange)]) -> Result<Vec<Item<'a>>> {
        let puts = changes.iter().filter(|(_, change)| change.is_put());
        let mut stored = self.stored_facts(puts.map(|(_, change)| change.key.as_slice()))?;
        let mut items = Vec::new();
        for &(index, change) in changes {
            let Some(place) = Place::parse(&change.key, &self.options.layout) else { continue };
            let (stored, has_namespaces) = (stored.remove(&change.key), self.has_namespaces(place.root)?);
            if stored.as_ref().is_none_or(|one| one.has_mark || (has_namespaces && one.state != State::Foreign)) {
                items.push(Item { change, place, stored, live: None, has_namespaces, index });
            }
        }
        let existing = items.iter().filter(|item| item.change.action != PlannedChangeKind::Create);
        let keys: Vec<_> = existing.map(|item| item.change.key.as_slice()).collect();
        let mut live = self.live_facts(&keys).await?;
        for item in &mut items {
            item.live = live.remove(&item.change.key).filter(|facts| facts.state != State::Foreign);
        }
        items.retain(|item| item.stored.is_some() || item.live.is_some());
        Ok(items)
    }

    fn rank(&mut self, item: &Item<'_>) {
        let Some(facts) = &item.stored else { return };
        self.ranks.resize(self.plan.changes.len(), Rank::Plain);
        let Some(rank) = self.ranks.get_mut(item.index) else { return };
        if item.place.is_namespace() || item.place.is_definition() {
            *rank = Rank::Parent;
        } else if !facts.owners.is_empty() || (facts.claim.is_some() && facts.deletes_data) {
            *rank = if item.place.is("", "pods") { Rank::OwnedPod } else { Rank::Owned };
        }
    }

    /// Returns the planned change of an object.
    pub(super) fn change(&self, key: &[u8]) -> Option<&'a PlannedChange> {
        let position = self.changes.binary_search_by_key(&key, |(_, change)| &change.key).ok()?;
        self.changes.get(position).map(|(_, change)| *change)
    }

    /// Returns whether the put-back covers all keys that begin with `prefix`.
    pub(super) fn covers(&self, prefix: &[u8]) -> bool {
        self.options.prefixes.iter().any(|chosen| prefix.starts_with(chosen))
    }

    pub(super) fn facts(&self, entry: &KeyVersion) -> Facts {
        Facts::read(self.options, entry)
    }

    /// Returns a cursor over the keys of the snapshot that begin with `prefix`.
    pub(super) fn cursor(&self, prefix: &[u8], max_keys: Option<u64>) -> Result<KeyCursor> {
        let (store, range) = (Arc::clone(self.plan.snapshot()), KeyRange::with_prefix(prefix));
        KeyCursor::new(store, &range, Some(self.plan.snapshot_revision), max_keys, false, self.progress)
    }

    /// Returns those of `keys` that the snapshot has.
    pub(super) fn stored_facts<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Result<HashMap<Vec<u8>, Facts>> {
        let entries = self.plan.read(keys, self.progress)?;
        Ok(entries.into_iter().map(|entry| (entry.key.clone(), self.facts(&entry))).collect())
    }

    /// Returns those of the sorted `keys` that the cluster has.
    pub(super) async fn live_facts(&mut self, keys: &[&[u8]]) -> Result<HashMap<Vec<u8>, Facts>> {
        let (options, mut found) = (self.options, HashMap::new());
        self.live.get(keys, |entry| drop(found.insert(entry.key.clone(), Facts::read(options, entry)))).await?;
        Ok(found)
    }

    /// Returns those of `keys` that the cluster will have after the put-back.
    pub(super) async fn future_facts(&mut self, keys: &BTreeSet<Vec<u8>>) -> Result<HashMap<Vec<u8>, Facts>> {
        let kept: Vec<_> = keys.iter().map(Vec::as_slice).filter(|key| self.change(key).is_none()).collect();
        let mut found = self.live_facts(&kept).await?;
        let puts: Vec<_> = keys.iter().filter_map(|key| self.change(key)).filter(|one| one.is_put()).collect();
        let mut bytes = 0;
        for batch in puts.split_inclusive(|change| {
            bytes = if bytes > MAX_BATCH_BYTES { change.size } else { bytes + change.size };
            bytes > MAX_BATCH_BYTES
        }) {
            found.extend(self.stored_facts(batch.iter().map(|change| change.key.as_slice()))?);
        }
        Ok(found)
    }

    /// Returns the command that brings an object back through the API server.
    pub(super) fn revert_command(&self, item: &Item<'_>) -> String {
        let (source, revision, place) = (&self.options.source, self.plan.snapshot_revision, &item.place);
        let snapshot = self.plan.snapshot();
        let data = if snapshot.has_changes || snapshot.current_revision() != revision {
            format!("{source} --revisions {}-", revision + 1)
        } else if snapshot.origin().number.is_some() {
            source.clone()
        } else {
            // The source can be a repository, whose newest backup changes.
            let identities = source.find(" --identity").and_then(|start| source.get(start..)).unwrap_or_default();
            format!("{}{identities}", shell_word(&*snapshot.path().to_string_lossy()))
        };
        let namespace = place.namespace.map_or_default(|name| format!("{}/", quote(name)));
        let is_encrypted = item.stored.as_ref().is_some_and(|facts| facts.seal.is_some());
        let config = if is_encrypted { " --encryption-config CONFIG_OF_THAT_TIME" } else { "" };
        let (resource, name) = (quote(place.full_resource()), quote(place.name));
        format!("dcos-etcdctl revert {data} --object {resource}/{namespace}{name}{config}")
    }
}
