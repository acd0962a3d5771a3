//! Finds text before and after a snapshot, such as the messages of `kubectl`, `etcdctl` or `ssh`.
//!
//! Text is not found before zlib, lzma or LZW data, before an entry of a tar or zip file, or inside a snapshot.

use std::io;
use std::path::Path;

use bbolt::{Meta, ReadAt};

use super::super::layout::{HASH_LEN, TAR_BLOCK};
use super::has_signature;

/// Maximum length in bytes of the text before a snapshot, and of the text after it.
pub(in super::super) const MAX_TEXT_LEN: usize = 128 << 10;

/// A tar header begins with a name of up to 100 bytes, and other formats with fewer bytes that look like text.
const MAX_SIGNATURE_TEXT: usize = 128;

/// Maximum number of characters that a message quotes.
const MAX_QUOTE_LEN: usize = 60;

/// The text around a snapshot that was not read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoredText(Vec<String>);

impl IgnoredText {
    pub(in super::super) fn add_before(&mut self, text: &[u8]) {
        self.add(text, "before");
    }

    pub(in super::super) fn add_after(&mut self, text: &[u8]) {
        self.add(text, "after");
    }

    pub(in super::super) fn extend(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    fn add(&mut self, text: &[u8], side: &str) {
        let unit = if text.len() == 1 { "byte" } else { "bytes" };
        if !text.is_empty() {
            self.0.push(format!("{} {unit} of text {side} the snapshot ({})", text.len(), quote(text)));
        }
    }

    /// Says where the text is and how it begins. Returns `None` if there is none.
    pub fn describe(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.0.join(", and "))
    }

    /// Returns a warning if there is any text.
    pub fn warning(&self, path: &Path) -> Option<String> {
        let text = self.describe()?;
        Some(format!(
            "{} has {text}. The text is ignored. Make the command that writes the file send its messages elsewhere",
            path.display()
        ))
    }
}

/// Quotes the start of the first line that is not empty.
pub(super) fn quote(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let line = text.trim_start().lines().next().unwrap_or_default();
    let start: String = line.chars().take(MAX_QUOTE_LEN).collect();
    let more = if start.len() < text.trim().len() { " ..." } else { "" };
    format!("'{}{more}'", start.replace(char::is_control, " "))
}

/// Returns whether a terminal could show these bytes: any charset, with colors and progress bars.
pub(in super::super) fn is_text(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| is_text_byte(*byte))
}

fn is_text_byte(byte: u8) -> bool {
    matches!(byte, 0x07..=0x0d | 0x1b | b' '..)
}

/// Returns the length of the text between the start of `head` and a snapshot, an archive or compressed data.
pub(in super::super) fn leading_len(head: &[u8]) -> usize {
    let text_len = head.iter().take(MAX_TEXT_LEN + MAX_SIGNATURE_TEXT).take_while(|byte| is_text_byte(**byte)).count();
    let begins_at = |offset: &usize| head.get(*offset..).is_some_and(has_signature);
    // The header of age consists of lines of text, with any number of recipients.
    let line_starts = head.iter().zip(1..text_len).filter(|(byte, _)| **byte == b'\n').map(|(_, next)| next);
    let near_end = text_len.saturating_sub(MAX_SIGNATURE_TEXT)..=text_len;
    let found = [0].into_iter().chain(line_starts).chain(near_end).find(begins_at);
    found.filter(|len| *len <= MAX_TEXT_LEN).unwrap_or(0)
}

/// Returns the last `len` bytes of `source`, and the number of bytes of text at their end.
pub(super) fn read_tail(source: &dyn ReadAt, len: u64) -> io::Result<(Vec<u8>, usize)> {
    let len = len.min(source.len());
    let mut tail = vec![0; usize::try_from(len).map_err(io::Error::other)?];
    source.read_exact_at(&mut tail, source.len() - len)?;
    let text_len = tail.iter().rev().take_while(|byte| is_text_byte(**byte)).count();
    Ok((tail, text_len))
}

/// Returns the text after the end marker of an uncompressed tar archive, or after the end record of a zip file.
pub(super) fn after_archive(archive: &dyn ReadAt) -> io::Result<Vec<u8>> {
    const ZIP_END_LEN: usize = 22;
    let (mut tail, text_len) = read_tail(archive, (MAX_TEXT_LEN + 2 * TAR_BLOCK) as u64)?;
    let text = tail.split_off(tail.len() - text_len);
    let is_zip = |end: &[u8; ZIP_END_LEN]| end.starts_with(b"PK\x05\x06") && end.ends_with(&[0, 0]);
    let has_ended = tail.ends_with(&[0; 2 * TAR_BLOCK]) || tail.last_chunk().is_some_and(is_zip);
    Ok(if has_ended && text_len <= MAX_TEXT_LEN { text } else { Vec::new() })
}

/// Returns the text after a database and its SHA-256.
pub(super) fn after_database(database: &dyn ReadAt, meta: &Meta) -> io::Result<Vec<u8>> {
    let page_size = u64::from(meta.page_size);
    let extra_len = database.len().saturating_sub(meta.high_water_mark.saturating_mul(page_size));
    if extra_len == 0 {
        return Ok(Vec::new());
    }
    let (tail, text_len) = read_tail(database, extra_len.min(MAX_TEXT_LEN as u64 + HASH_LEN))?;
    // The file of a member is longer than its pages in use. It ends at the last page boundary before the text.
    let rest_len = text_len as u64 + (database.len() - text_len as u64) % page_size;
    let start = usize::try_from(rest_len).ok().and_then(|len| tail.len().checked_sub(len));
    let rest = start.and_then(|start| tail.get(start..)).unwrap_or_default();
    let (hash, after_hash) = rest.split_at_checked(32).unwrap_or((rest, &[]));
    // Zeros are the end of a page, as in a second snapshot after the first. What follows them is its hash.
    if hash == [0; 32] {
        return Ok(Vec::new());
    }
    // Two of a hundred hashes consist of bytes that are text in some charset, but none is text in UTF-8.
    let is_utf8 = str::from_utf8(hash).err().is_none_or(|error| error.error_len().is_none());
    let text = if is_utf8 && is_text(hash) { rest } else { after_hash };
    Ok(if text.len() <= MAX_TEXT_LEN && is_text(text) { text.to_vec() } else { Vec::new() })
}
