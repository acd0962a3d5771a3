//! Restores a member from a snapshot file or a repository.

use super::cluster_token::new_token;
use super::database::Database;
use super::inputs::RestoreDestination;
use super::missing_keys;
use super::old_revisions::{choose_bump, has_several_members};
use super::options::{Bump, RestoreOptions};
use super::report::RestoreReport;
use super::run::restore_source;
use super::staged_member::MoveHooks;
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::option::Choice;
use crate::base::problem::ProblemId;
use crate::base::progress::Progress;
use crate::repository::timeline::RESTORE_VERB;
use crate::repository::{Peers, Policy, Request, Selection, Source, choose};
use crate::snapshot::raft::{BootstrapConfig, derive_membership};
use crate::storage::Location;
use crate::storage::disk::{is_in_temp_dir, remove_leftovers};

/// Restores a snapshot file, or the data of a repository, as one member of a new cluster.
///
/// To restore a cluster, call `restore` once for each member, with the same options apart from the member's name and
/// directories. `move_hooks` are called before and after the new directory is moved into place.
pub fn restore(
    location: &Location,
    options: &RestoreOptions,
    progress: &dyn Progress,
    move_hooks: &dyn MoveHooks,
) -> Result<RestoreReport> {
    let destination = check_destination(location, options)?;
    let selection = Selection { at: options.at, revision: options.rewrite.revision, choice: Choice::WRITTEN };
    let peer_urls: Vec<_> = options.bootstrap.initial_advertise_peer_urls.split(',').map(str::to_owned).collect();
    let cluster_id = |source: &Source| {
        let options = &options_for(source, options);
        let snapshot = Database::open(source, options, progress)?.snapshot;
        let repaired = options.with_repair(snapshot.contents());
        let (options, revision) = (repaired.as_ref().unwrap_or(options), snapshot.contents().current_revision());
        let initial_cluster_token =
            new_token(source, options, &snapshot, choose_bump(options, revision, revision, None));
        let membership = derive_membership(&BootstrapConfig { initial_cluster_token, ..options.bootstrap.clone() });
        Ok(hex_id(membership?.cluster_id))
    };
    let peers = Peers { is_age: options.is_age, own_urls: &peer_urls, cluster_id: &cluster_id };
    let policy = Policy::Member {
        raises_revision: options.bump != Bump::Off,
        verb: RESTORE_VERB,
        peers: has_several_members(options).then_some(peers),
    };
    let request =
        Request { location, selection, identities: &options.identities, policy, salvage: options.salvage.as_ref() };
    let chosen = choose(request, progress, |source, found| {
        let options = options_for(&source, options);
        let mut report = restore_source(&source, found, &destination, &options, progress, move_hooks)?;
        let missing = missing_keys::warn(&missing_keys::archive(&source, location), &report.needs);
        report.warnings.push_each(ProblemId::KeyElsewhere, missing);
        Ok(report)
    })?;
    let mut report = RestoreReport { history_at: chosen.time.map(format_rfc3339), ..chosen.value };
    report.data_time = chosen.data_time.map(format_rfc3339).or(report.data_time);
    Ok(report)
}

fn check_destination(location: &Location, options: &RestoreOptions) -> Result<RestoreDestination> {
    let path = &location.to_path();
    let destination = RestoreDestination::check(options).inspect_err(|error| {
        // A restore that was killed after its last rename is complete, and only its temporary directories are left.
        let is_source_kept = !is_in_temp_dir(&path.canonicalize().unwrap_or_default());
        if matches!(error, Error::DataDirNotEmpty { .. } | Error::WalDirNotEmpty { .. })
            && !options.dry_run
            && is_source_kept
        {
            options.wal_dir.iter().chain([&options.data_dir]).for_each(|dir| remove_leftovers(dir));
        }
    })?;
    if path.is_dir() {
        destination.check_keeps(path, options)?;
    }
    Ok(destination)
}

/// Returns the options for a source.
pub(super) fn options_for(source: &Source, options: &RestoreOptions) -> RestoreOptions {
    let mut options = options.clone();
    options.rewrite.revision = source.revision_in_file();
    options.skip_hash_check |= options.salvage.is_some();
    options
}
