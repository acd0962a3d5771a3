//! Opens files and directories safely if another user can change their paths at the same time.
//!
//! A restore often runs as root, but the data directory belongs to the user of etcd. The user of etcd can replace a
//! file by a symbolic link or a pipe at any moment, even between the check of a path and its use. These rules protect
//! root:
//!
//! 1. [`PinnedDir`] opens a directory once. The path from [`PinnedDir::proc_fd_path`] leads to that directory until the
//!    `PinnedDir` is dropped, even if the directory is renamed. The original path is not resolved again. Such a path
//!    needs `/proc`, so root can't open a `PinnedDir` if `/proc` is not mounted.
//! 2. While a path is resolved, root follows a symbolic link only if root owns it.
//! 3. [`open_trusted`] opens only regular files, and never waits for the other end of a pipe.
//! 4. A new directory is built in a private directory: it has the mode 0700 and belongs to root (`private_dir.rs`). No
//!    other user has access to the new files until the directory is moved to its destination.
//! 5. Files and directories are renamed and deleted by their names in open directories. Before root deletes a directory
//!    with content, it moves the directory into a private directory, and checks that it is the right one.
//!
//! Root can safely run these operations in a directory of another user, because they follow the rules that protect
//! root:
//!
//! | what | where |
//! |---|---|
//! | `restore`, `--replace`, `--discard-old`, `--owner` | [`StagedDir`](super::StagedDir), `private_dir.rs` |
//! | the exchange of `member`, and the deletion of staged data | `side_dir.rs` |
//! | missing parent directories | `private_dir.rs` |
//! | copies of `fixtures` | `restore/extras.rs` |
//! | look-ups in an existing member: locks, log, database | `member/`, `snapshot/raft/wal/reader.rs` |
//! | archives and snapshots that are written | [`NewFile`](super::NewFile) |
//! | archives and snapshots that are read | `snapshot/file/snapshot_file.rs`, `snapshot/verify/bare_database.rs` |
//! | temporary files without a name, removal of old temporary files | `temp_files.rs` |
//! | `initial-nodes`, `initial-state`, `--html` pages, `--textfile` | `small_file.rs` |
//! | repositories: backups, manifests, change files and results of drills | `storage/dir.rs` |
//!
//! These operations use ordinary paths:
//!
//! | what | where | why |
//! |---|---|---|
//! | `--identity`, `--cacert`, `--cert`, `--key`, `AWS_CA_BUNDLE`, `--recipients-file` | [`read_key_file`](super::read_key_file) | The path can be a pipe of the caller. The size is limited, and the content is never written to a disk or a message. |
//! | `--include` | `backup/include.rs` | Certificates are often links that etcd's account owns. The size is limited, and the content is only stored encrypted. |
//! | renames and deletions of `initial-nodes` and `initial-state`, the lock of their directory | `dcos/_files.py`, `dcos/_lock.py` | Only root can replace the directory, and a rename or deletion follows no link at the end of a path. |
//! | checks of free space, and of whether a path exists or is a directory | `restore/free_space.rs`, `repository/mod.rs`, `member/inspect.rs` | They read no content and change nothing. |
//! | the etcd that `drill` runs | `_servers/binaries.py` | Root's own environment selects it, for example `PATH`. |
//! | temporary directories of `drill` and `backup -` | `_drill/`, `cli/_backup.py` | Root's own `TMPDIR` selects their parent. |
//! | snapshots that tests create | `compose.rs` | No command uses it. |

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf, absolute};

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, PROC_SUPER_MAGIC, fstat, fstatfs, openat, readlinkat, unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

/// Maximum number of symbolic links in one path, as in Linux.
const MAX_LINKS: u32 = 40;

/// Flags to open a file for reading. With `NONBLOCK`, opening a named pipe does not wait for a writer. The flag has no
/// effect on regular files.
const READ_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// An open directory. The path from [`PinnedDir::proc_fd_path`] stays valid even if the directory is renamed.
#[derive(Debug)]
pub struct PinnedDir {
    directory: File,
    real_path: PathBuf,
}

impl PinnedDir {
    /// Opens the directory at `path`.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] for a symbolic link that root must not follow, or if this process runs as
    /// root and `/proc` is not mounted. Otherwise the error of the system call.
    pub fn open(path: &Path) -> io::Result<Self> {
        if geteuid().is_root() && !Path::new("/proc/self/fd").exists() {
            let message =
                "/proc is not mounted, and root needs it to open files safely: run 'mount -t proc proc /proc'";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        let ResolvedPath { parent, name, real_path } = resolve(path)?;
        Ok(Self { directory: open_subdir(&parent, &name)?, real_path })
    }

    /// Opens the subdirectory `name`. Returns an error if `name` is a symbolic link.
    pub fn open_dir(&self, name: &OsStr) -> io::Result<Self> {
        let directory = open_subdir(&self.directory, name)?;
        Ok(Self { directory, real_path: self.real_path.join(name) })
    }

    /// Returns the names of the files and directories in this directory.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let names = Dir::read_from(self)?.map(|entry| Ok(OsString::from_vec(entry?.file_name().to_bytes().to_vec())));
        let names = names.filter(|name| !matches!(name, Ok(name) if name == "." || name == ".."));
        names.collect()
    }

    /// Deletes the subdirectory `subdir` if it is empty. The subdirectory is found by its name, so if another directory
    /// has this name now, that one is deleted. Errors are ignored.
    pub(super) fn remove_empty(&self, subdir: &Self) {
        let _ = unlinkat(self, subdir.real_path.file_name().unwrap_or_default(), AtFlags::REMOVEDIR);
    }

    /// Returns the open directory as a `File`, for example to lock it or to change its owner.
    pub fn file(&self) -> &File {
        &self.directory
    }

    /// Returns a path of the open directory that stays valid after a rename, such as `/proc/self/fd/7`. Only this
    /// process can use the path.
    ///
    /// If `/proc` is not mounted, the ordinary path is returned. This never happens for the root user, for which
    /// [`PinnedDir::open`] fails without `/proc`.
    pub fn proc_fd_path(&self) -> PathBuf {
        let pinned = proc_fd_path(&self.directory);
        if geteuid().is_root() || pinned.exists() { pinned } else { self.real_path.clone() }
    }

    /// Returns an error if the directory was renamed or replaced since it was opened.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or the error of the system call.
    pub fn check_in_place(&self) -> io::Result<()> {
        let (there, here) = (Self::open(&self.real_path)?.directory.metadata()?, self.directory.metadata()?);
        if (there.dev(), there.ino()) == (here.dev(), here.ino()) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "another process moved or replaced this directory"))
    }

    /// Returns the path at which the directory was opened, without symbolic links. For messages.
    pub fn real_path(&self) -> &Path {
        &self.real_path
    }
}

impl AsFd for PinnedDir {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.directory.as_fd()
    }
}

/// Returns a path of an open file, which can also have no name. The path is valid in this process while the file is
/// open.
pub(super) fn proc_fd_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Opens the regular file at `path` for reading. The path can be that of an open file, such as `/dev/stdin` or
/// `/proc/self/fd/7`, even if this file has no name.
///
/// # Errors
/// [`io::ErrorKind::InvalidInput`] if it isn't a regular file, [`io::ErrorKind::PermissionDenied`] for a symbolic link
/// that root must not follow, or the error of the system call.
pub fn open_trusted(path: &Path) -> io::Result<File> {
    require_regular(open_guarded(path, READ_FLAGS, Mode::empty())?)
}

/// Opens the regular file `name` in `directory` for reading. Returns an error if `name` is a symbolic link.
pub fn open_in(directory: impl AsFd, name: &OsStr) -> io::Result<File> {
    require_regular(openat(directory, name, READ_FLAGS | OFlags::NOFOLLOW, Mode::empty())?.into())
}

/// Opens `path` like the system call `open`. If this process runs as the root user, it follows only symbolic links that
/// the root user owns.
pub(super) fn open_guarded(path: &Path, flags: OFlags, mode: Mode) -> io::Result<File> {
    // If this process is not root, it opens `path` directly, because it may have no access to the parents of the
    // working directory. An empty path is opened directly too, so that the kernel rejects it.
    if !geteuid().is_root() || path.as_os_str().is_empty() {
        return Ok(openat(CWD, path, flags, mode)?.into());
    }
    let ResolvedPath { parent, name, .. } = resolve(path)?;
    // If the path ends with a link in `/proc`, the kernel follows this link. That is safe, because no user can replace
    // the link. It is necessary, because the link can lead to a file without a name.
    let flags = if is_in_proc(&parent)? { flags } else { flags | OFlags::NOFOLLOW };
    Ok(openat(&parent, &name, flags, mode)?.into())
}

fn require_regular(file: File) -> io::Result<File> {
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"))
    }
}

fn is_in_proc(file: impl AsFd) -> io::Result<bool> {
    Ok(fstatfs(file)?.f_type == PROC_SUPER_MAGIC)
}

/// A path without symbolic links, with its open parent directory.
struct ResolvedPath {
    parent: OwnedFd,
    /// Last part of the resolved path. The file may not exist. It is a symbolic link only in `/proc`.
    name: OsString,
    /// The whole resolved path, without symbolic links.
    real_path: PathBuf,
}

/// Resolves the symbolic links in `path`. Returns an error if root would follow a symbolic link that belongs to another
/// user.
fn resolve(path: &Path) -> io::Result<ResolvedPath> {
    let mut rest = name_stack(&absolute(path)?);
    let mut directory = open_root_dir()?;
    let mut real_path = PathBuf::from("/");
    let mut links = 0;
    while let Some(name) = rest.pop() {
        if name == ".." {
            directory = openat(&directory, "..", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
            real_path.pop();
            continue;
        }
        let open =
            |flags| openat(&directory, &name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC | flags, Mode::empty());
        // With the flag `DIRECTORY`, an automounter mounts the directory before it is opened.
        let found = match open(OFlags::DIRECTORY) {
            Err(Errno::NOTDIR) => open(OFlags::empty()),
            found => found,
        };
        if rest.is_empty() && matches!(found, Err(Errno::NOENT)) {
            real_path.push(&name);
            return Ok(ResolvedPath { parent: directory, name, real_path });
        }
        let found = found?;
        let status = fstat(&found)?;
        if FileType::from_raw_mode(status.st_mode) != FileType::Symlink {
            real_path.push(&name);
            if rest.is_empty() {
                return Ok(ResolvedPath { parent: directory, name, real_path });
            }
            directory = found;
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            return Err(Errno::LOOP.into());
        }
        let is_proc_link = is_in_proc(&found)?;
        // The link `/proc/self` is followed even if its owner is not user id 0. It belongs to the host's root user,
        // which has a different user id inside a container with a user namespace.
        if geteuid().is_root() && status.st_uid != 0 && !(is_proc_link && name == "self") {
            return Err(foreign_link(&real_path.join(&name), status.st_uid));
        }
        let target = PathBuf::from(OsString::from_vec(readlinkat(&found, "", Vec::new())?.into_bytes()));
        if is_proc_link {
            // The kernel follows a link such as `/proc/self/fd/7`. So the link leads to the open directory or file,
            // even if another process renames it at the same moment.
            real_path.push(target);
            match openat(&directory, &name, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) {
                Err(Errno::NOTDIR) if rest.is_empty() => {
                    return Ok(ResolvedPath { parent: directory, name, real_path });
                }
                opened => directory = opened?,
            }
            continue;
        }
        if target.is_absolute() {
            directory = open_root_dir()?;
            real_path = PathBuf::from("/");
        }
        rest.extend(name_stack(&target));
    }
    Ok(ResolvedPath { parent: directory, name: ".".into(), real_path })
}

/// Splits `path` into its names, the last name first.
fn name_stack(path: &Path) -> Vec<OsString> {
    let names = path.components().rev();
    let names = names.filter(|component| matches!(component, Component::Normal(_) | Component::ParentDir));
    names.map(|component| component.as_os_str().to_owned()).collect()
}

fn open_root_dir() -> io::Result<OwnedFd> {
    Ok(openat(CWD, "/", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

fn open_subdir(parent: impl AsFd, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?.into())
}

fn foreign_link(path: &Path, link_owner: u32) -> io::Error {
    let message = format!(
        "{} is a symbolic link of user {link_owner}, and root does not follow links of other users: use the path it \
         points to",
        path.display()
    );
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{lchown, symlink};
    use std::path::Path;

    use super::*;

    #[test]
    fn a_pinned_path_stays_valid_after_a_rename() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
        fs::create_dir(&old).unwrap();
        let pinned = PinnedDir::open(&old).unwrap();
        fs::rename(&old, &new).unwrap();
        fs::create_dir(&old).unwrap();

        fs::write(pinned.proc_fd_path().join("file"), b"").unwrap();

        assert!(new.join("file").exists() && !old.join("file").exists());
        assert!(open_trusted(&pinned.proc_fd_path().join("file")).is_ok());
        assert_eq!(PinnedDir::open(&pinned.proc_fd_path()).unwrap().names().unwrap(), ["file"]);
    }

    #[test]
    fn resolves_paths_like_the_kernel() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        fs::create_dir_all(top.join("a/b")).unwrap();
        fs::write(top.join("a/file"), b"").unwrap();
        symlink("a/b", top.join("relative")).unwrap();
        symlink(top.join("relative"), top.join("absolute")).unwrap();
        symlink("loop", top.join("loop")).unwrap();

        let resolve = |path: &Path| resolve(path).map(|resolved| resolved.real_path);
        for path in ["a", "a/b", "a/b/..", "relative", "absolute", "absolute/../b", "absolute/../file", "."] {
            let path = top.join(path);
            assert_eq!(resolve(&path).unwrap(), path.canonicalize().unwrap(), "{}", path.display());
        }
        assert_eq!(resolve(Path::new("/")).unwrap(), Path::new("/"));
        assert_eq!(resolve(&top.join("relative/missing")).unwrap(), top.join("a/b/missing"));
        for path in ["missing/b", "a/file/b", "loop"] {
            let expected = top.join(path).canonicalize().unwrap_err().raw_os_error();
            assert_eq!(resolve(&top.join(path)).unwrap_err().raw_os_error(), expected, "{path}");
        }
    }

    #[test]
    fn opens_only_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        rustix::fs::mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();

        for path in [&pipe, dir.path(), Path::new("/dev/zero")] {
            assert_eq!(open_trusted(path).unwrap_err().kind(), io::ErrorKind::InvalidInput, "{}", path.display());
        }
        assert_eq!(open_trusted(&dir.path().join("missing")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn opens_a_file_without_a_name_by_its_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let file = tempfile::tempfile().unwrap();
        file.set_len(7).unwrap();
        let path = proc_fd_path(&file);
        // `/dev/stdin` is such a link.
        let link = dir.path().join("link");
        symlink(&path, &link).unwrap();

        for path in [path, link] {
            assert_eq!(open_trusted(&path).unwrap().metadata().unwrap().len(), 7);
        }
    }

    #[test]
    fn root_follows_only_links_of_root() {
        if !geteuid().is_root() {
            return crate::base::skip::skip("this needs root");
        }
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), b"").unwrap();
        let link = dir.path().join("link");
        symlink("file", &link).unwrap();
        assert!(open_trusted(&link).is_ok());

        lchown(&link, Some(65534), None).unwrap();

        assert_eq!(open_trusted(&link).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
