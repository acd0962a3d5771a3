//! Applies the checks of this module when a [`SnapshotFile`] is opened and extracted.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bbolt::{FileSource, ReadAt, newest_meta};

use super::super::codec::Codec;
use super::super::content::{Content, HEAD_LEN};
use super::super::decompressed_reader::DecompressedReader;
use super::super::layout::TAR_BLOCK;
use super::super::origin::Origin;
use super::super::snapshot_file::{Layout, SnapshotFile};
use super::text::{MAX_TEXT_LEN, after_archive, after_database, leading_len, read_tail};
use super::{IgnoredText, Sample, add_cause, check_length, has_signature};
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::NoProgress;
use crate::storage::encryption::{DecryptedSource, Identities};

/// Maximum number of bytes at the end of encrypted data that look like text. One file in a hundred million has more.
const MAX_TEXT_LIKE_LEN: usize = 160;

impl SnapshotFile {
    /// Opens the part of `source` that is not text.
    pub(in super::super) fn open_source(path: &Path, source: Arc<dyn ReadAt>, identities: &Identities) -> Result<Self> {
        let (file_len, mut ignored) = (source.len(), IgnoredText::default());
        let opened = trim(path, Arc::clone(&source), &mut ignored).and_then(|inner| {
            Self::open_exact(path, Arc::clone(&inner), identities).or_else(|error| {
                let trimmed = matches!(error, Error::Corrupt { .. }).then(|| trim_encrypted(path, &inner, identities));
                let Some((inner, text)) = trimmed.flatten() else { return Err(error) };
                ignored.add_after(&text);
                Self::open_exact(path, inner, identities)
            })
        });
        let mut opened = opened.map_err(move |error| explain(error, path, &*source))?;
        opened.origin.ignore(&ignored, path);
        Ok(Self { file_len, ..opened })
    }

    /// Adds the cause to an error about the content of this file, if it is known.
    pub(in super::super) fn explain(&self, error: Error) -> Error {
        explain(error, &self.path, &*self.source)
    }

    /// Returns the length of the snapshot in `copy`, whose first `len` bytes were unpacked from this file, and its origin
    /// with the text after it. `outer_text` follows the archive or the compressed data.
    pub(in super::super) fn trim_copy(&self, copy: &File, len: u64, outer_text: &[u8]) -> Result<(u64, Origin)> {
        let copy = FileSource::new(copy.try_clone().map_err(Error::io("opening the copy of", &self.path))?, len);
        // The advised commands can't repair an entry of an archive.
        let is_entry = self.layout == Layout::Archive || self.origin.entry.is_some();
        let text = examine_database(&copy, &self.path, (!is_entry).then_some(self.format.codec))?;
        let (mut origin, mut ignored) = (self.origin.clone(), IgnoredText::default());
        ignored.add_after(&[&text, outer_text].concat());
        origin.ignore(&ignored, &self.path);
        Ok((len - text.len() as u64, origin))
    }

    /// Returns this unpacked copy. If it had or has text around it, it is not read in place, so that every reader
    /// compares its SHA-256.
    pub(in super::super) fn guard_copy(self) -> Result<Self> {
        let Some(copy) = &self.database_file else { return Ok(self) };
        let has_text = self.trim_copy(copy, self.snapshot_len, &[])?.1.ignored.describe().is_some();
        Ok(Self { database_file: self.database_file.filter(|_| !has_text), ..self })
    }
}

/// Removes the text before any format, and after an uncompressed one. The end of compressed data is known only when it
/// was read.
fn trim(path: &Path, source: Arc<dyn ReadAt>, ignored: &mut IgnoredText) -> Result<Arc<dyn ReadAt>> {
    let failed = |error| read_error(error, path);
    let mut head = read_start(&*source, 2 * TAR_BLOCK).map_err(failed)?;
    if !has_signature(&head) {
        head = read_start(&*source, HEAD_LEN).map_err(failed)?;
    }
    let (before, head) = head.split_at(leading_len(&head));
    let content = Part { range: before.len() as u64..source.len(), source: Arc::clone(&source) };
    let after = match Content::detect(head) {
        Some(Content::Database) => examine_database(&content, path, Some(Codec::None))?,
        Some(Content::Tar | Content::Zip) => after_archive(&content).map_err(failed)?,
        _ => Vec::new(),
    };
    if before.is_empty() && after.is_empty() {
        return Ok(source);
    }
    ignored.add_before(before);
    ignored.add_after(&after);
    Ok(Arc::new(Part { range: content.range.start..content.range.end - after.len() as u64, source }))
}

/// Returns the text after a database. With a `codec`, also checks its length.
fn examine_database(database: &impl ReadAt, path: &Path, codec: Option<Codec>) -> Result<Vec<u8>> {
    let meta = match newest_meta(database) {
        Ok(meta) => Some(meta),
        Err(error) => error.into_defects().map(|_| None).map_err(Error::io("reading", path))?,
    };
    if let Some(codec) = codec {
        check_length(database, meta.as_ref(), path, codec)?;
    }
    meta.map_or(Ok(Vec::new()), |meta| after_database(database, &meta).map_err(|error| read_error(error, path)))
}

/// Splits text from the end of an encrypted file. Only the right length passes the authentication of the last chunk.
fn trim_encrypted(
    path: &Path,
    source: &Arc<dyn ReadAt>,
    identities: &Identities,
) -> Option<(Arc<dyn ReadAt>, Vec<u8>)> {
    read_start(&**source, TAR_BLOCK).ok().filter(|start| start.starts_with(b"age-encryption.org/v1\n"))?;
    let (tail, text_len) = read_tail(&**source, (MAX_TEXT_LEN + MAX_TEXT_LIKE_LEN) as u64).ok()?;
    (1..=text_len).rev().take(MAX_TEXT_LIKE_LEN).filter(|len| *len <= MAX_TEXT_LEN).find_map(|len| {
        let part: Arc<dyn ReadAt> = Arc::new(Part { source: Arc::clone(source), range: 0..source.len() - len as u64 });
        DecryptedSource::try_open(path, &part, identities).ok()??;
        Some((part, tail.get(tail.len() - len..)?.to_vec()))
    })
}

fn explain(error: Error, path: &Path, source: &dyn ReadAt) -> Error {
    if !matches!(error, Error::Corrupt { .. } | Error::NotASnapshot { .. }) {
        return error;
    }
    let Ok(head) = read_start(source, HEAD_LEN) else { return error };
    let reader = DecompressedReader::new(source, path, &NoProgress).ok().filter(|reader| reader.codec != Codec::None);
    let content = reader.and_then(|reader| Some((reader.codec, reader.read_head(HEAD_LEN).ok()?.0)));
    let inner = content.as_ref().map(|(codec, head)| Sample { head, codec: *codec });
    add_cause(error, &[Sample { head: &head, codec: Codec::None }].into_iter().chain(inner).collect::<Vec<_>>())
}

fn read_start(source: &dyn ReadAt, max_len: usize) -> io::Result<Vec<u8>> {
    let mut start = vec![0; usize::try_from(source.len()).map_or(max_len, |len| len.min(max_len))];
    source.read_exact_at(&mut start, 0).map(|()| start)
}

/// A range of the bytes of a source.
struct Part {
    source: Arc<dyn ReadAt>,
    range: Range<u64>,
}

impl ReadAt for Part {
    fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        Some(Arc::new(Self { source: self.source.read_ahead()?, range: self.range.clone() }))
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(buf.len() as u64) > self.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.source.read_exact_at(buf, self.range.start + offset)
    }
}
