//! A place in an object store, and the requests for small objects.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::ahead::{Announcement, Part, Span};
use super::client::ObjectClient;
use super::failure::{error_while, wrong_length};
use super::url::{ObjectService, ObjectUrl};
use super::visit::{Known, find_client};
use crate::base::error::Result;
use crate::base::problem::{ProblemId, Problems};
use crate::storage::{FileSink, ListedFile, SMALL_FILE_LEN};

/// Number of objects whose labels are read at the same time.
const PARALLEL_LABELS: usize = 32;

/// Number of objects that S3 deletes with one request.
const BULK_LEN: usize = 1000;

/// The URL of an object or a prefix, with the client of its bucket.
#[derive(Debug, Clone)]
pub struct Remote {
    pub(super) url: ObjectUrl,
    pub(super) client: Arc<ObjectClient>,
}

impl Remote {
    /// Takes a client with the settings in the environment. Sends no request.
    pub(in crate::storage) fn new(url: ObjectUrl) -> Result<Self> {
        Ok(Self { client: find_client(&url)?, url })
    }

    pub(in crate::storage) fn outlast_outages(&self) {
        self.client.outlast_outages();
    }

    pub(in crate::storage) fn warn(&self, warning: String) {
        self.client.warnings().push(ProblemId::Store, warning);
    }

    pub(in crate::storage) fn warnings(&self) -> Problems {
        self.client.warnings().clone()
    }

    pub(in crate::storage) fn is_object(&self) -> Result<bool> {
        Ok(self.file_name().is_some() && self.client.find_object(&self.url)?.is_some())
    }

    /// Returns whether the read of the last upload to this bucket was denied.
    pub fn is_write_only(&self) -> bool {
        self.client.is_write_only.load(Ordering::Relaxed)
    }

    pub(in crate::storage) fn take_warnings(&self) -> Problems {
        std::mem::take(&mut self.client.warnings())
    }

    pub(in crate::storage) fn join(&self, name: &str) -> Self {
        Self { url: self.url.join(name), client: Arc::clone(&self.client) }
    }

    pub(in crate::storage) fn parent(&self) -> Option<Self> {
        self.file_name()?;
        Some(Self { url: self.url.folder(), client: Arc::clone(&self.client) })
    }

    pub(in crate::storage) fn file_name(&self) -> Option<&str> {
        self.url.key.rsplit('/').next().filter(|name| !name.is_empty())
    }

    pub(in crate::storage) fn to_path(&self) -> PathBuf {
        self.url.to_path()
    }

    pub(in crate::storage) fn forget(&self) {
        self.client.forget();
    }

    fn recall(&self) -> Option<Known> {
        self.client.answers.as_ref()?.get(&self.url)
    }

    /// Runs a request, and keeps its answer for the rest of a [`Visit`](super::Visit).
    fn remember<T>(&self, request: impl FnOnce() -> Result<T>, keep: impl FnOnce(&T) -> Option<Known>) -> Result<T> {
        let (asked, answer) = (Instant::now(), request()?);
        if let Some(answers) = &self.client.answers
            && let Some(known) = keep(&answer)
        {
            answers.add(&self.url, asked, known);
        }
        Ok(answer)
    }

    /// Returns all objects below this prefix.
    pub(in crate::storage) fn list(&self) -> Result<Vec<ListedFile>> {
        match self.recall() {
            Some(Known::Listing(files)) => Ok(files.to_vec()),
            _ => self.remember(|| self.list_into(Vec::new()), |files| Some(Known::Listing(files[..].into()))),
        }
    }

    /// Adds all objects below this prefix to `files`.
    pub(in crate::storage) fn list_into<F: FileSink>(&self, files: F) -> Result<F> {
        self.client.list_objects(&self.url, files)
    }

    /// Returns whether a listing of this prefix is known, and lacks `name`.
    pub(in crate::storage) fn lacks(&self, name: &str) -> bool {
        matches!(self.recall(), Some(Known::Listing(files)) if files.iter().all(|file| file.name != name))
    }

    /// Lists the objects and the prefixes directly below this prefix.
    pub(in crate::storage) fn list_level(&self) -> Result<(Vec<ListedFile>, Vec<String>)> {
        self.client.list_level(&self.url)
    }

    /// Returns whether the listing of this prefix contains `name`.
    pub(in crate::storage) fn is_listed(&self, name: &str) -> Result<bool> {
        self.client.is_listed(&self.url.join(name))
    }

    pub(in crate::storage) fn read(&self, max_len: u64) -> Result<Vec<u8>> {
        let keep =
            |content: &Vec<u8>| (content.len() as u64 <= SMALL_FILE_LEN).then(|| Known::Content(content[..].into()));
        match self.recall() {
            Some(Known::Content(content)) => Ok(content.to_vec()),
            _ => self.remember(|| self.client.read_object(&self.url, max_len), keep),
        }
    }

    /// Passes the whole object to `consume` in pieces, each with the size of the object.
    pub(in crate::storage) fn stream(&self, mut consume: impl FnMut(&[u8], u64) -> Result<()>) -> Result<()> {
        let start = self.read_start(SMALL_FILE_LEN)?;
        let size = start.object.size;
        self.client.read_on(&self.url, start, |frame| consume(frame, size))
    }

    /// Reads at least the first `len` bytes of the object, or all of a shorter one.
    pub(super) fn read_start(&self, len: u64) -> Result<Part> {
        let start = self.client.read_or_missing(&self.url, || self.client.read_start(&self.url, len));
        start.map_err(error_while("reading", &self.url))
    }

    /// Requests so many bytes of each object ahead. Known ones and those of another client are left out.
    pub(in crate::storage) fn announce(&self, objects: &[(Self, u64)]) -> Option<Announcement> {
        let own = objects.iter().filter(|(object, len)| {
            let is_known = object.recall().is_some_and(|known| *len == 1 || matches!(known, Known::Content(_)));
            Arc::ptr_eq(&object.client, &self.client) && !is_known
        });
        self.client.announce(own.map(|(object, len)| Span::start(&object.url, *len)).collect())
    }

    /// Fails unless the object has `len` bytes.
    pub(in crate::storage) fn confirm_len(&self, len: u64) -> Result<()> {
        if self.client.find_object(&self.url)?.is_some_and(|object| object.size == len) {
            return Ok(());
        }
        Err(error_while("reading", &self.url)(wrong_length()))
    }

    /// Reads the first byte of the object.
    pub(in crate::storage) fn check_readable(&self) -> Result<()> {
        match self.recall() {
            Some(Known::Content(_) | Known::Readable) => Ok(()),
            _ => self.remember(|| self.read_start(1).map(drop), |()| Some(Known::Readable)),
        }
    }

    pub(in crate::storage) fn has_labels(&self) -> bool {
        self.url.service != ObjectService::S3
    }

    /// Returns the value of a label for each of these objects below this prefix.
    pub(in crate::storage) fn read_labels(
        &self,
        names: &[&str],
        key: &'static str,
    ) -> impl Iterator<Item = Result<Option<String>>> {
        names.chunks(PARALLEL_LABELS).flat_map(move |names| {
            let urls = names.iter().map(|name| self.url.join(name));
            let requests: Vec<_> = urls.map(|url| (self.client.start_label(&url, key), url)).collect();
            requests
                .into_iter()
                .map(|(request, url)| request.wait().map_err(error_while("reading the labels of", &url)))
        })
    }

    /// Creates or replaces the object.
    pub(in crate::storage) fn write(&self, content: &[u8]) -> Result<()> {
        let written = self.client.put(&self.url, content);
        self.forget();
        written
    }

    /// Deletes objects below this prefix, see [`Dir::delete_all`](crate::storage::Dir::delete_all).
    pub(in crate::storage) fn delete_all(&self, names: &[String]) -> Result<()> {
        for batch in names.chunks(BULK_LEN) {
            let deleted = if batch.len() > 1 { self.client.delete_bulk(&self.url, batch)? } else { HashSet::new() };
            self.forget();
            // Every store can delete a single object. This request is retried, unlike a failure inside a batch, and its
            // error names the object and the cause.
            let mut remaining = batch.iter().filter(|name| !deleted.contains(&self.url.join(name).object_name()));
            remaining.try_for_each(|name| self.delete(name))?;
        }
        Ok(())
    }

    /// Deletes `name` below this prefix. A missing object is no error.
    pub(in crate::storage) fn delete(&self, name: &str) -> Result<()> {
        let url = self.url.join(name);
        let deleted = self.client.start_delete(&url).wait();
        self.forget();
        match deleted {
            Err(object_store::Error::NotFound { .. }) if !self.is_listed(name)? => Ok(()),
            deleted => deleted.map_err(error_while("deleting", &url)),
        }
    }
}

impl PartialEq for Remote {
    fn eq(&self, other: &Self) -> bool {
        self.url == other.url
    }
}
