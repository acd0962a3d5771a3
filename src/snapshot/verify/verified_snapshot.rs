//! A snapshot that has passed every check.

use std::fs::File;
use std::path::{Path, PathBuf};

use bbolt::{Database, Defect, FileSource, Outline, PageCounts, ReadAt};

use crate::base::error::{Error, Result, TRANSFER};
use crate::base::hex::hex;
use crate::base::option::{SKIP_HASH_CHECK, either};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::version::EtcdVersion;
use crate::snapshot::file::{HASH_LEN, Manifest, Salvage, SnapshotFile, SnapshotFileInfo, WriteDetector, read_info};
use crate::snapshot::schema::NEWEST_STORAGE_VERSION;
use crate::storage::Location;
use crate::storage::disk::while_syncing;
use crate::storage::encryption::Identities;

use super::bare_database::note_member;
use super::checked::{CheckedDatabase, SummarizedDatabase, extract_checked, file_warnings};
use super::content::DatabaseSummary;
use super::corrupt_member::{find_corrupt_member, find_member_id};
use super::free_list;
use super::hashed::{HashedDatabase, hash_defect, with_hashed};
use super::loss;
use super::newest::NewestVersions;
use super::report::{SnapshotStatus, VerifyReport};
use super::status::build_status;
use super::streamed::{StreamCheck, scan_checked};
use super::temp_file::with_temp_file;

/// Options for the verification of a snapshot.
#[derive(Debug, Clone, Default)]
pub struct VerifyOptions {
    /// Private keys for an encrypted snapshot (`--identity`).
    pub identities: Identities,
    /// Accepts a database that has no SHA-256 at its end, or a wrong one (`--skip-hash-check`).
    pub skip_hash_check: bool,
}

/// The faults that a verification accepts.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    /// A missing or wrong SHA-256.
    any_hash: bool,
    /// A broken list of free pages.
    any_free_list: bool,
}

/// A snapshot whose database passed every check and is open for reading.
#[derive(Debug)]
pub struct VerifiedSnapshot<R: ReadAt = FileSource> {
    path: PathBuf,
    database: Database<R>,
    extracted: SnapshotFileInfo,
    sha256: [u8; 32],
    contents: DatabaseSummary,
    /// Only for the database of a member.
    pub(crate) newest: Option<NewestVersions>,
    page_usage: PageCounts,
    hash_checked: bool,
    /// Detects writes of other processes, if the database is read in place.
    write_detector: WriteDetector,
    /// Warnings about the file and the server that wrote it. They also apply to a database that is built from the file.
    file_warnings: Problems,
    /// `Some` if the list of free pages is broken and ignored.
    free_list_warning: Option<String>,
    /// `Some` if the entries prove that the database has lost others.
    loss: Option<String>,
}

impl VerifiedSnapshot {
    /// Verifies the snapshot at `location`. The file is not changed.
    ///
    /// An uncompressed database is read in place. A database in an archive is extracted into an unnamed temporary file,
    /// which exists until the returned value is dropped. The temporary file is created in the directory of the archive.
    /// If that fails, it is created in the system's directory for temporary files.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with every defect. [`Error::StorageVersion`] for a snapshot of a newer etcd, which can't be
    /// verified.
    pub fn open(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<Self> {
        Self::from_file(&SnapshotFile::open(location, &options.identities)?, options.skip_hash_check, progress)
    }

    /// Does the same as [`VerifiedSnapshot::open`] for a file that is already open.
    pub fn from_file(snapshot_file: &SnapshotFile, skip_hash_check: bool, progress: &dyn Progress) -> Result<Self> {
        Self::for_rewrite(snapshot_file, skip_hash_check, false, progress)
    }

    /// Does the same as [`VerifiedSnapshot::from_file`]. With `compact`, a broken list of free pages is accepted if nothing
    /// else is damaged. Then [`VerifiedSnapshot::database`] has no such list, and has passed every check without it.
    pub(crate) fn for_rewrite(
        snapshot_file: &SnapshotFile,
        skip_hash_check: bool,
        compact: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let accepted = Accepted { any_hash: skip_hash_check, any_free_list: compact };
        let path = snapshot_file.path();
        let Some(file) = snapshot_file.plain_file() else {
            return with_temp_file(path, |temp_file, _| {
                let database = extract_checked(snapshot_file, temp_file, progress)?;
                Self::new(path, database, accepted, progress)
            });
        };
        let database =
            with_hashed(path, file, progress, |database_len| CheckedDatabase::open(path, file, database_len, progress));
        Self::in_place(snapshot_file, database, accepted, progress)
    }

    /// Does the same as [`VerifiedSnapshot::for_rewrite`] for the database of a member. That has no SHA-256 to compare, so
    /// none is computed, and the result has zeros in its place.
    pub(crate) fn of_member(snapshot_file: &SnapshotFile, compact: bool, progress: &dyn Progress) -> Result<Self> {
        let (path, accepted) = (snapshot_file.path(), Accepted { any_hash: true, any_free_list: compact });
        let Some(file) = snapshot_file.plain_file() else {
            return Self::for_rewrite(snapshot_file, true, compact, progress);
        };
        let mut newest = NewestVersions::default();
        let database = read_info(path, file).and_then(|extracted| {
            let source = FileSource::new(file.try_clone().map_err(Error::io("opening", path))?, extracted.database_len);
            let result = CheckedDatabase::locate(path, source, Some(&mut newest), progress)?;
            Ok(HashedDatabase { extracted, sha256: [0; 32], result })
        });
        let mut snapshot = Self::in_place(snapshot_file, database, accepted, progress)?;
        // The caller reads the WAL itself.
        snapshot.clear_unread_wal();
        Ok(Self { newest: snapshot.free_list_warning.is_none().then_some(newest), ..snapshot })
    }

    /// Accepts a database that was checked in its own file, unless another process has written to that file.
    fn in_place(
        snapshot_file: &SnapshotFile,
        database: Result<HashedDatabase<CheckedDatabase>>,
        accepted: Accepted,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let path = snapshot_file.path();
        let verified = database.and_then(|database| {
            let extracted = snapshot_file.label(database.extracted);
            Self::new(path, HashedDatabase { extracted, ..database }, accepted, progress)
        });
        let write_detector = snapshot_file.write_detector().clone();
        let snapshot = write_detector.confirm(verified)?;
        Ok(Self { write_detector, ..snapshot })
    }

    /// Extracts the database of `snapshot_file` into the empty `target_file`, and verifies the extracted database.
    /// `target_file` is synced to disk at the same time.
    pub fn extract(
        snapshot_file: &SnapshotFile,
        target_file: &File,
        skip_hash_check: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let path = snapshot_file.path();
        let (database, synced) = while_syncing(target_file, || extract_checked(snapshot_file, target_file, progress));
        // If the disk of `target_file` fails, both syncing and reading this file can fail. The sync error is reported,
        // because the read error would wrongly suggest that the snapshot is unreadable.
        if !matches!(database, Err(Error::Interrupted)) {
            synced.map_err(Error::io("syncing the copy of", path))?;
        }
        // `target_file` becomes the database of a member, so its list of free pages must be valid.
        let accepted = Accepted { any_hash: skip_hash_check, any_free_list: false };
        let verified = database.and_then(|database| Self::new(path, database, accepted, progress));
        snapshot_file.write_detector().confirm(verified)
    }

    /// Verifies the pages and entries of the database in `file`, which this process has built from this snapshot and
    /// later changes. etcd has never hashed this database, so the result has the SHA-256 of this snapshot. It has no
    /// manifest, because the size and the revision in the manifest are those of the snapshot.
    pub fn verify_composite(&self, file: &File, progress: &dyn Progress) -> Result<Self> {
        let extracted = read_info(&self.path, file)?;
        let checked = CheckedDatabase::open(&self.path, file, extracted.database_len, progress)?;
        let SummarizedDatabase { database, contents, page_usage } = checked.into_valid(&self.path, Vec::new())?;
        Ok(Self {
            path: self.path.clone(),
            database,
            extracted,
            sha256: self.sha256,
            contents,
            newest: None,
            page_usage,
            hash_checked: self.hash_checked,
            write_detector: WriteDetector::default(),
            file_warnings: self.file_warnings.clone(),
            free_list_warning: self.free_list_warning.clone(),
            loss: self.loss.clone(),
        })
    }

    /// Does the same as [`Self::accept`], and searches for lost writes.
    fn new(
        path: &Path,
        database: HashedDatabase<CheckedDatabase>,
        accepted: Accepted,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let snapshot = Self::accept(path, database, accepted, progress)?;
        let loss = loss::find(&snapshot, snapshot.extracted.trailer.is_none(), progress)?;
        Ok(Self { loss, ..snapshot })
    }
}

impl<R: ReadAt> VerifiedSnapshot<R> {
    /// Creates a verified snapshot from a checked database. Returns an error if the database has a defect, the SHA-256
    /// is wrong, the SHA-256 is missing, or the storage version is not supported.
    fn accept(
        path: &Path,
        database: HashedDatabase<CheckedDatabase<R>>,
        accepted: Accepted,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let HashedDatabase { mut extracted, sha256, result: mut checked } = database;
        let skip_hash_check = accepted.any_hash;
        let mut defects = Vec::from_iter(hash_defect(&extracted, sha256, skip_hash_check));
        if let (Some(defect), Some(len)) = (defects.first_mut(), checked.valid_len())
            && extracted.database_len > len + HASH_LEN
        {
            let end = len + HASH_LEN;
            defect.message = format!(
                "{}. The database is complete, and a snapshot of it ends after {end} bytes: cut off the rest of the \
                 unpacked file with 'head -c {end}', and verify the copy",
                defect.message
            );
        }
        defects.extend(manifest_defects(&extracted, sha256));
        // The flag is named only if no other defect would refuse the file.
        if let [defect @ Defect { code: "hash-mismatch", .. }] = defects.as_mut_slice()
            && checked.valid_len().is_some_and(|len| extracted.database_len <= len + HASH_LEN)
        {
            let restore = either("'restore --skip-hash-check'", "restore(skip_hash_check=True)");
            defect.message =
                format!("{}. Use another backup. If you have none, {restore} ignores the mismatch", defect.message);
        }
        let repaired = if defects.is_empty() { checked.repair(path, progress)? } else { None };
        let (SummarizedDatabase { database, contents, page_usage }, free_list_warning) = match repaired {
            None => (checked.into_valid(path, defects)?, None),
            Some((database, defects)) if accepted.any_free_list => {
                (database, defects.first().map(|defect| free_list::warning(path, defect)))
            }
            Some((_, mut defects)) => {
                defects.insert(0, free_list::advice(extracted.trailer != Some(sha256)));
                return Err(Error::Corrupt { path: path.to_owned(), defects });
            }
        };
        if let Some(found) = contents.meta.unsupported_version() {
            let (path, found) = (path.to_owned(), found.to_owned());
            return Err(Error::StorageVersion { path, found, supported: NEWEST_STORAGE_VERSION });
        }
        if extracted.trailer.is_none() && !skip_hash_check {
            let path = path.to_owned();
            let Some(text) = extracted.origin.ignored.describe() else { return Err(Error::MissingHash { path }) };
            let message = format!(
                "it has {text}, and no SHA-256 that shows whether the rest is intact. {SKIP_HASH_CHECK} ignores the \
                 text"
            );
            return Err(Error::Corrupt { path, defects: vec![Defect::new(TRANSFER, message)] });
        }
        note_member(path, &mut extracted.origin, extracted.trailer.is_some(), &database);
        // A salvage has written its file itself, and has a report of its own.
        let mut file_warnings = match &extracted.origin.salvage {
            Some(salvage) => Problems::from_iter([salvage.problem(path)]),
            None => file_warnings(path, &extracted, &database),
        };
        if let Some(manifest) = &extracted.manifest {
            file_warnings.push_each(ProblemId::EtcdOutdated, warn_about_release(&manifest.etcd_version));
        }
        let member_id = find_member_id(extracted.manifest.as_ref(), &extracted.origin);
        file_warnings.extend(find_corrupt_member(path, &contents.alarms, member_id));
        let hash_checked = extracted.trailer.is_some() && !skip_hash_check;
        Ok(Self {
            path: path.to_owned(),
            database,
            extracted,
            sha256,
            contents,
            newest: None,
            page_usage,
            hash_checked,
            write_detector: WriteDetector::default(),
            file_warnings,
            free_list_warning,
            loss: None,
        })
    }

    /// Returns `result`, or an error if another process wrote to the database since the snapshot was verified. A caller
    /// that has read [`VerifiedSnapshot::database`] must pass its result through this function.
    ///
    /// # Errors
    /// [`Error::Changed`], and the error of `result`.
    pub(crate) fn confirm<T>(&self, result: Result<T>) -> Result<T> {
        self.write_detector.confirm(result)
    }

    /// Returns the proof that the database has lost writes, if its entries have one.
    pub(crate) fn loss(&self) -> Option<&str> {
        self.loss.as_deref()
    }

    /// Returns a warning if the list of free pages is broken and ignored.
    pub(crate) fn free_list_warning(&self) -> Option<String> {
        self.free_list_warning.clone()
    }

    /// Returns the path or URL of the file. For a database with recorded changes, returns that of its backup.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the report of the salvage that has made this database.
    pub fn salvage(&self) -> Option<&Salvage> {
        self.extracted.origin.salvage.as_ref()
    }

    /// Returns whether this is a data directory whose WAL could not be added, or a database file that lacks committed
    /// writes of its WAL.
    pub fn has_unread_wal(&self) -> bool {
        self.file_warnings.find(ProblemId::WalUnread).is_some()
    }

    /// Notes that no write of the WAL is lost.
    pub(crate) fn clear_unread_wal(&mut self) {
        self.file_warnings = self.file_warnings.clone().rename(ProblemId::WalUnread, ProblemId::MemberFiles);
    }

    /// Returns the verified database for reading.
    pub fn database(&self) -> &Database<R> {
        &self.database
    }

    /// Returns counts and metadata of the entries in the database.
    pub fn contents(&self) -> &DatabaseSummary {
        &self.contents
    }

    /// Returns the manifest of the archive, or `None` if the file has no manifest.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.extracted.manifest.as_ref()
    }

    /// Returns the id of the member that had this data, if it is known.
    pub(crate) fn member_id(&self) -> Option<u64> {
        find_member_id(self.manifest(), &self.extracted.origin)
    }

    /// Returns the size of the uncompressed database in bytes, without the SHA-256 at its end.
    pub fn database_size(&self) -> u64 {
        self.extracted.database_len
    }

    /// Returns the SHA-256 of the database as a hexadecimal string. For a database with recorded changes, returns that
    /// of its backup.
    pub fn database_sha256(&self) -> String {
        hex(&self.sha256)
    }

    /// Returns the values that `etcdutl snapshot status` prints for the snapshot.
    pub fn status(&self) -> SnapshotStatus {
        build_status(&self.database, &self.contents)
    }

    /// Returns the warnings about the file. They lack those about its content.
    pub(crate) fn warn_about_file(&self) -> Problems {
        let mut warnings = self.file_warnings.clone();
        // The report of a salvage says more than these two warnings.
        let is_original = self.salvage().is_none();
        warnings.extend(self.loss().filter(|_| is_original).map(|proof| loss::warning(&self.path, proof)));
        warnings.push_each(ProblemId::FreeListBroken, self.free_list_warning());
        if !self.hash_checked && is_original {
            let message = "the SHA-256 was not checked, so the file may differ from what etcd sent";
            warnings.push(ProblemId::HashUnchecked, message);
        }
        if let Some(manifest) = &self.extracted.manifest {
            let last_revision = self.contents.current_revision();
            if manifest.revision > last_revision {
                warnings.push(ProblemId::DataLeftOut, format!(
                    "the snapshot ends at revision {last_revision}, but the endpoint reported revision {}: the newest \
                     writes are missing",
                    manifest.revision
                ));
            }
        }
        warnings
    }

    /// Returns the results of the verification with all warnings.
    pub fn report(&self) -> VerifyReport {
        let warnings = self.warn_about_file().and(self.contents.warnings());
        VerifyReport {
            path: self.path.clone(),
            kind: self.extracted.origin.kind.clone(),
            entry: self.extracted.origin.entry.clone(),
            file_size: self.extracted.file_len,
            database_size: self.database_size(),
            sha256: self.database_sha256(),
            hash_checked: self.hash_checked,
            status: self.status(),
            key_count: self.contents.client_key_count(),
            manifest: self.extracted.manifest.clone(),
            pages: self.page_usage.pages,
            pages_free: self.page_usage.pages_free,
            incr_revision: None,
            needs: self.contents.needs.clone(),
            warnings,
        }
    }
}

/// Verifies the snapshot at `location`, and returns a report.
///
/// # Errors
/// [`Error::Corrupt`] with every defect. [`Error::StorageVersion`] for a snapshot of a newer etcd, which can't be
/// verified.
#[allow(dead_code, reason = "for tests and fuzzers")]
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    file_report(&SnapshotFile::open(location, &options.identities)?, options.skip_hash_check, progress)
}

/// Does the same as [`verify`] for a file that is already open.
///
/// A file that `backup` has written needs no temporary copy, which would put decrypted secrets on the disk. It is
/// extracted only to list its defects, or to examine a gap in its revisions.
pub fn file_report(file: &SnapshotFile, skip_hash_check: bool, progress: &dyn Progress) -> Result<VerifyReport> {
    let corruption = match scan(file, StreamCheck::default(), skip_hash_check, progress)? {
        Scanned::Valid(snapshot) => return Ok(snapshot.report()),
        Scanned::NeedsFile(corruption) => corruption,
    };
    match VerifiedSnapshot::from_file(file, skip_hash_check, progress) {
        // A lack of disk space must not hide the verdict.
        Err(error @ Error::Io { .. }) => Err(corruption.unwrap_or(error)),
        verified => verified.map(|snapshot| snapshot.report()),
    }
}

/// The result of [`scan`].
pub(crate) enum Scanned {
    /// The snapshot has passed every check.
    Valid(Box<VerifiedSnapshot<Outline>>),
    /// Only the check of an extracted database gives the verdict, or the exact defects of this error.
    NeedsFile(Option<Error>),
}

/// Verifies a snapshot while it passes once, without a temporary file.
pub(crate) fn scan(
    file: &SnapshotFile,
    check: StreamCheck,
    skip_hash_check: bool,
    progress: &dyn Progress,
) -> Result<Scanned> {
    let Some(database) = scan_checked(file, check, progress)? else { return Ok(Scanned::NeedsFile(None)) };
    let accepted = Accepted { any_hash: skip_hash_check, any_free_list: false };
    match VerifiedSnapshot::accept(file.path(), database, accepted, progress) {
        Ok(snapshot) if snapshot.contents.last_gap().is_none() => Ok(Scanned::Valid(Box::new(snapshot))),
        Ok(_) => Ok(Scanned::NeedsFile(None)),
        Err(error @ Error::Corrupt { .. }) => Ok(Scanned::NeedsFile(Some(error).filter(Error::is_damage))),
        Err(error) => Err(error),
    }
}

/// Compares the manifest of an archive with the size and the SHA-256 of the extracted database.
fn manifest_defects(extracted: &SnapshotFileInfo, sha256: [u8; 32]) -> Vec<Defect> {
    let Some(manifest) = &extracted.manifest else { return Vec::new() };
    let (size, sha256) = (extracted.database_len, hex(&sha256));
    let size_message = format!("manifest.json says {} bytes, the database has {size}", manifest.size);
    let hash_message = format!("manifest.json says sha256 {}, got {sha256}", manifest.sha256);
    let differences = [
        (manifest.size != size, "manifest-size", size_message),
        (manifest.sha256 != sha256, "manifest-hash", hash_message),
    ];
    differences
        .into_iter()
        .filter(|(differs, ..)| *differs)
        .map(|(_, code, message)| Defect::new(code, message))
        .collect()
}

/// Returns a warning if the etcd release `etcd_version` can lose writes in a crash. The loss can't be detected in a
/// snapshot.
fn warn_about_release(etcd_version: &str) -> Option<String> {
    EtcdVersion::parse(etcd_version).is_some_and(EtcdVersion::has_data_loss_bug).then(|| {
        format!(
            "taken from etcd {etcd_version}, whose members can lose writes in a crash; compare them with `etcdctl \
             endpoint hashkv --cluster`"
        )
    })
}
