//! Writes change files to the repository on a separate thread, so that a slow store does not delay the watch.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::background_work::CancellableThread;
use super::superseded_files::{Cleaner, Merge};
use super::{JobEvent, JobFunction, NOTICE_INTERVAL, Notice, NoticeFunction, RecordingReport};
use crate::base::error::{Error, Result};
use crate::base::problem::ProblemId;
use crate::base::threads::is_cancelled;
use crate::repository::Repository;
use crate::repository::changes::{ChangeFile, ChangeFileName, MergedChangeFile, RecordingStatus};
use crate::storage::cloud::has_expired_credentials;
use crate::storage::encryption::Recipients;

/// Maximum number of tasks, and so of files, that wait for the thread. It limits the memory use.
const MAX_QUEUED_TASKS: usize = 4;

/// Numbers of small files at which a version of their merged file is written. The last version is full, and the next
/// merged file begins. So a restore reads few files, although a small file is written every few seconds.
///
/// Each version uploads all earlier changes again, and a bucket with Object Lock keeps every version, so there are only
/// a few. The distance between two is the number of small files that a restore may have to read.
///
/// Merged files can't be merged in turn: while their small files exist, readers would take them for the files
/// of a second recorder.
const MERGE_POINTS: [usize; 4] = [100, 500, 1000, MAX_MERGED_FILES];

/// Number of small files at which a merged change file is full.
const MAX_MERGED_FILES: usize = 1500;

/// Uncompressed length in bytes at which a merged change file is full, and the next one begins. Large files save space,
/// because later versions of a value compress well if an earlier version is in the same file.
const MAX_MERGED_LEN: usize = 128 << 20;

/// Compressed length in bytes at which a merged change file is full, and the next one begins. The limit is needed
/// because the compressed changes stay in memory, and are written again with each new version of the file.
const MAX_COMPRESSED_MERGED_LEN: usize = 8 << 20;

/// Time between two attempts to write a file.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A complete change file that was not written yet.
pub(super) struct UnwrittenFile {
    pub(super) name: ChangeFileName,
    pub(super) file: ChangeFile,
    /// Number of the recording. Revisions of different recordings can't be compared.
    pub(super) recording: u64,
}

/// Something to write to the repository.
pub(super) enum Output {
    File(Box<UnwrittenFile>),
    Status(RecordingStatus),
}

/// The results of the writer thread so far.
#[derive(Clone, Default)]
pub(super) struct WrittenFiles {
    pub(super) report: RecordingReport,
    /// The last file of each recording.
    last_files: BTreeMap<u64, ChangeFileName>,
    /// Error of the last attempt to write a change file, if it has failed.
    pub(super) failure: Option<String>,
    /// True if the hash of the last change file could not be stored.
    has_hash_failed: bool,
    /// The last status of another cluster that was overwritten.
    pub(super) other_status: Option<RecordingStatus>,
}

impl WrittenFiles {
    pub(super) fn last_file(&self, recording: u64) -> Option<ChangeFileName> {
        self.last_files.get(&recording).copied()
    }

    /// Returns the last written revision of a recording, or 0.
    pub(super) fn last_revision(&self, recording: u64) -> i64 {
        self.last_file(recording).map_or(0, |file| file.last_revision)
    }
}

fn lock(written: &Mutex<WrittenFiles>) -> MutexGuard<'_, WrittenFiles> {
    written.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Task of the writer thread.
enum WriterTask {
    Write(Output),
    Finish,
}

/// Merges small files.
#[derive(Default)]
struct Merger {
    merged: Option<(ChangeFileName, MergedChangeFile)>,
    /// Number of small files in the merged file.
    file_count: usize,
    /// The last written version of the merged file, and the small files after it.
    replaced: Vec<ChangeFileName>,
}

/// A version of a merged file that must be written.
struct MergedVersion {
    name: ChangeFileName,
    compressed: Vec<u8>,
    replaced: Vec<ChangeFileName>,
}

impl Merger {
    /// Adds a file. Returns the merged file if it must be written now.
    fn merge(&mut self, small: &UnwrittenFile) -> io::Result<Option<MergedVersion>> {
        let continued = self.merged.take().filter(|(name, _)| name.id == small.name.previous_id);
        let (name, merged) = if let Some((name, mut merged)) = continued {
            let ChangeFileName { first_arrival, first_revision, previous_id, .. } = name;
            merged.append_file(&small.file)?;
            self.file_count += 1;
            (ChangeFileName { first_arrival, first_revision, previous_id, ..small.name }, merged)
        } else {
            self.file_count = 1;
            self.replaced.clear();
            (small.name, MergedChangeFile::new(&small.file)?)
        };
        self.replaced.push(small.name);
        let is_complete = self.file_count >= MAX_MERGED_FILES
            || merged.encoded_len() >= MAX_MERGED_LEN
            || merged.compressed_len() >= MAX_COMPRESSED_MERGED_LEN;
        let mut due = None;
        // A file that was large enough from the start is not written again.
        if (is_complete || MERGE_POINTS.contains(&self.file_count)) && name != small.name {
            let replaced = std::mem::replace(&mut self.replaced, vec![name]);
            due = Some(MergedVersion { name, compressed: merged.to_bytes()?, replaced });
        }
        self.merged = (!is_complete).then_some((name, merged));
        Ok(due)
    }
}

/// Thread that writes change files. It ends when all tasks are done, when it is cancelled, or when the credentials
/// of the store have expired.
struct WriterThread {
    repository: Repository,
    recipients: Recipients,
    notify: NoticeFunction,
    on_event: JobFunction,
    written: Arc<Mutex<WrittenFiles>>,
}

impl WriterThread {
    fn run(&self, mut tasks: mpsc::Receiver<WriterTask>) -> io::Result<()> {
        let mut merger = Merger::default();
        let mut cleaner = Cleaner::new(Instant::now());
        let mut has_status_failed = false;
        while let Some(task) = tasks.blocking_recv() {
            let queued = match task {
                WriterTask::Write(Output::File(queued)) => queued,
                WriterTask::Finish => break,
                WriterTask::Write(Output::Status(status)) => {
                    // The status is the only sign of a recorder whose cluster is idle.
                    let old = self.repository.changes().read_status().ok().flatten();
                    if let Some(old) = old.filter(|old| old.cluster_id != status.cluster_id) {
                        lock(&self.written).other_status = Some(old);
                    }
                    let failure = self.repository.changes().write_status(status).err();
                    if let Some(error) = failure.as_ref().filter(|error| has_expired_credentials(error)) {
                        return Err(io::Error::other(error.to_string()));
                    }
                    if let Some(error) = failure.as_ref().filter(|_| !has_status_failed) {
                        (self.notify)(
                            Notice::Warning(ProblemId::Store),
                            format!("{error}; until this works, 'check' reports missing changes"),
                        );
                    }
                    has_status_failed = failure.is_some();
                    (self.on_event)(JobEvent::Status);
                    continue;
                }
            };
            self.write_retrying(&queued.name, &queued.file.compress()?)?;
            lock(&self.written).last_files.insert(queued.recording, queued.name);
            if let Some(MergedVersion { name, compressed, replaced }) = merger.merge(&queued)? {
                let hash = self.write_retrying(&name, &compressed)?;
                cleaner.add(Merge { name, hash, written_at: Instant::now(), replaced });
            }
            cleaner.delete_some(&self.repository, Instant::now(), &self.notify);
        }
        Ok(())
    }

    /// Writes a compressed change file, and retries until the write succeeds. Returns the hash of the stored bytes,
    /// or an error if the thread was cancelled, or if the credentials have expired.
    fn write_retrying(&self, name: &ChangeFileName, compressed: &[u8]) -> io::Result<blake3::Hash> {
        let mut notice_at: Option<Instant> = None;
        let stored = loop {
            match self.repository.changes().write_file(name, compressed, &self.recipients) {
                Ok(stored) => break stored,
                Err(_) if is_cancelled() => return Err(io::ErrorKind::Interrupted.into()),
                Err(error) if has_expired_credentials(&error) => return Err(io::Error::other(error.to_string())),
                Err(error) => {
                    log::debug!("{error}; the next attempt begins in {} s", RETRY_PAUSE.as_secs());
                    lock(&self.written).failure = Some(error.to_string());
                    if notice_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
                        notice_at = Some(Instant::now());
                        (self.notify)(
                            Notice::Warning(ProblemId::Store),
                            format!("{error}; trying again until it succeeds"),
                        );
                    }
                }
            }
            thread::sleep(RETRY_PAUSE);
        };
        log::debug!("saved {name}");
        if notice_at.is_some() {
            (self.notify)(Notice::Info, "the repository can be written again".to_owned());
        }
        let hash = blake3::hash(&stored);
        if name.is_encrypted {
            self.store_hash(name, &hash);
        }
        let WrittenFiles { report, failure, .. } = &mut *lock(&self.written);
        *failure = None;
        report.last_revision = name.last_revision;
        report.files += 1;
        report.size += stored.len() as u64;
        Ok(hash)
    }

    /// A failure does not hold up the recording, because no restore needs the hash.
    fn store_hash(&self, name: &ChangeFileName, hash: &blake3::Hash) {
        let failure = self.repository.changes().write_hash(name, hash).err();
        let had_failed = std::mem::replace(&mut lock(&self.written).has_hash_failed, failure.is_some());
        if let Some(error) = failure.filter(|_| !had_failed) {
            (self.notify)(
                Notice::Warning(ProblemId::Store),
                format!("{error}; until this works, only the private key can check new changes"),
            );
        }
    }
}

/// Sends change files and the recording status to the thread that writes them in their order. Dropping it cancels the
/// writes.
pub(super) struct Writer {
    /// `None` after `finish`.
    thread: Option<CancellableThread<io::Result<()>>>,
    queue: mpsc::Sender<WriterTask>,
    /// Outputs that wait for room in the queue.
    unqueued: VecDeque<Output>,
    /// The recording and the last revision of the last file that was pushed.
    pub(super) last_pushed: Option<(u64, i64)>,
    written: Arc<Mutex<WrittenFiles>>,
}

impl Writer {
    /// Starts the thread. `last_file` is the end of the recording with the number 0, which an earlier recorder has begun.
    pub(super) fn start(
        repository: &Repository,
        recipients: Recipients,
        last_file: Option<ChangeFileName>,
        notify: NoticeFunction,
        on_event: JobFunction,
    ) -> Result<Self> {
        let (queue, tasks) = mpsc::channel(MAX_QUEUED_TASKS);
        let last_files = last_file.into_iter().map(|file| (0, file)).collect();
        let written = Arc::new(Mutex::new(WrittenFiles { last_files, ..WrittenFiles::default() }));
        let writer = WriterThread {
            repository: repository.clone(),
            recipients,
            notify,
            on_event,
            written: Arc::clone(&written),
        };
        let thread = CancellableThread::start("dcos-etcd-record", move || writer.run(tasks));
        let thread = Some(thread.map_err(Error::io("writing", &repository.location().to_path()))?);
        Ok(Self { thread, queue, unqueued: VecDeque::new(), last_pushed: None, written })
    }

    /// Adds an output. It is written after the next [`flush`](Self::flush).
    pub(super) fn push(&mut self, output: Output) {
        if let Output::File(file) = &output {
            self.last_pushed = Some((file.recording, file.name.last_revision));
        }
        self.unqueued.push_back(output);
    }

    /// Waits until all outputs are in the queue of the thread. Nothing is lost if the wait is cancelled.
    pub(super) async fn flush(&mut self) -> Result<()> {
        while !self.unqueued.is_empty() {
            let permit = self.queue.reserve().await.map_err(|_| thread_ended())?;
            if let Some(output) = self.unqueued.pop_front() {
                permit.send(WriterTask::Write(output));
            }
        }
        Ok(())
    }

    /// Returns whether the thread has ended. Before `finish`, this means that it has failed.
    pub(super) fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// Returns whether the queue has room for a file and a status.
    pub(super) fn has_room(&self) -> bool {
        self.queue.capacity() >= 2
    }

    /// Returns the size of the files that were written so far, in bytes.
    pub(super) fn written_size(&self) -> u64 {
        lock(&self.written).report.size
    }

    pub(super) fn written(&self) -> WrittenFiles {
        lock(&self.written).clone()
    }

    /// Waits until all outputs are written, and ends the thread.
    ///
    /// # Errors
    /// The reason why the thread has ended earlier.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        // The queue is closed only if the thread has ended. Then its result has the reason.
        if self.flush().await.is_ok() {
            let _ = self.queue.send(WriterTask::Finish).await;
        }
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.wait().await.unwrap_or_else(|| Err(io::Error::other("the writer thread has panicked")))
    }
}

fn thread_ended() -> Error {
    Error::io("writing", Path::new("changes"))(io::Error::other("the writer thread has ended"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::changes::{ChangeFileId, CompressedFile, RecordedChange, encode_revision};
    use crate::storage::Location;

    /// Returns a file with a single revision, which follows the file with the id `previous_id`.
    fn make_file(revision: i64, previous_id: ChangeFileId, stored_value: &[u8]) -> UnwrittenFile {
        let arrival = revision.unsigned_abs();
        let name = ChangeFileName {
            last_arrival: arrival,
            first_arrival: arrival,
            first_revision: revision,
            last_revision: revision,
            previous_id,
            id: ChangeFileId::generate(),
            is_encrypted: false,
            incr_from: None,
        };
        let mut file = ChangeFile::new(String::new(), revision);
        let change = RecordedChange { is_deletion: false, stored_value };
        file.append(&encode_revision([change]));
        UnwrittenFile { name, file, recording: 0 }
    }

    fn make_random_bytes(len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        bytes
    }

    #[test]
    fn writes_all_files_before_it_ends() {
        let repository = tempfile::tempdir().unwrap();
        let notify: NoticeFunction = Arc::new(|_, _| ());
        let mut writer = Writer::start(
            &Repository::open(&Location::local(repository.path())),
            Recipients::default(),
            None,
            notify,
            Arc::new(|_| {}),
        )
        .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        for revision in [2, 3] {
            writer.push(Output::File(Box::new(make_file(revision, ChangeFileId::NONE, b""))));
        }
        runtime.block_on(writer.finish()).unwrap();
        let report = writer.written().report;
        assert_eq!((report.last_revision, report.files), (3, 2));
    }

    #[test]
    fn merges_files_since_last_large_one() {
        let mut merger = Merger::default();
        let (mut previous_id, mut merged_revisions) = (ChangeFileId::NONE, Vec::new());
        for revision in 2..=2000 {
            let value = match revision {
                250 => vec![0; MAX_MERGED_LEN],
                330 => make_random_bytes(MAX_COMPRESSED_MERGED_LEN),
                _ => Vec::new(),
            };
            let file = make_file(revision, previous_id, &value);
            previous_id = file.name.id;
            if let Some(MergedVersion { name, compressed: content, replaced }) = merger.merge(&file).unwrap() {
                let (first, last) = (replaced[0], replaced[replaced.len() - 1]);
                assert_eq!((first.first_revision, last.id), (name.first_revision, name.id));
                assert_eq!((name.id, name.last_revision), (previous_id, revision));
                assert_eq!(
                    [name.first_arrival, name.last_arrival],
                    [name.first_revision, revision].map(i64::unsigned_abs)
                );
                let stored = CompressedFile::parse(Path::new("merged"), content).unwrap();
                assert_eq!(
                    (stored.header.first_revision, stored.header.last_revision),
                    (name.first_revision, revision)
                );
                stored.visit_revisions(i64::MAX, |_| Ok(())).unwrap();
                merged_revisions.push((name.first_revision, name.last_revision));
            }
        }
        assert_eq!(
            merged_revisions,
            [(2, 101), (2, 250), (251, 330), (331, 430), (331, 830), (331, 1330), (331, 1830), (1831, 1930)]
        );
    }

    #[test]
    fn merges_only_small_files_without_gap() {
        let mut merger = Merger::default();
        let large = make_random_bytes(MAX_COMPRESSED_MERGED_LEN);
        for file in [
            make_file(2, ChangeFileId::NONE, b""),
            make_file(3, ChangeFileId::NONE, &large),
            make_file(9, ChangeFileId::NONE, &large),
        ] {
            assert!(merger.merge(&file).unwrap().is_none());
        }
    }
}
