//! Reads the decompressed content of a file, reports progress, and converts the errors of the decompressor.

use std::io::{self, Read};
use std::path::Path;

use bbolt::{Defect, ReadAt};

use super::file_decompressor::FileDecompressor;
use super::layout::TAR_BLOCK;
use super::sequential_source::SourceError;
use super::tar_header::TarBlock;
use crate::error::{Error, Result, convert_read_error};
use crate::progress::{Progress, ProgressStage};

/// Reads the decompressed content of a file from start to end.
pub(super) struct DecompressedReader<'a> {
    decompressor: FileDecompressor<'a>,
    /// Number of decompressed bytes that were read.
    decompressed_position: u64,
    path: &'a Path,
    file_len: u64,
    progress: &'a dyn Progress,
}

impl<'a> DecompressedReader<'a> {
    /// Creates a reader for the file `source`. `path` is used in error messages.
    pub(super) fn new(source: &'a dyn ReadAt, path: &'a Path, progress: &'a dyn Progress) -> Result<Self> {
        let decompressor = FileDecompressor::new(source).map_err(Error::io("reading", path))?;
        Ok(Self { decompressor, decompressed_position: 0, path, file_len: source.len(), progress })
    }

    /// Returns the path of the file, for error messages.
    pub(super) fn path(&self) -> &Path {
        self.path
    }

    /// Returns the position in the decompressed content, which is the number of decompressed bytes that were read.
    pub(super) fn decompressed_position(&self) -> u64 {
        self.decompressed_position
    }

    /// Reads decompressed bytes until `buf` is full or the file ends. Returns the number of bytes that were read.
    pub(super) fn read_until_full_or_end(&mut self, buf: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while let Some(free) = buf.get_mut(filled..).filter(|free| !free.is_empty()) {
            match self.decompressor.read(free) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) => {
                    return Err(convert_decompressor_error(
                        error,
                        self.decompressor.offset_in_compressed_file(),
                        self.path,
                    ));
                }
            }
        }
        self.decompressed_position += filled as u64;
        self.progress.report_progress(
            ProgressStage::Read,
            self.decompressor.offset_in_compressed_file(),
            Some(self.file_len),
        )?;
        Ok(filled)
    }

    /// Reads the next 512-byte tar block. Returns `None` at the end of the file.
    pub(super) fn read_tar_block(&mut self) -> Result<Option<TarBlock>> {
        let start = self.decompressed_position;
        let mut block = [0; TAR_BLOCK];
        match self.read_until_full_or_end(&mut block)? {
            0 => Ok(None),
            TAR_BLOCK => Ok(Some(block)),
            _ => Err(self.new_corrupt_error("truncated", "the tar ends in the middle of a block", start)),
        }
    }

    /// Creates an [`Error::Corrupt`] with the path of the file and one defect at `offset`.
    pub(super) fn new_corrupt_error(&self, code: &'static str, message: impl Into<String>, offset: u64) -> Error {
        let defects = vec![Defect::new(code, message).at_offset(offset)];
        Error::Corrupt { path: self.path.to_owned(), defects }
    }
}

/// Converts an error of the decompressor to [`Error::Corrupt`] if the compressed data is damaged, and to [`Error::Io`]
/// if the file can't be read.
pub(super) fn convert_decompressor_error(error: io::Error, file_offset: u64, path: &Path) -> Error {
    let error = match error.downcast::<SourceError>() {
        Ok(SourceError(error)) => return convert_read_error(error, path),
        Err(error) => error,
    };
    let defect = if error.kind() == io::ErrorKind::UnexpectedEof {
        Defect::new("truncated", "the file ends in the middle of the compressed data")
    } else {
        Defect::new("compression", format!("the compressed data is damaged: {error}"))
    };
    Error::Corrupt { path: path.to_owned(), defects: vec![defect.at_offset(file_offset)] }
}
