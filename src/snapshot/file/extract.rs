//! Reads the database of a snapshot file from its start to its end, into a file or only in passing.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, Builder};

use bbolt::ReadAt;

use super::blocks::{BlockDecompressor, BlockEnd, BlockIndex};
use super::codec::Codec;
use super::decompressed_reader::DecompressedReader;
use super::included::Included;
use super::layout::{HASH_LEN, PAGE_UNIT, has_hash_trailer};
use super::size_limit::{check_len, check_ratio, needed_len};
use super::snapshot_file::{Layout, SnapshotFile, SnapshotFileInfo, read_trailer};
use super::tar_reader::{self, EntrySink, Extracted};
use crate::base::error::{Error, Result, read_error};
use crate::base::problem::ProblemId;
use crate::base::progress::{Progress, ProgressStage};
use crate::base::threads::{cancel_flag, set_cancel_flag};

/// Number of bytes that are read at once from a database file that is not in a tar archive.
const CHUNK_LEN: usize = 1 << 20;

/// Maximum number of threads that extract blocks. More threads are not faster, because the disk is slower than eight
/// threads.
const MAX_THREADS: usize = 8;

/// Number of blocks that each of these threads may be ahead of the caller.
const BLOCKS_PER_THREAD: usize = 3;

impl SnapshotFile {
    /// Compares each block with its hash, without writing a file. Returns false if the file has no block hashes.
    pub fn check_blocks(&self, progress: &dyn Progress) -> Result<bool> {
        let Some((_, index)) = &self.blocks else { return Ok(false) };
        self.read_blocks(index, None, &mut |_| {}, progress).map(|_| true)
    }

    /// Returns the included files, which match their hashes. Nothing is written to a disk.
    ///
    /// They are already in memory, unless the archive has no block index. Such an archive is read to its end.
    pub fn included(&self, progress: &dyn Progress) -> Result<Arc<Included>> {
        match &self.blocks {
            Some((_, index)) => Ok(Arc::clone(&index.included)),
            None if self.layout == Layout::Archive => {
                Ok(self.read_snapshot(None, &channel().0, &mut |_| {}, progress)?.0.included)
            }
            None => Ok(Arc::default()),
        }
    }

    /// Passes the database to `observe`, without writing a file. The result is that of [`Self::extract`].
    ///
    /// This works for the formats that `backup` writes, except for a file that can be read in place. Returns `None` for
    /// all other files, and if something was added to the file.
    pub fn scan(&self, observe: &mut dyn FnMut(&[u8]), progress: &dyn Progress) -> Result<Option<SnapshotFileInfo>> {
        let is_uncompressed =
            self.format.codec == Codec::None && matches!(self.layout, Layout::Archive | Layout::Database);
        let is_own = self.blocks.is_some() || is_uncompressed;
        if !is_own || self.database_file.is_some() || !has_hash_trailer(self.snapshot_len) {
            return Ok(None);
        }
        let database_len = self.snapshot_len - HASH_LEN;
        let (mut missing, mut tail) = (database_len, Vec::new());
        let mut split = |bytes: &[u8]| {
            let (database, rest) = bytes.split_at(bytes.len().min(usize::try_from(missing).unwrap_or(usize::MAX)));
            observe(database);
            missing -= database.len() as u64;
            tail.extend(rest.iter().take(32 - tail.len()));
        };
        let (extracted, ends) = self.read_snapshot(None, &channel().0, &mut split, progress)?;
        let Extracted { snapshot_len, manifest, text_after, has_other_files, .. } = extracted;
        if snapshot_len != self.snapshot_len || !text_after.is_empty() || has_other_files || ends != BlockEnd::Intact {
            return Ok(None);
        }
        let (format, origin, file_len, trailer) =
            (self.format, self.origin.clone(), self.file_len, tail.try_into().ok());
        let sha256 = self.proven_sha256(trailer);
        Ok(Some(SnapshotFileInfo { format, origin, file_len, database_len, trailer, sha256, manifest }))
    }

    /// Extracts the database into `target`, an empty file that is open for reading and writing.
    ///
    /// An archive with block hashes is extracted by several threads, which compare the hash of each block. All other
    /// files are extracted by one thread, which checks no hash. Then `sha256` in the result is `None`, and the caller
    /// must compute the SHA-256. The caller can hash the database during the extraction: the number of extracted bytes
    /// is repeatedly sent to `hashable_len`, and the last number is the length of the database.
    ///
    /// # Errors
    /// [`Error::NotASnapshot`]; [`Error::Corrupt`] if the compression, the tar or a block is damaged;
    /// [`Error::Interrupted`]; [`Error::Io`].
    pub fn extract(
        &self,
        target: &File,
        hashable_len: &Sender<u64>,
        progress: &dyn Progress,
    ) -> Result<SnapshotFileInfo> {
        self.extract_observed(target, hashable_len, &mut |_| {}, progress)
    }

    /// Does the same as [`Self::extract`], and passes the database to `observe`. Further bytes can follow the database.
    pub fn extract_observed(
        &self,
        target: &File,
        hashable_len: &Sender<u64>,
        observe: &mut dyn FnMut(&[u8]),
        progress: &dyn Progress,
    ) -> Result<SnapshotFileInfo> {
        if matches!(self.layout, Layout::Packed { .. }) {
            return self.unpacked(progress)?.extract_observed(target, hashable_len, observe, progress);
        }
        let (Extracted { snapshot_len, manifest, text_after, has_other_files, .. }, ends) =
            self.read_snapshot(Some(target), hashable_len, observe, progress)?;
        if has_other_files {
            self.require_single(progress)?;
        }
        let (snapshot_len, mut origin) = self.trim_copy(target, snapshot_len, &text_after)?;
        origin.warnings.push_each(ProblemId::FileDamaged, (ends == BlockEnd::Damaged).then(|| {
            "the compression of the archive is corrupt, so gzip and tar can't read it; the snapshot is complete, but \
             make a new backup"
                .to_owned()
        }));
        let (database_len, trailer) = read_trailer(target, snapshot_len)
            .and_then(|(database_len, trailer)| target.set_len(database_len).map(|()| (database_len, trailer)))
            .map_err(Error::io("writing the database of", &self.path))?;
        let sha256 = self.proven_sha256(trailer);
        if sha256.is_none() {
            send_hashable_len(hashable_len, database_len);
        }
        let (format, file_len) = (self.format, self.file_len);
        Ok(SnapshotFileInfo { format, origin, file_len, database_len, trailer, sha256, manifest })
    }

    /// The backup has verified etcd's SHA-256, and has computed the block hashes from the verified bytes. So if all
    /// block hashes match, the SHA-256 matches too and is not computed again.
    fn proven_sha256(&self, trailer: Option<[u8; 32]>) -> Option<[u8; 32]> {
        trailer.filter(|_| self.blocks.is_some())
    }

    pub(super) fn sequential_source(&self) -> Arc<dyn ReadAt> {
        self.source.read_ahead().unwrap_or_else(|| Arc::clone(&self.source))
    }

    fn write(&self, target: Option<&File>, bytes: &[u8], offset: u64) -> Result<()> {
        let Some(target) = target else { return Ok(()) };
        target.write_all_at(bytes, offset).map_err(Error::io("writing the database of", &self.path))
    }

    /// Passes the snapshot to `observe`, and writes it to `target`. Also returns the worst end of a block.
    fn read_snapshot(
        &self,
        target: Option<&File>,
        hashable_len: &Sender<u64>,
        observe: &mut dyn FnMut(&[u8]),
        progress: &dyn Progress,
    ) -> Result<(Extracted, BlockEnd)> {
        let Some((manifest, index)) = &self.blocks else {
            let read = self.read_stream(target, hashable_len, observe, progress);
            return Ok((read.map_err(|error| self.explain(error))?, BlockEnd::Intact));
        };
        let ends = self.read_blocks(index, target, observe, progress)?;
        let (snapshot_len, manifest) = (index.snapshot_len(), Some(manifest.clone()));
        let included = Arc::clone(&index.included);
        Ok((Extracted { snapshot_len, manifest, included, text_after: Vec::new(), has_other_files: false }, ends))
    }

    /// Reads, checks and writes all blocks on several threads. The threads take turns, so that `observe` gets the blocks
    /// in their order. Returns the worst end of a block.
    fn read_blocks(
        &self,
        index: &BlockIndex,
        target: Option<&File>,
        observe: &mut dyn FnMut(&[u8]),
        progress: &dyn Progress,
    ) -> Result<BlockEnd> {
        let source = &*self.sequential_source();
        let read = &|number, mut block: Vec<u8>, decompressor: &mut BlockDecompressor| -> Result<_> {
            let end = index.read_block(source, number, decompressor, &mut block);
            let end = end.map_err(|error| read_error(error, &self.path))?;
            if let Some(offset) = index.snapshot_offset(number) {
                self.write(target, &block, offset)?;
            }
            Ok((block, end))
        };
        // After an error, the channels are dropped, and the threads end.
        thread::scope(|scope| {
            let mut workers = Vec::new();
            for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS) {
                let ((order, orders), (answer, answers), cancel_flag) = (channel(), channel(), cancel_flag());
                let work = move || {
                    set_cancel_flag(cancel_flag);
                    let mut decompressor = BlockDecompressor::default();
                    orders.iter().all(|(number, buffer)| answer.send(read(number, buffer, &mut decompressor)).is_ok())
                };
                match Builder::new().name("dcos-etcd-unpack".to_owned()).spawn_scoped(scope, work) {
                    Ok(_) => workers.push((order, answers)),
                    Err(error) if workers.is_empty() => {
                        return Err(Error::io("starting a thread to read", &self.path)(error));
                    }
                    Err(_) => break,
                }
            }
            let turns = (0..index.block_count()).zip(workers.iter().cycle());
            let mut unordered = turns.clone();
            let mut order_next = |buffer| unordered.next().map(|(number, (order, _))| order.send((number, buffer)));
            for _ in 0..workers.len() * BLOCKS_PER_THREAD {
                order_next(Vec::new());
            }
            let (mut worst_end, mut read_len) = (BlockEnd::Intact, 0);
            for (number, (_, answers)) in turns {
                let ended = || io::Error::other("a decompression thread ended unexpectedly");
                let (block, end) = answers.recv().map_err(|_| Error::io("reading", &self.path)(ended()))??;
                if index.snapshot_offset(number).is_some() {
                    observe(&block);
                }
                order_next(block);
                worst_end = worst_end.max(end);
                read_len += index.compressed_len(number);
                progress.report_progress(ProgressStage::Read, read_len, Some(self.source.len()))?;
            }
            Ok(worst_end)
        })
    }

    /// Reads the snapshot on this thread.
    fn read_stream(
        &self,
        target: Option<&File>,
        hashable_len: &Sender<u64>,
        observe: &mut dyn FnMut(&[u8]),
        progress: &dyn Progress,
    ) -> Result<Extracted> {
        let source = &*self.sequential_source();
        let mut reader = DecompressedReader::new(source, &self.path, progress)?;
        let (mut written, mut database_len) = (0, None);
        let sink: &mut EntrySink<'_> = &mut |bytes| {
            if written == 0 {
                database_len = needed_len(bytes);
            }
            // The length of a compressed database, or a length in a PAX header, was unknown when the file was opened.
            if self.format.codec != Codec::None {
                check_len(&self.path, written, database_len)?;
                check_ratio(&self.path, written, self.file_len)?;
            }
            self.write(target, bytes, written)?;
            observe(bytes);
            written += bytes.len() as u64;
            // The length is rounded down to a multiple of 512 bytes, so that etcd's 32-byte SHA-256 at the end of the
            // snapshot is never hashed. The bytes after the pages in use can be text.
            send_hashable_len(hashable_len, (written - written % PAGE_UNIT).min(database_len.unwrap_or(u64::MAX)));
            Ok(())
        };
        if self.layout == Layout::Archive {
            return tar_reader::read_tar(&mut reader, sink);
        }
        let mut buffer = vec![0; CHUNK_LEN];
        loop {
            let count = reader.fill(&mut buffer)?;
            if count == 0 {
                let text_after = reader.text_after().to_vec();
                return Ok(Extracted {
                    snapshot_len: reader.position(),
                    manifest: None,
                    included: Arc::default(),
                    text_after,
                    has_other_files: false,
                });
            }
            sink(buffer.get(..count).unwrap_or_default())?;
        }
    }
}

/// Sends the number of extracted bytes, which the caller of [`SnapshotFile::extract`] can already hash.
fn send_hashable_len(hashable_len: &Sender<u64>, len: u64) {
    // Sending fails if the caller doesn't hash the database. So the error is ignored.
    let _ = hashable_len.send(len);
}
