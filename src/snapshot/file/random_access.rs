//! Reads any part of the database in an archive, without extracting the archive.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bbolt::ReadAt;

use super::blocks::{BlockDecompressor, BlockIndex};
use super::key_revisions::{KeyRevision, RECORD_LEN, hash_key};
use super::layout::{BLOCK_LEN, HASH_LEN, has_hash_trailer};

/// Maximum size in bytes of all cached uncompressed blocks. At least one block is always cached.
const MAX_CACHED_BYTES: usize = 32 << 20;

/// Reading is slow if more than this many bytes were decompressed for each requested byte.
const MAX_AMPLIFICATION: u64 = 4;

/// Number of bytes that may be decompressed in addition, so that a few small reads don't count as slow.
const DECOMPRESSED_BYTES_MARGIN: u64 = 64 << 20;

/// Gives random access to the database in an archive that this program has written.
///
/// The hash of each block is compared when the block is read. Recently used blocks are cached.
pub struct RandomAccessArchive {
    source: Arc<dyn ReadAt>,
    index: BlockIndex,
    /// Cached uncompressed blocks with their block numbers. The most recently used block is the last one.
    cache: Mutex<VecDeque<(usize, Arc<Vec<u8>>)>>,
    requested_bytes: AtomicU64,
    decompressed_bytes: AtomicU64,
}

impl fmt::Debug for RandomAccessArchive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RandomAccessArchive").field("len", &self.len()).finish_non_exhaustive()
    }
}

impl RandomAccessArchive {
    pub(super) fn new(source: Arc<dyn ReadAt>, index: BlockIndex) -> Self {
        Self { source, index, cache: Mutex::default(), requested_bytes: 0.into(), decompressed_bytes: 0.into() }
    }

    /// Returns whether the reads so far have decompressed much more data than they have used.
    pub fn is_slow(&self) -> bool {
        let allowed = self.requested_bytes.load(Ordering::Relaxed).saturating_mul(MAX_AMPLIFICATION);
        self.decompressed_bytes.load(Ordering::Relaxed) > allowed.saturating_add(DECOMPRESSED_BYTES_MARGIN)
    }

    /// Returns whether `count` reads at random places would decompress the database several times.
    pub fn would_be_slow(&self, count: u64) -> bool {
        self.len() > MAX_CACHED_BYTES as u64
            && count.saturating_mul(BLOCK_LEN as u64) > self.len().saturating_mul(MAX_AMPLIFICATION)
    }

    /// Returns whether the archive has a key revision table, which lists the newest revisions of each key.
    pub fn has_key_revisions(&self) -> bool {
        self.index.key_revision_table_bytes() > 0
    }

    /// Looks up `key` in the key revision table. Returns the candidates for the main revision of its newest entry,
    /// lowest first. The lookup nearly always reads only one block.
    ///
    /// The caller must pick the highest candidate at which the snapshot really has an entry of the key: see
    /// [`KeyRevisionCollector`](super::KeyRevisionCollector). If the list is empty, the snapshot has no entry of the
    /// key.
    ///
    /// # Errors
    /// An error with a [`Defect`](bbolt::Defect) inside if the table is damaged, and I/O errors.
    pub fn candidate_revisions(&self, key: &[u8]) -> io::Result<Vec<i64>> {
        let (key_hash, table_len) = (hash_key(key), self.index.key_revision_table_bytes());
        let mut candidates = self.index.key_revision_blocks();
        // The table is sorted by hash, and hashes are evenly distributed. So the position of a hash in the table can be
        // estimated from its value.
        let expected_offset = (u128::from(key_hash) * u128::from(table_len)) >> u64::BITS;
        let expected_offset = u64::try_from(expected_offset).unwrap_or_default();
        let mut block_number = self.index.table_block(expected_offset);
        let mut revisions = Vec::new();
        while candidates.contains(&block_number) {
            let block = self.block(block_number)?;
            let records = block.get(..self.index.table_len_in(block_number)).unwrap_or_default();
            let (records, _) = records.as_chunks::<RECORD_LEN>();
            let first = records.partition_point(|record| KeyRevision::from_bytes(record).key_hash < key_hash);
            if first == 0 && block_number > candidates.start {
                // The first record of the key may be in an earlier block.
                block_number -= 1;
                continue;
            }
            for record in records.iter().skip(first).map(KeyRevision::from_bytes) {
                if record.key_hash != key_hash {
                    return Ok(revisions);
                }
                revisions.push(record.main_revision);
            }
            candidates.start = block_number + 1;
            block_number += 1;
        }
        Ok(revisions)
    }

    /// Returns an uncompressed block from the cache, or decompresses the block and caches it.
    fn block(&self, block_number: usize) -> io::Result<Arc<Vec<u8>>> {
        if let Some(block) = self.cached(block_number) {
            return Ok(block);
        }
        let mut block = Vec::new();
        self.index.read_block(&*self.source, block_number, &mut BlockDecompressor::default(), &mut block)?;
        self.decompressed_bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
        let block = Arc::new(block);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.push_back((block_number, Arc::clone(&block)));
        let mut cached_bytes: usize = cache.iter().map(|(_, block)| block.len()).sum();
        while cached_bytes > MAX_CACHED_BYTES && cache.len() > 1 {
            cached_bytes -= cache.pop_front().map_or(0, |(_, block)| block.len());
        }
        Ok(block)
    }

    /// Returns a block if it is in the cache, and marks it as the most recently used one.
    fn cached(&self, block_number: usize) -> Option<Arc<Vec<u8>>> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let found = cache.iter().rposition(|(number, _)| *number == block_number)?;
        let entry = cache.remove(found)?;
        let block = Arc::clone(&entry.1);
        cache.push_back(entry);
        Some(block)
    }
}

impl ReadAt for RandomAccessArchive {
    fn len(&self) -> u64 {
        let snapshot_len = self.index.snapshot_len();
        if has_hash_trailer(snapshot_len) { snapshot_len - HASH_LEN } else { snapshot_len }
    }

    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        if offset.checked_add(buf.len() as u64).is_none_or(|end| end > self.len()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.requested_bytes.fetch_add(buf.len() as u64, Ordering::Relaxed);
        while !buf.is_empty() {
            let (block_number, block_start) = self.index.locate(offset);
            let block = self.block(block_number)?;
            let start = usize::try_from(offset - block_start).map_err(io::Error::other)?;
            let found = block.get(start..).filter(|found| !found.is_empty()).ok_or(io::ErrorKind::UnexpectedEof)?;
            offset += buf.write(found)? as u64;
        }
        Ok(())
    }
}
