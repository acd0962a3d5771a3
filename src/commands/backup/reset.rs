//! Warns if a new backup follows a reset, and leaves the marks that commands need to guess resets without a sample.

use std::path::Path;

use crate::base::clock::now_seconds;
use crate::base::error::Result;
use crate::base::problem::{Problem, ProblemId};
use crate::base::progress::NoProgress;
use crate::client::Connection;
use crate::repository::marks::MarkKind;
use crate::repository::{Admission, Repository, Survey, backup_name};
use crate::snapshot::file::Manifest;
use crate::storage::encryption::Identities;

/// What is known about resets before a backup is saved.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ResetCheck {
    is_behind: bool,
    pub(super) may_follow_reset: bool,
    /// True if the backup begins a new history. Only the recorded changes may show that its revision has fallen.
    pub(super) has_new_history: bool,
}

impl ResetCheck {
    /// Compares the revision of a new backup with the repository.
    pub(super) async fn new(admission: &Admission, manifest: &Manifest, connection: &Connection) -> Self {
        let revision = manifest.revision;
        let is_lower = |revision| (1..admission.last_revision).contains(&revision);
        // Another machine may have saved a later revision since this one was read. After a linearizable read, the member
        // has all revisions of that backup, unless the cluster has lost them.
        let is_behind = is_lower(revision)
            && !admission.has_new_id(&manifest.cluster_id)
            && connection.check_health(true).await.is_ok()
            && connection.status().await.is_ok_and(|status| is_lower(status.revision));
        Self { is_behind, may_follow_reset: admission.has_fall || is_lower(revision), has_new_history: false }
    }

    /// Returns a warning if the saved backup follows a reset.
    pub(super) fn finish(self, repository: &Repository, archive: &Path) -> Option<Problem> {
        let name = backup_name(archive);
        let explain = || -> Result<_> {
            if self.is_behind {
                repository.add_mark(&name, MarkKind::Reset)?;
            }
            let identities = Identities::default();
            let mut survey = Survey::of_own(repository, &identities, now_seconds(), &NoProgress)?;
            if let Some(backup) = survey.timeline().find_backup(&name) {
                for reset in survey.ask(|timeline| timeline.health().unmarked_repairs(backup))? {
                    repository.link_mark(&name, MarkKind::Repaired, &reset)?;
                }
            }
            // A fall stays in the names for as long as its backups do. That is no reason to list all changes each time.
            if !self.has_new_history && survey.ask(|timeline| timeline.health().reset_alarm())?.is_none() {
                return Ok(None);
            }
            // The old data ends with the last recorded change, and not with the last backup.
            let listed = survey.add_changes();
            let alarm = survey.ask(|timeline| timeline.health().reset_alarm())?;
            if alarm.is_some() { Ok(alarm) } else { listed.map(|()| None) }
        };
        match (self.may_follow_reset || self.has_new_history).then(explain)? {
            Ok(alarm) => alarm.map(|message| Problem::new(ProblemId::ClusterReset, message)),
            Err(error) => {
                let message = format!(
                    "can't check whether the cluster has lost its data, although it seems to have gone back: {error}; \
                     run 'dcos-etcdctl check'"
                );
                Some(Problem::new(ProblemId::ClusterNotChecked, message))
            }
        }
    }
}
