//! The Python function `restore_snapshot`, which creates a data directory from a snapshot.

use std::path::{Path, PathBuf};

use pyo3::prelude::*;

use super::access::read_identities;
use super::progress::TaskReporter;
use super::work::PyStartableTask;
use crate::clock::format_rfc3339;
use crate::error::{Error, Result};
use crate::raft::BootstrapConfig;
use crate::repository::{
    RecordedRevisionRange, Repository, SnapshotFileAtRevision, StoredBackup, find_or_build_snapshot,
};
use crate::restore::{AuthAndLeaseOptions, MoveHooks, NonEmptyDataDirPolicy, RestoreOptions, RewriteOptions};
use crate::snapshot::UNCHECKED_HASH_WARNING;

/// Options of a restore, from a Python dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(super) struct RestoreOptionsFromPython {
    at: Option<u64>,
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    existing: String,
    copy_entries: Vec<String>,
    owner: Option<(u32, u32)>,
    name: String,
    initial_cluster: String,
    initial_advertise_peer_urls: String,
    initial_cluster_token: String,
    derive_token: bool,
    bump_revision: Option<u64>,
    mark_compacted: bool,
    revision: Option<i64>,
    prefixes: Vec<Vec<u8>>,
    exclude_prefixes: Vec<Vec<u8>>,
    compact: bool,
    disable_auth: bool,
    drop_leases: bool,
    skip_hash_check: bool,
    identity: Option<PathBuf>,
    dry_run: bool,
}

impl RestoreOptionsFromPython {
    /// Converts the Python options to the type that the `restore` module uses.
    fn into_restore_options(self) -> Result<RestoreOptions> {
        Ok(RestoreOptions {
            data_dir: self.data_dir,
            existing: parse_non_empty_data_dir_policy(&self.existing)?,
            copy_entries: self.copy_entries,
            owner: self.owner,
            wal_dir: self.wal_dir,
            bootstrap: BootstrapConfig {
                name: self.name,
                initial_cluster: self.initial_cluster,
                initial_advertise_peer_urls: self.initial_advertise_peer_urls,
                initial_cluster_token: self.initial_cluster_token,
            },
            derive_token: self.derive_token,
            bump_revision: self.bump_revision,
            mark_compacted: self.mark_compacted,
            skip_hash_check: self.skip_hash_check,
            identities: read_identities(self.identity)?,
            rewrite: RewriteOptions {
                revision: self.revision,
                prefixes: self.prefixes,
                exclude_prefixes: self.exclude_prefixes,
                compact: self.compact,
                removals: AuthAndLeaseOptions { disable_auth: self.disable_auth, drop_leases: self.drop_leases },
            },
            dry_run: self.dry_run,
        })
    }
}

fn parse_non_empty_data_dir_policy(text: &str) -> Result<NonEmptyDataDirPolicy> {
    match text {
        "refuse" => Ok(NonEmptyDataDirPolicy::Refuse),
        "keep" => Ok(NonEmptyDataDirPolicy::Keep),
        "discard" => Ok(NonEmptyDataDirPolicy::Discard),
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

/// Returns the newest recorded changes of a repository, for a warning if the restored backup does not contain them.
///
/// Returns `None` in three cases that need no warning: the restore uses no repository, a revision was chosen, or
/// recorded changes are already applied to the backup.
fn find_newest_changes_for_warning(
    repository_path: &Path,
    at: Option<u64>,
    snapshot: &SnapshotFileAtRevision,
) -> Result<Option<RecordedRevisionRange>> {
    if snapshot.backup.is_none() || snapshot.built_file.is_some() || snapshot.revision.is_some() {
        return Ok(None);
    }
    Repository::at_path_or_url(repository_path)?.find_newest_range_if_restorable(at)
}

/// Returns a warning if changes were recorded after the last revision of a restored backup.
fn warn_if_newer_changes_were_recorded(
    backup: &StoredBackup,
    restored_revision: i64,
    newest_changes: Result<Option<RecordedRevisionRange>>,
) -> Option<String> {
    let RecordedRevisionRange { last_revision, ended_at, .. } = match newest_changes {
        Ok(changes) => changes.filter(|changes| changes.last_revision > restored_revision)?,
        Err(error) => return Some(format!("the recorded changes after this backup can't be listed: {error}")),
    };
    // Changes can have a higher revision than the backup although they were recorded before it. Then either the backup
    // came from a server that had lost writes, or the cluster went back to an older revision.
    let (order, advice) = if ended_at < backup.created_at {
        (", before this backup", "Unless the cluster was restored in between")
    } else {
        ("", "To add them")
    };
    let time = format_rfc3339(ended_at);
    Some(format!(
        "this backup ends at revision {restored_revision}, but changes were recorded up to revision {last_revision} \
         ({time}){order}. {advice}, restore every member with --revision {last_revision}"
    ))
}

/// Checks the backup that was chosen in a repository. If it is known to be bad, returns an error, or only a warning if
/// `revision` or the recorded changes select the data.
fn refuse_or_warn_about_bad_backup(
    repository_path: &Path,
    at: Option<u64>,
    revision: Option<i64>,
    snapshot: &SnapshotFileAtRevision,
) -> Result<Option<String>> {
    let Some(backup) = &snapshot.backup else { return Ok(None) };
    let repository = Repository::at_path_or_url(repository_path)?;
    let Some(problem) = repository.describe_problem_of_backup(backup) else { return Ok(None) };
    if revision.is_none() && snapshot.revision.is_none() && snapshot.built_file.is_none() {
        return Err(repository.bad_backup_error(backup, problem, at));
    }
    Ok(Some(format!("the data comes from the backup {}, although {problem}; see 'dcos-etcdctl list'", backup.name)))
}

#[pyfunction]
#[pyo3(signature = (path, options, *, calls_hooks_around_move))]
pub(super) fn restore_snapshot(
    path: PathBuf,
    options: RestoreOptionsFromPython,
    calls_hooks_around_move: bool,
) -> Result<PyStartableTask> {
    let at = options.at;
    let mut options = options.into_restore_options()?;
    let work = move |reporter: &TaskReporter| {
        let repository_or_file = path;
        let revision = options.rewrite.revision;
        if at.is_some() || revision.is_some() {
            options.check_options_and_dirs(&repository_or_file)?;
        }
        let snapshot = find_or_build_snapshot(&repository_or_file, at, revision, &options.identities, reporter)?;
        let warning_about_backup = refuse_or_warn_about_bad_backup(&repository_or_file, at, revision, &snapshot)?;
        // Members that restore different data from a repository must not form one cluster. A cluster token that is
        // derived from the data prevents this, but a token from the user does not.
        if snapshot.backup.is_some() && !options.derive_token && options.bootstrap.initial_cluster.contains(',') {
            if snapshot.built_file.is_none() {
                return Err(Error::invalid_argument(format!(
                    "restore all members from the same backup: with --initial-cluster-token, pass the path of one \
                     backup, such as {}",
                    snapshot.path.display()
                )));
            }
            options.derive_token = true;
        }
        // The recorded changes are listed before the restore, so that a slow repository can't delay the report of a
        // finished restore.
        let newest_changes = find_newest_changes_for_warning(&repository_or_file, at, &snapshot);
        options.rewrite.revision = snapshot.revision;
        // A database that was built from a backup and change files has no SHA-256 to check. The hashes of the backup
        // and the change files were already checked.
        options.skip_hash_check |= snapshot.built_file.is_some();
        let mut report = if calls_hooks_around_move {
            crate::restore::restore_with_hooks(&snapshot.path, &options, reporter, &MoveHooksInPython(reporter))?
        } else {
            crate::restore::restore(&snapshot.path, &options, reporter)?
        };
        let Some(backup) = &snapshot.backup else { return Ok(report) };
        report.warnings.extend(warning_about_backup);
        report.warnings.extend(warn_if_newer_changes_were_recorded(backup, report.revision, newest_changes));
        if snapshot.built_file.is_some() {
            report.warnings.retain(|warning| warning != UNCHECKED_HASH_WARNING);
            let (temp_path, path) = (snapshot.path.display().to_string(), repository_or_file.display().to_string());
            report.steps.iter_mut().for_each(|step| *step = step.replace(&temp_path, &path));
            let change = format!(
                "add the recorded changes after {} up to revision {}; users and roles are those of this backup",
                backup.name, report.revision
            );
            report.steps.insert(0, change.clone());
            report.changes.insert(0, change);
            report.path = repository_or_file;
        }
        Ok(report)
    };
    Ok(PyStartableTask::from_blocking_function(work))
}
