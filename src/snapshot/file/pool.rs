//! Compresses blocks on several threads and returns the compressed blocks in their original order.

use std::collections::VecDeque;
use std::io;
use std::num::NonZero;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use flate2::Crc;
use miniz_oxide::deflate::core::{
    CompressorOxide, TDEFLFlush, TDEFLStatus, compress, create_comp_flags_from_zip_params,
};
use zstd::bulk::Compressor;

use super::codec::Codec;
use crate::base::threads::spawn_named;

/// Compression level of miniz_oxide for gzip.
///
/// Level 1 is more than twice as fast as level 3, and the archives are only 3 % larger.
const GZIP_LEVEL: i32 = 1;

/// Window bits parameter of miniz_oxide. The negative number selects raw deflate data, without a zlib header.
const RAW_DEFLATE: i32 = -15;

/// Compression level of zstd. For database pages with JSON, level 1 is faster than levels 2 and 3, and the result is
/// smaller.
const ZSTD_LEVEL: i32 = 1;

/// Maximum number of compression threads. More threads are not faster, because the network and the disk are slower than
/// eight threads.
const MAX_THREADS: usize = 8;

/// Task for a worker thread: one block to compress.
struct CompressionJob {
    raw: Vec<u8>,
    /// Empty buffer for the compressed block. It is reused from an earlier block.
    packed: Vec<u8>,
    is_last: bool,
    reply: SyncSender<io::Result<CompressedBlock>>,
}

/// A compressed block, and the uncompressed block in `raw`, whose buffer can be reused.
pub(super) struct CompressedBlock {
    pub(super) raw: Vec<u8>,
    pub(super) bytes: Vec<u8>,
    /// CRC-32 of the uncompressed block. Computed only for gzip.
    pub(super) crc: Crc,
    /// Hash of the uncompressed block.
    pub(super) blake3: blake3::Hash,
}

/// Thread pool that compresses blocks.
pub(super) struct CompressionPool {
    jobs: Option<SyncSender<CompressionJob>>,
    pending: VecDeque<Receiver<io::Result<CompressedBlock>>>,
    workers: Vec<JoinHandle<()>>,
    /// Maximum number of blocks that are compressed at the same time. The maximum limits the memory.
    limit: usize,
}

impl CompressionPool {
    /// Starts one compression thread for each CPU, up to [`MAX_THREADS`].
    pub(super) fn new(codec: Codec) -> io::Result<Self> {
        Self::start(codec, thread::available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS))
    }

    /// Starts `max_threads` compression threads, or fewer if the system refuses to start all of them. Returns an error
    /// if no thread can be started.
    pub(super) fn start(codec: Codec, max_threads: usize) -> io::Result<Self> {
        let (jobs, queue) = sync_channel(2 * max_threads);
        let queue = Arc::new(Mutex::new(queue));
        let mut workers = Vec::new();
        for _ in 0..max_threads {
            let queue = Arc::clone(&queue);
            match spawn_named("dcos-etcd-pack", move || run_worker(&queue, codec)) {
                Ok(worker) => workers.push(worker),
                Err(error) if workers.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        let limit = 2 * workers.len();
        Ok(Self { jobs: Some(jobs), pending: VecDeque::new(), workers, limit })
    }

    /// Returns whether the queue is full. Then [`CompressionPool::pop_oldest`] must be called before the next
    /// [`CompressionPool::queue_block`].
    pub(super) fn is_queue_full(&self) -> bool {
        self.pending.len() >= self.limit
    }

    /// Queues a block for compression. `output_buffer` is a reused buffer for the compressed block.
    pub(super) fn queue_block(&mut self, raw: Vec<u8>, output_buffer: Vec<u8>, is_last: bool) -> io::Result<()> {
        let (reply, result) = sync_channel(1);
        let jobs = self.jobs.as_ref().ok_or_else(thread_error)?;
        jobs.send(CompressionJob { raw, packed: output_buffer, is_last, reply }).map_err(|_| thread_error())?;
        self.pending.push_back(result);
        Ok(())
    }

    /// Waits until the oldest queued block is compressed, and returns this block. Returns `None` if the queue is empty.
    pub(super) fn pop_oldest(&mut self) -> Option<io::Result<CompressedBlock>> {
        // If a compression thread has panicked, the result is an error, so the caller does not wait forever.
        self.pending.pop_front().map(|result| result.recv().unwrap_or_else(|_| Err(thread_error())))
    }
}

impl Drop for CompressionPool {
    fn drop(&mut self) {
        drop(self.jobs.take());
        for worker in self.workers.drain(..) {
            // A panic of a compression thread is ignored here, because it was reported before as the error of a block.
            let _ = worker.join();
        }
    }
}

fn thread_error() -> io::Error {
    io::Error::other("a compression thread ended unexpectedly")
}

fn run_worker(queue: &Mutex<Receiver<CompressionJob>>, codec: Codec) {
    let mut zstd = None;
    loop {
        let job = match queue.lock() {
            Ok(queue) => queue.recv(),
            Err(_) => return,
        };
        let Ok(CompressionJob { raw, mut packed, is_last, reply }) = job else { return };
        packed.clear();
        let crc = match codec {
            Codec::Gzip => deflate_block(&raw, &mut packed, is_last),
            Codec::Zstd => zstd_block(&mut zstd, &raw, &mut packed).map(|()| Crc::new()),
            Codec::None => {
                packed.extend_from_slice(&raw);
                Ok(Crc::new())
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        let blake3 = blake3::hash(&raw);
        // Sending the result fails only if the caller has cancelled the operation. So the error is ignored.
        let _ = reply.send(crc.map(|crc| CompressedBlock { raw, bytes: packed, crc, blake3 }));
    }
}

/// Compresses a block with deflate. The compressed block can be decompressed without the earlier blocks.
///
/// Each block gets a new compressor, because a used compressor would refer to the data of its earlier blocks.
fn deflate_block(block: &[u8], output_buffer: &mut Vec<u8>, is_last_block: bool) -> io::Result<Crc> {
    let mut compressor = Box::new(CompressorOxide::new(create_comp_flags_from_zip_params(GZIP_LEVEL, RAW_DEFLATE, 0)));
    let flush = if is_last_block { TDEFLFlush::Finish } else { TDEFLFlush::Sync };
    let (mut rest, mut written) = (block, 0);
    loop {
        // One turn of this loop is normally enough, because the output buffer has room for all remaining input.
        output_buffer.resize(written + rest.len() + rest.len() / 16 + 256, 0);
        let output = output_buffer.get_mut(written..).unwrap_or_default();
        let output_len = output.len();
        let (status, taken, given) = compress(&mut compressor, rest, output, flush);
        rest = rest.get(taken..).unwrap_or_default();
        written += given;
        match status {
            TDEFLStatus::Done => break,
            TDEFLStatus::Okay if !is_last_block && rest.is_empty() && given < output_len => break,
            TDEFLStatus::Okay => {}
            failed => return Err(io::Error::other(format!("deflate failed: {failed:?}"))),
        }
    }
    output_buffer.truncate(written);
    let mut crc = Crc::new();
    crc.update(block);
    Ok(crc)
}

/// Compresses a block into one zstd frame. The frame contains the uncompressed length and a checksum.
fn zstd_block(
    compressor: &mut Option<Compressor<'static>>,
    block: &[u8],
    output_buffer: &mut Vec<u8>,
) -> io::Result<()> {
    let compressor = if let Some(compressor) = compressor {
        compressor
    } else {
        let mut new = Compressor::new(ZSTD_LEVEL)?;
        new.include_checksum(true)?;
        new.include_contentsize(true)?;
        compressor.insert(new)
    };
    output_buffer.reserve(zstd::zstd_safe::compress_bound(block.len()));
    compressor.compress_to_buffer(block, output_buffer)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_dead_threads_instead_of_blocking() {
        let mut pool = CompressionPool::start(Codec::Gzip, 1).unwrap();
        let (jobs, queue) = sync_channel(1);
        pool.jobs = Some(jobs);
        pool.queue_block(vec![1], Vec::new(), false).unwrap();
        drop(queue);

        assert!(pool.pop_oldest().unwrap().is_err());
        assert!(pool.queue_block(vec![1], Vec::new(), false).is_err());
        assert!(pool.pop_oldest().is_none());
    }

    #[test]
    fn returns_blocks_in_order() {
        let mut pool = CompressionPool::start(Codec::Zstd, 3).unwrap();
        for i in 0..6_u8 {
            pool.queue_block(vec![i; 1 + (usize::from(5 - i) << 16)], Vec::new(), false).unwrap();
        }
        assert!(pool.is_queue_full());
        for i in 0..6_u8 {
            assert_eq!(i, pool.pop_oldest().unwrap().unwrap().raw[0]);
        }
    }
}
