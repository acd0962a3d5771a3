//! The only way from a location, `--at` and `--revision` to the data that a command reads or restores.
//!
//! Without them, a repository means its newest data, with the recorded changes. That data is refused if it is cut short,
//! if it follows a reset that nobody has accepted, or if another timeline has a later backup.

use std::path::PathBuf;

use super::search::{Search, Selection, advise_instead_of};
use super::survey::{Budget, Survey};
use super::timeline::{LATEST, Origin, Plan, Sharing, Timeline};
use super::{Repository, Source, StoredBackup};
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::option::{AT, SALVAGE};
use crate::base::progress::Progress;
use crate::member::{SalvageOptions, advise_salvage, salvage};
use crate::snapshot::read::SnapshotReader;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Begins the advice about a fixed moment.
const REPEAT: &str = "for the other members, keep all other flags and choose the data with";

/// The data that a command wants.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// A snapshot file or a repository.
    pub location: &'a Location,
    /// The moment.
    pub selection: Selection,
    /// Private keys for encrypted files.
    pub identities: &'a Identities,
    /// What the data is for.
    pub policy: Policy<'a>,
    /// `Some` if the location is a damaged member, of which the rest is to be saved.
    pub salvage: Option<&'a SalvageOptions>,
}

/// The use of the data, which decides about bad backups and about the advice.
#[derive(Clone, Copy)]
pub enum Policy<'a> {
    /// The data is only read, so a bad backup does no harm.
    Read,
    /// The newest data is checked by a command without `--at` and `--revision`. It is refused if a restore refuses it.
    Check,
    /// One member is restored. A bad backup is refused, unless it was chosen for a given revision or time. No older one is chosen
    /// instead, because the members of a cluster could then get different backups.
    Member {
        /// True if it is worth a warning that the highest revision of the repository is unknown.
        raises_revision: bool,
        /// Begins the advice about other data, as in `restore every member with`.
        verb: &'static str,
        /// `Some` if other members must get the same data.
        peers: Option<Peers<'a>>,
    },
    /// The data is chosen once for all members. Bad backups are skipped if other files have their data. A reset is
    /// not refused, but reported as [`Chosen::reset_warning`].
    Cluster,
}

impl Policy<'_> {
    fn verb(self) -> &'static str {
        if let Self::Member { verb, .. } = self { verb } else { "pass" }
    }
}

/// What a member needs to get the same data as the others.
#[derive(Clone, Copy)]
pub struct Peers<'a> {
    /// True if the time was given as an age, which means another time on each run.
    pub is_age: bool,
    /// The peer URLs of this member.
    pub own_urls: &'a [String],
    /// Returns the id that the cluster gets from this data.
    pub cluster_id: &'a dyn Fn(&Source) -> Result<String>,
}

/// The highest revision in a data directory or a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenRevision {
    /// The highest revision. For a data directory it is an upper limit, because a write in the WAL may change no key.
    pub revision: i64,
    /// Path or URL of the directory or the repository.
    pub path: PathBuf,
    /// The id of the newest cluster in the repository, if it still waits for the first start of the restored member.
    pub waiting_cluster: Option<String>,
}

/// What a repository shows besides the chosen data.
#[derive(Debug, Clone, Copy, Default)]
pub struct Findings<'a> {
    /// Its highest revision, if the policy needs that.
    pub highest: Option<&'a SeenRevision>,
    /// For [`Policy::Member`], the signs of a second cluster.
    pub sharing: Option<&'a Sharing>,
}

/// The result of [`choose`].
pub struct Chosen<T> {
    /// What the command has made of the data.
    pub value: T,
    /// Warnings about the choice.
    pub warnings: Vec<String>,
    /// For [`Policy::Cluster`], the risk that the cluster had lost its data before. Others get it among the `warnings`.
    pub reset_warning: Option<String>,
    /// Likewise, the risk that a second cluster has written to the repository.
    pub sharing_warning: Option<String>,
    /// For a member with peers, the time that selects its history. For a cluster, the time of its data.
    pub time: Option<u64>,
    /// See [`Timeline::data_time`]. Only a member that is restored from a repository gets it.
    pub data_time: Option<u64>,
}

/// Chooses the data, and passes it to `consume`, which returns the last revision of the data, and its result.
///
/// If it finds a damaged file, it is called again with the same data from other files.
pub fn choose<'a, T>(
    request: Request<'a>,
    progress: &'a dyn Progress,
    mut consume: impl FnMut(Source, Findings<'_>) -> Result<(i64, T)>,
) -> Result<Chosen<T>> {
    let Request { location, selection, identities, .. } = request;
    let Some(options) = request.salvage else {
        return search(request, progress, consume).map_err(|error| advise_salvage(error, location));
    };
    if selection.at.is_some_and(|at| at != LATEST) {
        return Err(Error::invalid_argument(format!("{AT} needs a repository, and {SALVAGE} a data directory")));
    }
    let file = salvage(location, options, identities, progress)?;
    let (_, value) = consume(Source::File { file, revision: selection.revision }, Findings::default())?;
    Ok(Chosen { value, warnings: Vec::new(), reset_warning: None, sharing_warning: None, time: None, data_time: None })
}

fn search<'a, T>(
    mut request: Request<'a>,
    progress: &'a dyn Progress,
    mut consume: impl FnMut(Source, Findings<'_>) -> Result<(i64, T)>,
) -> Result<Chosen<T>> {
    let mut search = begin(&mut request, progress)?;
    let (highest, unlisted) = match request.policy {
        Policy::Read | Policy::Check => (None, None),
        Policy::Member { raises_revision: false, .. } => (highest_revision(&mut search, request, progress)?.0, None),
        _ => highest_revision(&mut search, request, progress)?,
    };
    let is_member = matches!(request.policy, Policy::Member { .. });
    let is_guarded = !matches!(request.policy, Policy::Read);
    loop {
        search.plan()?;
        let (mut warnings, time) = match search.planned() {
            Some((survey, plan)) => match review(survey, plan, request) {
                Err(Error::NeedsChoice { .. }) if survey.add_missed_changes() => continue,
                reviewed => reviewed?,
            },
            None => (Vec::new(), None),
        };
        let planned = search.planned().filter(|_| is_member);
        let data_time = planned.and_then(|(survey, plan)| survey.ask(|timeline| timeline.data_time(plan)).ok()?);
        // A slow store must not delay the report of a restore that is finished.
        let looked = is_member.then(|| search.look_for_other_data());
        let guard = match search.planned().filter(|_| is_guarded && request.selection.is_latest()) {
            Some((survey, plan)) => {
                survey.ask(|timeline| timeline.adviser().guard_keys(plan, request.policy.verb()))?
            }
            None => None,
        };
        match search.open().and_then(|source| {
            consume(source.guard_keys(guard), Findings { highest: highest.as_ref(), sharing: search.sharing.as_ref() })
        }) {
            Ok((revision, value)) => {
                let looked = looked.unwrap_or_else(|| search.look_for_other_data());
                let (verb, is_cluster) = (request.policy.verb(), matches!(request.policy, Policy::Cluster));
                if !is_cluster {
                    warnings.extend(search.warn_about_risks(verb));
                }
                warnings.extend(search.warnings(&looked, revision, verb).into_iter().chain(unlisted));
                warnings.extend(request.location.warnings());
                let reset_warning = is_cluster.then(|| explain_reset(&mut search, request, progress)).flatten();
                let sharing_warning = search.sharing.filter(|_| is_cluster).map(|sharing| sharing.warning);
                return Ok(Chosen { value, warnings, reset_warning, sharing_warning, time, data_time });
            }
            Err(error) => search.reject(error)?,
        }
    }
}

/// Returns the reset that the chosen backup follows, even if the user has passed its path: that may only be the newest file.
fn explain_reset(search: &mut Search<'_>, request: Request<'_>, progress: &dyn Progress) -> Option<String> {
    let explain = |survey: &mut Survey<'_>, backup| {
        // After a failed read, the names of the files still show a reset.
        let asked = survey.ask(|timeline| timeline.health().explain_resets(backup, "pass"));
        asked.unwrap_or_else(|_| survey.timeline().health().explain_resets(backup, "pass"))
    };
    if let Some((survey, plan)) = search.planned() {
        return explain(survey, plan.backup);
    }
    let (repository, file_name) = Repository::containing(request.location)?;
    let mut survey = Survey::of_own(&repository, request.identities, now_seconds(), progress).ok()?;
    let backup = survey.timeline().find_archive(&file_name)?;
    explain(&mut survey, backup)
}

/// Opens the wanted data for reading. Also returns the revision at which it must be read, or `None` for its newest one.
/// With `keep_history`, versions are kept that the cluster has compacted after the backup.
pub fn open_reader(
    location: &Location,
    selection: Selection,
    keep_history: bool,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<(SnapshotReader, Option<i64>)> {
    let request = Request { location, selection, identities, policy: Policy::Read, salvage: None };
    read(request, keep_history, progress).map(|read| (read.reader, read.revision))
}

/// Data that is open for reading.
pub struct OpenData {
    /// The data.
    pub reader: SnapshotReader,
    /// The revision at which it must be read, or `None` for its newest one.
    pub revision: Option<i64>,
    /// The backup that was chosen in a repository.
    pub backup: Option<StoredBackup>,
    /// True if recorded changes were added to that backup.
    pub has_changes: bool,
}

/// Does the same as [`open_reader`] for a whole request.
pub fn read(request: Request<'_>, keep_history: bool, progress: &dyn Progress) -> Result<OpenData> {
    let chosen = choose(request, progress, |source, _| {
        let (backup, has_changes) = match &source {
            Source::File { .. } => (None, false),
            Source::Backup { stored, .. } => (Some(stored.clone()), false),
            Source::BackupWithChanges(composite) => (Some(composite.stored.clone()), true),
        };
        let revision = source.revision_in_file();
        let reader = source.into_reader(keep_history, progress)?;
        Ok((reader.current_revision(), OpenData { reader, revision, backup, has_changes }))
    })?;
    let data = chosen.value;
    data.reader.resolve_revision(data.revision)?;
    Ok(OpenData { reader: data.reader.with_warnings(chosen.warnings), ..data })
}

/// Lists the repository, and puts the default moment into the request.
fn begin<'a>(request: &mut Request<'a>, progress: &'a dyn Progress) -> Result<Search<'a>> {
    let Request { location, selection, identities, policy, .. } = *request;
    let mut search = Search::new(location, selection, identities, progress)?;
    request.selection = search.selection();
    match (search.survey().map(Survey::timeline_mut), policy) {
        (Some(timeline), Policy::Read) if location.as_local().is_none() => timeline.wording.budget = Budget::SMALL,
        (Some(timeline), Policy::Check) => timeline.wording.has_flags = false,
        (Some(timeline), Policy::Cluster) if request.selection.is_latest() => timeline.skip_bad_backups(),
        _ => {}
    }
    Ok(search)
}

/// Returns the highest revision in the repository of the source, which `--bump-revision` must exceed, or a warning.
fn highest_revision(
    search: &mut Search<'_>,
    Request { location, identities, policy, .. }: Request<'_>,
    progress: &dyn Progress,
) -> Result<(Option<SeenRevision>, Option<String>)> {
    let find = |survey: &mut Survey<'_>| {
        survey.add_changes()?;
        let path = survey.repository().location().to_path();
        let waiting = match policy {
            Policy::Member { peers: Some(peers), .. } => {
                survey.ask(|timeline| timeline.health().waiting_origin(peers.own_urls)).ok().flatten()
            }
            _ => None,
        };
        let waiting_cluster = waiting.map(|origin| origin.cluster_id);
        Ok(survey.ask(Timeline::highest_revision)?.map(|revision| SeenRevision { revision, path, waiting_cluster }))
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

/// Checks a plan by the policy. Returns warnings, and [`Chosen::time`].
fn review(survey: &mut Survey<'_>, plan: &mut Plan, request: Request<'_>) -> Result<(Vec<String>, Option<u64>)> {
    let (selection, verb) = (request.selection, request.policy.verb());
    if selection.is_latest() {
        survey.ask(|timeline| match request.policy {
            Policy::Cluster => timeline
                .adviser()
                .require_no_doubt(plan, verb)
                .and_then(|()| timeline.adviser().require_whole(plan, verb)),
            _ => timeline.adviser().require_newest(plan, verb),
        })??;
    }
    match request.policy {
        Policy::Read | Policy::Check => Ok((Vec::new(), None)),
        Policy::Member { peers: None, .. } => Ok((Vec::from_iter(review_backup(survey, plan, selection)?), None)),
        Policy::Member { peers: Some(peers), .. } => {
            if selection.is_latest() {
                join_waiting_cluster(survey, plan, peers);
            }
            let mut warnings = Vec::from_iter(review_backup(survey, plan, selection)?);
            if (selection.is_latest() && plan.changes.is_some()) || (peers.is_age && selection.revision.is_none()) {
                let fixed = match selection.time() {
                    Some(at) => format!("{REPEAT} {}", AT.text(&format_rfc3339(at))),
                    None => survey.ask(|timeline| timeline.adviser().advise_fixed(plan, REPEAT))?,
                };
                warnings.push(format!(
                    "this command can choose other data when it runs again, and members with different data form no \
                     cluster: {fixed}"
                ));
            }
            Ok((warnings, survey.ask(|timeline| timeline.adviser().history_time(plan))?))
        }
        Policy::Cluster => {
            let mut warnings = Vec::from_iter(review_backup(survey, plan, selection)?);
            if selection.is_latest() {
                warnings.extend(survey.ask(|timeline| timeline.health().warn_about_restore(plan))?);
            }
            Ok((warnings, Some(survey.ask(|timeline| timeline.fixed_time(plan))?)))
        }
    }
}

/// Refuses a bad backup, or returns a warning if it was chosen for a revision.
fn review_backup(survey: &mut Survey<'_>, plan: &Plan, selection: Selection) -> Result<Option<String>> {
    let stored = survey.timeline().stored(plan.backup).clone();
    // A failed read must not prevent a restore, but another file may still show that the backup is bad.
    let failure = survey.ask(|timeline| timeline.objection(plan.backup)).err();
    let failure = failure.as_ref().or(survey.timeline().read_error(plan.backup)).map(Error::to_string);
    Ok(match (survey.timeline().objection(plan.backup), failure) {
        (Some(objection), _) if plan.revision.is_none() || selection.is_latest() => {
            let advice = advise_instead_of(survey, plan.backup, selection.time());
            return Err(Error::invalid_argument(format!(
                "the newest backup is not used, because {objection}. To use it anyway, pass its path {} instead of the \
                 repository. {advice}",
                stored.location.quoted()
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

/// Changes the plan of the newest data, if that data is of a cluster that the same command has created on the other
/// members, and that still waits for this one. This member can join it only with the data that they have restored.
fn join_waiting_cluster(survey: &mut Survey<'_>, plan: &mut Plan, peers: Peers<'_>) {
    // A manifest that can't be read gives a warning later.
    let Ok(Some(origin)) = survey.ask(|timeline| timeline.health().waiting_origin(peers.own_urls)) else { return };
    let Origin { backup, cluster_id } = origin;
    let recorded = survey.ask(|timeline| timeline.plan_end(backup)).ok().filter(|end| end.changes.is_some());
    let (timeline, repository) = (survey.timeline(), survey.repository());
    let is_origin = |candidate: &Plan| {
        let source = Source::open(candidate, timeline, None, repository, survey.identities, survey.progress);
        source.and_then(|source| (peers.cluster_id)(&source)).is_ok_and(|id| id == cluster_id)
    };
    if let Some(found) = recorded.into_iter().chain([Plan::whole(backup)]).find(is_origin) {
        plan.warnings.push(format!(
            "the other members were restored from {}{}, and their cluster {cluster_id} waits for this one. So the same \
             data is used, and not the newest. For a new cluster from the newest backup, restore every member from {}",
            timeline.stored(backup).name,
            if found.changes.is_some() { " with its recorded changes" } else { "" },
            timeline.stored(plan.backup).location.quoted()
        ));
        (plan.backup, plan.revision, plan.changes) = (found.backup, found.revision, found.changes);
    }
}
