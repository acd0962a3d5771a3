//! Checks all pages and entries of a database, and collects the defects and warnings.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::time::Instant;

use bbolt::{Database, Defect, FileSource, Outline, PageCounts, ReadAt};

use super::bare_database::warn_about_origin;
use super::content::DatabaseSummary;
use super::free_list;
use super::hashed::{HashedDatabase, with_extracted};
use super::newest::NewestVersions;
use super::streamed::StreamCheck;
use crate::base::error::{Error, Result, read_error};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::timing::{log_time, timed};
use crate::snapshot::file::{SnapshotFile, SnapshotFileInfo};

/// A database that could be opened, with the summary of its content and its page counts. It may have defects.
pub(super) struct SummarizedDatabase<R = FileSource> {
    pub(super) database: Database<R>,
    pub(super) contents: DatabaseSummary,
    pub(super) page_usage: PageCounts,
}

/// A database after the check of all its pages: the open database, if it can be opened, and its defects.
pub(super) struct CheckedDatabase<R = FileSource> {
    /// The database, or `None` if its defects prevent opening it.
    pub(super) opened: Option<SummarizedDatabase<R>>,
    /// All defects in the database.
    pub(super) defects: Vec<Defect>,
}

impl CheckedDatabase {
    /// Checks the database in the first `database_len` bytes of `file`. If the database is too damaged to be opened,
    /// the result is `Ok` and contains the defects. `path` is used in error messages.
    pub(super) fn open(path: &Path, file: &File, database_len: u64, progress: &dyn Progress) -> Result<Self> {
        let file = file.try_clone().map_err(Error::io("opening", path))?;
        Self::read(path, FileSource::new(file, database_len), progress)
    }

    /// Does the same as [`Self::open`] for a database that has `passed` on its way into `file`. Its pages are read again
    /// only to list their defects.
    fn adopt(
        passed: CheckedDatabase<Outline>,
        path: &Path,
        file: &File,
        database_len: u64,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let Ok(SummarizedDatabase { contents, page_usage, .. }) = passed.into_valid(path, Vec::new()) else {
            return Self::open(path, file, database_len, progress);
        };
        let file = file.try_clone().map_err(Error::io("opening", path))?;
        let database = Database::open(FileSource::new(file, database_len)).map_err(|error| read_error(error, path))?;
        Ok(Self { opened: Some(SummarizedDatabase { database, contents, page_usage }), defects: Vec::new() })
    }
}

impl<R: ReadAt> CheckedDatabase<R> {
    /// Does the same as [`CheckedDatabase::open`] for any source.
    pub(super) fn read(path: &Path, source: R, progress: &dyn Progress) -> Result<Self> {
        Self::locate(path, source, None, progress)
    }

    /// Does the same as [`Self::read`], and fills `newest`.
    pub(super) fn locate(
        path: &Path,
        source: R,
        newest: Option<&mut NewestVersions>,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let database = match Database::open(source) {
            Ok(database) => database,
            Err(error) => {
                let defects = error.into_defects().map_err(Error::io("reading", path))?;
                return Ok(Self { opened: None, defects });
            }
        };
        let read =
            timed!("checking the pages", DatabaseSummary::read_in_parts(&database, newest, &|| Ok(()), progress));
        let (contents, page_usage, defects) = read.map_err(|error| error.with_path(path))?;
        Ok(Self { opened: Some(SummarizedDatabase { database, contents, page_usage }), defects })
    }

    /// Returns the length in bytes of the pages in use, if the database has no defect.
    pub(super) fn valid_len(&self) -> Option<u64> {
        self.opened.as_ref().filter(|_| self.defects.is_empty()).map(|opened| opened.database.size())
    }

    /// If only the list of free pages is damaged, returns the database without this list, and the defects of the list.
    pub(super) fn repair(
        &mut self,
        path: &Path,
        progress: &dyn Progress,
    ) -> Result<Option<(SummarizedDatabase<R>, Vec<Defect>)>> {
        let Some(damaged) = self.opened.take_if(|_| !self.defects.is_empty()) else { return Ok(None) };
        let repaired = free_list::repair(damaged.database, &self.defects, path, progress)?;
        Ok(repaired.map(|database| (database, self.defects.clone())))
    }

    /// Returns the open database. Returns [`Error::Corrupt`] if the database has defects, or if `other_defects` is not
    /// empty.
    pub(super) fn into_valid(self, path: &Path, mut other_defects: Vec<Defect>) -> Result<SummarizedDatabase<R>> {
        other_defects.extend(self.defects);
        match self.opened {
            Some(opened) if other_defects.is_empty() => Ok(opened),
            _ => Err(Error::Corrupt { path: path.to_owned(), defects: other_defects }),
        }
    }
}

/// Extracts the database into the empty `target_file`, computes its SHA-256, and collects its defects.
pub(super) fn extract_checked(
    snapshot_file: &SnapshotFile,
    target_file: &File,
    progress: &dyn Progress,
) -> Result<HashedDatabase<CheckedDatabase>> {
    let (path, started, check) = (snapshot_file.path(), Instant::now(), RefCell::new(StreamCheck::default()));
    with_extracted(snapshot_file, target_file, &mut |bytes| check.borrow_mut().feed(bytes), progress, |database_len| {
        log_time!("extracting {database_len} bytes took {:.3} s", started.elapsed().as_secs_f64());
        let passed = check.take().finish(path, database_len, progress)?;
        CheckedDatabase::adopt(passed, path, target_file, database_len, progress)
    })
}

/// Returns warnings if the file is the database of a member and not a snapshot, or an archive that has lost its footer.
pub(super) fn file_warnings(path: &Path, extracted: &SnapshotFileInfo, database: &Database<impl ReadAt>) -> Problems {
    let mut warnings = warn_about_origin(path, &extracted.origin, extracted.trailer.is_some(), database);
    warnings.push_each(ProblemId::FileDamaged, extracted.footer_warning().map(str::to_owned));
    warnings
}
