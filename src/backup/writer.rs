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

/// Writes the received snapshot to a backup file.
pub(super) struct BackupFileWriter {
    pub(super) format: SnapshotFileFormat,
    pub(super) recipients: Recipients,
    /// Report of the backup. The writer adds the values that are known only at the end.
    pub(super) report: BackupReport,
    pub(super) state: Arc<SharedBackupState>,
}

impl BackupFileWriter {
    /// Starts the thread that writes `new_file`.
    pub(super) fn start_thread(self, new_file: UncommittedBackupFile) -> Result<WriterThreadChannels> {
        let (snapshot_sender, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let (result_sender, result) = mpsc::channel(1);
        let start_error = Error::io("writing", &self.report.path);
        // This is an ordinary thread and not a blocking task of tokio, because tokio panics or blocks if it can't start
        // a thread for such a task.
        start_named_thread("dcos-etcd-write", move || {
            // If the backup is cancelled, this thread stops waiting for the object store.
            use_cancel_flag_for_this_thread(Arc::clone(&self.state.is_cancelled));
            let _ = result_sender.try_send(self.write_and_commit_file(new_file, messages));
        })
        .map_err(start_error)?;
        Ok(WriterThreadChannels { snapshot_sender, result })
    }

    /// Writes the snapshot to a new file while it is hashed and encrypted, and gives the file its name.
    fn write_and_commit_file(
        mut self,
        new_file: UncommittedBackupFile,
        messages: mpsc::Receiver<SnapshotChunks>,
    ) -> Result<BackupReport> {
        self.report.archive_size = match new_file {
            UncommittedBackupFile::Local(file) => {
                self.write_snapshot_and_check_hash(WritebackWriter::new(file.file()), messages)?;
                let size = file.file().metadata().map_err(Error::io("writing", &self.report.path))?.len();
                file.file().sync_all().map_err(Error::io("syncing", &self.report.path))?;
                // Syncing can take long, and the user may have cancelled the backup in the meantime.
                self.state.mark_commit_started_unless_cancelled()?;
                file.commit_without_overwriting()?;
                size
            }
            UncommittedBackupFile::InObjectStore(mut upload) => {
                self.write_snapshot_and_check_hash(&mut upload, messages)?;
                upload.finish_and_check_upload(|| self.state.mark_commit_started_unless_cancelled())?
            }
        };
        Ok(self.report)
    }

    /// Writes the received snapshot to `out`, and compares its SHA-256 with the one from etcd. Completes the manifest
    /// in the report.
    fn write_snapshot_and_check_hash(
        &mut self,
        out: impl Write,
        mut messages: mpsc::Receiver<SnapshotChunks>,
    ) -> Result<()> {
        let Self { format, recipients, report, state } = self;
        let write_error = |error: io::Error| Error::io("writing", &report.path)(error);
        let database_bytes = report.manifest.size;
        let out = OptionallyEncryptedWriter::start_output_file(out, recipients).map_err(write_error)?;
        let mut writer = SnapshotWriter::new(out, *format, database_bytes + HASH_LEN).map_err(write_error)?;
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
        let (computed, announced) = (hex(hasher.finish().as_ref()), hex(&received_hash));
        if computed != announced {
            let reason = format!("the received data has the SHA-256 {computed}, but the server sent {announced}");
            let endpoint = report.endpoint.clone();
            return Err(Error::SnapshotTransfer { endpoint, received: database_bytes + HASH_LEN, reason });
        }
        report.manifest.sha256 = computed;
        report.warnings.extend(revision_finder.correct_manifest_revision(&mut report.manifest));
        let finished = writer.finish(&report.manifest, revision_finder.into_key_revisions_if_complete());
        finished.and_then(OptionallyEncryptedWriter::finish_file).map(drop).map_err(write_error)
    }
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
