//! Creates files that appear under their name only when they are complete.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Access, AtFlags, CWD, access, linkat, syncfs};
use rustix::io::Errno;

use super::pinned_dir::{PinnedDir, proc_fd_path};
use super::sync::sync_dir;
use super::temp_files::{create_temp_file, remove_stale_files, try_unnamed};
use crate::base::error::{Error, Result};

/// The word `partial` in the name of a temporary file, `.NAME.partial-RANDOM`.
const PARTIAL_TAG: &str = "partial";

/// A new file that appears under its name only when it is complete and synced.
///
/// While the file is written, it has no name (`O_TMPFILE`), so a killed process leaves nothing. If the file system
/// doesn't support `O_TMPFILE`, or `/proc` isn't mounted, the file has the temporary name `.NAME.partial-RANDOM` in the
/// same directory. The mode of the file is 0600. The file is deleted if the `NewFile` is dropped before
/// [`NewFile::commit`].
#[derive(Debug)]
pub struct NewFile {
    file: File,
    /// Path of the new file as the caller passed it, for error messages.
    requested_path: PathBuf,
    /// Absolute path of the directory of the new file. The commit opens the directory again, because it may have been
    /// replaced.
    parent: PathBuf,
    name: OsString,
    /// The temporary name of the file, or `None` if the file has no name yet.
    temporary: Option<TempNameGuard>,
}

/// The temporary name of a new file. The temporary name is deleted when the `TempNameGuard` is dropped.
#[derive(Debug)]
struct TempNameGuard {
    /// The open directory of the file. `path` begins with `/proc/self/fd/N` of this directory, so `path` is valid only
    /// while the directory is open.
    _directory: Arc<PinnedDir>,
    path: PathBuf,
}

impl Drop for TempNameGuard {
    fn drop(&mut self) {
        // The error is ignored, because the temporary name no longer exists after a rename.
        let _ = fs::remove_file(&self.path);
    }
}

impl NewFile {
    /// Creates the new file, and removes stale temporary files for the same file name.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`] if `path` exists, even as a broken symbolic link. [`Error::InvalidArgument`] if `path`
    /// has no file name. [`Error::Io`] if the directory is missing, or is not readable and writable.
    pub fn create(path: &Path) -> Result<Self> {
        Self::create_with(path, try_linkable)
    }

    /// Creates the new file like [`NewFile::create`], but with the function `create_unnamed`, which returns `None` if
    /// the file system can't create files without a name.
    fn create_with(path: &Path, create_unnamed: fn(&Path) -> io::Result<Option<File>>) -> Result<Self> {
        let (parent, name) = split_path(path)?;
        // Syncing the directory at the end needs read permission. The directory is opened now, so that a missing
        // permission is reported before the file is written.
        let directory = Arc::new(PinnedDir::open(&parent).map_err(Error::io("opening directory", &parent))?);
        let new = Self::start(path, &directory, create_unnamed)?;
        remove_stale_files(&directory.proc_fd_path(), PARTIAL_TAG, &name, &new.file);
        Ok(new)
    }

    /// Creates one of many files for [`Self::commit_all`]. `directory` is the parent of `path`. Stale files stay, because
    /// the search for them reads the whole directory.
    pub fn create_another(path: &Path, directory: &Arc<PinnedDir>) -> Result<Self> {
        Self::start(path, directory, try_linkable)
    }

    fn start(
        path: &Path,
        directory: &Arc<PinnedDir>,
        create_unnamed: fn(&Path) -> io::Result<Option<File>>,
    ) -> Result<Self> {
        let (parent, name) = split_path(path)?;
        let pinned = directory.proc_fd_path();
        match fs::symlink_metadata(pinned.join(&name)) {
            Ok(_) => return Err(Error::ArchiveExists { path: path.to_owned() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(Error::Io { action: "accessing", path: path.to_owned(), source }),
        }
        let create = || match create_unnamed(&pinned)? {
            Some(file) => Ok((file, None)),
            None => create_temp_file(&pinned, PARTIAL_TAG, &name).map(|(path, file)| (file, Some(path))),
        };
        let (file, temp_path) = create().map_err(Error::io("creating a file in", &parent))?;
        let temporary = temp_path.map(|path| TempNameGuard { _directory: Arc::clone(directory), path });
        Ok(Self { file, requested_path: path.to_owned(), parent, name, temporary })
    }

    /// Returns the open file, for reading and writing.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the content, gives the file its name, and syncs the directory.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`] if a file with this name was created in the meantime, [`Error::Io`] otherwise. After an
    /// error, neither the file nor its temporary file exists.
    pub fn commit(mut self) -> Result<()> {
        // The content is synced before the file gets its name. Otherwise a power failure could leave the name without
        // the content.
        self.sync_content()?;
        let directory = PinnedDir::open(&self.parent).map_err(Error::io("opening directory", &self.parent))?;
        let destination = directory.proc_fd_path().join(&self.name);
        self.publish(&destination).map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => Error::ArchiveExists { path: self.requested_path.clone() },
            _ => Error::Io { action: "creating", path: self.requested_path.clone(), source },
        })?;
        self.temporary = None;
        // The new name survives a power failure only after the directory is synced. On btrfs, the file must be synced
        // again too if it had no name at its first sync.
        self.sync_content().and_then(|()| sync_dir(&directory.proc_fd_path())).inspect_err(|_| {
            // The new file is deleted, because syncing it or its directory has failed.
            let _ = fs::remove_file(&destination);
        })
    }

    /// Does the same as [`Self::commit`] for many files of one directory, in their order, and much faster. A file whose name
    /// has been taken meanwhile is dropped.
    pub fn commit_all(mut files: Vec<Self>) -> Result<()> {
        let Some(first) = files.first() else { return Ok(()) };
        let parent = first.parent.clone();
        let directory = PinnedDir::open(&parent).map_err(Error::io("opening directory", &parent))?;
        let sync_together =
            |file: &Self| syncfs(&file.file).map_err(|error| Error::io("syncing", &parent)(error.into()));
        sync_together(first)?;
        // Before Linux 5.8, only the sync of a file reports its failed writes.
        files.iter().try_for_each(Self::sync_content)?;
        for file in &mut files {
            match file.publish(&directory.proc_fd_path().join(&file.name)) {
                Ok(()) => file.temporary = None,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(Error::io("creating", &file.requested_path)(error)),
            }
        }
        files.first().map_or(Ok(()), sync_together).and_then(|()| sync_dir(&directory.proc_fd_path()))
    }

    fn sync_content(&self) -> Result<()> {
        self.file.sync_all().map_err(Error::io("syncing", &self.requested_path))
    }

    /// Gives the file the name `destination`. Returns an error if `destination` exists. The kernel checks and creates
    /// the name in one step, so another process can't create the same name in between. On file systems without hard
    /// links, the name belongs to an empty file for a moment.
    fn publish(&self, destination: &Path) -> io::Result<()> {
        let Some(temporary) = &self.temporary else {
            // `linkat` accepts a file descriptor only from root (`AT_EMPTY_PATH`), so the path of the file in
            // `/proc/self/fd` is used.
            return Ok(linkat(CWD, proc_fd_path(&self.file), CWD, destination, AtFlags::SYMLINK_FOLLOW)?);
        };
        match linkat(CWD, &temporary.path, CWD, destination, AtFlags::empty()) {
            // `EPERM`, `ENOSYS` and `EOPNOTSUPP` mean that the file system has no hard links.
            Err(Errno::PERM | Errno::NOSYS | Errno::OPNOTSUPP) => rename_reserved(&temporary.path, destination),
            linked => Ok(linked?),
        }
    }
}

/// Gives a temporary file the name `destination` on file systems without hard links, for example mounted object stores.
///
/// First creates an empty file at `destination`, because a rename alone could overwrite the file of another process. If
/// this process is killed before the rename, the empty file and the temporary file stay.
fn rename_reserved(temp_path: &Path, destination: &Path) -> io::Result<()> {
    File::create_new(destination)?;
    fs::rename(temp_path, destination).inspect_err(|_| {
        let _ = fs::remove_file(destination);
    })
}

/// Creates a file without a name that can get a name later. Returns `None` if the file system doesn't support
/// `O_TMPFILE`, or if `/proc` isn't mounted.
fn try_linkable(directory: &Path) -> io::Result<Option<File>> {
    Ok(try_unnamed(directory)?.filter(|file| fs::symlink_metadata(proc_fd_path(file)).is_ok()))
}

/// Returns the absolute path of the directory that contains the file `path`, and the name of the file.
pub(super) fn split_path(path: &Path) -> Result<(PathBuf, OsString)> {
    let bytes = path.as_os_str().as_bytes();
    let names_a_directory = bytes.ends_with(b"/") || bytes.ends_with(b"/.");
    match (path.file_name(), path.parent()) {
        (Some(name), Some(parent)) if !names_a_directory => {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            let parent = path::absolute(parent).map_err(Error::io("opening directory", parent))?;
            Ok((parent, name.to_owned()))
        }
        _ if fs::symlink_metadata(path).is_ok() => Err(Error::ArchiveExists { path: path.to_owned() }),
        _ => Err(Error::invalid_argument(format!("\"{}\" does not name a file", path.display()))),
    }
}

/// Returns an error if no file can be created in a directory.
pub fn check_writable(directory: &Path) -> Result<()> {
    // With the dot, a file in place of the directory is an error.
    access(directory.join("."), Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|errno| Error::io("creating a file in", directory)(errno.into()))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::process::{Command, Stdio};
    use std::time::SystemTime;

    use super::super::temp_files::MIN_IDLE_TIME;
    use super::*;

    /// Both ways to create the file: without a name, and with a temporary name.
    const WAYS: [Way; 2] = [try_linkable, |_| Ok(None)];

    type Way = fn(&Path) -> io::Result<Option<File>>;

    /// Creates the file with a temporary name.
    fn create_named(path: &Path) -> NewFile {
        NewFile::create_with(path, WAYS[1]).unwrap()
    }

    fn read_entry_names(directory: &Path) -> Vec<OsString> {
        let mut names: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    }

    #[test]
    fn the_file_appears_complete_at_the_commit() {
        for (way, hidden) in WAYS.into_iter().zip([0, 1]) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("x.tar.gz");
            let new = NewFile::create_with(&path, way).unwrap();
            new.file().write_all(b"content").unwrap();

            assert!(!path.exists());
            assert_eq!(hidden, read_entry_names(dir.path()).len());
            new.commit().unwrap();
            assert_eq!(b"content", fs::read(&path).unwrap().as_slice());
            assert_eq!(0o600, fs::metadata(&path).unwrap().permissions().mode() & 0o777);
            assert_eq!(vec![OsString::from("x.tar.gz")], read_entry_names(dir.path()));
        }
    }

    #[test]
    fn a_drop_without_commit_leaves_no_file() {
        for way in WAYS {
            let dir = tempfile::tempdir().unwrap();
            drop(NewFile::create_with(&dir.path().join("x"), way).unwrap());

            assert!(read_entry_names(dir.path()).is_empty());
        }
    }

    #[test]
    fn creates_the_file_in_the_directory_that_is_at_the_path_now() {
        for way in WAYS {
            let dir = tempfile::tempdir().unwrap();
            let [asked, moved] = ["asked", "moved"].map(|name| dir.path().join(name));
            fs::create_dir(&asked).unwrap();
            let [lost, kept] = ["lost", "kept"].map(|name| NewFile::create_with(&asked.join(name), way).unwrap());
            fs::rename(&asked, &moved).unwrap();

            assert!(matches!(lost.commit().unwrap_err(), Error::Io { .. }));
            fs::create_dir(&asked).unwrap();
            kept.commit().unwrap();
            assert_eq!(vec![OsString::from("kept")], read_entry_names(&asked));
            assert_eq!(read_entry_names(&moved), [""; 0]);
        }
    }

    #[test]
    fn rejects_an_existing_destination() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), b"old").unwrap();
        fs::create_dir(dir.path().join("directory")).unwrap();
        symlink("nowhere", dir.path().join("dangling")).unwrap();

        for name in ["file", "directory", "dangling", "directory/"] {
            let error = NewFile::create(&dir.path().join(name)).unwrap_err();
            assert!(matches!(error, Error::ArchiveExists { .. }), "{name}: {error}");
        }
        assert_eq!(3, read_entry_names(dir.path()).len());
    }

    #[test]
    fn does_not_overwrite_a_file_that_was_created_in_the_meantime() {
        type Rival = fn(&Path);
        let rivals: [(&str, Rival); 3] = [
            ("file", |path| fs::write(path, b"theirs").unwrap()),
            ("directory", |path| fs::create_dir(path).unwrap()),
            ("dangling link", |path| symlink("nowhere", path).unwrap()),
        ];
        for (way, (what, rival)) in WAYS.into_iter().flat_map(|way| rivals.map(|rival| (way, rival))) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("x");
            let new = NewFile::create_with(&path, way).unwrap();
            new.file().write_all(b"ours").unwrap();
            rival(&path);
            let before = fs::symlink_metadata(&path).unwrap();

            let error = new.commit().unwrap_err();
            assert!(matches!(error, Error::ArchiveExists { .. }), "{what}: {error}");
            assert_eq!(before.file_type(), fs::symlink_metadata(&path).unwrap().file_type(), "{what}");
            assert_eq!(vec![OsString::from("x")], read_entry_names(dir.path()), "{what}");
        }
    }

    #[test]
    fn renames_without_replacing_a_file_on_file_systems_without_hard_links() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second, destination] = ["first", "second", "x"].map(|name| dir.path().join(name));
        fs::write(&first, b"first").unwrap();
        fs::write(&second, b"second").unwrap();
        rename_reserved(&first, &destination).unwrap();

        let refused = rename_reserved(&second, &destination).unwrap_err();

        assert_eq!(io::ErrorKind::AlreadyExists, refused.kind());
        assert_eq!(b"first", fs::read(&destination).unwrap().as_slice());
        assert_eq!(vec![OsString::from("second"), OsString::from("x")], read_entry_names(dir.path()));
    }

    #[test]
    fn rejects_the_second_of_two_commits() {
        for (way, hidden) in WAYS.into_iter().zip([0, 2]) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("x");
            let [first, second] = [0; 2].map(|_| NewFile::create_with(&path, way).unwrap());
            assert_eq!(hidden, read_entry_names(dir.path()).len(), "the temporary file of a running process must stay");
            first.file().write_all(b"first").unwrap();
            second.file().write_all(b"second").unwrap();
            first.commit().unwrap();

            assert!(matches!(second.commit().unwrap_err(), Error::ArchiveExists { .. }));
            assert_eq!(b"first", fs::read(&path).unwrap().as_slice());
            assert_eq!(1, read_entry_names(dir.path()).len());
        }
    }

    #[test]
    fn removes_only_stale_temporary_files() {
        let other_names = [".x.partial-", ".x.partial-zz", ".x.partial-0123456789ABCDEF", "x.partial-0123456789abcdef"];
        let links = [".x.partial-aaaaaaaaaaaaaaaa", ".y.partial-aaaaaaaaaaaaaaaa"];
        for way in WAYS {
            let dir = tempfile::tempdir().unwrap();
            for name in other_names {
                fs::write(dir.path().join(name), b"").unwrap();
            }
            for name in links {
                symlink("nowhere", dir.path().join(name)).unwrap();
            }
            fs::create_dir(dir.path().join(".y.partial-dddddddddddddddd")).unwrap();
            let live = create_named(&dir.path().join("z"));
            let before = read_entry_names(dir.path());
            for name in [".x.partial-0123456789abcdef", ".y-0.tar.gz.partial-0123456789abcdef"] {
                let file = File::create(dir.path().join(name)).unwrap();
                // On tmpfs an unlocked file must also be old to count as stale.
                file.set_modified(SystemTime::now() - 2 * MIN_IDLE_TIME).unwrap();
            }
            drop(NewFile::create_with(&dir.path().join("x"), way).unwrap());

            assert_eq!(before, read_entry_names(dir.path()));
            drop(live);
        }
    }

    /// Name of the environment variable that makes the test create the file at this path and wait to be killed.
    const CHILD: &str = "DCOS_ETCD_TEST_NEW_FILE";
    const TEST: &str = "storage::disk::new_file::tests::\
                        the_next_run_removes_the_temporary_file_of_a_killed_process";

    #[test]
    fn the_next_run_removes_the_temporary_file_of_a_killed_process() {
        if let Some(path) = std::env::var_os(CHILD) {
            let way = WAYS[usize::from(path.as_bytes().ends_with(b"named"))];
            let new = NewFile::create_with(Path::new(&path), way).unwrap();
            new.file().write_all(b"half").unwrap();
            std::io::stderr().write_all(b"ready\n").unwrap();
            // The parent process never writes to the pipe. If the parent ends, this process ends too.
            std::io::stdin().read_line(&mut String::new()).unwrap();
            return;
        }
        for (name, hidden) in [("x", 0), ("named", 1)] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(name);
            let mut child = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "--nocapture", TEST])
                .env(CHILD, &path)
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let lines = BufReader::new(child.stderr.take().unwrap()).lines();
            assert!(lines.map_while(std::result::Result::ok).any(|line| line == "ready"));
            drop(NewFile::create(&path).unwrap());
            assert_eq!(hidden, read_entry_names(dir.path()).len(), "the temporary file of the running child stays");
            child.kill().unwrap();
            child.wait().unwrap();

            assert!(!path.exists());
            assert_eq!(hidden, read_entry_names(dir.path()).len());
            NewFile::create(&path).unwrap().commit().unwrap();
            assert_eq!(vec![OsString::from(name)], read_entry_names(dir.path()));
        }
    }

    #[test]
    fn errors_name_the_unusable_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, b"").unwrap();
        // No user can create files in `/proc`, not even root.
        for parent in [dir.path().join("missing"), file.clone(), file.join("below"), PathBuf::from("/proc/self")] {
            let error = NewFile::create(&parent.join("x.tar.gz")).unwrap_err();
            let Error::Io { path, .. } = &error else { panic!("{}: {error}", parent.display()) };
            assert_eq!(&parent, path);
        }
        assert_eq!(1, read_entry_names(dir.path()).len());
    }

    #[test]
    fn rejects_paths_without_a_file_name() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(NewFile::create(Path::new("")).unwrap_err(), Error::InvalidArgument { .. }));
        assert!(matches!(NewFile::create(Path::new("/")).unwrap_err(), Error::ArchiveExists { .. }));
        assert!(matches!(NewFile::create(&dir.path().join("..")).unwrap_err(), Error::ArchiveExists { .. }));
        for name in ["new/", "new/."] {
            let error = NewFile::create(&dir.path().join(name)).unwrap_err();
            assert!(matches!(error, Error::InvalidArgument { .. }), "{name}: {error}");
        }
    }

    #[test]
    fn resolves_relative_paths_in_the_working_directory() {
        let (parent, name) = split_path(Path::new("x.tar.gz")).unwrap();
        assert_eq!(std::env::current_dir().unwrap(), parent.components().as_path());
        assert_eq!("x.tar.gz", name);
        let (parent, _) = split_path(Path::new("a/../x.tar.gz")).unwrap();
        assert_eq!(std::env::current_dir().unwrap().join("a/.."), parent);
    }

    #[test]
    fn accepts_non_utf8_and_long_names() {
        let dir = tempfile::tempdir().unwrap();
        for name in [b"\xff\xfe.tar.gz".to_vec(), vec![b'n'; 255], [[b'n'; 254].as_slice(), b"m"].concat()] {
            let path = dir.path().join(OsStr::from_bytes(&name));
            NewFile::create(&path).unwrap().commit().unwrap();
            assert!(path.is_file());
        }
        assert_eq!(3, read_entry_names(dir.path()).len());
        let error = NewFile::create(&dir.path().join("n".repeat(256))).unwrap_err();
        assert!(matches!(error, Error::Io { .. }), "{error}");
    }
}
