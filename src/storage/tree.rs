//! Lists a directory together with some of its subdirectories.

use std::collections::{HashSet, VecDeque};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use super::location::Place;
use super::{Dir, ListedFile};
use crate::base::error::{Error, Result};
use crate::base::threads::is_cancelled;
use crate::storage::disk::PinnedDir;

/// The result of [`Dir::walk`].
#[derive(Debug, Default)]
pub struct Tree {
    /// The files, sorted by their paths. The time of a local file is its `mtime`.
    pub files: Vec<ListedFile>,
    /// The subdirectories that can't be listed, with the reason.
    pub refused: Vec<(String, Error)>,
    /// True if no subdirectory was left out on purpose.
    pub is_whole: bool,
}

/// The result of [`Dir::list_level`].
#[derive(Debug)]
pub struct Level {
    /// True if the directory has a file that is not hidden.
    pub has_files: bool,
    /// The names of its subdirectories and symbolic links.
    pub dirs: Vec<String>,
}

impl Dir {
    /// Lists the first level of the directory. It does not look into a local entry, which can be a disk that hangs.
    pub fn list_level(&self) -> Result<Level> {
        match self.location().place() {
            Place::Local(path) => list_local_level(path).map_err(Error::io("listing", path)),
            #[cfg(feature = "client")]
            Place::Remote(dir) => {
                let (files, dirs) = dir.list_level()?;
                Ok(Level { has_files: files.iter().any(|file| !file.name.starts_with('.')), dirs })
            }
        }
    }

    /// Lists the files in the directory, and at least those in the subdirectories for whose paths `enters` is true. In an
    /// object store, one listing has all subdirectories as soon as one is entered.
    ///
    /// Symbolic links are followed, but what they lead to is listed only once. A link to nothing counts as an empty file.
    pub fn walk(&self, enters: &dyn Fn(&str) -> bool) -> Result<Tree> {
        let mut tree = match self.location().place() {
            Place::Local(path) => walk_local(path, enters)?,
            #[cfg(feature = "client")]
            Place::Remote(dir) => match dir.list_level()? {
                // Only the long listing detects a store that sends just its first page.
                (files, dirs) if files.len() + dirs.len() < 1000 && !dirs.iter().any(|dir| enters(dir)) => {
                    Tree { files, refused: Vec::new(), is_whole: dirs.is_empty() }
                }
                _ => Tree { files: self.list()?, refused: Vec::new(), is_whole: true },
            },
        };
        tree.files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(tree)
    }
}

fn list_local_level(path: &Path) -> io::Result<Level> {
    let (pinned, mut level) = (PinnedDir::open(path)?, Level { has_files: false, dirs: Vec::new() });
    for entry in fs::read_dir(pinned.proc_fd_path())? {
        let entry = entry?;
        let (name, kind) = (entry.file_name().to_string_lossy().into_owned(), entry.file_type()?);
        if kind.is_dir() || kind.is_symlink() {
            level.dirs.push(name);
        } else {
            level.has_files |= !name.starts_with('.');
        }
    }
    Ok(level)
}

fn walk_local(root: &Path, enters: &dyn Fn(&str) -> bool) -> Result<Tree> {
    let mut tree = Tree { is_whole: true, ..Tree::default() };
    let mut entries = VecDeque::from(read_entries(root, "").map_err(Error::io("listing", root))?);
    // Links wait until all else is listed, so that a file keeps its own name.
    let (mut links, mut seen) = (VecDeque::new(), HashSet::new());
    seen.extend(fs::metadata(root).map(|metadata| (metadata.dev(), metadata.ino())));
    while let Some((name, metadata, is_link)) = entries
        .pop_front()
        .map(|(name, metadata)| (name, metadata, false))
        .or_else(|| links.pop_front().map(|(name, metadata)| (name, metadata, true)))
    {
        if is_cancelled() {
            return Err(Error::Interrupted);
        }
        if metadata.is_symlink() && !is_link {
            let target = fs::metadata(root.join(&name)).unwrap_or(metadata);
            links.push_back((name, target));
        } else if metadata.is_dir() {
            if !enters(&name) {
                tree.is_whole = false;
            } else if seen.insert((metadata.dev(), metadata.ino())) {
                match read_entries(root, &name) {
                    Ok(more) => entries.extend(more),
                    Err(error) => tree.refused.push((name.clone(), Error::io("listing", &root.join(name))(error))),
                }
            }
        } else if (metadata.is_file() || metadata.is_symlink())
            && (seen.insert((metadata.dev(), metadata.ino())) || !is_link)
        {
            let size = if metadata.is_file() { metadata.len() } else { 0 };
            let modified = metadata.modified().map_err(Error::io("listing", root))?;
            tree.files.push(ListedFile { name, size, modified });
        }
    }
    Ok(tree)
}

/// Returns the entries of a subdirectory, with their paths in `root`.
fn read_entries(root: &Path, dir: &str) -> io::Result<Vec<(String, fs::Metadata)>> {
    let pinned = PinnedDir::open(&root.join(dir))?;
    let mut entries = Vec::new();
    for entry in fs::read_dir(pinned.proc_fd_path())? {
        let entry = entry?;
        let path = Path::new(dir).join(entry.file_name()).to_string_lossy().into_owned();
        match entry.metadata() {
            // Another process has deleted the file since the directory was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            metadata => entries.push((path, metadata?)),
        }
    }
    entries.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(entries)
}
