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

mod background_writer;
mod backup_comparison;
mod change_file;
mod compression;
mod database;
mod file_list;
mod key_states;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::SystemTime;

use bbolt::ReadAt;
use serde::{Deserialize, Serialize};

pub use self::change_file::{
    ARRIVAL_STEP, ChangeFile, ChangeFileHeader, LateRevisions, MemberHash, RecordedChange, RecordedCompaction,
    RecordedRevision, encode_revision,
};
use self::compression::corrupt_file_error;
pub use self::compression::{CompressedChangeFile, MergedChangeFile};
pub use self::database::{BackupWithChanges, BuiltDatabaseFacts};
pub use self::file_list::{ChangeFileId, ChangeFileList, ChangeFileName, GapReason, parse_revision_in_file_name};
use crate::base::clock::{current_unix_millis, format_rfc3339};
pub use crate::base::error::OTHER_HISTORY;
use crate::base::error::{Error, Result, convert_read_error};
use crate::base::threads::{cancel_flag_of_this_thread, use_cancel_flag_for_this_thread};
use crate::storage::encryption::{DecryptedSource, Identities, OptionallyEncryptedWriter, Recipients};
use crate::storage::{Dir, Location};

/// Directory of the change files in a repository.
const CHANGES_DIR: &str = "changes";

/// File in this directory with the [`RecordingStatus`].
const STATUS_FILE: &str = "recording-status.json";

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
}

/// The last known revision of a cluster at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevisionAtTime {
    /// The revision.
    pub revision: i64,
    /// True if the recording shows that the next revision was written after the time.
    pub is_proven: bool,
}

/// The change files of a repository.
#[derive(Debug, Clone)]
pub struct ChangeLog {
    dir: Dir,
}

impl ChangeLog {
    /// Returns the change files of the repository at `repository`. Does not check that there are any.
    #[must_use]
    pub fn open(repository: &Location) -> Self {
        Self { dir: Dir::new(repository.join(CHANGES_DIR)) }
    }

    /// Lists all change files. Other files are ignored.
    pub fn list_files(&self) -> Result<ChangeFileList> {
        Ok(self.dir.list()?.iter().filter_map(|file| ChangeFileName::parse_name(&file.name)).collect())
    }

    /// Lists the change files that were written before a time, by the modification time in the storage. Other files are
    /// ignored.
    pub fn list_files_modified_before(&self, time: SystemTime) -> Result<ChangeFileList> {
        let files = self.dir.list()?;
        let old_files = files.iter().filter(|file| file.modified < time);
        Ok(old_files.filter_map(|file| ChangeFileName::parse_name(&file.name)).collect())
    }

    /// Returns the path or URL of a change file.
    #[must_use]
    pub fn path_or_url_of(&self, name: &ChangeFileName) -> PathBuf {
        self.dir.join(&name.to_string()).to_path()
    }

    /// Reads and checks a change file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is damaged, or if its name is wrong; [`Error::InvalidArgument`] if no identity
    /// can decrypt it; [`Error::Io`].
    pub fn read_file(&self, name: &ChangeFileName, identities: &Identities) -> Result<CompressedChangeFile> {
        let content = self.dir.read(&name.to_string())?;
        let (path, len) = (self.path_or_url_of(name), content.len());
        let file = decrypt_if_encrypted(content, &path, identities)
            .and_then(|content| CompressedChangeFile::parse_and_check(&path, content))
            .or_else(|error| self.dir.confirm_len(&name.to_string(), len).and(Err(error)))?;
        let (first, last) = (file.header.first_revision, file.header.last_revision);
        if (first, last) != (name.first_revision, name.last_revision) {
            let message = format!("it contains the revisions {first} to {last}, so it was renamed");
            return Err(corrupt_file_error(&path, message));
        }
        Ok(file)
    }

    /// Calls `visit` for each file in the order of `names`, while another thread reads the next file. Stops after the
    /// first error.
    fn read_files_ahead(
        &self,
        names: &[ChangeFileName],
        identities: &Identities,
        visit: &mut dyn FnMut(&ChangeFileName, &CompressedChangeFile) -> Result<()>,
    ) -> Result<()> {
        let Some(first_name) = names.first() else { return Ok(()) };
        thread::scope(|scope| {
            let (sender, files) = sync_channel(0);
            let cancel_flag = cancel_flag_of_this_thread();
            let read_files = move || {
                use_cancel_flag_for_this_thread(cancel_flag);
                // Sending fails after an error of `visit`. Then no more files are needed.
                let _ = names.iter().try_for_each(|name| sender.send(self.read_file(name, identities)).map_err(drop));
            };
            let started = thread::Builder::new().name("dcos-etcd-read".to_owned()).spawn_scoped(scope, read_files);
            started.map_err(Error::io("starting a thread to read", &self.path_or_url_of(first_name)))?;
            names.iter().zip(files).try_for_each(|(name, file)| visit(name, &file?))
        })
    }

    /// Replaces the status of the recorder. All changes before `status.saved_until` must already be written.
    pub fn write_status(&self, status: RecordingStatus) -> Result<()> {
        let write_error = Error::io("writing", &self.dir.join(STATUS_FILE).to_path());
        let text = serde_json::to_vec(&status).map_err(|error| write_error(error.into()))?;
        self.dir.create_or_replace(STATUS_FILE, &text)
    }

    /// Reads the status of the recorder. Returns `None` if there is none. If the file is damaged, `saved_until` is 0
    /// (the year 1970), so that `check` reports the status as too old.
    pub fn read_status(&self) -> Result<Option<RecordingStatus>> {
        Ok(self.dir.read_json(STATUS_FILE)?.map(serde_json::Result::unwrap_or_default))
    }

    /// Returns whether two recorders have recorded the same changes. Compares only the last [`COMPARED_REVISIONS`]
    /// revisions up to `revision`, and skips those that one recorder lacks. Each list of files must be sorted newest
    /// first, and have no gap.
    pub fn have_same_last_changes(
        &self,
        files_of_recorders: [&[ChangeFileName]; 2],
        revision: i64,
        identities: &Identities,
    ) -> Result<bool> {
        let first_compared = revision + 1 - COMPARED_REVISIONS;
        let read_hashes = |files: &[ChangeFileName]| {
            let mut hashes = BTreeMap::new();
            for name in files.iter().take_while(|file| file.last_revision >= first_compared) {
                self.read_file(name, identities)?.visit_revisions(revision, |recorded| {
                    if recorded.revision >= first_compared {
                        hashes.insert(recorded.revision, blake3::hash(recorded.encoded));
                    }
                    Ok(())
                })?;
            }
            Ok::<_, Error>(hashes)
        };
        let [first, second] = files_of_recorders.map(read_hashes);
        let (first, second) = (first?, second?);
        Ok(first.iter().all(|(revision, hash)| second.get(revision).is_none_or(|other| other == hash)))
    }

    /// Returns the last revision that the cluster had at a time (Unix time in seconds). `last_file` is the newest
    /// file whose first change was received before this time.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the revision is uncertain. Either the next change was received late or never, and
    /// may be older than `unix_seconds`. Or the clock was set back, and may have shown this time twice.
    pub fn find_last_revision_at(
        &self,
        unix_seconds: u64,
        last_file: &ChangeFileName,
        files: &ChangeFileList,
        identities: &Identities,
    ) -> Result<RevisionAtTime> {
        let header = self.read_file(last_file, identities)?.header;
        let unix_millis = unix_seconds.saturating_mul(1000);
        let revision = header.find_last_revision_at(unix_millis);
        // An arrival time in the future is ignored, because it is certainly wrong.
        let is_later = |arrival: u64| arrival > unix_millis && arrival <= current_unix_millis();
        let was_clock_set_back =
            header.arrivals.iter().any(|(received, arrival)| *received <= revision && is_later(*arrival))
                || files.list_files_back_to_gap(*last_file).skip(1).any(|file| is_later(file.last_arrival * 1000));
        if was_clock_set_back {
            return Err(Error::invalid_argument(format!(
                "--at: the clock was set back while the changes were recorded, so it is not certain which revision the \
                 cluster had at {}: pass --revision {revision} if the clock has been right since then, or a lower one",
                format_rfc3339(unix_seconds)
            )));
        }
        if revision >= header.last_revision {
            return self.check_revision_with_next_file(unix_seconds, revision, files, identities);
        }
        if header.can_have_been_written_by(unix_millis, revision + 1) {
            return Err(unrecorded_time_error(unix_seconds, revision));
        }
        Ok(RevisionAtTime { revision, is_proven: true })
    }

    /// Checks that the cluster still had `revision` at a time (Unix time in seconds), with the first change file after
    /// this time. Nothing is proven if there is no such file, or if it does not continue the revision.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the next change was received late or never, and may be older than `unix_seconds`.
    pub fn check_revision_with_next_file(
        &self,
        unix_seconds: u64,
        revision: i64,
        files: &ChangeFileList,
        identities: &Identities,
    ) -> Result<RevisionAtTime> {
        // The revisions of a restored cluster show nothing about the cluster before the restore.
        let is_same_history =
            |file: &ChangeFileName| files.find_reason_for_gap_before(file) != GapReason::ClusterRestored;
        let Some(next_file) = files.find_first_file_started_since(unix_seconds).filter(is_same_history) else {
            return Ok(RevisionAtTime { revision, is_proven: false });
        };
        let (next, unix_millis) = (revision + 1, unix_seconds.saturating_mul(1000));
        let was_never_recorded = next_file.first_revision > next;
        // After a connection, the header names all revisions that were written before it, also those in later files.
        if was_never_recorded
            || self.read_file(&next_file, identities)?.header.can_have_been_written_by(unix_millis, next)
        {
            return Err(unrecorded_time_error(unix_seconds, revision));
        }
        Ok(RevisionAtTime { revision, is_proven: next_file.first_revision == next })
    }

    /// Deletes a change file. Does nothing if it does not exist.
    pub fn delete_file(&self, name: &ChangeFileName) -> Result<()> {
        self.dir.delete_if_exists(&name.to_string())
    }

    /// Writes a compressed change file, which appears only when it is complete. Returns its size in bytes.
    pub fn write_file(&self, name: &ChangeFileName, compressed: &[u8], recipients: &Recipients) -> Result<u64> {
        let encrypt = || {
            let mut writer = OptionallyEncryptedWriter::start_output_file(Vec::new(), recipients)?;
            writer.write_all(compressed)?;
            writer.finish_file()
        };
        // A file that is not encrypted is not copied, because it can be large.
        let content = if recipients.is_empty() {
            Cow::Borrowed(compressed)
        } else {
            Cow::Owned(encrypt().map_err(Error::io("writing", &self.path_or_url_of(name)))?)
        };
        let name = name.to_string();
        match self.dir.create(&name, &content) {
            // A failed attempt has left a local file, which may be incomplete or not synced.
            Err(Error::ArchiveExists { .. }) => self.dir.create_or_replace(&name, &content)?,
            created => created?,
        }
        Ok(content.len() as u64)
    }
}

/// Returns the error for a time at which the cluster may have had a later revision than `last_known_revision`.
fn unrecorded_time_error(unix_seconds: u64, last_known_revision: i64) -> Error {
    Error::invalid_argument(format!(
        "--at: changes were not recorded at {}, so the data of this time is not known: pass --revision \
         {last_known_revision} for the last known data before this time, or a later time",
        format_rfc3339(unix_seconds)
    ))
}

/// Decrypts the content of a change file. If it is not encrypted, returns it without a copy, because it can be large.
fn decrypt_if_encrypted(content: Vec<u8>, path: &Path, identities: &Identities) -> Result<Vec<u8>> {
    let content = Arc::new(content);
    let source: Arc<dyn ReadAt> = Arc::<Vec<u8>>::clone(&content);
    let Some(decrypted) = DecryptedSource::open_if_encrypted(path, &source, identities)? else {
        drop(source);
        return Ok(Arc::unwrap_or_clone(content));
    };
    let mut compressed = vec![0; usize::try_from(decrypted.len()).unwrap_or_default()];
    decrypted.read_exact_at(&mut compressed, 0).map_err(|error| convert_read_error(error, path))?;
    Ok(compressed)
}
