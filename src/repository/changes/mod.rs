//! The recorded changes of a cluster, with which a restore can go back to any revision and not only to a backup.
//!
//! A repository contains its change files in the directory `changes`. Each [`ChangeFile`] has all changes of
//! consecutive revisions, exactly as etcd stores them in bucket `key`. Its name contains the id of the file before it
//! ([`ChangeFileName`]). So there is no index that can be lost, and a gap or a restored cluster can be found in the
//! list of the names.
//!
//! [`BackupWithChanges`] writes the database at any recorded revision. Nothing is executed again: the changes are added
//! to the entries of a backup, and the result is the same database that etcd had at this revision. Three checks show
//! that no change is missing:
//!
//! - The revisions and the versions of each key must be complete.
//! - The changes at the end of the backup must be the same in the change files.
//! - The hash of the key space must be the one that a member of the cluster has computed (`HashKV`), if it is known for
//!   the last compaction.
//!
//! Only keys and leases are recorded. Users, roles, alarms and members come from the backup.
//!
//! [`gardener`] reads the changes that another tool has recorded.

mod backup_comparison;
mod change_file;
mod compression;
mod database;
mod file_list;
pub mod gardener;
mod hashes;
mod nearby;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::UNIX_EPOCH;

use bbolt::ReadAt;
use serde::{Deserialize, Serialize};

pub(super) use self::change_file::decode_revision;
pub use self::change_file::{
    ARRIVAL_STEP, ChangeFile, ChangeFileHeader, LateRevisions, MemberHash, RecordedChange, RecordedCompaction,
    RecordedRevision, encode_revision,
};
use self::compression::corrupt_error;
pub use self::compression::{CompressedFile, MergedChangeFile};
pub use self::database::{BackupWithChanges, BuiltDatabaseFacts};
pub use self::file_list::{ChangeFileId, ChangeFileList, ChangeFileName, GapReason, parse_name_revision};
pub(super) use self::hashes::HASH_DIR;
#[cfg(feature = "client")]
pub(super) use self::hashes::{hash_name, parse_hash};
pub use crate::base::error::OTHER_HISTORY;
use crate::base::error::{Error, Result, read_error};
use crate::base::hex::{deserialize_hex_id, serialize_hex_id};
use crate::base::threads::{cancel_flag, set_cancel_flag};
use crate::repository::log_rejection;
use crate::storage::encryption::{DecryptedSource, Identities, MaybeEncrypted, Recipients};
use crate::storage::{Dir, FetchedAhead, ListedFile, Location, SMALL_FILE_LEN};

/// Directory of the change files in a repository.
pub(super) const CHANGES_DIR: &str = "changes";

/// File in this directory with the [`RecordingStatus`].
const STATUS_FILE: &str = "recording-status.json";

/// No change file has fewer bytes, because its header contains a hash of 32 bytes.
const MIN_FILE_SIZE: u64 = 32;

/// Number of revisions that are compared to find out if two histories are the same. With a single revision, a restored
/// cluster could have the same change by chance.
pub const COMPARED_REVISIONS: i64 = 32;

/// The time and the revision up to which a recorder has saved all changes. A running recorder rewrites this status
/// about once a minute, even if there are no changes. So an old status shows that changes are no longer recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingStatus {
    /// Time until which all changes of the cluster are saved, as Unix time in seconds.
    pub saved_until: u64,
    /// Revision of the last change before this time.
    pub last_revision: i64,
    /// Id of the recorded cluster, or 0 if it is unknown.
    #[serde(default, serialize_with = "serialize_hex_id", deserialize_with = "deserialize_hex_id")]
    pub cluster_id: u64,
}

/// A change file in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedChangeFile {
    /// The name.
    pub name: ChangeFileName,
    /// Size in bytes.
    pub size: u64,
    /// Time at which the file was written or copied, as Unix time in seconds.
    pub modified: u64,
}

impl ListedChangeFile {
    /// Returns `None` for other files.
    pub(super) fn parse(file: &ListedFile) -> Option<Self> {
        let modified = file.modified.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        Some(Self { name: ChangeFileName::parse_name(&file.name)?, size: file.size, modified })
    }

    /// Returns an error if the file is too short for any header, as after a copy to a full disk.
    pub(super) fn check_size(&self, repository: &Location) -> Result<()> {
        if self.size >= MIN_FILE_SIZE || self.name.is_incr() {
            return Ok(());
        }
        let path = ChangeLog::open(repository).path_of(&self.name);
        Err(corrupt_error(&path, format!("it has only {} bytes", self.size)))
    }
}

/// The change files of a repository.
#[derive(Debug, Clone)]
pub struct ChangeLog {
    dir: Dir,
    hashes: Dir,
    /// The paths of Gardener's files in `dir`.
    incr_paths: Arc<HashMap<ChangeFileId, String>>,
    /// The sizes of the files with more than [`SMALL_FILE_LEN`] bytes, as far as they were listed.
    large_files: Arc<BTreeMap<ChangeFileName, u64>>,
}

impl ChangeLog {
    /// Returns the change files of the repository at `repository`. Does not check that there are any.
    pub fn open(repository: &Location) -> Self {
        let [dir, hashes] = [CHANGES_DIR, hashes::HASH_DIR].map(|name| Dir::new(repository.join(name)));
        Self { dir, hashes, incr_paths: Arc::default(), large_files: Arc::default() }
    }

    /// Lists all change files. Other files are ignored.
    pub fn list(&self) -> Result<Vec<ListedChangeFile>> {
        Ok(self.dir.list()?.iter().filter_map(ListedChangeFile::parse).collect())
    }

    /// Keeps the sizes from a listing, so that a large file too is fetched ahead with one request.
    pub(super) fn note_sizes(&mut self, files: &[ListedChangeFile]) {
        let large = files.iter().filter(|file| file.size > SMALL_FILE_LEN);
        self.large_files = Arc::new(large.map(|file| (file.name, file.size)).collect());
    }

    /// Describes a change file for [`Location::fetch_ahead`].
    pub(super) fn locate(&self, name: &ChangeFileName) -> (Location, u64) {
        (self.dir.join(&self.stored_name(name)), self.large_files.get(name).copied().unwrap_or(SMALL_FILE_LEN))
    }

    /// Lists all change files, and links them by their names.
    pub fn list_files(&self) -> Result<ChangeFileList> {
        Ok(self.list()?.into_iter().map(|file| file.name).collect())
    }

    /// Returns the path or URL of a change file.
    pub fn path_of(&self, name: &ChangeFileName) -> PathBuf {
        self.dir.join(&self.stored_name(name)).to_path()
    }

    fn stored_name(&self, name: &ChangeFileName) -> String {
        self.incr_paths.get(&name.id).cloned().unwrap_or_else(|| name.to_string())
    }

    /// Reads and checks a change file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is damaged, or if its name is wrong; [`Error::NoKey`] if no identity
    /// can decrypt it; [`Error::Io`].
    pub fn read_file(&self, name: &ChangeFileName, identities: &Identities) -> Result<CompressedFile> {
        self.parse_file(name, self.read_stored(name)?, identities).inspect_err(log_rejection)
    }

    /// Does the same as [`Self::read_file`], but returns `None` if the file was deleted.
    pub fn try_read_file(&self, name: &ChangeFileName, identities: &Identities) -> Result<Option<CompressedFile>> {
        self.dir
            .try_read(&self.stored_name(name))?
            .map(|content| self.parse_file(name, content, identities).inspect_err(log_rejection))
            .transpose()
    }

    /// Returns the stored bytes of a change file, without decrypting or checking them.
    pub fn read_stored(&self, name: &ChangeFileName) -> Result<Vec<u8>> {
        self.dir.read(&self.stored_name(name))
    }

    /// Checks the stored bytes of a change file without a private key. An encrypted file passes if it has no `hash`.
    #[cfg(feature = "client")]
    pub(super) fn check_content(&self, name: &ChangeFileName, content: &[u8], hash: Option<&str>) -> Result<()> {
        if !name.is_encrypted {
            return self.parse_file(name, content.to_vec(), &Identities::default()).map(drop);
        }
        hash.map_or(Ok(()), |hash| self.compare_hash(name, content, hash))
    }

    fn parse_file(&self, name: &ChangeFileName, content: Vec<u8>, identities: &Identities) -> Result<CompressedFile> {
        let (path, len) = (self.path_of(name), content.len());
        let file = plaintext(content, &path, identities)
            .and_then(|content| match name.incr_from {
                Some(first) => gardener::parse(&path, &content, first, name.last_revision),
                None => CompressedFile::parse(&path, content),
            })
            .or_else(|error| self.dir.confirm_len(&self.stored_name(name), len).and(Err(error)))?;
        let (first, last) = (file.header.first_revision, file.header.last_revision);
        if (first, last) != (name.incr_from.unwrap_or(name.first_revision), name.last_revision) {
            let message = format!("it contains the revisions {first} to {last}, so it was renamed");
            return Err(corrupt_error(&path, message));
        }
        Ok(file)
    }

    /// Requests the files that are about to be read in this order, see [`Location::fetch_ahead`].
    pub fn fetch_ahead<'n>(&self, names: impl IntoIterator<Item = &'n ChangeFileName>) -> FetchedAhead {
        Location::fetch_ahead(names.into_iter().map(|name| self.locate(name)))
    }

    /// Calls `visit` for each file in the order of `names`, while the next file is read. Stops after the first error.
    pub fn for_each_file(
        &self,
        names: &[ChangeFileName],
        identities: &Identities,
        visit: &mut dyn FnMut(&ChangeFileName, &CompressedFile) -> Result<()>,
    ) -> Result<()> {
        let Some(first_name) = names.first() else { return Ok(()) };
        thread::scope(|scope| {
            let (sender, files) = sync_channel(0);
            let cancel_flag = cancel_flag();
            let read_files = move || {
                set_cancel_flag(cancel_flag);
                // Sending fails after an error of `visit`. Then no more files are needed.
                let _ = names.iter().try_for_each(|name| sender.send(self.read_file(name, identities)).map_err(drop));
            };
            let started = thread::Builder::new().name("dcos-etcd-read".to_owned()).spawn_scoped(scope, read_files);
            started.map_err(Error::io("starting a thread to read", &self.path_of(first_name)))?;
            names.iter().zip(files).try_for_each(|(name, file)| visit(name, &file?))
        })
    }

    /// Replaces the status of the recorder. All changes before `status.saved_until` must already be written.
    pub fn write_status(&self, status: RecordingStatus) -> Result<()> {
        let write_error = Error::io("writing", &self.dir.join(STATUS_FILE).to_path());
        let text = serde_json::to_vec(&status).map_err(|error| write_error(error.into()))?;
        self.dir.write(STATUS_FILE, &text)
    }

    /// Reads the status of the recorder. Returns `None` if there is none. If the file is damaged, `saved_until` is 0
    /// (the year 1970), so that `check` reports the status as too old.
    pub fn read_status(&self) -> Result<Option<RecordingStatus>> {
        Ok(self.dir.read_json(STATUS_FILE)?.map(serde_json::Result::unwrap_or_default))
    }

    /// Does the same as [`Self::read_status`], but does not confirm that the status is missing.
    pub(super) fn peek_status(&self) -> Result<Option<RecordingStatus>> {
        if self.dir.is_known_to_lack(STATUS_FILE) {
            return Ok(None);
        }
        match self.dir.read(STATUS_FILE) {
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
            text => self.dir.parse_json(STATUS_FILE, &text?).map(|status| Some(status.unwrap_or_default())),
        }
    }

    /// Lists the change files after [`Self::peek_status`]. The listing confirms a missing status, which saves a request.
    pub(super) fn list_after(&self, status: &mut Result<Option<RecordingStatus>>) -> Result<Vec<ListedChangeFile>> {
        let files = self.dir.list()?;
        if matches!(status, Ok(None)) && files.iter().any(|file| file.name == STATUS_FILE) {
            self.dir.location().forget();
            *status = self.read_status();
            return self.list();
        }
        Ok(files.iter().filter_map(ListedChangeFile::parse).collect())
    }

    /// Deletes change files, see [`Dir::delete_all`].
    pub fn delete_files(&self, names: &[ChangeFileName]) -> Result<()> {
        self.dir.delete_all(names.iter().map(ToString::to_string))?;
        self.delete_hashes(names);
        Ok(())
    }

    /// Writes a compressed change file, which appears only when it is complete. Returns the stored bytes.
    pub fn write_file<'a>(
        &self,
        name: &ChangeFileName,
        compressed: &'a [u8],
        recipients: &Recipients,
    ) -> Result<Cow<'a, [u8]>> {
        let encrypt = || {
            let mut writer = MaybeEncrypted::new(Vec::new(), recipients)?;
            writer.write_all(compressed)?;
            writer.finish()
        };
        // A file that is not encrypted is not copied, because it can be large.
        let content = if recipients.is_empty() {
            Cow::Borrowed(compressed)
        } else {
            Cow::Owned(encrypt().map_err(Error::io("writing", &self.path_of(name)))?)
        };
        let name = name.to_string();
        match self.dir.create(&name, &content) {
            // A failed attempt has left a local file, which may be incomplete or not synced.
            Err(Error::ArchiveExists { .. }) => self.dir.write(&name, &content)?,
            created => created?,
        }
        Ok(content)
    }
}

/// Decrypts the content of a change file. If it is not encrypted, returns it without a copy, because it can be large.
fn plaintext(content: Vec<u8>, path: &Path, identities: &Identities) -> Result<Vec<u8>> {
    let content = Arc::new(content);
    let source: Arc<dyn ReadAt> = Arc::<Vec<u8>>::clone(&content);
    let Some(decrypted) = DecryptedSource::try_open(path, &source, identities)? else {
        drop(source);
        return Ok(Arc::unwrap_or_clone(content));
    };
    let mut compressed = vec![0; usize::try_from(decrypted.len()).unwrap_or_default()];
    decrypted.read_exact_at(&mut compressed, 0).map_err(|error| read_error(error, path))?;
    Ok(compressed)
}
