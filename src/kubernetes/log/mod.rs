//! Groups the changes of the log by Kubernetes object, and finds the revision at which a deletion began.
//!
//! The API server announces most deletions with a `deletionTimestamp`. For a namespace, all changes from then on are
//! one group. Heartbeats and Events get one group for each resource.
//!
//! `kubectl delete -f` can delete the objects of a namespace before the namespace. Then its deletion begins with them.

mod mistakes;
mod roots;

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use serde::Serialize;

pub use self::mistakes::Mistake;
use self::mistakes::{Act, Mistakes};
use self::roots::Roots;
use super::layout::cluster_root;
use super::lifecycle::ROUTINE;
use super::metadata::{Metadata, hash};
use super::{Decoder, Form, ObjectKey};
use crate::commands::log::{Change, DELETION_PAUSE, Group, Kind, Label, Namer, Stamp, WRITE_PAUSE, Window};
use crate::snapshot::schema::KeyVersion;

/// Kinds that count as the work of controllers if no value of an object can be read.
const DERIVED: [&str; 8] = [
    "Pod",
    "ReplicaSet",
    "ControllerRevision",
    "Endpoints",
    "EndpointSlice",
    "IPAddress",
    "VolumeAttachment",
    "CSINode",
];

const HELM_RELEASE: &str = "sh.helm.release.v1.";

/// Number of changes of one object with short pauses from which they count as the normal work of a program.
const BUSY_CHANGES: u8 = 5;

/// Seconds by which a `deletionTimestamp` and the time of the recorder can differ.
const MAX_SKEW: u64 = 5;

/// Limit for each table. Beyond it, further objects are grouped less well.
const MAX_ENTRIES: usize = 100_000;
const MAX_STATES: usize = 220_000;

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

/// What the last value of an object showed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct State {
    /// The revision that set `deletionTimestamp`.
    began: Option<i64>,
    is_derived: bool,
    /// See [`Metadata::spec`].
    spec: u64,
    /// The mistake that has announced its deletion.
    mistake: Option<usize>,
    /// The last mistake that has changed it.
    counted: Option<usize>,
    /// The last change of `spec`, and the number of those without a long pause.
    changed: Stamp,
    changes: u8,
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
    /// By the hash of the key.
    states: HashMap<u64, State>,
    /// The states from before the changes that were read, by history and hash.
    seeds: HashMap<(u32, u64), State>,
    unknown: BTreeMap<u32, Vec<Vec<u8>>>,
    mistakes: Mistakes,
    /// True if changes are no mistakes.
    only_deleted: bool,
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
            states: HashMap::new(),
            seeds: HashMap::new(),
            unknown: BTreeMap::new(),
            mistakes: Mistakes::default(),
            only_deleted,
            series: HashMap::new(),
            cuts: Vec::new(),
            has_locked: false,
            label: Label { kind: Kind::Write, slot: Vec::new(), family: 0, tag: 0, began: None, is_lasting: false },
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
        self.mistakes.list()
    }

    /// Returns the subjects, by tag.
    pub fn subjects(&self) -> &[Subject] {
        &self.subjects
    }

    fn set_label(&mut self, kind: Kind, slot: &[u8], family: usize, tag: usize, began: Option<i64>) -> &Label {
        self.label.slot.clear();
        self.label.slot.extend_from_slice(slot);
        let is_lasting = self.subjects.get(tag).is_some_and(|subject| subject.teardown.is_some());
        self.label = Label { kind, slot: std::mem::take(&mut self.label.slot), family, tag, began, is_lasting };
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
    fn track_namespace(&mut self, change: &Change<'_>, act: &Act<'_>) -> Option<Phase> {
        let (key, resource) = (&act.key, act.tag);
        let Stamp { revision, time, is_late, .. } = change.stamp;
        let known = self.phases.get(change.kv.key).copied();
        let metadata = self.read_metadata(change, key);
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
                let (tag, mistake) = (self.subjects.len() - 1, self.mistakes.begin(act, true));
                if let Some(mistake) = mistake {
                    self.mistakes.add_teardown(mistake, tag);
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

    /// Follows the state of another object. Returns it from before the change, if that is known, and after it.
    fn track_object(&mut self, change: &Change<'_>, key: &ObjectKey<'_>) -> (Option<State>, State) {
        let id = hash(change.kv.key);
        let is_new = !change.is_deletion && change.kv.version == 1;
        let known =
            self.states.remove(&id).or_else(|| self.seeds.get(&(self.history, id)).copied()).filter(|_| !is_new);
        let usual = State { is_derived: key.kind.is_some_and(|kind| DERIVED.contains(&kind)), ..State::default() };
        let mut state = known.unwrap_or(usual);
        if let Some(Metadata { is_marked, requested_at, is_derived, spec }) = self.read_metadata(change, key) {
            let is_cut = state.began.is_none() && !is_derived && requested_at.is_some_and(|time| self.is_cut(time));
            self.cuts.extend((is_cut && self.cuts.len() < MAX_ENTRIES).then_some(change.stamp.revision));
            // A pod ends while it is deleted, and must not count as finished for that.
            if !is_marked || known.is_none() {
                (state.is_derived, state.spec) = (is_derived, spec);
            }
            state.began = is_marked.then(|| state.began.unwrap_or(change.stamp.revision));
        }
        let is_ending = change.is_deletion || state.began.is_some();
        let matters = change.is_deletion || (!state.is_derived && !self.only_deleted);
        if known.is_none() && !is_new && (matters || (is_ending && key.kind == Some("Pod"))) {
            let unknown = self.unknown.entry(self.history).or_default();
            unknown.extend((unknown.len() < MAX_ENTRIES).then(|| change.kv.key.to_vec()));
        }
        (known, state)
    }

    /// Adds the change of an object to its mistake. `teardown` is that of its namespace, if this is being deleted.
    fn track_mistake(
        &mut self,
        change: &Change<'_>,
        act: &Act<'_>,
        teardown: Option<usize>,
        known: Option<State>,
        state: &mut State,
    ) {
        let is_ending = change.is_deletion || state.began.is_some();
        // An object that was put back has lost its mark.
        if let Some(mistake) = state.mistake.take_if(|_| !is_ending) {
            self.mistakes.settle(mistake, act, false);
        }
        if is_ending && (!state.is_derived || teardown.is_some()) {
            if act.key.kind == Some("PersistentVolumeClaim") && teardown.is_none() {
                self.mistakes
                    .follow(act, |mistake| mistake.has_stateful && !WRITE_PAUSE.is_between(mistake.last, act.stamp));
            }
            let Some(mistake) = state.mistake.or(teardown).or_else(|| self.mistakes.begin(act, true)) else { return };
            if change.is_deletion {
                self.mistakes.settle(mistake, act, true);
                if teardown.is_none() {
                    self.mistakes.count(mistake, act);
                }
            } else if state.mistake.replace(mistake).is_none() {
                self.mistakes.announce(mistake, act);
            }
        } else if is_ending || state.is_derived || teardown.is_some() || self.only_deleted {
            // This is the work of a controller, or is not asked for.
        } else if act.key.kind == Some("Secret") && act.key.name.starts_with(HELM_RELEASE) {
            // Helm creates the Secret of a revision before its first change, and finishes it long after the last one.
            if change.kv.version == 1 {
                self.mistakes.begin(act, false);
            } else {
                self.mistakes.follow(act, |_| true);
            }
        } else if change.kv.version == 1 {
            self.mistakes.extend(act);
        } else if known.is_some_and(|known| known.spec != state.spec && known.began.is_none()) {
            let is_recent = !WRITE_PAUSE.is_between(state.changed, act.stamp);
            (state.changed, state.changes) = (act.stamp, if is_recent { state.changes.saturating_add(1) } else { 1 });
            let mistake = match state.changes {
                BUSY_CHANGES.. => None,
                _ if is_bound(&act.key) => self.mistakes.join(act),
                _ => self.mistakes.begin(act, false),
            };
            if let Some(mistake) = mistake.filter(|mistake| state.counted.replace(*mistake) != Some(*mistake)) {
                self.mistakes.count(mistake, act);
            }
        }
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
            (self.phases, self.terminating, self.states, self.series) = Default::default();
        }
        let whole = change.kv.key;
        if self.roots.is_internal(whole) {
            return Some(self.set_label(Kind::Routine, b"", 0, INTERNAL, None));
        }
        let key = self.roots.parse(change, &self.decoder)?;
        let parent = whole.get(..whole.len() - key.name.len())?;
        let folder = parent.get(..parent.len() - key.namespace.map_or(0, |name| name.len() + 1))?;
        let (kind, tag) = (key.kind.unwrap_or_default(), self.find_resource(change, &key, folder)?);
        let is_routine = ROUTINE.contains(&kind);
        let act = Act { stamp: change.stamp, key, tag, is_wanted: change.is_wanted, is_listed: is_chosen };
        let owner = (self.terminating > 0).then(|| key.namespace_key()).flatten();
        let (phase, slot) = match &owner {
            _ if kind == "Namespace" => (self.track_namespace(change, &act), whole),
            Some(owner) if kind != "Event" => (self.phases.get(owner).copied(), &owner[..]),
            _ => (None, whole),
        };
        let mistake = if let Some(Phase::Terminating { mistake, .. }) = phase { mistake } else { None };
        let mut state = State::default();
        if let Some(mistake) = mistake.filter(|_| change.is_deletion && kind == "Namespace") {
            self.mistakes.settle(mistake, &act, true);
        }
        if !is_routine && (kind != "Namespace" || matches!(phase, Some(Phase::Active))) {
            let known;
            (known, state) = self.track_object(change, &key);
            self.track_mistake(change, &act, mistake, known, &mut state);
            if !change.is_deletion && self.states.len() < MAX_STATES {
                self.states.insert(hash(whole), state);
            }
        }
        if let Some(Phase::Terminating { began, tag, .. }) = phase {
            let teardown = self.subjects.get_mut(tag)?.teardown.as_mut()?;
            teardown.is_finished |= change.is_deletion && kind == "Namespace";
            teardown.objects += u64::from(change.is_deletion && kind != "Namespace");
            return Some(self.set_label(Kind::Deletion, slot, cluster_root(key.root).len(), tag, Some(began)));
        }
        let is_derived = state.is_derived;
        if !is_routine && !is_derived {
            self.track_series(change, &key);
        }
        let (group_kind, slot) = match (change.is_deletion, is_derived) {
            _ if is_routine => (Kind::Routine, folder),
            (true, true) => (Kind::Transient, parent),
            (true, false) => (Kind::Deletion, parent),
            (false, _) if is_derived || kind == "Node" => (Kind::Write, parent),
            (false, _) => (Kind::Write, whole),
        };
        Some(self.set_label(group_kind, slot, folder.len(), tag, state.began))
    }

    fn take_unknown(&mut self) -> BTreeMap<u32, Vec<Vec<u8>>> {
        std::mem::take(&mut self.unknown)
    }

    fn learn(&mut self, history: u32, version: &KeyVersion) {
        let KeyVersion { key, value, .. } = version;
        let read = |(parts, form)| Metadata::read(key, value, &parts, form, &self.decoder);
        if let Some(Metadata { is_derived, spec, .. }) = self.roots.split(key).zip(Form::of(value)).and_then(read) {
            self.seeds.insert((history, hash(&key[..])), State { is_derived, spec, ..State::default() });
        }
    }

    fn finish(&mut self, limit: usize) -> Vec<(Stamp, Stamp)> {
        let inside =
            |tag: &usize| self.subjects.get(*tag).and_then(|one| one.teardown).map_or(0, |one| one.objects + 1);
        self.mistakes
            .finish(limit, |one| one.counts.values().sum::<u64>() + one.teardowns.iter().map(inside).sum::<u64>());
        self.mistakes.list().0.iter().map(|one| (one.first, one.last)).collect()
    }

    fn misses_start(&self, group: &Group) -> bool {
        let teardown = group.tag.and_then(|tag| self.subjects.get(tag)?.teardown);
        teardown.map_or_else(|| self.cuts.contains(&group.began), |teardown| teardown.is_cut)
    }

    fn reset(&mut self, window: Window) {
        let seeds = std::mem::take(&mut self.seeds);
        *self = Self { window, seeds, ..Self::new(Arc::clone(&self.decoder), self.only_deleted) };
    }
}

/// Returns whether controllers write the spec of such objects in their normal work, which must begin no mistake.
fn is_bound(key: &ObjectKey<'_>) -> bool {
    matches!(key.kind, Some("Node" | "Pod" | "PersistentVolume" | "PersistentVolumeClaim"))
}
