//! The only way from a location, `--at` and `--revision` to the data that a command reads or restores.
//!
//! Without them, a repository means its newest data, with the recorded changes. That data is refused if it is cut short,
//! if it follows a reset that nobody has accepted, or if another timeline has a later backup.

use std::path::PathBuf;

use super::around::Around;
use super::search::{Search, Selection, advise_instead_of};
use super::survey::{Budget, Survey};
use super::timeline::{LATEST, Origin, Plan};
use super::{Source, StoredBackup};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::option::{AT, SALVAGE};
use crate::base::problem::{Problem, ProblemId, Problems};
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
    /// not refused, so that the plan can show it as a risk.
    Cluster,
}

impl Policy<'_> {
    pub(super) fn verb(self) -> &'static str {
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
#[derive(Clone, Copy)]
pub struct Findings<'a> {
    /// Its highest revision, if the policy needs that.
    pub highest: Option<&'a SeenRevision>,
    /// Its newest good backup, likewise.
    pub newest: Option<&'a StoredBackup>,
    /// Returns the problems of the choice, for data that ends at this revision.
    pub problems: &'a dyn Fn(i64) -> Problems,
}

/// The result of [`choose`].
pub struct Chosen<T> {
    /// What the command has made of the data.
    pub value: T,
    /// For a member with peers, the time that selects its history. For a cluster, the time of its data.
    pub time: Option<u64>,
    /// See [`super::timeline::Timeline::data_time`]. Only a member that is restored from a repository gets it.
    pub data_time: Option<u64>,
}

/// Chooses the data, and passes it to `consume`.
///
/// If that finds a damaged file, it is called again with the same data from other files.
pub fn choose<'a, T>(
    request: Request<'a>,
    progress: &'a dyn Progress,
    mut consume: impl FnMut(Source, Findings<'_>) -> Result<T>,
) -> Result<Chosen<T>> {
    let Request { location, selection, identities, .. } = request;
    let Some(options) = request.salvage else {
        return search(request, progress, consume).map_err(|error| advise_salvage(error, location));
    };
    if selection.at.is_some_and(|at| at != LATEST) {
        return Err(Error::invalid_argument(format!("{AT} needs a repository, and {SALVAGE} a data directory")));
    }
    let file = salvage(location, options, identities, progress)?;
    let findings = Findings { highest: None, newest: None, problems: &|_| Problems::default() };
    let value = consume(Source::File { file, revision: selection.revision }, findings)?;
    Ok(Chosen { value, time: None, data_time: None })
}

fn search<'a, T>(
    mut request: Request<'a>,
    progress: &'a dyn Progress,
    mut consume: impl FnMut(Source, Findings<'_>) -> Result<T>,
) -> Result<Chosen<T>> {
    let mut search = begin(&mut request, progress)?;
    let around = Around::read(&mut search, request, progress)?;
    let is_member = matches!(request.policy, Policy::Member { .. });
    let (is_guarded, verb) = (!matches!(request.policy, Policy::Read), request.policy.verb());
    loop {
        search.plan()?;
        let (reviewed, time) = match search.planned() {
            Some((survey, plan)) => match review(survey, plan, request) {
                Err(Error::NeedsChoice { .. }) if survey.add_missed_changes() => continue,
                reviewed => reviewed?,
            },
            None => (Problems::default(), None),
        };
        let planned = search.planned().filter(|_| is_member);
        let data_time = planned.and_then(|(survey, plan)| survey.ask(|timeline| timeline.data_time(plan)).ok()?);
        let looked = search.look_for_other_data();
        let guard = match search.planned().filter(|_| is_guarded && request.selection.is_latest()) {
            Some((survey, plan)) => survey.ask(|timeline| timeline.adviser().guard_keys(plan, verb))?,
            None => None,
        };
        let problems = |revision| {
            let of_choice = reviewed.clone().and(search.warnings(&looked, revision, verb));
            of_choice.and(around.problems.clone()).and(request.location.warnings())
        };
        let findings =
            Findings { highest: around.highest.as_ref(), newest: around.newest.as_ref(), problems: &problems };
        match search.open().and_then(|source| consume(source.guard_keys(guard), findings)) {
            Ok(value) => return Ok(Chosen { value, time, data_time }),
            Err(error) => search.reject(error)?,
        }
    }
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
    let chosen = choose(request, progress, |source, found| {
        let (backup, has_changes) = match &source {
            Source::File { .. } => (None, false),
            Source::Backup { stored, .. } => (Some(stored.clone()), false),
            Source::BackupWithChanges(composite) => (Some(composite.stored.clone()), true),
        };
        let revision = source.revision_in_file();
        let reader = source.into_reader(keep_history, progress)?;
        let problems = (found.problems)(reader.current_revision());
        Ok(OpenData { reader: reader.with_warnings(problems), revision, backup, has_changes })
    })?;
    let data = chosen.value;
    data.reader.resolve_revision(data.revision)?;
    Ok(data)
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

/// Checks a plan by the policy. Returns warnings, and [`Chosen::time`].
fn review(survey: &mut Survey<'_>, plan: &mut Plan, request: Request<'_>) -> Result<(Problems, Option<u64>)> {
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
        Policy::Read | Policy::Check => Ok((Problems::default(), None)),
        Policy::Member { peers: None, .. } => Ok((Problems::from_iter(review_backup(survey, plan, selection)?), None)),
        Policy::Member { peers: Some(peers), .. } => {
            if selection.is_latest() {
                join_waiting_cluster(survey, plan, peers);
            }
            let mut warnings = Problems::from_iter(review_backup(survey, plan, selection)?);
            if (selection.is_latest() && plan.changes.is_some()) || (peers.is_age && selection.revision.is_none()) {
                let fixed = match selection.time() {
                    Some(at) => format!("{REPEAT} {}", AT.text(&format_rfc3339(at))),
                    None => survey.ask(|timeline| timeline.adviser().advise_fixed(plan, REPEAT))?,
                };
                warnings.push(ProblemId::ChoiceNotFixed, format!(
                    "this command can choose other data when it runs again, and members with different data form no \
                     cluster: {fixed}"
                ));
            }
            Ok((warnings, survey.ask(|timeline| timeline.adviser().history_time(plan))?))
        }
        Policy::Cluster => {
            let mut warnings = Problems::from_iter(review_backup(survey, plan, selection)?);
            if selection.is_latest() {
                warnings.push_each(
                    ProblemId::OtherTimeline,
                    survey.ask(|timeline| timeline.health().warn_about_restore(plan))?,
                );
            }
            Ok((warnings, Some(survey.ask(|timeline| timeline.fixed_time(plan))?)))
        }
    }
}

/// Refuses a bad backup, or returns a warning if it was chosen for a revision.
fn review_backup(survey: &mut Survey<'_>, plan: &Plan, selection: Selection) -> Result<Option<Problem>> {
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
        (Some(objection), _) => Some(Problem::new(
            ProblemId::BackupBad,
            format!("the data comes from the backup {}, although {objection}; see 'dcos-etcdctl list'", stored.name),
        )),
        (None, Some(error)) => {
            let message = format!("can't check whether the backup {} is marked as bad: {error}", stored.name);
            Some(Problem::new(ProblemId::ChoiceUnchecked, message))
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
        plan.warnings.push(ProblemId::DataLeftOut, format!(
            "the other members were restored from {}{}, and their cluster {cluster_id} waits for this one. So the same \
             data is used, and not the newest. For a new cluster from the newest backup, restore every member from {}",
            timeline.stored(backup).name,
            if found.changes.is_some() { " with its recorded changes" } else { "" },
            timeline.stored(plan.backup).location.quoted()
        ));
        (plan.backup, plan.revision, plan.changes) = (found.backup, found.revision, found.changes);
    }
}
