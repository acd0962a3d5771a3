//! Tests that write and read complete archives.

mod codecs;
mod damage;
mod failed_reads;
mod foreign;
mod hostile;
mod random;
mod round_trip;
mod search;
mod sweep;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;

use bbolt::{EntryMap, FileSource, build_database};
use sha2::{Digest, Sha256};

use super::blocks::{encode_footer, read_index};
use super::layout::{META_MAGIC, TAR_BLOCK};
use super::manifest::tests::example_manifest;
use super::pool::CompressionPool;
use super::{
    ArchiveWriter, Codec, KeyRevisionCollector, Manifest, SnapshotFile, SnapshotFileInfo, hash_key, tar_header,
};
use crate::base::error::{Error, Result};
use crate::base::progress::{NoProgress, Progress};
use crate::storage::encryption::Identities;

pub(super) const BOTH: [Codec; 2] = [Codec::Gzip, Codec::Zstd];

/// Creates a snapshot: bytes that start like a database and compress a little, then their SHA-256.
pub(super) fn snapshot(database_len: usize) -> Vec<u8> {
    let mut state = 0x2545_F491_4F6C_DD1D_u64;
    let mut bytes: Vec<u8> = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state % 23) as u8
    })
    .take(database_len)
    .collect();
    for (to, from) in bytes.iter_mut().skip(16).zip(META_MAGIC) {
        *to = from;
    }
    let hash = Sha256::digest(&bytes);
    bytes.extend(hash);
    bytes
}

/// Writes an archive with `snapshot`, which must end with its SHA-256.
pub(crate) fn archive(codec: Codec, snapshot: &[u8]) -> Vec<u8> {
    archive_with_key_revisions(codec, snapshot, KeyRevisionCollector::default(), 0)
}

/// Writes an archive with a table of a few key revisions.
fn archive_with_some_key_revisions(codec: Codec, snapshot: &[u8]) -> Vec<u8> {
    let mut key_revisions = KeyRevisionCollector::default();
    (1..4_u8).for_each(|key| key_revisions.add_entry(hash_key(&[key]), key.into()));
    archive_with_key_revisions(codec, snapshot, key_revisions, 0)
}

/// Writes an archive with `snapshot` and a table of key revisions. There is no table if `key_revisions` is empty.
pub(crate) fn archive_with_key_revisions(
    codec: Codec,
    snapshot: &[u8],
    key_revisions: KeyRevisionCollector,
    start_revision: i64,
) -> Vec<u8> {
    let mut writer = ArchiveWriter::new(Vec::new(), codec, snapshot.len() as u64, 1_700_000_000).unwrap();
    for part in snapshot.chunks(32768) {
        writer.write_snapshot(part).unwrap();
    }
    writer.write_key_revisions(key_revisions, start_revision).unwrap();
    writer.finish(&example_manifest()).unwrap()
}

fn archive_with_threads(codec: Codec, snapshot: &[u8], threads: usize) -> Vec<u8> {
    let pool = CompressionPool::start(codec, threads).unwrap();
    let mut writer =
        ArchiveWriter::new_with_pool(Vec::new(), codec, pool, snapshot.len() as u64, 1_700_000_000).unwrap();
    writer.write_snapshot(snapshot).unwrap();
    writer.finish(&example_manifest()).unwrap()
}

fn open_bytes(bytes: &[u8]) -> Result<SnapshotFile> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    SnapshotFile::open_source(
        Path::new("archive"),
        Arc::new(FileSource::new(file, bytes.len() as u64)),
        &Identities::default(),
    )
}

/// Extracts a file. Returns the result and the database.
fn extract_bytes(bytes: &[u8]) -> Result<(SnapshotFileInfo, Vec<u8>)> {
    extract_with_progress(&open_bytes(bytes)?, &NoProgress)
}

fn extract_with_progress(file: &SnapshotFile, progress: &dyn Progress) -> Result<(SnapshotFileInfo, Vec<u8>)> {
    let target = tempfile::tempfile().unwrap();
    let extracted = file.extract(&target, &channel().0, progress)?;
    Ok((extracted, read_whole_file(&target)))
}

fn read_whole_file(file: &File) -> Vec<u8> {
    use std::os::unix::fs::FileExt;
    let mut bytes = vec![0; file.metadata().unwrap().len().try_into().unwrap()];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

/// Extracts a damaged archive and returns the code of its only defect.
fn defect_code(bytes: &[u8]) -> &'static str {
    match extract_bytes(bytes) {
        Err(Error::Corrupt { defects, .. }) => {
            assert_eq!(1, defects.len());
            assert!(defects[0].offset.is_some(), "{defects:?}");
            defects[0].code
        }
        other => panic!("{other:?}"),
    }
}

/// Extracts a file that is not a snapshot and returns the reason in the error.
fn rejection_reason(bytes: &[u8]) -> String {
    match extract_bytes(bytes) {
        Err(Error::NotASnapshot { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(bytes, 1).unwrap()
}

#[test]
fn finds_the_length_of_a_compressed_database() {
    let entries = EntryMap::from([(b"key".to_vec(), vec![7; 300_000])]);
    let database = build_database(4096, &BTreeMap::from([(b"bucket".to_vec(), entries)])).unwrap();

    for compressed in [gzip(&database), zstd(&database)] {
        assert!(compressed.len() < database.len() / 10);
        assert_eq!(open_bytes(&compressed).unwrap().min_snapshot_len(), database.len() as u64);
    }
}

#[test]
fn a_full_disk_is_a_write_error() {
    let full = File::options().read(true).write(true).open("/dev/full").unwrap();
    let snapshot = snapshot(8192);
    for bytes in [archive(Codec::Zstd, &snapshot), zstd(&snapshot)] {
        let error = open_bytes(&bytes).unwrap().extract(&full, &channel().0, &NoProgress).unwrap_err();
        assert!(matches!(error, Error::Io { action: "writing the database of", .. }), "{error}");
    }
}

fn manifest_text() -> Vec<u8> {
    serde_json::to_vec(&example_manifest()).unwrap()
}

/// Returns the text of the manifest with the block table.
fn read_manifest_text(codec: Codec, bytes: &[u8]) -> String {
    use std::io::Read;
    let mut tar = Vec::new();
    match codec {
        Codec::Gzip => flate2::read::GzDecoder::new(bytes).read_to_end(&mut tar).unwrap(),
        _ => zstd::Decoder::new(bytes).unwrap().read_to_end(&mut tar).unwrap(),
    };
    let text = String::from_utf8_lossy(&tar);
    let start = text.rfind("{\n  \"format_version\"").unwrap();
    text[start..].trim_end_matches('\0').to_owned()
}

/// Replaces the manifest of an archive, and writes a new footer with the right hash.
fn replace_manifest(codec: Codec, bytes: &[u8], text: &str) -> Vec<u8> {
    let (_, index) = read_index(&bytes.to_vec(), codec).unwrap().unwrap();
    let offset = index.manifest_offset();
    let mut tar = tar_header::render_header("manifest.json", text.len() as u64, 0).unwrap().to_vec();
    tar.extend(text.bytes());
    tar.resize(tar.len().next_multiple_of(TAR_BLOCK) + 2 * TAR_BLOCK, 0);
    let section = match codec {
        Codec::Gzip => {
            let mut deflate = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            deflate.write_all(&tar).unwrap();
            deflate.finish().unwrap()
        }
        _ => zstd(&tar),
    };
    let footer = encode_footer(codec, offset, &blake3::hash(&section));
    [&bytes[..offset.try_into().unwrap()], &section, &footer].concat()
}
