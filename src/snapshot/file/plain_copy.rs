//! Copies an archive of this program without decompressing it.

use std::fs::File;
use std::io::Write;

use super::layout::{BLOCK_LEN, has_hash_trailer};
use super::snapshot_file::SnapshotFile;
use super::writer::ArchiveWriter;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::{Progress, ProgressStage};
use crate::storage::encryption::Identities;

impl SnapshotFile {
    /// Copies an archive with block hashes into the empty file `target`, decrypted and without its included files. Returns
    /// the copy, which has the path of this file in messages. Returns `None` for all other files.
    ///
    /// Nothing is verified. The copy is meant for readers of its block hashes: if files were left out of a gzip archive,
    /// the CRC at its end is wrong.
    pub fn copy_plain(&self, mut target: &File, progress: &dyn Progress) -> Result<Option<Self>> {
        let Some((manifest, index)) = self.blocks.as_ref().filter(|_| has_hash_trailer(self.snapshot_len)) else {
            return Ok(None);
        };
        let write_error = |error| Error::io("writing a temporary copy of", &self.path)(error);
        let (source, has_files) = (self.sequential_source(), manifest.included.is_some());
        let len = if has_files { index.manifest_offset() } else { source.len() };
        let mut chunk = vec![0; BLOCK_LEN];
        for offset in (0..len).step_by(BLOCK_LEN) {
            progress.report_progress(ProgressStage::Read, offset, Some(len))?;
            chunk.truncate(usize::try_from(len - offset).unwrap_or(BLOCK_LEN));
            source.read_exact_at(&mut chunk, offset).map_err(|error| read_error(error, &self.path))?;
            target.write_all(&chunk).map_err(write_error)?;
        }
        if has_files {
            let writer = ArchiveWriter::resume(target, self.format.codec, index.table.clone());
            writer.and_then(|writer| writer.finish(manifest)).map_err(write_error)?;
        }
        let copy = Self::from_file(target, &self.path, &Identities::default())?;
        Ok(Some(Self { origin: self.origin.clone(), ..copy }))
    }
}
