//! Sends reads before they are needed, so that a command does not wait for one round trip after the other.
//!
//! [`ReadAhead`] serves the parts of one large object, and the many small objects that a command announces.

use std::collections::VecDeque;
use std::iter::{Peekable, successors};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use object_store::ObjectMeta;

use super::client::{ObjectClient, PendingRequest};
use super::url::ObjectUrl;
use crate::storage::SMALL_FILE_LEN;

/// Number of bytes in a part of a large object.
pub(super) const PART_LEN: u64 = 4 << 20;

/// Size up to which an announced object is read with one request. A merged change file is full at 8 MiB.
const MAX_WHOLE_LEN: u64 = 3 * PART_LEN;

/// Maximum number of bytes that are requested of one large object.
const MAX_REST_LEN: u64 = 6 * PART_LEN;

/// Maximum number of bytes that are requested of announced objects. Most of them are smaller than a part, so their
/// requests spend more of their time waiting.
const MAX_ANNOUNCED_LEN: u64 = 12 * PART_LEN;

/// What one read asks for. The range may reach beyond the end of the object.
pub(super) struct Span {
    pub(super) url: ObjectUrl,
    pub(super) range: Range<u64>,
    /// The object as an earlier read has seen it. The read fails if it was replaced since.
    pub(super) seen: Option<Arc<ObjectMeta>>,
}

impl Span {
    /// The first `len` bytes of an object, or fewer if these are too many for one request.
    pub(super) fn start(url: &ObjectUrl, len: u64) -> Self {
        let len = if len <= MAX_WHOLE_LEN { len.max(1) } else { SMALL_FILE_LEN };
        Self { url: url.clone(), range: 0..len, seen: None }
    }

    fn len(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// The answer to a read.
pub(super) struct Part {
    /// The bytes as they have arrived, which saves a copy.
    pub(super) frames: Vec<Bytes>,
    pub(super) object: Arc<ObjectMeta>,
}

impl Part {
    pub(super) fn len(&self) -> u64 {
        self.frames.iter().map(|frame| frame.len() as u64).sum()
    }
}

/// Reads that are taken in their order. Dropping it cancels them.
pub(super) struct ReadAhead {
    requested: VecDeque<(Span, PendingRequest<Part>)>,
    waiting: Peekable<Box<dyn Iterator<Item = Span> + Send>>,
    /// Maximum number of bytes in `requested`.
    max_len: u64,
}

impl ReadAhead {
    fn new(spans: impl Iterator<Item = Span> + Send + 'static, max_len: u64, client: &ObjectClient) -> Self {
        let spans: Box<dyn Iterator<Item = Span> + Send> = Box::new(spans);
        let mut ahead = Self { requested: VecDeque::new(), waiting: spans.peekable(), max_len };
        ahead.fill(client);
        ahead
    }

    /// Reads an object from `offset` to its end, in parts of [`PART_LEN`].
    pub(super) fn of_rest(url: &ObjectUrl, object: &Arc<ObjectMeta>, offset: u64, client: &ObjectClient) -> Self {
        let (url, object, size) = (url.clone(), Arc::clone(object), object.size);
        let starts = successors(Some(offset), |start| start.checked_add(PART_LEN));
        let spans = starts.take_while(move |start| *start < size).map(move |start| Span {
            url: url.clone(),
            range: start..size.min(start.saturating_add(PART_LEN)),
            seen: Some(Arc::clone(&object)),
        });
        Self::new(spans, MAX_REST_LEN, client)
    }

    fn fill(&mut self, client: &ObjectClient) {
        let mut free = self.max_len - self.requested.iter().map(|(span, _)| span.len()).sum::<u64>();
        while self.requested.len() < client.max_reads()
            && let Some(span) = self.waiting.next_if(|span| span.len() <= free)
        {
            free -= span.len();
            let request = client.start_span(&span);
            self.requested.push_back((span, request));
        }
    }

    /// Returns the next read.
    pub(super) fn next(&mut self, client: &ObjectClient) -> Option<PendingRequest<Part>> {
        let (_, request) = self.requested.pop_front()?;
        self.fill(client);
        Some(request)
    }

    /// Returns the read of `url` if it is under way. The objects before it were skipped, so their reads are cancelled.
    fn skip_to(&mut self, url: &ObjectUrl, client: &ObjectClient) -> Option<PendingRequest<Part>> {
        let position = self.requested.iter().position(|(span, _)| span.url == *url)?;
        self.requested.drain(..position);
        self.next(client)
    }
}

/// Keeps an announcement open. Dropping it cancels its reads, so that no later read gets an old answer.
pub struct Announcement(#[expect(dead_code, reason = "the client has only a weak reference")] Arc<Mutex<ReadAhead>>);

/// The open announcements of one client.
#[derive(Default)]
pub(super) struct Announcements(Mutex<Vec<Weak<Mutex<ReadAhead>>>>);

impl Announcements {
    pub(super) fn add(&self, starts: Vec<Span>, client: &ObjectClient) -> Announcement {
        let ahead = Arc::new(Mutex::new(ReadAhead::new(starts.into_iter(), MAX_ANNOUNCED_LEN, client)));
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|ahead| ahead.strong_count() > 0);
        open.push(Arc::downgrade(&ahead));
        Announcement(ahead)
    }

    /// Returns the read of the start of an object, if it is under way. Each announced read is answered once.
    pub(super) fn take(&self, url: &ObjectUrl, client: &ObjectClient) -> Option<PendingRequest<Part>> {
        let open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = open.iter().filter_map(Weak::upgrade);
        all.find_map(|ahead| ahead.lock().unwrap_or_else(PoisonError::into_inner).skip_to(url, client))
    }
}
