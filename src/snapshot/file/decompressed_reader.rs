//! Reads a gzip, zstd or uncompressed file from start to end, and reports progress.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use bbolt::{Defect, ReadAt};
use flate2::bufread::GzDecoder;

use super::format::Codec;
use super::layout::{TAR_BLOCK, ZSTD_MAGIC};
use super::tar_header::TarBlock;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::{Progress, ProgressStage};

/// Size of the read buffer, in bytes.
const BUFFER_LEN: usize = 128 << 10;

/// Reads the decompressed content of a file from start to end.
pub(super) struct DecompressedReader<'a> {
    pub(super) codec: Codec,
    /// Path of the file, for error messages.
    pub(super) path: &'a Path,
    decompressor: CodecReader<'a>,
    /// Number of decompressed bytes that were read.
    position: u64,
    file_len: u64,
    progress: &'a dyn Progress,
}

impl<'a> DecompressedReader<'a> {
    /// Creates a reader for the file `source`, and detects the compression format by the first bytes.
    pub(super) fn new(source: &'a dyn ReadAt, path: &'a Path, progress: &'a dyn Progress) -> Result<Self> {
        let mut first_bytes = [0; ZSTD_MAGIC.len()];
        let known = first_bytes.len().min(usize::try_from(source.len()).unwrap_or(usize::MAX));
        source
            .read_exact_at(first_bytes.get_mut(..known).unwrap_or_default(), 0)
            .map_err(|error| read_error(error, path))?;
        let codec = Codec::detect(&first_bytes);
        let reader = BufReader::with_capacity(BUFFER_LEN, SourceReader { source, offset: 0 });
        let decompressor = match codec {
            Codec::None => CodecReader::None(reader),
            Codec::Gzip => CodecReader::Gzip(Box::new(Some(GzDecoder::new(reader)))),
            Codec::Zstd => CodecReader::Zstd(zstd::Decoder::with_buffer(reader).map_err(Error::io("reading", path))?),
        };
        Ok(Self { codec, path, decompressor, position: 0, file_len: source.len(), progress })
    }

    /// Returns the first `max_len` decompressed bytes. If the start of the file is damaged, returns the bytes before
    /// the damage, and the error that describes it.
    ///
    /// # Errors
    /// [`Error::Io`], because the bytes before a failed read could be mistaken for a short file.
    pub(super) fn read_head(mut self, max_len: usize) -> Result<(Vec<u8>, Option<Error>)> {
        let mut head = Vec::new();
        let copied = io::copy(&mut self.decompressor.by_ref().take(max_len as u64), &mut head);
        match copied.err().map(|error| self.convert_error(error)) {
            Some(error @ Error::Io { .. }) => Err(error),
            damage => Ok((head, damage)),
        }
    }

    /// Returns the position in the decompressed content, which is the number of decompressed bytes that were read.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Reads decompressed bytes until `buf` is full or the file ends. Returns the number of bytes that were read.
    pub(super) fn fill(&mut self, buf: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while let Some(free) = buf.get_mut(filled..).filter(|free| !free.is_empty()) {
            match self.decompressor.read(free) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) => return Err(self.convert_error(error)),
            }
        }
        self.position += filled as u64;
        self.progress.report_progress(ProgressStage::Read, self.decompressor.file_offset(), Some(self.file_len))?;
        Ok(filled)
    }

    /// Reads the next 512-byte tar block. Returns `None` at the end of the file.
    pub(super) fn read_tar_block(&mut self) -> Result<Option<TarBlock>> {
        let start = self.position;
        let mut block = [0; TAR_BLOCK];
        match self.fill(&mut block)? {
            0 => Ok(None),
            TAR_BLOCK => Ok(Some(block)),
            _ => Err(self.corrupt_error("truncated", "the tar ends in the middle of a block", start)),
        }
    }

    /// Creates an [`Error::Corrupt`] with the path of the file and one defect at `offset`.
    pub(super) fn corrupt_error(&self, code: &'static str, message: impl Into<String>, offset: u64) -> Error {
        let defects = vec![Defect::new(code, message).at_offset(offset)];
        Error::Corrupt { path: self.path.to_owned(), defects }
    }

    /// Converts an error of the decompressor to [`Error::Corrupt`] if the compressed data is damaged, and to
    /// [`Error::Io`] if the file can't be read.
    fn convert_error(&self, error: io::Error) -> Error {
        let offset = self.decompressor.file_offset();
        match error.downcast() {
            Ok(SourceError(error)) => read_error(error, self.path),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.corrupt_error("truncated", "the file ends in the middle of the compressed data", offset)
            }
            Err(error) => self.corrupt_error("compression", format!("the compressed data is damaged: {error}"), offset),
        }
    }
}

enum CodecReader<'a> {
    None(BufferedSource<'a>),
    /// Decoder of the current gzip member. It is `None` only while the decoder of the next member is created.
    Gzip(Box<Option<GzDecoder<BufferedSource<'a>>>>),
    Zstd(zstd::Decoder<'a, BufferedSource<'a>>),
}

impl CodecReader<'_> {
    /// Returns the number of bytes that were consumed from the compressed file.
    fn file_offset(&self) -> u64 {
        let reader = match self {
            Self::None(reader) => Some(reader),
            Self::Gzip(decoder) => decoder.as_ref().as_ref().map(GzDecoder::get_ref),
            Self::Zstd(decoder) => Some(decoder.get_ref()),
        };
        reader.map_or(0, |reader| reader.get_ref().offset - reader.buffer().len() as u64)
    }
}

impl Read for CodecReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::None(reader) => reader.read(buf),
            Self::Zstd(decoder) => decoder.read(buf),
            Self::Gzip(slot) => loop {
                let Some(decoder) = slot.as_mut() else { return Ok(0) };
                let count = decoder.read(buf)?;
                if count > 0 || buf.is_empty() || skip_padding(decoder.get_mut())? {
                    return Ok(count);
                }
                **slot = slot.take().map(|decoder| GzDecoder::new(decoder.into_inner()));
            },
        }
    }
}

/// Skips zero bytes after a gzip member, and returns whether the file ends there. Tapes and some copy tools add zero
/// bytes to the end of a file, and `gzip` ignores them too. Returns false if another gzip member follows directly. Data
/// after zero bytes is an error.
fn skip_padding(reader: &mut impl BufRead) -> io::Result<bool> {
    let mut skipped = false;
    loop {
        let next = reader.fill_buf()?;
        if next.is_empty() {
            return Ok(true);
        }
        let zeros = next.iter().take_while(|byte| **byte == 0).count();
        if zeros == 0 {
            let message = "there is data after the end of the gzip stream";
            return if skipped { Err(io::Error::new(io::ErrorKind::InvalidData, message)) } else { Ok(false) };
        }
        skipped = true;
        reader.consume(zeros);
    }
}

/// Error from reading the compressed file, as opposed to an error in the compressed data.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SourceError(io::Error);

type BufferedSource<'a> = BufReader<SourceReader<'a>>;

/// Reads the bytes of a file from start to end, without decompressing them. All its errors contain a [`SourceError`].
struct SourceReader<'a> {
    source: &'a dyn ReadAt,
    offset: u64,
}

impl Read for SourceReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let rest = usize::try_from(self.source.len().saturating_sub(self.offset)).unwrap_or(usize::MAX);
        let count = rest.min(buf.len());
        let read = self.source.read_exact_at(buf.get_mut(..count).unwrap_or_default(), self.offset);
        read.map_err(|error| io::Error::other(SourceError(error)))?;
        self.offset += count as u64;
        Ok(count)
    }
}
