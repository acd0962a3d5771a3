//! Records all changes of a running cluster in a repository, next to its backups.
//!
//! The recorder watches all keys. It writes the changes to a new [`ChangeFile`](crate::repository::changes::ChangeFile) at least
//! every few seconds, and takes a backup regularly. After each interruption, it compares the last recorded revisions
//! with the cluster. If they are equal, it continues after them. Otherwise it begins a new recording with a new backup:
//! the cluster was restored, or changes were compacted before they could be recorded.
//!
//! `recorder` is the connection loop. `builder` fills the files, `saved_time` follows the recovery point, and
//! `backup_schedule` plans the backups, all without I/O. `lookup` has all questions to the repository. `writer` and `backups` run on other threads.
//!
//! The memory use is limited. If the repository is slower than the cluster, the recorder ends the watch, and starts it
//! again later. So the servers never keep changes for the recorder.
//!
//! A revision with more than 256 MiB of changes begins a new recording too. So does each start with encryption, and the
//! first one without it, because the recorder can't decrypt its last changes.

mod background_work;
mod backup_schedule;
mod backups;
mod builder;
mod connection_end;
mod delayed_cancellation;
mod leases;
mod lookup;
mod member_hash;
mod new_keys;
mod position;
mod recorder;
mod saved_time;
mod superseded_files;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use log::Level;
use serde::Serialize;

use self::builder::Moment;
use self::delayed_cancellation::DelayedCancellation;
use self::recorder::Recorder;
use crate::base::clock::now_millis;
use crate::base::error::{Error, Result};
use crate::base::option::{BACKUP_EVERY, MAX_DELAY};
use crate::base::problem::ProblemId;
use crate::base::progress::Progress;
use crate::commands::backup::{BackupOptions, BackupReport};
use crate::storage::Location;

/// Function that receives messages about the work of the recorder. The log gets the same messages.
pub type NoticeFunction = Arc<dyn Fn(Notice, String) + Send + Sync>;

/// Function that is called once. All changes of the cluster after this call are recorded and can be restored.
pub type StartFunction = Box<dyn Fn() + Send + Sync>;

/// What the steps of a job, and its monitoring, must know about a recorder.
#[derive(Debug, Clone, Copy)]
pub enum JobEvent<'a> {
    /// The recording status was written, or the attempt has failed.
    Status,
    /// A backup has begun.
    BackingUp,
    /// A backup is complete.
    BackedUp(&'a BackupReport),
    /// A backup has failed.
    BackupFailed(&'a Error),
    /// All changes up to this Unix time in milliseconds are written. It comes every second, even if the cluster is idle.
    Saved {
        /// The time.
        until: u64,
        /// False while the first backup of a new recording is missing, without which the changes can't be restored.
        has_backup: bool,
    },
}

/// Function that receives each [`JobEvent`]. It must not block.
pub type JobFunction = Arc<dyn Fn(JobEvent<'_>) + Send + Sync>;

/// Time after which the recorder repeats a message about a failure that lasts.
const NOTICE_INTERVAL: Duration = Duration::from_mins(10);

/// Options of [`record_changes`].
#[derive(Debug, Clone)]
pub struct RecordingOptions {
    /// Endpoints and credentials of the cluster, public keys, and other options of the backups.
    pub backup: BackupOptions,
    /// Time for which changes are collected until they are written to the repository.
    pub max_delay: Duration,
    /// Time between two backups.
    pub backup_interval: Duration,
    /// True if the steps of a job follow each backup. Then the backups of other programs don't postpone the next one.
    pub has_job: bool,
}

/// The kind of a message for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    /// A step of the normal work.
    Info,
    /// A problem.
    Warning(ProblemId),
}

/// Report of a recorder that was stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RecordingReport {
    /// Last recorded revision, or 0 if there were no changes.
    pub last_revision: i64,
    /// Number of files that were written.
    pub files: u64,
    /// Size of these files in bytes.
    pub size: u64,
}

/// Records all changes of a cluster in the repository `path`, and backs it up regularly, until `progress` returns
/// false. Then saves all changes that were made until this moment. This takes a few seconds, and at most a minute if
/// the repository fails.
///
/// # Errors
/// `Unavailable` and `Denied` if no endpoint can be used when the recorder starts, and the errors of its first backup.
/// After that, the recorder tries again until it is stopped, and reports errors to `notify`. `InvalidArgument` if the
/// repository contains backups of another cluster, also if the cluster was replaced while the recorder was running, if
/// another cluster has taken it over, and if a cluster that was there first still writes to it.
/// `UnsavedChanges` if the recorder can't show at its stop that all changes are saved and have a backup, also if no
/// server answers although one may run. The recorder also ends with this error if the credentials of the store have
/// expired, or if etcd keeps denying its login, so that its supervisor can start it with new credentials.
pub async fn record_changes(
    location: &Location,
    options: &RecordingOptions,
    progress: Arc<dyn Progress>,
    notify: NoticeFunction,
    on_start: StartFunction,
    on_event: JobFunction,
) -> Result<RecordingReport> {
    if options.max_delay.is_zero() || options.backup_interval.is_zero() {
        return Err(Error::invalid_argument(format!("{MAX_DELAY} and {BACKUP_EVERY} must be greater than 0")));
    }
    let notify: NoticeFunction = Arc::new(move |notice, message| {
        log::log!(if notice == Notice::Info { Level::Info } else { Level::Warn }, "{message}");
        notify(notice, message);
    });
    let progress = Arc::new(DelayedCancellation::new(progress, on_start));
    Box::pin(Recorder::start(location, options, progress, notify, on_event)?.run()).await
}

fn now() -> Moment {
    Moment { instant: tokio::time::Instant::now(), unix_millis: now_millis() }
}
