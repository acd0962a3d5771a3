//! Reads the entries of a tar archive from start to end. Only the entries that a backup writes are allowed.

use std::sync::Arc;

use tar::{EntryType, PaxExtensions};

use super::decompressed_reader::DecompressedReader;
use super::included::{Included, MAX_TAR_LEN};
use super::key_revisions;
use super::layout::{INCLUDED_ENTRY, KEY_REVISIONS_ENTRY, MANIFEST_ENTRY, SNAPSHOT_ENTRY, TAR_BLOCK, TAR_BLOCK_U64};
use super::mangled::text::{MAX_TEXT_LEN, is_text};
use super::manifest::{self, Manifest};
use super::tar_header::{self, MAX_PAX_LEN, TarHeader};
use crate::base::error::{Error, Result};
use crate::base::size::format_size;

/// Number of bytes that are read at once from an entry of a tar archive.
const CHUNK_LEN: usize = 1 << 20;

/// Maximum number of headers in a tar archive. A snapshot archive needs at most six.
const MAX_HEADERS: u32 = 64;

/// Maximum number of zero bytes after the end marker of a tar archive. Tar tools pad an archive with zero bytes, but
/// their padding is much shorter than this limit.
const MAX_PADDING_LEN: u64 = 16 << 20;

/// Callback that receives the bytes of a tar entry, in order.
pub(super) type EntrySink<'a> = dyn FnMut(&[u8]) -> Result<()> + 'a;

/// Length of an extracted snapshot in bytes, and the manifest of its archive if there is one.
pub(super) struct Extracted {
    pub(super) snapshot_len: u64,
    pub(super) manifest: Option<Manifest>,
    pub(super) included: Arc<Included>,
    /// Text after the end of the tar, and after the compressed data.
    pub(super) text_after: Vec<u8>,
    /// True if other files follow the snapshot, as in a tar that somebody has made by hand. They were not read.
    pub(super) has_other_files: bool,
}

/// Reads all entries of a tar archive, and passes the snapshot to `sink`. Data after the end of the tar is an error.
/// Errors contain an offset in the uncompressed tar.
pub(super) fn read_tar(reader: &mut DecompressedReader<'_>, sink: &mut EntrySink<'_>) -> Result<Extracted> {
    let (mut snapshot_len, mut manifest, mut pax_size) = (None, None, None);
    let (mut has_key_revisions, mut json, mut files) = (false, Vec::new(), None::<Vec<u8>>);
    for _ in 0..MAX_HEADERS {
        let offset = reader.position();
        let Some(block) = reader.read_tar_block()? else {
            return Err(reader.corrupt_error("truncated", "the tar ends without an end marker", offset));
        };
        if block == [0; TAR_BLOCK] {
            let text_after = [check_end(reader)?.as_slice(), reader.text_after()].concat();
            let reason = format!("the tar does not contain {SNAPSHOT_ENTRY}");
            let snapshot_len = snapshot_len.ok_or(Error::NotASnapshot { path: reader.path.to_owned(), reason })?;
            let has_other_files = manifest.is_none() && files.is_some();
            let included =
                manifest.as_ref().map(|manifest| Included::parse(manifest, &json, &files.unwrap_or_default()));
            let included =
                included.transpose().map_err(|defect| reader.corrupt_error(defect.code, defect.message, offset))?;
            let included = Arc::new(included.unwrap_or_default());
            return Ok(Extracted { snapshot_len, manifest, included, text_after, has_other_files });
        }
        let mut header =
            tar_header::parse_header(&block).map_err(|message| reader.corrupt_error("tar-header", message, offset))?;
        let bare_len = snapshot_len.filter(|_| manifest.is_none() && !has_key_revisions);
        let by_hand = bare_len.map(|snapshot_len| Extracted {
            snapshot_len,
            manifest: None,
            included: Arc::default(),
            text_after: Vec::new(),
            has_other_files: true,
        });
        if matches!(header.entry_type, EntryType::XHeader | EntryType::XGlobalHeader) {
            let records = read_entry(reader, &header, MAX_PAX_LEN)?;
            pax_size = match parse_pax_size(&records) {
                Ok(size) => size,
                Err(message) => return by_hand.ok_or_else(|| reader.corrupt_error("tar-header", message, offset)),
            };
            continue;
        }
        header.size = pax_size.take().unwrap_or(header.size);
        let name = header.name.strip_prefix(b"./").unwrap_or(&header.name);
        if header.entry_type.is_file() && name == SNAPSHOT_ENTRY.as_bytes() && snapshot_len.is_none() {
            copy_entry(reader, &header, sink)?;
            snapshot_len = Some(header.size);
        } else if header.entry_type.is_file() && name == MANIFEST_ENTRY.as_bytes() && manifest.is_none() {
            json = read_entry(reader, &header, manifest::MAX_LEN)?;
            let parsed = manifest::parse_manifest(&json);
            manifest = Some(parsed.map_err(|defect| reader.corrupt_error(defect.code, defect.message, offset))?);
        } else if header.entry_type.is_file() && name == KEY_REVISIONS_ENTRY.as_bytes() && !has_key_revisions {
            // The key revision table is skipped, because only random access needs it.
            check_size(reader, &header, key_revisions::MAX_LEN)?;
            copy_entry(reader, &header, &mut |_| Ok(()))?;
            has_key_revisions = true;
        } else if header.entry_type.is_file() && name == INCLUDED_ENTRY.as_bytes() && files.is_none() {
            files = Some(read_entry(reader, &header, MAX_TAR_LEN)?);
        } else {
            let is_snapshot_archive = snapshot_len.is_some() || manifest.is_some();
            let by_hand = by_hand.filter(|_| is_ordinary(&header, name));
            return by_hand.ok_or_else(|| unexpected_entry(reader, is_snapshot_archive, &header, offset));
        }
    }
    let message = format!("the tar has more than {MAX_HEADERS} headers");
    Err(reader.corrupt_error("tar-header", message, reader.position()))
}

/// Returns whether an entry is a file or a directory that `tar` would unpack next to the snapshot.
fn is_ordinary(header: &TarHeader, name: &[u8]) -> bool {
    let mut parts = name.split(|byte| *byte == b'/');
    let is_inside = !parts.clone().any(|part| part == b"..");
    let is_new = parts.next().is_some_and(|first| !first.is_empty() && first != SNAPSHOT_ENTRY.as_bytes());
    let kind = header.entry_type;
    let is_plain = kind.is_file() || kind.is_dir() || kind.is_gnu_longname() || kind.is_gnu_sparse();
    is_inside && is_new && is_plain && name != MANIFEST_ENTRY.as_bytes()
}

/// Returns the size of the snapshot in its tar header. Returns `None` if the first entry is not the snapshot.
pub(super) fn announced_len(tar_start: &[u8]) -> Option<u64> {
    let header = tar_header::parse_header(tar_start.first_chunk()?).ok()?;
    (header.name.strip_prefix(b"./").unwrap_or(&header.name) == SNAPSHOT_ENTRY.as_bytes()).then_some(header.size)
}

/// Returns the size that a PAX header gives to the next tar entry, or `None` if it contains no size. Some tar tools
/// write a PAX header before files over 8 GiB.
///
/// A PAX header with a file name or a sparse map is an error, because no tar tool needs one for a snapshot.
fn parse_pax_size(records: &[u8]) -> std::result::Result<Option<u64>, String> {
    let mut size = None;
    for record in PaxExtensions::new(records) {
        let record = record.map_err(|error| format!("a PAX record is malformed: {error}"))?;
        match record.key_bytes() {
            b"size" => {
                let number = record.value().ok().and_then(|value| value.parse().ok());
                let number = number.filter(|size| i64::try_from(*size).is_ok());
                size = Some(number.ok_or("the size in a PAX record is not a valid number")?);
            }
            key if key == b"path" || key.starts_with(b"GNU.sparse.") => {
                return Err(format!("the PAX record \"{}\" is not supported", key.escape_ascii()));
            }
            // Other PAX records (for example times, owners and comments) do not change the content of a tar entry.
            _ => {}
        }
    }
    Ok(size)
}

/// Creates the error for a tar entry that is unknown or occurs twice. `is_snapshot_archive` is true if a snapshot or a
/// manifest comes before the entry. Then the archive is damaged or forged.
fn unexpected_entry(
    reader: &DecompressedReader<'_>,
    is_snapshot_archive: bool,
    header: &TarHeader,
    header_offset: u64,
) -> Error {
    let mut name = header.name.escape_ascii().to_string();
    name.truncate(100);
    let kind = if header.entry_type.is_file() { "a file" } else { "not a regular file" };
    if !is_snapshot_archive {
        let reason = format!("the tar contains \"{name}\" ({kind}) instead of {SNAPSHOT_ENTRY}");
        return Error::NotASnapshot { path: reader.path.to_owned(), reason };
    }
    reader.corrupt_error("tar-entry", format!("unexpected tar entry \"{name}\" ({kind})"), header_offset)
}

fn check_size(reader: &DecompressedReader<'_>, header: &TarHeader, max_size: u64) -> Result<()> {
    if header.size <= max_size {
        return Ok(());
    }
    let name = header.name.escape_ascii();
    let message = format!(
        "\"{name}\" in the tar has {}, which is above the limit of {}",
        format_size(header.size),
        format_size(max_size)
    );
    Err(reader.corrupt_error("tar-entry", message, reader.position()))
}

/// Reads the content of a small tar entry into memory. A forged size in the tar header can't cause a large allocation.
fn read_entry(reader: &mut DecompressedReader<'_>, header: &TarHeader, max_size: u64) -> Result<Vec<u8>> {
    check_size(reader, header, max_size)?;
    let mut content = Vec::new();
    copy_entry(reader, header, &mut |part| {
        content.extend_from_slice(part);
        Ok(())
    })?;
    Ok(content)
}

/// Passes the content of a tar entry to `sink`.
fn copy_entry(reader: &mut DecompressedReader<'_>, header: &TarHeader, sink: &mut EntrySink<'_>) -> Result<()> {
    let mut rest = header.size;
    let mut buffer = vec![0; CHUNK_LEN.min(usize::try_from(rest).unwrap_or(CHUNK_LEN))];
    while rest > 0 {
        buffer.truncate(usize::try_from(rest).unwrap_or(CHUNK_LEN));
        if reader.fill(&mut buffer)? < buffer.len() {
            let name = header.name.escape_ascii();
            let message = format!("the tar ends in the middle of {name}, which has {}", format_size(header.size));
            return Err(reader.corrupt_error("truncated", message, reader.position()));
        }
        sink(&buffer)?;
        rest -= buffer.len() as u64;
    }
    skip_padding(reader, header.size)
}

/// Reads the padding after a tar entry, which fills the entry's last 512-byte block. Bytes other than zero are an
/// error.
fn skip_padding(reader: &mut DecompressedReader<'_>, entry_size: u64) -> Result<()> {
    let offset = reader.position();
    let mut padding = [0; TAR_BLOCK];
    let len = usize::try_from(entry_size.wrapping_neg() % TAR_BLOCK_U64).unwrap_or_default();
    let padding = padding.get_mut(..len).unwrap_or_default();
    if reader.fill(padding)? < len {
        return Err(reader.corrupt_error("truncated", "the tar ends in the padding after an entry", offset));
    }
    if padding.iter().any(|byte| *byte != 0) {
        return Err(reader.corrupt_error("tar-padding", "the padding after a tar entry is not zero", offset));
    }
    Ok(())
}

/// Checks the end of a tar archive after its first zero block. A second zero block must follow, and after it only zero
/// bytes and text, which is returned.
fn check_end(reader: &mut DecompressedReader<'_>) -> Result<Vec<u8>> {
    let start = reader.position();
    match reader.read_tar_block()? {
        Some(block) if block == [0; TAR_BLOCK] => {}
        Some(_) => {
            return Err(reader.corrupt_error("tar-trailing", "there is data after the end of the tar", start));
        }
        None => {
            return Err(reader.corrupt_error("truncated", "the tar ends in the middle of its end marker", start));
        }
    }
    let mut buffer = vec![0; CHUNK_LEN];
    loop {
        let offset = reader.position();
        let count = reader.fill(&mut buffer)?;
        let read = buffer.get(..count).unwrap_or_default();
        let rest = read.get(read.iter().take_while(|byte| **byte == 0).count()..).unwrap_or_default();
        let is_last = count < CHUNK_LEN && rest.len() <= MAX_TEXT_LEN && is_text(rest);
        if !(is_last || rest.is_empty()) || offset - start > MAX_PADDING_LEN {
            return Err(reader.corrupt_error("tar-trailing", "there is data after the end of the tar", offset));
        }
        if is_last {
            return Ok(rest.to_vec());
        }
    }
}
