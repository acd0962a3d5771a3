//! Reads the files that a backup includes, and writes them below a new directory.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::error::{Error, Result};
use crate::base::option::EXTRACT;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::repository::{Policy, Repository, Request, Selection, Source, choose};
use crate::snapshot::file::{Included, IncludedFile, SnapshotFile};
use crate::storage::Location;
use crate::storage::disk::PinnedDir;
use crate::storage::encryption::Identities;

/// The included files of a backup, in memory.
#[derive(Debug)]
pub struct BackupFiles {
    /// Path or URL of the backup.
    pub path: PathBuf,
    /// The files, which match their hashes.
    pub included: Arc<Included>,
    /// Warnings about the choice of the backup.
    pub warnings: Problems,
}

/// Reads the files of the backup with which a restore of `selection` begins.
pub fn read(
    location: &Location,
    selection: Selection,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<BackupFiles> {
    let request = Request { location, selection, identities, policy: Policy::Read, salvage: None };
    let chosen = choose(request, progress, |source, found| {
        let file = match source {
            Source::File { file, .. } | Source::Backup { file, .. } => file,
            Source::BackupWithChanges(composite) => SnapshotFile::open(&composite.stored.location, identities)?,
        };
        // Recorded changes have no files, so the highest revision avoids the advice to add them.
        Ok((file.given_path(), file.included(progress)?, file.is_packed(), (found.problems)(i64::MAX)))
    })?;
    let (path, included, is_packed, problems) = chosen.value;
    // For a single file, all warnings are about such changes.
    let mut warnings: Problems = problems.into_iter().filter(|_| Repository::detect(location).is_some()).collect();
    warnings.push_each(
        ProblemId::FilesLeftOut,
        is_packed.then(|| {
            format!("another program has packed {}: if a backup with files is inside, unpack it first", path.display())
        }),
    );
    Ok(BackupFiles { path, included, warnings })
}

/// Creates `dir`, which only its owner can enter, and writes each file below it. A failure leaves no directory.
pub fn extract(included: &Included, dir: &Path, dry_run: bool) -> Result<()> {
    let absolute = std::path::absolute(dir).map_err(Error::io("creating", dir))?;
    let is_new = absolute.symlink_metadata().is_err();
    let Some((parent, name)) = absolute.parent().zip(absolute.file_name()).filter(|_| is_new) else {
        return Err(Error::invalid_argument(format!(
            "{EXTRACT}: {} already exists; name a new directory",
            dir.display()
        )));
    };
    let parent = PinnedDir::open(parent).map_err(Error::io("creating", dir))?;
    if dry_run {
        return Ok(());
    }
    let pinned = parent.proc_fd_path().join(name);
    DirBuilder::new().mode(0o700).create(&pinned).map_err(Error::io("creating", dir))?;
    let top = parent.open_dir(name).map_err(Error::io("opening", dir))?;
    let written = included.saved.iter().try_for_each(|file| {
        write(&top, file.relative_path(), file, included).map_err(Error::io("writing", &dir.join(file.relative_path())))
    });
    if written.is_err() && top.check_in_place().is_ok() {
        let _ = fs::remove_dir_all(pinned);
    }
    written
}

/// Writes `file` as `path` in `dir`. No link is followed, and nothing is replaced.
fn write(dir: &PinnedDir, path: &str, file: &IncludedFile, included: &Included) -> io::Result<()> {
    let allowed = |full_path: &str| included.private.get(full_path).copied().unwrap_or(0o777);
    let Some((name, rest)) = path.split_once('/') else {
        let mut new = File::options().write(true).create_new(true).mode(0o600).open(dir.proc_fd_path().join(path))?;
        new.write_all(&file.content)?;
        new.set_permissions(Permissions::from_mode(file.mode & allowed(&file.path)))?;
        return new.sync_all();
    };
    // Other folders stay public, or `cp -a DIR/etc /` would lock all other users out of `/etc`.
    let folder = file.path.strip_suffix(rest).unwrap_or_default().trim_end_matches('/');
    match DirBuilder::new().mode(0o700 | (allowed(folder) & 0o055)).create(dir.proc_fd_path().join(name)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => write(&dir.open_dir(name.as_ref())?, rest, file, included),
    }
}
