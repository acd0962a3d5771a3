//! Checks the options and directories of a restore before anything is written.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf, absolute};

use super::old_wal::explain_filled;
use super::options::{DEFAULT_WAL_DIR, OldDirPolicy, RestoreOptions};
use crate::base::error::{Error, Result};
use crate::base::option::{DATA_DIR, DISCARD_OLD, REPLACE, WAL_DIR};
use crate::base::progress::NoProgress;
use crate::member::{MemberInspection, check_unused, find_nearby, has_data, has_member, inspect_member_dir};
use crate::repository::Source;
use crate::snapshot::raft::derive_membership;
use crate::storage::disk::{DirDestination, PinnedDir, check_mounted, is_in_temp_dir, list_content};

/// Name of the WAL segment while the WAL is disabled. The next restore replaces this file, because its name begins with
/// `.restore-`.
pub(super) const DISABLED_SEGMENT: &str = ".restore-unfinished.wal";

/// The data directory and the WAL directory of a restore, after they were checked.
pub(super) struct RestoreDestination {
    pub(super) data_dir: DirDestination,
    pub(super) wal_dir: WalDestination,
}

/// Destination of the new WAL directory.
pub(super) enum WalDestination {
    /// Path of the WAL directory relative to the data directory.
    InDataDir(PathBuf),
    /// A directory outside of the data directory (`--wal-dir`).
    Separate(DirDestination),
}

impl RestoreDestination {
    /// Checks the options, and the data and WAL directories. Changes nothing.
    ///
    /// Call it before a repository is searched for a revision, so that wrong options are reported early.
    pub(super) fn check(options: &RestoreOptions) -> Result<Self> {
        options.validate()?;
        let wal_dir_in_data_dir = nested_wal_path(options)?;
        derive_membership(&options.bootstrap)?;
        if !options.is_inner {
            options.wal_dir.iter().chain([&options.data_dir]).try_for_each(|dir| check_mounted(dir))?;
        }
        let may_replace_content = options.existing != OldDirPolicy::Refuse;
        let data_dir = DirDestination::check(&options.data_dir, "data-dir", may_replace_content)
            .map_err(|error| explain_interrupted(error, options))?;
        let wal_dir = match wal_dir_in_data_dir {
            Some(inside) => WalDestination::InDataDir(inside),
            None => WalDestination::Separate(
                DirDestination::check(&options.wal_path(), "wal-dir", false)
                    .map_err(|error| explain_filled(error, options))?,
            ),
        };
        let destination = Self { data_dir, wal_dir };
        destination.check_unused(options)?;
        if destination.discards_old(options) {
            require_member(destination.data_dir.absolute_path(), options)?;
        }
        Ok(destination)
    }

    /// Returns an error if a running etcd uses data that the restore will replace.
    pub(super) fn check_unused(&self, options: &RestoreOptions) -> Result<()> {
        if !self.data_dir.has_content() {
            return Ok(());
        }
        check_unused(&options.data_dir)?;
        let nearby = find_nearby(self.data_dir.absolute_path());
        nearby.iter().filter(|dir| self.replaces_member_of(dir)).try_for_each(|dir| check_unused(dir))
    }

    /// Returns true if the restore takes files away from the member in the data directory `dir`. That also happens if
    /// `--data-dir` is too high or too low.
    pub(super) fn replaces_member_of(&self, dir: &Path) -> bool {
        let replaced = self.data_dir.replaced_path();
        ["member/snap", DEFAULT_WAL_DIR].iter().any(|part| dir.join(part).starts_with(&replaced))
    }

    /// Returns an error if the restore would delete the snapshot file or the repository at `path`.
    pub(super) fn check_keeps(&self, path: &Path, options: &RestoreOptions) -> Result<()> {
        // The real path is empty for a URL.
        let real_path = path.canonicalize().unwrap_or_default();
        if is_in_temp_dir(&real_path) {
            return Err(Error::invalid_argument(format!(
                "{} is in a temporary directory that an interrupted restore left, and the next restore deletes it: \
                 move the snapshot to another directory",
                path.display()
            )));
        }
        let old_dir = self.data_dir.replaced_path();
        if self.discards_old(options) && (real_path.starts_with(&old_dir) || holds_all_links(&old_dir, &real_path)) {
            return Err(Error::invalid_argument(format!(
                "{} is in {}, which {DISCARD_OLD} would delete: move the snapshot to another directory, or use \
                 {REPLACE}",
                path.display(),
                if self.data_dir.is_volume() { &old_dir } else { &options.data_dir }.display()
            )));
        }
        Ok(())
    }

    fn discards_old(&self, options: &RestoreOptions) -> bool {
        options.existing == OldDirPolicy::Discard && self.data_dir.has_content()
    }

    /// Returns an error if this user can't write to the data directory or to the WAL directory.
    pub(super) fn check_access(&self) -> Result<()> {
        self.data_dir.check_access()?;
        match &self.wal_dir {
            WalDestination::InDataDir(_) => Ok(()),
            WalDestination::Separate(wal_dir) => wal_dir.check_access(),
        }
    }
}

/// The source, the destination and the options of a restore, after they were checked.
pub(super) struct RestoreInputs<'o> {
    pub(super) source: &'o Source,
    pub(super) destination: &'o RestoreDestination,
    pub(super) options: &'o RestoreOptions,
    /// Path of the source relative to the old data directory, if the source moves with the old data.
    pub(super) snapshot_in_old_dir: Option<PathBuf>,
    /// The member in the directory that is replaced. `None` if nothing is replaced, or if the files can't be read.
    pub(super) replaced_member: Option<MemberInspection>,
    /// The data directories near the destination, if it should be replaced but has no member.
    pub(super) nearby_data: Vec<PathBuf>,
}

impl<'o> RestoreInputs<'o> {
    /// Checks that the restore will not delete its own source. The source is not read, and nothing is changed.
    pub(super) fn new(
        source: &'o Source,
        destination: &'o RestoreDestination,
        options: &'o RestoreOptions,
    ) -> Result<Self> {
        destination.check_keeps(&source.file_path(), options)?;
        let real_path = source.path().canonicalize().or_else(|_| source.file_path().canonicalize()).unwrap_or_default();
        let inside = real_path.strip_prefix(destination.data_dir.absolute_path()).ok();
        let snapshot_in_old_dir =
            inside.filter(|_| real_path.starts_with(destination.data_dir.replaced_path())).map(Path::to_owned);
        // Old data that can't be read must not prevent its replacement.
        let inspect = || inspect_member_dir(&options.data_dir, None, false, &NoProgress).ok();
        let replaced_member = destination.data_dir.has_content().then(inspect).flatten();
        let misses_member = options.existing != OldDirPolicy::Refuse && !has_data(&options.data_dir);
        let nearby_data = if misses_member { find_nearby(&canonical_path(&options.data_dir)) } else { Vec::new() };
        Ok(Self { source, destination, options, snapshot_in_old_dir, replaced_member, nearby_data })
    }
}

/// Returns an error if the old data directory, which `--discard-old` would delete, contains no etcd member. A directory
/// without a member is accepted if `copy_entries` lists all of its entries, because they are then copied to the new
/// data directory.
fn require_member(data_dir: &Path, options: &RestoreOptions) -> Result<()> {
    if has_member(data_dir) {
        return Ok(());
    }
    let names = PinnedDir::open(data_dir).and_then(|directory| list_content(&directory));
    let names = names.map_err(Error::io("reading directory", data_dir))?;
    let Some(lost) = names.iter().find(|name| !options.copy_entries.iter().any(|copied| *name == &**copied)) else {
        return Ok(());
    };
    let message = format!(
        "{DISCARD_OLD}: data-dir \"{}\" is not deleted, because it contains {} but no etcd member (member/snap or \
         member/wal): use {REPLACE} to keep it, or choose another directory",
        options.data_dir.display(),
        lost.display()
    );
    Err(Error::DataDirNotEmpty { path: options.data_dir.clone(), message })
}

/// Returns the path of the new WAL directory relative to the data directory, or `None` if `--wal-dir` is outside of the
/// data directory.
fn nested_wal_path(options: &RestoreOptions) -> Result<Option<PathBuf>> {
    let Some(wal_dir) = &options.wal_dir else { return Ok(Some(DEFAULT_WAL_DIR.into())) };
    let (data_dir, wal_dir) = (canonical_path(&options.data_dir), canonical_path(wal_dir));
    if data_dir.starts_with(&wal_dir) {
        return Err(Error::invalid_argument(format!(
            "{DATA_DIR} is inside of {WAL_DIR}; a WAL directory must contain only WAL files"
        )));
    }
    let Ok(inside) = wal_dir.strip_prefix(&data_dir) else { return Ok(None) };
    if !inside.starts_with("member") || inside.starts_with("member/snap") || inside.components().count() < 2 {
        return Err(Error::invalid_argument(format!(
            "{WAL_DIR} is inside of {DATA_DIR}, but not inside of its member directory (the default is member/wal)"
        )));
    }
    Ok(Some(inside.to_owned()))
}

/// Returns `path` as an absolute path without symbolic links and `..`. The end of the path may not exist yet.
pub(super) fn canonical_path(path: &Path) -> PathBuf {
    let mut real = PathBuf::new();
    for component in absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        match component {
            Component::ParentDir => drop(real.pop()),
            other => real.push(other),
        }
        real = real.canonicalize().unwrap_or(real);
    }
    real
}

/// If a killed restore left a disabled WAL, adds an explanation to the error about a data directory with content.
fn explain_interrupted(error: Error, options: &RestoreOptions) -> Error {
    let wal_dir = options.wal_path();
    match error {
        Error::DataDirNotEmpty { path, message } if wal_dir.join(DISABLED_SEGMENT).exists() => {
            let message = format!(
                "{message}: an interrupted restore left an incomplete WAL in {}, so etcd can't start. Run the restore \
                 again with {REPLACE}, which keeps the old data directory",
                wal_dir.display()
            );
            Error::DataDirNotEmpty { path, message }
        }
        error => error,
    }
}

/// Returns true if all hard links to `file` are in `directory` or its subdirectories, so that deleting `directory`
/// would delete the file. Inodes are compared instead of paths, because a bind mount can give the file a second path.
fn holds_all_links(directory: &Path, file: &Path) -> bool {
    let Ok(file) = fs::metadata(file) else { return false };
    let is_same_file = |found: &Metadata| (found.dev(), found.ino()) == (file.dev(), file.ino());
    let mut links = 0;
    let mut pending = vec![directory.to_owned()];
    while let Some(directory) = pending.pop() {
        // The owner of the directory may replace it by a symbolic link at any time. If this process runs as the root
        // user, `PinnedDir` refuses to follow a symbolic link that another user owns.
        let entries = PinnedDir::open(&directory).and_then(|opened| fs::read_dir(opened.proc_fd_path()));
        for entry in entries.into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(directory.join(entry.file_name()));
            }
            links += u64::from(is_same_file(&metadata));
        }
    }
    file.is_file() && links >= file.nlink()
}
