//! Finds the objects among the keys of a span, each with its value from before, and leaves out the work of controllers.
//!
//! A deletion belongs to the revision that has announced it. So a namespace or a CRD brings all objects that it had
//! then, even if they went after the span. An owner brings the dependents that its deletion has orphaned.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::Value;

use super::layout::cluster_root;
use super::lifecycle::{Omission, ROUTINE, find_maker, find_whole, needs_managers};
use super::metadata::Metadata;
use super::{Decoder, Form, Layout, ObjectKey};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::commands::log::{Change, Span, Touch};
use crate::commands::put_back::Wanted;
use crate::snapshot::read::{KeyCursor, KeyRange};
use crate::snapshot::schema::KeyVersion;

/// What a span has done to an object.
#[derive(Debug, Clone)]
pub struct Mishap {
    /// Its key.
    pub key: Vec<u8>,
    /// The revision at which `before` was read.
    pub revision: i64,
    /// `None` if it was created, or is left out.
    pub before: Option<KeyVersion>,
    /// The version at the end of the span. `None` if it was deleted, or is left out.
    pub after: Option<KeyVersion>,
    /// True if it was created again after its deletion.
    pub is_recreated: bool,
    /// True if its deletion has begun or ended.
    pub is_deleted: bool,
    /// False if only the deletion of its namespace or its CRD has brought it here.
    pub is_touched: bool,
    /// Why it is left out.
    pub reason: Option<Omission>,
    /// The kind and the name of its first owner, if it is left out, or if a deletion has orphaned it.
    pub owner: Option<(String, String)>,
}

/// The keys of a span, by the way back.
#[derive(Debug, Default)]
pub struct Division {
    /// The keys that are written into etcd, sorted.
    pub keys: Vec<Wanted>,
    /// The objects that go through the API server, sorted by key.
    pub objects: Vec<Mishap>,
    /// Those of `keys` that are objects.
    pub raw: Vec<Vec<u8>>,
    /// The roots of the objects.
    pub layout: Layout,
    /// Number of Events, renewed Leases and keys of the API server itself.
    pub routine: u64,
    /// Number of plain keys that the span has both created and deleted. Such objects are in `objects`, without values.
    pub short_lived: u64,
}

/// An object of the span. `judged` is the revision of its last version that was not being deleted.
#[derive(Clone, Copy)]
struct Candidate {
    touch: Touch,
    judged: i64,
    is_deleted: bool,
    /// The revision at which it still had an owner that was deleted without it.
    owned: Option<i64>,
}

struct Divider<'a> {
    span: &'a Span,
    only_deleted: bool,
    decoder: &'a Decoder,
    layout: &'a Layout,
    progress: &'a dyn Progress,
}

impl Division {
    /// Divides the keys of a span, or only its deletions.
    pub fn new(span: &mut Span, only_deleted: bool, decoder: &Decoder, progress: &dyn Progress) -> Result<Self> {
        let mut touched = Vec::from_iter(std::mem::take(&mut span.keys));
        let (mut found, mut candidates, mut changed) = (Self::default(), BTreeMap::new(), Vec::new());
        // The cluster can have objects below a prefix that is empty in a state. They must not pass for plain keys.
        if span.is_state || touched.iter().any(|(key, _)| ObjectKey::parse(key).is_some()) {
            found.layout = Layout::find(&span.versions.open(span.last, progress)?, span.last, decoder, progress)?;
        }
        // The mistake can have deleted every object.
        if found.layout.roots.is_empty() && touched.iter().any(|(key, _)| ObjectKey::parse(key).is_some()) {
            let before = span.first - 1;
            found.layout = Layout::find(&span.versions.open(before, progress)?, before, decoder, progress)?;
        }
        let divider = Divider { span, only_deleted, decoder, layout: &found.layout, progress };
        span.versions.open(span.last, progress)?.expect_reads(touched.len() as u64, progress)?;
        touched.sort_unstable_by_key(|(_, touch)| -touch.last);
        for (key, touch) in touched {
            // The API server deletes one key at a time. What was deleted behind its back returns the same way.
            let parts = divider.parse(&key).filter(|_| !touch.is_bulk);
            let is_routine = parts.and_then(|parts| parts.kind).is_some_and(|kind| ROUTINE.contains(&kind));
            if is_routine || (found.layout.is_internal(&key) && !touch.is_bulk) {
                found.routine += u64::from(!only_deleted || touch.deletion.is_some());
            } else if let Some(examined) =
                parts.map(|parts| divider.examine(&key, &parts, touch)).transpose()?.flatten()
            {
                changed.extend(examined.is_none_or(|one| !one.is_deleted).then(|| (key.clone(), touch)));
                candidates.extend(examined.map(|candidate| (key, candidate)));
            } else if !only_deleted && touch.is_new && touch.is_deleted() {
                found.short_lived += 1;
            } else {
                found.raw.extend((touch.is_bulk && divider.parse(&key).is_some()).then(|| key.clone()));
                found.keys.extend(Wanted::of(span, key, touch, only_deleted));
            }
        }
        found.keys.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        if !span.is_state {
            divider.add_contents(&mut candidates)?;
        }
        divider.add_orphans(&mut candidates, changed)?;
        for (key, candidate) in candidates {
            found.objects.extend(divider.describe(key, candidate)?);
        }
        Ok(found)
    }

    /// Returns whether a key belongs to an API server.
    pub fn is_managed(&self, key: &[u8]) -> bool {
        let is_own_root = |parts: ObjectKey<'_>| self.layout.roots.iter().any(|root| *root == cluster_root(parts.root));
        self.layout.is_internal(key) || self.layout.parse(key).is_some_and(is_own_root)
    }

    /// Returns a function that gets puts in order, and tells whether each has changed more than a status.
    pub fn watch_specs(&self, decoder: Arc<Decoder>) -> impl FnMut(&Change<'_>) -> bool + use<> {
        let (layout, mut specs) = (Layout { roots: self.layout.roots.clone() }, HashMap::new());
        move |Change { kv, .. }| {
            let parts = layout.parse(kv.key).filter(|_| !layout.roots.is_empty()).zip(Form::of(kv.value));
            let found = parts.and_then(|(parts, form)| Metadata::read(kv.key, kv.value, &parts, form, &decoder));
            found.is_none_or(|new| specs.insert(kv.key.to_vec(), new.spec).is_some_and(|old| old.differs(&new.spec)))
        }
    }
}

impl Divider<'_> {
    fn parse<'k>(&self, key: &'k [u8]) -> Option<ObjectKey<'k>> {
        self.layout.parse(key).filter(|parts| self.layout.roots.iter().any(|root| *root == cluster_root(parts.root)))
    }

    fn get(&self, key: &[u8], revision: i64) -> Result<Option<KeyVersion>> {
        self.span.versions.get(key, revision, self.progress)
    }

    /// Returns the revision before the deletion of a version began, or `revision` if no such version is left.
    fn find_whole(&self, key: &[u8], revision: i64) -> Result<i64> {
        let read = |revision| match self.get(key, revision) {
            Err(Error::Interrupted) => Err(Error::Interrupted),
            result => Ok(result.ok().flatten()),
        };
        Ok(find_whole(revision, self.decoder, read)?.unwrap_or(revision))
    }

    /// Returns `None` if the value is no object, and `Some(None)` if its changes are not chosen.
    #[expect(clippy::option_option, reason = "see above")]
    fn examine(&self, key: &[u8], parts: &ObjectKey<'_>, touch: Touch) -> Result<Option<Option<Candidate>>> {
        let deletion = touch.deletion.filter(|_| self.only_deleted || touch.is_deleted());
        let revision = deletion.map_or(touch.last, |deletion| deletion - 1);
        let Some(last) = self.get(key, revision)? else { return Ok(Some(None)) };
        let Some(form) = Form::of(&last.value) else { return Ok(None) };
        let is_marked = Metadata::read(key, &last.value, parts, form, self.decoder).is_some_and(|one| one.is_marked);
        if is_marked && self.span.is_state {
            // Its deletion had begun before the backup. The live value of a volume or claim can still be rescued.
            let disk = Candidate { touch, judged: revision, is_deleted: true, owned: None };
            return Ok(Some(parts.is_disk().then_some(disk)));
        }
        // Most deleted objects are the pods of an owner, which are left out in any version.
        let is_owned = deletion.is_some() && Metadata::find_owner(&last.value, parts).is_some();
        let judged = if is_marked && !is_owned { self.find_whole(key, revision)? } else { revision };
        let is_deleted = deletion.is_some() || (is_marked && judged >= self.span.first - 1);
        let is_chosen = is_deleted || (!self.only_deleted && !is_marked);
        Ok(Some(is_chosen.then_some(Candidate { touch, judged, is_deleted, owned: None })))
    }

    /// Adds the objects that the deleted namespaces and CRDs had.
    fn add_contents(&self, candidates: &mut BTreeMap<Vec<u8>, Candidate>) -> Result<()> {
        let deleted = candidates.iter().filter(|(_, candidate)| candidate.is_deleted);
        let mut parents: Vec<_> = deleted.map(|(key, candidate)| (candidate.judged, key.clone())).collect();
        // The earliest deletion comes last, and so counts for an object with two parents.
        parents.sort_unstable_by_key(|(revision, _)| -revision);
        for (revision, parent_key) in parents {
            let Some(parent) = self.parse(&parent_key) else { continue };
            let (prefix, folder) = match (parent.kind, parent.name.split_once('.')) {
                (Some("Namespace"), _) => (String::new(), format!("/{}/", parent.name)),
                (Some("CustomResourceDefinition"), Some((plural, group))) => {
                    (format!("{}/{group}/{plural}/", parent.root), String::new())
                }
                _ => continue,
            };
            let (reader, range) =
                (self.span.versions.open(revision, self.progress)?, KeyRange::with_prefix(prefix.as_bytes()));
            let mut cursor = KeyCursor::new(reader, &range, Some(revision), None, true, self.progress)?;
            for key in std::iter::from_fn(|| Some(cursor.next_keys()).filter(|keys| !keys.is_empty())).flatten() {
                let is_inside = |parts: ObjectKey<'_>| {
                    parts.kind != Some("Event")
                        && (folder.is_empty() || parts.namespace_key().as_ref() == Some(&parent_key))
                };
                let is_content = str::from_utf8(&key).is_ok_and(|key| key.contains(&folder))
                    && self.span.filter.contains(&key)
                    && self.parse(&key).is_some_and(is_inside);
                if is_content {
                    let touch = candidates.get(&key).map_or_default(|known| known.touch);
                    let judged = self.find_whole(&key, revision)?;
                    candidates.insert(key, Candidate { touch, judged, is_deleted: true, owned: None });
                }
            }
        }
        Ok(())
    }

    fn decode(&self, version: &KeyVersion, parts: &ObjectKey<'_>) -> Option<Value> {
        Some(self.decoder.decode_parts(&version.key, &version.value, 0, needs_managers(parts)).ok()?.value)
    }

    /// Adds those of the `changed` objects that have lost a deleted owner, as by `kubectl delete --cascade=orphan`.
    fn add_orphans(&self, candidates: &mut BTreeMap<Vec<u8>, Candidate>, changed: Vec<(Vec<u8>, Touch)>) -> Result<()> {
        let read = |key: &[u8], revision| {
            let found = self.get(key, revision)?.zip(self.parse(key));
            Ok::<_, Error>(found.and_then(|(version, parts)| self.decode(&version, &parts)).unwrap_or_default())
        };
        let mut owners = Vec::new();
        // Only a deletion with a finalizer has a version between the last whole one and the end.
        for (key, Candidate { touch, judged, .. }) in candidates.iter().filter(|_| !changed.is_empty()) {
            let Some(end) = touch.deletion.map(|deletion| deletion - 1).filter(|end| end > judged) else { continue };
            let last = read(key, end)?;
            if list(&last, "finalizers").any(|finalizer| finalizer == "orphan") {
                owners.extend(last.pointer("/metadata/uid").map(|uid| (uid.clone(), *judged)));
            }
        }
        for (key, touch) in changed.into_iter().filter(|(_, touch)| !touch.is_deleted()) {
            for (uid, revision) in &owners {
                if list(&read(&key, *revision)?, "ownerReferences").any(|owner| owner.get("uid") == Some(uid)) {
                    let orphan = Candidate { touch, judged: touch.last, is_deleted: false, owned: None };
                    candidates.entry(key).or_insert(orphan).owned = Some(*revision);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns why a version is the work of a controller, and its first owner.
    fn find_maker(&self, version: &KeyVersion, parts: &ObjectKey<'_>) -> (Option<Omission>, Option<(String, String)>) {
        if let Some(owner) = Metadata::find_owner(&version.value, parts) {
            return (Some(owner.reason()), Some((owner.kind.to_owned(), owner.name.to_owned())));
        }
        let Some(object) = self.decode(version, parts) else { return (None, None) };
        let text = |name| Some(list(&object, "ownerReferences").next()?.get(name)?.as_str()?.to_owned());
        (find_maker(parts, &object), text("kind").zip(text("name")))
    }

    fn describe(
        &self,
        key: Vec<u8>,
        Candidate { touch, judged, is_deleted, owned }: Candidate,
    ) -> Result<Option<Mishap>> {
        let revision = if self.only_deleted { owned.unwrap_or(judged) } else { judged.min(self.span.before(touch)) };
        let (Some(parts), Some(last)) = (self.parse(&key), self.get(&key, judged)?) else { return Ok(None) };
        let (mut reason, owner) = self.find_maker(&last, &parts);
        // A volume that is deleted before its claim loses its disk only later.
        if let Some(deletion) = touch.deletion.filter(|_| is_deleted && parts.kind == Some("PersistentVolume")) {
            reason = reason.or(self.get(&key, deletion - 1)?.and_then(|end| self.find_maker(&end, &parts).0));
        }
        // A controller can have taken over what a person had written.
        if reason.is_some()
            && !is_deleted
            && !touch.is_new
            && let Some(before) = self.get(&key, revision)?
        {
            reason = reason.filter(|_| self.find_maker(&before, &parts).0.is_some());
        }
        if reason.is_some() && is_deleted && touch.is_new && !self.only_deleted {
            return Ok(None);
        }
        // The account `default` can have settings of its own, and a finished run can be asked for.
        let is_run = parts.kind.is_none() && reason == Some(Omission::Finished);
        let has_values = reason.is_none() || is_run || parts.kind == Some("ServiceAccount");
        let before = if has_values { self.get(&key, revision)? } else { None };
        let former =
            || before.as_ref().filter(|_| owned.is_some()).and_then(|before| self.find_maker(before, &parts).1);
        Ok(Some(Mishap {
            owner: if reason.is_some() { owner } else { former() },
            revision,
            before,
            after: (has_values && !is_deleted).then_some(last),
            is_recreated: touch.is_recreated || (touch.deletion.is_some() && !touch.is_deleted()),
            is_deleted,
            is_touched: touch.last > 0,
            reason,
            key,
        }))
    }
}

fn list<'a>(object: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object.get("metadata").and_then(|metadata| metadata.get(name)?.as_array()).into_iter().flatten()
}
