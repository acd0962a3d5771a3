//! Passes a snapshot from the member to the writer thread, with progress reports, a rate limit and cancellation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, mem};

use futures::FutureExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use super::publish::Saved;
use super::writer::{BackupFileWriter, SnapshotChunks, WriterChannels};
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::base::threads::CancelFlag;
use crate::base::timing::timed;
use crate::client::SnapshotStream;
use crate::storage::PendingFile;

/// Minimum size in bytes of a message to the writer thread. etcd sends only 32 KiB at a time. Larger messages wake the
/// writer thread less often.
const MIN_MESSAGE_BYTES: usize = 256 << 10;

/// Number of received bytes after which the progress callback is called again. In a slow download,
/// [`PROGRESS_INTERVAL`] causes earlier calls.
const PROGRESS_STEP_BYTES: u64 = 1 << 20;

/// Maximum time between two calls of the progress callback. The callback can cancel the backup.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time that a cancelled backup waits until the writer thread has deleted the incomplete archive. The limit
/// does not apply once the thread has begun to give the complete archive its final name.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(5);

/// Maximum lost time that a backup with a rate limit makes up for, by reading faster after a pause. Without this
/// maximum, the download would exceed the rate limit for a long time after a long pause.
const MAX_CATCH_UP: Duration = Duration::from_millis(100);

/// Saves a snapshot in `new_file`, and runs `meanwhile` during the download. Returns the result of the writer.
pub(super) async fn transfer(
    stream: SnapshotStream,
    writer: BackupFileWriter,
    new_file: PendingFile,
    max_rate: Option<u64>,
    meanwhile: impl Future<Output = ()>,
) -> Result<Saved> {
    let (state, write_error) = (Arc::clone(&writer.state), Error::io("writing", &writer.report.path));
    state.total_bytes.store(stream.expected_len(), Ordering::Relaxed);
    let WriterChannels { snapshot_sender, mut result } = writer.start_thread(new_file)?;
    let work = async {
        let download = forward(stream, snapshot_sender.clone(), max_rate, &state);
        timed!("receiving the snapshot", tokio::try_join!(Box::pin(download), Box::pin(meanwhile.map(Ok))))?;
        // The writer commits the archive only now, so a cancellation during `meanwhile` leaves no archive.
        drop(snapshot_sender);
        let no_result = || Err(write_error(io::Error::other("the writer thread panicked")));
        timed!("completing the file", result.recv().await.unwrap_or_else(no_result))
    };
    match Box::pin(state.with_progress(work)).await {
        // The writer thread may have completed the archive just before the cancellation. In this case the backup is
        // successful.
        Err(error) => match timeout(state.cancel(), result.recv()).await {
            Ok(Some(Ok(saved))) => Ok(saved),
            _ => Err(error),
        },
        saved => saved,
    }
}

/// State of a running backup. The task that receives the snapshot and the thread that writes the archive share the
/// state.
pub(super) struct SharedBackupState {
    progress: Arc<dyn Progress>,
    received_bytes: AtomicU64,
    /// Size of the snapshot stream in bytes, or 0 if the size is not known yet.
    total_bytes: AtomicU64,
    pub(super) is_snapshot_received: AtomicBool,
    /// True if the writer thread has begun to give the archive its name.
    is_commit_started: AtomicBool,
    pub(super) is_cancelled: CancelFlag,
}

impl SharedBackupState {
    pub(super) fn new(progress: Arc<dyn Progress>) -> Self {
        Self {
            progress,
            received_bytes: AtomicU64::default(),
            total_bytes: AtomicU64::default(),
            is_snapshot_received: AtomicBool::default(),
            is_commit_started: AtomicBool::default(),
            is_cancelled: Arc::default(),
        }
    }

    /// Records that the archive is about to get its final name. The writer thread must call this function first.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the backup is cancelled.
    pub(super) fn begin_commit(&self) -> Result<()> {
        // This function sets `is_commit_started` and then reads `is_cancelled`. A cancellation sets and reads them in
        // the reverse order. So if both happen at the same time, at least one of them notices the other.
        self.is_commit_started.store(true, Ordering::SeqCst);
        if self.is_cancelled.load(Ordering::SeqCst) { Err(Error::Interrupted) } else { Ok(()) }
    }

    /// Cancels the backup, and returns how long the caller must wait for the result of the writer thread.
    ///
    /// If the thread has begun to give the archive its final name, the wait is unlimited: only the result shows whether
    /// the archive exists, and the disk or object store can be slow. If the thread has not begun, the wait is short,
    /// because no archive can appear any more.
    fn cancel(&self) -> Duration {
        self.is_cancelled.store(true, Ordering::SeqCst);
        if self.is_commit_started.load(Ordering::SeqCst) { Duration::MAX } else { MAX_CLEANUP_TIME }
    }

    /// Calls the progress callback with the current stage and the number of received bytes.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the callback cancels the backup.
    fn report_progress(&self) -> Result<()> {
        let total_bytes = Some(self.total_bytes.load(Ordering::Relaxed)).filter(|total| *total > 0);
        let stage =
            if self.is_snapshot_received.load(Ordering::SeqCst) { ProgressStage::Sync } else { ProgressStage::Receive };
        self.progress.report_progress(stage, self.received_bytes.load(Ordering::Relaxed), total_bytes)
    }

    /// Runs the future `work`, and calls the progress callback at regular intervals. If the callback cancels the
    /// backup, `work` is dropped.
    pub(super) async fn with_progress<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut ticks = interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let report_until_cancelled = async {
            loop {
                ticks.tick().await;
                if let Err(error) = self.report_progress() {
                    return error;
                }
            }
        };
        tokio::select! {
            outcome = work => outcome,
            error = report_until_cancelled => Err(error),
        }
    }
}

/// Cancels the backup when the `CancelBackupOnDrop` is dropped. The writer thread then deletes the incomplete archive.
pub(super) struct CancelBackupOnDrop(pub(super) Arc<SharedBackupState>);

impl Drop for CancelBackupOnDrop {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Ordering::SeqCst);
    }
}

/// Receives the snapshot, and sends its bytes to the writer thread. Stops early if the writer thread has failed.
async fn forward(
    mut stream: SnapshotStream,
    writer: mpsc::Sender<SnapshotChunks>,
    max_bytes_per_second: Option<u64>,
    state: &SharedBackupState,
) -> Result<()> {
    let (mut chunks, mut chunk_bytes, mut reported_bytes) = (Vec::new(), 0, 0);
    let mut next_read = Instant::now();
    while let Some(chunk) = stream.next_chunk().await? {
        if let Some(rate) = max_bytes_per_second {
            next_read = next_read_time(next_read, Instant::now(), chunk.len() as u64, rate);
        }
        chunk_bytes += chunk.len();
        chunks.push(chunk);
        let received_bytes = stream.received_bytes();
        let is_last = received_bytes == stream.expected_len();
        if chunk_bytes >= MIN_MESSAGE_BYTES || is_last {
            chunk_bytes = 0;
            if writer.send(mem::take(&mut chunks)).await.is_err() {
                return Ok(());
            }
        }
        state.received_bytes.store(received_bytes, Ordering::Relaxed);
        if received_bytes - reported_bytes >= PROGRESS_STEP_BYTES || is_last {
            reported_bytes = received_bytes;
            state.report_progress()?;
        }
        sleep_until(next_read).await;
    }
    state.is_snapshot_received.store(true, Ordering::SeqCst);
    Ok(())
}

/// Returns the time at which the next bytes may be read, so that a download is not faster than `max_bytes_per_second`.
/// `previous_read_time` is the time that the previous call returned.
fn next_read_time(
    previous_read_time: Instant,
    now: Instant,
    received_bytes: u64,
    max_bytes_per_second: u64,
) -> Instant {
    let earliest = now.checked_sub(MAX_CATCH_UP).unwrap_or(now);
    previous_read_time.max(earliest)
        + Duration::from_nanos(received_bytes.saturating_mul(1_000_000_000) / max_bytes_per_second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::progress::NoProgress;

    #[test]
    fn a_cancellation_prevents_the_commit_or_waits_for_its_end() {
        let cancelled = SharedBackupState::new(Arc::new(NoProgress));
        assert_eq!(cancelled.cancel(), MAX_CLEANUP_TIME);
        assert!(matches!(cancelled.begin_commit(), Err(Error::Interrupted)));

        let committing = SharedBackupState::new(Arc::new(NoProgress));
        committing.begin_commit().unwrap();
        assert_eq!(committing.cancel(), Duration::MAX);
    }

    #[test]
    fn download_with_a_rate_limit_catches_up_only_a_part_of_lost_time() {
        let start = Instant::now();
        let seconds = |seconds| start + Duration::from_millis(seconds);

        assert_eq!(next_read_time(start, seconds(200), 250, 1000), seconds(350));
        assert_eq!(next_read_time(start, seconds(50), 250, 1000), seconds(250));
        assert_eq!(next_read_time(start, start, u64::MAX, u64::MAX), start + Duration::from_nanos(1));
    }
}
