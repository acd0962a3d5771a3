//! Opens a snapshot for reading at any stored revision.

use std::fs::File;
use std::mem;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, OnceLock, TryLockError};
use std::thread;
use std::time::Duration;

use bbolt::{Bucket, Database, Defect, EntryRef, ReadError};

use super::index::{KeyIndex, KeyIndexBuilder, KeyRange};
use super::storage::{DatabaseStorage, OpenedStorage};
use crate::base::error::{Error, Result, read_error};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::{Origin, RandomAccessArchive, SnapshotFile, SnapshotFileFormat};
use crate::snapshot::schema::{
    KeyBucketEntry, KeySpace, MetaBucketContents, NEWEST_STORAGE_VERSION, Revision, Rights, buckets, open_key_space,
};
use crate::snapshot::verify::{self, DatabaseSummary, StoredKeys};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Maximum number of entries, and of bytes, that are read between two progress reports.
const PROGRESS_ENTRIES: u64 = 4096;
const PROGRESS_BYTES: u64 = 1 << 20;

/// Maximum number of attempts to open a database while etcd writes to it, and the pause between two attempts. Together
/// the attempts take longer than 100 ms, the time between two commits of etcd.
const MAX_OPEN_ATTEMPTS: u32 = 12;
const OPEN_PAUSE: Duration = Duration::from_millis(10);

/// Time for which a thread sleeps if it needs the index and another thread is building a part of the index.
const INDEX_PAUSE: Duration = Duration::from_millis(1);

/// An open snapshot or member database. It can be read at any stored revision.
#[derive(Debug)]
pub struct SnapshotReader {
    path: PathBuf,
    format: SnapshotFileFormat,
    origin: Origin,
    /// True if recorded changes were added to the backup at `path`.
    pub(crate) has_changes: bool,
    database: Database<DatabaseStorage>,
    key_bucket: Bucket,
    meta: MetaBucketContents,
    last_key_revision: i64,
    warnings: Problems,
    /// The id of the member that had this data, if it is known.
    pub(crate) member_id: Option<u64>,
    pub(crate) stored_keys: OnceLock<StoredKeys>,
    index: OnceLock<Arc<KeyIndex>>,
    /// The part of the index that was built so far. A thread holds the lock while it adds some entries to the index. It
    /// never holds the lock while it calls [`Progress`], because a progress callback or a signal handler may read the
    /// same snapshot.
    partial_index: Mutex<PartialKeyIndex>,
    /// Number of keys that were searched in an archive without the index.
    pub(super) lookups_in_archive: AtomicU32,
}

/// Part of the key index that was built so far. It is shared by all threads that need the index.
#[derive(Debug, Default)]
struct PartialKeyIndex {
    builder: KeyIndexBuilder,
    last: Option<Revision>,
    /// Key in bucket `key` of the next entry to add to the index. `None` means the first entry.
    next: Option<Vec<u8>>,
    /// Size of all entries that were added so far, in bytes.
    bytes: u64,
}

/// Result of a callback that receives the entries of a bucket. After `Break`, the callback receives no more entries.
pub(super) type VisitResult = Result<ControlFlow<()>>;

impl SnapshotReader {
    /// Opens the snapshot at `location` for reading. All file formats are supported, and no file lock is taken.
    /// `identities` are the private keys for an encrypted file. `extraction_progress` is called only while a file is
    /// extracted.
    ///
    /// An uncompressed database and an archive with a block index are opened in place. Any other compressed file is
    /// first extracted into an unnamed temporary file, and [`SnapshotReader::warnings`] reports this. The SHA-256 is
    /// compared only for such a file. Use [`verify::verify`] to check a snapshot.
    ///
    /// # Errors
    /// [`Error::NotASnapshot`]; [`Error::Corrupt`] for damaged meta pages or a damaged root; [`Error::StorageVersion`];
    /// [`Error::Changed`] if another process keeps writing to the database; [`Error::Io`]; [`Error::Interrupted`].
    pub fn open_snapshot(
        location: &Location,
        identities: &Identities,
        extraction_progress: &dyn Progress,
    ) -> Result<Self> {
        let mut attempts = 1;
        loop {
            let snapshot_file = SnapshotFile::open(location, identities)?;
            if snapshot_file.plain_file().is_none() {
                return Self::from_snapshot_file(snapshot_file, extraction_progress);
            }
            let write_detector = snapshot_file.write_detector().clone();
            let opened = write_detector.confirm(Self::read_root(snapshot_file, extraction_progress));
            let is_settled = match &opened {
                Err(Error::Changed { .. }) => false,
                // If a meta page seems damaged, etcd may be writing this page now. So the database is opened again.
                Ok(store) => store.database.unused_meta_defect().is_none(),
                Err(_) => true,
            };
            if is_settled || attempts == MAX_OPEN_ATTEMPTS {
                return opened;
            }
            attempts += 1;
            thread::sleep(OPEN_PAUSE);
        }
    }

    /// Reads an open, unencrypted file that no other process writes to. `name` is used in messages.
    pub fn from_file(file: &File, name: &Path, progress: &dyn Progress) -> Result<Self> {
        Self::from_snapshot_file(SnapshotFile::from_file(file, name, &Identities::default())?, progress)
    }

    /// Opens a snapshot file for reading, as [`Self::open_snapshot`] does.
    pub fn from_snapshot_file(snapshot_file: SnapshotFile, extraction_progress: &dyn Progress) -> Result<Self> {
        // If etcd grows its database after the length was read, the new meta page makes the file look truncated.
        let write_detector = snapshot_file.write_detector().clone();
        Self::read_root(snapshot_file, extraction_progress).or_else(|error| write_detector.confirm(Err(error)))
    }

    fn read_root(snapshot_file: SnapshotFile, extraction_progress: &dyn Progress) -> Result<Self> {
        let (path, format) = (&snapshot_file.path().to_owned(), snapshot_file.format());
        let member_id = verify::find_member_id(snapshot_file.manifest(), snapshot_file.origin());
        let OpenedStorage { storage, has_hash_trailer, origin, mut warnings } =
            DatabaseStorage::open(snapshot_file, extraction_progress)?;
        let database = Database::open(storage).map_err(|error| read_error(error, path))?;
        warnings.extend(verify::warn_about_origin(path, &origin, has_hash_trailer, &database));
        warnings.push_each(ProblemId::FileDamaged, verify::warn_about_meta(path, &database));
        let read = open_key_space(&database);
        check_txid(path, format, &database)?;
        let KeySpace { key_bucket, meta, last_key_revision } = read.map_err(|error| read_error(error, path))?;
        if let Some(found) = meta.unsupported_version() {
            let (path, found) = (path.to_owned(), found.to_owned());
            return Err(Error::StorageVersion { path, found, supported: NEWEST_STORAGE_VERSION });
        }
        Ok(Self {
            path: path.to_owned(),
            format,
            origin,
            database,
            key_bucket,
            meta,
            last_key_revision,
            warnings,
            member_id,
            stored_keys: OnceLock::new(),
            index: OnceLock::new(),
            partial_index: Mutex::default(),
            has_changes: false,
            lookups_in_archive: AtomicU32::new(0),
        })
    }

    /// Returns the path of the opened file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns where the database comes from.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Compares the SHA-256 of an uncompressed database with the hash at the end of the file.
    ///
    /// An archive is not checked, because its checksums are compared whenever it is read. The database of a member is
    /// not checked, because it has no hash at the end.
    ///
    /// # Errors
    /// [`Error::Corrupt`]; [`Error::Io`]; [`Error::Interrupted`].
    pub fn check_trailer(&self, progress: &dyn Progress) -> Result<()> {
        match (self.format, self.database.source()) {
            (SnapshotFileFormat::DATABASE, DatabaseStorage::File(file)) => {
                verify::check_file_hash(&self.path, file.file(), progress)
            }
            _ => Ok(()),
        }
    }

    /// Adds warnings about the data in the file, for example that it may be older than the wanted time.
    pub fn with_warnings(mut self, warnings: Problems) -> Self {
        self.warnings.extend(warnings);
        self
    }

    /// Returns the warnings that were found when the file was opened.
    pub fn warnings(&self) -> &Problems {
        &self.warnings
    }

    /// Returns a problem if etcd had found the data of its member to be wrong. Unreadable alarms show nothing.
    pub fn find_corrupt_member(&self) -> Option<Problem> {
        verify::find_corrupt_member(&self.path, &self.alarms().ok()?, self.member_id)
    }

    /// Reads the users and roles, for a comparison.
    pub fn rights(&self) -> Result<Rights> {
        Rights::read(&self.database).map_err(|error| read_error(error, &self.path))
    }

    /// Returns the parsed content of bucket `meta`.
    pub fn meta(&self) -> &MetaBucketContents {
        &self.meta
    }

    /// Returns the size of the database in bytes, like etcd's `dbSize`. It is the high water mark times the page size.
    pub fn database_size(&self) -> u64 {
        self.database.size()
    }

    /// Returns the revision that a server has after it starts with this database.
    pub fn current_revision(&self) -> i64 {
        self.meta.start_revision(self.last_key_revision)
    }

    /// Returns the last compacted revision, which is the oldest readable one. Returns `None` if there was no
    /// compaction.
    pub fn compact_revision(&self) -> Option<i64> {
        self.meta.compact_revision()
    }

    /// Returns `revision`, or the current revision for `None`. Returns an error if the revision can't be read.
    ///
    /// # Errors
    /// The errors of etcd's `Range`: [`Error::Compacted`], [`Error::FutureRevision`], and [`Error::InvalidArgument`] if
    /// the revision is not positive.
    pub fn resolve_revision(&self, revision: Option<i64>) -> Result<i64> {
        let current_revision = self.current_revision();
        let Some(revision) = revision else { return Ok(current_revision) };
        if revision <= 0 {
            return Err(Error::invalid_argument(format!("revision {revision} is invalid: the first revision is 1")));
        }
        if revision > current_revision {
            return Err(Error::FutureRevision { revision, current_revision });
        }
        match self.compact_revision() {
            Some(compact_revision) if revision < compact_revision => {
                Err(Error::Compacted { revision, compact_revision })
            }
            _ => Ok(revision),
        }
    }

    /// Prepares for reading `count` keys in many small ranges. Each of them can need another block of an archive, so the
    /// archive is extracted at once if they are many.
    ///
    /// # Errors
    /// [`Error::Interrupted`].
    pub fn expect_reads(&self, count: u64, progress: &dyn Progress) -> Result<()> {
        self.database.source().expect_reads(count, progress)
    }

    /// Extracts an archive if reading it in place has become slow.
    pub(super) fn maybe_extract(&self, progress: &dyn Progress) -> Result<()> {
        self.database.source().maybe_extract(progress)
    }

    /// Returns the size of the used pages in bytes, like etcd's `dbSizeInUse`. The whole database is read and checked.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with every defect of the database; [`Error::Interrupted`].
    pub fn size_in_use(&self, progress: &dyn Progress) -> Result<u64> {
        let extract = || self.database.source().maybe_extract(progress);
        let (_, page_usage, defects) = DatabaseSummary::read_in_parts(&self.database, None, &extract, progress)
            .map_err(|error| error.with_path(&self.path))?;
        self.check_unchanged()?;
        if !defects.is_empty() {
            return Err(Error::Corrupt { path: self.path.clone(), defects });
        }
        Ok(self.database_size().saturating_sub(page_usage.pages_free.saturating_mul(self.database.page_size())))
    }

    /// Returns the index of all keys, or `None` if it is not completely built.
    pub(crate) fn built_index(&self) -> Option<Arc<KeyIndex>> {
        self.index.get().cloned()
    }

    /// Returns the index of all keys. If the index is not complete, the rest of it is built first.
    ///
    /// Several threads can build the index together: each thread locks the index, adds some entries, and releases the
    /// lock before it calls `progress`. So `progress` can read the same snapshot without a deadlock.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for the first revision that is malformed or out of order; [`Error::Interrupted`].
    pub fn ensure_index(&self, progress: &dyn Progress) -> Result<Arc<KeyIndex>> {
        let mut bytes = 0;
        loop {
            if let Some(index) = self.built_index() {
                return Ok(index);
            }
            bytes = self.extend_index()?.unwrap_or(bytes);
            if self.index.get().is_none() {
                self.database.source().maybe_extract(progress)?;
                progress.report_progress(ProgressStage::Read, bytes, Some(self.database_size()))?;
            }
        }
    }

    /// Builds the index in one pass, and returns the CRC-32C and the length of the key and the value of each entry.
    ///
    /// # Errors
    /// Those of [`SnapshotReader::ensure_index`].
    pub(super) fn index_with_crcs(&self, progress: &dyn Progress) -> Result<Vec<(u32, u32)>> {
        let (mut partial, mut crcs) = (PartialKeyIndex::default(), Vec::new());
        let mut read_progress = EntryReadProgress::new(self, progress);
        self.visit_entries(&self.key_bucket, &mut |element| {
            read_progress.advance(&element)?;
            partial.add(self, &element)?;
            // bbolt limits a value to 2 GiB, and a key to 32 KiB.
            let len = u32::try_from(element.key.len() + element.value.len()).unwrap_or(u32::MAX);
            crcs.push((verify::crc_of(element.key, element.value), len));
            Ok(ControlFlow::Continue(()))
        })?;
        self.index.get_or_init(|| Arc::new(partial.builder.finish()));
        Ok(crcs)
    }

    /// Adds the next entries to the index. Returns the number of bytes that were read for the whole index so far.
    /// Returns `None` if another thread has completed the index. If another thread is building a part of it, sleeps for
    /// a short time, and then also returns `None`.
    fn extend_index(&self) -> Result<Option<u64>> {
        let mut shared = match self.partial_index.try_lock() {
            Ok(shared) => shared,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                thread::sleep(INDEX_PAUSE);
                return Ok(None);
            }
        };
        if self.index.get().is_some() {
            return Ok(None);
        }
        // The partial index is taken out of the mutex, and put back after the next entries were added. After an error
        // or a panic, the mutex contains an empty index, so the next caller builds the index from the first entry.
        let mut partial = mem::take(&mut *shared);
        partial.advance(self)?;
        let bytes = partial.bytes;
        if partial.next.is_some() {
            *shared = partial;
        } else {
            self.check_unchanged()?;
            self.index.get_or_init(|| Arc::new(partial.builder.finish()));
        }
        Ok(Some(bytes))
    }

    /// Returns the number of keys in `range` that are live at `revision`.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`] and [`SnapshotReader::ensure_index`].
    pub fn count_keys(&self, range: &KeyRange, revision: Option<i64>, progress: &dyn Progress) -> Result<u64> {
        let revision = self.resolve_revision(revision)?;
        let index = self.ensure_index(progress)?;
        let ids = index.positions(range).filter_map(|position| index.key_id_at(position));
        Ok(ids.filter(|id| index.live_entry(*id, revision).is_some()).count() as u64)
    }

    /// Returns the bucket `name`, or `None` if etcd has not created the bucket yet.
    ///
    /// Returns an error if another bucket has a damaged copy of `name`. Otherwise it would look like a missing
    /// bucket, and its entries would be left out silently.
    pub(super) fn find_bucket(&self, name: &[u8]) -> Result<Option<Bucket>> {
        let to_error = |error: ReadError| self.convert_error(error);
        if let Some(bucket) = self.database.bucket(name).map_err(to_error)? {
            return Ok(Some(bucket));
        }
        for bucket in self.database.buckets().map_err(to_error)? {
            if bucket.name() == name || buckets::similar_bucket(bucket.name()) == Some(name) {
                return Err(to_error(verify::misnamed_bucket(name, bucket.name()).into()));
            }
        }
        self.check_unchanged()?;
        Ok(None)
    }

    pub(super) fn key_bucket(&self) -> &Bucket {
        &self.key_bucket
    }

    /// Returns whether each read may have to decompress blocks, because the database is read from a compressed archive.
    pub fn reads_archive(&self) -> bool {
        self.database.source().reads_archive()
    }

    /// Returns the archive that contains the database, or `None` if the file has no block index.
    pub(super) fn archive(&self) -> Option<&RandomAccessArchive> {
        self.database.source().archive()
    }

    /// Calls `visit_entry` for the entries of `bucket` in key order until `visit_entry` returns `Break`.
    pub(super) fn visit_entries(
        &self,
        bucket: &Bucket,
        visit_entry: &mut dyn FnMut(EntryRef<'_>) -> VisitResult,
    ) -> Result<()> {
        self.visit_unchecked(bucket, None, visit_entry)?;
        self.check_unchanged()
    }

    /// Calls `visit_entry` for the entries of `bucket` in key order, starting at `first_key`.
    ///
    /// Concurrent writes to the database are not detected, so the caller must call [`SnapshotReader::check_unchanged`]
    /// at the end.
    pub(super) fn visit_unchecked(
        &self,
        bucket: &Bucket,
        first_key: Option<&[u8]>,
        visit_entry: &mut dyn FnMut(EntryRef<'_>) -> VisitResult,
    ) -> Result<()> {
        let mut failed = None;
        let each = &mut |element: EntryRef<'_>| match visit_entry(element) {
            Ok(flow) => flow,
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        };
        let visited = self.database.for_each_entry_from(bucket, first_key.unwrap_or_default(), each);
        visited.map_err(|error| self.convert_error(error))?;
        failed.map_or(Ok(()), Err)
    }

    /// Parses an entry of bucket `key`.
    pub(super) fn parse_entry<'a>(&self, element: &EntryRef<'a>) -> Result<KeyBucketEntry<'a>> {
        KeyBucketEntry::parse_entry(element).map_err(|defect| self.convert_error(defect))
    }

    /// Returns an error unless `revision` is greater than `last_revision`, the revision of the previous entry. Stores
    /// `revision` in `last_revision` for the next call.
    ///
    /// The revisions must ascend, because entries are searched by revision in the bucket `key`.
    pub(super) fn check_order(
        &self,
        last_revision: &mut Option<Revision>,
        revision: Revision,
        element: &EntryRef<'_>,
    ) -> Result<()> {
        let Some(before) = last_revision.replace(revision).filter(|before| *before >= revision) else { return Ok(()) };
        let message = format!("revision {}_{} comes after {}_{}", revision.main, revision.sub, before.main, before.sub);
        Err(self.entry_error(element, Defect::new("revision-order", message)))
    }

    /// Converts a defect to an error with the position of `element`.
    pub(super) fn entry_error(&self, element: &EntryRef<'_>, defect: Defect) -> Error {
        self.convert_error(defect.on_page(element.page).at_offset(element.offset))
    }

    /// Converts a defect or a failed read. If another process wrote to the database, the error is [`Error::Changed`],
    /// because a concurrent write can cause any defect.
    pub(super) fn convert_error(&self, error: impl Into<ReadError>) -> Error {
        match self.check_unchanged() {
            Ok(()) => read_error(error, &self.path),
            Err(changed) => changed,
        }
    }

    /// Returns an error if another process wrote to the database since the database was opened.
    ///
    /// bbolt reuses the pages that older transactions freed. So after a write, the data that was read may be a mix of
    /// two transactions.
    pub(super) fn check_unchanged(&self) -> Result<()> {
        check_txid(&self.path, self.format, &self.database)
    }
}

/// Returns an error if the transaction id in the file shows that another process wrote to `database` since the database
/// was opened. Archives are not checked, because etcd never writes to them.
fn check_txid(path: &Path, format: SnapshotFileFormat, database: &Database<DatabaseStorage>) -> Result<()> {
    if format != SnapshotFileFormat::DATABASE {
        return Ok(());
    }
    let before = database.meta().txid;
    match database.read_txid() {
        Ok(now) if now != before => Err(Error::Changed { path: path.to_owned(), before, now }),
        Ok(_) => Ok(()),
        Err(error) => Err(read_error(error, path)),
    }
}

impl PartialKeyIndex {
    /// Adds the next entries of bucket `key` to the index. Sets the field `next` if the bucket has more entries.
    fn advance(&mut self, store: &SnapshotReader) -> Result<()> {
        let start = self.next.take();
        let (mut entries, end) = (0, self.bytes + PROGRESS_BYTES);
        store.visit_unchecked(&store.key_bucket, start.as_deref(), &mut |element| {
            if entries == PROGRESS_ENTRIES || self.bytes >= end {
                self.next = Some(element.key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            entries += 1;
            self.add(store, &element).map(ControlFlow::Continue)
        })
    }

    /// Adds the next entry of bucket `key` to the index.
    fn add(&mut self, store: &SnapshotReader, element: &EntryRef<'_>) -> Result<()> {
        self.bytes += (element.key.len() + element.value.len()) as u64;
        let KeyBucketEntry { at, kv } = store.parse_entry(element)?;
        store.check_order(&mut self.last, at.revision, element)?;
        let added = self.builder.push(kv.key, at.revision, at.tombstone, kv.value.len());
        added.map_err(|defect| store.entry_error(element, defect))
    }
}

/// Counts the entries that were read, and reports progress every [`PROGRESS_ENTRIES`] entries or [`PROGRESS_BYTES`]
/// bytes. At the same points, a slow archive is extracted.
pub(super) struct EntryReadProgress<'a> {
    storage: &'a DatabaseStorage,
    progress: &'a dyn Progress,
    entries: u64,
    bytes: u64,
    due: u64,
    total: u64,
}

impl<'a> EntryReadProgress<'a> {
    pub(super) fn new(store: &'a SnapshotReader, progress: &'a dyn Progress) -> Self {
        Self {
            storage: store.database.source(),
            progress,
            entries: 0,
            bytes: 0,
            due: PROGRESS_BYTES,
            total: store.database_size(),
        }
    }

    pub(super) fn advance(&mut self, element: &EntryRef<'_>) -> Result<()> {
        self.bytes += (element.key.len() + element.value.len()) as u64;
        self.entries += 1;
        if self.entries.is_multiple_of(PROGRESS_ENTRIES) || self.bytes >= self.due {
            self.due = self.bytes + PROGRESS_BYTES;
            self.storage.maybe_extract(self.progress)?;
            self.progress.report_progress(ProgressStage::Read, self.bytes, Some(self.total))?;
        }
        Ok(())
    }
}
