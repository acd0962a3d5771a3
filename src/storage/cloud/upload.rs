//! Uploads an object while it is written.
//!
//! S3 takes 10,000 parts of 8 MiB, so a larger object fails only after 78 GiB. Of a backup, only the size, the last
//! bytes and the manifest are read back. If this read fails, the backup fails, but its archive stays.
//!
//! Credentials that may only write are enough. The store must then refuse a name that is taken. The check of the
//! content, which they don't permit, is named in a warning, see
//! [`Location::take_warnings`](crate::storage::Location::take_warnings).

use std::collections::VecDeque;
use std::io::{self, Write};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use object_store::{MultipartUpload, PutResult};

use super::ahead::Span;
use super::client::{ObjectClient, PendingRequest, into_frames};
use super::condition::{CONDITION, Condition, is_taken};
use super::failure::{aborted, error_while, lacks_bucket, lacks_permission, to_io_error};
use super::remote::Remote;
use super::url::{ObjectService, ObjectUrl};
use crate::base::error::{Error, Result};
use crate::base::problem::ProblemId;
use crate::base::threads::{together, uncancellable};

/// Length of an uploaded part in bytes. S3 allows 10,000 parts, so an object can have 80 GB.
const PART_LEN: usize = 8 << 20;

/// Maximum number of parts that are uploaded at the same time. Together with the part that is being filled, they need
/// 40 MiB of memory.
const MAX_RUNNING_PARTS: usize = 4;

/// Maximum number of bytes at the end of an object that are read back and compared after the upload.
const MAX_COMPARED_LEN: usize = 256 << 10;

/// Maximum time for deleting an incomplete upload. It is short, because a user who cancels an upload waits for the
/// deletion.
const CLEANUP_TIME: Duration = Duration::from_secs(2);

/// Name of the small object with which a store shows that it refuses to overwrite. One serves a whole folder.
const PROBE_NAME: &str = ".dcos-etcd-probe";

/// A new object that is uploaded in parts while it is written. The object appears only when the upload is finished.
///
/// If an `ObjectUpload` is dropped before it is finished, it asks the store to delete the uploaded parts.
pub struct ObjectUpload {
    client: Arc<ObjectClient>,
    url: ObjectUrl,
    /// The running upload. `None` after the object was completed.
    multipart: Option<Box<dyn MultipartUpload>>,
    /// Bytes that were written, but not sent yet. They become the next part.
    next_part: Vec<u8>,
    /// Each with its bytes, whose memory the next part takes over.
    running_parts: VecDeque<(PendingRequest<()>, Bytes)>,
    len: u64,
    condition: Condition,
    /// See [`Self::start_upload`].
    is_unique: bool,
}

/// The object that a store has after an upload.
enum StoredObject {
    Correct,
    OfOtherUpload,
    Damaged { len: u64 },
}

impl ObjectUpload {
    /// Starts the upload of a new object. Returns an error if the bucket is missing, or if the user may not write to
    /// it.
    ///
    /// `is_unique` says that the name has a random part, so that no other object can have it.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`] if the object exists; [`Error::InvalidArgument`] if `url` names only a bucket, or if
    /// nothing would keep the upload from replacing an object; [`Error::Io`].
    pub fn start_upload(Remote { url, client }: &Remote, is_unique: bool) -> Result<Self> {
        url.require_object()?;
        // Google takes no condition for an upload in parts.
        let has_conditions = url.service != ObjectService::GoogleCloudStorage;
        let condition = if has_conditions && !is_unique { Condition::Preferred } else { Condition::None };
        let (is_checked, upload) = together(|| check_absent(client, url), || Self::begin(client, url, condition));
        let mut upload = upload?;
        upload.is_unique = is_unique;
        if !is_checked? && !is_unique {
            if !has_conditions || !Self::honors_condition(client, url)? {
                return Err(Error::invalid_argument(format!(
                    "{url} could overwrite an earlier backup: the credentials may not check whether this name is free, \
                     and the store has not shown that it protects a name that is taken. Use credentials that may read, \
                     or back up to a URL that ends with /, where each backup gets a new name"
                )));
            }
            upload.condition = Condition::Required;
        }
        Ok(upload)
    }

    fn begin(client: &Arc<ObjectClient>, url: &ObjectUrl, condition: Condition) -> Result<Self> {
        Ok(Self {
            client: Arc::clone(client),
            url: url.clone(),
            multipart: Some(client.start_upload(url)?),
            next_part: Vec::with_capacity(PART_LEN),
            running_parts: VecDeque::new(),
            len: 0,
            condition,
            is_unique: false,
        })
    }

    /// Returns whether the store refuses to replace an object next to `url`. Some stores ignore the condition, and only
    /// an attempt shows that. The first attempt in a folder creates the object.
    fn honors_condition(client: &Arc<ObjectClient>, url: &ObjectUrl) -> Result<bool> {
        let url = url.folder().join(PROBE_NAME);
        for _ in 0..2 {
            let mut probe = match Self::begin(client, &url, Condition::Required) {
                Err(error) if lacks_permission(&error) => break,
                begun => begun?,
            };
            let sent = probe.write_all(b"\n").and_then(|()| probe.send_rest());
            sent.map_err(Error::io("writing", &url.to_path()))?;
            if let Err(error) = probe.commit() {
                return Ok(is_taken(&error));
            }
        }
        Ok(false)
    }

    /// Checks that an upload could have this name, and starts none.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`]; [`Error::InvalidArgument`] for the URL of a bucket; [`Error::Io`].
    pub fn check_name(remote: &Remote) -> Result<()> {
        let Remote { url, client } = remote;
        if !Self::probe(remote)? {
            client.warnings().push(
                ProblemId::Store,
                format!("reading {url} is denied, so it was not checked whether this name is free"),
            );
        }
        Ok(())
    }

    /// Fails if reading shows that an upload must fail. Returns false if the key may not read.
    pub fn probe(Remote { url, client }: &Remote) -> Result<bool> {
        url.require_object()?;
        let may_read = check_absent(client, url)?;
        // The answer to HEAD has no body, so a missing bucket looks like a free name.
        match client.read_start(url, 1) {
            Err(error) if lacks_bucket(&error) => Err(error_while("accessing", url)(error)),
            _ => Ok(may_read),
        }
    }

    /// Completes the object. Then reads the length and the end of the object back, and compares them with the data that
    /// was sent. Returns the length in bytes.
    ///
    /// `mark_commit_started` is called just before the store gets the request to complete the object. If it returns an
    /// error, no object appears. Afterwards, a cancellation is ignored, because the object may already exist.
    ///
    /// # Errors
    /// [`Error::ArchiveExists`] if another client has created the object in the meantime; [`Error::Io`] if a part can't
    /// be sent, or if a permitted read of the object fails. If the store returns other data than was sent, the object is
    /// also deleted.
    pub fn finish(mut self, mark_commit_started: impl FnOnce() -> Result<()>) -> Result<u64> {
        let compared_start = self.next_part.len().saturating_sub(MAX_COMPARED_LEN);
        let expected_suffix = self.next_part.get(compared_start..).unwrap_or_default().to_vec();
        // Checks again that the object does not exist, because not every store checks this when it completes an object.
        // If others can choose the same name, the check must come last.
        let (client, url) = (Arc::clone(&self.client), self.url.clone());
        let check = || check_absent(&client, &url);
        let is_unique = self.is_unique;
        let (early_check, sent) = together(|| is_unique.then(check), || self.send_rest());
        sent.map_err(Error::io("writing", &url.to_path()))?;
        early_check.unwrap_or_else(check)?;
        mark_commit_started()?;
        uncancellable(|| self.complete(&expected_suffix))
    }

    /// Asks the store to complete the object. After an error, the parts are still there.
    fn commit(&mut self) -> object_store::Result<PutResult> {
        let mut multipart = self.multipart.take().ok_or_else(|| aborted("the upload has ended"))?;
        let request = async move { Ok((multipart.complete().await, multipart)) };
        let answer = self.client.run_request(|_| CONDITION.scope(self.condition, request));
        self.client.forget();
        let (completed, multipart) = answer?;
        self.multipart = completed.is_err().then_some(multipart);
        completed
    }

    /// Completes the object, and checks that it has the sent length and ends with `expected_suffix`. Returns its length
    /// in bytes.
    fn complete(&mut self, expected_suffix: &[u8]) -> Result<u64> {
        let completed = self.commit();
        let own_e_tag = completed.as_ref().ok().and_then(|object| object.e_tag.as_deref());
        let path = self.url.to_path();
        let stored = self.compare(expected_suffix, own_e_tag);
        self.client.is_write_only.store(stored.as_ref().is_err_and(lacks_permission), Ordering::Relaxed);
        match (stored, completed) {
            // An error of `complete` is ignored, because the answer can be lost after the object was completed.
            (Ok(StoredObject::Correct), _) => {
                self.multipart = None;
                Ok(self.len)
            }
            (_, Err(error)) if is_taken(&error) => Err(Error::ArchiveExists { path }),
            (_, Err(error)) => Err(error_while("writing", &self.url)(error)),
            // The object is not deleted, because the other backup may have reported success.
            (Ok(StoredObject::OfOtherUpload), _) => Err(Error::ArchiveExists { path }),
            (Ok(StoredObject::Damaged { len }), _) => {
                self.client.start_delete(&self.url).wait_at_most(CLEANUP_TIME);
                let message = format!(
                    "the store has {len} bytes of {}, or other data than was sent, so the file was deleted; try again, \
                     and check the server if this happens again",
                    self.len
                );
                Err(Error::io("checking", &path)(io::Error::other(message)))
            }
            (Err(error), _) if lacks_permission(&error) => {
                self.client.warnings().push(ProblemId::Store, format!(
                    "{} was uploaded, but a read was denied, so it was not checked whether the store has the data that \
                     was sent (run 'verify' with credentials that may read)",
                    self.url
                ));
                Ok(self.len)
            }
            (Err(Error::Io { source, .. }), _) => {
                let message = format!(
                    "{source}; the file was uploaded, but could not be checked: run 'dcos-etcdctl verify' on it, or \
                     delete it"
                );
                Err(Error::io("checking", &path)(io::Error::new(source.kind(), message)))
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Compares the length and the end of the stored object with the sent data. An error says nothing about the object.
    fn compare(&self, expected_suffix: &[u8], own_e_tag: Option<&str>) -> Result<StoredObject> {
        let not_found = || Error::io("checking", &self.url.to_path())(io::Error::other("the store does not find it"));
        let object = self.client.find_object(&self.url)?.ok_or_else(not_found)?;
        let (size, e_tag) = (object.size, object.e_tag.clone());
        if size == self.len && !expected_suffix.is_empty() {
            let range = self.len - expected_suffix.len() as u64..self.len;
            let stored_suffix =
                self.client.start_span(&Span { url: self.url.clone(), range, seen: Some(object.into()) });
            if stored_suffix.wait().map_err(error_while("checking", &self.url))?.frames.concat() == expected_suffix {
                return Ok(StoredObject::Correct);
            }
        }
        Ok(match (own_e_tag, e_tag) {
            (Some(own), Some(stored)) if own.trim_matches('"') != stored.trim_matches('"') => {
                StoredObject::OfOtherUpload
            }
            _ => StoredObject::Damaged { len: size },
        })
    }

    /// Starts to send the bytes in `next_part`, even if the part is not full. Waits first if too many parts are being
    /// sent.
    fn send_part(&mut self) -> io::Result<()> {
        let free = self.wait_for_parts(MAX_RUNNING_PARTS - 1)?;
        let part = Bytes::from(mem::replace(&mut self.next_part, free.unwrap_or_else(|| Vec::with_capacity(PART_LEN))));
        if let Some(multipart) = self.multipart.as_mut().filter(|_| !part.is_empty()) {
            self.running_parts.push_back((self.client.start_request(|_| multipart.put_part(into_frames(&part))), part));
        }
        Ok(())
    }

    /// Sends the last part, and waits for all parts.
    fn send_rest(&mut self) -> io::Result<()> {
        self.send_part().and_then(|()| self.wait_for_parts(0)).map(drop)
    }

    /// Waits while more than `max_running` parts are being sent. Returns the empty buffer of a finished part.
    fn wait_for_parts(&mut self, max_running: usize) -> io::Result<Option<Vec<u8>>> {
        let mut free = None;
        while self.running_parts.len() > max_running {
            let Some((oldest, part)) = self.running_parts.pop_front() else { break };
            oldest.wait().map_err(|error| to_io_error(&error, &self.url))?;
            free = part.try_into_mut().ok().map(|mut buffer| {
                buffer.clear();
                buffer.into()
            });
        }
        Ok(free)
    }
}

/// Fails if the object exists. Returns false if the credentials don't permit this check.
fn check_absent(client: &ObjectClient, url: &ObjectUrl) -> Result<bool> {
    match client.find_object(url) {
        Ok(None) => Ok(true),
        Ok(Some(_)) => Err(Error::ArchiveExists { path: url.to_path() }),
        Err(error) if lacks_permission(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

impl Write for ObjectUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.next_part.len() == PART_LEN {
            self.send_part()?;
        }
        let count = bytes.len().min(PART_LEN - self.next_part.len());
        self.next_part.extend_from_slice(bytes.get(..count).unwrap_or_default());
        self.len += count as u64;
        Ok(count)
    }

    /// Sends nothing, because a part that is not full is only sent at the end of the object.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ObjectUpload {
    fn drop(&mut self) {
        // Parts that are being sent are cancelled first. Otherwise the store could receive them after the abort.
        self.running_parts.clear();
        if let Some(mut multipart) = self.multipart.take() {
            self.client.start_request(|_| async move { multipart.abort().await }).wait_at_most(CLEANUP_TIME);
        }
    }
}
