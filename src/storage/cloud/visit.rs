//! Lets the steps of one command share their connections, and what they have just read.
//!
//! A drill and a job consist of several tasks, of which each would list the same folders again. Within a [`Visit`], a
//! listing or a small file is requested once. Each write forgets everything, so a command always sees its own changes. So
//! does [`Location::forget`](crate::storage::Location::forget), before an alert is confirmed or something is deleted.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::client::ObjectClient;
use super::url::ObjectUrl;
use crate::base::error::Result;
use crate::storage::ListedFile;

/// Time after which all answers are forgotten, so that a step after a long download sees what others have written.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Number of bytes that the answers of one client may take.
const MAX_LEN: usize = 8 << 20;

thread_local! {
    static CURRENT: RefCell<Option<Visit>> = const { RefCell::new(None) };
}

/// The clients of one command.
#[derive(Clone, Default)]
pub struct Visit(Arc<Mutex<Vec<Arc<ObjectClient>>>>);

impl Visit {
    /// Lets the locations that this thread parses from now on share the clients.
    pub fn join(&self) {
        CURRENT.set(Some(self.clone()));
    }
}

/// Returns the client for the bucket of `url`, with the variables of this thread.
pub(super) fn find_client(url: &ObjectUrl) -> Result<Arc<ObjectClient>> {
    let Some(visit) = CURRENT.with_borrow(Clone::clone) else { return ObjectClient::new(url, None).map(Arc::new) };
    let mut clients = visit.0.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(client) = clients.iter().find(|client| client.serves(url)) {
        return Ok(Arc::clone(client));
    }
    Ok(Arc::clone(clients.push_mut(Arc::new(ObjectClient::new(url, Some(Answers::default()))?))))
}

/// A successful answer about a key.
#[derive(Clone)]
pub(super) enum Known {
    Listing(Arc<[ListedFile]>),
    Content(Arc<[u8]>),
    Readable,
}

impl Known {
    fn len(&self) -> usize {
        match self {
            Self::Listing(files) => files.iter().map(|file| size_of::<ListedFile>() + file.name.len()).sum(),
            Self::Content(content) => content.len(),
            Self::Readable => 0,
        }
    }
}

/// The answers that a client has got since a moment.
#[derive(Default)]
pub(super) struct Answers(Mutex<Period>);

struct Period {
    began: Instant,
    known: HashMap<String, Known>,
    len: usize,
}

impl Default for Period {
    fn default() -> Self {
        Self { began: Instant::now(), known: HashMap::new(), len: 0 }
    }
}

impl Answers {
    fn period(&self) -> MutexGuard<'_, Period> {
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if period.began.elapsed() > MAX_AGE {
            *period = Period::default();
        }
        period
    }

    pub(super) fn get(&self, url: &ObjectUrl) -> Option<Known> {
        self.period().known.get(&url.key).cloned()
    }

    /// Keeps the answer to a request that was sent at `asked`, unless everything was forgotten since.
    pub(super) fn add(&self, url: &ObjectUrl, asked: Instant, answer: Known) {
        let (mut period, len) = (self.period(), url.key.len() + answer.len());
        if period.began <= asked && period.len + len <= MAX_LEN {
            period.len += len;
            period.known.insert(url.key.clone(), answer);
        }
    }

    pub(super) fn forget(&self) {
        *self.period() = Period::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(key: &str) -> ObjectUrl {
        ObjectUrl::parse(format!("s3://bucket/{key}").as_ref()).unwrap().unwrap()
    }

    #[test]
    fn keeps_no_answer_that_is_older_than_a_write() {
        let (answers, asked) = (Answers::default(), Instant::now());
        answers.add(&url("a"), asked, Known::Readable);
        assert!(answers.get(&url("a")).is_some());

        std::thread::sleep(Duration::from_millis(1));
        answers.forget();
        answers.add(&url("b"), asked, Known::Readable);

        assert!(answers.get(&url("a")).is_none() && answers.get(&url("b")).is_none());
    }

    #[test]
    fn keeps_no_old_or_large_answer() {
        let answers = Answers::default();
        answers.add(&url("large"), Instant::now(), Known::Content(vec![0; MAX_LEN].into()));
        answers.add(&url("old"), Instant::now(), Known::Readable);
        assert!(answers.get(&url("large")).is_none() && answers.get(&url("old")).is_some());

        answers.period().began -= 2 * MAX_AGE;

        assert!(answers.get(&url("old")).is_none());
    }
}
