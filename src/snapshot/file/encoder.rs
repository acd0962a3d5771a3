//! Writes a stream whose blocks are compressed in parallel.

use std::io::{self, Write};

use flate2::Crc;

use super::blocks::encode_footer;
use super::codec::Codec;
use super::layout::{BLOCK_LEN, GZIP_HEADER};
use super::manifest::BlockTable;
use super::pool::CompressionPool;

/// Compresses a stream in independent blocks and writes the compressed blocks to `out`.
pub(super) struct BlockEncoder<W: Write> {
    out: W,
    codec: Codec,
    pool: CompressionPool,
    /// Uncompressed bytes of the current block, which is not full yet.
    block: Vec<u8>,
    /// Empty buffers that the encoder reuses for later blocks.
    free_buffers: Vec<Vec<u8>>,
    /// Number of compressed bytes that were written to `out`.
    written_len: u64,
    /// CRC-32 of all uncompressed bytes. Computed only for gzip.
    crc: Crc,
    /// File offsets and hashes of the blocks that were written.
    written_blocks: BlockTable,
    /// File offset of the compressed manifest, and the hash of all bytes that were written after this offset. `None`
    /// before the manifest.
    manifest_section: Option<(u64, blake3::Hasher)>,
    /// True after a failed write. The compressed output is then incomplete, so every later write returns an error.
    has_failed: bool,
}

impl<W: Write> BlockEncoder<W> {
    pub(super) fn new(out: W, codec: Codec, pool: CompressionPool, snapshot_len: u64) -> io::Result<Self> {
        let written_blocks = BlockTable {
            snapshot_size: snapshot_len,
            key_revisions_size: 0,
            size: BLOCK_LEN as u64,
            offsets: Vec::new(),
            blake3: Vec::new(),
        };
        let mut encoder = Self::resume(out, codec, pool, written_blocks);
        if codec == Codec::Gzip {
            encoder.write_out(&GZIP_HEADER)?;
        }
        encoder.written_blocks.offsets.push(encoder.written_len);
        Ok(encoder)
    }

    /// Continues an archive whose blocks `out` has already. The CRC at the end of gzip then covers only the new part.
    pub(super) fn resume(out: W, codec: Codec, pool: CompressionPool, written_blocks: BlockTable) -> Self {
        Self {
            out,
            codec,
            pool,
            block: Vec::with_capacity(BLOCK_LEN),
            free_buffers: Vec::new(),
            written_len: written_blocks.offsets.last().copied().unwrap_or_default(),
            crc: Crc::new(),
            written_blocks,
            manifest_section: None,
            has_failed: false,
        }
    }

    /// Adds uncompressed bytes to the current block. Worker threads compress every full block.
    pub(super) fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, rest) = bytes.split_at(bytes.len().min(BLOCK_LEN - self.block.len()));
            self.block.extend_from_slice(now);
            bytes = rest;
            if self.block.len() == BLOCK_LEN {
                self.end_block()?;
            }
        }
        Ok(())
    }

    /// Ends the current block early. The next byte starts a new block.
    pub(super) fn end_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() { Ok(()) } else { self.queue_block(false) }
    }

    /// Compresses and writes all blocks, including the last incomplete block. Returns the positions and hashes of all
    /// blocks.
    pub(super) fn flush_blocks(&mut self) -> io::Result<&BlockTable> {
        self.end_block()?;
        self.drain()?;
        Ok(&self.written_blocks)
    }

    /// Starts the last part of the archive, which contains the manifest. The hash of this part is written to the
    /// footer.
    pub(super) fn begin_manifest(&mut self) -> io::Result<()> {
        self.flush_blocks()?;
        self.manifest_section = Some((self.written_len, blake3::Hasher::new()));
        Ok(())
    }

    /// Writes the remaining blocks, the end of the compressed stream, and the footer. Returns the output `W`.
    pub(super) fn finish(mut self) -> io::Result<W> {
        if self.codec == Codec::Gzip {
            self.queue_block(true)?;
            self.drain()?;
            let trailer = [self.crc.sum().to_le_bytes(), self.crc.amount().to_le_bytes()].concat();
            self.write_out(&trailer)?;
        } else {
            self.flush_blocks()?;
        }
        if let Some((offset, hasher)) = self.manifest_section.take().filter(|_| self.codec != Codec::None) {
            self.write_out(&encode_footer(self.codec, offset, &hasher.finalize()))?;
        }
        self.out.flush()?;
        Ok(self.out)
    }

    /// Queues the current block for compression and begins a new block. If the queue is full, the oldest block is
    /// written first.
    fn queue_block(&mut self, is_last: bool) -> io::Result<()> {
        if self.pool.is_queue_full() {
            self.write_oldest()?;
        }
        let next = self.free_buffers.pop().unwrap_or_else(|| Vec::with_capacity(BLOCK_LEN));
        let raw = std::mem::replace(&mut self.block, next);
        let packed = self.free_buffers.pop().unwrap_or_default();
        self.pool.queue_block(raw, packed, is_last)
    }

    fn drain(&mut self) -> io::Result<()> {
        while self.write_oldest()? {}
        Ok(())
    }

    /// Waits for the oldest block that worker threads compress, and writes the block. Returns false if no block is left
    /// to write.
    fn write_oldest(&mut self) -> io::Result<bool> {
        let Some(packed) = self.pool.pop_oldest() else { return Ok(false) };
        // After a failed compression no later block may be written, because the archive would have a gap.
        let packed = packed.inspect_err(|_| self.has_failed = true)?;
        self.write_out(&packed.bytes)?;
        self.crc.combine(&packed.crc);
        self.written_blocks.offsets.push(self.written_len);
        self.written_blocks.blake3.push(packed.blake3.to_hex().to_string());
        for mut buffer in [packed.bytes, packed.raw] {
            buffer.clear();
            self.free_buffers.push(buffer);
        }
        Ok(true)
    }

    fn write_out(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("the archive is incomplete, because an earlier write failed"));
        }
        self.has_failed = true;
        self.out.write_all(bytes)?;
        self.has_failed = false;
        self.written_len += bytes.len() as u64;
        if let Some((_, hasher)) = &mut self.manifest_section {
            hasher.update(bytes);
        }
        Ok(())
    }
}
