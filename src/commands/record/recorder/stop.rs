//! Ends a recorder, and decides whether the repository has all changes up to the stop.
//!
//! A stop is successful if the cluster was asked for its newest revision after the request to stop, and this revision
//! is written and has a backup. If the cluster is shown to be down, the last revision that was read from it counts. A
//! cluster that is only silent is a failure: it may accept writes from clients that still reach it.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use super::Recorder;
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::problem::ProblemId;
use crate::client::{ClusterAccess, EndpointConnector, EndpointUrl};
use crate::commands::record::Notice;
use crate::commands::record::RecordingReport;
use crate::commands::record::writer::WrittenFiles;

/// Time after the request to stop at which requests to the cluster are dropped, whatever their own time limits are.
const MAX_RECEIVE_TIME: Duration = Duration::from_secs(20);

/// Time limit for the check whether the cluster is down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after the request to stop in which the last changes can be written. The grace periods in `deploy/` are longer.
pub(super) const MAX_STOP_TIME: Duration = Duration::from_mins(1);

/// Time in which the last changes can be written after an error that ends the recorder.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

impl Recorder {
    /// Records changes until the progress callback cancels the recorder. Then writes the last changes.
    pub(in crate::commands::record) async fn run(mut self) -> Result<RecordingReport> {
        let progress = self.progress.clone();
        let received = tokio::select! {
            received = Box::pin(self.receive_up_to_stop()) => Some(received),
            () = progress.wait_after_request(MAX_RECEIVE_TIME) => None,
        };
        let has_answered = self.final_revision.is_some();
        match received {
            Some(Ok(())) => Box::pin(self.accept_halted_cluster()).await,
            // The result of the writer has the cause of this error.
            Some(Err(_)) if self.writer.has_ended() => {}
            Some(Err(error)) => {
                // Without a backup, the last changes could not be restored.
                if self.builder.position.has_backup {
                    let _ = timeout(LAST_WRITE_TIMEOUT, self.writer.finish()).await;
                }
                return Err(error);
            }
            None => {
                // The dropped future may have held received changes, so the stop can't be successful.
                self.final_revision = None;
                // Changes that are discarded or not written are noticed below.
                self.end_watch(None);
            }
        }
        // The time of an earlier answer could overwrite the newer status of another recorder.
        if has_answered && self.recording_problem().is_none() {
            let (newest, read_at) = self.last_read;
            self.builder.position.await_revision(newest, read_at);
            self.builder.add_status();
            self.pass_ready();
        }
        let write = async {
            tokio::select! {
                finished = self.writer.finish() => finished.err(),
                () = progress.wait_after_request(self.max_stop_time) => None,
            }
        };
        let (writer_error, last_backup) = tokio::join!(write, self.backups.wait_for_last());
        if let Some(report) = last_backup {
            self.note_backup(&report);
        }
        let written = self.writer.written();
        let problems = [self.recording_problem(), self.write_problem(&written)];
        let reasons: Vec<String> = problems.into_iter().flatten().collect();
        if reasons.is_empty() {
            if let Some(error) = writer_error {
                (self.notify)(
                    Notice::Warning(ProblemId::Store),
                    format!("warning: the status of the recording was not updated: {error}"),
                );
            }
            return Ok(written.report);
        }
        let reasons = writer_error.map_or(reasons, |error| vec![error.to_string()]);
        let saved_revision = self.restorable.map(|(number, revision)| revision.max(written.last_revision(number)));
        Err(Error::UnsavedChanges { path: self.location.to_path(), saved_revision, reason: reasons.join("; ") })
    }

    /// A recorder without a backup is cancelled at once. If the first backup was complete by then, the changes up to the
    /// stop are still received.
    async fn receive_up_to_stop(&mut self) -> Result<()> {
        Box::pin(self.receive()).await?;
        if !self.has_started
            && let Some(report) = self.backups.wait_for_last().await
        {
            self.note_backup(&report);
            Box::pin(self.receive()).await?;
        }
        Ok(())
    }

    /// Takes the last revision that was read as the final one, if the cluster can accept no write any more.
    async fn accept_halted_cluster(&mut self) {
        let is_unanswered = self.progress.is_requested() && self.final_revision.is_none();
        if !is_unanswered || self.failures.has_missed_cluster || !self.is_cluster_halted().await {
            return;
        }
        let (newest, read_at) = self.last_read;
        self.final_revision = Some(newest);
        if self.recording_problem().is_none() {
            let message = format!(
                "warning: the cluster is down, and has last answered at {}; the recording ends at revision {}, and it \
                 could not be checked whether the cluster had a later one",
                format_rfc3339(read_at / 1000),
                self.builder.position.covered()
            );
            (self.notify)(Notice::Warning(ProblemId::RecordingInterrupted), message);
        }
    }

    /// Returns whether each endpoint and each member is down, or has no leader and no unrecorded revision.
    async fn is_cluster_halted(&self) -> bool {
        // A login needs a leader.
        let access = ClusterAccess { user: None, ..self.options.backup.access.clone() };
        let Ok(connector) = EndpointConnector::new(&access) else { return false };
        let advertised = self.members.iter().flat_map(|member| &member.client_urls);
        let Ok(urls) = advertised.map(|url| connector.parse_endpoint(url)).collect::<Result<Vec<_>>>() else {
            return false;
        };
        let covered = self.builder.position.covered();
        let probes = urls.iter().chain(connector.endpoints()).map(|url| is_member_halted(&connector, url, covered));
        !urls.is_empty() && timeout(PROBE_TIMEOUT, join_all(probes)).await.is_ok_and(|all| !all.contains(&false))
    }

    /// Returns why the received changes do not reach up to the stop, or can't be restored.
    fn recording_problem(&self) -> Option<String> {
        let (position, cause) = (&self.builder.position, self.failures.describe());
        if self.failures.is_locked_out() {
            return Some(format!("the cluster keeps denying the login ({cause})"));
        }
        if position.cluster_id.is_empty() {
            return Some(format!("the recorder has not connected to the cluster ({cause})"));
        }
        if position.lacks_changes() {
            return Some("the last received changes were discarded, because etcd may have left out deletions".into());
        }
        if let Some(gap) = &self.gap {
            return Some(format!("there is no backup after the last gap ({})", gap.message));
        }
        if !position.has_backup {
            let problem = if self.has_started {
                "there is no backup after the last gap"
            } else {
                "the first backup was not complete"
            };
            return Some(self.backups.failure.as_ref().map_or(problem.to_owned(), |why| format!("{problem} ({why})")));
        }
        match self.final_revision {
            None => Some(format!("the newest revision of the cluster could not be read ({cause})")),
            Some(newest) if newest > position.covered() => Some(format!(
                "the cluster is at revision {newest}, but only the revisions up to {} were received ({cause})",
                position.last_revision
            )),
            Some(_) => None,
        }
    }

    /// Returns why received changes are not in the repository.
    fn write_problem(&self, written: &WrittenFiles) -> Option<String> {
        let (number, received) = self.writer.last_pushed?;
        let cause = written.failure.as_deref().unwrap_or("the write has not ended in time");
        (written.last_revision(number) < received)
            .then(|| format!("the changes up to revision {received} were received, but not written ({cause})"))
    }
}

/// Returns whether no server listens at `url`, or one without a leader that has no revision after `covered`.
async fn is_member_halted(connector: &EndpointConnector, url: &EndpointUrl, covered: i64) -> bool {
    match Box::pin(connector.connect(url)).await {
        Ok(connection) => connection.status().await.is_ok_and(|one| one.leader == 0 && one.revision <= covered),
        Err(failure) => failure.is_server_absent(),
    }
}
