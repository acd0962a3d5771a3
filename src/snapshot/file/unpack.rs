//! Opens what is more than one snapshot: data directories, and the archives of other tools.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bbolt::FileSource;

use super::member_files::{MemberFiles, data_dirs_in, member_dir};
use super::origin::Origin;
use super::salvage::Salvage;
use super::search::{Chosen, Request};
use super::snapshot_file::{Layout, SnapshotFile};
use super::write_detector::WriteDetector;
use crate::base::error::{Error, Result};
use crate::base::problem::{Problem, ProblemId};
use crate::base::progress::Progress;
use crate::snapshot::verify::with_temp_file;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The [`Origin::kind`] of a data directory.
const DIRECTORY: &str = "directory";

impl SnapshotFile {
    /// Opens the snapshot at `location`, and detects its format by its content. An encrypted file is decrypted with one
    /// of the `identities` while it is read. The location can be a data directory. If no file has the name `FILE#2`,
    /// it means the second database in `FILE`.
    ///
    /// # Errors
    /// [`Error::NotASnapshot`]; [`Error::Corrupt`] if the start or the end of the file is damaged; [`Error::Io`];
    /// [`Error::NoKey`].
    pub fn open(location: &Location, identities: &Identities) -> Result<Self> {
        if let Some(dir) = location.as_local().filter(|path| path.is_dir()) {
            return Self::open_dir(dir);
        }
        match (Self::open_file(location, identities), split_number(location)) {
            (Err(Error::Io { source, .. }), Some((file, wanted))) if source.kind() == ErrorKind::NotFound => {
                let opened = Self::open_file(&file, identities)?;
                let layout = Layout::Packed { wanted: Some(wanted) };
                Ok(Self { layout, blocks: None, database_file: None, ..opened })
            }
            (opened, _) => opened,
        }
    }

    fn open_dir(path: &Path) -> Result<Self> {
        let member = member_dir(path).map_or_else(|| only_member_in(path), Ok)?;
        let database = member.join("snap/db");
        let opened = Self::open_file(&Location::local(&database), &Identities::default())?;
        let entry = Some(database.strip_prefix(path).unwrap_or(&database).display().to_string());
        let origin = Origin { entry, wal_warning: Some(warn_about_wal(path)), ..Origin::new(DIRECTORY) };
        Ok(Self { path: path.to_owned(), origin, member: Some(MemberFiles::Dir(member)), ..opened })
    }

    /// Opens `copy`, a temporary file with what was saved of the data directory `path`.
    pub fn from_salvage(copy: &File, path: &Path, salvage: Salvage) -> Result<Self> {
        let origin =
            Origin { wal_warning: Some(salvage.problem(path)), salvage: Some(salvage), ..Origin::new(DIRECTORY) };
        Self::from_file(copy, path, &Identities::default())?.with_database(copy, origin)
    }

    /// Copies the database out of another tool's archive into a temporary file, which the result reads. Returns all
    /// other files unchanged.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the file holds several snapshots, and the errors of [`Self::extract`].
    pub fn unpack(self, progress: &dyn Progress) -> Result<Self> {
        if matches!(self.layout, Layout::Packed { .. }) { self.unpacked(progress) } else { Ok(self) }
    }

    pub(super) fn unpacked(&self, progress: &dyn Progress) -> Result<Self> {
        let search = |_: &File, dir: &Path| self.request().run(dir, progress)?.choose();
        let Chosen { file, mut origin, member } =
            with_temp_file(&self.path, search).map_err(|error| self.explain(error))?;
        origin.number = self.request().wanted;
        origin.ignore(&self.origin.ignored, &self.path);
        origin.wal_warning = member.is_some().then(|| warn_about_wal(&self.path));
        Self { member, ..self.with_database(&file, origin)? }.guard_copy()
    }

    /// Returns an error if the file has more than one database.
    pub(super) fn require_single(&self, progress: &dyn Progress) -> Result<()> {
        with_temp_file(&self.path, |_, dir| self.request().run(dir, progress)?.require_single())
    }

    fn request(&self) -> Request<'_> {
        let wanted = if let Layout::Packed { wanted } = self.layout { wanted } else { None };
        Request { path: &self.path, source: Arc::clone(&self.source), identities: &self.identities, wanted }
    }

    /// Returns a snapshot file that has the path of this one, and reads `copy`, an uncompressed temporary file.
    pub fn with_database(&self, copy: &File, origin: Origin) -> Result<Self> {
        let clone = || copy.try_clone().map_err(Error::io("opening the copy of", &self.path));
        let len = copy.metadata().map_err(Error::io("reading the copy of", &self.path))?.len();
        Ok(Self {
            path: self.path.clone(),
            source: Arc::new(FileSource::new(clone()?, len)),
            identities: Identities::default(),
            file_len: self.file_len,
            database_file: Some(clone()?),
            format: self.format,
            layout: Layout::Copy,
            origin,
            member: None,
            snapshot_len: len,
            blocks: None,
            write_detector: WriteDetector::default(),
        })
    }

    /// Returns the path with which another command reads the same database, such as `FILE#2`.
    pub fn given_path(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(self.origin.number.map_or_default(|number| format!("#{number}")));
        path.into()
    }

    /// Returns the path of the file that has the database. For a directory, this is a file in it.
    pub fn stored_path(&self) -> PathBuf {
        let entry = self.origin.entry.as_ref().filter(|_| self.origin.kind == DIRECTORY);
        entry.map_or_else(|| self.path.clone(), |entry| self.path.join(entry))
    }

    /// Returns whether the database was copied out of another tool's archive, or out of further layers.
    pub fn is_packed(&self) -> bool {
        self.is_copy() && self.origin.kind != DIRECTORY
    }

    /// Returns whether [`Self::plain_file`] is a temporary copy, and not the user's file.
    pub fn is_copy(&self) -> bool {
        self.layout == Layout::Copy
    }

    /// Returns the other files of the member, for a data directory or an unpacked archive of one.
    pub fn member_files(&self) -> Option<&MemberFiles> {
        self.member.as_ref()
    }

    /// Replaces [`Origin::wal_warning`].
    pub fn with_wal_warning(mut self, warning: Problem) -> Self {
        self.origin.wal_warning = Some(warning);
        self
    }
}

fn warn_about_wal(path: &Path) -> Problem {
    let path = path.display();
    let message = format!("{path} is not a snapshot but a data directory: writes that are only in its WAL are missing");
    Problem::new(ProblemId::MemberFiles, message)
}

fn only_member_in(path: &Path) -> Result<PathBuf> {
    match &data_dirs_in(path)[..] {
        [] => Err(Error::NotASnapshot { path: path.to_owned(), reason: "it is a directory".to_owned() }),
        [only] => Ok(only.join("member")),
        several => {
            let names: Vec<_> = several.iter().map(|dir| dir.display().to_string()).collect();
            let (path, names) = (path.display(), names.join(", "));
            Err(Error::invalid_argument(format!("{path} holds several data directories. Pass one of them: {names}")))
        }
    }
}

/// Splits `FILE#2` into the file and the number.
fn split_number(location: &Location) -> Option<(Location, usize)> {
    let (name, number) = location.file_name()?.rsplit_once('#').filter(|(name, _)| !name.is_empty())?;
    let file = match location.as_local() {
        Some(path) => Location::local(path.with_file_name(name)),
        None => location.parent()?.join(name),
    };
    Some((file, number.parse().ok()?))
}
