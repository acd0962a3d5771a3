//! Decompresses gzip and zstd files from start to end, and reads uncompressed files.

use std::io::{self, BufRead, BufReader, Read};

use bbolt::ReadAt;
use flate2::bufread::GzDecoder;

use super::format::Codec;
use super::layout::ZSTD_MAGIC;
use super::sequential_source::SequentialSourceReader;

/// Size of the read buffer, in bytes.
const BUFFER_LEN: usize = 128 << 10;

/// Decompresses a file from start to end.
pub(super) struct FileDecompressor<'a>(CodecReader<'a>);

enum CodecReader<'a> {
    None(BufferedSource<'a>),
    Gzip(Box<GzipReader<'a>>),
    Zstd(zstd::Decoder<'a, BufferedSource<'a>>),
}

/// Decoder of the current gzip member. It is `None` only while the decoder of the next member is created.
type GzipReader<'a> = Option<GzDecoder<BufferedSource<'a>>>;
type BufferedSource<'a> = BufReader<SequentialSourceReader<'a>>;

impl<'a> FileDecompressor<'a> {
    /// Creates a decompressor for `source`, and detects the compression format by the first bytes.
    pub(super) fn new(source: &'a dyn ReadAt) -> io::Result<Self> {
        let mut first_bytes = [0; ZSTD_MAGIC.len()];
        let known = first_bytes.len().min(usize::try_from(source.len()).unwrap_or(usize::MAX));
        source.read_exact_at(first_bytes.get_mut(..known).unwrap_or_default(), 0)?;
        let reader = BufReader::with_capacity(BUFFER_LEN, SequentialSourceReader::new(source));
        Ok(Self(match Codec::detect_codec(&first_bytes) {
            Codec::None => CodecReader::None(reader),
            Codec::Gzip => CodecReader::Gzip(Box::new(Some(GzDecoder::new(reader)))),
            Codec::Zstd => CodecReader::Zstd(zstd::Decoder::with_buffer(reader)?),
        }))
    }

    pub(super) fn codec(&self) -> Codec {
        match self.0 {
            CodecReader::None(_) => Codec::None,
            CodecReader::Gzip(_) => Codec::Gzip,
            CodecReader::Zstd(_) => Codec::Zstd,
        }
    }

    /// Returns the number of bytes that were consumed from the compressed file.
    pub(super) fn offset_in_compressed_file(&self) -> u64 {
        let reader = match &self.0 {
            CodecReader::None(reader) => Some(reader),
            CodecReader::Gzip(decoder) => decoder.as_ref().as_ref().map(GzDecoder::get_ref),
            CodecReader::Zstd(decoder) => Some(decoder.get_ref()),
        };
        reader.map_or(0, |reader| reader.get_ref().offset() - reader.buffer().len() as u64)
    }
}

impl Read for FileDecompressor<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            CodecReader::None(reader) => reader.read(buf),
            CodecReader::Zstd(decoder) => decoder.read(buf),
            CodecReader::Gzip(slot) => loop {
                let Some(decoder) = slot.as_mut() else { return Ok(0) };
                let count = decoder.read(buf)?;
                if count > 0 || buf.is_empty() || skip_zeros_and_detect_eof(decoder.get_mut())? {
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
fn skip_zeros_and_detect_eof(reader: &mut impl BufRead) -> io::Result<bool> {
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
