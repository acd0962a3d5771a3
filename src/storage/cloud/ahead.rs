//! Requests the objects that a command is about to read, so that it does not wait for one round trip after the other.
//!
//! The command announces them in their order, and then reads them as usual. Each request is for the start of an object,
//! which is all of most manifests and change files. So the memory is bounded, whatever the sizes are.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use object_store::ObjectMeta;

use super::client::{ObjectClient, PendingRequest};
use super::url::ObjectUrl;

/// Number of bytes that the first request for an object asks for.
pub(super) const START_LEN: u64 = 256 << 10;

/// Number of requests that one announcement has under way. They need up to 12 MiB, and a connection each.
const IN_FLIGHT: usize = 48;

/// The start of an object, and its metadata.
pub(super) type Start = PendingRequest<(Bytes, ObjectMeta)>;

/// The objects of one announcement that were not read yet.
struct Queue {
    requested: VecDeque<(ObjectUrl, Start)>,
    waiting: VecDeque<ObjectUrl>,
}

impl Queue {
    fn fill(&mut self, client: &ObjectClient) {
        while self.requested.len() < IN_FLIGHT
            && let Some(url) = self.waiting.pop_front()
        {
            let request = client.start_range(&url, 0..START_LEN);
            self.requested.push_back((url, request));
        }
    }

    /// The objects before `url` were skipped, so their requests are cancelled.
    fn take(&mut self, url: &ObjectUrl, client: &ObjectClient) -> Option<Start> {
        let position = self.requested.iter().position(|(announced, _)| announced == url)?;
        let (_, request) = self.requested.drain(..=position).next_back()?;
        self.fill(client);
        Some(request)
    }
}

/// Keeps an announcement open. Dropping it cancels its requests, so that no later read gets an old answer.
pub struct Announcement(#[expect(dead_code, reason = "the client has only a weak reference")] Arc<Mutex<Queue>>);

/// The open announcements of one client.
#[derive(Default)]
pub(super) struct Announcements(Mutex<Vec<Weak<Mutex<Queue>>>>);

impl Announcements {
    pub(super) fn add(&self, urls: VecDeque<ObjectUrl>, client: &ObjectClient) -> Announcement {
        let mut queue = Queue { requested: VecDeque::new(), waiting: urls };
        queue.fill(client);
        let queue = Arc::new(Mutex::new(queue));
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|queue| queue.strong_count() > 0);
        open.push(Arc::downgrade(&queue));
        Announcement(queue)
    }

    /// Returns the request for the start of an object, if it is under way. Each announced read is answered once.
    pub(super) fn take(&self, url: &ObjectUrl, client: &ObjectClient) -> Option<Start> {
        let open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut queues = open.iter().filter_map(Weak::upgrade);
        queues.find_map(|queue| queue.lock().unwrap_or_else(PoisonError::into_inner).take(url, client))
    }
}
