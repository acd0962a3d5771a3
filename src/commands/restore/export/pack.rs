//! Packs a verified database into an archive.

use std::fs::{File, OpenOptions};
use std::io::Seek;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};

use super::Export;
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::base::progress::{Progress, ProgressStage};
use crate::member::read_blocks;
use crate::snapshot::file::{ArchiveWriter, Codec, HASH_LEN, Manifest};
use crate::snapshot::verify::VerifiedSnapshot;

/// The file that gets the archive.
pub(super) struct Target {
    file: File,
    path: PathBuf,
}

impl Target {
    /// Opens an empty file that the caller has created, usually as `/proc/self/fd/N`.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path).map_err(Error::io("opening", path))?;
        let metadata = file.metadata().map_err(Error::io("opening", path))?;
        if !metadata.is_file() || metadata.len() > 0 {
            return Err(Error::invalid_argument(format!("{} is not an empty file", path.display())));
        }
        Ok(Self { file, path: path.to_owned() })
    }

    /// Removes what an earlier attempt has written, and returns the file.
    pub(super) fn clear(&self) -> Result<&File> {
        self.file.set_len(0).and_then(|()| (&self.file).rewind()).map_err(Error::io("truncating", &self.path))?;
        Ok(&self.file)
    }

    /// Writes the pages in use, their SHA-256 and a manifest.
    pub(super) fn write(&self, snapshot: &VerifiedSnapshot, export: &Export, progress: &dyn Progress) -> Result<()> {
        let write_error = |error| Error::io("writing the chosen data to the temporary file", &self.path)(error);
        let (size, now) = (snapshot.database().size(), now_seconds());
        let mut writer = ArchiveWriter::new(self.clear()?, Codec::Zstd, size + HASH_LEN, now).map_err(write_error)?;
        let mut hash = Context::new(&SHA256);
        snapshot.confirm(read_blocks(snapshot.database(), snapshot.path(), &mut |block, offset| {
            progress.report_progress(ProgressStage::Write, offset, Some(size))?;
            hash.update(block);
            writer.write_snapshot(block).map_err(write_error)
        }))?;
        let sha256 = hash.finish();
        writer.write_snapshot(sha256.as_ref()).map_err(write_error)?;
        let (time, contents) = (export.time.clone().unwrap_or_else(|| format_rfc3339(now)), snapshot.contents());
        let manifest = Manifest {
            storage_version: contents.meta.storage_version.clone().unwrap_or_default(),
            raft_term: export.raft_term,
            raft_index: export.raft_index,
            ..Manifest::made(time, contents.current_revision(), export.members.clone(), size, hex(sha256.as_ref()))
        };
        writer.finish(&manifest).map_err(write_error)?;
        progress.report_progress(ProgressStage::Write, size, Some(size))
    }
}
