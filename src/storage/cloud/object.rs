//! Reads any part of an object by range requests.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::mem;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bbolt::ReadAt;
use bytes::Bytes;
use object_store::ObjectMeta;

use super::ahead::{PART_LEN, Part, ReadAhead, Span};
use super::client::PendingRequest;
use super::failure::{aborted, error_while, to_io_error};
use super::remote::Remote;
use crate::base::error::Result;
use crate::storage::SMALL_FILE_LEN;

/// Number of bytes at the start and at the end of an object that are kept in memory. The format of a snapshot file and
/// the list of its blocks are read from there.
const EDGE_LEN: u64 = SMALL_FILE_LEN;

/// Number of parts before the current part that stay in memory, because several threads read at slightly different
/// positions.
const PARTS_KEPT: u64 = 4;

/// An object in an object store that can be read at any offset. Several threads can read it at the same time.
///
/// The start and the end of the object are kept in memory. Each read of another part is one request. To read the whole
/// object, use [`ReadAt::read_ahead`]. If the object is replaced while it is read, later reads return an error.
pub struct ObjectSource {
    remote: Remote,
    object: Arc<ObjectMeta>,
    /// At least the first [`EDGE_LEN`] bytes of the object.
    start: Bytes,
    /// Last [`EDGE_LEN`] bytes of the object.
    end: Bytes,
    /// `Some` if the object is read ahead. This needs up to 44 MiB of memory.
    window: Option<Mutex<Window>>,
}

/// The parts around the position at which an object is read.
#[derive(Default)]
struct Window {
    /// The last parts that were asked for, by number.
    kept: BTreeMap<u64, Arc<Mutex<KeptPart>>>,
    /// The parts after them.
    ahead: Option<ReadAhead>,
}

/// A thread that waits for the part holds its lock.
enum KeptPart {
    Requested(PendingRequest<Part>),
    Complete(Arc<Part>),
    Failed,
}

impl ObjectSource {
    /// Opens an object for reading. Sends requests that read the start and the end of the object.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) with advice, for example for a missing bucket or a wrong key.
    pub fn open(remote: &Remote) -> Result<Self> {
        remote.url.require_object()?;
        // The end is read with a second request, because not every store can read the last bytes of an object whose
        // length is unknown.
        let Part { frames, object } = remote.read_start(EDGE_LEN)?;
        let (start, size) = (Bytes::from(frames.concat()), object.size);
        let end_len = EDGE_LEN.min(size.saturating_sub(start.len() as u64));
        let mut source = Self { remote: remote.clone(), object, end: start.clone(), start, window: None };
        if end_len > 0 {
            let end = source.read_range(size - end_len..size).map_err(error_while("reading", &remote.url))?;
            source.end = end.frames.concat().into();
        }
        Ok(source)
    }

    fn read_range(&self, range: Range<u64>) -> object_store::Result<Part> {
        let span = Span { url: self.remote.url.clone(), range, seen: Some(Arc::clone(&self.object)) };
        self.remote.client.start_span(&span).wait()
    }

    /// Returns `len` bytes at `offset` if they are at the start or at the end of the object.
    fn cached(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let end_offset = self.len() - self.end.len() as u64;
        let (edge, edge_offset) = if offset >= end_offset { (&self.end, end_offset) } else { (&self.start, 0) };
        let start = usize::try_from(offset - edge_offset).ok()?;
        edge.get(start..start.checked_add(len)?)
    }

    /// Fills `buf` with the bytes that begin at `offset`.
    fn fill(&self, mut buf: &mut [u8], mut offset: u64) -> object_store::Result<()> {
        while !buf.is_empty() {
            let (part, skipped) = match &self.window {
                Some(window) => (self.part(window, offset / PART_LEN)?, offset % PART_LEN),
                None => (Arc::new(self.read_range(offset..offset + buf.len() as u64)?), 0),
            };
            let mut skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
            for frame in &part.frames {
                offset += buf.write(frame.get(skipped..).unwrap_or_default()).unwrap_or_default() as u64;
                skipped = skipped.saturating_sub(frame.len());
            }
        }
        Ok(())
    }

    fn part(&self, window: &Mutex<Window>, number: u64) -> object_store::Result<Arc<Part>> {
        let part = self.move_window(&mut window.lock().unwrap_or_else(PoisonError::into_inner), number);
        let part = part.ok_or_else(|| aborted("it is after the end of the object"))?;
        let mut state = part.lock().unwrap_or_else(PoisonError::into_inner);
        let part = match mem::replace(&mut *state, KeptPart::Failed) {
            KeptPart::Requested(request) => Arc::new(request.wait()?),
            KeptPart::Complete(part) => part,
            KeptPart::Failed => return Err(aborted("another thread could not read this part")),
        };
        *state = KeptPart::Complete(Arc::clone(&part));
        Ok(part)
    }

    /// Returns a part. After a jump, reading begins again there.
    fn move_window(&self, window: &mut Window, number: u64) -> Option<Arc<Mutex<KeptPart>>> {
        if let Some(part) = window.kept.get(&number) {
            return Some(Arc::clone(part));
        }
        let Remote { url, client } = &self.remote;
        let next = window.kept.last_key_value().map(|(last, _)| last + 1);
        let next = next.filter(|next| (*next..next + PARTS_KEPT).contains(&number)).unwrap_or_else(|| {
            *window = Window::default();
            number
        });
        let ahead = window.ahead.get_or_insert_with(|| ReadAhead::of_rest(url, &self.object, next * PART_LEN, client));
        for number in next..=number {
            window.kept.insert(number, Arc::new(Mutex::new(KeptPart::Requested(ahead.next(client)?))));
        }
        window.kept = window.kept.split_off(&number.saturating_sub(PARTS_KEPT));
        window.kept.get(&number).cloned()
    }
}

impl ReadAt for ObjectSource {
    fn len(&self) -> u64 {
        self.object.size
    }

    fn read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        Some(Arc::new(Self {
            remote: self.remote.clone(),
            object: Arc::clone(&self.object),
            start: self.start.clone(),
            end: self.end.clone(),
            window: Some(Mutex::default()),
        }))
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.checked_add(buf.len() as u64).is_none_or(|end| end > self.len()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(cached) = self.cached(offset, buf.len()) {
            buf.copy_from_slice(cached);
            return Ok(());
        }
        self.fill(buf, offset).map_err(|error| to_io_error(&error, &self.remote.url))
    }
}
