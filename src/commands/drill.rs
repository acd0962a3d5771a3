//! Chooses the data that a drill tests. The drill itself is in the Python package, which starts the servers.

use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::hex::random_u64;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::repository::timeline::{Among, BackupProblem, Plan, Range, Timeline, is_future};
use crate::repository::{Expected, Policy, Repository, Request, Selection, StoredBackup, Survey, means_data_dir, read};
use crate::snapshot::file::SnapshotFile;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The data of a drill. Each restore with these arguments gives the same data, even if the repository grows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrillPlan {
    /// A snapshot file, or the repository.
    pub location: Location,
    /// Name of the tested backup. `None` if the data of a moment is tested.
    pub backup: Option<String>,
    /// Unix time of this moment in seconds.
    pub at: Option<u64>,
    /// Revision of this moment.
    pub revision: Option<i64>,
    /// Unix time up to which the data has all changes, if that is known.
    pub data_time: Option<u64>,
    /// The revision that is named if the data of `at` can't be restored.
    pub likely_revision: Option<i64>,
    /// True if the revision was recorded. Then the drill fails if the restore does not find it.
    pub is_recorded: bool,
    /// True if the data is another tool's, so that no result is stored.
    pub is_foreign: bool,
    /// The corruption that cuts the newest data short. The drill then fails without a restore.
    pub failure: Option<String>,
    /// Warnings about the choice of the backup.
    pub warnings: Problems,
}

impl DrillPlan {
    fn of(location: &Location) -> Self {
        let location = location.clone();
        Self {
            location,
            backup: None,
            at: None,
            revision: None,
            data_time: None,
            likely_revision: None,
            is_recorded: false,
            is_foreign: false,
            failure: None,
            warnings: Problems::default(),
        }
    }
}

/// Plans the drill of a repository. With `is_random`, a random revision that can be restored is chosen.
pub fn plan(
    repository: &Repository,
    selection: Selection,
    is_random: bool,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<DrillPlan> {
    let random = is_random.then(random_u64);
    let mut survey = Survey::new(repository, identities, now_seconds(), progress)?;
    if means_data_dir(&survey) && !is_random {
        let (location, at, revision) = (repository.location(), selection.time(), selection.revision);
        return Ok(DrillPlan {
            backup: Some(location.to_string()),
            at,
            revision,
            is_foreign: true,
            ..DrillPlan::of(location)
        });
    }
    if let Some(at) = selection.time() {
        survey.reach_back(at)?;
    }
    let choose = |timeline: &Timeline| choose(timeline, repository.location(), selection, random);
    let plan = survey.confirmed(|survey| survey.ask(choose)?, Result::is_err)?;
    let is_foreign = survey.timeline().is_foreign();
    let is_newest = !is_random && selection.time().is_none() && selection.revision.is_none();
    if is_newest && plan.is_recorded && !is_foreign {
        require_restorable(repository.location(), selection, identities, progress)?;
    }
    let is_latest = is_newest && selection.history().is_none();
    // The drill itself meets a file that can't be read, and has the advice for it.
    let data_time = survey.ask(|timeline| find_time(timeline, &plan, is_latest)).unwrap_or_default();
    Ok(DrillPlan { data_time, is_foreign, ..plan })
}

/// Returns the time of the planned data. For the newest data, that is the time which `check` reports as restorable.
fn find_time(timeline: &Timeline, plan: &DrillPlan, is_latest: bool) -> Option<u64> {
    if plan.failure.is_some() {
        None
    } else if is_latest && timeline.newest(Among::All) == timeline.newest(Among::GoodWithQuorum) {
        timeline.restorable_until()
    } else if let Some(name) = &plan.backup {
        timeline.data_time(&Plan::whole(timeline.find_backup(name)?))
    } else if let Some(revision) = plan.revision {
        timeline.data_time(&timeline.plan_revision(revision, plan.at, None).ok()?)
    } else {
        plan.at
    }
}

/// Fails if a restore refuses the data once it has added the changes. The restores of a drill name their revision, so
/// they are not refused.
fn require_restorable(
    location: &Location,
    selection: Selection,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<()> {
    let policy = Policy::Member { raises_revision: false, verb: "pass", peers: None };
    match read(Request { location, selection, identities, policy, salvage: None }, false, progress) {
        Err(error @ (Error::NeedsChoice { .. } | Error::Interrupted)) => Err(error),
        // The drill finds the other errors itself, and stores those that are damage.
        _ => Ok(()),
    }
}

/// Returns the repository that lists an archive, and its backup. Returns `None` for other files.
pub fn find_backup(archive: &Location, progress: &dyn Progress) -> Result<Option<(Location, StoredBackup)>> {
    let Some((repository, name)) = Repository::containing(archive) else { return Ok(None) };
    let identities = Identities::default();
    let mut survey = Survey::of_catalog(&repository, &identities, now_seconds(), progress)?;
    let Some(backup) = survey.timeline().find_archive(&name) else { return Ok(None) };
    survey.ask(|timeline| timeline.is_good(backup))?;
    Ok(Some((repository.location().clone(), survey.timeline().described(backup))))
}

/// Marks a backup in its repository as corrupt, see [`Survey::mark_corrupt`].
pub fn mark_corrupt(archive: &Location, failure: &str, progress: &dyn Progress) -> Result<()> {
    let unlisted = || Error::invalid_argument("it is not a backup in a repository");
    let (repository, name) = Repository::containing(archive).ok_or_else(unlisted)?;
    let identities = Identities::default();
    let mut survey = Survey::of_catalog(&repository, &identities, now_seconds(), progress)?;
    let backup = survey.timeline().find_archive(&name).ok_or_else(unlisted)?;
    survey.mark_corrupt(backup, failure)
}

/// Finds the corruption that the restores of a drill would hide. Returns warnings.
///
/// A backup is restored by its path, which accepts any valid archive: so it is compared with its name and manifest. A
/// point in time is restored from an older backup if its own is corrupt: so this backup is read, and marked.
pub fn check_source(
    location: &Location,
    selection: Selection,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<Problems> {
    let Some(repository) = Repository::detect(location) else {
        if let Some(expected) = Expected::read(location) {
            match SnapshotFile::open(location, identities) {
                // A flipped bit in the header of an encrypted file looks like a wrong key.
                Err(error @ Error::NoKey { .. }) => return expected.check_bytes(progress).and(Err(error)),
                file => expected.check_manifest(file?.manifest())?,
            }
        }
        return Ok(Problems::default());
    };
    let mut survey = Survey::new(&repository, identities, now_seconds(), progress)?;
    let is_moment = selection.revision.is_some() || selection.time().is_some();
    let plan = survey.ask(|timeline| is_moment.then(|| timeline.select(selection, None).ok())?)?;
    let mut flaws = Vec::new();
    // The restore reports all other errors, with its own advice.
    if let Err(Error::Interrupted) = survey.find_intact(plan.map(|plan| plan.backup), &mut flaws) {
        return Err(Error::Interrupted);
    }
    survey.learn_flaws(flaws);
    Ok(Problems::of(ProblemId::MarkNotStored, survey.mark_flaws(survey.timeline().positions())))
}

/// Opens the snapshot of a dry run, without checking its data. [`plan`] has already read a repository.
pub fn open_source(location: &Location, identities: &Identities) -> Result<()> {
    if Repository::detect(location).is_none() {
        SnapshotFile::open(location, identities)?;
    }
    Ok(())
}

fn choose(timeline: &Timeline, repository: &Location, selection: Selection, random: Option<u64>) -> Result<DrillPlan> {
    let (moment, at) = (DrillPlan::of(repository), selection.time());
    if selection.history().is_some() {
        // The path of a backup stands for its history.
        let Plan { backup, revision, warnings, .. } = timeline.select(selection, None)?;
        let stored = timeline.stored(backup);
        let backup = revision.is_none().then(|| stored.name.clone());
        return Ok(DrillPlan {
            backup,
            revision,
            is_recorded: revision.is_some(),
            warnings,
            ..DrillPlan::of(&stored.location)
        });
    }
    if let Some((revision, end)) = random.and_then(|random| pick(&timeline.restorable(), random)) {
        // The end of a range chooses its history. Revisions that were received late can be later than it.
        let at = Some(end).filter(|end| timeline.plan_revision(revision, Some(*end), None).is_ok());
        return Ok(DrillPlan { at, revision: Some(revision), is_recorded: true, ..moment });
    }
    if let Some(revision) = selection.revision {
        // With a time, a recorded revision can also be missing because it is later.
        let is_recorded = at.is_none() && timeline.is_recorded(revision);
        return Ok(DrillPlan { at, revision: Some(revision), is_recorded, ..moment });
    }
    match at {
        None => plan_newest(timeline, repository),
        Some(at) if timeline.has_changes_before(at) => {
            Ok(DrillPlan { at: Some(at), likely_revision: timeline.guess_revision(at), ..moment })
        }
        Some(_) => plan_backup(timeline, repository, timeline.review_foreign(timeline.plan_backup(at)?, at)?),
    }
}

/// Plans the data that a restore takes by default. An error means that no drill is possible, so that no result is stored.
fn plan_newest(timeline: &Timeline, repository: &Location) -> Result<DrillPlan> {
    let (plan, moment) = (timeline.select_newest()?, DrillPlan::of(repository));
    timeline.adviser().require_no_reset(&plan, "pass")?;
    timeline.adviser().require_no_doubt(&plan, "pass")?;
    if let Some(shortfall) = timeline.adviser().shortfall(&plan) {
        let revision = shortfall.revision;
        return match timeline.adviser().refuse_shortfall(shortfall, "pass") {
            error if error.is_damage() => Ok(DrillPlan { revision, failure: Some(error.to_string()), ..moment }),
            // A missing file may still be written or copied, and the alert of a stored failure would outlast that.
            error => Err(error),
        };
    }
    // If one of Gardener's files is missing, the drill fails, and does not test older data instead.
    let unreached = timeline.last_incr().map(|file| file.last_revision).filter(|last| plan.revision < Some(*last));
    let Some(revision) = unreached.or(plan.revision) else { return plan_backup(timeline, repository, plan) };
    require_readable(timeline, plan.backup)?;
    // The time chooses the timeline. The restore looks only at the files up to it.
    let at = Some(timeline.fixed_time(&plan)).filter(|at| unreached.is_none() && !is_future(*at, timeline.now()));
    let hides_reset = timeline.last_incr().is_some() && at.is_some_and(|at| timeline.is_before_reset(at));
    let warnings =
        Problems::of(ProblemId::ClusterReset, hides_reset.then(|| timeline.health().reset_alarm()).flatten());
    Ok(DrillPlan { at, revision: Some(revision), is_recorded: true, warnings, ..moment })
}

/// Plans the drill of a whole backup, which is restored by its path.
fn plan_backup(timeline: &Timeline, repository: &Location, plan: Plan) -> Result<DrillPlan> {
    let stored = timeline.stored(plan.backup);
    // The backup may still be copied, so it is not marked as bad.
    if timeline.problem(plan.backup) == Some(BackupProblem::Incomplete) {
        let message = format!(
            "the newest backup {} was not tested, because its archive or its manifest is incomplete. {}",
            stored.name,
            timeline.adviser().advise_instead_of(plan.backup, None)
        );
        return Err(Error::NeedsChoice { path: repository.to_path(), message });
    }
    require_readable(timeline, plan.backup)?;
    let reset = Problems::of(ProblemId::EmptiedCluster, timeline.health().warn_about_reset(&plan, "pass"));
    let sharing = Problems::of(ProblemId::SecondCluster, timeline.health().warn_about_sharing(plan.backup));
    let warnings = plan.warnings.and(reset).and(sharing);
    Ok(DrillPlan { backup: Some(stored.name.clone()), warnings, ..DrillPlan::of(&stored.location) })
}

/// Fails if the store refuses a backup, which may be good.
fn require_readable(timeline: &Timeline, backup: usize) -> Result<()> {
    let error = (!timeline.is_good(backup)).then(|| timeline.read_error(backup)).flatten();
    error.map_or(Ok(()), |error| {
        let source = std::io::Error::other(format!("it was not tested, and no result was stored: {error}"));
        Err(Error::io("testing", &timeline.stored(backup).location.to_path())(source))
    })
}

/// Returns the revision at a random position in all ranges, and the end of its range.
fn pick(ranges: &[Range], random: u64) -> Option<(i64, u64)> {
    let len = |range: &Range| range.last_revision.abs_diff(range.first_revision) + 1;
    let mut position = random.checked_rem(ranges.iter().map(len).fold(0, u64::saturating_add))?;
    for range in ranges {
        match position.checked_sub(len(range)) {
            Some(rest) => position = rest,
            None => return Some((range.first_revision.saturating_add_unsigned(position), range.ended_at)),
        }
    }
    None
}
