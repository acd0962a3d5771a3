//! The Python functions that turn a snapshot into a data directory, or into another snapshot.

use std::path::PathBuf;

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::location::{PySource, SalvageFromPython};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::{Error, Result};
use crate::base::risk::Accepted;
use crate::commands::export::export;
use crate::commands::restore::{
    Bump, DEFAULT_CLUSTER, MoveHooks, NoMoveHooks, OldDirPolicy, ResetOptions, RestoreOptions, RewriteOptions, restore,
};
use crate::repository::{Purpose, resolve_url};
use crate::snapshot::raft::BootstrapConfig;
use crate::storage::Location;

/// The options of a restore that describe the member, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct MemberFromPython {
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    etcd_wal_dir: Option<PathBuf>,
    existing: String,
    copy_entries: Vec<String>,
    owner: Option<(u32, u32)>,
    name: String,
    initial_cluster: String,
    initial_advertise_peer_urls: Option<String>,
    initial_cluster_token: String,
    is_inner: bool,
}

/// The options that a restore and an export share, from the same dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct DataFromPython {
    at: Option<u64>,
    is_age: bool,
    bump_revision: Option<u64>,
    accept: Vec<String>,
    skip_hash_check: bool,
    salvage: SalvageFromPython,
    identities: PyIdentities,
    dry_run: bool,
}

/// The options that select or change the content, from the same dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(super) struct ChangesFromPython {
    revision: Option<i64>,
    prefixes: Vec<Vec<u8>>,
    exclude_prefixes: Vec<Vec<u8>>,
    compact: bool,
    disable_auth: bool,
    drop_leases: bool,
}

impl From<ChangesFromPython> for RewriteOptions {
    fn from(changes: ChangesFromPython) -> Self {
        let ChangesFromPython { revision, prefixes, exclude_prefixes, compact, disable_auth, drop_leases } = changes;
        let removals = ResetOptions { disable_auth, drop_leases, ..ResetOptions::default() };
        Self { revision, prefixes, exclude_prefixes, compact, removals }
    }
}

/// Returns the options of the data, for etcd's default member.
fn read_data(options: &Bound<'_, PyAny>) -> PyResult<RestoreOptions> {
    let data = options.extract::<DataFromPython>()?;
    let bootstrap = BootstrapConfig {
        name: "default".to_owned(),
        initial_cluster: DEFAULT_CLUSTER.to_owned(),
        initial_advertise_peer_urls: "http://localhost:2380".to_owned(),
        initial_cluster_token: String::new(),
    };
    Ok(RestoreOptions {
        at: data.at,
        is_age: data.is_age,
        bump: data.bump_revision.map_or(Bump::Chosen, |by| if by == 0 { Bump::Off } else { Bump::By(by) }),
        accepted: Accepted::parse(data.accept)?,
        skip_hash_check: data.skip_hash_check,
        salvage: data.salvage.into_options()?,
        identities: data.identities.0,
        rewrite: options.extract::<ChangesFromPython>()?.into(),
        dry_run: data.dry_run,
        ..RestoreOptions::new(PathBuf::new(), bootstrap)
    })
}

impl MemberFromPython {
    fn add_to(self, data: RestoreOptions) -> Result<RestoreOptions> {
        let initial_advertise_peer_urls = match self.initial_advertise_peer_urls {
            Some(urls) => urls,
            None => BootstrapConfig::listed_urls(&self.name, &self.initial_cluster)?,
        };
        Ok(RestoreOptions {
            data_dir: self.data_dir,
            existing: parse_policy(&self.existing)?,
            copy_entries: self.copy_entries,
            owner: self.owner,
            is_inner: self.is_inner,
            wal_dir: self.wal_dir,
            etcd_wal_dir: self.etcd_wal_dir,
            bootstrap: BootstrapConfig {
                name: self.name,
                initial_cluster: self.initial_cluster,
                initial_advertise_peer_urls,
                initial_cluster_token: self.initial_cluster_token,
            },
            ..data
        })
    }
}

fn parse_policy(text: &str) -> Result<OldDirPolicy> {
    match text {
        "refuse" => Ok(OldDirPolicy::Refuse),
        "keep" => Ok(OldDirPolicy::Keep),
        "discard" => Ok(OldDirPolicy::Discard),
        other => {
            Err(Error::invalid_argument(format!("existing: {other:?} is neither \"refuse\", \"keep\" nor \"discard\"")))
        }
    }
}

/// Calls the Python methods `on_before_move` and `on_after_move`, before and after the new data directory is moved to
/// its destination.
struct MoveHooksInPython<'a>(&'a TaskReporter);

impl MoveHooks for MoveHooksInPython<'_> {
    fn on_before_move(&self) -> Result<()> {
        self.0.call_move_hook("before_move")
    }

    fn on_after_move(&self) -> Result<()> {
        self.0.call_move_hook("after_move")
    }
}

#[pyfunction]
#[pyo3(signature = (path, options, *, has_hooks))]
pub(super) fn restore_snapshot(
    path: PySource,
    options: &Bound<'_, PyAny>,
    has_hooks: bool,
) -> PyResult<PyStartableTask> {
    let options = options.extract::<MemberFromPython>()?.add_to(read_data(options)?)?;
    let work = move |reporter: &TaskReporter| {
        let hooks: &dyn MoveHooks = if has_hooks { &MoveHooksInPython(reporter) } else { &NoMoveHooks };
        restore(&path.locate(options.at.is_some(), &options.identities, reporter)?, &options, reporter, hooks)
    };
    Ok(PyStartableTask::blocking(work))
}

#[pyfunction]
#[pyo3(signature = (path, target, options, *, recipients, no_encryption))]
pub(super) fn export_file(
    path: PySource,
    target: PathBuf,
    options: &Bound<'_, PyAny>,
    recipients: Vec<String>,
    no_encryption: bool,
) -> PyResult<PyStartableTask> {
    let options = read_data(options)?;
    Ok(PyStartableTask::blocking(move |reporter| {
        let target = resolve_url(Location::parse(&target)?, Purpose::File)?;
        export(
            &path.locate(options.at.is_some(), &options.identities, reporter)?,
            &target,
            &options,
            &recipients,
            no_encryption,
            reporter,
        )
    }))
}
