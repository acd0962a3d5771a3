//! Reads any part of an object by range requests.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use bbolt::ReadAt;
use bytes::Bytes;

use super::ahead::START_LEN;
use super::client::{ObjectClient, PendingRequest};
use super::failure::{aborted, error_while, to_io_error};
use super::remote::Remote;
use super::url::ObjectUrl;
use crate::base::error::Result;

/// Number of bytes at the start and at the end of an object that are kept in memory. The format of a snapshot file and
/// the list of its blocks are read from there.
const EDGE_LEN: u64 = START_LEN;

/// Length of the parts that are read with one request.
const PART_LEN: u64 = 4 << 20;

/// Number of parts that are requested before they are needed.
const PARTS_AHEAD: u64 = 6;

/// The same for [`ObjectSource::read_all`].
const PARTS_IN_FLIGHT: usize = 4;

/// Number of parts before the current part that stay in memory, because several threads read at slightly different
/// positions.
const PARTS_KEPT: u64 = 4;

/// An object in an object store that can be read at any offset. Several threads can read it at the same time.
///
/// The start and the end of the object are kept in memory. Each read of another part is one request. To read the whole
/// object, use [`ReadAt::read_ahead`]. If the object is replaced while it is read, later reads return an error.
pub struct ObjectSource {
    client: Arc<ObjectClient>,
    url: ObjectUrl,
    len: u64,
    e_tag: Option<String>,
    /// First [`EDGE_LEN`] bytes of the object.
    start: Bytes,
    /// Last [`EDGE_LEN`] bytes of the object.
    end: Bytes,
    reads_ahead: bool,
    /// Parts that are requested ahead, or were read a short time ago, by number. They need up to 44 MiB of memory.
    parts: Mutex<BTreeMap<u64, Arc<Mutex<ReadAheadPart>>>>,
}

/// Part of an object, which was requested before it is needed. A thread that waits for the part holds its lock.
enum ReadAheadPart {
    Requested(PendingRequest<Bytes>),
    Complete(Bytes),
    Failed,
}

impl ObjectSource {
    /// Opens an object for reading. Sends requests that read the start and the end of the object.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) with advice, for example for a missing bucket or a wrong key.
    pub fn open(Remote { url, client }: &Remote) -> Result<Self> {
        url.require_object()?;
        let client = Arc::clone(client);
        // The end is read with a second request, because not every store can read the last bytes of an object whose
        // length is unknown.
        let answer = client.read_or_missing(url, || client.read_range(url, 0..EDGE_LEN));
        let (start, metadata) = answer.map_err(error_while("reading", url))?;
        let mut source = Self {
            client,
            url: url.clone(),
            len: metadata.size,
            e_tag: metadata.e_tag,
            end: start.clone(),
            start,
            reads_ahead: false,
            parts: Mutex::default(),
        };
        let end_len = EDGE_LEN.min(source.len.saturating_sub(source.start.len() as u64));
        if end_len > 0 {
            let end = source.start_reading(source.len - end_len..source.len).wait();
            source.end = end.map_err(error_while("reading", url))?;
        }
        Ok(source)
    }

    /// Passes the whole object to `consume`, in pieces of any length.
    pub fn read_all(&self, mut consume: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        consume(&self.start)?;
        let middle_end = self.len - self.end.len() as u64;
        let starts = std::iter::successors(Some(self.start.len() as u64), |start| Some(start + PART_LEN));
        let mut requests = starts.take_while(|start| *start < middle_end).map(|start| {
            self.client.start_frames(&self.url, start..middle_end.min(start + PART_LEN), self.e_tag.clone())
        });
        let mut running: VecDeque<_> = requests.by_ref().take(PARTS_IN_FLIGHT).collect();
        while let Some(oldest) = running.pop_front() {
            let frames = oldest.wait().map_err(error_while("reading", &self.url))?;
            running.extend(requests.next());
            frames.into_iter().try_for_each(|frame| consume(&frame))?;
        }
        // The start of a small object is also its end.
        if self.len > self.start.len() as u64 { consume(&self.end) } else { Ok(()) }
    }

    fn start_reading(&self, range: std::ops::Range<u64>) -> PendingRequest<Bytes> {
        self.client.start_read(&self.url, range, self.e_tag.clone())
    }

    /// Returns `len` bytes at `offset` if they are at the start or at the end of the object.
    fn cached(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let end_offset = self.len - self.end.len() as u64;
        let (edge, edge_offset) = if offset >= end_offset { (&self.end, end_offset) } else { (&self.start, 0) };
        let start = usize::try_from(offset - edge_offset).ok()?;
        edge.get(start..start.checked_add(len)?)
    }

    /// Fills `buf` with the bytes that begin at `offset`, and requests the next parts of the object.
    fn read_ahead_at(&self, mut buf: &mut [u8], mut offset: u64) -> object_store::Result<()> {
        while !buf.is_empty() {
            let part = self.part(offset / PART_LEN)?;
            let start = usize::try_from(offset % PART_LEN).unwrap_or(usize::MAX);
            let found = part.get(start..).filter(|found| !found.is_empty());
            let found = found.ok_or_else(|| aborted("the store sent too few bytes"))?;
            offset += buf.write(found).unwrap_or_default() as u64;
        }
        Ok(())
    }

    fn part(&self, number: u64) -> object_store::Result<Bytes> {
        let part = {
            let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
            *parts = parts.split_off(&number.saturating_sub(PARTS_KEPT));
            for number in number..=(number + PARTS_AHEAD).min(self.len.saturating_sub(1) / PART_LEN) {
                let request = || self.start_reading(number * PART_LEN..self.len.min((number + 1) * PART_LEN));
                parts.entry(number).or_insert_with(|| Arc::new(Mutex::new(ReadAheadPart::Requested(request()))));
            }
            parts.get(&number).cloned().ok_or_else(|| aborted("it is after the end of the object"))?
        };
        let mut state = part.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = match mem::replace(&mut *state, ReadAheadPart::Failed) {
            ReadAheadPart::Requested(request) => request.wait()?,
            ReadAheadPart::Complete(bytes) => bytes,
            ReadAheadPart::Failed => return Err(aborted("another thread could not read this part")),
        };
        *state = ReadAheadPart::Complete(bytes.clone());
        Ok(bytes)
    }
}

impl ReadAt for ObjectSource {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        Some(Arc::new(Self {
            client: Arc::clone(&self.client),
            url: self.url.clone(),
            len: self.len,
            e_tag: self.e_tag.clone(),
            start: self.start.clone(),
            end: self.end.clone(),
            reads_ahead: true,
            parts: Mutex::default(),
        }))
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(buf.len() as u64).filter(|end| *end <= self.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        if let Some(cached) = self.cached(offset, buf.len()) {
            buf.copy_from_slice(cached);
            return Ok(());
        }
        let add_advice = |error| to_io_error(&error, &self.url);
        if self.reads_ahead {
            return self.read_ahead_at(buf, offset).map_err(add_advice);
        }
        let bytes = self.start_reading(offset..end).wait().map_err(add_advice)?;
        if bytes.len() != buf.len() {
            return Err(io::Error::other("the store sent another number of bytes than requested"));
        }
        buf.copy_from_slice(&bytes);
        Ok(())
    }
}
