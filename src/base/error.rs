//! The error type of the crate.
//!
//! Errors that a caller handles differently have different variants. Messages begin in lower case and have no full stop
//! at the end. The cause of an error follows after `": "`. Messages never contain passwords, or keys and values of the
//! database.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use bbolt::OVER_LIMIT;
use bbolt::{Defect, ReadError};

use crate::base::problem::{Problem, ProblemId};
use crate::base::risk;
use crate::base::size::format_size;

/// Result of a function that returns an [`Error`](enum@Error) of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Returns the text of an error without a number such as "(os error 30)" at its end, which does not help the user.
pub(crate) fn strip_errno(text: &str) -> &str {
    let is_number = |rest: &str| rest.strip_suffix(')').is_some_and(|number| number.parse::<i32>().is_ok());
    text.rsplit_once(" (os error ").filter(|(_, rest)| is_number(rest)).map_or(text, |(reason, _)| reason)
}

/// Code and message of a defect, without its position in the file.
pub(crate) type BareDefect = (&'static str, String);

/// Code of the defect of a file that was changed on its way. It causes the other defects, and may end with a command.
pub(crate) const TRANSFER: &str = "transfer";

/// Number of bytes in a megabyte, for error messages.
const MEGABYTE: u64 = 1_000_000;

/// Returns the message of the innermost error, because the messages of the outer errors only repeat it.
#[cfg(feature = "client")]
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// A reason not to make the changes of a put-back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The rule, which `--accept` can name.
    pub code: ProblemId,
    /// Names the first keys, the cause and the next step.
    pub message: String,
    /// The first of the refused keys.
    pub keys: Vec<Vec<u8>>,
    /// Number of refused keys.
    pub count: u64,
}

/// All errors of the crate.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An operation on a file, a directory or an object store failed, for example because a permission, free space or
    /// the connection is missing.
    #[error("{action} {}: {}", path.display(), strip_errno(&source.to_string()))]
    Io {
        /// The failed operation as the first word of the message, for example `"writing"`.
        action: &'static str,
        /// The file or directory of the failed operation, or the URL of the object.
        path: PathBuf,
        /// The error of the operating system. Python gets its `raw_os_error` as `errno`.
        #[source]
        source: io::Error,
    },

    /// The archive file of a backup exists already. A backup never overwrites a file.
    #[error("{} exists already; choose another name or move it away", path.display())]
    ArchiveExists {
        /// Path of the archive file that exists.
        path: PathBuf,
    },

    /// The data directory or the WAL directory of a restore is not empty.
    #[error("{message}")]
    DataDirNotEmpty {
        /// The data or WAL directory.
        path: PathBuf,
        /// The error message. It begins like the message of `etcdutl snapshot restore`.
        message: String,
    },

    /// The separate WAL directory of a restore is not empty. No option replaces it.
    #[error("{message}")]
    WalDirNotEmpty {
        /// The WAL directory.
        path: PathBuf,
        /// The error message.
        message: String,
        /// The next step.
        hint: String,
    },

    /// The data directory is in use by a running etcd or by a second restore.
    #[error("{message}")]
    InUse {
        /// The data or WAL directory.
        path: PathBuf,
        /// The error message. It names the process that uses the data directory.
        message: String,
    },

    /// The file system does not have enough free space.
    #[error(
        "not enough space in {}: the restore needs {} MB, and {} MB are free; free some space, or {}",
        path.display(),
        needed.div_ceil(MEGABYTE),
        free / MEGABYTE,
        if *path == std::env::temp_dir() { "set TMPDIR to a directory on another disk" } else { "restore to another disk" }
    )]
    NoSpace {
        /// Path on the file system with too little free space: the data directory, the WAL directory, or the directory
        /// for temporary files.
        path: PathBuf,
        /// Required space in bytes.
        needed: u64,
        /// Free space in bytes.
        free: u64,
    },

    /// An argument is invalid, or two arguments can't be used together.
    #[error("{message}")]
    InvalidArgument {
        /// The error message. It names the option as on the command line, for example `--max-rate`.
        message: String,
    },

    /// A file is encrypted, and no private key fits.
    #[error("{message}")]
    NoKey {
        /// The file.
        path: PathBuf,
        /// The error message. It names the option for the key.
        message: String,
    },

    /// The options of the new cluster, such as `--initial-cluster`, contradict each other. etcd makes the same checks
    /// in `VerifyBootstrap`.
    #[error("{message}")]
    Bootstrap {
        /// The message of etcd.
        message: String,
    },

    /// The file does not contain an etcd snapshot, or the repository has none that the command can use.
    #[error("{} is not {}: {reason}", path.display(), name_expected(path))]
    NotASnapshot {
        /// The file that was opened.
        path: PathBuf,
        /// Describes what the file contains instead of a snapshot.
        reason: String,
    },

    /// The snapshot has no SHA-256 at its end, so it can't be checked for damage.
    #[error(
        "{}: snapshot missing hash: a database from a data directory has no SHA-256",
        path.display()
    )]
    MissingHash {
        /// The snapshot file.
        path: PathBuf,
    },

    /// The file is a damaged snapshot.
    #[error("{} {}: {}", path.display(), verdict(defects), summarize_defects(defects))]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// The defects in the snapshot. There is at least one.
        defects: Vec<Defect>,
    },

    /// The database was written by an etcd that is newer than this release supports.
    #[error(
        "{}: storage version {found} is newer than {supported}, the newest that this release supports; upgrade \
         dcos-etcd, or unpack the archive with 'tar', and use the 'etcdutl' of that etcd",
        path.display()
    )]
    StorageVersion {
        /// The snapshot file.
        path: PathBuf,
        /// The storage version of the database, for example `3.6`.
        found: String,
        /// The newest storage version that this release supports.
        supported: &'static str,
    },

    /// The requested revision was removed by a compaction.
    #[error("required revision has been compacted: revision {revision} is below {compact_revision}")]
    Compacted {
        /// The requested revision.
        revision: i64,
        /// The oldest revision that can be read.
        compact_revision: i64,
    },

    /// The requested revision is higher than the newest one.
    #[error("required revision is a future revision: revision {revision} is above {current_revision}")]
    FutureRevision {
        /// The requested revision.
        revision: i64,
        /// The current revision of the database, which is the newest one that can be read.
        current_revision: i64,
    },

    /// A revision of a repository can't be restored, because changes before it are missing or damaged.
    #[error("{message}")]
    RevisionNotRestorable {
        /// The error message. It names the nearest revisions that can be restored.
        message: String,
        /// The message without a start such as "revision 7 can't be restored: ". A drill stores it as its failure.
        reason: String,
        /// The underlying error, which decides the type of the Python exception: [`Error::Compacted`],
        /// [`Error::FutureRevision`] or [`Error::Corrupt`].
        cause: Box<Error>,
    },

    /// A directory has no backups itself, but holds repositories.
    #[error("{message}")]
    Folder {
        /// The directory.
        path: PathBuf,
        /// The paths of the repositories in it, relative to it.
        names: Vec<String>,
        /// The error message. It names the repositories.
        message: String,
    },

    /// The newest data of a repository is cut short, or follows a reset, so the user must choose the data.
    #[error("{message}")]
    NeedsChoice {
        /// The repository.
        path: PathBuf,
        /// The error message. It lists the choices.
        message: String,
    },

    /// A different process wrote to the database file while it was read.
    #[error(
        "{} changed while it was read (transaction {before} became {now}); stop etcd first, or use a backup",
        path.display()
    )]
    Changed {
        /// The database file.
        path: PathBuf,
        /// Transaction id of the database when it was opened.
        before: u64,
        /// Transaction id of the database after the other process wrote to it.
        now: u64,
    },

    /// The files of a member don't give its data with all writes.
    #[error("{message}")]
    MemberData {
        /// The data directory.
        path: PathBuf,
        /// The error message. It names the cause, and other ways to get the data.
        message: String,
    },

    /// No endpoint could be used.
    #[error("no endpoint answered: {}", join_errors(tried))]
    Unavailable {
        /// Pairs of an endpoint and the reason why the endpoint could not be used.
        tried: Vec<(String, String)>,
    },

    /// etcd rejected the certificate, user, password or role of the caller.
    #[error("{endpoint}: {message}")]
    Denied {
        /// The endpoint that rejected the request.
        endpoint: String,
        /// The message of etcd or of the TLS library, with advice for the user.
        message: String,
    },

    /// etcd returned an error that is not about missing permissions, for example because its database is full.
    #[error("{endpoint}: {message}")]
    Refused {
        /// The endpoint that answered.
        endpoint: String,
        /// The message of etcd.
        message: String,
    },

    /// The command has risks that the user has not accepted. Nothing was changed.
    #[error("{}", risk::describe(risks))]
    Risks {
        /// The risks. There is at least one.
        risks: Vec<Problem>,
    },

    /// The changes of a put-back would harm the program that owns the keys. Nothing was written.
    #[error("nothing was written: {}", join_refusals(refusals))]
    PutBackRefused {
        /// The reasons. There is at least one.
        refusals: Vec<Refusal>,
    },

    /// Writing keys back to a cluster failed before all keys were written. The changes that were made are not undone.
    #[error(
        "stopped with {done} of {planned} changes confirmed: {cause}; fix the cause and run the command again: \
         finished changes are skipped{}",
        describe_skipped(conflicts.len())
    )]
    PutBackStopped {
        /// Number of planned changes that etcd has confirmed, or that were not necessary because the key already had
        /// the right value.
        ///
        /// The changes of the failed transaction are not counted in `done`, although etcd may have applied them. For
        /// example, the answer can be lost on the network. And if a write exceeds the quota, etcd applies the write but
        /// returns an error (`quotaApplierV3` in `server/etcdserver/apply`).
        done: u64,
        /// Number of changes that were planned, including those that were not made.
        planned: u64,
        /// Keys that were skipped, because a different client changed them at the same time.
        conflicts: Vec<Vec<u8>>,
        /// The error that stopped the put-back before all keys were written.
        #[source]
        cause: Box<Error>,
    },

    /// A recorder has stopped, and the repository may lack changes that the cluster had at this moment.
    #[error(
        "the recording has stopped, and changes may be missing: {reason}; {}", describe_saved(path, *saved_revision))]
    UnsavedChanges {
        /// The repository.
        path: PathBuf,
        /// Last revision that the recorder has saved or continued, and that has a backup. `None` if there is none.
        saved_revision: Option<i64>,
        /// Reason why later changes are not saved, or are not known.
        reason: String,
    },

    /// The snapshot stream ended early, or its size or SHA-256 was wrong.
    #[error("{endpoint}: snapshot stream broken after {}: {reason}", format_size(*received))]
    SnapshotTransfer {
        /// The endpoint that sent the snapshot.
        endpoint: String,
        /// Number of bytes received from the server, including the SHA-256 at the end of the stream.
        received: u64,
        /// Reason why the stream is invalid, for example a wrong SHA-256.
        reason: String,
    },

    /// The server sent no data for longer than the timeout.
    #[error(
        "{endpoint}: no progress for {} s after {} of {}",
        after.as_secs_f64(),
        format_size(*received),
        expected.map_or_else(|| "an unknown total".to_owned(), format_size)
    )]
    Stalled {
        /// The endpoint that sent no more data.
        endpoint: String,
        /// The timeout that expired.
        after: Duration,
        /// Number of received bytes.
        received: u64,
        /// Total size of the stream in bytes, or `None` if the server sent no data at all.
        expected: Option<u64>,
    },

    /// The verification found defects in the new data directory. The new data directory was deleted.
    #[error(
        "the restored files did not pass verification and were deleted, {} was not changed: {}",
        path.display(),
        summarize_defects(defects)
    )]
    RestoredData {
        /// The data directory that the restore should have created or replaced. It was not changed.
        path: PathBuf,
        /// The defects that were found in the restored files.
        defects: Vec<Defect>,
    },

    /// The operation was cancelled by a signal (for example Ctrl-C) or by the progress callback. Temporary files were
    /// deleted.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    /// Returns a function for `map_err` that adds the failed action and the path to an error of the operating system.
    pub fn io(failed_action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { action: failed_action, path: display_path(&path), source }
    }

    /// Replaces the path in an [`Error::Io`], for errors from functions that get an open file but not its path. Other
    /// errors stay unchanged.
    pub(crate) fn with_path(self, path: &Path) -> Self {
        match self {
            Self::Io { action, source, .. } => Self::Io { action, path: path.to_owned(), source },
            other => other,
        }
    }

    /// Appends a sentence with the way on. The kind of the error stays the same for Python.
    pub fn with_advice(self, advice: &str) -> Self {
        let reason = self.to_string();
        Self::RevisionNotRestorable { message: format!("{reason}. {advice}"), reason, cause: Box::new(self) }
    }

    /// Returns whether a write has failed because a disk or a quota is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Returns whether etcd was not reached, or went away during a transfer, as it does while it restarts.
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::SnapshotTransfer { .. })
    }

    /// Returns whether the error proves that a file is damaged, or does not fit to another one.
    pub fn is_damage(&self) -> bool {
        match self {
            // A newer release may have written the manifest, or a limit was reached, and the backup may be good.
            Self::Corrupt { defects, .. } => {
                defects.iter().all(|defect| !["manifest-version", OVER_LIMIT].contains(&defect.code))
            }
            Self::RevisionNotRestorable { cause, .. } => cause.is_damage(),
            other => matches!(other, Self::NotASnapshot { .. } | Self::MissingHash { .. }),
        }
    }

    /// Copies an error about a file. An error of the operating system can't be cloned, so only its kind and its text
    /// are kept.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Io { action, path, source } => {
                let copy = || io::Error::new(source.kind(), source.to_string());
                Self::Io {
                    action,
                    path: path.clone(),
                    source: source.raw_os_error().map_or_else(copy, io::Error::from_raw_os_error),
                }
            }
            Self::Corrupt { path, defects } => Self::Corrupt { path: path.clone(), defects: defects.clone() },
            Self::NotASnapshot { path, reason } => Self::NotASnapshot { path: path.clone(), reason: reason.clone() },
            Self::MissingHash { path } => Self::MissingHash { path: path.clone() },
            Self::NoKey { path, message } => Self::NoKey { path: path.clone(), message: message.clone() },
            Self::Interrupted => Self::Interrupted,
            &Self::Compacted { revision, compact_revision } => Self::Compacted { revision, compact_revision },
            other => Self::invalid_argument(other.to_string()),
        }
    }

    /// Creates an [`Error::InvalidArgument`].
    pub fn invalid_argument(message: impl Into<String>) -> Self {
        Self::InvalidArgument { message: message.into() }
    }
}

/// Converts an error while reading the file `path` to [`Error::Corrupt`] if it contains a [`Defect`], and else to
/// [`Error::Io`].
pub(crate) fn read_error(error: impl Into<ReadError>, path: &Path) -> Error {
    match error.into() {
        ReadError::Damaged(defects) => Error::Corrupt { path: path.to_owned(), defects },
        ReadError::Io(error) => Error::io("reading", path)(error),
    }
}

/// Converts a path below `/proc/self/fd/N` to the ordinary path of the file, for messages.
/// [`PinnedDir`](crate::storage::disk::PinnedDir) uses such paths. All other paths are returned unchanged.
pub(crate) fn display_path(path: &Path) -> PathBuf {
    let Ok(inside) = path.strip_prefix("/proc/self/fd") else { return path.to_owned() };
    let mut names = inside.components();
    let directory = names.next().and_then(|number| Path::new("/proc/self/fd").join(number).read_link().ok());
    directory.map_or_else(|| path.to_owned(), |directory| directory.join(names.as_path()))
}

/// Returns the end of the message of [`Error::PutBackStopped`], which warns about the keys that were skipped because
/// other clients changed them. Returns an empty string if there are none.
///
/// The next run would overwrite these keys, because it plans its changes from their new values.
fn describe_skipped(conflict_count: usize) -> String {
    match conflict_count {
        0 => String::new(),
        1 => "; 1 key was skipped because another client changed it, but the next run would overwrite it".to_owned(),
        _ => format!(
            "; {conflict_count} keys were skipped because other clients changed them, but the next run would overwrite \
             them"
        ),
    }
}

/// Returns the end of the message of [`Error::UnsavedChanges`].
fn describe_saved(repository: &Path, saved_revision: Option<i64>) -> String {
    match saved_revision {
        Some(revision) => format!("the data up to revision {revision} is saved in {}", repository.display()),
        None => format!("this run has saved nothing in {} that can be restored", repository.display()),
    }
}

/// Defect code for recorded changes that do not belong to a backup. Either they come from another cluster, or the
/// cluster was restored in the meantime.
pub const OTHER_HISTORY: &str = "other-history";

/// Defect code for a gap in the recorded changes after a backup.
pub const CHANGES_MISSING: &str = "changes-missing";

fn name_expected(path: &Path) -> &'static str {
    if path.as_os_str().as_encoded_bytes().ends_with(b"/") { "a usable repository" } else { "an etcd snapshot" }
}

/// Says what defects mean for their file. A backup and a change file that do not fit together can both be intact.
fn verdict(defects: &[Defect]) -> &'static str {
    match defects {
        [only] if [OTHER_HISTORY, CHANGES_MISSING].contains(&only.code) => "can't be used for this revision",
        [only] if only.code == OVER_LIMIT => "can't be read",
        _ => "is corrupt",
    }
}

/// Returns the first defect, and the number of the others.
pub(crate) fn summarize_defects(defects: &[Defect]) -> String {
    match defects {
        [] => "unknown defect".to_owned(),
        [cause, ..] if cause.code == TRANSFER => cause.message.clone(),
        [only] => only.to_string(),
        [first, rest @ ..] => format!("{first} (and {} more)", rest.len()),
    }
}

fn join_refusals(refusals: &[Refusal]) -> String {
    let last = format!("If this is intended, add {}", risk::accept_option(refusals.iter().map(|one| one.code)));
    refusals.iter().map(|one| format!("refused {}", one.message)).chain([last]).collect::<Vec<_>>().join("\n")
}

fn join_errors(endpoints_with_errors: &[(String, String)]) -> String {
    let each: Vec<String> =
        endpoints_with_errors.iter().map(|(endpoint, reason)| format!("{endpoint}: {reason}")).collect();
    each.join("; ")
}
