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
const MAX_WRITE_TIME_AFTER_ERROR: Duration = Duration::from_secs(10);

impl Recorder {
    /// Records changes until the progress callback cancels the recorder. Then writes the last changes.
    pub(in crate::commands::record) async fn record_until_cancelled(mut self) -> Result<RecordingReport> {
        let progress = self.progress.clone();
        let received = tokio::select! {
            received = Box::pin(self.receive_until_cancelled()) => Some(received),
            () = progress.wait_after_request(MAX_RECEIVE_TIME) => None,
        };
        match received {
            Some(Ok(())) => {}
            // The result of the writer has the cause of this error.
            Some(Err(_)) if self.writer.has_ended() => {}
            Some(Err(error)) => {
                // Without a backup, the last changes could not be restored.
                if self.position.as_ref().is_some_and(|position| position.has_backup) {
                    let _ = timeout(MAX_WRITE_TIME_AFTER_ERROR, self.writer.finish(&mut self.unqueued_file)).await;
                }
                return Err(error);
            }
            None => {
                // The dropped future may have held received changes, so the stop can't be successful.
                self.final_revision_to_record = None;
                // Changes that are discarded or not written are noticed below.
                let _ = Box::pin(self.complete_and_queue_unfinished_file(None)).await;
            }
        }
        let write = async {
            tokio::select! {
                finished = self.writer.finish(&mut self.unqueued_file) => finished.err(),
                () = progress.wait_after_request(self.max_stop_time) => None,
            }
        };
        let (writer_error, last_backup) = tokio::join!(write, self.backups.wait_for_last_backup());
        if let Some(revision) = last_backup {
            self.mark_backed_up(revision);
        }
        let written = self.writer.written_files();
        let reasons: Vec<String> = match writer_error {
            Some(error) => vec![error.to_string()],
            None => {
                [self.find_recording_problem(), self.find_writing_problem(&written)].into_iter().flatten().collect()
            }
        };
        if reasons.is_empty() {
            return Ok(written.report);
        }
        let saved_revision = self.restorable.map(|(history, revision)| revision.max(written.last_revision(history)));
        Err(Error::UnsavedChanges { path: self.location.to_path(), saved_revision, reason: reasons.join("; ") })
    }

    /// Returns why the received changes do not reach up to the stop, or can't be restored.
    fn find_recording_problem(&self) -> Option<String> {
        let failures: Vec<String> = self.endpoint_failures.iter().map(|(url, why)| format!("{url}: {why}")).collect();
        let cause = if failures.is_empty() { "no answer came in time".to_owned() } else { failures.join("; ") };
        let Some(position) = &self.position else {
            return Some(format!("the recorder has not connected to the cluster ({cause})"));
        };
        if position.lacks_discarded_changes() {
            return Some("the last received changes were discarded, because etcd may have left out deletions".into());
        }
        if let Some((_, gap)) = &self.restart_reason {
            return Some(format!("there is no backup after the last gap ({gap})"));
        }
        if !position.has_backup {
            let problem = if self.has_started {
                "there is no backup after the last gap"
            } else {
                "the first backup was not complete"
            };
            return Some(self.backup_failure.as_ref().map_or(problem.to_owned(), |why| format!("{problem} ({why})")));
        }
        match self.final_revision_to_record {
            None => Some(format!("the newest revision of the cluster could not be read ({cause})")),
            Some(newest) if newest > position.last_revision => Some(format!(
                "the cluster is at revision {newest}, but only the revisions up to {} were received ({cause})",
                position.last_revision
            )),
            Some(_) => None,
        }
    }

    /// Returns why received changes are not in the repository.
    fn find_writing_problem(&self, written: &WrittenFiles) -> Option<String> {
        let (history, received) = self.last_completed?;
        let cause = written.failure.as_deref().unwrap_or("the write has not ended in time");
        (written.last_revision(history) < received)
            .then(|| format!("the changes up to revision {received} were received, but not written ({cause})"))
    }
}
