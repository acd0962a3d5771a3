//! Reports the progress of long operations, and lets the user cancel them.
//!
//! Long operations such as a backup call [`Progress`] regularly, and stop if it returns false.

use std::path::Path;

use bbolt::{CheckAbortedError, Database, DatabaseVisitor, PageCounts, ReadAt, check_file};

use crate::base::error::{Error, Result};

/// A stage of a backup, restore or check. The processed bytes are counted for each stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgressStage {
    /// The stage in which the snapshot is received from a server and written to an archive.
    Receive,
    /// The stage in which a snapshot file, or the keys and values of a running cluster, are read.
    Read,
    /// The stage in which the pages of the database are checked.
    Check,
    /// The stage in which data is written to a new database or to a running cluster.
    Write,
    /// The stage in which the written files are synced to disk.
    Sync,
}

impl ProgressStage {
    /// Returns the name of the stage, for example `receive`, for Python callbacks and progress bars.
    pub fn name(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Read => "read",
            Self::Check => "check",
            Self::Write => "write",
            Self::Sync => "sync",
        }
    }
}

/// A callback that receives the progress of an operation and can cancel the operation.
///
/// Operations call the callback at least once per MiB. During network operations a timer also calls the callback, so
/// that the user can cancel while the server sends nothing.
pub trait Progress: Send + Sync {
    /// Reports that `done_bytes` of `total_bytes` are complete in `stage`. `total_bytes` is `None` if the total is
    /// unknown. Returns true to continue, and false to cancel the operation.
    fn proceed(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool;

    /// Calls [`Progress::proceed`], and returns an error if the operation was cancelled.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the callback cancelled the operation.
    fn report_progress(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> Result<()> {
        if self.proceed(stage, done_bytes, total_bytes) { Ok(()) } else { Err(Error::Interrupted) }
    }
}

/// A progress callback that ignores all reports and never cancels.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoProgress;

impl Progress for NoProgress {
    fn proceed(&self, _stage: ProgressStage, _done_bytes: u64, _total_bytes: Option<u64>) -> bool {
        true
    }
}

/// A progress callback for a thread that nobody watches. It only passes on the cancellation of that thread.
#[cfg(feature = "client")]
pub(crate) struct UntilCancelled;

#[cfg(feature = "client")]
impl Progress for UntilCancelled {
    fn proceed(&self, _stage: ProgressStage, _done_bytes: u64, _total_bytes: Option<u64>) -> bool {
        !super::threads::is_cancelled()
    }
}

/// A progress callback that cancels at its first report.
#[cfg(test)]
pub(crate) struct CancelAtOnce;

#[cfg(test)]
impl Progress for CancelAtOnce {
    fn proceed(&self, _stage: ProgressStage, _done_bytes: u64, _total_bytes: Option<u64>) -> bool {
        false
    }
}

/// Checks every page of a database, and passes all entries and defects to `visitor`. Calls `between_parts` before each
/// report of progress; an error cancels the check.
///
/// # Errors
/// [`Error::Interrupted`], and [`Error::Io`] with the path `database`. A defect is not an error.
pub(crate) fn check_database<R: ReadAt, V: DatabaseVisitor>(
    database: &Database<R>,
    visitor: &mut V,
    between_parts: &(dyn Fn() -> Result<()> + Sync),
    progress: &dyn Progress,
) -> Result<PageCounts> {
    let report = |done, total| between_parts().is_ok() && progress.proceed(ProgressStage::Check, done, Some(total));
    check_file(database, visitor, &report).map_err(|error| match error {
        CheckAbortedError::Read(source) => Error::io("reading", Path::new("database"))(source),
        CheckAbortedError::Cancelled => Error::Interrupted,
    })
}
