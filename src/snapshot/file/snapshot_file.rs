//! Opens snapshot files of every format.

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bbolt::{FileSource, ReadAt};

use super::blocks::{BlockIndex, read_index};
use super::codec::Codec;
use super::content::{Content, HEAD_LEN, describe};
use super::decompressed_reader::DecompressedReader;
use super::format::SnapshotFileFormat;
use super::layout::{HASH_LEN, TAR_BLOCK, has_hash_trailer};
use super::mangled::IgnoredText;
use super::mangled::text::leading_len;
use super::manifest::Manifest;
use super::member_files::MemberFiles;
use super::origin::Origin;
use super::random_access::RandomAccessArchive;
use super::search::is_own_tar;
use super::size_limit::{check_len, needed_len};
use super::tar_reader;
use super::write_detector::WriteDetector;
use crate::base::error::{Error, Result, read_error};
use crate::base::progress::NoProgress;
#[cfg(feature = "client")]
use crate::storage::cloud::ObjectSource;
use crate::storage::disk::open_trusted;
use crate::storage::encryption::{DecryptedSource, Identities};
use crate::storage::{Arrival, Location};

/// An opened snapshot file whose format is known. The file is local or in an object store.
pub struct SnapshotFile {
    pub(super) path: PathBuf,
    /// The content of the file. If the file is encrypted, this is the decrypted content.
    pub(super) source: Arc<dyn ReadAt>,
    /// Private keys for encrypted entries.
    pub(super) identities: Identities,
    /// Length of the file in bytes. An encrypted file is longer than its content.
    pub(super) file_len: u64,
    /// The open file if it is an uncompressed database on this machine.
    pub(super) database_file: Option<File>,
    pub(super) format: SnapshotFileFormat,
    pub(super) layout: Layout,
    pub(super) origin: Origin,
    pub(super) member: Option<MemberFiles>,
    pub(super) snapshot_len: u64,
    /// Manifest and block index. `None` if the file has no block hashes.
    pub(super) blocks: Option<(Manifest, BlockIndex)>,
    pub(super) write_detector: WriteDetector,
}

/// How the database is stored in the decompressed content of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// The content is the database.
    Database,
    /// An archive of this program or of the old DC/OS tool.
    Archive,
    /// Any other archive, or more layers. The database must be searched. `wanted` is its number.
    Packed { wanted: Option<usize> },
    /// The content is a temporary copy of the database.
    Copy,
}

/// Format, lengths, hashes and manifest of a snapshot file. For an archive, they are known only after the extraction.
#[derive(Debug, Clone, PartialEq)]
pub struct SnapshotFileInfo {
    /// Format of the file.
    pub format: SnapshotFileFormat,
    /// Where the database comes from.
    pub origin: Origin,
    /// Length of the file in bytes.
    pub file_len: u64,
    /// Length of the database in bytes, without the SHA-256 that etcd appends.
    pub database_len: u64,
    /// SHA-256 that etcd appended to the database. `None` if the snapshot has none.
    pub trailer: Option<[u8; 32]>,
    /// SHA-256 of the database. `None` if it is unknown, because the file has no block hashes. Then the caller must
    /// compute it.
    pub sha256: Option<[u8; 32]>,
    /// Manifest of the archive. `None` if the archive has no manifest. The caller must compare the manifest with the
    /// database.
    pub manifest: Option<Manifest>,
}

impl SnapshotFileInfo {
    /// Returns a warning if a compressed archive has lost its footer. Every compressed archive with manifest version 2
    /// or later is written with a footer.
    pub fn footer_warning(&self) -> Option<&'static str> {
        let wrote_footer = self.manifest.as_ref().is_some_and(|manifest| manifest.format_version >= 2);
        let has_text = self.origin.ignored.describe().is_some();
        (wrote_footer && self.format.codec != Codec::None && self.sha256.is_none() && !has_text).then_some(
            "the end of the archive is corrupt, or another program has compressed the archive again; the snapshot is \
             complete, but only one thread can read it, so make a new backup",
        )
    }
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile").field("path", &self.path).field("format", &self.format).finish_non_exhaustive()
    }
}

impl SnapshotFile {
    /// Does the same as [`SnapshotFile::open`] for a location that is a file.
    pub(super) fn open_file(location: &Location, identities: &Identities) -> Result<Self> {
        let path = &location.to_path();
        #[cfg(feature = "client")]
        if let Some(object) = location.as_remote() {
            return Self::open_source(path, Arc::new(ObjectSource::open(object)?), identities);
        }
        if let Some(arrival) = Arrival::find(path) {
            return Self::open_source(path, arrival, identities);
        }
        // The state is read before the file is opened, because a write can change the length of the file.
        let write_detector = WriteDetector::new(path);
        // The error of this call comes first, because it says what the path is instead of a file.
        let file = open_regular(path)?;
        Ok(Self { write_detector: write_detector?, ..Self::from_file(&file, path, identities)? })
    }

    /// Does the same as [`SnapshotFile::open`] for an open file, but does not detect writes of other processes. If the
    /// file grows later, the new bytes are ignored. `name` is used in messages.
    pub fn from_file(file: &File, name: &Path, identities: &Identities) -> Result<Self> {
        let clone_file = || file.try_clone().map_err(Error::io("opening", name));
        let len = file.metadata().map_err(Error::io("reading", name))?.len();
        let opened = Self::open_source(name, Arc::new(FileSource::new(clone_file()?, len)), identities)?;
        let is_encrypted = opened.source.len() != opened.file_len;
        let database_file =
            (opened.format == SnapshotFileFormat::DATABASE && !is_encrypted).then(clone_file).transpose()?;
        Ok(Self { database_file, ..opened })
    }

    /// Opens a source that has no text before its first layer.
    pub(super) fn open_exact(path: &Path, source: Arc<dyn ReadAt>, identities: &Identities) -> Result<Self> {
        let file_len = source.len();
        let source = match DecryptedSource::try_open(path, &source, identities)? {
            Some(decrypted) => Arc::new(decrypted),
            None => source,
        };
        let reader = DecompressedReader::new(&*source, path, &NoProgress)?;
        let codec = reader.codec;
        let (head, damage) = reader.read_head(HEAD_LEN)?;
        let mut ignored = IgnoredText::default();
        ignored.add_before(head.get(..leading_len(&head)).unwrap_or_default());
        let layout = match Content::detect(&head) {
            _ if ignored.describe().is_some() => Layout::Packed { wanted: None },
            Some(Content::Database) => Layout::Database,
            Some(Content::Tar) if is_own_tar(&head) => Layout::Archive,
            Some(_) => Layout::Packed { wanted: None },
            None => {
                return Err(
                    damage.unwrap_or(Error::NotASnapshot { path: path.to_owned(), reason: describe(codec, &head) })
                );
            }
        };
        let (format, is_own) =
            (SnapshotFileFormat { codec, is_tar: layout != Layout::Database }, layout == Layout::Archive);
        let blocks = if is_own && format.is_indexed() {
            read_index(&*source, format.codec).map_err(|error| read_error(error, path))?
        } else {
            None
        };
        let announced_snapshot_len = if is_own { tar_reader::announced_len(&head) } else { None };
        if let Some(snapshot_len) = announced_snapshot_len {
            let database_len = needed_len(head.get(TAR_BLOCK..).unwrap_or_default());
            // If the start of the archive is truncated or can't be decompressed, the extraction reports this later.
            if database_len.is_some() || head.len() == HEAD_LEN {
                check_len(path, snapshot_len, database_len)?;
            }
        }
        let snapshot_len = announced_snapshot_len.unwrap_or_else(|| match format.codec {
            _ if matches!(layout, Layout::Packed { .. }) => 0,
            Codec::None => source.len(),
            _ => needed_len(&head).unwrap_or_default().max(source.len()),
        });
        let mut origin = Origin::new(format.extension());
        origin.ignore(&ignored, path);
        Ok(Self {
            path: path.to_owned(),
            source,
            identities: identities.clone(),
            file_len,
            database_file: None,
            format,
            layout,
            origin,
            member: None,
            snapshot_len,
            blocks,
            write_detector: WriteDetector::default(),
        })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the format of the file.
    pub fn format(&self) -> SnapshotFileFormat {
        self.format
    }

    /// Returns the manifest of an archive with a block index. Other archives must be extracted for it.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.blocks.as_ref().map(|(manifest, _)| manifest)
    }

    /// Returns where the database comes from. For another tool's archive, this is known after [`Self::unpack`].
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Adds the format, the length and the origin of this file to `info`, which describes [`Self::plain_file`].
    pub fn label(&self, info: SnapshotFileInfo) -> SnapshotFileInfo {
        SnapshotFileInfo { format: self.format, origin: self.origin.clone(), file_len: self.file_len, ..info }
    }

    /// Returns the detector for writes of other processes since the file was opened.
    pub(crate) fn write_detector(&self) -> &WriteDetector {
        &self.write_detector
    }

    /// Returns the length of the uncompressed snapshot in bytes. For a compressed database that is not in a tar
    /// archive, and before [`Self::unpack`], returns only a lower limit, because the length is not known yet.
    pub fn min_snapshot_len(&self) -> u64 {
        self.snapshot_len
    }

    /// Opens the archive for random access. Returns `None` if the file has no block index.
    pub fn random_access(&self) -> Option<RandomAccessArchive> {
        let (_, index) = self.blocks.as_ref()?;
        Some(RandomAccessArchive::new(Arc::clone(&self.source), index.clone()))
    }

    /// Returns the open file if it is an uncompressed database on this machine, which can be read in place. Returns
    /// `None` for all other files, whose database must be extracted first.
    pub fn plain_file(&self) -> Option<&File> {
        self.database_file.as_ref()
    }
}

/// Returns the file length, the database length and the stored SHA-256 (`trailer`) of an uncompressed snapshot.
/// Computes no hash, so `sha256` in the result is `None`. `path` is used only in error messages.
pub fn read_info(path: &Path, file: &File) -> Result<SnapshotFileInfo> {
    let read = || {
        let file_len = file.metadata()?.len();
        let (database_len, trailer) = read_trailer(file, file_len)?;
        let format = SnapshotFileFormat::DATABASE;
        let origin = Origin::new(format.extension());
        Ok(SnapshotFileInfo { format, origin, file_len, database_len, trailer, sha256: None, manifest: None })
    };
    read().map_err(Error::io("reading", path))
}

/// Returns the length of the database in a snapshot of `snapshot_len` bytes, and the SHA-256 at the end of the
/// snapshot.
pub(super) fn read_trailer(snapshot: &File, snapshot_len: u64) -> io::Result<(u64, Option<[u8; 32]>)> {
    if !has_hash_trailer(snapshot_len) {
        return Ok((snapshot_len, None));
    }
    let (database_len, mut trailer) = (snapshot_len - HASH_LEN, [0; 32]);
    snapshot.read_exact_at(&mut trailer, database_len)?;
    Ok((database_len, Some(trailer)))
}

fn open_regular(path: &Path) -> Result<File> {
    open_trusted(path).map_err(|error| {
        if error.kind() != io::ErrorKind::InvalidInput {
            return Error::io("opening", path)(error);
        }
        Error::NotASnapshot { path: path.to_owned(), reason: "it is not a regular file".to_owned() }
    })
}
