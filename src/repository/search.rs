//! The steps of [`choose`](super::choose()), which finds the [`Source`] for a location, `--at` and `--revision`.
//!
//! Some damage shows only when a file is used. Then `choose` passes the error to [`Search::reject`], and asks for the
//! next source. It has the same data from other files, or the search ends with an error that says what can be restored.

use std::cell::Cell;
use std::io;
use std::path::Path;

use super::catalog::parse_file_name;
use super::changes::gardener;
use super::history::HistoryId;
use super::source::open_base;
use super::survey::Survey;
use super::timeline::{Fact, FileState, LATEST, Plan};
use super::{Repository, Source, foreign};
use crate::base::clock::now_seconds;
use crate::base::error::{CHANGES_MISSING, Error, OTHER_HISTORY, Result, strip_errno};
use crate::base::option::{Choice, join};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::member::open_snapshot;
use crate::snapshot::file::data_dirs_in;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The data that is wanted from a snapshot file or a repository. The default is the newest data, which
/// includes the recorded changes of a repository.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// Unix time in seconds, [`LATEST`], or the result of [`HistoryId::to_time`].
    pub at: Option<u64>,
    /// Revision.
    pub revision: Option<i64>,
    /// The options that advice names.
    pub choice: Choice,
}

impl Selection {
    /// Returns the time, if `at` is one.
    pub fn time(self) -> Option<u64> {
        self.at.filter(|at| *at != LATEST && self.history().is_none())
    }

    /// Returns the history, if `at` names one.
    pub fn history(self) -> Option<HistoryId> {
        HistoryId::from_time(self.at?)
    }

    /// Returns whether the newest data is wanted, including recorded changes.
    pub fn is_latest(self) -> bool {
        self.at == Some(LATEST) && self.revision.is_none()
    }
}

/// A search for the wanted data.
pub(super) struct Search<'a> {
    location: &'a Location,
    selection: Selection,
    identities: &'a Identities,
    progress: &'a dyn Progress,
    /// `None` for a snapshot file.
    survey: Option<Survey<'a>>,
    /// The backup that the user has named, to which recorded changes are added.
    base: Option<usize>,
    /// The plan of the last source.
    plan: Option<Plan>,
    /// The backup of the plan, if it was verified to learn its revision.
    verified: Cell<Option<VerifiedSnapshot>>,
    /// What [`Self::look_for_other_data`] has found out about a second cluster.
    sharing: Option<Problem>,
}

impl<'a> Search<'a> {
    /// Lists the repository, if `location` is one. A backup in a repository with a later revision means this backup and
    /// the changes after it.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for a time and a single file, and for an `Incr` file. [`Error::Io`].
    pub(super) fn new(
        location: &'a Location,
        selection: Selection,
        identities: &'a Identities,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let (survey, base, plan, verified, sharing) = Default::default();
        let mut search = Self { location, selection, identities, progress, survey, base, plan, verified, sharing };
        let survey = Repository::detect(location).map(|repository| search.list(&repository)).transpose()?;
        if let Some(survey) = survey.filter(|survey| !means_data_dir(survey)) {
            if selection.revision.is_none() {
                search.selection.at.get_or_insert(LATEST);
            }
            search.survey = Some(survey);
        } else if let Some((name, dir)) = gardener::Name::locate(location).filter(|(name, _)| !name.is_full) {
            return Err(Error::invalid_argument(format!(
                "{location} is an Incr file of Gardener, so it has only the changes after a Full file. For the data at \
                 its end, pass {}",
                join(&[&dir.quoted(), &selection.choice.revision.number(name.last_revision)])
            )));
        } else if selection.at.is_some_and(|at| at != LATEST) {
            let is_dir = location.as_local().is_some_and(Path::is_dir);
            let kind = if is_dir { "stands for a data directory" } else { "is a single file" };
            return Err(Error::invalid_argument(format!(
                "{at} needs a repository, but {location} {kind}: omit {at}, or pass the repository",
                at = selection.choice.at
            )));
        } else if let Some((repository, name)) = search.find_later()? {
            // The user may have the right to read only this file. Then the revision is simply not in it.
            let survey = search.list(&repository).and_then(|mut survey| survey.add_changes().map(|()| survey));
            let survey = survey.ok().filter(|survey| survey.timeline().has_changes_before(u64::MAX));
            search.base = survey.as_ref().and_then(|survey| survey.timeline().find_archive(&name));
            search.survey = survey.filter(|_| search.base.is_some());
            search.survey.iter_mut().for_each(|survey| survey.timeline_mut().wording.names_repository = true);
        }
        Ok(search)
    }

    fn list(&self, repository: &Repository) -> Result<Survey<'a>> {
        let list_backups = || Survey::of_backups(repository, self.identities, now_seconds(), self.progress);
        let mut survey = Survey::with_status(repository, list_backups)?;
        if let Some(at) = self.selection.time() {
            survey.reach_back(at)?;
        }
        survey.timeline_mut().wording.choice = self.selection.choice;
        Ok(survey)
    }

    fn find_later(&self) -> Result<Option<(Repository, String)>> {
        let own = Repository::containing(self.location).and_then(|found| Some((parse_file_name(&found.1)?.1, found)));
        let found = own.or_else(|| {
            let (name, dir) = gardener::Name::locate(self.location)?;
            Some((name.last_revision, (Repository::open(&dir), self.location.file_name()?.to_owned())))
        });
        let Some((revision, (_, found))) =
            self.selection.revision.zip(found).filter(|(wanted, (named, _))| named < wanted)
        else {
            return Ok(None);
        };
        let reader = SnapshotReader::open_snapshot(self.location, self.identities, self.progress)?;
        Ok((reader.current_revision() < revision).then_some(found))
    }

    /// Returns the repository and the plan of the last source. Returns `None` for a snapshot file.
    pub(super) fn planned(&mut self) -> Option<(&mut Survey<'a>, &mut Plan)> {
        self.survey.as_mut().zip(self.plan.as_mut())
    }

    /// Returns the repository. Returns `None` for a snapshot file.
    pub(super) fn survey(&mut self) -> Option<&mut Survey<'a>> {
        self.survey.as_mut()
    }

    /// Returns the selection, with the default of the repository.
    pub(super) fn selection(&self) -> Selection {
        self.selection
    }

    /// Chooses the best files that were not rejected.
    pub(super) fn plan(&mut self) -> Result<()> {
        self.add_changes()?;
        self.choose()?;
        if self.selection.is_latest() {
            self.correct_revision()?;
        }
        Ok(())
    }

    fn add_changes(&mut self) -> Result<()> {
        let Some(survey) = &mut self.survey else { return Ok(()) };
        survey.add_changes().map_err(|error| match (error, survey.timeline().positions().next_back()) {
            // The user may have rights only for the backups.
            (Error::Io { action, path, source }, Some(newest)) if source.kind() == io::ErrorKind::PermissionDenied => {
                let backup = survey.timeline().stored(newest).location.quoted();
                let message = format!(
                    "{}. For the newest backup without the recorded changes, pass {backup} instead of the repository",
                    strip_errno(&source.to_string())
                );
                Error::Io { action, path, source: io::Error::new(source.kind(), message) }
            }
            (error, _) => error,
        })
    }

    /// Chooses again if Gardener's `Full` file has later data than the plan, which rests on the revision in its name.
    fn correct_revision(&mut self) -> Result<()> {
        let Some((survey, plan)) = self.survey.as_mut().zip(self.plan.as_ref()) else { return Ok(()) };
        let (timeline, backup) = (survey.timeline_mut(), plan.backup);
        if timeline.last_incr().is_none() {
            return Ok(());
        }
        let verified = match open_base(timeline.stored(backup), self.identities, self.progress) {
            Err(error @ (Error::Io { .. } | Error::Interrupted | Error::NoSpace { .. })) => return Err(error),
            // The search goes on as after any damage, when the files are opened.
            Err(_) => return Ok(()),
            Ok(verified) => verified,
        };
        let reached = verified.contents().current_revision();
        if reached > timeline.last_revision(plan) {
            timeline.learn([Fact::Reached(backup, reached)]);
            self.choose()?;
        }
        self.verified.set(self.plan.as_ref().filter(|plan| plan.backup == backup).map(|_| verified));
        Ok(())
    }

    fn choose(&mut self) -> Result<()> {
        self.verified.set(None);
        let Some(survey) = &mut self.survey else { return Ok(()) };
        let (selection, base) = (self.selection, self.base);
        survey.set_needs_keys(true);
        let planned = survey.ask(|timeline| timeline.select(selection, base))?;
        survey.set_needs_keys(false);
        let mut plan = planned?;
        if selection.revision.is_none() {
            let place = (survey.timeline().fixed_time(&plan), survey.timeline().last_revision(&plan));
            plan.warnings.extend(survey.warn_about_others(place, selection.time()));
            let timeline = survey.timeline();
            plan.warnings.extend(timeline.warn_about_unlisted(place, selection.time()));
            plan.warnings.extend(timeline.warn_about_quorum(&plan, selection.time()));
        }
        self.plan = Some(plan);
        Ok(())
    }

    /// Opens the files of the last [`Self::plan`].
    pub(super) fn open(&self) -> Result<Source> {
        let Some((survey, plan)) = self.survey.as_ref().zip(self.plan.as_ref()) else {
            let file = open_snapshot(self.location, self.identities, self.progress)?;
            return Ok(Source::File { file, revision: self.selection.revision });
        };
        Source::open(plan, survey.timeline(), self.verified.take(), survey.repository(), self.identities, self.progress)
    }

    /// Excludes the file that has caused an error with the last source, so that the next plan avoids it.
    ///
    /// # Errors
    /// The same error, if other files would not help.
    pub(super) fn reject(&mut self, error: Error) -> Result<()> {
        let Some((survey, plan)) = self.survey.as_mut().zip(self.plan.take()) else { return Err(error) };
        // Without a revision, another backup would have other data.
        if plan.revision.is_none() && !survey.timeline().skips_bad() {
            if survey.timeline().is_foreign() || !error.is_damage() {
                return Err(with_advice(error, survey.timeline().advise_older(plan.backup)));
            }
            // What has harmed one backup has often harmed more, so the next one is read before it is called good.
            let mut flaws = vec![(plan.backup, error.duplicate())];
            if let Err(Error::Interrupted) = survey.find_intact((0..plan.backup).rev(), &mut flaws) {
                return Err(Error::Interrupted);
            }
            survey.learn_flaws(flaws);
            return Err(with_advice(error, Some(advise_instead_of(survey, plan.backup, self.selection.time()))));
        }
        let (changes, archive) =
            (survey.repository().changes(), survey.timeline().stored(plan.backup).location.to_path());
        let files = plan.changes.as_ref().map_or(&[][..], |changes| &changes.files);
        let mismatch = |error| match &plan.changes {
            Some(changes) => Fact::Mismatch(plan.backup, changes.recording, error),
            None => Fact::Flaw(plan.backup, error),
        };
        let fact = match &error {
            Error::Corrupt { defects, .. }
                if defects.iter().any(|defect| matches!(defect.code, OTHER_HISTORY | CHANGES_MISSING)) =>
            {
                mismatch(error)
            }
            Error::Compacted { .. } if plan.changes.is_some() => mismatch(error),
            Error::Corrupt { path, .. } | Error::NotASnapshot { path, .. } | Error::NoKey { path, .. } => {
                match files.iter().find(|file| changes.path_of(file) == *path) {
                    Some(file) => Fact::File(*file, FileState::Flawed(error)),
                    None if *path == archive => Fact::Flaw(plan.backup, error),
                    None => return Err(error),
                }
            }
            _ => return Err(error),
        };
        survey.timeline_mut().learn([fact]);
        Ok(())
    }

    /// Reads what [`Self::warnings`] needs to name the data that the last plan leaves out: the changes of another
    /// timeline, the data before a reset, or that of a second cluster.
    pub(super) fn look_for_other_data(&mut self) -> Result<()> {
        let Some((survey, plan)) = self.survey.as_mut().zip(self.plan.as_ref()) else { return Ok(()) };
        let changes = if self.selection.is_latest() {
            survey.ask(|timeline| timeline.warn_about_other_changes(timeline.last_revision(plan), ""))
        } else {
            Ok(Problems::default())
        };
        self.sharing = survey.warn_about_sharing(Some(plan.backup));
        // The backups can show a reset even if the changes can't be read.
        let reset = survey.ask(|timeline| timeline.health().doubt_reset(plan.backup, plan.revision, ""));
        changes.and(reset).and(survey.ask(|timeline| timeline.adviser().doubt_member(plan, ""))).map(drop)
    }

    /// Returns the problems of the last source, which ends at `revision`. Reads no file of a repository. `looked` is the
    /// result of [`Self::look_for_other_data`]. `verb` begins advice, as in `restore every member with`.
    pub(super) fn warnings(&self, looked: &Result<()>, revision: i64, verb: &str) -> Problems {
        let Some((survey, plan)) = self.survey.as_ref().zip(self.plan.as_ref()) else {
            let warnings = self.warn_about_full(revision);
            if !warnings.is_empty() {
                return warnings;
            }
            // The repository is not advised: after a reset, or with a second cluster, its newest data is the wrong one.
            let found = Repository::containing(self.location).filter(|_| self.selection.is_latest());
            return Problems::of(
                ProblemId::DataLeftOut,
                found.map(|_| {
                    format!("no recorded changes are added to a single backup, so the data ends at revision {revision}")
                }),
            );
        };
        let (timeline, revision) = (survey.timeline(), plan.revision.unwrap_or(revision));
        // The path of a backup may only be that of the newest file, so it is no choice for a write.
        let is_chosen = timeline.wording.names_repository && !self.selection.choice.is_written;
        let reset = timeline.health().doubt_reset(plan.backup, plan.revision, verb).filter(|_| !is_chosen);
        let mut warnings = Problems::from_iter(reset).and(self.sharing.clone());
        warnings.extend(timeline.adviser().doubt_member(plan, verb));
        match looked {
            Err(error) => {
                let message = format!("can't check whether the repository has other data: {error}");
                warnings.push(ProblemId::ChoiceUnchecked, message);
            }
            Ok(()) if self.selection.is_latest() => warnings.extend(timeline.warn_about_other_changes(revision, verb)),
            Ok(()) => {}
        }
        warnings.extend(plan.warnings.iter().cloned());
        warnings.push_each(ProblemId::FileDamaged, timeline.adviser().warn_about_avoided_files(plan));
        warnings
    }

    fn warn_about_full(&self, revision: i64) -> Problems {
        let end = self.selection.revision.is_none().then_some(revision);
        Problems::of(ProblemId::DataLeftOut, foreign::warn_about_full(self.location, end, self.identities))
    }
}

/// Names the data that can be restored instead of a bad backup.
pub(super) fn advise_instead_of(survey: &mut Survey<'_>, bad: usize, at: Option<u64>) -> String {
    // Without the change files, an older backup can still be named.
    let _ = survey.add_changes();
    let advice = survey.ask(|timeline| timeline.adviser().advise_instead_of(bad, at));
    advice.unwrap_or_else(|error| format!("The search for an older good backup has failed: {error}"))
}

/// Adds a sentence to the message of an error that shows damage.
fn with_advice(error: Error, advice: Option<String>) -> Error {
    match advice {
        Some(advice) if matches!(error, Error::Corrupt { .. } | Error::NotASnapshot { .. }) => {
            error.with_advice(&advice)
        }
        _ => error,
    }
}

/// Returns whether a directory stands for a data directory in it, because it has no backups.
pub fn means_data_dir(survey: &Survey<'_>) -> bool {
    let path = survey.repository().location().as_local();
    survey.timeline().positions().is_empty() && path.is_some_and(|path| !data_dirs_in(path).is_empty())
}

/// One archive, without any changes after it.
pub struct Archive {
    /// The file.
    pub location: Location,
    /// Warnings about its choice.
    pub warnings: Problems,
    /// The advice in case the file is damaged.
    advice: Option<String>,
}

impl Archive {
    /// Adds the name of an older backup to an error that shows damage.
    pub fn explain(&self, error: Error) -> Error {
        with_advice(error, self.advice.clone())
    }
}

/// Returns the newest backup in a repository, or `location` itself if it is a file.
pub fn newest_archive(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<Archive> {
    let mut search = Search::new(location, Selection::default(), identities, progress)?;
    search.selection = Selection::default();
    search.choose()?;
    let Some((survey, plan)) = search.planned() else {
        let named = gardener::Name::locate(location).map(|(name, _)| name.last_revision);
        let mut warnings = named.map_or_default(|named| search.warn_about_full(named));
        warnings.extend(location.warnings());
        return Ok(Archive { location: location.clone(), warnings, advice: None });
    };
    let reset = survey.ask(|timeline| timeline.health().warn_about_reset(plan, "pass"))?;
    plan.warnings.push_each(ProblemId::EmptiedCluster, reset);
    plan.warnings.extend(survey.warn_about_sharing(Some(plan.backup)));
    let timeline = survey.timeline();
    Ok(Archive {
        location: timeline.stored(plan.backup).location.clone(),
        warnings: plan.warnings.clone(),
        advice: timeline.advise_older(plan.backup),
    })
}
