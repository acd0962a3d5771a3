//! Groups the changes of the log by Kubernetes object, and finds the revision at which a deletion began.
//!
//! The API server announces most deletions with a `deletionTimestamp`. For a namespace, all changes from then on are
//! one group. Heartbeats and Events get one group for each resource.
//!
//! `kubectl delete -f` can delete the objects of a namespace before the namespace. Then its deletion begins with them.
//!
//! | module | job |
//! |---|---|
//! | `roots` | tells the keys of Kubernetes from others |
//! | `objects` | decides what each change of an object means |
//! | `routine` | learns the normal work of programs |
//! | `mistakes` | collects the other changes in mistakes |
//! | `joins` | joins the mistakes that are parts of one operation |

mod joins;
mod mistakes;
mod objects;
mod roots;
mod routine;

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use serde::Serialize;

pub use self::mistakes::Mistake;
use self::mistakes::{Act, Name};
use self::objects::{Meaning, Objects};
use self::roots::Roots;
use super::layout::cluster_root;
use super::lifecycle::ROUTINE;
use super::metadata::{Metadata, hash};
use super::{Decoder, Form, ObjectKey};
use crate::commands::log::{Change, DELETION_PAUSE, Group, Kind, Label, Namer, Role, Stamp, Window};
use crate::repository::KeyHash;
use crate::snapshot::schema::KeyVersion;

/// Seconds by which a `deletionTimestamp` and the time of the recorder can differ.
const MAX_SKEW: u64 = 5;

/// Limit for each table. Beyond it, further objects are grouped less well.
const MAX_ENTRIES: usize = 100_000;

/// The tag of the API server's own keys. 0 is the tag of a sum.
const INTERNAL: usize = 1;

/// What the changes of a group are about.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Subject {
    /// Such as `/registry`.
    pub root: String,
    /// The API group, or an empty text.
    pub group: String,
    /// The plural name. It is empty for a sum of several resources, and for the API server's own keys.
    pub resource: String,
    /// `None` for a custom resource of which no value was read.
    pub kind: Option<String>,
    /// The namespace that all objects have, or that is deleted.
    pub namespace: Option<String>,
    /// The names of the objects, if the group has the keys of all of them.
    pub names: Vec<String>,
    /// `Some` if a namespace is deleted.
    pub teardown: Option<Teardown>,
    /// The start of the keys of the resource.
    #[serde(skip)]
    folder: Vec<u8>,
}

/// The deletion of a namespace.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Teardown {
    /// Number of objects that were deleted in it, without Events.
    pub objects: u64,
    /// True if the namespace itself is gone.
    pub is_finished: bool,
    /// False if the write that began the deletion was not found.
    pub has_start: bool,
    /// Number of objects that were deleted in it just before that write.
    pub earlier: u64,
    /// The revision of that write.
    pub requested: i64,
    /// True if that write may be before the changes that were read.
    #[serde(skip)]
    is_cut: bool,
}

/// Objects that were deleted in one namespace, with neither a pause nor a new object between them.
#[derive(Debug, Clone, Copy)]
struct Series {
    first: i64,
    last: Stamp,
    objects: u64,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Active,
    Terminating { began: i64, tag: usize, mistake: Option<usize> },
}

/// The [`Namer`] for Kubernetes.
#[derive(Debug)]
pub struct ObjectNamer {
    decoder: Arc<Decoder>,
    window: Window,
    history: u32,
    roots: Roots,
    /// By tag.
    subjects: Vec<Subject>,
    /// The tags of the resources, by their folder.
    tags: HashMap<Vec<u8>, usize>,
    /// By the key of the namespace.
    phases: HashMap<Vec<u8>, Phase>,
    terminating: usize,
    objects: Objects,
    /// The last series of each namespace, by the key of the namespace.
    series: HashMap<Vec<u8>, Series>,
    /// The revisions with a `deletionTimestamp` that may be older than the changes that were read.
    cuts: Vec<i64>,
    /// True if a value could not be decrypted or decoded.
    pub has_locked: bool,
    label: Label,
}

impl ObjectNamer {
    /// Creates a namer that reads encrypted values with `decoder`.
    pub fn new(decoder: Arc<Decoder>, only_deleted: bool) -> Self {
        Self {
            decoder,
            window: Window::ALL,
            history: 0,
            roots: Roots::default(),
            subjects: vec![Subject::default(); INTERNAL + 1],
            tags: HashMap::new(),
            phases: HashMap::new(),
            terminating: 0,
            objects: Objects::new(only_deleted),
            series: HashMap::new(),
            cuts: Vec::new(),
            has_locked: false,
            label: Label {
                kind: Kind::Write,
                role: Role::Usual,
                slot: Vec::new(),
                family: 0,
                tag: 0,
                began: None,
                is_lasting: false,
            },
        }
    }

    /// Returns the subject of a group, or `None` if its keys are not those of Kubernetes.
    pub fn describe(&self, group: &Group) -> Option<Subject> {
        let mut subject = self.subjects.get(group.tag?)?.clone();
        if subject.teardown.is_some() || subject.resource.is_empty() {
            return Some(subject);
        }
        let rest = group.prefix.strip_prefix(&subject.folder[..]).unwrap_or_default();
        let namespace = rest.iter().position(|byte| *byte == b'/').and_then(|end| rest.get(..end));
        subject.namespace = namespace.map(|name| String::from_utf8_lossy(name).into_owned());
        let keys = match &group.keys {
            _ if group.is_one_key => std::slice::from_ref(&group.prefix),
            keys if keys.len() as u64 == group.deleted => &keys[..],
            _ => &[],
        };
        subject.names = keys.iter().filter_map(|key| Some(ObjectKey::parse(key)?.name.to_owned())).collect();
        Some(subject)
    }

    /// Returns the mistakes, and the number of those that are left out.
    pub fn mistakes(&self) -> (&[Mistake], u64) {
        self.objects.mistakes.list()
    }

    /// Returns the objects that were created, except for the routine work of programs.
    pub fn created(&self) -> &[(Name, Stamp)] {
        &self.objects.created
    }

    /// Returns whether [`Self::created`] has reached its limit, and so can lack objects.
    pub fn is_created_cut(&self) -> bool {
        self.objects.created.len() >= MAX_ENTRIES
    }

    /// Returns the subjects, by tag.
    pub fn subjects(&self) -> &[Subject] {
        &self.subjects
    }

    fn set_label(&mut self, kind: Kind, slot: &[u8], family: usize, tag: usize, meaning: &Meaning) -> &Label {
        self.label.slot.clear();
        self.label.slot.extend_from_slice(slot);
        let is_lasting = self.subjects.get(tag).is_some_and(|subject| subject.teardown.is_some());
        let (role, slot) =
            (if meaning.is_beat { Role::Beat } else { Role::Usual }, std::mem::take(&mut self.label.slot));
        self.label = Label { kind, role, slot, family, tag, began: meaning.began, is_lasting };
        &self.label
    }

    /// Returns the tag of a resource. Returns `None` if nothing shows that the key is one of Kubernetes.
    fn find_resource(&mut self, change: &Change<'_>, key: &ObjectKey<'_>, folder: &[u8]) -> Option<usize> {
        let tag = if let Some(tag) = self.tags.get(folder) {
            *tag
        } else {
            let is_plausible = !change.is_deletion || key.kind.is_some() || !key.group.is_empty();
            (is_plausible && self.subjects.len() < MAX_ENTRIES).then_some(())?;
            let [root, group, resource] = [key.root, key.group, key.resource].map(str::to_owned);
            let (kind, folder) = (key.kind.map(str::to_owned), folder.to_vec());
            self.tags.insert(folder.clone(), self.subjects.len());
            self.subjects.push(Subject { root, group, resource, kind, folder, ..Subject::default() });
            self.subjects.len() - 1
        };
        let subject = self.subjects.get_mut(tag)?;
        if subject.kind.is_none() && !change.is_deletion {
            subject.kind = self.decoder.decode(change.kv.key, change.kv.value, 0).ok().map(|one| one.kind().to_owned());
        }
        Some(tag)
    }

    fn read_metadata(&mut self, change: &Change<'_>, key: &ObjectKey<'_>) -> Option<Metadata> {
        let form = Form::of(change.kv.value)?;
        let metadata = Metadata::read(change.kv.key, change.kv.value, key, form, &self.decoder);
        self.has_locked |= metadata.is_none() && form == Form::Encrypted;
        metadata
    }

    /// Returns whether a deletion that was requested at this time can have begun before the changes that were read.
    fn is_cut(&self, requested_at: i64) -> bool {
        self.window.first > 0 || (self.window.since > 0 && requested_at.unsigned_abs() < self.window.since + MAX_SKEW)
    }

    /// Follows the phase of a namespace. Returns it if the change belongs to the deletion of the namespace.
    fn track_namespace(&mut self, change: &Change<'_>, act: &Act<'_>, metadata: Option<&Metadata>) -> Option<Phase> {
        let (key, resource) = (&act.key, act.tag);
        let Stamp { revision, time, is_late, .. } = change.stamp;
        let known = self.phases.get(change.kv.key).copied();
        let requested_at = metadata.and_then(|metadata| metadata.requested_at);
        let phase = match known {
            _ if metadata.is_some() && requested_at.is_none() => Phase::Active,
            Some(phase @ Phase::Terminating { .. }) => phase,
            _ if (metadata.is_none() && !change.is_deletion) || self.subjects.len() >= MAX_ENTRIES => return None,
            _ => {
                let is_fresh =
                    |(requested_at, time): (i64, u64)| requested_at.unsigned_abs().abs_diff(time / 1000) <= MAX_SKEW;
                let has_start = known.is_some() || (!is_late && requested_at.zip(time).is_some_and(is_fresh));
                let is_cut = known.is_none() && requested_at.is_none_or(|time| self.is_cut(time));
                let series = self.series.remove(change.kv.key);
                let series = series.filter(|series| !DELETION_PAUSE.is_between(series.last, change.stamp));
                let (began, earlier) = series.map_or((revision, 0), |series| (series.first, series.objects));
                let teardown =
                    Some(Teardown { has_start, is_cut, earlier, requested: revision, ..Teardown::default() });
                let namespace = Some(key.name.to_owned());
                self.subjects.push(Subject { namespace, teardown, ..self.subjects.get(resource)?.clone() });
                let (tag, mistake) = (self.subjects.len() - 1, self.objects.begin_teardown(change, act, metadata));
                self.objects.mistakes.note(act.stamp, Some(act), true);
                if let Some(mistake) = mistake {
                    self.objects.mistakes.add_teardown(mistake, act, tag);
                    self.objects.mistakes.count(mistake, act, true);
                }
                Phase::Terminating { began, tag, mistake }
            }
        };
        let was_terminating = matches!(known, Some(Phase::Terminating { .. }));
        self.terminating -= usize::from(was_terminating);
        if change.is_deletion {
            self.phases.remove(change.kv.key);
        } else if known.is_some() || self.phases.len() < MAX_ENTRIES {
            self.terminating += usize::from(matches!(phase, Phase::Terminating { .. }));
            self.phases.insert(change.kv.key.to_vec(), phase);
        }
        Some(phase)
    }

    /// Adds a deletion to the series of its namespace. A new object ends the series.
    fn track_series(&mut self, change: &Change<'_>, key: &ObjectKey<'_>) {
        if !change.is_deletion && (change.kv.version != 1 || self.series.is_empty()) {
            return;
        }
        let (Some(owner), last) = (key.namespace_key(), change.stamp) else { return };
        let known = self.series.remove(&owner).filter(|series| !DELETION_PAUSE.is_between(series.last, last));
        if change.is_deletion && self.series.len() < MAX_ENTRIES {
            let (first, objects) = known.map_or((last.revision, 0), |series| (series.first, series.objects));
            self.series.insert(owner, Series { first, last, objects: objects + 1 });
        }
    }
}

impl Namer for ObjectNamer {
    fn label(&mut self, change: &Change<'_>, is_chosen: bool) -> Option<&Label> {
        if std::mem::replace(&mut self.history, change.stamp.history) != change.stamp.history {
            (self.phases, self.terminating, self.series) = Default::default();
            self.objects.begin_history();
        }
        self.objects.routine.end = change.stamp;
        let whole = change.kv.key;
        if self.roots.is_internal(whole) {
            return Some(self.set_label(Kind::Routine, b"", 0, INTERNAL, &Meaning::default()));
        }
        let Some(key) = self.roots.parse(change, &self.decoder) else {
            self.objects.mistakes.note(change.stamp, None, change.is_deletion);
            return None;
        };
        let parent = whole.get(..whole.len() - key.name.len())?;
        let folder = parent.get(..parent.len() - key.namespace.map_or(0, |name| name.len() + 1))?;
        let (kind, tag) = (key.kind.unwrap_or_default(), self.find_resource(change, &key, folder)?);
        let is_routine = ROUTINE.contains(&kind);
        let act = Act {
            stamp: change.stamp,
            key,
            whole,
            id: hash(whole),
            tag,
            is_wanted: change.is_wanted,
            is_listed: is_chosen && change.is_wanted,
            is_chosen,
            release: None,
        };
        let metadata = (!is_routine).then(|| self.read_metadata(change, &key)).flatten();
        let owner = (self.terminating > 0).then(|| key.namespace_key()).flatten();
        let (phase, slot) = match &owner {
            _ if kind == "Namespace" => (self.track_namespace(change, &act, metadata.as_ref()), whole),
            Some(owner) if kind != "Event" => (self.phases.get(owner).copied(), &owner[..]),
            _ => (None, whole),
        };
        let mistake = if let Some(Phase::Terminating { mistake, .. }) = phase { mistake } else { None };
        let mut meaning = Meaning::default();
        if let Some(mistake) = mistake.filter(|_| change.is_deletion && kind == "Namespace") {
            self.objects.mistakes.settle(mistake, &act, true);
        }
        if !is_routine && (kind != "Namespace" || matches!(phase, Some(Phase::Active))) {
            meaning = self.objects.track(change, &act, metadata.as_ref(), mistake);
            let is_first = meaning.began == Some(change.stamp.revision) && !meaning.is_derived;
            let is_cut = is_first && metadata.and_then(|one| one.requested_at).is_some_and(|time| self.is_cut(time));
            self.cuts.extend((is_cut && self.cuts.len() < MAX_ENTRIES).then_some(change.stamp.revision));
        }
        if let Some(Phase::Terminating { began, tag, .. }) = phase {
            let teardown = self.subjects.get_mut(tag)?.teardown.as_mut()?;
            teardown.is_finished |= change.is_deletion && kind == "Namespace";
            teardown.objects += u64::from(change.is_deletion && kind != "Namespace");
            let meaning = Meaning { began: Some(began), ..Meaning::default() };
            return Some(self.set_label(Kind::Deletion, slot, cluster_root(key.root).len(), tag, &meaning));
        }
        let is_derived = meaning.is_derived;
        if !is_routine && !is_derived {
            self.track_series(change, &key);
        }
        let (group_kind, slot) = match (change.is_deletion, is_derived) {
            _ if is_routine => (Kind::Routine, folder),
            (true, true) => (Kind::Transient, parent),
            (true, false) => (Kind::Deletion, parent),
            (false, _) if is_derived || meaning.is_beat || kind == "Node" => (Kind::Write, parent),
            (false, _) => (Kind::Write, whole),
        };
        Some(self.set_label(group_kind, slot, folder.len(), tag, &meaning))
    }

    fn take_unknown(&mut self) -> BTreeMap<u32, Vec<Vec<u8>>> {
        std::mem::take(&mut self.objects.unknown)
    }

    fn learn(&mut self, history: u32, version: &KeyVersion) {
        let KeyVersion { key, value, .. } = version;
        let read = |(parts, form)| Metadata::read(key, value, &parts, form, &self.decoder);
        if let Some(metadata) = self.roots.split(key).zip(Form::of(value)).and_then(read) {
            self.objects.learn(history, key, version.create_revision, &metadata);
        }
    }

    fn has_misjudged(&self) -> bool {
        self.objects.routine.has_grown
    }

    fn finish(&mut self, limit: usize) -> Vec<(Stamp, Stamp, Vec<KeyHash>)> {
        let inside =
            |tag: &usize| self.subjects.get(*tag).and_then(|one| one.teardown).map_or(0, |one| one.objects + 1);
        let size = |mistake: &Mistake| {
            let counts = mistake.counts.values().chain(mistake.dropped_counts.values());
            counts.sum::<u64>() + mistake.teardowns.iter().map(inside).sum::<u64>()
        };
        self.objects.mistakes.finish(limit, self.objects.only_deleted, size);
        self.mistakes().0.iter().map(|one| (one.first, one.last, one.written.clone())).collect()
    }

    fn misses_start(&self, group: &Group) -> bool {
        let teardown = group.tag.and_then(|tag| self.subjects.get(tag)?.teardown);
        teardown.map_or_else(|| self.cuts.contains(&group.began), |teardown| teardown.is_cut)
    }

    fn reset(&mut self, window: Window) {
        let objects = self.objects.restart();
        *self = Self { window, objects, ..Self::new(Arc::clone(&self.decoder), false) };
    }
}
