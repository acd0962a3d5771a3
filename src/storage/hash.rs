//! The BLAKE3 hash of a file as it is stored, which `b3sum` prints. An encrypted file needs no key for it.

use std::io::{self, Write};
use std::sync::Arc;

use bbolt::{FileSource, ReadAt};

use super::disk::open_trusted;
use super::location::{Location, Place};
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};

const CHUNK_LEN: usize = 1 << 20;

/// Hashes the bytes that it passes on.
pub struct HashingWriter<W> {
    out: W,
    hasher: blake3::Hasher,
}

impl<W: Write> HashingWriter<W> {
    /// Wraps the writer of a new file.
    pub fn new(out: W) -> Self {
        Self { out, hasher: blake3::Hasher::new() }
    }

    /// Returns the hash of all written bytes in hex.
    pub fn hash(&self) -> String {
        self.hasher.finalize().to_string()
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.out.write(bytes)?;
        self.hasher.update(bytes.get(..len).unwrap_or(bytes));
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Reads a whole file, and returns its hash in hex.
pub fn hash_file(location: &Location, progress: &dyn Progress) -> Result<String> {
    let mut done = 0;
    read_hashed(location, |chunk, len| {
        done += chunk.len() as u64;
        progress.report_progress(ProgressStage::Read, done, Some(len))
    })
}

/// Does the same as [`hash_file`], and passes each part of the file and the size of the file to `consume`.
pub fn read_hashed(location: &Location, mut consume: impl FnMut(&[u8], u64) -> Result<()>) -> Result<String> {
    let source = open(location)?;
    let source = source.read_ahead().unwrap_or(source);
    let (mut hasher, mut chunk) = (blake3::Hasher::new(), vec![0; CHUNK_LEN]);
    while hasher.count() < source.len() {
        chunk.truncate(usize::try_from(source.len() - hasher.count()).unwrap_or(CHUNK_LEN));
        source.read_exact_at(&mut chunk, hasher.count()).map_err(Error::io("reading", &location.to_path()))?;
        hasher.update(&chunk);
        consume(&chunk, source.len())?;
    }
    Ok(hasher.finalize().to_string())
}

fn open(location: &Location) -> Result<Arc<dyn ReadAt>> {
    match location.place() {
        Place::Local(path) => {
            let file = open_trusted(path).map_err(Error::io("opening", path))?;
            let len = file.metadata().map_err(Error::io("reading", path))?.len();
            Ok(Arc::new(FileSource::new(file, len)))
        }
        #[cfg(feature = "client")]
        Place::Remote(object) => Ok(Arc::new(super::cloud::ObjectSource::open(object)?)),
    }
}
