//! Finds and reads the blocks of an archive that this program has written.
//!
//! Every block is compressed on its own and has a BLAKE3 hash in the manifest. So threads can read blocks in any order,
//! and each block is checked alone.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use bbolt::{Defect, ReadAt};
use flate2::bufread::DeflateDecoder;
use flate2::{Decompress, FlushDecompress, Status};
use zstd::bulk::Decompressor as ZstdDecompressor;

use super::codec::Codec;
use super::included::{Included, MAX_TAR_LEN};
use super::key_revisions;
use super::layout::{
    GZIP_FOOTER_END, GZIP_FOOTER_START, GZIP_HEADER, INCLUDED_ENTRY, MANIFEST_ENTRY, TAR_BLOCK, TAR_BLOCK_U64,
    ZSTD_FOOTER_START,
};
use super::manifest::{self, BlockTable, Manifest};
use super::tar_header;

/// Maximum uncompressed length of a block in bytes. The limit prevents a forged archive from causing a huge allocation.
/// The archives of this program have blocks of 1 MiB.
const MAX_BLOCK_LEN: u64 = 4 << 20;

/// Length in bytes of the data in the footer of an archive: the file offset of the manifest and a BLAKE3 hash.
const FOOTER_DATA_LEN: usize = 8 + blake3::OUT_LEN;

/// Positions and hashes of the compressed blocks of an archive.
///
/// Block 0 contains only the tar header of the snapshot. The snapshot itself begins with block 1. The key revision
/// table follows the snapshot: one block with its tar header, then the blocks with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BlockIndex {
    codec: Codec,
    pub(super) table: BlockTable,
    /// The files after the manifest, which match their hashes.
    pub(super) included: Arc<Included>,
}

/// Whether a program that reads the archive from start to end gets past a block whose content is correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BlockEnd {
    Intact,
    /// Damage ends the gzip stream in this block.
    Damaged,
}

/// Decompresses blocks one after the other, and reuses its buffers.
#[derive(Default)]
pub(super) struct BlockDecompressor {
    compressed: Vec<u8>,
    gzip: Option<Decompress>,
    zstd: Option<ZstdDecompressor<'static>>,
}

/// Returns the footer of an archive. The footer contains the file offset of the compressed manifest, and the hash of
/// all bytes from this offset to the footer.
///
/// Other tools ignore the footer: it is an empty gzip member or a skippable zstd frame.
pub(super) fn encode_footer(codec: Codec, manifest_offset: u64, manifest_hash: &blake3::Hash) -> Vec<u8> {
    let (start, end) = footer_frame(codec);
    [start, &manifest_offset.to_le_bytes(), manifest_hash.as_bytes(), end].concat()
}

/// Returns the constant bytes at the start and at the end of a footer. The data of the footer is between them.
fn footer_frame(codec: Codec) -> (&'static [u8], &'static [u8]) {
    match codec {
        Codec::Gzip => (&GZIP_FOOTER_START, &GZIP_FOOTER_END),
        _ => (&ZSTD_FOOTER_START, &[]),
    }
}

/// Reads the manifest and the block index from the end of an archive. Returns `None` if the file has no footer. This is
/// the case for uncompressed archives, and for archives of other programs and old releases.
///
/// # Errors
/// An error with a [`Defect`] inside if the end of the archive is damaged, and I/O errors.
pub(super) fn read_index(source: &dyn ReadAt, codec: Codec) -> io::Result<Option<(Manifest, BlockIndex)>> {
    let (start, end) = footer_frame(codec);
    let footer_len = start.len() + FOOTER_DATA_LEN + end.len();
    let Some(footer_offset) = source.len().checked_sub(footer_len as u64).filter(|_| codec != Codec::None) else {
        return Ok(None);
    };
    let footer = read_range(source, footer_offset..source.len())?;
    let data = footer.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    let Some((manifest_offset, hash)) = data.and_then(<[u8]>::split_first_chunk) else { return Ok(None) };
    let manifest_offset = u64::from_le_bytes(*manifest_offset);
    let offset = manifest_offset.min(footer_offset);
    let damaged = |message: &str| Defect::new("archive-end", message).at_offset(offset).into();
    if !(1..=manifest::MAX_LEN).contains(&footer_offset.saturating_sub(manifest_offset)) {
        return Err(damaged("the end of the archive is corrupt: the position of the manifest is wrong"));
    }
    let section = read_range(source, manifest_offset..footer_offset)?;
    if blake3::hash(&section).as_bytes() != hash {
        return Err(damaged("the end of the archive is corrupt: the manifest has another hash"));
    }
    let (manifest, table, included) = parse_section(codec, &section)?;
    let index = BlockIndex { codec, table, included: Arc::new(included) };
    if !index.is_plausible(manifest_offset) || read_range(source, 0..index.first_offset())? != index.preamble() {
        return Err(damaged("the list of blocks in the manifest does not match the archive"));
    }
    Ok(Some((manifest, index)))
}

fn parse_section(codec: Codec, compressed_section: &[u8]) -> Result<(Manifest, BlockTable, Included), Defect> {
    let mut tar: Box<dyn Read + '_> = match codec {
        Codec::Gzip => Box::new(DeflateDecoder::new(compressed_section)),
        Codec::Zstd => Box::new(zstd::Decoder::with_buffer(compressed_section).map_err(|error| bad_manifest(&error))?),
        _ => Box::new(compressed_section),
    };
    let text = read_entry(&mut tar, MANIFEST_ENTRY, manifest::MAX_LEN)?;
    let (manifest, mut files) = (manifest::parse_manifest(&text)?, Vec::new());
    if manifest.included.is_some() {
        tar.read_exact(&mut vec![0; text.len().wrapping_neg() % TAR_BLOCK]).map_err(|error| bad_manifest(&error))?;
        files = read_entry(&mut tar, INCLUDED_ENTRY, MAX_TAR_LEN)?;
    }
    let included = Included::parse(&manifest, &text, &files)?;
    Ok((manifest, manifest::parse_block_table(&text)?, included))
}

fn read_entry(tar: &mut dyn Read, name: &str, max_len: u64) -> Result<Vec<u8>, Defect> {
    let mut header = [0; TAR_BLOCK];
    tar.read_exact(&mut header).map_err(|error| bad_manifest(&error))?;
    let header = tar_header::parse_header(&header).map_err(|message| Defect::new("tar-header", message))?;
    if header.name != name.as_bytes() {
        return Err(Defect::new("archive-end", format!("the end of the archive lacks {name}")));
    }
    let mut content = Vec::new();
    tar.take(header.size.min(max_len)).read_to_end(&mut content).map_err(|error| bad_manifest(&error))?;
    Ok(content)
}

fn bad_manifest(error: &io::Error) -> Defect {
    Defect::new("archive-end", format!("the manifest can't be decompressed: {error}"))
}

impl BlockIndex {
    /// Returns the file offset of the last section, which starts with the manifest.
    pub(super) fn manifest_offset(&self) -> u64 {
        self.table.offsets.last().copied().unwrap_or_default()
    }

    /// Returns the length of the snapshot in bytes, including the SHA-256 at its end.
    pub(super) fn snapshot_len(&self) -> u64 {
        self.table.snapshot_size
    }

    /// Returns the number of all blocks. Each tar entry has one block with only its tar header.
    pub(super) fn block_count(&self) -> usize {
        self.table.blake3.len()
    }

    /// Returns the length of the key revision table in bytes, or 0 if the archive has no such table.
    pub(super) fn key_revision_table_bytes(&self) -> u64 {
        self.table.key_revisions_size
    }

    /// Returns the numbers of the blocks that contain the key revision table.
    pub(super) fn key_revision_blocks(&self) -> Range<usize> {
        let tar_header = usize::try_from(self.blocks_for(self.snapshot_len())).unwrap_or(usize::MAX);
        tar_header.saturating_add(1)..self.block_count()
    }

    /// Returns the number of the block that contains the byte at `table_offset` of the key revision table.
    pub(super) fn table_block(&self, table_offset: u64) -> usize {
        let blocks_before = usize::try_from(table_offset / self.table.size).unwrap_or(usize::MAX);
        self.key_revision_blocks().start.saturating_add(blocks_before)
    }

    /// Returns the number of the block that contains the byte at `snapshot_offset`, and the snapshot offset at which
    /// this block starts.
    pub(super) fn locate(&self, snapshot_offset: u64) -> (usize, u64) {
        let before = snapshot_offset / self.table.size;
        (usize::try_from(before).unwrap_or(usize::MAX).saturating_add(1), before * self.table.size)
    }

    /// Returns how many bytes of the key revision table are stored in block `block_number`.
    pub(super) fn table_len_in(&self, block_number: usize) -> usize {
        let blocks_before = block_number.saturating_sub(self.key_revision_blocks().start) as u64;
        let rest = self.key_revision_table_bytes().saturating_sub(blocks_before.saturating_mul(self.table.size));
        usize::try_from(rest.min(self.table.size)).unwrap_or_default()
    }

    /// Returns the offset in the snapshot at which a block starts. Returns `None` if the block contains no part of the
    /// snapshot.
    pub(super) fn snapshot_offset(&self, block_number: usize) -> Option<u64> {
        let number = block_number as u64;
        let snapshot_blocks = 1..self.blocks_for(self.snapshot_len());
        snapshot_blocks.contains(&number).then(|| (number - 1) * self.table.size)
    }

    /// Returns the compressed length of a block in bytes.
    pub(super) fn compressed_len(&self, block_number: usize) -> u64 {
        let offset = |number: usize| self.table.offsets.get(number).copied().unwrap_or_default();
        offset(block_number + 1).saturating_sub(offset(block_number))
    }

    /// Reads and decompresses a block into `output`, and checks its hash.
    ///
    /// # Errors
    /// An error with a [`Defect`] inside if the block is damaged, and I/O errors.
    pub(super) fn read_block(
        &self,
        source: &dyn ReadAt,
        block_number: usize,
        decompressor: &mut BlockDecompressor,
        output: &mut Vec<u8>,
    ) -> io::Result<BlockEnd> {
        let start = self.table.offsets.get(block_number).copied().unwrap_or(u64::MAX);
        decompressor.compressed.resize(usize::try_from(self.compressed_len(block_number)).unwrap_or_default(), 0);
        source.read_exact_at(&mut decompressor.compressed, start)?;
        let decompressed = decompressor.decompress(self.codec, self.raw_len(block_number), output);
        let expected_hash = self.table.blake3.get(block_number);
        if let Some(end) = decompressed
            && expected_hash.is_some_and(|hash| **hash == *blake3::hash(output).to_hex())
        {
            return Ok(end);
        }
        let message = format!("block {block_number} of the archive is corrupt");
        Err(Defect::new("block-damaged", message).at_offset(start).into())
    }

    fn raw_len(&self, block_number: usize) -> usize {
        let (number, snapshot_blocks) = (block_number as u64, self.blocks_for(self.snapshot_len()));
        let (entry_len, number_in_entry) = match number.checked_sub(snapshot_blocks) {
            None => (self.snapshot_len(), number),
            Some(number) => (self.key_revision_table_bytes(), number),
        };
        let len = match number_in_entry.checked_sub(1) {
            None => TAR_BLOCK_U64,
            Some(blocks_before) => {
                let offset = blocks_before.saturating_mul(self.table.size);
                entry_len.next_multiple_of(TAR_BLOCK_U64).saturating_sub(offset).min(self.table.size)
            }
        };
        usize::try_from(len).unwrap_or_default()
    }

    /// Returns the number of compressed blocks of a tar entry: one block for the tar header, plus the blocks for the
    /// content. The content is padded to a multiple of 512 bytes.
    fn blocks_for(&self, entry_len: u64) -> u64 {
        1 + entry_len.next_multiple_of(TAR_BLOCK_U64).div_ceil(self.table.size)
    }

    fn first_offset(&self) -> u64 {
        self.preamble().len() as u64
    }

    /// Returns the bytes of the archive before its first block: the gzip header, or nothing in a zstd archive.
    fn preamble(&self) -> &'static [u8] {
        if self.codec == Codec::Gzip { &GZIP_HEADER } else { &[] }
    }

    /// Returns whether the offsets and lengths of all blocks are possible for this archive. A forged manifest can have
    /// any numbers.
    fn is_plausible(&self, manifest_offset: u64) -> bool {
        let BlockTable { snapshot_size, key_revisions_size, size, offsets, blake3 } = &self.table;
        let max_compressed_len = 2 * MAX_BLOCK_LEN;
        (TAR_BLOCK_U64..=MAX_BLOCK_LEN).contains(size)
            && i64::try_from(*snapshot_size).is_ok()
            && *key_revisions_size <= key_revisions::MAX_LEN
            && blake3.len() as u64
                == self.blocks_for(*snapshot_size)
                    + if *key_revisions_size > 0 { self.blocks_for(*key_revisions_size) } else { 0 }
            && offsets.len() == blake3.len() + 1
            && offsets.first() == Some(&self.first_offset())
            && offsets.last() == Some(&manifest_offset)
            && offsets.is_sorted_by(|a, b| a < b && b - a <= max_compressed_len)
    }
}

impl BlockDecompressor {
    /// Decompresses `self.compressed` into `output`. Returns `None` if the compressed data is damaged, or if its
    /// uncompressed length is not `expected_len`.
    fn decompress(&mut self, codec: Codec, expected_len: usize, output: &mut Vec<u8>) -> Option<BlockEnd> {
        output.resize(expected_len, 0);
        let mut end = BlockEnd::Intact;
        let len = match codec {
            Codec::Gzip => {
                // An empty final deflate block completes the stream, so that data after `expected_len` is noticed.
                self.compressed.extend([1, 0, 0, 0xff, 0xff]);
                let gzip = self.gzip.get_or_insert_with(|| Decompress::new(false));
                gzip.reset(false);
                let status = gzip.decompress(&self.compressed, output, FlushDecompress::Finish).ok()?;
                if gzip.total_in() != self.compressed.len() as u64 {
                    end = BlockEnd::Damaged;
                }
                usize::try_from(gzip.total_out()).ok().filter(|_| status == Status::StreamEnd)?
            }
            Codec::Zstd => {
                if self.zstd.is_none() {
                    self.zstd = ZstdDecompressor::new().ok();
                }
                self.zstd.as_mut()?.decompress_to_buffer(&self.compressed, output.as_mut_slice()).ok()?
            }
            _ => return None,
        };
        (len == expected_len).then_some(end)
    }
}

fn read_range(source: &dyn ReadAt, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
    source.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}
