//! Gives access to the bytes of the database in a snapshot file of any format.
//!
//! An archive with a block index is read in place, as long as this is fast. It is slow if etcd has reused freed pages,
//! as it does after each compaction. Then the pages with neighboring revisions are in different blocks, and a whole
//! block is decompressed for almost every page. So a long read extracts such an archive into a temporary file.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;

use bbolt::{FileSource, ReadAt};

use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::size::format_size;
use crate::base::threads::is_cancelled;
use crate::snapshot::file::{Origin, RandomAccessArchive, SnapshotFile, read_info};
use crate::snapshot::verify::{check_file_hash, extract_to_temp, with_temp_file};
use crate::storage::disk::free_space;

/// Storage from which the pages of an open database are read.
#[derive(Debug)]
pub(super) enum DatabaseStorage {
    /// An uncompressed database file: the opened file, or a temporary copy of the database in a compressed file.
    File(FileSource),
    /// An archive with a block index.
    Archive(Box<ArchiveStorage>),
}

/// Result of [`DatabaseStorage::open`].
pub(super) struct OpenedStorage {
    pub(super) storage: DatabaseStorage,
    /// True if etcd's SHA-256 follows the database in the file.
    pub(super) has_hash_trailer: bool,
    pub(super) origin: Origin,
    pub(super) warnings: Problems,
}

impl DatabaseStorage {
    /// Opens the database in `snapshot_file` for reading. Returns a warning if the database had to be extracted into a
    /// temporary file, and a second one if the reason is a lost footer.
    pub(super) fn open(snapshot_file: SnapshotFile, progress: &dyn Progress) -> Result<OpenedStorage> {
        let snapshot_file = snapshot_file.unpack(progress)?;
        let origin = snapshot_file.origin().clone();
        if let Some(file) = snapshot_file.plain_file() {
            let path = snapshot_file.path();
            if snapshot_file.is_copy() {
                check_file_hash(path, file, progress)?;
            }
            let info = read_info(path, file)?;
            let file = file.try_clone().map_err(Error::io("opening", path))?;
            let storage = Self::File(FileSource::new(file, info.database_len));
            let warnings = Problems::of(ProblemId::FileDamaged, (!info.database_len.is_multiple_of(512)).then(|| {
                format!(
                    "{} has a length that no snapshot has: it was truncated, or data was appended, as by '>>'. Only the \
                     database at its start is read. 'dcos-etcdctl verify' says more",
                    path.display()
                )
            }));
            return Ok(OpenedStorage { storage, has_hash_trailer: info.trailer.is_some(), origin, warnings });
        }
        if let Some(blocks) = snapshot_file.random_access() {
            let archive = ArchiveStorage {
                snapshot_file,
                blocks,
                is_extraction_started: false.into(),
                extracted: OnceLock::new(),
            };
            let storage = Self::Archive(Box::new(archive));
            return Ok(OpenedStorage { storage, has_hash_trailer: true, origin, warnings: Problems::default() });
        }
        let (file, extracted) = extract_to_temp(&snapshot_file, progress)?;
        let mut warnings = Problems::of(
            ProblemId::TemporaryCopy,
            [format!(
                "{} can't be read in parts, so it was copied to a temporary file of {} that exists until it is closed",
                snapshot_file.path().display(),
                format_size(file.len())
            )],
        );
        warnings.push_each(ProblemId::FileDamaged, extracted.footer_warning().map(str::to_owned));
        let (has_hash_trailer, origin) = (extracted.trailer.is_some(), extracted.origin);
        Ok(OpenedStorage { storage: Self::File(file), has_hash_trailer, origin, warnings })
    }

    /// Returns the archive that contains the database, or `None` if the file has no block index.
    pub(super) fn archive(&self) -> Option<&RandomAccessArchive> {
        match self {
            Self::File(_) => None,
            Self::Archive(archive) => Some(&archive.blocks),
        }
    }

    /// Returns whether the database is read from an archive that is not extracted.
    pub(super) fn reads_archive(&self) -> bool {
        matches!(self, Self::Archive(archive) if archive.extracted.get().is_none())
    }

    /// Extracts an archive if reading it in place has become slow. A long read calls this between its parts.
    ///
    /// # Errors
    /// [`Error::Interrupted`].
    pub(super) fn maybe_extract(&self, progress: &dyn Progress) -> Result<()> {
        match self {
            Self::Archive(archive) if archive.blocks.is_slow() => archive.extract_once(progress),
            _ => Ok(()),
        }
    }

    /// Extracts an archive if reading `count` entries at random places would be slow in place.
    ///
    /// # Errors
    /// [`Error::Interrupted`].
    pub(super) fn expect_reads(&self, count: u64, progress: &dyn Progress) -> Result<()> {
        match self {
            Self::Archive(archive) if archive.blocks.would_be_slow(count) => archive.extract_once(progress),
            _ => Ok(()),
        }
    }

    fn source(&self) -> &dyn ReadAt {
        match self {
            Self::File(file) => file,
            Self::Archive(archive) => archive.extracted.get().map_or(&archive.blocks, |file| file),
        }
    }
}

impl ReadAt for DatabaseStorage {
    fn len(&self) -> u64 {
        self.source().len()
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.source().read_exact_at(buf, offset)
    }
}

/// An archive that is read in place until it is extracted.
#[derive(Debug)]
pub(super) struct ArchiveStorage {
    snapshot_file: SnapshotFile,
    blocks: RandomAccessArchive,
    /// Stays true after the extraction has succeeded or failed, but not after it was cancelled.
    is_extraction_started: AtomicBool,
    /// The database in an unnamed temporary file.
    extracted: OnceLock<FileSource>,
}

impl ArchiveStorage {
    /// Extracts the database into a temporary file. Other threads don't wait for the extraction, but read the archive in
    /// place in the meantime.
    ///
    /// If there is no space or a block is damaged, the archive is still read in place. Then a damaged block causes an
    /// error only if it is needed.
    ///
    /// # Errors
    /// [`Error::Interrupted`]. The next call starts the extraction again.
    fn extract_once(&self, progress: &dyn Progress) -> Result<()> {
        if self.is_extraction_started.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        match self.extract(progress) {
            Ok(file) => drop(self.extracted.set(file)),
            // A cancelled request to an object store ends with an I/O error.
            Err(error) if matches!(error, Error::Interrupted) || is_cancelled() => {
                self.is_extraction_started.store(false, Ordering::Relaxed);
                return Err(Error::Interrupted);
            }
            Err(_) => {}
        }
        Ok(())
    }

    fn extract(&self, progress: &dyn Progress) -> Result<FileSource> {
        let database_len = self.blocks.len();
        with_temp_file(self.snapshot_file.path(), |temp_file, dir| {
            // The copy gets at most half of the free space, because an etcd may use the same disk.
            if free_space(dir)?.is_some_and(|free| database_len > free / 2) {
                return Err(Error::io("making a temporary file in", dir)(io::ErrorKind::StorageFull.into()));
            }
            let (unused_hashable_len, _) = channel();
            self.snapshot_file.extract(temp_file, &unused_hashable_len, progress)?;
            let file = temp_file.try_clone().map_err(Error::io("opening a temporary file in", dir))?;
            Ok(FileSource::new(file, database_len))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::sync::{Arc, LazyLock};

    use super::*;
    use crate::base::progress::{CancelAtOnce, NoProgress};
    use crate::snapshot::compose::{KeyChange, make_snapshot};
    use crate::snapshot::file::tests::archive_with_key_revisions;
    use crate::snapshot::file::{Codec, KeyRevisionCollector, hash_key};
    use crate::snapshot::read::{HashKvVariant, KeyRange, SnapshotReader};
    use crate::storage::Location;
    use crate::storage::encryption::Identities;

    const PAGE_SIZE: usize = 4096;
    /// Number of keys in the test snapshot. It has 40 MiB, and doesn't fit into the cache of blocks.
    const KEYS: u32 = 20_000;

    static SNAPSHOT: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db");
        let change = |key: u32| KeyChange { key: key.to_be_bytes().to_vec(), value: Some(vec![b'v'; 1900]) };
        make_snapshot(&path, &(0..KEYS).map(change).collect::<Vec<_>>()).unwrap();
        fs::read(path).unwrap()
    });
    static SCATTERED_ARCHIVE: LazyLock<Vec<u8>> = LazyLock::new(|| make_archive(&scatter_leaf_pages(&SNAPSHOT)));

    /// Moves neighboring leaf pages far apart, as in a database whose freed pages etcd has reused.
    fn scatter_leaf_pages(snapshot: &[u8]) -> Vec<u8> {
        let number = |offset: usize, len: usize| {
            snapshot[offset..offset + len].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
        };
        let is_branch = |page: usize| number(page * PAGE_SIZE + 8, 2) == 1;
        let list_child_id_offsets =
            |page: usize| (0..number(page * PAGE_SIZE + 10, 2)).map(move |index| page * PAGE_SIZE + 24 + 16 * index);
        let branches = (2..snapshot.len() / PAGE_SIZE).filter(|page| is_branch(*page));
        let id_offsets_by_leaf: BTreeMap<_, _> = branches
            .flat_map(list_child_id_offsets)
            .map(|id_offset| (number(id_offset, 8), id_offset))
            .filter(|(child, _)| !is_branch(*child))
            .collect();
        let mut new_pages: Vec<_> = id_offsets_by_leaf.keys().copied().collect();
        new_pages.sort_by_key(|page| page % 256);

        let mut scattered = snapshot.to_vec();
        for ((old_page, id_offset), new_page) in id_offsets_by_leaf.into_iter().zip(new_pages) {
            scattered[new_page * PAGE_SIZE..][..PAGE_SIZE]
                .copy_from_slice(&snapshot[old_page * PAGE_SIZE..][..PAGE_SIZE]);
            for offset in [new_page * PAGE_SIZE, id_offset] {
                scattered[offset..][..8].copy_from_slice(&(new_page as u64).to_le_bytes());
            }
        }
        scattered
    }

    fn make_archive(snapshot: &[u8]) -> Vec<u8> {
        let mut table = KeyRevisionCollector::default();
        (0..KEYS).for_each(|key| table.add_entry(hash_key(&key.to_be_bytes()), i64::from(key) + 2));
        archive_with_key_revisions(Codec::Zstd, snapshot, table, 0)
    }

    fn open(snapshot_file: &[u8]) -> Arc<SnapshotReader> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, snapshot_file).unwrap();
        Arc::new(
            SnapshotReader::open_snapshot(&Location::local(file.path()), &Identities::default(), &NoProgress).unwrap(),
        )
    }

    const LONG_READS: [fn(&SnapshotReader) -> u64; 3] = [
        |store| store.count_keys(&KeyRange::with_prefix(b""), None, &NoProgress).unwrap(),
        |store| store.size_in_use(&NoProgress).unwrap(),
        |store| store.hash_kv(None, HashKvVariant::SkipsTombstone, &NoProgress).unwrap().hash.into(),
    ];

    #[test]
    #[ignore = "slow"]
    fn extracts_an_archive_only_if_its_pages_are_scattered() {
        let ordered = open(&make_archive(&SNAPSHOT));
        for read_all_keys in LONG_READS {
            let scattered = open(&SCATTERED_ARCHIVE);
            assert_eq!(read_all_keys(&scattered), read_all_keys(&ordered));
            assert!(!scattered.reads_archive());
        }
        assert!(ordered.reads_archive());
    }

    #[test]
    fn reads_single_keys_in_place() {
        let store = open(&SCATTERED_ARCHIVE);
        for key in (0..200_u32).step_by(2) {
            assert!(store.contains_key(&key.to_be_bytes(), None, &NoProgress).unwrap());
        }
        assert!(store.archive().unwrap().is_slow() && store.reads_archive());
    }

    #[test]
    fn extracts_an_archive_before_many_reads() {
        let store = open(&SCATTERED_ARCHIVE);

        store.expect_reads(100, &NoProgress).unwrap();
        assert!(store.reads_archive());
        store.expect_reads(1000, &NoProgress).unwrap();
        assert!(!store.reads_archive());
    }

    #[test]
    #[ignore = "slow"]
    fn repeats_a_cancelled_extraction() {
        let store = open(&SCATTERED_ARCHIVE);

        assert!(matches!(store.ensure_index(&CancelAtOnce), Err(Error::Interrupted)));
        assert!(store.archive().unwrap().is_slow() && store.reads_archive());
        store.ensure_index(&NoProgress).unwrap();
        assert!(!store.reads_archive());
    }

    #[test]
    #[ignore = "slow"]
    fn continues_in_place_if_the_extraction_fails() {
        // The damaged byte is in the table of key revisions, which only the extraction reads. The table is followed by
        // the manifest, which has less than 10,000 bytes.
        let mut archive = SCATTERED_ARCHIVE.clone();
        let in_table = archive.len() - 10_000;
        archive[in_table] ^= 1;
        let store = open(&archive);

        let hash_start =
            |store: &SnapshotReader| store.hash_kv(Some(1000), HashKvVariant::SkipsTombstone, &NoProgress).unwrap();
        assert_eq!(hash_start(&store), hash_start(&open(&SCATTERED_ARCHIVE)));
        assert!(store.archive().unwrap().is_slow() && store.reads_archive());
    }
}
