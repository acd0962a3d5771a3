//! Tests that databases from [`NewDatabaseWriter`] can be read and are valid.

use std::io::{Cursor, ErrorKind};

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::{TestBuckets, check_valid_database, check_with_and_without_threads, numbered_entries, to_entry_lists};
use crate::{Database, NewDatabaseWriter, PageCounts};

fn written(page_size: u32, buckets: &TestBuckets) -> Vec<u8> {
    let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), page_size);
    for (name, entries) in buckets {
        writer.begin_bucket(name, 7).unwrap();
        for (key, value) in entries {
            writer.write_entry(key, value).unwrap();
        }
    }
    let (file, meta) = writer.finish(9).unwrap();
    let bytes = file.into_inner();
    assert_eq!(bytes.len() as u64, meta.high_water_mark * u64::from(meta.page_size));
    bytes
}

/// Returns whether every page is in use and none is free.
fn is_every_page_in_use(bytes: &Vec<u8>) -> bool {
    let (_, PageCounts { pages_reachable, pages_free, pages }) = check_with_and_without_threads(bytes).unwrap();
    (pages_reachable, pages_free) == (pages, 0)
}

#[test]
fn reads_back_entries_and_sequences() {
    let buckets = TestBuckets::from([
        (b"alarm".to_vec(), numbered_entries(0, 0)),
        (b"key".to_vec(), numbered_entries(5000, 100)),
        (b"meta".to_vec(), numbered_entries(3, 8)),
    ]);
    let bytes = written(4096, &buckets);

    assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets));
    assert!(is_every_page_in_use(&bytes));
    let db = Database::open(&bytes).unwrap();
    assert_eq!((db.meta().txid, db.meta().sequence), (2, 9));
    assert!(db.unused_meta_defect().is_none());
    let inline: Vec<_> = db.buckets().unwrap().iter().map(|it| (it.sequence(), it.root_page().is_none())).collect();
    assert_eq!(inline, [(7, true), (7, false), (7, true)]);
}

#[test]
fn writes_a_database_without_buckets() {
    let bytes = written(4096, &TestBuckets::new());
    assert_eq!(bytes.len(), 3 * 4096);
    assert_eq!(check_valid_database(&bytes), to_entry_lists(&TestBuckets::new()));
}

#[test]
fn reads_back_values_of_any_length() {
    let sizes = [0, 1, 100, 4064, 4065, 5000, 70_000, 3, 1 << 20, (3 << 20) + 1, 0, 0, 9000];
    let entries = (0_u32..).zip(sizes).map(|(n, size)| (n.to_be_bytes().to_vec(), vec![1; size])).collect();
    let buckets = TestBuckets::from([(b"key".to_vec(), entries)]);
    for page_size in [512, 4096, 65536] {
        let bytes = written(page_size, &buckets);
        assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets), "{page_size}");
        assert!(is_every_page_in_use(&bytes));
    }
}

#[test]
fn writes_branches_with_overflow_pages_for_the_longest_keys() {
    let key = |n: u32| [n.to_be_bytes().to_vec(), vec![7; 32_764]].concat();
    let buckets = TestBuckets::from([(b"key".to_vec(), (0..50).map(|n| (key(n), vec![1; 10])).collect())]);
    let bytes = written(512, &buckets);
    assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets));
    assert!(is_every_page_in_use(&bytes));
}

#[test]
fn begins_a_new_page_at_the_maximum_number_of_elements() {
    let buckets = TestBuckets::from([(b"key".to_vec(), numbered_entries(200_000, 0))]);
    let bytes = written(16 << 20, &buckets);
    assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets));
}

#[test]
fn writes_a_million_entries_into_full_pages() {
    let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), 4096);
    writer.begin_bucket(b"key", 0).unwrap();
    for n in 0..1_000_000_u64 {
        writer.write_entry(&n.to_be_bytes(), b"value").unwrap();
    }
    let (file, _) = writer.finish(0).unwrap();
    let bytes = file.into_inner();
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defects, []);
    assert_eq!(seen.buckets[b"key".as_slice()].len(), 1_000_000);
    assert!(bytes.len() < 1_000_000 * 30, "{} bytes for 29 bytes an entry", bytes.len());
}

#[test]
fn writes_a_root_bucket_with_several_pages() {
    let buckets: TestBuckets =
        (0..3000_u32).map(|n| (n.to_be_bytes().to_vec(), numbered_entries(n % 40, 20))).collect();
    let bytes = written(4096, &buckets);
    assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets));
    assert!(is_every_page_in_use(&bytes));
}

#[test]
fn rejects_invalid_keys() {
    let refused = |entries: &[(&[u8], &[u8])]| {
        let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), 4096);
        writer.begin_bucket(b"key", 0).unwrap();
        let result = entries.iter().try_for_each(|(key, value)| writer.write_entry(key, value));
        result.and_then(|()| writer.finish(0).map(drop)).unwrap_err()
    };
    for (error, word) in [
        (refused(&[(b"", b"")]), "key has 0 bytes"),
        (refused(&[(&vec![1; 32_769], b"")]), "key has 32769 bytes"),
        (refused(&[(b"b", b""), (b"a", b"")]), "ascend"),
        (refused(&[(b"b", b""), (b"b", b"")]), "ascend"),
    ] {
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(word), "{error} does not say {word:?}");
    }
    let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), 4096);
    assert_eq!(writer.write_entry(b"k", b"v").unwrap_err().kind(), ErrorKind::InvalidInput);
    writer.begin_bucket(b"b", 0).unwrap();
    writer.begin_bucket(b"a", 0).unwrap();
    assert_eq!(writer.finish(0).unwrap_err().kind(), ErrorKind::InvalidInput);
}

fn buckets() -> impl Strategy<Value = TestBuckets> {
    let entries = btree_map(vec(any::<u8>(), 1..40), vec(any::<u8>(), 0..900), 0..120);
    btree_map(vec(any::<u8>(), 1..20), entries, 0..8)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn reads_back_random_buckets_at_any_page_size(
        buckets in buckets(), power in 9_u32..14,
    ) {
        let bytes = written(1 << power, &buckets);
        prop_assert_eq!(check_valid_database(&bytes), to_entry_lists(&buckets));
        prop_assert!(is_every_page_in_use(&bytes));
    }
}
