//! Tests of random access to the database and to the table of key revisions in an archive.

use bbolt::ReadAt;

use super::super::RandomAccessArchive;
use super::super::layout::BLOCK_LEN;
use super::*;

const LEN: usize = 3 * BLOCK_LEN + 8192;

#[test]
fn reads_any_part_of_the_database_but_not_its_hash() {
    let snapshot = snapshot(LEN);
    for codec in BOTH {
        let random = open_bytes(&archive(codec, &snapshot)).unwrap().random_access().unwrap();
        assert_eq!(LEN as u64, random.len());
        for (offset, len) in [
            (0, 4096),
            (LEN - 4096, 4096),
            (BLOCK_LEN - 600, 300),
            (BLOCK_LEN - 600, 2000),
            (4096, 2 * BLOCK_LEN + 1),
            (0, LEN),
            (LEN, 0),
        ] {
            let mut read = vec![0; len];
            random.read_exact_at(&mut read, offset as u64).unwrap();
            assert!(snapshot[offset..offset + len] == read, "{len} bytes at {offset}");
        }
        assert!(random.read_exact_at(&mut [0; 2], LEN as u64 - 1).is_err());
        assert!(random.read_exact_at(&mut [0; 1], u64::MAX).is_err());
    }
}

#[test]
fn does_not_open_files_without_a_block_index() {
    let snapshot = snapshot(LEN);
    let tar = zstd::stream::decode_all(archive(Codec::Zstd, &snapshot).as_slice()).unwrap();
    for bytes in [gzip(&tar), zstd(&tar), gzip(&snapshot), tar, snapshot] {
        assert!(open_bytes(&bytes).unwrap().random_access().is_none());
    }
}

#[test]
#[ignore = "slow"]
fn never_returns_wrong_bytes_from_a_damaged_archive() {
    let snapshot = snapshot(BLOCK_LEN + 4096);
    for codec in BOTH {
        let mut bytes = archive(codec, &snapshot);
        for at in (0..bytes.len()).step_by(bytes.len() / 97) {
            bytes[at] ^= 0x10;
            if let Ok(Some(random)) = open_bytes(&bytes).map(|file| file.random_access()) {
                let mut read = vec![0; usize::try_from(random.len()).unwrap()];
                let outcome = random.read_exact_at(&mut read, 0);
                assert!(outcome.is_err() || snapshot[..read.len()] == read, "byte {at}");
            }
            bytes[at] ^= 0x10;
        }
    }
}

fn find_revisions_of_number(archive: &RandomAccessArchive, number: i64) -> std::io::Result<Vec<i64>> {
    archive.candidate_revisions(&number.to_le_bytes())
}

/// Writes an archive with 80000 keys. They need more than one block, because a block has 65536 records.
fn archive_with_many_key_revisions(mut key_revisions: KeyRevisionCollector) -> Vec<u8> {
    (0..80_000_i64).for_each(|number| key_revisions.add_entry(hash_key(&number.to_le_bytes()), number));
    archive_with_key_revisions(Codec::Zstd, &snapshot(LEN), key_revisions, -1)
}

#[test]
fn finds_the_revisions_of_each_key() {
    let mut key_revisions = KeyRevisionCollector::default();
    // The records of this key need more than one block.
    (0..70_000_i64).for_each(|revision| key_revisions.add_entry(hash_key(b"often"), revision));
    let bytes = archive_with_many_key_revisions(key_revisions);
    let archive = open_bytes(&bytes).unwrap().random_access().unwrap();

    assert!(archive.has_key_revisions());
    assert!(archive.candidate_revisions(b"often").unwrap().into_iter().eq(0..70_000));
    for number in (0..80_000).step_by(7) {
        assert_eq!(find_revisions_of_number(&archive, number).unwrap(), [number]);
        assert!(find_revisions_of_number(&archive, -1 - number).unwrap().is_empty());
    }
}

#[test]
fn reports_a_damaged_table_of_key_revisions() {
    let mut bytes = archive_with_many_key_revisions(KeyRevisionCollector::default());
    // The table is between the snapshot and the manifest, which has less than 4096 bytes.
    let offset = bytes.len() - 4096 - 50_000;
    bytes[offset] ^= 1;
    let archive = open_bytes(&bytes).unwrap().random_access().unwrap();

    let found: Vec<_> = (0..1000).map(|number| find_revisions_of_number(&archive, number).ok()).collect();

    assert!(found.contains(&None));
    assert!((0..).zip(&found).all(|(number, found)| found.as_ref().is_none_or(|found| *found == [number])));
}

#[test]
fn archives_without_key_revisions_find_no_key() {
    let random = open_bytes(&archive(Codec::Gzip, &snapshot(LEN))).unwrap().random_access().unwrap();

    assert!(!random.has_key_revisions());
    assert!(random.candidate_revisions(b"key").unwrap().is_empty());
}
