//! Reads bytes at any offset of a file or buffer.
//!
//! Files are read with positioned reads (`pread`), not with a memory map. If a mapped file is truncated, the process
//! gets the signal SIGBUS. The official etcd tools crash in this case.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use crate::{Defect, Outline};

/// A file or buffer of fixed length that can be read at any offset.
pub trait ReadAt: Send + Sync {
    /// Returns the length of the source in bytes. The length never changes.
    fn len(&self) -> u64;

    /// Returns whether the source has no bytes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a second reader of the same bytes, for a caller that reads all of them roughly from start to end. A
    /// source with slow requests returns one that reads ahead. Returns `None` if this source is just as fast.
    fn read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        None
    }

    /// Returns the source if it is an [`Outline`], whose pages are read by their ids.
    fn as_outline(&self) -> Option<&Outline> {
        None
    }

    /// Fills `buf` with the bytes that begin at `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` if there are fewer bytes, with a [`Defect`] inside if the file was truncated after it was
    /// opened. Other I/O errors are returned unchanged.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
}

/// A file, or the first part of a file, as a [`ReadAt`] source.
#[derive(Debug)]
pub struct FileSource {
    file: File,
    len: u64,
}

impl FileSource {
    /// Creates a source from the first `len` bytes of `file`, for example a snapshot without its trailer.
    pub fn new(file: File, len: u64) -> Self {
        Self { file, len }
    }

    /// Returns the underlying file.
    pub fn file(&self) -> &File {
        &self.file
    }
}

impl ReadAt for FileSource {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        check_range(buf, offset, self.len)?;
        self.file.read_exact_at(buf, offset).map_err(|error| match self.file.metadata() {
            Ok(now) if error.kind() == io::ErrorKind::UnexpectedEof => {
                truncated_error(buf.len(), offset, now.len(), self.len)
            }
            _ => error,
        })
    }
}

impl ReadAt for Vec<u8> {
    fn len(&self) -> u64 {
        self.as_slice().len() as u64
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        check_range(buf, offset, ReadAt::len(self))?;
        let start = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let bytes = self.get(start..start + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buf.copy_from_slice(bytes);
        Ok(())
    }
}

impl<R: ReadAt + ?Sized> ReadAt for &R {
    fn len(&self) -> u64 {
        (**self).len()
    }

    fn as_outline(&self) -> Option<&Outline> {
        (**self).as_outline()
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_exact_at(buf, offset)
    }
}

/// Creates the error for a file that was truncated after it was opened.
fn truncated_error(wanted_bytes: usize, offset: u64, current_size: u64, original_size: u64) -> io::Error {
    let message = format!(
        "can't read {wanted_bytes} bytes at byte {offset}: the file was truncated from {original_size} to \
         {current_size} bytes after it was opened"
    );
    io::Error::new(io::ErrorKind::UnexpectedEof, Defect::new("truncated", message).at_offset(offset))
}

fn check_range(buffer: &[u8], offset: u64, source_size: u64) -> io::Result<()> {
    match offset.checked_add(buffer.len() as u64) {
        Some(end) if end <= source_size => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
