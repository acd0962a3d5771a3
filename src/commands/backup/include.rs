//! Reads the files of `--include`. A problem is only noted, so that it never costs the backup of the data.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{BackupOptions, ReadConfig, privacy};
use crate::base::error::strip_errno;
use crate::base::option::{INCLUDE, STALL_TIMEOUT};
use crate::base::problem::{Problem, ProblemId};
use crate::base::size::format_size;
use crate::base::threads::spawn_named;
use crate::repository::Danger;
use crate::repository::inventory::NewFiles;
use crate::snapshot::file::{Included, IncludedFile};
use crate::snapshot::verify::{KeyConfig, KeyProof};

/// Maximum number of names that are listed. Links between folders can multiply the paths without any loop or file.
const MAX_NAMES: usize = 10 * Included::MAX_COUNT;

/// Maximum number of problems that are named.
const MAX_NAMED: usize = 20;

/// Returns the files, and warnings about what was skipped.
pub(super) async fn read(options: &BackupOptions) -> (Included, Vec<String>) {
    if options.include.is_empty() {
        return Default::default();
    }
    // A network file system can block a read forever.
    let ((sender, receiver), paths) = (oneshot::channel(), options.include.clone());
    let reason = match spawn_named("dcos-etcd-include", move || drop(sender.send(Walk::run(&paths)))) {
        Ok(_) => match timeout(options.stall_timeout, receiver).await {
            Ok(Ok(found)) => return found,
            _ => format!("the files were not read within {STALL_TIMEOUT}"),
        },
        Err(error) => error.to_string(),
    };
    let missed = options.include.iter().map(|path| describe(path, &reason)).collect();
    (Included { missed, ..Included::default() }, Vec::new())
}

/// Returns the message about the paths that were not saved.
pub(super) fn error(included: &Included) -> Option<String> {
    (!included.missed.is_empty()).then(|| format!("{INCLUDE} can't save {}", included.missed.join("; ")))
}

/// Returns the encryption configurations among the files, and the files as a repository compares them.
pub(super) fn examine(included: Included, read_config: ReadConfig) -> (Vec<Box<dyn KeyConfig>>, NewFiles) {
    let configs: Vec<_> = included.saved.iter().filter_map(|file| read_config(&file.content)).collect();
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let files = NewFiles { included, host, has_config: !configs.is_empty(), proof: None };
    (configs, files)
}

/// Returns warnings if the files of `backup` lack keys that the data needs. Without any configuration, that is only a note.
pub(super) fn warn_about_keys(files: &NewFiles, backup: &Path) -> Vec<Problem> {
    let Some(KeyProof { lacks, .. }) = files.proof.as_ref().filter(|proof| !proof.lacks.is_empty()) else {
        return Vec::new();
    };
    if files.has_config {
        let backup = backup.display().to_string();
        let missing =
            |key: &String| Danger::KeyMissing { backup: backup.clone(), key: key.clone(), since: 0, held: None };
        return lacks.iter().take(MAX_NAMED).map(|key| missing(key).warning()).collect();
    }
    let message = format!(
        "no included file has these keys, with which values are encrypted at rest: {}. After a total loss, this \
         backup alone can't open those values. Add the API server's --encryption-provider-config file to {INCLUDE}",
        shorten(lacks.clone()).join(", ")
    );
    vec![Problem::new(ProblemId::KeyElsewhere, message)]
}

#[derive(Default)]
struct Walk {
    files: BTreeMap<String, IncludedFile>,
    size: u64,
    names: usize,
    /// Device and inode of each folder above the current path.
    parents: Vec<(u64, u64)>,
    /// Number of files that were met, including repeated ones.
    met: usize,
    missed: Vec<String>,
    skipped: Vec<String>,
}

impl Walk {
    fn run(paths: &[PathBuf]) -> (Included, Vec<String>) {
        let mut walk = Self::default();
        for path in paths {
            let before = (walk.met, walk.missed.len());
            if let Err(error) = normalize(path).and_then(|path| walk.visit(&path)) {
                walk.missed.push(describe(path, error));
            } else if before == (walk.met, walk.missed.len()) {
                // This is what a volume looks like that is not mounted.
                walk.missed.push(describe(path, "the folder has no files"));
            }
        }
        let warnings = shorten(walk.skipped).into_iter().map(|path| format!("{INCLUDE} skips {path}")).collect();
        let private = privacy::find_private(walk.files.keys());
        let (saved, missed) = (walk.files.into_values().collect(), shorten(walk.missed));
        (Included { saved, missed, lacks_keys: None, private }, warnings)
    }

    fn visit(&mut self, path: &Path) -> io::Result<()> {
        const SPECIAL: &str = "it is a pipe, a socket or a device";
        let name = path.to_str().ok_or_else(|| io::Error::other("the path is not UTF-8"))?;
        IncludedFile::check_path(name).map_err(io::Error::other)?;
        let metadata = fs::metadata(path)?;
        if metadata.is_file() {
            self.add_file(name, &metadata)
        } else if metadata.is_dir() {
            self.add_folder(path, (metadata.dev(), metadata.ino()))
        } else if self.parents.is_empty() {
            Err(io::Error::other(SPECIAL))
        } else {
            self.skipped.push(describe(path, SPECIAL));
            Ok(())
        }
    }

    fn add_folder(&mut self, path: &Path, id: (u64, u64)) -> io::Result<()> {
        if self.parents.contains(&id) {
            self.skipped.push(describe(path, "it links to a folder that contains it"));
            return Ok(());
        }
        let entries = fs::read_dir(path)?.take((MAX_NAMES + 1).saturating_sub(self.names));
        let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        self.names += names.len();
        if self.names > MAX_NAMES {
            return Err(io::Error::other(format!("the folders have more than {MAX_NAMES} entries")));
        }
        // The kubelet keeps the files of a Secret in `..DATE`, and links each one through `..data`.
        if path.join("..data").is_symlink() {
            names.retain(|name| !name.as_encoded_bytes().starts_with(b".."));
        }
        names.sort();
        self.parents.push(id);
        for child in names.iter().map(|name| path.join(name)) {
            if let Err(error) = self.visit(&child) {
                self.missed.push(describe(&child, error));
            }
        }
        self.parents.pop();
        Ok(())
    }

    fn add_file(&mut self, path: &str, metadata: &Metadata) -> io::Result<()> {
        self.met += 1;
        if self.files.contains_key(path) {
            return Ok(());
        }
        if self.files.len() == Included::MAX_COUNT {
            return Err(io::Error::other(format!("a backup holds at most {} files", Included::MAX_COUNT)));
        }
        let (room, mut content) = (Included::MAX_SIZE - self.size, Vec::new());
        if metadata.len() <= room {
            // The file may have grown by now, or have become a pipe.
            let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
            File::from(rustix::fs::open(path, flags, Mode::empty())?).take(room + 1).read_to_end(&mut content)?;
        }
        if metadata.len().max(content.len() as u64) > room {
            let limit = format_size(Included::MAX_SIZE);
            return Err(io::Error::other(format!("a backup holds at most {limit} of files")));
        }
        self.size += content.len() as u64;
        self.files.insert(path.to_owned(), IncludedFile::new(path.to_owned(), metadata.mode(), content));
        Ok(())
    }
}

/// Returns the absolute path without `.` and `..`. Links after the last `..` keep their names.
fn normalize(path: &Path) -> io::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for name in &std::path::absolute(path)? {
        normal.push(name);
        if name == ".." {
            normal = normal.canonicalize()?;
        }
    }
    Ok(normal)
}

fn describe(path: &Path, reason: impl Display) -> String {
    let reason = reason.to_string();
    let reason = strip_errno(&reason);
    format!("{}: {reason}", path.to_string_lossy().replace(char::is_control, "?"))
}

fn shorten(mut problems: Vec<String>) -> Vec<String> {
    let more = problems.len().saturating_sub(MAX_NAMED);
    problems.truncate(MAX_NAMED);
    problems.extend((more > 0).then(|| format!("{more} more")));
    problems
}
