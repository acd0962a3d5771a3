//! The temporary file and the memory limit of a replay.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{Refusal, Step};
use crate::base::error::{Error, Result};

/// Limit in bytes for everything that grows with the WAL. Memory that becomes free again is not counted.
pub const MAX_MEMORY: usize = 256 << 20;

/// Bytes that are counted for an element of a list or a tree, apart from its key.
const ELEMENT_SIZE: usize = 128;

/// The position of bytes in a [`Spool`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    offset: u64,
    len: usize,
}

/// Keeps requests and values in a file. A clone may only read, and has the memory that is left.
#[derive(Clone)]
pub(super) struct Spool<'a> {
    file: &'a File,
    dir: PathBuf,
    len: u64,
    free_memory: usize,
}

impl<'a> Spool<'a> {
    pub(super) fn new(empty_file: &'a File, dir: &Path) -> Self {
        Self { file: empty_file, dir: dir.to_owned(), len: 0, free_memory: MAX_MEMORY }
    }

    /// Counts the memory for an element with a key of `key_len` bytes.
    pub(super) fn reserve(&mut self, key_len: usize) -> Step<()> {
        self.free_memory = self.free_memory.checked_sub(ELEMENT_SIZE + key_len).ok_or(Refusal::TooLarge)?;
        Ok(())
    }

    /// Stores bytes, and counts the memory for their position.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Step<Span> {
        self.reserve(0)?;
        let span = Span { offset: self.len, len: bytes.len() };
        self.file.write_all_at(bytes, span.offset).map_err(Error::io("writing a temporary file in", &self.dir))?;
        self.len += bytes.len() as u64;
        Ok(span)
    }

    pub(super) fn read(&self, span: Span) -> Result<Vec<u8>> {
        let mut bytes = vec![0; span.len];
        self.file
            .read_exact_at(&mut bytes, span.offset)
            .map_err(Error::io("reading a temporary file in", &self.dir))?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_more_than_the_limit() {
        let file = tempfile::tempfile().unwrap();
        let mut spool = Spool::new(&file, Path::new("dir"));
        spool.reserve(MAX_MEMORY - 2 * ELEMENT_SIZE).unwrap();

        let span = spool.append(b"last").unwrap();

        assert_eq!(spool.read(span).unwrap(), b"last");
        assert!(matches!(spool.append(b""), Err(Refusal::TooLarge)));
    }
}
