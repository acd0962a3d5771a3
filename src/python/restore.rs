//! The Python function `restore_snapshot`, which creates a data directory from a snapshot.

use std::path::PathBuf;

use pyo3::prelude::*;

use super::access::PyIdentities;
use super::location::{PySource, SalvageFromPython};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::{Error, Result};
use crate::commands::restore::{
    MoveHooks, NoMoveHooks, OldDirPolicy, ResetOptions, RestoreOptions, RewriteOptions, restore,
};
use crate::snapshot::raft::BootstrapConfig;

/// Options of a restore, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
struct PyRestoreOptions {
    at: Option<u64>,
    is_age: bool,
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    existing: String,
    copy_entries: Vec<String>,
    owner: Option<(u32, u32)>,
    name: String,
    initial_cluster: String,
    initial_advertise_peer_urls: Option<String>,
    initial_cluster_token: String,
    derive_token: bool,
    bump_revision: Option<u64>,
    mark_compacted: bool,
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
        Self { revision, prefixes, exclude_prefixes, compact, removals: ResetOptions { disable_auth, drop_leases } }
    }
}

impl PyRestoreOptions {
    /// Converts the Python options to the type that the `restore` module uses.
    fn into_options(self, rewrite: RewriteOptions) -> Result<RestoreOptions> {
        let initial_advertise_peer_urls = match self.initial_advertise_peer_urls {
            Some(urls) => urls,
            None => BootstrapConfig::listed_urls(&self.name, &self.initial_cluster)?,
        };
        Ok(RestoreOptions {
            at: self.at,
            is_age: self.is_age,
            data_dir: self.data_dir,
            existing: parse_policy(&self.existing)?,
            copy_entries: self.copy_entries,
            owner: self.owner,
            wal_dir: self.wal_dir,
            bootstrap: BootstrapConfig {
                name: self.name,
                initial_cluster: self.initial_cluster,
                initial_advertise_peer_urls,
                initial_cluster_token: self.initial_cluster_token,
            },
            derive_token: self.derive_token,
            bump_revision: self.bump_revision,
            mark_compacted: self.mark_compacted,
            repository_revision: None,
            skip_hash_check: self.skip_hash_check,
            salvage: self.salvage.into_options()?,
            identities: self.identities.0,
            rewrite,
            dry_run: self.dry_run,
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
    let rewrite = options.extract::<ChangesFromPython>()?.into();
    let options = options.extract::<PyRestoreOptions>()?.into_options(rewrite)?;
    let work = move |reporter: &TaskReporter| {
        let hooks: &dyn MoveHooks = if has_hooks { &MoveHooksInPython(reporter) } else { &NoMoveHooks };
        restore(&path.locate(&options.identities, reporter)?, &options, reporter, hooks)
    };
    Ok(PyStartableTask::blocking(work))
}
