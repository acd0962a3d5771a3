//! A directory for backups: local, or in an object store.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::geteuid;
use serde::de::DeserializeOwned;

use super::location::{Location, Place};
use crate::base::budget::Budget;
use crate::base::error::{Error, Result};
use crate::base::timing::log_time;
use crate::storage::disk::{NewFile, PinnedDir, create_all, open_trusted, read_at_most, replace_file, sync_dir};

/// Maximum size in bytes of a file that is read into memory. The largest valid file is a change file with a revision of
/// 256 MiB.
const MAX_READ_LEN: u64 = 600 << 20;

/// Number of new files from which it is faster to sync their whole file system than each of them.
const MIN_BATCH_LEN: usize = 8;

/// An entry of a directory listing: the name, size and modification time of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedFile {
    /// Name relative to the listed directory, with `/` between directories.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Time of the last write. For a local file, a later copy, rename or change of its attributes also counts.
    pub modified: SystemTime,
}

/// Takes the files of a listing one by one, so that a long list need not fit into memory.
pub trait FileSink: Send + 'static {
    /// Takes the next file. The files have no order.
    fn add(&mut self, file: ListedFile);
}

impl FileSink for Vec<ListedFile> {
    fn add(&mut self, file: ListedFile) {
        self.push(file);
    }
}

/// A local directory, or all objects with a common prefix in an object store.
///
/// All functions take names relative to the directory. If the process runs as the user root, it follows a symbolic link
/// in a local directory only if that user owns the link.
///
/// What root creates here gets the owner of the directory above it. Otherwise one `sudo` would stop the backup job of a
/// repository that belongs to another user.
#[derive(Debug, Clone)]
pub struct Dir(Location);

impl Dir {
    /// Returns the directory at `location`. Does not check that it exists.
    pub fn new(location: Location) -> Self {
        Self(location)
    }

    /// Returns the location of the directory.
    pub fn location(&self) -> &Location {
        &self.0
    }

    /// Returns the location of a file.
    pub fn join(&self, name: &str) -> Location {
        self.0.join(name)
    }

    /// Creates the local directory and its missing parents, so that only their owner can read them. Object stores have
    /// no directories.
    ///
    /// Each write begins here, so a disk that is unmounted under a running service is noticed too.
    pub fn ensure(&self) -> Result<()> {
        match self.0.place() {
            Place::Local(path) => {
                let is_new = !path.exists();
                if is_new && let Some(repository) = path.parent() {
                    super::disk::check_mounted(repository)?;
                }
                create_all(path)?;
                if is_new && let Ok(created) = PinnedDir::open(path) {
                    hand_over(created.file(), path);
                }
                Ok(())
            }
            #[cfg(feature = "client")]
            Place::Remote(..) => Ok(()),
        }
    }

    /// Lists the files in the directory, sorted by name. In an object store, the files in its subdirectories are listed
    /// too. Returns an empty list if the directory does not exist.
    pub fn list(&self) -> Result<Vec<ListedFile>> {
        let started = Instant::now();
        let mut files = match self.0.place() {
            Place::Local(_) => self.list_into(Vec::new())?,
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.list()?,
        };
        log_time!("listing {} files in {} took {:.3} s", files.len(), self.0, started.elapsed().as_secs_f64());
        files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    /// Passes the files of [`Self::list`] to `files`.
    pub fn list_into<F: FileSink>(&self, files: F) -> Result<F> {
        match self.0.place() {
            Place::Local(path) => list_local(path, files).map_err(Error::io("listing", path)),
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.list_into(files),
        }
    }

    /// Reads a file into memory. A file of more than 600 MiB is an error.
    pub fn read(&self, name: &str) -> Result<Vec<u8>> {
        match self.0.place() {
            Place::Local(path) => {
                let path = path.join(name);
                let file = open_trusted(&path);
                file.and_then(|file| read_at_most(&file, MAX_READ_LEN)).map_err(Error::io("reading", &path))
            }
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.join(name).read(MAX_READ_LEN),
        }
    }

    /// Reads a file into memory. Returns `None` if it does not exist.
    ///
    /// A store or a proxy can answer "not found" by mistake. So an object counts as missing only if it is not listed.
    pub fn try_read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        if self.is_known_to_lack(name) {
            return Ok(None);
        }
        match self.read(name) {
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => match self.0.place() {
                // The object may have been created since the first read.
                #[cfg(feature = "client")]
                Place::Remote(dir) if dir.is_listed(name)? => match self.read(name) {
                    Err(Error::Io { action, path, source }) if source.kind() == io::ErrorKind::NotFound => {
                        let message = "the store lists the object, but does not find it; try again";
                        Err(Error::Io { action, path, source: io::Error::new(source.kind(), message) })
                    }
                    content => content.map(Some),
                },
                _ => Ok(None),
            },
            content => content.map(Some),
        }
    }

    /// Returns whether this command has just listed the directory in an object store, and has not found the file.
    #[cfg_attr(not(feature = "client"), expect(unused_variables))]
    pub fn is_known_to_lack(&self, name: &str) -> bool {
        match self.0.place() {
            Place::Local(_) => false,
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.lacks(name),
        }
    }

    /// Checks that the `read_len` bytes from [`read`](Self::read) were the whole file. Call this before the content
    /// counts as damaged: a proxy can cut an answer, and then announce the shorter length.
    #[cfg_attr(not(feature = "client"), expect(unused_variables))]
    pub fn confirm_len(&self, name: &str, read_len: usize) -> Result<()> {
        match self.0.place() {
            Place::Local(_) => Ok(()),
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.join(name).confirm_len(read_len as u64),
        }
    }

    /// Reads and parses a JSON file. Returns `None` if it does not exist, and the inner error if it is damaged.
    pub fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<serde_json::Result<T>>> {
        self.try_read(name)?.map(|text| self.parse_json(name, &text)).transpose()
    }

    /// Parses what [`Self::read`] has returned. The inner error means that the file is damaged.
    pub fn parse_json<T: DeserializeOwned>(&self, name: &str, text: &[u8]) -> Result<serde_json::Result<T>> {
        let parsed = Budget::for_file().parse_json(text);
        if parsed.is_err() {
            self.confirm_len(name, text.len())?;
        }
        Ok(parsed)
    }

    /// Checks that a file, which must not be empty, can be read. Reads only its first byte.
    pub fn check_readable(&self, name: &str) -> Result<()> {
        match self.0.place() {
            Place::Local(path) => {
                let path = path.join(name);
                let file = open_trusted(&path);
                file.and_then(|mut file| file.read(&mut [0])).map(drop).map_err(Error::io("reading", &path))
            }
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.join(name).check_readable(),
        }
    }

    /// Returns the value of a label for each file, in their order. A label is custom metadata in Google Cloud Storage,
    /// and a blob tag in Azure. There, each file needs a request. Other files have no labels.
    #[cfg_attr(not(feature = "client"), expect(unused_variables))]
    pub fn read_labels<'a>(
        &'a self,
        names: &'a [&str],
        key: &'static str,
    ) -> Box<dyn Iterator<Item = Result<Option<String>>> + 'a> {
        match self.0.place() {
            #[cfg(feature = "client")]
            Place::Remote(dir) if dir.has_labels() => Box::new(dir.read_labels(names, key)),
            _ => Box::new(names.iter().map(|_| Ok(None))),
        }
    }

    /// Creates a small file. The file appears only when it is complete.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`] if a local file exists. An object store replaces an existing file, so names must be
    /// unique.
    pub fn create(&self, unique_name: &str, content: &[u8]) -> Result<()> {
        match self.0.place() {
            Place::Local(path) => {
                self.ensure()?;
                let path = path.join(unique_name);
                let file = NewFile::create(&path)?;
                hand_over(file.file(), &path);
                file.file().write_all(content).map_err(Error::io("writing", &path))?;
                file.commit()
            }
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.join(unique_name).write(content),
        }
    }

    /// Does the same as [`Self::create`] for several files, which appear in their order. A local file that exists stays.
    pub fn create_all(&self, files: &[(&str, &[u8])]) -> Result<()> {
        let ignore_existing = |result| match result {
            Err(Error::ArchiveExists { .. }) => Ok(()),
            result => result,
        };
        let Some(dir) = self.0.as_local().filter(|_| files.len() >= MIN_BATCH_LEN) else {
            return files.iter().try_for_each(|(name, content)| ignore_existing(self.create(name, content)));
        };
        self.ensure()?;
        let directory = Arc::new(PinnedDir::open(dir).map_err(Error::io("opening directory", dir))?);
        let (owner, mut written) = (foreign_owner_of(&directory), Vec::new());
        for (name, content) in files {
            let path = dir.join(name);
            ignore_existing(NewFile::create_another(&path, &directory).and_then(|file| {
                give_to(owner, file.file(), &path);
                file.file().write_all(content).map_err(Error::io("writing", &path))?;
                written.push(file);
                Ok(())
            }))?;
        }
        NewFile::commit_all(written)
    }

    /// Creates or replaces a small file, which never has incomplete content. In Google Cloud Storage, replacing a file
    /// needs the permission to delete.
    pub fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        match self.0.place() {
            Place::Local(path) => {
                self.ensure()?;
                let path = path.join(name);
                let replace = |owner| replace_file(&path, content, 0o600, owner);
                foreign_owner(&path).and_then(|owner| replace(Some(owner)).ok()).map_or_else(|| replace(None), Ok)
            }
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.join(name).write(content),
        }
    }

    /// Deletes files in the given order, and stops at the first error. A missing file is no error.
    ///
    /// An object store gets batches of 1,000 names, each only after all earlier files are gone. Within a batch, it may
    /// refuse one file and delete later ones. So a file that must outlive another file needs a later call.
    ///
    /// If a store refuses one change file of a batch and deletes the later ones, `prune` fails. The file that is left
    /// is harmless, but can stay until its backup is deleted.
    pub fn delete_all(&self, names: impl IntoIterator<Item = String>) -> Result<()> {
        match self.0.place() {
            Place::Local(_) => names.into_iter().try_for_each(|name| self.delete(&name)),
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.delete_all(&Vec::from_iter(names)),
        }
    }

    /// Deletes a file. Does nothing if it does not exist.
    pub fn delete(&self, name: &str) -> Result<()> {
        match self.0.place() {
            Place::Local(path) => {
                let delete = |dir: PinnedDir| fs::remove_file(dir.proc_fd_path().join(name)).map(|()| dir);
                match PinnedDir::open(path).and_then(delete) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    Err(error) => Err(Error::io("deleting", &path.join(name))(error)),
                    Ok(dir) => sync_dir(&dir.proc_fd_path()),
                }
            }
            #[cfg(feature = "client")]
            Place::Remote(dir) => dir.delete(name),
        }
    }
}

/// Returns the owner of the directory above `path`, if this process runs as root, and that owner is another user.
fn foreign_owner(path: &Path) -> Option<(u32, u32)> {
    foreign_owner_of(&PinnedDir::open(path.parent().filter(|_| geteuid().is_root())?).ok()?)
}

fn foreign_owner_of(directory: &PinnedDir) -> Option<(u32, u32)> {
    let directory = directory.file().metadata().ok()?;
    (geteuid().is_root() && directory.uid() != 0).then(|| (directory.uid(), directory.gid()))
}

/// Gives the new `file` at `path` the [`foreign_owner`]. In a container or on NFS, even root may lack that right, and a
/// backup with the wrong owner is better than none.
pub(super) fn hand_over(file: &File, path: &Path) {
    give_to(foreign_owner(path), file, path);
}

fn give_to(owner: Option<(u32, u32)>, file: &File, path: &Path) {
    if let Some((user, group)) = owner
        && let Err(error) = fchown(file, Some(user), Some(group))
    {
        log::warn!("{} does not get the owner of its directory: {error}", path.display());
    }
}

/// Adds all regular files in `path` to `files`. A missing directory has none.
fn list_local<F: FileSink>(path: &Path, mut files: F) -> io::Result<F> {
    let dir = match PinnedDir::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        opened => opened?,
    };
    for entry in fs::read_dir(dir.proc_fd_path())? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // Another process has deleted the file since the directory was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if metadata.is_file() {
            // Programs such as `rsync -a` give a copy the old `mtime`. The `ctime` is the time of the copy.
            let modified = u64::try_from(metadata.mtime().max(metadata.ctime())).unwrap_or_default();
            files.add(ListedFile {
                name: entry.file_name().to_string_lossy().into_owned(),
                size: metadata.len(),
                modified: SystemTime::UNIX_EPOCH + Duration::from_secs(modified),
            });
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    #[test]
    fn creates_lists_reads_and_deletes_local_files() {
        let parent = tempfile::tempdir().unwrap();
        let dir = Dir::new(Location::local(parent.path().join("new/../repository/snapshots")));

        assert_eq!(dir.list().unwrap(), []);
        dir.create("b", b"2").unwrap();
        dir.write("x.json", b"old").unwrap();
        assert!(matches!(dir.create("b", b"3"), Err(Error::ArchiveExists { .. })));
        dir.write("x.json", b"123").unwrap();
        let names_and_sizes =
            |files: Vec<ListedFile>| -> Vec<_> { files.into_iter().map(|file| (file.name, file.size)).collect() };
        assert_eq!(names_and_sizes(dir.list().unwrap()), [("b".to_owned(), 1), ("x.json".to_owned(), 3)]);
        assert_eq!(dir.read("x.json").unwrap(), b"123");
        assert_eq!(dir.join("b").to_path(), parent.path().join("new/../repository/snapshots/b"));

        dir.delete("b").unwrap();
        dir.delete("b").unwrap();
        assert!(matches!(dir.read("b"), Err(Error::Io { .. })));
        assert_eq!(dir.list().unwrap().len(), 1);
    }

    #[test]
    fn does_not_read_a_huge_file() {
        let parent = tempfile::tempdir().unwrap();
        fs::File::create(parent.path().join("huge")).unwrap().set_len(MAX_READ_LEN + 1).unwrap();

        let error = Dir::new(Location::local(parent.path())).read("huge").map(drop).unwrap_err();

        assert!(error.to_string().contains("larger than 600 MiB"), "{error}");
    }

    #[test]
    fn root_follows_no_link_of_another_user() {
        if !rustix::process::geteuid().is_root() {
            return crate::base::skip::skip("this needs root");
        }
        let parent = tempfile::tempdir().unwrap();
        let [target, link] = ["target", "link"].map(|name| parent.path().join(name));
        fs::create_dir(&target).unwrap();
        fs::write(target.join("file"), b"kept").unwrap();
        symlink(&target, &link).unwrap();
        let dir = Dir::new(Location::local(&link));
        assert_eq!(dir.list().unwrap().len(), 1);

        lchown(&link, Some(65534), None).unwrap();

        let errors = [dir.list().map(drop), dir.read("file").map(drop), dir.create("new", b""), dir.delete("file")]
            .map(Result::unwrap_err);
        for error in errors {
            assert!(error.to_string().contains("is a symbolic link of user 65534"), "{error}");
        }
        assert_eq!(fs::read_dir(&target).unwrap().count(), 1);
    }
}
