//! Ends a recorder, and decides whether the repository has all changes up to the stop.
//!
//! A stop is successful only if the cluster was asked for its newest revision after the request to stop, and this
//! revision is written and has a backup. A cluster that does not answer is a failure too: it may be down, or it may
//! accept writes from clients that still reach it.

use std::time::Duration;

use tokio::time::timeout;

use super::Recorder;
use crate::base::error::{Error, Result};
use crate::commands::record::RecordingReport;
use crate::commands::record::writer::WrittenFiles;

/// Time after the request to stop at which requests to the cluster are dropped, whatever their own time limits are.
const MAX_RECEIVE_TIME: Duration = Duration::from_secs(20);

/// Time after the request to stop in which the last changes can be written. The grace periods in `deploy/` are longer.
pub(super) const MAX_STOP_TIME: Duration = Duration::from_mins(1);

/// Time in which the last changes can be written after an error that ends the recorder.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

impl Recorder {
    /// Records changes until the progress callback cancels the recorder. Then writes the last changes.
    pub(in crate::commands::record) async fn run(mut self) -> Result<RecordingReport> {
        let progress = self.progress.clone();
        let received = tokio::select! {
            received = Box::pin(self.receive()) => Some(received),
            () = progress.wait_after_request(MAX_RECEIVE_TIME) => None,
        };
        match received {
            Some(Ok(())) => {}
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
        let write = async {
            tokio::select! {
                finished = self.writer.finish() => finished.err(),
                () = progress.wait_after_request(self.max_stop_time) => None,
            }
        };
        let (writer_error, last_backup) = tokio::join!(write, self.backups.wait_for_last(&self.builder.position));
        if let Some(revision) = last_backup {
            self.mark_backed_up(revision);
        }
        let written = self.writer.written();
        let reasons: Vec<String> = match writer_error {
            Some(error) => vec![error.to_string()],
            None => [self.recording_problem(), self.write_problem(&written)].into_iter().flatten().collect(),
        };
        if reasons.is_empty() {
            return Ok(written.report);
        }
        let saved_revision = self.restorable.map(|(number, revision)| revision.max(written.last_revision(number)));
        Err(Error::UnsavedChanges { path: self.location.to_path(), saved_revision, reason: reasons.join("; ") })
    }

    /// Returns why the received changes do not reach up to the stop, or can't be restored.
    fn recording_problem(&self) -> Option<String> {
        let (position, cause) = (&self.builder.position, self.failures.describe());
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
