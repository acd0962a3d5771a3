//! Restores a member from a snapshot file or a repository: chooses the source, restores it, and tries the next source
//! if a file turns out to be damaged.

use super::cluster_token::token_of_backup;
use super::inputs::RestoreDestination;
use super::old_revisions::SeenRevision;
use super::options::RestoreOptions;
use super::report::RestoreReport;
use super::run::restore_source;
use super::staged_member::MoveHooks;
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::progress::Progress;
use crate::repository::timeline::{Origin, Plan, Timeline};
use crate::repository::{Repository, Search, Selection, Source, Survey};
use crate::snapshot::raft::{BootstrapConfig, derive_membership};
use crate::storage::Location;
use crate::storage::disk::{is_in_temp_dir, remove_leftovers};
use crate::storage::encryption::Identities;

/// Begins all advice about other data.
const VERB: &str = "restore every member with";

/// Begins the advice about a fixed moment.
const REPEAT: &str = "for the other members, keep all other flags and choose the data with";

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
    let selection = Selection { at: options.at, revision: options.rewrite.revision, flag_suffix: "" };
    let mut search = Search::new(location, selection, &options.identities, progress)?;
    let selection = search.selection();
    let (repository_revision, unlisted) = match options.bump_revision {
        Some(_) => highest_revision(&mut search, location, &options.identities, progress)?,
        None => (None, None),
    };
    let options = &RestoreOptions { repository_revision, ..options.clone() };
    loop {
        search.plan()?;
        let mut warnings = review(&mut search, selection, options)?;
        let history_at = history_time(&mut search, options)?;
        // The repository is read before the restore, so that a slow store can't delay the report of a finished one.
        let looked = search.look_for_other_data();
        let restored = search.open().and_then(|source| {
            restore_source(&source, &destination, &options_for(&source, options)?, progress, move_hooks)
        });
        match restored {
            Ok(mut report) => {
                warnings.extend(search.warnings(&looked, report.revision, VERB));
                report.warnings.extend(warnings.into_iter().chain(unlisted));
                return Ok(RestoreReport { history_at, ..report });
            }
            Err(error) => search.reject(error)?,
        }
    }
}

/// Returns the time that chooses the history of the planned revision, for the other members.
fn history_time(search: &mut Search<'_>, options: &RestoreOptions) -> Result<Option<String>> {
    let Some((survey, plan)) = search.planned().filter(|_| has_several_members(options)) else { return Ok(None) };
    Ok(survey.ask(|timeline| timeline.history_time(plan))?.map(format_rfc3339))
}

fn check_destination(location: &Location, options: &RestoreOptions) -> Result<RestoreDestination> {
    let path = &location.to_path();
    let destination = RestoreDestination::check(options).inspect_err(|error| {
        // A restore that was killed after its last rename is complete, and only its temporary directories are left.
        let is_source_kept = !is_in_temp_dir(&path.canonicalize().unwrap_or_default());
        if matches!(error, Error::DataDirNotEmpty { .. }) && !options.dry_run && is_source_kept {
            options.wal_dir.iter().chain([&options.data_dir]).for_each(|dir| remove_leftovers(dir));
        }
    })?;
    if path.is_dir() {
        destination.check_keeps(path, options)?;
    }
    Ok(destination)
}

/// Returns the highest revision in the repository of the source, which `--bump-revision` must exceed, or a warning.
pub(super) fn highest_revision(
    search: &mut Search<'_>,
    location: &Location,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<(Option<SeenRevision>, Option<String>)> {
    let find = |survey: &mut Survey<'_>| {
        survey.add_changes()?;
        let path = survey.repository().location().to_path();
        Ok(survey.ask(Timeline::highest_revision)?.map(|revision| SeenRevision { revision, path }))
    };
    let found = match search.survey() {
        Some(survey) => find(survey),
        None => Repository::containing(location).map_or(Ok(None), |(repository, _)| {
            find(&mut Survey::of_backups(&repository, identities, now_seconds(), progress)?)
        }),
    };
    match found {
        Ok(found) => Ok((found, None)),
        Err(Error::Interrupted) => Err(Error::Interrupted),
        Err(error) => {
            let warning = format!(
                "the new revision was not compared with the revisions in the repository, which can't be listed: {error}"
            );
            Ok((None, Some(warning)))
        }
    }
}

/// Checks the plan of a search for a restore, and returns warnings. A bad backup is refused, unless it was chosen for a
/// revision. No older one is chosen instead, because the members of a cluster could then get different backups.
fn review(search: &mut Search<'_>, selection: Selection, options: &RestoreOptions) -> Result<Vec<String>> {
    let Some((survey, plan)) = search.planned() else { return Ok(Vec::new()) };
    if selection.at.is_none() && selection.revision.is_none() {
        join_waiting_cluster(survey, plan, options);
    }
    let mut warnings = Vec::from_iter(review_backup(survey, plan, selection)?);
    if has_several_members(options) && (selection.is_latest() || (options.is_age && selection.revision.is_none())) {
        let fixed = match selection.time() {
            Some(at) => format!("{REPEAT} --at {}", format_rfc3339(at)),
            None => survey.ask(|timeline| timeline.advise_fixed(plan, REPEAT))?,
        };
        warnings.push(format!(
            "this command can choose other data when it runs again, and members with different data form no cluster: \
             {fixed}"
        ));
    }
    Ok(warnings)
}

/// Refuses a bad backup, or returns a warning if it was chosen for a revision.
pub(super) fn review_backup(survey: &mut Survey<'_>, plan: &Plan, selection: Selection) -> Result<Option<String>> {
    let stored = survey.timeline().stored(plan.backup).clone();
    // A failed read must not prevent a restore, but another file may still show that the backup is bad.
    let failure = survey.ask(|timeline| timeline.objection(plan.backup)).err();
    let failure = failure.as_ref().or(survey.timeline().read_error(plan.backup)).map(Error::to_string);
    Ok(match (survey.timeline().objection(plan.backup), failure) {
        (Some(objection), _) if plan.revision.is_none() => {
            let advice = advise_instead_of(survey, plan.backup, selection.time());
            return Err(Error::invalid_argument(format!(
                "the newest backup is not used, because {objection}. To use it anyway, pass its path {} instead of the \
                 repository. {advice}",
                stored.location
            )));
        }
        (Some(objection), _) => Some(format!(
            "the data comes from the backup {}, although {objection}; see 'dcos-etcdctl list'",
            stored.name
        )),
        (None, Some(error)) => {
            Some(format!("can't check whether the backup {} is marked as bad: {error}", stored.name))
        }
        (None, None) => None,
    })
}

/// Changes the plan of the newest backup, if that backup is of a cluster that the same command has created on the other
/// members, and that still waits for this one. This member can join it only with the backup that they have restored.
fn join_waiting_cluster(survey: &mut Survey<'_>, plan: &mut Plan, options: &RestoreOptions) {
    let urls: Vec<_> = options.bootstrap.initial_advertise_peer_urls.split(',').map(str::to_owned).collect();
    let is_possible = options.derive_token && has_several_members(options);
    // A manifest that can't be read gives a warning later.
    let origin = is_possible.then(|| survey.ask(|timeline| timeline.waiting_origin(&urls)).ok()?).flatten();
    let Some(Origin { backup, sha256, cluster_id }) = origin else { return };
    let bootstrap =
        BootstrapConfig { initial_cluster_token: token_of_backup(options, &sha256), ..options.bootstrap.clone() };
    if derive_membership(&bootstrap).is_ok_and(|membership| hex_id(membership.cluster_id) == cluster_id) {
        plan.warnings.push(format!(
            "the other members were restored from {}, and their cluster {cluster_id} waits for this one. So the same \
             backup is used, and not the newest. For a new cluster from the newest, restore every member from {}",
            survey.timeline().stored(backup).name,
            survey.timeline().stored(plan.backup).location
        ));
        plan.backup = backup;
    }
}

fn advise_instead_of(survey: &mut Survey<'_>, bad: usize, at: Option<u64>) -> String {
    // Without the change files, an older backup can still be named.
    let _ = survey.add_changes();
    let advice = survey.ask(|timeline| timeline.advise_instead_of(bad, at));
    advice.unwrap_or_else(|error| format!("The search for an older good backup has failed: {error}"))
}

/// Returns the options for a source. Members with different data from a repository must not form one cluster. A token
/// that is derived from the data prevents this, but a token from the user does not.
fn options_for(source: &Source, options: &RestoreOptions) -> Result<RestoreOptions> {
    let mut options = options.clone();
    options.rewrite.revision = source.revision_in_file();
    match source {
        Source::Backup { stored, .. } if !options.derive_token && has_several_members(&options) => {
            return Err(Error::invalid_argument(format!(
                "restore all members from the same backup: omit --initial-cluster-token, or pass the path of one \
                 backup, such as {}",
                stored.location
            )));
        }
        // No single file has this data, so the user can't pass its path.
        Source::BackupWithChanges(_) => options.derive_token |= has_several_members(&options),
        _ => {}
    }
    Ok(options)
}

fn has_several_members(options: &RestoreOptions) -> bool {
    derive_membership(&options.bootstrap).is_ok_and(|membership| membership.members.len() > 1)
}
