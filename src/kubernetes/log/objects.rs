//! Follows the state of each object, and decides which of its changes belong to a mistake.

use std::collections::BTreeMap;

use hashbrown::HashMap;

use super::MAX_ENTRIES;
use super::mistakes::{Act, Mistakes, Name, Origin};
use super::routine::Routine;
use crate::commands::log::{Change, JOB_AGE, Stamp, WRITE_PAUSE};
use crate::kubernetes::authors::{Manager, Trace};
use crate::kubernetes::lifecycle::find_release;
use crate::kubernetes::metadata::{Metadata, Spec, hash};
use crate::kubernetes::{Author, ObjectKey};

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

/// The ends of the resources whose new objects can stop what has worked before.
const RESTRICTIONS: [&str; 5] =
    ["webhookconfigurations", "policies", "policybindings", "resourcequotas", "limitranges"];

const MAX_STATES: usize = 220_000;

/// What the last value of an object showed.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct State {
    /// The revision that set `deletionTimestamp`.
    began: Option<i64>,
    is_derived: bool,
    /// True if its deletion is the normal work of a program.
    is_transient: bool,
    spec: Spec,
    trace: Trace,
    marks: Vec<u64>,
    /// True for the Secret of a Helm revision that is still being deployed.
    is_pending: bool,
    created: Stamp,
    /// True if it was created in the window.
    is_born: bool,
    /// The mistake that has announced its deletion.
    mistake: Option<usize>,
    /// The last mistake that has changed it.
    counted: Option<usize>,
    /// The mistake that has deleted its predecessor and created it.
    replacement: Option<usize>,
}

impl State {
    fn update(&mut self, metadata: &Metadata, create_revision: i64, recorded: Option<u64>) {
        let time = metadata.created_at.map(|time| time.unsigned_abs().saturating_mul(1000));
        self.created = Stamp { revision: create_revision, time, ..Stamp::default() };
        (self.is_derived, self.spec) = (metadata.is_derived, metadata.spec);
        self.trace = Trace::new(&metadata.managers, recorded);
        self.marks.clone_from(&metadata.marks);
    }

    fn origin(&self) -> Origin<'_> {
        let Trace { writer, managers, .. } = &self.trace;
        Origin { writer, pruners: &managers.pruners, marks: &self.marks, created: self.created.revision }
    }
}

/// What a change means for its line in the log.
#[derive(Debug, Default)]
pub(super) struct Meaning {
    /// The revision at which the deletion of the object began.
    pub(super) began: Option<i64>,
    /// True for the work of a controller, and for the end of a job.
    pub(super) is_derived: bool,
    /// True for a heartbeat, and for a change of only the status.
    pub(super) is_beat: bool,
}

/// The objects of a scan.
#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) mistakes: Mistakes,
    pub(super) routine: Routine,
    /// The keys whose value from before the changes that were read would have mattered, by history.
    pub(super) unknown: BTreeMap<u32, Vec<Vec<u8>>>,
    /// The new objects that are not routine. Most of them belong to no mistake, but `revert` names them.
    pub(super) created: Vec<(Name, Stamp)>,
    /// True if only the mistakes with a deletion are listed.
    pub(super) only_deleted: bool,
    /// By the hash of the key.
    states: HashMap<u64, State>,
    /// The states from before the changes that were read, by history and hash.
    seeds: HashMap<(u32, u64), State>,
    /// The mistakes that are deleting CRDs, by their names.
    definitions: HashMap<String, usize>,
    /// The last mistakes that have changed CRDs, by their names.
    schemas: HashMap<String, usize>,
}

impl Objects {
    pub(super) fn new(only_deleted: bool) -> Self {
        Self { only_deleted, ..Self::default() }
    }

    /// Forgets all but what was learned.
    pub(super) fn restart(&mut self) -> Self {
        let (seeds, routine) = (std::mem::take(&mut self.seeds), self.routine.restart());
        Self { seeds, routine, only_deleted: self.only_deleted, ..Self::default() }
    }

    pub(super) fn begin_history(&mut self) {
        (self.states, self.definitions, self.schemas) = Default::default();
    }

    pub(super) fn learn(&mut self, history: u32, key: &[u8], create_revision: i64, metadata: &Metadata) {
        self.seeds.entry((history, hash(key))).or_default().update(metadata, create_revision, None);
    }

    /// Takes the start of the deletion of a namespace, and returns the position of its mistake.
    pub(super) fn begin_teardown(
        &mut self,
        change: &Change<'_>,
        act: &Act<'_>,
        metadata: Option<&Metadata>,
    ) -> Option<usize> {
        let mut state = self.states.get(&act.id).cloned().unwrap_or_default();
        if let Some(metadata) = metadata {
            state.update(metadata, change.kv.create_revision, None);
        }
        let mistake = self.mistakes.begin_deletion(act, &state.origin())?;
        self.mistakes.link_change(mistake, state.counted, &state.origin());
        Some(mistake)
    }

    /// Takes a change, with the metadata of its value. `teardown` is the mistake that is deleting its namespace.
    pub(super) fn track(
        &mut self,
        change: &Change<'_>,
        act: &Act<'_>,
        metadata: Option<&Metadata>,
        teardown: Option<usize>,
    ) -> Meaning {
        let (is_new, history) = (!change.is_deletion && change.kv.version == 1, act.stamp.history);
        let known =
            self.states.remove(&act.id).or_else(|| self.seeds.get(&(history, act.id)).cloned()).filter(|_| !is_new);
        let is_usual = act.key.kind.is_some_and(|kind| DERIVED.contains(&kind));
        let mut state = known.clone().unwrap_or_else(|| State {
            is_derived: is_usual,
            is_born: is_new && act.is_wanted,
            ..State::default()
        });
        let mut writer = None;
        if let Some(metadata) = metadata {
            // A pod ends while it is deleted, and must not count as finished for that.
            if !metadata.is_marked || known.is_none() {
                state.update(metadata, change.kv.create_revision, act.stamp.time);
                writer = known
                    .as_ref()
                    .and_then(|known| state.trace.follow(&known.trace, known.spec.replicas != state.spec.replicas));
            }
            state.began = metadata.is_marked.then(|| state.began.unwrap_or(act.stamp.revision));
        }
        let is_ending = change.is_deletion || state.began.is_some();
        let is_endpoints = act.key.kind == Some("Endpoints");
        // The account `default` looks like the work of Kubernetes again when it has lost its last setting.
        let is_account = act.key.kind == Some("ServiceAccount");
        let was_written = known.as_ref().is_some_and(|known| !known.is_derived);
        let is_derived = state.is_derived && !(is_account && was_written);
        let matters = change.is_deletion || !state.is_derived || is_account || (is_endpoints && !self.only_deleted);
        if known.is_none() && !is_new && (matters || (is_ending && act.key.kind == Some("Pod"))) {
            let unknown = self.unknown.entry(history).or_default();
            unknown.extend((unknown.len() < MAX_ENTRIES).then(|| act.whole.to_vec()));
        }
        // An object that was put back has lost its mark.
        if let Some(mistake) = state.mistake.take_if(|_| !is_ending) {
            self.mistakes.settle(mistake, act, false);
            self.definitions.remove(act.key.name);
        }
        let is_revision = is_release(&act.key);
        if !is_derived && !is_revision {
            self.mistakes.resume_upgrade(act, &state.origin());
        }
        let release =
            if is_revision { state.marks.first().copied() } else { self.mistakes.find_open_release(act, &state.marks) };
        let act = &Act { release, ..*act };
        let mut is_beat = false;
        if change.is_own {
            // This has taken back a mistake.
        } else if is_ending {
            self.end(act, &mut state, change.is_deletion, teardown);
        } else if is_endpoints && state.is_derived && was_written {
            // A new selector of their Service has made Kubernetes overwrite them.
            self.mistakes.follow(act, |one| !WRITE_PAUSE.is_between(one.last, act.stamp));
        } else if is_derived || teardown.is_some() {
            // This is the work of a controller.
        } else if is_new {
            self.create(act, &mut state);
        } else if let Some(known) = known.filter(|known| known.began.is_none() && metadata.is_some()) {
            let is_pruned = known.spec.is_pruned_in(&state.spec);
            is_beat = !known.spec.differs(&state.spec) || self.change(act, &mut state, writer, is_pruned);
        }
        if is_revision && !change.is_own {
            let is_deploying = metadata.is_some_and(|metadata| metadata.is_pending);
            // The other revisions of the release are written during the upgrade too.
            if is_deploying != state.is_pending {
                self.mistakes.track_upgrade(act, &state.origin(), is_deploying);
            }
            state.is_pending = is_deploying;
        }
        let meaning = Meaning { began: state.began, is_derived: is_derived || state.is_transient, is_beat };
        if !change.is_deletion && self.states.len() < MAX_STATES {
            self.states.insert(act.id, state);
        }
        meaning
    }

    /// Takes a change of an object whose deletion has begun or ended.
    fn end(&mut self, act: &Act<'_>, state: &mut State, is_gone: bool, teardown: Option<usize>) {
        if state.is_derived && teardown.is_none() {
            return;
        }
        let is_custom = act.key.kind.is_none() && !self.definitions.is_empty();
        let parent = teardown.or_else(|| is_custom.then(|| self.definitions.get(&act.key.full_resource()).copied())?);
        if state.mistake.or(parent).is_none() && !JOB_AGE.is_between(state.created, act.stamp) {
            // Frequent deployments replace their objects like jobs, but the old version of a workload needs them.
            state.is_transient |= self.routine.delete(act, &state.trace.writer.author)
                && !self.mistakes.is_deploying(act, &state.origin());
        }
        if !is_gone && is_release(&act.key) {
            self.mistakes.end_deployments(&state.origin());
        }
        if act.key.kind == Some("PersistentVolumeClaim") && teardown.is_none() {
            self.mistakes.follow(act, |one| one.has_stateful && !WRITE_PAUSE.is_between(one.last, act.stamp));
        }
        let begin = || (!state.is_transient).then(|| self.mistakes.begin_deletion(act, &state.origin()))?;
        let mistake = state.mistake.or(parent).or_else(begin);
        if !state.is_derived {
            self.mistakes.note(act.stamp, Some(act), true);
        }
        let Some(mistake) = mistake else { return };
        self.mistakes.link_change(mistake, state.counted, &state.origin());
        let is_definition = act.key.kind == Some("CustomResourceDefinition");
        if is_gone {
            self.mistakes.settle(mistake, act, true);
            if !state.is_derived {
                self.mistakes.count(mistake, act, teardown.is_some());
            }
            self.definitions.retain(|name, _| !is_definition || name != act.key.name);
        } else if state.mistake.replace(mistake).is_none() {
            self.mistakes.announce(mistake, act);
            self.definitions.extend(is_definition.then(|| (act.key.name.to_owned(), mistake)));
        }
    }

    fn create(&mut self, act: &Act<'_>, state: &mut State) {
        let writer = &state.trace.writer;
        let author = &writer.author;
        if self.routine.create(act, author) || !author.can_err() {
            // This begins no mistake.
        } else if !self.only_deleted
            && let Some(mistake) = self.mistakes.replace(act, author)
        {
            state.replacement = Some(mistake);
        } else if is_release(&act.key) {
            self.mistakes.begin_release(act, writer, &state.marks);
        } else {
            self.mistakes.extend(act, author);
            if act.is_wanted && self.created.len() < MAX_ENTRIES {
                self.created.push((act.name(), act.stamp));
            }
            if (state.spec.is_default_class || RESTRICTIONS.iter().any(|end| act.key.resource.ends_with(end)))
                && !self.is_in_new_namespace(act)
                && let Some(mistake) = self.mistakes.begin_creation(act, author)
            {
                self.mistakes.count(mistake, act, false);
            }
        }
        self.mistakes.note(act.stamp, Some(act), false);
    }

    fn is_in_new_namespace(&self, act: &Act<'_>) -> bool {
        let state = act.key.namespace_key().and_then(|key| self.states.get(&hash(&key[..])));
        state.is_some_and(|state| state.is_born && !WRITE_PAUSE.is_between(state.created, act.stamp))
    }

    /// Takes a change of more than the status. Returns whether it is a heartbeat.
    fn change(&mut self, act: &Act<'_>, state: &mut State, found: Option<Manager>, is_pruned: bool) -> bool {
        let is_traced = found.is_some();
        let writer = found.unwrap_or_default();
        let author = &writer.author;
        let is_beat = self.routine.change(act, author);
        if is_beat || !author.can_err() {
            // This begins no mistake.
        } else if is_release(&act.key) {
            // Helm finishes the Secret of a revision long after its last change.
            if let Some(reinstallation) = state.replacement.filter(|_| state.is_pending) {
                self.mistakes.prolong(reinstallation, act);
            } else {
                self.mistakes.follow(act, |mistake| mistake.is_release && !mistake.ties.excludes(act.release));
            }
        } else {
            let cause = if is_pruned {
                self.schemas.get(&act.key.full_resource()).copied()
            } else {
                state.counted.filter(|last| self.routine.is_burst(act, author) && self.mistakes.is_by(*last, author))
            };
            let mistake = if let Some(cause) = cause.filter(|cause| self.mistakes.prolong(*cause, act)) {
                Some(cause)
            } else if is_bound(&act.key) && !(is_traced && *author == Author::Person) {
                self.mistakes.join(act, author)
            } else {
                let mistake = self.mistakes.begin_change(act, &writer, &state.marks);
                mistake.inspect(|mistake| self.mistakes.link_pruned(*mistake, act))
            };
            if act.key.kind == Some("CustomResourceDefinition") {
                self.schemas.extend(mistake.map(|mistake| (act.key.name.to_owned(), mistake)));
            }
            if let Some(mistake) = mistake.filter(|mistake| state.counted.replace(*mistake) != Some(*mistake)) {
                self.mistakes.count(mistake, act, false);
            }
        }
        // `revert` leaves the fields of Kubernetes alone.
        if *author != Author::Kubernetes {
            self.mistakes.note(act.stamp, Some(act), false);
        }
        is_beat
    }
}

fn is_release(key: &ObjectKey<'_>) -> bool {
    find_release(key).is_some()
}

/// Returns whether drivers and controllers change such objects in their normal work, which must begin no mistake.
fn is_bound(key: &ObjectKey<'_>) -> bool {
    matches!(key.kind, Some("Pod" | "PersistentVolume" | "PersistentVolumeClaim"))
}
