//! Verifies snapshot files, and extracts databases from archives.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;

use bbolt::{Database, Defect, FileSource, PageCounts};

use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::base::progress::Progress;
use crate::base::version::EtcdVersion;
use crate::snapshot::file::{
    Manifest, SnapshotFile, SnapshotFileInfo, WriteDetector, read_database_lengths_and_trailer,
};
use crate::snapshot::schema::NEWEST_STORAGE_VERSION;
use crate::storage::Location;
use crate::storage::disk::{create_unnamed_file, run_while_repeatedly_syncing_file};
use crate::storage::encryption::Identities;

use super::bare_database::warn_if_not_a_snapshot;
use super::content::DatabaseSummary;
use super::report::{SnapshotStatus, VerifyReport};
use super::sha256::run_while_hashing_file;

/// Options for the verification of a snapshot.
#[derive(Debug, Clone, Default)]
pub struct VerifyOptions {
    /// Private keys for an encrypted snapshot (`--identity`).
    pub identities: Identities,
    /// Accepts a database that has no SHA-256 at its end, or a wrong one (`--skip-hash-check`).
    pub skip_hash_check: bool,
}

/// A snapshot whose database passed every check and is open for reading.
#[derive(Debug)]
pub struct VerifiedSnapshot {
    path: PathBuf,
    database: Database<FileSource>,
    extracted: SnapshotFileInfo,
    sha256: [u8; 32],
    contents: DatabaseSummary,
    page_usage: PageCounts,
    hash_checked: bool,
    /// Detects writes of other processes, if the database is read in place.
    write_detector: WriteDetector,
    /// Warnings about the file and the server that wrote it. They also apply to a database that is built from the file.
    file_warnings: Vec<String>,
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
    pub fn open_and_verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<Self> {
        Self::verify_open_file(&SnapshotFile::open(location, &options.identities)?, options.skip_hash_check, progress)
    }

    /// Does the same as [`VerifiedSnapshot::open_and_verify`] for a file that is already open.
    pub fn verify_open_file(
        snapshot_file: &SnapshotFile,
        skip_hash_check: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let path = snapshot_file.path();
        let Some(file) = snapshot_file.local_uncompressed_database_file() else {
            return with_temp_file_elsewhere_if_full(path, |temp_file, _| {
                let database = extract_database_and_collect_defects(snapshot_file, temp_file, progress)?;
                Self::new_if_valid(path, database, skip_hash_check)
            });
        };
        let database = run_while_hashing_database(path, file, progress, |database_len| {
            DatabaseAndDefects::open_and_collect_defects(path, file, database_len, progress)
        });
        let verified = database.and_then(|database| Self::new_if_valid(path, database, skip_hash_check));
        let write_detector = snapshot_file.write_detector().clone();
        let snapshot = write_detector.result_if_database_unchanged(verified)?;
        Ok(Self { write_detector, ..snapshot })
    }

    /// Extracts the database of `snapshot_file` into the empty `target_file`, and verifies the extracted database.
    /// `target_file` is synced to disk at the same time.
    pub fn extract_database_and_verify(
        snapshot_file: &SnapshotFile,
        target_file: &File,
        skip_hash_check: bool,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let path = snapshot_file.path();
        let (database, synced) = run_while_repeatedly_syncing_file(target_file, || {
            extract_database_and_collect_defects(snapshot_file, target_file, progress)
        });
        // If the disk of `target_file` fails, both syncing and reading this file can fail. The sync error is reported,
        // because the read error would wrongly suggest that the snapshot is unreadable.
        if !matches!(database, Err(Error::Interrupted)) {
            synced.map_err(Error::io("syncing the copy of", path))?;
        }
        let verified = database.and_then(|database| Self::new_if_valid(path, database, skip_hash_check));
        snapshot_file.write_detector().result_if_database_unchanged(verified)
    }

    /// Verifies the pages and entries of the database in `file`, which this process has built from this snapshot and
    /// later changes. etcd has never hashed this database, so the result has the SHA-256 of this snapshot. It has no
    /// manifest, because the size and the revision in the manifest are those of the snapshot.
    pub fn verify_database_with_changes(&self, file: &File, progress: &dyn Progress) -> Result<Self> {
        let extracted = read_database_lengths_and_trailer(&self.path, file)?;
        let checked = DatabaseAndDefects::open_and_collect_defects(&self.path, file, extracted.database_len, progress)?;
        let SummarizedDatabase { database, contents, page_usage } =
            checked.into_valid_database(&self.path, Vec::new())?;
        Ok(Self {
            path: self.path.clone(),
            database,
            extracted,
            sha256: self.sha256,
            contents,
            page_usage,
            hash_checked: self.hash_checked,
            write_detector: WriteDetector::default(),
            file_warnings: self.file_warnings.clone(),
        })
    }

    /// Returns `result`, or an error if another process wrote to the database since the snapshot was verified. A caller
    /// that has read [`VerifiedSnapshot::database`] must pass its result through this function.
    ///
    /// # Errors
    /// [`Error::Changed`], and the error of `result`.
    pub(crate) fn result_if_database_unchanged<T>(&self, result: Result<T>) -> Result<T> {
        self.write_detector.result_if_database_unchanged(result)
    }

    /// Creates a verified snapshot from a checked database. Returns an error if the database has a defect, the SHA-256
    /// is wrong, the SHA-256 is missing, or the storage version is not supported.
    fn new_if_valid(path: &Path, database: HashedDatabase<DatabaseAndDefects>, skip_hash_check: bool) -> Result<Self> {
        let HashedDatabase { extracted, sha256, result: checked } = database;
        let mut defects = Vec::from_iter(find_hash_or_length_defect(&extracted, sha256, skip_hash_check));
        defects.extend(find_manifest_size_and_hash_defects(&extracted, sha256));
        let SummarizedDatabase { database, contents, page_usage } = checked.into_valid_database(path, defects)?;
        if let Some(found) = contents.meta.unsupported_storage_version() {
            let (path, found) = (path.to_owned(), found.to_owned());
            return Err(Error::StorageVersion { path, found, supported: NEWEST_STORAGE_VERSION });
        }
        if extracted.trailer.is_none() && !skip_hash_check {
            return Err(Error::MissingHash { path: path.to_owned() });
        }
        let mut file_warnings = list_file_warnings(path, &extracted, &database);
        if let Some(manifest) = &extracted.manifest {
            file_warnings.extend(warn_if_release_can_lose_writes(&manifest.etcd_version));
        }
        let hash_checked = extracted.trailer.is_some() && !skip_hash_check;
        Ok(Self {
            path: path.to_owned(),
            database,
            extracted,
            sha256,
            contents,
            page_usage,
            hash_checked,
            write_detector: WriteDetector::default(),
            file_warnings,
        })
    }

    /// Returns the path or URL of the file. For a database with recorded changes, returns that of its backup.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the verified database for reading.
    #[must_use]
    pub fn database(&self) -> &Database<FileSource> {
        &self.database
    }

    /// Returns counts and metadata of the entries in the database.
    #[must_use]
    pub fn contents(&self) -> &DatabaseSummary {
        &self.contents
    }

    /// Returns the manifest of the archive, or `None` if the file has no manifest.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.extracted.manifest.as_ref()
    }

    /// Returns the size of the uncompressed database in bytes, without the SHA-256 at its end.
    #[must_use]
    pub fn database_size(&self) -> u64 {
        self.extracted.database_len
    }

    /// Returns the SHA-256 of the database as a hexadecimal string. For a database with recorded changes, returns that
    /// of its backup.
    #[must_use]
    pub fn database_sha256(&self) -> String {
        hex(&self.sha256)
    }

    /// Returns the values that `etcdutl snapshot status` prints for the snapshot.
    #[must_use]
    pub fn status(&self) -> SnapshotStatus {
        build_snapshot_status(&self.database, &self.contents)
    }

    /// Returns the results of the verification with all warnings.
    #[must_use]
    pub fn report(&self) -> VerifyReport {
        let mut warnings = self.file_warnings.clone();
        warnings.extend(self.contents.warnings());
        if !self.hash_checked {
            warnings.push("the SHA-256 was not checked, so the file may differ from what etcd sent".to_owned());
        }
        if let Some(manifest) = &self.extracted.manifest {
            let last_revision = self.contents.current_revision();
            if manifest.revision > last_revision {
                warnings.push(format!(
                    "the snapshot ends at revision {last_revision}, but the endpoint reported revision {}: the newest \
                     writes are missing",
                    manifest.revision
                ));
            }
        }
        VerifyReport {
            path: self.path.clone(),
            kind: self.extracted.format.extension_without_dot(),
            file_size: self.extracted.file_len,
            database_size: self.database_size(),
            sha256: self.database_sha256(),
            hash_checked: self.hash_checked,
            status: self.status(),
            manifest: self.extracted.manifest.clone(),
            pages: self.page_usage.pages,
            pages_free: self.page_usage.pages_free,
            warnings,
        }
    }
}

/// Verifies the snapshot at `location`, and returns a report.
///
/// # Errors
/// [`Error::Corrupt`] with every defect. [`Error::StorageVersion`] for a snapshot of a newer etcd, which can't be
/// verified.
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    VerifiedSnapshot::open_and_verify(location, options, progress).map(|snapshot| snapshot.report())
}

/// The values that `etcdutl snapshot status` prints for a file, and warnings about the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusAndWarnings {
    /// The values that `etcdutl snapshot status` prints.
    pub status: SnapshotStatus,
    /// Warnings if the file is the database of a member and not a snapshot, or an archive that has lost its footer.
    pub warnings: Vec<String>,
}

/// Returns the values that `etcdutl snapshot status` prints, and warnings about the file. The file is not changed.
///
/// All pages and entries are checked, and also the SHA-256 of a database in an archive. The SHA-256 at the end of an
/// uncompressed database is ignored; use [`verify`] to check it.
///
/// # Errors
/// [`Error::Corrupt`] if the database has defects.
pub fn check_database_and_get_status(
    location: &Location,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<StatusAndWarnings> {
    let snapshot_file = SnapshotFile::open(location, identities)?;
    snapshot_file
        .write_detector()
        .result_if_database_unchanged(check_open_file_and_get_status(&snapshot_file, progress))
}

fn check_open_file_and_get_status(snapshot_file: &SnapshotFile, progress: &dyn Progress) -> Result<StatusAndWarnings> {
    let path = snapshot_file.path();
    let (extracted, checked, hash_defect) = if let Some(file) = snapshot_file.local_uncompressed_database_file() {
        let extracted = read_database_lengths_and_trailer(path, file)?;
        let checked = DatabaseAndDefects::open_and_collect_defects(path, file, extracted.database_len, progress)?;
        (extracted, checked, None)
    } else {
        let HashedDatabase { extracted, sha256, result } = with_temp_file_elsewhere_if_full(path, |temp_file, _| {
            extract_database_and_collect_defects(snapshot_file, temp_file, progress)
        })?;
        let hash_defect = find_hash_or_length_defect(&extracted, sha256, false);
        (extracted, result, hash_defect)
    };
    let SummarizedDatabase { database, contents, .. } =
        checked.into_valid_database(path, Vec::from_iter(hash_defect))?;
    let warnings = list_file_warnings(path, &extracted, &database);
    Ok(StatusAndWarnings { status: build_snapshot_status(&database, &contents), warnings })
}

/// Returns warnings if the file is the database of a member and not a snapshot, or an archive that has lost its footer.
fn list_file_warnings(path: &Path, extracted: &SnapshotFileInfo, database: &Database<FileSource>) -> Vec<String> {
    let mut warnings = Vec::from_iter(warn_if_not_a_snapshot(path, extracted.trailer.is_some(), database));
    warnings.extend(extracted.warn_if_footer_is_missing().map(str::to_owned));
    warnings
}

/// Extracts the database of an archive into an unnamed temporary file, which exists until the returned value is
/// dropped. Also returns the format and the manifest of the archive.
///
/// The archive and the SHA-256 of the database are checked. If there is no SHA-256, only the length of the database is
/// checked. The pages of the database are not checked.
///
/// # Errors
/// [`Error::Corrupt`] for a damaged container or a wrong SHA-256; [`Error::NotASnapshot`]; [`Error::Io`];
/// [`Error::Interrupted`].
pub fn extract_to_temp_file_checking_hash(
    snapshot_file: &SnapshotFile,
    progress: &dyn Progress,
) -> Result<(FileSource, SnapshotFileInfo)> {
    let path = snapshot_file.path();
    with_temp_file_elsewhere_if_full(path, |temp_file, _| {
        let database = run_on_extracted_database(snapshot_file, temp_file, progress, |_| Ok(()))?;
        database.fail_on_hash_or_length_defect(path)?;
        let file = temp_file.try_clone().map_err(Error::io("opening", path))?;
        Ok((FileSource::new(file, database.extracted.database_len), database.extracted))
    })
}

/// Compares the SHA-256 of the uncompressed database `file` with the hash at the end of the file. If there is no hash,
/// checks only that the file length is a multiple of 512 bytes, like the length of every database.
///
/// # Errors
/// [`Error::Corrupt`] if the SHA-256 or the length is wrong; [`Error::Io`]; [`Error::Interrupted`].
pub fn check_hash_or_length_alignment(path: &Path, file: &File, progress: &dyn Progress) -> Result<()> {
    run_while_hashing_database(path, file, progress, |_| Ok(()))?.fail_on_hash_or_length_defect(path)
}

/// A database with its SHA-256, and the result of the work that was done while the SHA-256 was computed.
struct HashedDatabase<T> {
    extracted: SnapshotFileInfo,
    sha256: [u8; 32],
    result: T,
}

impl<T> HashedDatabase<T> {
    /// Returns an error if the SHA-256 of the database differs from the hash at the end of the file. For a file without
    /// a hash, returns an error if its length is not a multiple of 512 bytes. `path` is used in error messages.
    fn fail_on_hash_or_length_defect(&self, path: &Path) -> Result<()> {
        let defect = find_hash_or_length_defect(&self.extracted, self.sha256, false);
        defect.map_or(Ok(()), |defect| Err(Error::Corrupt { path: path.to_owned(), defects: vec![defect] }))
    }
}

/// Extracts the database into the empty `target_file`, computes its SHA-256, and collects its defects.
fn extract_database_and_collect_defects(
    snapshot_file: &SnapshotFile,
    target_file: &File,
    progress: &dyn Progress,
) -> Result<HashedDatabase<DatabaseAndDefects>> {
    run_on_extracted_database(snapshot_file, target_file, progress, |database_len| {
        DatabaseAndDefects::open_and_collect_defects(snapshot_file.path(), target_file, database_len, progress)
    })
}

/// Extracts the database into the empty `target_file`, and then calls `work` with the length of the database.
///
/// A second thread computes the SHA-256 at the same time. The SHA-256 is not computed for an archive with block hashes,
/// because the extraction checks these hashes instead.
fn run_on_extracted_database<T>(
    snapshot_file: &SnapshotFile,
    target_file: &File,
    progress: &dyn Progress,
    work: impl FnOnce(u64) -> Result<T>,
) -> Result<HashedDatabase<T>> {
    let extract_and_work = |hashable_len: Sender<u64>| {
        let extracted = snapshot_file.extract_database(target_file, &hashable_len, progress)?;
        let result = work(extracted.database_len)?;
        Ok((extracted, result))
    };
    let (computed_sha256, (extracted, result)) =
        run_while_hashing_file(target_file, snapshot_file.path(), progress, extract_and_work)?;
    Ok(HashedDatabase { sha256: extracted.sha256.unwrap_or(computed_sha256), extracted, result })
}

/// Calls `work` with the length of the uncompressed database `file`, while a second thread computes its SHA-256.
fn run_while_hashing_database<T>(
    path: &Path,
    file: &File,
    progress: &dyn Progress,
    work: impl FnOnce(u64) -> Result<T>,
) -> Result<HashedDatabase<T>> {
    let extracted = read_database_lengths_and_trailer(path, file)?;
    let (sha256, result) = run_while_hashing_file(file, path, progress, |hashable_len| {
        // If sending fails, the hashing thread has ended, and `run_while_hashing_file` returns its error.
        let _ = hashable_len.send(extracted.database_len);
        work(extracted.database_len)
    })?;
    Ok(HashedDatabase { extracted, sha256, result })
}

fn build_snapshot_status(database: &Database<FileSource>, contents: &DatabaseSummary) -> SnapshotStatus {
    SnapshotStatus {
        hash: contents.hash,
        revision: contents.last_revision,
        total_key: contents.total_key,
        total_size: database.size_up_to_high_water_mark(),
        version: contents.meta.storage_version.clone().unwrap_or_default(),
    }
}

/// A database that could be opened, with the summary of its content and its page counts. It may have defects.
struct SummarizedDatabase {
    database: Database<FileSource>,
    contents: DatabaseSummary,
    page_usage: PageCounts,
}

/// A database after the check of all its pages: the open database, if it can be opened, and its defects.
struct DatabaseAndDefects {
    /// The database, or `None` if its defects prevent opening it.
    opened: Option<SummarizedDatabase>,
    /// All defects in the database.
    defects: Vec<Defect>,
}

impl DatabaseAndDefects {
    /// Checks the database in the first `database_len` bytes of `file`. If the database is too damaged to be opened,
    /// the result is `Ok` and contains the defects. `path` is used in error messages.
    fn open_and_collect_defects(path: &Path, file: &File, database_len: u64, progress: &dyn Progress) -> Result<Self> {
        let file = file.try_clone().map_err(Error::io("opening", path))?;
        let database = match Database::open(FileSource::new(file, database_len)) {
            Ok(database) => database,
            Err(error) => {
                let defects = error.into_defects().map_err(Error::io("reading", path))?;
                return Ok(Self { opened: None, defects });
            }
        };
        let read = DatabaseSummary::read_and_check(&database, progress);
        let (contents, page_usage, defects) = read.map_err(|error| error.replace_io_error_path(path))?;
        Ok(Self { opened: Some(SummarizedDatabase { database, contents, page_usage }), defects })
    }

    /// Returns the open database. Returns [`Error::Corrupt`] if the database has defects, or if `other_defects` is not
    /// empty.
    fn into_valid_database(self, path: &Path, mut other_defects: Vec<Defect>) -> Result<SummarizedDatabase> {
        other_defects.extend(self.defects);
        match self.opened {
            Some(opened) if other_defects.is_empty() => Ok(opened),
            _ => Err(Error::Corrupt { path: path.to_owned(), defects: other_defects }),
        }
    }
}

/// Returns a defect if `sha256`, the hash of the database, differs from the hash at the end of the file. A file without
/// a hash is only checked for a length that is a multiple of 512 bytes. This check misses a file that was truncated at
/// such a multiple.
fn find_hash_or_length_defect(extracted: &SnapshotFileInfo, sha256: [u8; 32], skip_hash_check: bool) -> Option<Defect> {
    let len = extracted.database_len;
    let defect = match extracted.trailer {
        Some(trailer) if trailer != sha256 && !skip_hash_check => {
            let message = format!("expected sha256 {} (the trailer), got {}", hex(&trailer), hex(&sha256));
            Defect::new("hash-mismatch", message)
        }
        None if !len.is_multiple_of(512) => {
            let message = format!("a snapshot file can not have {len} bytes: it was truncated, or data was appended");
            Defect::new("odd-length", message)
        }
        _ => return None,
    };
    Some(defect.at_offset(len))
}

/// Compares the manifest of an archive with the size and the SHA-256 of the extracted database.
fn find_manifest_size_and_hash_defects(extracted: &SnapshotFileInfo, sha256: [u8; 32]) -> Vec<Defect> {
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
fn warn_if_release_can_lose_writes(etcd_version: &str) -> Option<String> {
    EtcdVersion::parse_version(etcd_version).is_some_and(EtcdVersion::has_data_loss_bug).then(|| {
        format!(
            "taken from etcd {etcd_version}, whose members can lose writes in a crash; compare them with `etcdctl \
             endpoint hashkv --cluster`"
        )
    })
}

/// Returns the directories in which a temporary copy of the snapshot can be created, in order of preference.
///
/// The directory of the snapshot is preferred, because `/tmp` is often in memory and has less space.
pub(crate) fn temp_file_dirs(snapshot_path: &Path) -> [PathBuf; 2] {
    let next_to_snapshot = match snapshot_path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    [next_to_snapshot.to_owned(), std::env::temp_dir()]
}

/// Calls `run_with_file_and_dir` with an unnamed temporary file in the first of [`temp_file_dirs`], and with the path
/// of this directory. If the directory has no free space, `run_with_file_and_dir` is called again with a file in the
/// second directory.
///
/// The kernel deletes the file when it is closed, even if the process is killed.
pub(crate) fn with_temp_file_elsewhere_if_full<T>(
    snapshot_path: &Path,
    run_with_file_and_dir: impl Fn(&File, &Path) -> Result<T>,
) -> Result<T> {
    let [next_to_snapshot, temp_dir] = temp_file_dirs(snapshot_path);
    if let Ok(file) = create_unnamed_file(&next_to_snapshot) {
        match run_with_file_and_dir(&file, &next_to_snapshot) {
            Err(Error::Io { source, .. })
                if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            done => return done,
        }
    }
    let file = create_unnamed_file(&temp_dir).map_err(Error::io("making a temporary file in", &temp_dir))?;
    run_with_file_and_dir(&file, &temp_dir)
}
