//! The BLAKE3 hash of a file as it is stored, which `b3sum` prints. An encrypted file needs no key for it.

use std::io::{self, Read, Write};
use std::path::Path;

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
    let mut hasher = blake3::Hasher::new();
    let mut add = |chunk: &[u8], len| {
        hasher.update(chunk);
        consume(chunk, len)
    };
    match location.place() {
        Place::Local(path) => read_local(path, &mut add)?,
        #[cfg(feature = "client")]
        Place::Remote(object) => object.stream(add)?,
    }
    Ok(hasher.finalize().to_string())
}

fn read_local(path: &Path, mut consume: impl FnMut(&[u8], u64) -> Result<()>) -> Result<()> {
    let mut file = open_trusted(path).map_err(Error::io("opening", path))?;
    let len = file.metadata().map_err(Error::io("reading", path))?.len();
    let mut chunk = vec![0; CHUNK_LEN];
    for offset in (0..len).step_by(CHUNK_LEN) {
        chunk.truncate(usize::try_from(len - offset).unwrap_or(CHUNK_LEN));
        file.read_exact(&mut chunk).map_err(Error::io("reading", path))?;
        consume(&chunk, len)?;
    }
    Ok(())
}
