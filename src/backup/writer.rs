//! Runs the thread that hashes the snapshot and writes the archive.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ring::digest::{Context, SHA256};
use tokio::sync::mpsc;

use super::revision::NewestRevisionFinder;
use super::{BackupReport, SharedBackupState};
use crate::archive::{ArchiveWriter, HASH_LEN, KeyRevisionCollector, Manifest, SnapshotFileFormat};
use crate::clock::current_unix_seconds;
use crate::durable::{NewFile, WritebackWriter};
use crate::encryption::{OptionallyEncryptedWriter, Recipients};
use crate::error::{Error, Result};
use crate::hex::hex;
use crate::store::{ObjectUpload, ObjectUrl};
use crate::threads::{start_named_thread, use_cancel_flag_for_this_thread};

/// Consecutive parts of a snapshot, which are sent to the writer thread in one message.
pub(super) type SnapshotChunks = Vec<Vec<u8>>;

/// Maximum number of messages that wait for the writer thread. Together they hold 2 MiB, so the download can continue
/// while the writer thread is busy.
const MAX_QUEUED_MESSAGES: usize = 8;

/// A new backup file, which gets its name only when it is complete.
pub(super) enum UncommittedBackupFile {
    Local(NewFile),
    InObjectStore(Box<ObjectUpload>),
}

impl UncommittedBackupFile {
    /// Creates a local file, or starts to upload an object.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`]; [`Error::Io`] for a missing directory, bucket or permission;
    /// [`Error::InvalidArgument`] for an invalid URL.
    pub(super) fn create(path_or_url: &Path) -> Result<Self> {
        Ok(match ObjectUrl::parse(path_or_url)? {
            Some(url) => Self::InObjectStore(Box::new(ObjectUpload::start_upload(&url)?)),
            None => Self::Local(NewFile::create_uncommitted(path_or_url)?),
        })
    }
}

/// Channels to the thread that writes the archive.
pub(super) struct WriterThreadChannels {
    /// Sends the snapshot to the thread. The snapshot ends when this sender is dropped.
    pub(super) snapshot_sender: mpsc::Sender<SnapshotChunks>,
    /// Receives the report of the finished backup, or the error.
    pub(super) result: mpsc::Receiver<Result<BackupReport>>,
}

/// Starts the thread that writes the archive.
///
/// `incomplete_report` lacks the values that are known only at the end. The thread adds them.
pub(super) fn start_writer_thread(
    new_file: UncommittedBackupFile,
    format: SnapshotFileFormat,
    recipients: Recipients,
    incomplete_report: BackupReport,
    state: Arc<SharedBackupState>,
) -> Result<WriterThreadChannels> {
    let (snapshot_sender, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let (result_sender, result) = mpsc::channel(1);
    let path = incomplete_report.path.clone();
    // This is an ordinary thread and not a blocking task of tokio, because tokio panics or blocks if it can't start a
    // thread for such a task.
    start_named_thread("dcos-etcd-write", move || {
        // If the backup is cancelled, this thread stops waiting for the object store.
        use_cancel_flag_for_this_thread(Arc::clone(&state.is_cancelled));
        let written = write_backup_file(new_file, format, &recipients, incomplete_report, &state, messages);
        let _ = result_sender.try_send(written);
    })
    .map_err(Error::io("writing", &path))?;
    Ok(WriterThreadChannels { snapshot_sender, result })
}

/// Writes the snapshot to a new file while it is hashed and encrypted, and gives the file its name.
fn write_backup_file(
    new_file: UncommittedBackupFile,
    format: SnapshotFileFormat,
    recipients: &Recipients,
    report: BackupReport,
    state: &SharedBackupState,
    messages: mpsc::Receiver<SnapshotChunks>,
) -> Result<BackupReport> {
    let path = report.path.clone();
    match new_file {
        UncommittedBackupFile::Local(file) => {
            let out = WritebackWriter::new(file.file());
            let (_, mut report) = write_snapshot_and_check_hash(out, format, recipients, report, state, messages)?;
            report.archive_size = file.file().metadata().map_err(Error::io("writing", &path))?.len();
            file.file().sync_all().map_err(Error::io("syncing", &path))?;
            // Syncing can take long, and the user may have cancelled the backup in the meantime.
            state.mark_commit_started_unless_cancelled()?;
            file.commit_without_overwriting()?;
            Ok(report)
        }
        UncommittedBackupFile::InObjectStore(upload) => {
            let (upload, mut report) =
                write_snapshot_and_check_hash(*upload, format, recipients, report, state, messages)?;
            report.archive_size = upload.finish_and_check_upload(|| state.mark_commit_started_unless_cancelled())?;
            Ok(report)
        }
    }
}

/// Writes the received snapshot to `out`, and compares its SHA-256 with the one from etcd. Returns `out`, and the
/// report with the complete manifest.
fn write_snapshot_and_check_hash<W: Write>(
    out: W,
    format: SnapshotFileFormat,
    recipients: &Recipients,
    mut report: BackupReport,
    state: &SharedBackupState,
    mut messages: mpsc::Receiver<SnapshotChunks>,
) -> Result<(W, BackupReport)> {
    let path = report.path.clone();
    let write_error = |error: io::Error| Error::io("writing", &path)(error);
    let database_bytes = report.manifest.size;
    let out = OptionallyEncryptedWriter::start_output_file(out, recipients).map_err(write_error)?;
    let mut writer = SnapshotWriter::new(out, format, database_bytes + HASH_LEN).map_err(write_error)?;
    let (mut hasher, mut received_hash, mut missing_bytes) = (Context::new(&SHA256), Vec::new(), database_bytes);
    let mut revision_finder = NewestRevisionFinder::new(database_bytes, format.is_written_with_block_index());
    while let Some(chunks) = messages.blocking_recv() {
        if state.is_cancelled.load(Ordering::SeqCst) {
            return Err(Error::Interrupted);
        }
        for chunk in chunks {
            writer.write_chunk(&chunk).map_err(write_error)?;
            let (database, hash) =
                chunk.split_at(chunk.len().min(usize::try_from(missing_bytes).unwrap_or(usize::MAX)));
            hasher.update(database);
            revision_finder.add_received_bytes(database);
            missing_bytes -= database.len() as u64;
            received_hash.extend_from_slice(hash);
        }
    }
    if !state.is_snapshot_received.load(Ordering::SeqCst) {
        return Err(Error::Interrupted);
    }
    report.manifest.sha256 = hex(hasher.finish().as_ref());
    if report.manifest.sha256 != hex(&received_hash) {
        let (computed, announced) = (&report.manifest.sha256, hex(&received_hash));
        let reason = format!("the received data has the SHA-256 {computed}, but the server sent {announced}");
        return Err(Error::SnapshotTransfer { endpoint: report.endpoint, received: database_bytes + HASH_LEN, reason });
    }
    report.warnings.extend(revision_finder.correct_manifest_revision(&mut report.manifest));
    let finished = writer.finish(&report.manifest, revision_finder.into_key_revisions_if_complete());
    let out = finished.and_then(OptionallyEncryptedWriter::finish_file).map_err(write_error)?;
    Ok((out, report))
}

/// Writes the snapshot as an archive, or without changes as a `.db` file.
enum SnapshotWriter<W: Write> {
    Archive(Box<ArchiveWriter<W>>),
    Database(W),
}

impl<W: Write> SnapshotWriter<W> {
    fn new(out: W, format: SnapshotFileFormat, snapshot_len: u64) -> io::Result<Self> {
        if !format.is_tar {
            return Ok(Self::Database(out));
        }
        let archive = ArchiveWriter::new(out, format.codec, snapshot_len, current_unix_seconds())?;
        Ok(Self::Archive(Box::new(archive)))
    }

    fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        match self {
            Self::Archive(archive) => archive.write_snapshot(chunk),
            Self::Database(out) => out.write_all(chunk),
        }
    }

    /// Writes the rest of the file, and returns the output. Only an archive contains the manifest, and the table with
    /// the newest revision of each key.
    fn finish(self, manifest: &Manifest, key_revision_table: Option<KeyRevisionCollector>) -> io::Result<W> {
        match self {
            Self::Archive(mut archive) => {
                if let Some(key_revisions) = key_revision_table {
                    archive.write_key_revisions(key_revisions, manifest.revision)?;
                }
                archive.finish(manifest)
            }
            Self::Database(mut out) => out.flush().map(|()| out),
        }
    }
}
