//! Sends the requests to an object store, and waits for the answers.

use std::collections::HashSet;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::iter::{from_fn, once};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path as ObjectName;
use object_store::{
    Attribute, GetOptions, GetRange, GetResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload,
};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::AbortHandle;

use super::access::{Bucket, connect};
use super::ahead::{Announcement, Announcements, Part, ReadAhead, Span};
use super::answer::Answer;
use super::blob::BlobRequest;
use super::failure::{aborted, error_while, is_denial, listing_error, with_origin, wrong_length};
use super::listing::is_usable;
use super::outage::is_outage;
use super::tags::Tags;
use super::url::{ObjectService, ObjectUrl};
use super::variables::Variables;
use super::visit::Answers;
use crate::base::error::{Error, Result};
use crate::base::per_process::PerProcess;
use crate::base::problem::Problems;
use crate::base::threads::is_cancelled;
use crate::storage::{FileSink, ListedFile};

/// Number of threads that send and receive data.
const WORKER_THREADS: usize = 2;

/// Numbers of reads that one [`ReadAhead`] has under way, in a client with and without a permit of [`WIDE_CLIENTS`].
const WIDE_READS: usize = 64;
const NARROW_READS: usize = 8;

/// Each read needs a connection, and a process may usually open 1,024 files. A check of many repositories has 32 clients.
static WIDE_CLIENTS: Semaphore = Semaphore::const_new(4);

/// Time between two checks whether the work of the waiting thread was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Number of objects from which a listing may be incomplete, because a store may send only its first page.
const MIN_PAGE_LEN: usize = 1000;

/// Maximum length of a frame in the body of a request, in bytes.
const MAX_FRAME_LEN: usize = 64 << 10;

/// Splits the body of a request into small frames, without copying it. Only a sent frame counts as progress of a
/// request, so a large frame would time out on a slow connection.
pub(super) fn into_frames(body: &Bytes) -> PutPayload {
    body.chunks(MAX_FRAME_LEN).map(|frame| body.slice_ref(frame)).collect()
}

/// Client for one bucket of an object store. Its functions wait until a request is finished.
///
/// The requests run on the client's own threads. So a thread that runs asynchronous code can also call the functions.
/// A forked child gets new threads and connections with its first request.
pub(super) struct ObjectClient {
    url: ObjectUrl,
    /// The environment in which the client was created, so that a forked child reaches the same store.
    variables: Variables,
    session: PerProcess<Session>,
    warnings: Mutex<Problems>,
    /// Whether the credentials were not permitted to read the last upload back.
    pub(super) is_write_only: AtomicBool,
    /// `Some` for the client of a [`Visit`](super::Visit).
    pub(super) answers: Option<Answers>,
}

/// The threads and the connections that a client has in one process.
struct Session {
    /// Threads that run the requests. `None` only after `drop` has taken them.
    runtime: Option<Runtime>,
    bucket: Bucket,
    announcements: Announcements,
    wide: Option<SemaphorePermit<'static>>,
}

impl Session {
    fn open(url: &ObjectUrl, variables: Variables) -> Result<Self> {
        let bucket = variables.scope(|| connect(url))?;
        let runtime = Builder::new_multi_thread()
            .on_thread_start(move || variables.adopt())
            .worker_threads(WORKER_THREADS)
            .thread_name("dcos-etcd-store")
            .enable_all()
            .build()
            .map_err(Error::io("connecting to", &url.to_path()))?;
        Ok(Self {
            runtime: Some(runtime),
            bucket,
            announcements: Announcements::default(),
            wide: WIDE_CLIENTS.try_acquire().ok(),
        })
    }
}

impl fmt::Debug for ObjectClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The settings of the store are not printed, because they contain secrets.
        f.debug_struct("ObjectClient").finish_non_exhaustive()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A request that runs on a thread of an [`ObjectClient`]. It is cancelled if the `PendingRequest` is dropped.
pub(super) struct PendingRequest<T> {
    task: Option<AbortHandle>,
    result: Receiver<object_store::Result<T>>,
}

impl<T> PendingRequest<T> {
    /// Waits for the result. Returns an error as soon as the work of this thread is cancelled.
    pub(super) fn wait(self) -> object_store::Result<T> {
        loop {
            match self.result.recv_timeout(CANCEL_POLL_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => return Err(aborted("its thread has ended")),
                Err(RecvTimeoutError::Timeout) if is_cancelled() => {
                    return Err(aborted("it was cancelled"));
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// Waits at most `max_wait` for the end of the request, even if the work of this thread is cancelled. Ignores
    /// errors.
    pub(super) fn wait_at_most(self, max_wait: Duration) {
        let _ = self.result.recv_timeout(max_wait);
    }
}

impl<T> Drop for PendingRequest<T> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl ObjectClient {
    /// Creates a client for the bucket of `url`, with the settings in the environment. Sends no request.
    pub(super) fn new(url: &ObjectUrl, answers: Option<Answers>) -> Result<Self> {
        let client = Self {
            url: url.clone(),
            variables: Variables::current(),
            session: PerProcess::new(),
            warnings: Mutex::default(),
            is_write_only: AtomicBool::new(false),
            answers,
        };
        client.session()?;
        Ok(client)
    }

    /// Returns whether a new client for `url` would reach the same bucket with the same settings.
    pub(super) fn serves(&self, url: &ObjectUrl) -> bool {
        (self.url.service, &self.url.bucket) == (url.service, &url.bucket) && self.variables == Variables::current()
    }

    /// Makes the next reads ask the store. It must follow each write, because a failed one may have arrived too.
    pub(super) fn forget(&self) {
        self.answers.iter().for_each(Answers::forget);
    }

    fn session(&self) -> Result<&Session> {
        self.session.get_or_try_init(|| Session::open(&self.url, self.variables.clone()))
    }

    /// Makes the requests wait during an outage, unless the user has limited the number of attempts.
    pub(super) fn outlast_outages(&self) {
        if let Ok(session) = self.session()
            && let Some(wait) = &session.bucket.outage_wait
        {
            wait.enable();
        }
    }

    /// Returns the warnings about uploads that no report has taken yet.
    pub(super) fn warnings(&self) -> MutexGuard<'_, Problems> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a request on a thread of the client. `request` gets the store of this process.
    pub(super) fn start_request<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send + 'static>(
        &self,
        request: impl FnOnce(Arc<dyn ObjectStore>) -> F,
    ) -> PendingRequest<T> {
        // `send` only fails if the caller no longer waits for the result.
        let (sender, result) = sync_channel(1);
        let task = match self.session() {
            Ok(Session { runtime, bucket, .. }) => runtime.as_ref().map(|runtime| {
                let (request, origin) = (request(Arc::clone(&bucket.store)), bucket.origin.clone());
                let task = runtime.spawn(async move {
                    let _ = sender.send(request.await.map_err(|error| with_origin(error, origin)));
                });
                task.abort_handle()
            }),
            Err(error) => {
                let source = error.to_string().into();
                let _ = sender.send(Err(object_store::Error::Generic { store: "client", source }));
                None
            }
        };
        PendingRequest { task, result }
    }

    /// Runs a request on a thread of the client, and waits for its result.
    pub(super) fn run_request<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send + 'static>(
        &self,
        request: impl FnOnce(Arc<dyn ObjectStore>) -> F,
    ) -> object_store::Result<T> {
        self.start_request(request).wait()
    }

    /// Starts a read. It fails unless all its bytes arrive, because missing bytes would look like damage.
    pub(super) fn start_span(&self, Span { url, range, seen }: &Span) -> PendingRequest<Part> {
        let (name, range, seen) = (url.object_name(), range.clone(), seen.clone());
        let options = GetOptions {
            range: Some(GetRange::Bounded(range.clone())),
            if_match: seen.as_ref().and_then(|object| object.e_tag.clone()),
            ..GetOptions::default()
        };
        self.start_request(|store| async move {
            let answer = store.get_opts(&name, options).await?;
            let object = seen.unwrap_or_else(|| Arc::new(answer.meta.clone()));
            let len = range.end.min(object.size).saturating_sub(range.start);
            let part = Part { frames: answer.into_stream().try_collect().await?, object };
            if part.len() == len { Ok(part) } else { Err(wrong_length()) }
        })
    }

    /// Reads at least the first `len` bytes of an object, or all of a shorter one.
    pub(super) fn read_start(&self, url: &ObjectUrl, len: u64) -> object_store::Result<Part> {
        let announced = self.take_announced(url).transpose()?;
        let announced = announced.filter(|start| start.len() >= len.min(start.object.size));
        announced.map_or_else(|| self.start_span(&Span::start(url, len)).wait(), Ok)
    }

    /// Passes `start` and the rest of its object to `consume`, in pieces of any length.
    pub(super) fn read_on(
        &self,
        url: &ObjectUrl,
        start: Part,
        mut consume: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut rest = ReadAhead::of_rest(url, &start.object, start.len(), self);
        let parts = once(Ok(start)).chain(from_fn(|| rest.next(self).map(PendingRequest::wait)));
        for part in parts {
            part.map_err(error_while("reading", url))?.frames.iter().try_for_each(|frame| consume(frame))?;
        }
        Ok(())
    }

    /// Requests the starts of objects that are about to be read in this order.
    pub(super) fn announce(&self, starts: Vec<Span>) -> Option<Announcement> {
        Some(self.session().ok()?.announcements.add(starts, self))
    }

    fn take_announced(&self, url: &ObjectUrl) -> Option<object_store::Result<Part>> {
        Some(self.session().ok()?.announcements.take(url, self)?.wait())
    }

    /// Returns the number of reads that one [`ReadAhead`] may have under way.
    pub(super) fn max_reads(&self) -> usize {
        if self.session().is_ok_and(|session| session.wide.is_some()) { WIDE_READS } else { NARROW_READS }
    }

    /// Runs the first read of an object. If the read is denied, and the object is not listed, the error is `NotFound`.
    ///
    /// Ceph answers 403 for a missing object if the key may list only its own folder.
    pub(super) fn read_or_missing<T>(
        &self,
        url: &ObjectUrl,
        read: impl Fn() -> object_store::Result<T>,
    ) -> object_store::Result<T> {
        match read() {
            Err(denial) if is_denial(&denial, url) => match self.is_listed(url) {
                Ok(false) => Err(object_store::Error::NotFound { path: url.key.clone(), source: "not listed".into() }),
                // The object may have been created since the first read.
                Ok(true) => read(),
                Err(_) => Err(denial),
            },
            result => result,
        }
    }

    /// Reads a whole object.
    pub(super) fn read_object(&self, url: &ObjectUrl, max_len: u64) -> Result<Vec<u8>> {
        match self.take_announced(url) {
            Some(Ok(start)) if start.object.size <= max_len => {
                let mut content = Vec::new();
                self.read_on(url, start, |frame| {
                    content.extend_from_slice(frame);
                    Ok(())
                })?;
                return Ok(content);
            }
            // A second request would wait as long again.
            Some(Err(error)) if is_outage(&error) => return Err(error_while("reading", url)(error)),
            // An empty object has no range, and only a plain request shows the cause of other errors.
            _ => {}
        }
        let read = || {
            let name = url.object_name();
            self.run_request(|store| async move {
                let answer = store.get(&name).await?;
                if answer.meta.size > max_len {
                    let source = format!("larger than {} MiB", max_len >> 20).into();
                    return Err(object_store::Error::Generic { store: "client", source });
                }
                receive_body(answer).await
            })
        };
        self.read_or_missing(url, read).map(Vec::from).map_err(error_while("reading", url))
    }

    /// Creates or replaces an object. The request has no condition, so it can be sent again after a
    /// network error.
    pub(super) fn put(&self, url: &ObjectUrl, content: &[u8]) -> Result<()> {
        let (name, content) = (url.object_name(), Bytes::copy_from_slice(content));
        self.run_request(|store| async move { store.put(&name, into_frames(&content)).await })
            .map(drop)
            .map_err(error_while("writing", url))
    }

    /// Starts to upload a new object in parts.
    pub(super) fn start_upload(&self, url: &ObjectUrl) -> Result<Box<dyn MultipartUpload>> {
        let name = url.object_name();
        self.run_request(|store| async move { store.put_multipart(&name).await }).map_err(error_while("writing", url))
    }

    /// Returns the size and the ETag of an object, or `None` if it does not exist.
    pub(super) fn find_object(&self, url: &ObjectUrl) -> Result<Option<ObjectMeta>> {
        let name = url.object_name();
        let found = match self.run_request(|store| async move { store.head(&name).await }) {
            // The answer to HEAD has no body. Only that to a read names the bucket's region, or distinguishes a wrong key
            // from a missing permission.
            Err(error)
                if matches!(Answer::of(&error).status(), "400 Bad Request" | "401 Unauthorized" | "403 Forbidden") =>
            {
                self.read_or_missing(url, || self.read_start(url, 1)).map(|start| Arc::unwrap_or_clone(start.object))
            }
            found => found,
        };
        match found {
            Ok(metadata) => Ok(Some(metadata)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error_while("accessing", url)(error)),
        }
    }

    /// Starts to read a label of an object, see [`Dir::read_labels`](crate::storage::Dir::read_labels).
    pub(super) fn start_label(&self, url: &ObjectUrl, key: &'static str) -> PendingRequest<Option<String>> {
        let name = url.object_name();
        self.start_request(|store| async move {
            let answer = match store.get_opts(&name, BlobRequest::Tags.into()).await {
                // Another program has deleted it since the listing.
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                answer => answer?,
            };
            match answer.extensions.get::<Tags>() {
                Some(tags) => tags.get(key),
                None => Ok(answer.attributes.get(&Attribute::Metadata(key.into())).map(|value| value.to_string())),
            }
        })
    }

    /// Returns whether the listing of its folder contains an object. Only the part of the listing around the name is
    /// read.
    pub(super) fn is_listed(&self, url: &ObjectUrl) -> Result<bool> {
        let dir = url.folder();
        let (prefix, wanted) = (dir.object_name(), url.object_name());
        // The listing begins after this name.
        let mut before = url.clone();
        before.key.pop();
        let offset = before.object_name();
        let found = self.run_request(|store| async move {
            let mut objects = store.list_with_offset(Some(&prefix), &offset);
            while let Some(object) = objects.try_next().await? {
                if is_usable(&object) && object.location >= wanted {
                    return Ok(object.location == wanted);
                }
            }
            Ok(false)
        });
        found.map_err(listing_error(&dir))
    }

    /// Starts to delete an object with a plain `DELETE`. S3 reports no error if it does not exist, but the other stores do.
    pub(super) fn start_delete(&self, url: &ObjectUrl) -> PendingRequest<()> {
        let (name, service) = (url.object_name(), url.service);
        self.start_request(|store| async move {
            match service {
                ObjectService::AzureBlobStorage => store.get_opts(&name, BlobRequest::Delete.into()).await.map(drop),
                ObjectService::S3 | ObjectService::GoogleCloudStorage => store.delete(&name).await,
            }
        })
    }

    /// Deletes objects below `dir` in bulk, in any order. Returns the objects whose deletion the store has confirmed, which
    /// are none if it lacks or refuses the request.
    pub(super) fn delete_bulk(&self, dir: &ObjectUrl, names: &[String]) -> Result<HashSet<ObjectName>> {
        let Some(store) = self.session()?.bucket.bulk_store.clone() else { return Ok(HashSet::new()) };
        let objects: Vec<_> = names.iter().map(|name| dir.join(name).object_name()).collect();
        let results = self.run_request(|_| async move {
            Ok(store.delete_stream(stream::iter(objects).map(Ok).boxed()).collect::<Vec<_>>().await)
        });
        Ok(results.map_err(error_while("deleting in", dir))?.into_iter().flatten().collect())
    }

    /// Adds all objects below `url` to `files`, page by page. Their names are relative to `url`.
    pub(super) fn list_objects<F: FileSink>(&self, url: &ObjectUrl, mut files: F) -> Result<F> {
        let (prefix, dir) = (url.object_name(), url.clone());
        let listed = self.run_request(|store| async move {
            let (mut objects, mut count) = (store.list(Some(&prefix)), 0);
            let (mut offset, mut last) = (None::<ObjectName>, None);
            // Hashes need less memory than names. Equal ones can only hide an error, and never a file.
            let (hasher, mut seen) = (RandomState::new(), HashSet::new());
            loop {
                let (mut has_offset, mut has_earlier) = (false, false);
                while let Some(object) = objects.try_next().await? {
                    count += 1;
                    if !is_usable(&object) {
                        continue;
                    }
                    let is_new = seen.insert(hasher.hash_one(&object.location));
                    let order = Some(&object.location).cmp(&offset.as_ref());
                    (has_offset, has_earlier) = (has_offset || order.is_eq(), has_earlier || order.is_lt());
                    // rclone lists by time, so known objects with earlier names can follow the offset. A server that
                    // also repeats the offset has ignored it.
                    if has_earlier && (has_offset || (is_new && order.is_lt())) {
                        return Err(aborted("the store sent only the first part of the list"));
                    }
                    if order.is_gt() {
                        files.add(to_file(&dir, &object));
                        last = last.max(Some(object.location));
                    }
                }
                // Some servers send only the first page of a long list, or the same page again and again. So the list
                // is complete only if the store has no object after the last one.
                let Some(end) = last.take().filter(|_| count >= MIN_PAGE_LEN) else { return Ok(files) };
                objects = store.list_with_offset(Some(&prefix), &end);
                offset = Some(end);
            }
        });
        listed.map_err(listing_error(url))
    }

    /// Lists the objects and the prefixes directly below `url`.
    pub(super) fn list_level(&self, url: &ObjectUrl) -> Result<(Vec<ListedFile>, Vec<String>)> {
        let prefix = url.object_name();
        let found = self.run_request(|store| async move { store.list_with_delimiter(Some(&prefix)).await });
        let found = found.map_err(listing_error(url))?;
        let files = found.objects.iter().filter(|object| is_usable(object)).map(|object| to_file(url, object));
        let dirs = found.common_prefixes.iter().filter_map(|dir| dir.filename().map(str::to_owned));
        Ok((files.collect(), dirs.collect()))
    }
}

/// Describes an object by its name relative to `dir`.
fn to_file(dir: &ObjectUrl, object: &ObjectMeta) -> ListedFile {
    let prefix_len = if dir.key.is_empty() { 0 } else { dir.key.len() + 1 };
    let name = object.location.as_ref().get(prefix_len..).unwrap_or_default().to_owned();
    ListedFile { name, size: object.size, modified: object.last_modified.into() }
}

/// Receives the body of an answer. Fails unless it is as long as the range that the answer announces, because missing
/// bytes would look like damage.
async fn receive_body(answer: GetResult) -> object_store::Result<Bytes> {
    let announced_len = answer.range.end - answer.range.start;
    // `GetResult::bytes` checks the length too, but its error has no next step.
    let body = object_store::collect_bytes(answer.into_stream(), Some(announced_len)).await?;
    if body.len() as u64 == announced_len { Ok(body) } else { Err(wrong_length()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_a_body_into_small_frames() {
        let body: Vec<u8> = (0..=250).cycle().take(2 * MAX_FRAME_LEN + 1).collect();

        let frames = into_frames(&body.clone().into());

        assert_eq!(frames.iter().map(Bytes::len).collect::<Vec<_>>(), [MAX_FRAME_LEN, MAX_FRAME_LEN, 1]);
        assert_eq!(Bytes::from(frames), body);
    }
}
