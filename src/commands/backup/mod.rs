//! Backs up a running cluster into one verified archive.
//!
//! The snapshot is received, checked, compressed and written at the same time. So no temporary copy of the database is
//! needed, and the check comes before the encryption. Without the private key, nothing could look into the file later.
//!
//! The archive gets its file name only after the size and the SHA-256 of the snapshot were checked. If the backup fails
//! or is cancelled, the incomplete archive is deleted.

mod candidates;
mod corrupt;
pub(super) mod history;
mod include;
mod plan;
mod privacy;
mod publish;
mod reset;
mod sender;
mod states;
mod transfer;
mod writer;

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use serde::Serialize;
use tokio::time::Instant;

pub use self::plan::{BackupPlan, plan};
use self::publish::{Publisher, Saved};
use self::reset::ResetCheck;
use self::sender::{SenderChoice, StartedDownload, open_download};
use self::transfer::{CancelBackupOnDrop, SharedBackupState, transfer};
use self::writer::BackupFileWriter;
use crate::base::error::{Error, Result};
use crate::base::facts::known_cluster;
use crate::base::option::{INCLUDE, MAX_RATE, PIN, RECIPIENT, STALL_TIMEOUT};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::threads::{together, uncancellable};
use crate::base::timing::timed;
use crate::client::{ClusterAccess, EndpointConnector, FailureKind, RequestFailure};
use crate::repository::continuity::Observation;
use crate::repository::history::{HistoryId, Lineage};
use crate::repository::marks::HoldReason;
use crate::repository::{Pin, Purpose, Repository, resolve_url};
use crate::snapshot::file::{Codec, Manifest, SnapshotFileFormat, member_dir};
use crate::snapshot::verify::{KeyConfig, Needs};
use crate::storage::encryption::{Recipients, check_name, strip_age};
use crate::storage::{Location, PendingFile};

/// Returns the keys for encryption at rest in a file, if it is a configuration.
pub type ReadConfig = fn(&[u8]) -> Option<Box<dyn KeyConfig>>;

/// Options of a backup.
#[derive(Debug, Clone)]
pub struct BackupOptions {
    /// Endpoints and credentials of the cluster. The first healthy endpoint is used.
    pub access: ClusterAccess,
    /// Maximum time without received data. After this time the backup fails.
    pub stall_timeout: Duration,
    /// Maximum download speed in bytes per second. `None` means no limit.
    ///
    /// The server keeps a read transaction open until the backup ends. So the server's database may grow during a slow
    /// backup.
    pub max_rate: Option<u64>,
    /// Format of the file. `None` chooses it by the extension.
    pub format: Option<SnapshotFileFormat>,
    /// Public keys of `age`. If there are any, the file is encrypted, and its name must end with `.age`.
    pub recipients: Vec<String>,
    /// Allows a backup without `recipients` in an encrypted repository.
    pub no_encryption: bool,
    /// Files and folders that are saved in the archive. They need `recipients`.
    pub include: Vec<PathBuf>,
    /// Finds the keys for encryption at rest in an included file.
    pub read_config: ReadConfig,
    /// Hands a repository over to this cluster, although its backups are of a cluster with other members.
    pub allow_other_cluster: bool,
    /// Exempts the backup from `prune`.
    pub pin: Option<Pin>,
}

impl BackupOptions {
    pub(crate) fn check(&self) -> Result<()> {
        if !self.include.is_empty() && self.recipients.is_empty() {
            return Err(Error::invalid_argument(format!(
                "{INCLUDE} needs {RECIPIENT}: without encryption, anybody who can read the backup would get these files"
            )));
        }
        if self.stall_timeout.is_zero() {
            return Err(Error::invalid_argument(format!("{STALL_TIMEOUT} must be greater than 0")));
        }
        if self.max_rate == Some(0) {
            return Err(Error::invalid_argument(format!("{MAX_RATE} must be greater than 0")));
        }
        Ok(())
    }

    /// Returns whether the backup would be plaintext, although nobody has asked for that.
    pub(crate) fn lacks_recipient(&self) -> bool {
        self.recipients.is_empty() && !self.no_encryption
    }

    /// Checks that a single file puts no plaintext into an encrypted repository.
    fn check_file(&self, file: &Location) -> Result<()> {
        if self.lacks_recipient() { Repository::refuse_around(file) } else { Ok(()) }
    }

    /// Returns the warnings for a destination that is a single file.
    fn warn_about_file(&self, file: &Location, format: SnapshotFileFormat) -> impl Iterator<Item = Problem> {
        let name = format.warn_about_name(&strip_age(&file.to_path())).filter(|_| self.format.is_none());
        let pin = self.pin.as_ref().map(|_| {
            format!("{PIN} has no effect: this backup is a single file, and 'prune' deletes only in repositories")
        });
        let name = name.map(|message| Problem::new(ProblemId::FileName, message));
        name.into_iter().chain(pin.map(|message| Problem::new(ProblemId::SettingIgnored, message)))
    }
}

/// An endpoint that could not be used for the backup. Another endpoint sent the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SkippedEndpoint {
    /// URL of the skipped endpoint, as the caller wrote it.
    pub endpoint: String,
    /// Reason why the endpoint was not used for the backup.
    pub reason: String,
}

/// Report of a finished backup.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BackupReport {
    /// Path of the archive.
    #[serde(skip)]
    pub path: PathBuf,
    /// Format of the file, as its usual extension: `tar.gz`, `tar.zst`, `tar` or `db`.
    pub kind: &'static str,
    /// Compression of the file: `gzip`, `zstd` or `none`.
    pub compression: &'static str,
    /// True if the file is encrypted.
    pub encrypted: bool,
    /// Size of the archive in bytes.
    pub archive_size: u64,
    /// BLAKE3 of the stored bytes in hex.
    pub archive_blake3: String,
    /// The endpoint that sent the snapshot.
    pub endpoint: String,
    /// Endpoints that could not be used, each with the reason.
    pub skipped: Vec<SkippedEndpoint>,
    /// The manifest in the archive, which describes the snapshot and the cluster.
    pub manifest: Manifest,
    /// True if the sender could not reach a quorum or has the alarm CORRUPT, so that the snapshot may lack writes.
    pub without_quorum: bool,
    /// True if the sender has the alarm CORRUPT.
    pub corrupt_member: bool,
    /// The history that a repository has stored with the backup.
    #[serde(skip)]
    pub history: Option<HistoryId>,
    /// A revision that the database lacks, if its member has lost writes.
    #[serde(skip)]
    pub lost_revision: Option<i64>,
    /// The reason for which the backup is pinned.
    pub pin: Option<String>,
    /// The names of the older backups that `prune` keeps from now on, because this one may not replace them.
    pub held: Vec<(String, HoldReason)>,
    /// What a restored cluster needs besides the data. `None` for a corrupt or unchecked database.
    pub needs: Option<Needs>,
    /// Names the included paths that were not saved. The caller must treat this as a failure.
    pub include_error: Option<String>,
    /// Duration of the backup in seconds, including the sync of the archive to disk.
    pub duration_seconds: f64,
    /// Warnings about the cluster or the snapshot. The backup is valid in spite of the warnings.
    #[serde(rename = "problems")]
    pub warnings: Problems,
}

/// Saves a snapshot of the cluster as the archive `path`, or as a new backup if `path` is a repository.
///
/// The snapshot comes from the first healthy endpoint. If no endpoint is healthy, the snapshot comes from an unhealthy
/// endpoint that still answers, and the report has a warning. If the connection breaks during the download, or the
/// member's database is corrupt, the backup begins again with the next endpoint.
///
/// The backup is cancelled if the returned future is dropped or `progress` returns false. `progress` is called at least
/// every 100 ms.
///
/// # Errors
/// `ArchiveExists` and `Io` for the destination. `InvalidArgument` for invalid options, for endpoints of different
/// clusters, for a repository with backups of another cluster, and for plaintext in an encrypted one.
/// `Unavailable` and `Denied` if no endpoint can be
/// used. `Stalled` and `SnapshotTransfer` if the snapshot is incomplete. `Interrupted` if the backup was cancelled. No
/// archive is left after these errors. `Corrupt` if no member has sent an intact database: that archive is kept.
pub async fn backup(location: &Location, options: &BackupOptions, progress: Arc<dyn Progress>) -> Result<BackupReport> {
    let started = Instant::now();
    options.check()?;
    let connector = EndpointConnector::new(&options.access)?.for_snapshot(options.max_rate);
    let location = &locate(location, options)?;
    let (mut choice, mut last_break, mut warnings) = (SenderChoice::default(), None, Problems::default());
    loop {
        let error =
            match Box::pin(attempt(location, options, &connector, &mut choice, &warnings, Arc::clone(&progress))).await
            {
                Ok(Outcome::Rejected(warning)) => {
                    warnings.push(ProblemId::MemberCorrupt, warning);
                    continue;
                }
                Ok(Outcome::Saved(saved)) if !saved.defects.is_empty() => {
                    return Err(corrupt::error(&saved.report, saved.defects));
                }
                Ok(Outcome::Saved(saved)) => {
                    let mut report = saved.report;
                    report.warnings.push_each(
                        ProblemId::DownloadRepeated,
                        last_break.map(|error| {
                            format!("a download has failed, so another member sent the snapshot: {error}")
                        }),
                    );
                    report.duration_seconds = started.elapsed().as_secs_f64();
                    log::info!("saved {} in {:.3} s", report.path.display(), report.duration_seconds);
                    return Ok(report);
                }
                Err(error @ Error::Unavailable { .. }) => return Err(last_break.unwrap_or(error)),
                Err(error) => error,
            };
        let (Error::SnapshotTransfer { endpoint, .. } | Error::Stalled { endpoint, .. }) = &error else {
            return Err(error);
        };
        let message = error.to_string().replacen(&format!("{endpoint}: "), "", 1);
        choice.broken.push((endpoint.clone(), RequestFailure { kind: FailureKind::ServerError, message }));
        if choice.is_last_resort(endpoint) {
            return Err(error);
        }
        if choice.broken.len() >= connector.endpoints().len() && choice.last_resort.is_none() {
            return Err(error);
        }
        last_break = Some(error);
    }
}

/// What has become of a snapshot that arrived whole.
enum Outcome {
    /// It is saved. It has defects only if no other member was left.
    Saved(Box<Saved>),
    /// It is corrupt, as this warning says, and the next member must be tried.
    Rejected(String),
}

/// Saves the snapshot of one member. `rejections` are the warnings about the members before it.
async fn attempt(
    location: &Location,
    options: &BackupOptions,
    connector: &EndpointConnector,
    choice: &mut SenderChoice,
    rejections: &Problems,
    progress: Arc<dyn Progress>,
) -> Result<Outcome> {
    let recipients = Recipients::parse(&options.recipients)?;
    let encrypted = !options.recipients.is_empty();
    let (format, destination) = BackupDestination::open(location, options)?;
    let state = Arc::new(SharedBackupState::new(progress));
    let _cancel_on_drop = CancelBackupOnDrop(Arc::clone(&state));
    let (included, skipped_files) = Box::pin(state.with_progress(include::read(options).map(Ok))).await?;
    let start = open_download(connector, options, destination.repository(), choice);
    let StartedDownload { stream, sender, is_last, mut manifest, skipped, mut warnings } =
        timed!("choosing a member", Box::pin(state.with_progress(start)).await)?;
    manifest.included = included.summary();
    warnings.push_each(ProblemId::FileSkipped, skipped_files);
    // No quorum confirms the data of a member with the alarm CORRUPT either, so it must replace no other backup.
    let (connection, without_quorum, member) =
        (&sender.connection, sender.unhealthy_reason.is_some(), corrupt::name_sender(&manifest));
    let is_known_corrupt = choice.is_last_resort(&manifest.endpoint);
    choice.cluster_id = known_cluster(&manifest.cluster_id).map(str::to_owned);
    let (mut reset, mut lineage) = (ResetCheck::default(), None);
    let (archive_path, new_file, publisher) = match destination {
        BackupDestination::File(new_file) => {
            warnings.extend(options.warn_about_file(location, format));
            (location.to_path(), new_file, None)
        }
        BackupDestination::Repository(repository) => {
            let publisher = Publisher::new(repository, options, &manifest)?;
            let is_trusted = !without_quorum && !is_known_corrupt;
            if is_trusted {
                reset = ResetCheck::new(&publisher.admission, &manifest, connection).await;
            }
            warnings.extend(publisher.warnings());
            let archive = publisher.prepare_archive(format, manifest.revision)?;
            let read_lineage =
                || Lineage::read(&publisher.repository, &manifest.cluster_id, Some(manifest.revision), None);
            let (read, new_file) =
                together(|| is_trusted.then(read_lineage), || PendingFile::create_in_repository(&archive));
            lineage = read.and_then(|read| read.inspect_err(|error| note_unknown_history(error)).ok());
            (archive.to_path(), new_file?, Some(Arc::new(publisher)))
        }
    };
    let report = BackupReport {
        path: archive_path.clone(),
        kind: format.extension(),
        compression: format.codec.name(),
        encrypted,
        archive_size: 0,
        archive_blake3: String::new(),
        endpoint: manifest.endpoint.clone(),
        skipped,
        manifest,
        without_quorum,
        corrupt_member: candidates::is_corrupt(&sender.status),
        history: None,
        lost_revision: None,
        pin: None,
        held: Vec::new(),
        needs: None,
        include_error: include::error(&included),
        duration_seconds: 0.0,
        warnings,
    };
    let writer = BackupFileWriter {
        format,
        recipients,
        included,
        read_config: options.read_config,
        report,
        publisher: publisher.clone(),
        keeps_corrupt: is_last,
        state: Arc::clone(&state),
    };
    let mut counters = None;
    let read_counters = async {
        if lineage.is_some() {
            counters = history::read_counters(connection).await.inspect_err(|error| note_unknown_history(error)).ok();
        }
    };
    let mut saved = match Box::pin(transfer(stream, writer, new_file, options.max_rate, read_counters)).await {
        Err(Error::Corrupt { path, defects }) if path == archive_path => {
            let history = lineage.zip(counters).map(|(lineage, (_, live))| lineage.decide(&live, encrypted));
            return Ok(Outcome::Rejected(corrupt::reject(choice, sender, history, &member, &defects)));
        }
        transferred => transferred?,
    };
    saved.report.warnings.extend(rejections.clone());
    if let Some(publisher) = publisher {
        let mut decision = choice.last_resort_history.take().filter(|_| is_known_corrupt);
        let mut observation = None;
        if let Some((lineage, (connection, live))) = lineage.as_ref().zip(counters.as_mut()) {
            if saved.defects.is_empty() {
                // The archive exists, so a cancellation only ends this wait.
                let _ = Box::pin(state.with_progress(history::add_changes(connection, lineage, live).map(Ok))).await;
            }
            decision = Some(uncancellable(|| lineage.decide(live, encrypted)));
            observation = decision.as_ref().map(|decision| Observation { lineage, live, entry: &decision.entry });
        }
        // The archive is complete, but a repository does not list it without its manifest.
        uncancellable(|| publisher.publish(&mut saved, decision.as_ref(), observation, &mut reset))?;
        publisher.note_write_only(&mut saved.report.warnings);
        publisher.finish(&mut saved.report, reset);
    }
    saved.report.warnings.extend(location.take_warnings());
    Ok(Outcome::Saved(Box::new(saved)))
}

pub(super) fn note_unknown_history(cause: &dyn Display) {
    log::info!("no timeline is stored, so readers guess it: {cause}");
}

/// Destination of a backup: one new file, or a repository.
enum BackupDestination {
    File(PendingFile),
    /// The name of the new file contains the revision. So the file is created when the revision is known.
    Repository(Repository),
}

impl BackupDestination {
    fn repository(&self) -> Option<&Repository> {
        match self {
            Self::File(_) => None,
            Self::Repository(repository) => Some(repository),
        }
    }

    /// Chooses the format of the backup and creates the new file, so that an unusable path is reported before the
    /// connection to etcd.
    fn open(location: &Location, options: &BackupOptions) -> Result<(SnapshotFileFormat, Self)> {
        Ok(match choose_destination(location, options)? {
            (format, Some(repository)) => (format, Self::Repository(repository)),
            (format, None) => {
                options.check_file(location)?;
                (format, Self::File(PendingFile::create(location)?))
            }
        })
    }
}

/// Adds the slash to the URL of a repository that takes this backup.
fn locate(location: &Location, options: &BackupOptions) -> Result<Location> {
    let is_listed = options.format.is_none_or(SnapshotFileFormat::is_indexed);
    resolve_url(location.clone(), if is_listed { Purpose::Backup } else { Purpose::File })
}

/// Returns the format of the backup, and the repository if `location` is one.
fn choose_destination(
    location: &Location,
    options: &BackupOptions,
) -> Result<(SnapshotFileFormat, Option<Repository>)> {
    // A repository lists only compressed archives.
    if options.format.is_none_or(SnapshotFileFormat::is_indexed)
        && let Some(repository) = Repository::detect(location)
    {
        repository.check_mounted()?;
        let format = options.format.unwrap_or(SnapshotFileFormat { codec: Codec::Zstd, is_tar: true });
        return Ok((format, Some(repository)));
    }
    if location.as_local().and_then(member_dir).is_some() {
        return Err(Error::invalid_argument(format!(
            "{location} is a data directory of etcd, so it can't be a repository: pass another directory, best on \
                 another disk, or the name of a new file"
        )));
    }
    let name = check_name(&location.to_path(), !options.recipients.is_empty())?;
    let format = options.format.unwrap_or_else(|| SnapshotFileFormat::from_path(&name));
    if !format.is_tar && !options.include.is_empty() {
        return Err(Error::invalid_argument(format!(
            "{INCLUDE} needs an archive, but {location} would be a bare database: back up to a repository, or to a \
             name that ends with .tar.zst.age"
        )));
    }
    Ok((format, None))
}
