//! Searches the zip files, tar files and nested layers of other tools for a database of etcd.
//!
//! Entries are recognized by their content. Names only rank the databases, and join a member's database with its WAL.
//! Nothing is unpacked by its name: each copy is a temporary file without a name.
//!
//! | module | job |
//! |---|---|
//! | `tar_entries`, `zip_entries` | read one container |
//! | `meter` | limits the unpacked bytes |
//! | `findings` | chooses one database |

mod findings;
mod meter;
mod tar_entries;
mod zip_entries;

use std::cell::Cell;
use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bbolt::{FileSource, ReadAt};

pub(super) use self::findings::{Chosen, Findings};
use self::findings::{MAX_SEGMENTS, Rank, is_image};
use self::meter::{Meter, Tracked};
use self::tar_entries::TarEntries;
use super::codec::Codec;
use super::content::{Content, HEAD_LEN, SQLITE_MAGIC, describe, find_advice};
use super::decompressed_reader::{DecompressedReader, SourceReader, from_io_error};
use super::layout::{INCLUDED_ENTRY, KEY_REVISIONS_ENTRY, MANIFEST_ENTRY, SNAPSHOT_ENTRY, has_hash_trailer};
use super::mangled::hides_snapshot;
use super::mangled::text::leading_len;
use super::member_files::lacks_keys;
use super::size_limit::{TOO_LARGE, check_len, check_ratio, needed_len};
use crate::base::error::{Error, Result};
use crate::base::progress::{NoProgress, Progress};
use crate::storage::disk::create_unnamed;
use crate::storage::encryption::{DecryptedSource, Identities};

/// Maximum number of layers around a database. Each container, compression and inner encryption is one layer.
const MAX_LAYERS: usize = 5;

/// Maximum number of databases in a file.
const MAX_DATABASES: usize = 1000;

/// Maximum number of characters of a name. A longer name loses its start.
const MAX_NAME_LEN: usize = 1024;

/// A file that is searched.
pub(super) struct Request<'a> {
    pub(super) path: &'a Path,
    pub(super) source: Arc<dyn ReadAt>,
    pub(super) identities: &'a Identities,
    /// The number of the wanted database, if the user has chosen one.
    pub(super) wanted: Option<usize>,
}

impl<'a> Request<'a> {
    /// Reads the file once, and makes its copies in `temp_dir`.
    pub(super) fn run(&self, temp_dir: &Path, progress: &dyn Progress) -> Result<Findings<'a>> {
        let (path, file) = (self.path, Tracked::new(Arc::clone(&self.source)));
        let (meter, mut findings) = (Meter::new(path, &file, progress), Findings::new(path, self.wanted));
        let mut search = Search {
            path,
            identities: self.identities,
            temp_dir,
            meter: &meter,
            findings: &mut findings,
            databases_len: Cell::new(0),
        };
        match search.read_file(&file, &Place { name: "", len: Some(file.len()), layers: 0 }) {
            Ok(()) => Ok(findings),
            Err(error) => Err(findings.explain(error)),
        }
    }
}

/// Returns whether a tar archive begins like one of ours or of the old DC/OS tool, or is too damaged to tell.
pub(super) fn is_own_tar(mut head: &[u8]) -> bool {
    let mut tar = TarEntries::new(&mut head, Path::new(""));
    let entry = match tar.next_entry() {
        Ok(Some(entry)) if tar.is_simple => entry,
        _ => return tar.is_simple,
    };
    let mut start = [0; 32];
    match str::from_utf8(entry.name.strip_prefix(b"./").unwrap_or(&entry.name)) {
        Ok(SNAPSHOT_ENTRY | KEY_REVISIONS_ENTRY) => true,
        Ok(MANIFEST_ENTRY) => {
            tar.read_exact(&mut start).is_ok() && String::from_utf8_lossy(&start).contains("\"format_version\"")
        }
        _ => false,
    }
}

/// Where a stream is in the file.
#[derive(Clone, Copy)]
struct Place<'a> {
    /// The names of the entries around the stream, joined by slashes.
    name: &'a str,
    /// The length that a header has announced.
    len: Option<u64>,
    layers: usize,
}

struct Search<'a, 'f> {
    path: &'a Path,
    identities: &'a Identities,
    temp_dir: &'a Path,
    meter: &'a Meter<'a>,
    findings: &'a mut Findings<'f>,
    /// Number of bytes of all databases so far, also of damaged ones and those of other programs. They share one limit.
    databases_len: Cell<u64>,
}

impl Search<'_, '_> {
    /// Searches a file with random access.
    fn read_file(&mut self, source: &dyn ReadAt, place: &Place<'_>) -> Result<()> {
        let open = || self.meter.wrap(SourceReader { source, path: self.path, offset: 0 });
        if Content::detect(&self.read_chunk(&mut open(), 4)?) == Some(Content::Zip) {
            if place.name.is_empty() {
                self.findings.add_layer(Content::Zip, Codec::None);
            }
            return self.read_zip(source, &self.enter(place)?);
        }
        self.read_stream(&mut BufReader::with_capacity(HEAD_LEN, open()), place)
    }

    /// Searches a stream. If it is of no interest, only its start is read.
    fn read_stream(&mut self, input: &mut dyn Read, place: &Place<'_>) -> Result<()> {
        let head = self.read_chunk(input, HEAD_LEN as u64)?;
        if let Some(start) = Some(leading_len(&head)).filter(|len| *len > 0 && place.name.is_empty()) {
            return self.read_stream(&mut head.get(start..).unwrap_or_default().chain(input), place);
        }
        let input = &mut head.as_slice().chain(input);
        let content = Content::detect(&head);
        if let Some(content) = content.filter(|_| place.name.is_empty()) {
            self.findings.add_layer(content, Codec::detect(&head));
        }
        match content {
            Some(Content::Database) => self.add_database(input, &head, place),
            Some(Content::Tar) => self.read_tar(input, &self.enter(place)?),
            Some(Content::Compressed) => {
                let inner = self.enter(place)?;
                let mut content = DecompressedReader::from_stream(input, 0, self.path, &NoProgress)?;
                self.read_stream(&mut self.meter.wrap(&mut content), &inner)?;
                if place.name.is_empty() {
                    self.findings.ignored.add_after(content.text_after());
                }
                Ok(())
            }
            Some(Content::Zip) => {
                let inner = self.enter(place)?;
                self.read_zip(&self.copy(input, place)?, &inner)
            }
            Some(Content::Encrypted) => {
                let inner = self.enter(place)?;
                let copy: Arc<dyn ReadAt> = Arc::new(self.copy(input, place)?);
                let decrypted = DecryptedSource::try_open(self.path, &copy, self.identities)?;
                decrypted.map_or(Ok(()), |decrypted| self.read_file(&decrypted, &inner))
            }
            None if place.name.is_empty() => Err(self.refuse(describe(Codec::None, &head))),
            None if hides_snapshot(&head) => {
                Err(self.refuse("it begins with text, or is encoded as text; unpack it, and pass that file".to_owned()))
            }
            None => match find_advice(&head).map(|advice| self.refuse(advice.to_owned())) {
                Some(error) if head.starts_with(SQLITE_MAGIC) => {
                    self.findings.hint = Some((place.name.to_owned(), error));
                    Ok(())
                }
                advice => advice.map_or(Ok(()), Err),
            },
        }
    }

    fn read_tar(&mut self, input: &mut dyn Read, place: &Place<'_>) -> Result<()> {
        let mut tar = TarEntries::new(input, self.path);
        while let Some(entry) = tar.next_entry()? {
            let name = &join(place.name, &entry.name);
            let inner = Place { name, len: Some(entry.len), ..*place };
            match entry.link {
                Some(target) => self.add_link(name, &join(place.name, &target))?,
                // An included file is never the snapshot, and must not reach a temporary file.
                None if entry.name == INCLUDED_ENTRY.as_bytes() => {}
                None if entry.is_sparse => self.read_entry(Ok(&mut self.meter.wrap(&mut tar)), &inner)?,
                None => self.read_entry(Ok(&mut tar), &inner)?,
            }
            if self.findings.is_complete() {
                break;
            }
            self.meter.check(tar.unread_len())?;
        }
        Ok(())
    }

    fn read_zip(&mut self, source: &dyn ReadAt, place: &Place<'_>) -> Result<()> {
        zip_entries::visit(source, self.path, &mut |entry| {
            let inner = Place { name: &join(place.name, entry.name), len: Some(entry.len), ..*place };
            match entry.content {
                Ok(content) => self.read_entry(Ok(&mut self.meter.wrap(content)), &inner)?,
                Err(error) => self.read_entry(Err(error), &inner)?,
            }
            Ok(!self.findings.is_complete())
        })
    }

    /// Searches an entry. An error about its content does not end the search.
    fn read_entry(&mut self, content: Result<&mut dyn Read>, place: &Place<'_>) -> Result<()> {
        self.findings.add_name(place.name);
        if is_image(place.name) && self.findings.best_rank() > Some(Rank::Minor) {
            return Ok(());
        }
        let read = if is_segment(place.name) {
            self.add_segment(place.name, |search| content.and_then(|content| search.copy(content, place)))
        } else {
            content.and_then(|content| self.read_stream(content, place))
        };
        match read {
            Err(error) if is_about_entry(&error) => self.findings.add_unread(place.name, error),
            other => other?,
        }
        self.meter.check(0)
    }

    fn add_database(&mut self, input: &mut dyn Read, head: &[u8], place: &Place<'_>) -> Result<()> {
        if self.findings.databases.len() == MAX_DATABASES {
            let path = self.path.display();
            return Err(Error::invalid_argument(format!(
                "{path} holds more than {MAX_DATABASES} databases; unpack it first"
            )));
        }
        let (needed, earlier_len) = (needed_len(head), self.databases_len.get());
        let check = |len: u64| {
            check_len(self.path, len, needed)?;
            check_ratio(self.path, len.saturating_add(earlier_len), self.meter.file_len())
        };
        check(place.len.unwrap_or_default())?;
        // Each layer has counted the bytes of the database. Those that it needs are given back.
        let credited = Cell::new(0);
        let check = |len: u64| {
            let used = len.min(needed.unwrap_or_default().saturating_mul(2));
            self.meter.allow((used - credited.replace(used)) * (place.layers as u64 + 1));
            self.databases_len.set(earlier_len + len);
            check(len)
        };
        let (len, copy) = match self.write_copy(input, &check) {
            // A database outside of an archive is all that the file has, so its defects are the best explanation.
            Ok(copy) if !place.name.is_empty() && is_other_database(&copy) => return Ok(()),
            Ok(copy) => (copy.len(), Ok(self.clone_file(copy.file())?)),
            Err(error) if is_about_entry(&error) => (place.len.unwrap_or_default(), Err(error)),
            Err(error) => return Err(error),
        };
        self.findings.add_database(place.name.to_owned(), len, copy);
        Ok(())
    }

    /// Keeps a WAL segment. One that can't be read is kept as an empty file, so that the WAL counts as damaged.
    fn add_segment(&mut self, name: &str, copy: impl FnOnce(&Self) -> Result<FileSource>) -> Result<()> {
        if self.findings.segments.len() < MAX_SEGMENTS {
            let file = match copy(self) {
                Err(error) if is_about_entry(&error) => self.create_file()?,
                copy => self.clone_file(copy?.file())?,
            };
            self.findings.segments.push((name.to_owned(), file));
        }
        Ok(())
    }

    /// Adds a hard link. It matters only as a file of a data directory, because the content was already searched.
    fn add_link(&mut self, name: &str, target: &str) -> Result<()> {
        if is_segment(name) {
            return self.add_segment(name, |search| {
                let known = search.findings.segments.iter().rfind(|(known, _)| known == target);
                let file = known.map_or_else(|| search.create_file(), |(_, file)| search.clone_file(file))?;
                Ok(FileSource::new(file, 0))
            });
        }
        let found = self.findings.databases.iter_mut().rfind(|found| found.name == target);
        if let Some(found) = found.filter(|_| Rank::of(name) > Rank::of(target)) {
            name.clone_into(&mut found.name);
        }
        Ok(())
    }

    /// Returns the place inside of one more layer.
    fn enter<'p>(&self, place: &Place<'p>) -> Result<Place<'p>> {
        if place.layers == MAX_LAYERS {
            return Err(self.refuse(format!(
                "it has more than {MAX_LAYERS} layers of archives and compression, which is the limit; unpack the outer \
                 ones first"
            )));
        }
        Ok(Place { name: place.name, len: None, layers: place.layers + 1 })
    }

    /// Copies a stream that is no database.
    fn copy(&self, input: &mut dyn Read, place: &Place<'_>) -> Result<FileSource> {
        self.meter.check(place.len.unwrap_or_default())?;
        self.write_copy(input, &|_| Ok(()))
    }

    /// Copies a stream into a temporary file, with holes for zeros. `check` gets the growing length.
    fn write_copy(&self, input: &mut dyn Read, check: &dyn Fn(u64) -> Result<()>) -> Result<FileSource> {
        let (file, mut len) = (self.create_file()?, 0);
        let write_error = |error| Error::io("writing a temporary file in", self.temp_dir)(error);
        let zeros = vec![0; HEAD_LEN];
        loop {
            let chunk = self.read_chunk(input, HEAD_LEN as u64)?;
            if chunk.is_empty() {
                return file.set_len(len).map_err(write_error).map(|()| FileSource::new(file, len));
            }
            if chunk != zeros {
                file.write_all_at(&chunk, len).map_err(write_error)?;
            }
            len += chunk.len() as u64;
            check(len)?;
        }
    }

    fn read_chunk(&self, input: &mut dyn Read, max_len: u64) -> Result<Vec<u8>> {
        let mut chunk = Vec::with_capacity(usize::try_from(max_len).unwrap_or_default());
        let read = input.take(max_len).read_to_end(&mut chunk);
        read.map(|_| chunk).map_err(|error| from_io_error(error, self.path, self.meter.offset()))
    }

    fn create_file(&self) -> Result<File> {
        create_unnamed(self.temp_dir).map_err(Error::io("making a temporary file in", self.temp_dir))
    }

    fn clone_file(&self, file: &File) -> Result<File> {
        file.try_clone().map_err(Error::io("opening a temporary file in", self.temp_dir))
    }

    fn refuse(&self, reason: String) -> Error {
        Error::NotASnapshot { path: self.path.to_owned(), reason }
    }
}

/// Returns whether other entries can still be read after an error. Damage of an outer layer is reported again.
fn is_about_entry(error: &Error) -> bool {
    match error {
        Error::Corrupt { defects, .. } => defects.iter().all(|defect| defect.code != TOO_LARGE),
        other => matches!(other, Error::NotASnapshot { .. } | Error::NoKey { .. }),
    }
}

/// Returns whether a file is the intact database of another program that uses bbolt, such as containerd.
fn is_other_database(copy: &FileSource) -> bool {
    !has_hash_trailer(copy.len()) && lacks_keys(copy)
}

fn is_segment(name: &str) -> bool {
    let mut parts = name.rsplit('/');
    let stem = parts.next().and_then(|file| file.strip_suffix(".wal"));
    // macOS stores the attributes of a file as `._NAME`.
    stem.is_some_and(|stem| !stem.starts_with('.')) && parts.next() == Some("wal")
}

/// Returns the name of an entry as printable text, after the name of its container. Zip files of Windows can have
/// backslashes between directories.
fn join(container: &str, name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name.get(name.len().saturating_sub(MAX_NAME_LEN)..).unwrap_or_default());
    let name = name.replace('\\', "/").replace(char::is_control, "\u{fffd}");
    let name = name.trim_start_matches("./");
    if container.is_empty() && !name.is_empty() {
        return name.to_owned();
    }
    format!("{container}/{}", name.trim_start_matches('/'))
}
