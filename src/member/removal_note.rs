//! The note that the stop hook of Bitnami's chart leaves next to the data directory when it has removed the member.
//!
//! The start script deletes the data if it finds this note, even data that was restored long after it was written.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::base::error::{Error, Result};
use crate::storage::disk::{PinnedDir, sync_dir};

const NOTE: &str = "member_removal.log";
const RETIRED_NOTE: &str = "member_removal.log.old";

/// Renames the note next to the absolute `data_dir`. Returns its new path, or `None` if there is no note.
pub(crate) fn retire_removal_note(data_dir: &Path) -> Result<Option<PathBuf>> {
    let Some(parent) = data_dir.parent().filter(|parent| parent.join(NOTE).is_file()) else { return Ok(None) };
    let rename = || -> io::Result<PinnedDir> {
        let dir = PinnedDir::open(parent)?;
        fs::rename(dir.proc_fd_path().join(NOTE), dir.proc_fd_path().join(RETIRED_NOTE))?;
        Ok(dir)
    };
    let dir = rename().map_err(Error::io("renaming", &parent.join(NOTE)))?;
    sync_dir(&dir.proc_fd_path())?;
    Ok(Some(parent.join(RETIRED_NOTE)))
}
