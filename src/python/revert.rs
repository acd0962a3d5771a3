//! The Python function `find_span`, and the class `Span`, from which `revert` makes its plan.

use std::collections::HashMap;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use pythonize::pythonize;

use super::access::{PyAccess, PyIdentities};
use super::kubernetes::PyDecoder;
use super::location::PySource;
use super::log::{PyFilter, PyWindow, to_filter, to_window};
use super::put_back::{CLEANUP_TIME, PyPutBackPlan};
use super::read::PySnapshotReader;
use super::results::dict;
use super::work::PyStartableTask;
use crate::base::risk::Accepted;
use crate::client::ClusterKeyReader;
use crate::commands::log::{self, Span};
use crate::commands::put_back::{Exemption, Expected, Obstacle, PutBackPlan, Selection, Wanted};
use crate::kubernetes::put_back::{CheckOptions, CheckedPlan};
use crate::kubernetes::{Decoder, Division, Layout, ObjectKey, Omission, all_roots, unmark_disk};
use crate::snapshot::schema::KeyVersion;

/// The keys and the objects that some revisions have touched.
#[pyclass(name = "Span", module = "dcos_etcd._core", frozen)]
pub(super) struct PySpan {
    span: Arc<Span>,
    division: Arc<Division>,
    decoder: Arc<Decoder>,
}

/// Creates a task that returns a `Span`.
#[pyfunction]
#[pyo3(signature = (path, *, window, key_filter, only_deleted, decoder, identities))]
pub(super) fn find_span(
    path: PySource,
    window: PyWindow,
    key_filter: PyFilter,
    only_deleted: bool,
    decoder: &PyDecoder,
    identities: PyIdentities,
) -> PyStartableTask {
    let decoder = Arc::clone(&decoder.0);
    PyStartableTask::blocking(move |reporter| {
        let location = path.locate(to_window(window).has_time(), &identities.0, reporter)?;
        let mut span = Span::find(&location, to_window(window), to_filter(key_filter), &identities.0, reporter)?;
        let division = Division::new(&mut span, only_deleted, &decoder, reporter)?;
        Ok(PySpan { span: Arc::new(span), division: Arc::new(division), decoder })
    })
}

/// Creates a task for [`Span::of_state`]. If `namespaces` are given, the objects of other namespaces are not read.
#[pyfunction]
#[pyo3(signature = (path, *, at, key_filter, only_deleted, namespaces, decoder, identities))]
pub(super) fn find_state(
    path: PySource,
    at: Option<u64>,
    key_filter: PyFilter,
    only_deleted: bool,
    namespaces: Vec<String>,
    decoder: &PyDecoder,
    identities: PyIdentities,
) -> PyStartableTask {
    let decoder = Arc::clone(&decoder.0);
    PyStartableTask::blocking(move |reporter| {
        let location = path.locate(at.is_some(), &identities.0, reporter)?;
        let mut span = Span::of_state(&location, at, to_filter(key_filter), &identities.0, reporter)?;
        let is_chosen = |home: &str| namespaces.is_empty() || namespaces.iter().any(|chosen| chosen == home);
        span.keys.retain(|key, _| ObjectKey::parse(key).and_then(|parts| parts.namespace).is_none_or(is_chosen));
        let division = Division::new(&mut span, only_deleted, &decoder, reporter)?;
        Ok(PySpan { span: Arc::new(span), division: Arc::new(division), decoder })
    })
}

/// Creates a task for [`log::is_recorded`].
#[pyfunction]
#[pyo3(signature = (path, revision, *, identities))]
pub(super) fn is_recorded(path: PySource, revision: i64, identities: PyIdentities) -> PyStartableTask {
    PyStartableTask::blocking(move |reporter| {
        log::is_recorded(&path.locate(false, &identities.0, reporter)?, revision, &identities.0, reporter)
    })
}

/// Creates a task that returns the endpoint that has answered, and the names of its users and of its roles.
#[pyfunction]
pub(super) fn list_logins(access: PyAccess) -> PyResult<PyStartableTask> {
    let access = access.into_access()?;
    Ok(PyStartableTask::with_runtime(CLEANUP_TIME, move |_| async move {
        let cluster = ClusterKeyReader::open(&access, b"", None, None).await?;
        let (users, roles) = cluster.logins().await?;
        Ok((cluster.endpoint().to_string(), users, roles))
    }))
}

#[pymethods]
impl PySpan {
    fn properties<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let Self { span, division, .. } = self;
        let start = division.objects.iter().filter(|one| one.before.is_some()).map(|one| one.revision).min();
        Ok(dict!(
            py,
            path: span.path.as_os_str(),
            first: span.first,
            last: span.last,
            times: span.bounds.0.time.zip(span.bounds.1.time),
            keys: division.keys.len(),
            objects: division.objects.len(),
            roots: division.layout.roots.iter().flat_map(|root| all_roots(root)).collect::<Vec<_>>(),
            raw: division.raw.len(),
            first_raw: division.raw.iter().min().map(Vec::as_slice),
            routine: division.routine,
            short_lived: division.short_lived,
            start: start.unwrap_or(span.last),
            problems: span.warnings.clone(),
            reverted: span.reverted,
            is_open: span.is_open,
            signed: &span.signed,
        ))
    }

    /// Returns one of the objects. A version is its value and its `mod_revision`.
    fn object<'py>(&self, py: Python<'py>, position: usize) -> PyResult<Option<Bound<'py, PyDict>>> {
        let Some(one) = self.division.objects.get(position) else { return Ok(None) };
        let version = |one: &Option<KeyVersion>| one.as_ref().map(|one| (one.value.clone(), one.mod_revision));
        Ok(Some(dict!(
            py,
            key: &one.key[..],
            parts: pythonize(py, &self.division.layout.parse(&one.key))?,
            revision: one.revision,
            before: version(&one.before),
            after: version(&one.after),
            is_recreated: one.is_recreated,
            is_deleted: one.is_deleted,
            is_touched: one.is_touched,
            reason: one.reason.as_ref().map(Omission::to_string),
            code: one.reason.as_ref().map_or("", Omission::code),
            owner: &one.owner,
        )))
    }

    /// Creates a task that returns data which can be read at `revision`.
    fn open(&self, revision: i64) -> PyStartableTask {
        let versions = Arc::clone(&self.span.versions);
        PyStartableTask::blocking(move |reporter| Ok(PySnapshotReader::new(versions.open(revision, reporter)?, None)))
    }

    /// Creates a task for [`Span::logins_before`].
    fn logins_before(&self) -> PyStartableTask {
        let span = Arc::clone(&self.span);
        PyStartableTask::blocking(move |reporter| span.logins_before(reporter))
    }

    /// Creates a task for [`Span::logins_after`].
    fn logins_after(&self) -> PyStartableTask {
        let span = Arc::clone(&self.span);
        PyStartableTask::blocking(move |reporter| span.logins_after(reporter))
    }

    /// Creates a task that returns those of `keys` that a program writes all the time. A status does not count.
    fn find_heartbeats(&self, keys: Vec<Vec<u8>>) -> PyStartableTask {
        let (span, mut specs) = (Arc::clone(&self.span), self.division.watch_specs(Arc::clone(&self.decoder)));
        PyStartableTask::blocking(move |reporter| span.find_heartbeats(keys, &mut specs, reporter))
    }

    /// Creates a task for [`Span::add_note`].
    #[pyo3(signature = (revisions, keys, *, complete))]
    fn add_note(&self, revisions: (i64, i64), keys: Vec<Vec<u8>>, complete: bool) -> PyStartableTask {
        let span = Arc::clone(&self.span);
        PyStartableTask::blocking(move |_| span.add_note(revisions, &keys, complete))
    }

    /// Creates a task that returns the results of [`PutBackPlan::of_selection`].
    ///
    /// The plan is that of the plain keys, or else of `rescued`: keys with the revision of their value, and the
    /// `mod_revision` that they must have. A rescued volume or claim gets the result of [`unmark_disk`], if it has one.
    #[pyo3(signature = (*, access, rescued, delete_created, force, allow_other_cluster, shown_path))]
    fn plan_keys(
        &self,
        access: PyAccess,
        rescued: Option<Vec<(Vec<u8>, i64, i64)>>,
        delete_created: bool,
        force: bool,
        allow_other_cluster: bool,
        shown_path: String,
    ) -> PyResult<PyStartableTask> {
        let is_moving = self.span.is_moving && rescued.is_none();
        let rescue =
            |(key, revision, live)| Wanted { key, revision, expected: Expected::Written(live), deletion: None };
        let is_state = self.span.is_state && rescued.is_none();
        let edit = if rescued.is_some() { unmark_disk } else { |_: &KeyVersion| None };
        let keys = rescued.map_or_else(|| self.division.keys.clone(), |keys| keys.into_iter().map(rescue).collect());
        let (span, division) = (Arc::clone(&self.span), Arc::clone(&self.division));
        let (versions, named) = (Arc::clone(&span.versions), span.filter.keys.iter().cloned().collect());
        let mut selection = Selection {
            versions,
            keys,
            named,
            delete_created,
            force,
            allow_other_cluster,
            is_moving,
            is_state,
            edit,
            edited: HashMap::new(),
        };
        let (access, decoder) = (access.into_access()?, Arc::clone(&self.decoder));
        let options = CheckOptions {
            layout: Layout::default(),
            accepted: Accepted::default(),
            decoder,
            prefixes: Vec::new(),
            source: shown_path,
        };
        Ok(PyStartableTask::with_runtime(CLEANUP_TIME, move |reporter| async move {
            if is_state {
                let live = Wanted::list_live(&span, &access).await?;
                selection.keys.extend(live.into_iter().filter(|wanted| !division.is_managed(&wanted.key)));
            }
            selection.keys.sort_by(|a, b| a.key.cmp(&b.key));
            selection.keys.dedup_by(|a, b| a.key == b.key);
            let (plan, exempt, returned) = PutBackPlan::of_selection(selection, &access, &*reporter).await?;
            let checked = CheckedPlan::new(plan, options, &*reporter).await?;
            Ok((PyPutBackPlan::new(checked, None), exempt, returned))
        }))
    }
}

/// A name, and the lease that it is about, or 0.
impl<'py> IntoPyObject<'py> for Exemption {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let pair = match self {
            Self::Unchanged => ("unchanged", 0),
            Self::Changed => ("changed", 0),
            Self::Deleted => ("deleted", 0),
            Self::Created => ("created", 0),
            Self::Renewed => ("renewed", 0),
            Self::Passed => ("passed", 0),
            Self::Taken(lease) => ("taken", lease),
            Self::Overwritten(lease) => ("overwritten", lease),
            Self::Leased(Obstacle::Held(lease)) => ("held", lease),
            Self::Leased(Obstacle::Ended) => ("ended", 0),
            Self::Leased(Obstacle::Released) => ("released", 0),
            Self::Leased(Obstacle::Unproven(lease)) => ("unproven", lease),
        };
        Ok(pair.into_pyobject(py)?.into_any())
    }
}
