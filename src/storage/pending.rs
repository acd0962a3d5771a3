//! A new file on a disk or in an object store, which gets its name only when it is complete.

use std::io::{ErrorKind, Write};
use std::path::Path;

use super::Location;
use super::cloud::ObjectUpload;
use super::dir::hand_over;
use super::disk::{NewFile, WritebackWriter, check_writable};
use crate::base::error::{Error, Result};

/// It overwrites nothing, and leaves nothing if it is dropped.
pub enum PendingFile {
    /// A file on a disk.
    Local(NewFile),
    /// An upload.
    InObjectStore(Box<ObjectUpload>),
}

impl PendingFile {
    /// Creates a local file, or starts to upload an object.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`]; [`Error::Io`] for a missing directory, bucket or permission;
    /// [`Error::InvalidArgument`] for the URL of a bucket.
    pub fn create(location: &Location) -> Result<Self> {
        Self::start(location, false)
    }

    fn start(location: &Location, is_unique: bool) -> Result<Self> {
        Ok(match location.as_remote() {
            Some(object) => Self::InObjectStore(Box::new(ObjectUpload::start_upload(object, is_unique)?)),
            None => Self::Local(NewFile::create(&location.to_path())?),
        })
    }

    /// Does the same as [`Self::create`] for a unique name, and chooses the owner as a [`Dir`](super::Dir) does.
    pub fn create_in_repository(location: &Location) -> Result<Self> {
        let pending = Self::start(location, true)?;
        if let Self::Local(file) = &pending {
            hand_over(file.file(), &location.to_path());
        }
        Ok(pending)
    }

    /// Returns the errors of [`Self::create`], and writes nothing. The right to write to a store is not checked.
    pub fn check(location: &Location) -> Result<()> {
        location.as_remote().map_or_else(|| check_new_file(&location.to_path()), ObjectUpload::check_name)
    }

    /// Lets `produce` write the content, and gives the file its name. Returns its size. `before_commit` is the last chance
    /// to cancel, and `path` is for errors.
    pub fn write(
        self,
        path: &Path,
        produce: impl FnOnce(&mut dyn Write) -> Result<()>,
        before_commit: impl FnOnce() -> Result<()>,
    ) -> Result<u64> {
        match self {
            Self::Local(file) => {
                produce(&mut WritebackWriter::new(file.file()))?;
                let size = file.file().metadata().map_err(Error::io("writing", path))?.len();
                file.file().sync_all().map_err(Error::io("syncing", path))?;
                before_commit()?;
                file.commit().map(|()| size)
            }
            Self::InObjectStore(mut upload) => {
                produce(&mut upload)?;
                upload.finish(before_commit)
            }
        }
    }
}

fn check_new_file(path: &Path) -> Result<()> {
    match path.symlink_metadata() {
        Ok(_) => Err(Error::ArchiveExists { path: path.to_owned() }),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let path = std::path::absolute(path).map_err(Error::io("accessing", path))?;
            check_writable(path.parent().unwrap_or(&path))
        }
        Err(error) => Err(Error::io("accessing", path)(error)),
    }
}
