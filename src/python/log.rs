//! The Python functions that list changes, and find the times of revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use pythonize::pythonize;

use super::access::PyIdentities;
use super::kubernetes::PyDecoder;
use super::location::PySource;
use super::read::PySnapshotReader;
use super::results::dict;
use super::work::PyStartableTask;
use crate::commands::log::{
    Change, Group, KeyFilter, Log, LogOptions, Member, Operation, Stamp, Window, log, recorded_times,
};
use crate::kubernetes::{Mistake, ObjectNamer};
use crate::repository::{Logins, Repository};
use crate::storage::Location;

/// Number of changes in one event.
const BATCH_LEN: usize = 4096;

/// The first and the last second, and the first and the last revision.
pub(super) type PyWindow = (Option<u64>, Option<u64>, Option<i64>, Option<i64>);

pub(super) fn to_window((since, until, first, last): PyWindow) -> Window {
    let all = Window::ALL;
    Window {
        since: since.unwrap_or(all.since),
        until: until.unwrap_or(all.until),
        first: first.unwrap_or(all.first),
        last: last.unwrap_or(all.last),
    }
}

/// The prefixes, and the whole keys.
pub(super) type PyFilter = (Vec<Vec<u8>>, Vec<Vec<u8>>);

pub(super) fn to_filter((prefixes, keys): PyFilter) -> KeyFilter {
    KeyFilter { prefixes, keys: keys.into_iter().collect() }
}

/// Creates a task that lists changes. With `with_changes`, it sends each of them in events called `found`.
#[pyfunction]
#[pyo3(signature = (path, *, window, key_filter, only_deleted, limit, with_changes, with_strays, decoder, identities))]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
pub(super) fn list_changes(
    path: PySource,
    window: PyWindow,
    key_filter: PyFilter,
    only_deleted: bool,
    limit: usize,
    with_changes: bool,
    with_strays: bool,
    decoder: &PyDecoder,
    identities: PyIdentities,
) -> PyStartableTask {
    let (window, filter) = (to_window(window), to_filter(key_filter));
    let options = LogOptions { window, filter, only_deleted, limit, with_strays, identities: identities.0 };
    let mut namer = ObjectNamer::new(Arc::clone(&decoder.0), only_deleted);
    PyStartableTask::blocking(move |reporter| {
        let mut batch = Vec::new();
        let mut on_change = |change: &Change<'_>| {
            if with_changes {
                let Change { stamp: Stamp { revision, time, is_late, .. }, kv, is_deletion, .. } = *change;
                let version = if is_deletion { 0 } else { kv.version };
                batch.push((time, is_late, revision, kv.key.to_vec(), version, kv.value.len()));
            }
            if batch.len() < BATCH_LEN { Ok(()) } else { reporter.emit("found", (std::mem::take(&mut batch),)) }
        };
        let location = path.locate(window.has_time(), &options.identities, reporter)?;
        let log = log(&location, &options, &mut namer, &mut on_change, reporter)?;
        reporter.emit("found", (batch,))?;
        // `revert` asks for the strays, and compares the users and roles with the cluster.
        let logins = if with_strays {
            Vec::new()
        } else {
            Logins::in_window(&location, options.window, &options.identities, reporter)?
        };
        Ok(NamedLog { log, namer, logins, with_strays })
    })
}

/// Creates a task that returns the times of revisions in milliseconds, and warnings. `snapshot` was opened from `path`.
#[pyfunction]
#[pyo3(signature = (snapshot, revisions, *, path, at, identities))]
pub(super) fn find_times(
    py: Python<'_>,
    snapshot: &PySnapshotReader,
    revisions: Vec<i64>,
    path: PathBuf,
    at: Option<u64>,
    identities: PyIdentities,
) -> PyResult<PyStartableTask> {
    let (reader, revisions) = (snapshot.reader(py)?, BTreeSet::from_iter(revisions));
    Ok(PyStartableTask::blocking(move |reporter| match Repository::detect(&Location::parse(&path)?) {
        Some(repository) => recorded_times(&reader, &revisions, &repository, at, &identities.0, reporter),
        None => Ok(Default::default()),
    }))
}

struct NamedLog {
    log: Log,
    namer: ObjectNamer,
    logins: Vec<Logins>,
    with_strays: bool,
}

impl<'py> IntoPyObject<'py> for NamedLog {
    type Target = PyDict;
    type Output = Bound<'py, PyDict>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let Self { log, namer, logins, with_strays } = self;
        let groups = log.groups.iter().map(|group| convert_group(py, group, &namer)).collect::<PyResult<Vec<_>>>()?;
        let (mistakes, hidden) = namer.mistakes();
        let mistakes = mistakes.iter().zip(&log.addresses).zip(&log.taken_back);
        let mistakes = mistakes.map(|((one, address), taken_back)| convert_mistake(py, one, address, *taken_back));
        let operations = log.plain.operations.iter().map(|operation| convert_operation(py, operation));
        let created = namer.created().iter().filter(|_| with_strays);
        Ok(dict!(
            py,
            created: created.map(|(name, stamp)| (name.clone(), stamp.revision, stamp.time)).collect::<Vec<_>>(),
            is_created_cut: namer.is_created_cut(),
            operations: operations.collect::<PyResult<Vec<_>>>()?,
            hidden_operations: log.plain.hidden,
            strays: convert_members(&log.plain.strays),
            mistakes: mistakes.collect::<PyResult<Vec<_>>>()?,
            hidden: hidden,
            subjects: pythonize(py, namer.subjects())?,
            path: log.path.into_os_string(),
            has_times: log.is_recorded,
            compact_revision: log.compact_revision,
            backups: log.periods.0,
            groups: groups,
            step: 1_u64 << log.activity.scale,
            steps: log.activity.steps,
            gaps: log.gaps,
            damaged: log.damaged,
            problems: log.warnings,
            has_locked: namer.has_locked,
            logins: logins,
        ))
    }
}

fn convert_mistake<'py>(
    py: Python<'py>,
    mistake: &Mistake,
    address: &Result<Option<u64>, String>,
    taken_back: Option<u64>,
) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(
        py,
        first_revision: mistake.first.revision,
        last_revision: mistake.last.revision,
        started_at: mistake.first.time,
        ended_at: mistake.last.time,
        at: address.as_ref().ok().copied().flatten(),
        obstacle: address.as_ref().err(),
        taken_back: taken_back,
        objects: pythonize(py, mistake)?,
    ))
}

fn convert_operation<'py>(py: Python<'py>, operation: &Operation) -> PyResult<Bound<'py, PyDict>> {
    let address = operation.address.as_ref();
    Ok(dict!(
        py,
        first_revision: operation.first.revision,
        last_revision: operation.last.revision,
        started_at: operation.first.time,
        ended_at: operation.last.time,
        is_late: operation.first.is_late,
        at: address.and_then(|address| *address.as_ref().ok()?),
        obstacle: address.and_then(|address| address.as_ref().err()),
        taken_back: operation.taken_back,
        members: convert_members(&operation.members),
        prefix: &operation.prefix[..],
        changed: operation.changed,
        deleted: operation.deleted,
        has_writes: operation.has_writes,
        is_among_heartbeats: operation.is_among_heartbeats,
        prefixes: &operation.filter.prefixes,
        keys: Vec::from_iter(&operation.filter.keys),
        is_burst: operation.is_burst,
        is_crowded: operation.is_crowded,
    ))
}

/// The key, the first and the last change as a revision and a time, and whether the key was changed and deleted.
type PyMember<'a> = (&'a [u8], (i64, Option<u64>), (i64, Option<u64>), bool, bool);

fn convert_members(members: &BTreeMap<Vec<u8>, Member>) -> Vec<PyMember<'_>> {
    let moment = |stamp: Stamp| (stamp.revision, stamp.time);
    let convert = |(key, member): (_, &Member)| {
        (Vec::as_slice(key), moment(member.first), moment(member.last), member.is_changed, member.is_deleted)
    };
    members.iter().map(convert).collect()
}

fn convert_group<'py>(py: Python<'py>, group: &Group, namer: &ObjectNamer) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(
        py,
        kind: group.kind.name(),
        role: pythonize(py, &group.role)?,
        history: group.first.history,
        first_revision: group.first.revision,
        last_revision: group.last.revision,
        began: group.began,
        started_at: group.first.time,
        ended_at: group.last.time,
        is_late: group.first.is_late,
        prefix: &group.prefix[..],
        is_one_key: group.is_one_key,
        keys: &group.keys,
        created: group.created,
        changed: group.changed,
        deleted: group.deleted,
        leased: group.leased,
        runs: group.runs,
        at: group.address.as_ref().and_then(|address| *address.as_ref().ok()?),
        obstacle: group.address.as_ref().and_then(|address| address.as_ref().err()),
        subject: pythonize(py, &namer.describe(group))?,
    ))
}
