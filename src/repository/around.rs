//! Reads what the repository around the chosen data means for a write, even if the user has passed the path of a backup.

use super::search::Search;
use super::survey::Survey;
use super::timeline::{Among, Plan, Timeline};
use super::{Policy, Repository, Request, SeenRevision, StoredBackup};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;

#[derive(Default)]
pub(super) struct Around {
    /// The revision that a raised one must exceed.
    pub(super) highest: Option<SeenRevision>,
    /// The newest good backup.
    pub(super) newest: Option<StoredBackup>,
    /// The doubts about a backup that was named by its path, and a failure to list the repository.
    pub(super) problems: Problems,
}

impl Around {
    /// A repository that can't be listed must not prevent a restore, so the only error is [`Error::Interrupted`].
    pub(super) fn read(search: &mut Search<'_>, request: Request<'_>, progress: &dyn Progress) -> Result<Self> {
        let mut around = Self::default();
        if !request.selection.choice.is_written {
            return Ok(around);
        }
        let read = match (search.survey(), Repository::containing(request.location)) {
            (Some(survey), _) => around.add_newest(survey, request.policy),
            (None, None) => Ok(()),
            (None, Some((repository, file_name))) => {
                Survey::of_backups(&repository, request.identities, now_seconds(), progress).and_then(|mut survey| {
                    let read = around.add_newest(&mut survey, request.policy);
                    around.add_doubts(&mut survey, &file_name, request);
                    read
                })
            }
        };
        match (read, request.policy) {
            (Err(Error::Interrupted), _) => return Err(Error::Interrupted),
            (Err(error), Policy::Member { raises_revision: true, .. } | Policy::Cluster) => {
                let message = format!(
                    "the new revision was not compared with the revisions in the repository, which can't be listed: \
                     {error}"
                );
                around.problems.push(ProblemId::RevisionUnchecked, message);
            }
            _ => {}
        }
        Ok(around)
    }

    fn add_newest(&mut self, survey: &mut Survey<'_>, policy: Policy<'_>) -> Result<()> {
        let waiting = match policy {
            Policy::Read | Policy::Check => return Ok(()),
            Policy::Member { peers, .. } => peers.map(|peers| peers.own_urls),
            Policy::Cluster => None,
        };
        survey.add_changes()?;
        let path = survey.repository().location().to_path();
        let origin = waiting.and_then(|urls| survey.ask(|timeline| timeline.health().waiting_origin(urls)).ok()?);
        let waiting_cluster = origin.map(|origin| origin.cluster_id);
        self.highest =
            survey.ask(Timeline::highest_revision)?.map(|revision| SeenRevision { revision, path, waiting_cluster });
        // The backups of other tools would have to be read whole.
        if !survey.timeline().is_foreign() {
            let newest = survey.ask(|timeline| Some(timeline.stored(timeline.newest(Among::Good)?).clone()));
            self.newest = newest.ok().flatten();
        }
        Ok(())
    }

    /// The path of a backup is no proof of a choice, because it may only be that of the newest file.
    fn add_doubts(&mut self, survey: &mut Survey<'_>, file_name: &str, request: Request<'_>) {
        let (revision, verb) = (request.selection.revision, request.policy.verb());
        let Some(backup) = survey.timeline().find_archive(file_name) else { return };
        survey.timeline_mut().wording.has_flags = false;
        let find = |timeline: &Timeline| {
            let reset = Problems::from_iter(timeline.health().doubt_reset(backup, revision, verb));
            reset.and(timeline.adviser().doubt_member(&Plan::whole(backup), verb))
        };
        // After a failed read, the names of the files still show a reset.
        self.problems.extend(survey.ask(find).unwrap_or_else(|_| find(survey.timeline())));
    }
}
