//! Runs the thread that hashes and checks the snapshot, and writes the archive.

use std::io::{self, Write};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aws_lc_rs::digest::{Context, SHA256};
use bbolt::Defect;
use tokio::sync::mpsc;

use super::publish::{Publisher, Saved};
use super::{BackupReport, ReadConfig, SharedBackupState, include};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::facts::Member;
use crate::base::hex::hex;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::{Progress, ProgressStage};
use crate::base::threads::{set_cancel_flag, spawn_named};
use crate::base::version::EtcdVersion;
use crate::repository::inventory::NewFiles;
use crate::repository::{Danger, backup_name};
use crate::snapshot::file::{ArchiveWriter, HASH_LEN, Included, KeyRevisionCollector, Manifest, SnapshotFileFormat};
use crate::snapshot::verify::{EntryList, HashedEntry, KeyConfig, ReceivedDatabase, StreamCheck};
use crate::storage::PendingFile;
use crate::storage::encryption::{MaybeEncrypted, Recipients};
use crate::storage::hash::HashingWriter;

/// Number of revisions by which a healthy follower can be behind. Beyond so many unapplied entries, etcd refuses writes.
const MAX_FOLLOWER_LAG: i64 = 5000;

/// Consecutive parts of a snapshot, which are sent to the writer thread in one message.
pub(super) type SnapshotChunks = Vec<Vec<u8>>;

/// Maximum number of messages that wait for the writer thread. Together they hold 2 MiB, so the download can continue
/// while the writer thread is busy.
const MAX_QUEUED_MESSAGES: usize = 8;

/// Channels to the thread that writes the archive.
pub(super) struct WriterChannels {
    /// Sends the snapshot to the thread. The snapshot ends when this sender is dropped.
    pub(super) snapshot_sender: mpsc::Sender<SnapshotChunks>,
    /// Receives the saved backup, or the error.
    pub(super) result: mpsc::Receiver<Result<Saved>>,
}

/// Writes the received snapshot to a backup file.
pub(super) struct BackupFileWriter {
    pub(super) format: SnapshotFileFormat,
    pub(super) recipients: Recipients,
    pub(super) included: Included,
    pub(super) read_config: ReadConfig,
    /// Report of the backup. The writer adds the values that are known only at the end.
    pub(super) report: BackupReport,
    /// `None` for a single file.
    pub(super) publisher: Option<Arc<Publisher>>,
    /// If false, a corrupt database is not saved, and gives [`Error::Corrupt`].
    pub(super) keeps_corrupt: bool,
    pub(super) state: Arc<SharedBackupState>,
}

impl BackupFileWriter {
    /// Starts the thread that writes `new_file`.
    pub(super) fn start_thread(self, new_file: PendingFile) -> Result<WriterChannels> {
        let (snapshot_sender, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let (result_sender, result) = mpsc::channel(1);
        let start_error = Error::io("writing", &self.report.path);
        // This is an ordinary thread and not a blocking task of tokio, because tokio panics or blocks if it can't start
        // a thread for such a task.
        spawn_named("dcos-etcd-write", move || {
            // If the backup is cancelled, this thread stops waiting for the object store.
            set_cancel_flag(Arc::clone(&self.state.is_cancelled));
            let _ = result_sender.try_send(self.run(new_file, messages));
        })
        .map_err(start_error)?;
        Ok(WriterChannels { snapshot_sender, result })
    }

    /// Writes the snapshot to a new file while it is hashed and encrypted, and gives the file its name.
    fn run(mut self, new_file: PendingFile, messages: mpsc::Receiver<SnapshotChunks>) -> Result<Saved> {
        let (state, path) = (Arc::clone(&self.state), self.report.path.clone());
        let (mut defects, mut keys) = (Vec::new(), None);
        let repository = self.publisher.as_ref().map(|publisher| publisher.repository.clone());
        let (configs, mut files) = include::examine(mem::take(&mut self.included), self.read_config);
        self.report.archive_size = new_file.write(
            &path,
            |out| self.receive(out, messages, &configs, &mut files).map(|found| (defects, keys) = found),
            || {
                state
                    .begin_commit()
                    .inspect(|()| repository.iter().for_each(|one| one.begin_upload(&backup_name(&path))))
            },
        )?;
        Ok(Saved { report: self.report, defects, keys, files })
    }

    /// Writes the received snapshot to `out`, and compares its SHA-256 with the one from etcd. Completes the manifest
    /// in the report, and returns the defects and the [keys](Saved::keys) of the database.
    fn receive(
        &mut self,
        out: impl Write,
        mut messages: mpsc::Receiver<SnapshotChunks>,
        configs: &[Box<dyn KeyConfig>],
        files: &mut NewFiles,
    ) -> Result<(Vec<Defect>, Option<Vec<HashedEntry>>)> {
        let Self { format, recipients, report, publisher, keeps_corrupt, state, .. } = self;
        let write_error = |error: io::Error| Error::io("writing", &report.path)(error);
        let database_bytes = report.manifest.size;
        let out = MaybeEncrypted::new(HashingWriter::new(out), recipients).map_err(write_error)?;
        let mut writer = SnapshotWriter::new(out, *format, database_bytes + HASH_LEN).map_err(write_error)?;
        let (mut hasher, mut received_hash, mut missing_bytes) = (Context::new(&SHA256), Vec::new(), database_bytes);
        let mut check = StreamCheck::with_samples(configs);
        while let Some(chunks) = messages.blocking_recv() {
            if state.is_cancelled.load(Ordering::SeqCst) {
                return Err(Error::Interrupted);
            }
            for chunk in chunks {
                writer.write_chunk(&chunk).map_err(write_error)?;
                let (database, hash) =
                    chunk.split_at(chunk.len().min(usize::try_from(missing_bytes).unwrap_or(usize::MAX)));
                hasher.update(database);
                check.feed(database);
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
        let mut received = ReceivedDatabase::new(check, &report.path, database_bytes, &UntilCancelled(state))?;
        report.needs.clone_from(&received.needs);
        report.lost_revision = received.lost_revision;
        let defects = mem::take(&mut received.defects);
        if !defects.is_empty() && !*keeps_corrupt {
            return Err(Error::Corrupt { path: report.path.clone(), defects });
        }
        let last_revision = publisher.as_ref().map_or(0, |publisher| publisher.admission.last_revision);
        report.warnings.extend(complete_manifest(&mut report.manifest, &received, last_revision));
        report.warnings.extend(mem::take(&mut received.warnings));
        let lost = |revision| Danger::WritesLost { backup: report.path.display().to_string(), revision }.warning();
        report.warnings.extend(received.lost_revision.map(lost));
        let entries = if format.is_indexed() { received.take_entries() } else { None };
        files.proof = if files.included.saved.is_empty() { None } else { received.prove_keys(configs) };
        drop(received);
        files.included.lacks_keys = files.proof.as_ref().map(|proof| !proof.lacks.is_empty());
        report.warnings.extend(include::warn_about_keys(files, &report.path));
        report.manifest.included = files.included.summary();
        let key_revisions = entries.as_ref().and_then(EntryList::key_revisions);
        let finished = writer.finish(&report.manifest, key_revisions, &files.included);
        report.archive_blake3 = finished.and_then(MaybeEncrypted::finish).map_err(write_error)?.hash();
        let Some(publisher) = publisher else { return Ok((defects, None)) };
        let keys = entries.as_ref().map(EntryList::live_keys);
        report.warnings.extend(publisher.admit(&report.manifest, keys.as_deref())?);
        Ok((defects, keys))
    }
}

/// Lets a cancellation end the check. Only the task that receives the snapshot reports progress.
struct UntilCancelled<'a>(&'a SharedBackupState);

impl Progress for UntilCancelled<'_> {
    fn proceed(&self, _stage: ProgressStage, _done_bytes: u64, _total_bytes: Option<u64>) -> bool {
        !self.0.is_cancelled.load(Ordering::SeqCst)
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
        let archive = ArchiveWriter::new(out, format.codec, snapshot_len, now_seconds())?;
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
    fn finish(
        self,
        manifest: &Manifest,
        key_revision_table: Option<KeyRevisionCollector>,
        included: &Included,
    ) -> io::Result<W> {
        match self {
            Self::Archive(mut archive) => {
                if let Some(key_revisions) = key_revision_table {
                    archive.write_key_revisions(key_revisions, manifest.revision)?;
                }
                archive.finish_with(manifest, included)
            }
            Self::Database(mut out) => out.flush().map(|()| out),
        }
    }
}

/// Adds what only the database shows to the manifest. Returns warnings if the endpoint has said something else.
/// `last_revision` is that of the previous backup, or 0.
fn complete_manifest(manifest: &mut Manifest, received: &ReceivedDatabase, last_revision: i64) -> Problems {
    manifest.check = Some(received.check);
    let mut warnings = Problems::default();
    let reported_revision = manifest.revision;
    if let Some(message) = correct_revision(manifest) {
        // A proxy, which lists no members, lets a follower send the snapshot. That is always a moment behind its leader.
        let is_following =
            manifest.revision > last_revision && reported_revision - manifest.revision <= MAX_FOLLOWER_LAG;
        let is_serious = !(manifest.members.is_empty() && is_following);
        warnings.extend([Problem::new(ProblemId::SnapshotBehind, message).fails_if(is_serious)]);
    }
    if !manifest.members.is_empty() {
        warnings.push_each(ProblemId::MembersStale, warn_about_members(manifest, &received.members));
    } else if received.members.is_empty() {
        let message = "the members are missing in the manifest: the endpoint did not list them";
        warnings.push(ProblemId::ManifestIncomplete, message);
    } else {
        // A proxy does not list the members.
        manifest.members.clone_from(&received.members);
    }
    warnings
}

/// Returns a warning if the database lists members that the cluster does not. etcd uses its list from 3.6 on.
fn warn_about_members(manifest: &Manifest, stored_members: &[Member]) -> Option<String> {
    EtcdVersion::parse(&manifest.etcd_version).filter(|version| (version.major, version.minor) < (3, 6))?;
    let mut stale = stored_members.to_vec();
    stale.retain(|stored| manifest.members.iter().all(|member| member.id != stored.id));
    let names: Vec<_> = stale.iter().map(Member::label).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the database lists members that the cluster does not have: {}. They come back after an upgrade to \
             etcd 3.6, and can cost the quorum. Run etcd 3.5.26 or newer on all members first, which removes them",
            names.join(", ")
        )
    })
}

/// Corrects the manifest and returns a warning if the received database ends at a lower revision than the endpoint
/// reported.
///
/// A lower revision means that a different member sent the snapshot, or that the member has lost writes. If the
/// database can't be read, the manifest is not changed.
fn correct_revision(manifest: &mut Manifest) -> Option<String> {
    let reported_revision = manifest.revision;
    let received_revision = manifest.check?.revision.filter(|received| *received < reported_revision)?;
    manifest.revision = received_revision;
    manifest.raft_index = 0;
    manifest.member_id.clear();
    Some(format!(
        "the snapshot ends at revision {received_revision}, but the endpoint reported revision \
         {reported_revision}: the newest writes are missing, because the sender lags behind or has lost data. Run \
         'dcos-etcdctl diagnostic', and back up again from the addresses of the members"
    ))
}
