//! Tests that a patched database is valid and contains the changes of the patch.

use std::collections::BTreeMap;

use super::builder::DatabaseBuilder;
use super::{
    TestBuckets, apply_patch, check_valid_database, check_with_and_without_threads, defect_codes, edit_metas,
    find_pages_with_flags, numbered_entries, sample_buckets, to_entry_lists,
};
use crate::layout::{BRANCH_PAGE_FLAG, LEAF_PAGE_FLAG, MAX_TXID};
use crate::{AppendedEntry, Bucket, BucketEntry, Database, DatabasePatch, Meta, PGID_NO_FREELIST, build_database};

fn append(bucket: &[u8], key: &[u8], value: &[u8]) -> DatabasePatch {
    let (bucket, key, value) = (bucket.to_vec(), key.to_vec(), value.to_vec());
    DatabasePatch { append: Some(AppendedEntry { bucket, key, value }), ..DatabasePatch::default() }
}

fn replace(buckets: &[(&str, Vec<BucketEntry>)]) -> DatabasePatch {
    let replace = buckets.iter().map(|(name, entries)| (name.as_bytes().to_vec(), entries.iter().cloned().collect()));
    DatabasePatch { replace: replace.collect(), ..DatabasePatch::default() }
}

fn entry(key: &str, value: &str) -> BucketEntry {
    (key.as_bytes().to_vec(), value.as_bytes().to_vec())
}

#[test]
fn replaces_tree_inline_and_missing_buckets() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let new = vec![entry("a", "1"), entry("b", "2")];
    let patch = replace(&[("key", new.clone()), ("meta", vec![]), ("members", new.clone())]);
    let mut expected = to_entry_lists(&sample_buckets());
    expected.insert(b"key".to_vec(), new.clone());
    expected.insert(b"meta".to_vec(), vec![]);
    expected.insert(b"members".to_vec(), new);
    assert_eq!(check_valid_database(&apply_patch(&bytes, &patch)), expected);
}

#[test]
fn changes_no_existing_page_except_the_metas() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let patched = apply_patch(&bytes, &replace(&[("meta", vec![entry("a", "1")])]));
    assert_eq!(bytes[1024..], patched[1024..bytes.len()]);
}

#[test]
fn updates_the_root_in_both_metas() {
    for sequence in [0, 7] {
        let mut bytes = DatabaseBuilder::new(4096)
            .with_bucket_sequences(sequence)
            .with_free_pages(3)
            .build(&sample_buckets())
            .unwrap();
        for txid in 3..6 {
            bytes = apply_patch(&bytes, &replace(&[("meta", vec![entry("a", "1")])]));
            let db = Database::open(&bytes).unwrap();
            assert_eq!((db.meta().txid, db.meta().freelist), (txid, PGID_NO_FREELIST));
            assert_eq!(db.meta().sequence, sequence);
            let at = |page: usize| crate::Meta::decode(&bytes[page * 4096..], 0).unwrap();
            let winner = usize::from(txid % 2 == 1);
            assert_eq!((at(winner).txid, at(1 - winner).txid), (txid, txid - 1));
            assert_eq!(at(0).root, at(1).root);
            assert_eq!(at(0).high_water_mark, at(1).high_water_mark);
        }
    }
}

#[test]
fn keeps_the_transaction_id_at_its_maximum() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    for txid in [MAX_TXID - 1, MAX_TXID] {
        let patched = apply_patch(&edit_metas(bytes.clone(), |meta| meta.txid = txid), &replace(&[("meta", vec![])]));
        assert_eq!(defect_codes(&patched), [""; 0]);
        let at = |page: usize| Meta::decode(&patched[page * 512..], page as u64).unwrap().txid;
        assert_eq!([at(0), at(1)], [MAX_TXID, MAX_TXID - 1]);
    }
}

#[test]
fn keeps_the_sequences_of_buckets() {
    let bytes = DatabaseBuilder::new(512).with_bucket_sequences(42).build(&sample_buckets()).unwrap();
    let patch = DatabasePatch { append: append(b"key", &[0xff], b"v").append, ..replace(&[("meta", vec![])]) };
    let patched = apply_patch(&bytes, &patch);
    let sequences: Vec<_> = Database::open(&patched).unwrap().buckets().unwrap().iter().map(Bucket::sequence).collect();
    assert_eq!(sequences, [42, 42, 42]);
}

#[test]
fn patches_a_root_bucket_with_several_leaves() {
    let buckets: TestBuckets = (0..300_u32).map(|n| (n.to_be_bytes().to_vec(), numbered_entries(1, 5))).collect();
    let bytes = build_database(512, &buckets).unwrap();
    assert!(find_pages_with_flags(&bytes, 512, BRANCH_PAGE_FLAG).len() > 1, "the root is a tree");
    let patched = apply_patch(&bytes, &replace(&[("zzz", vec![entry("a", "1")])]));
    let mut expected = to_entry_lists(&buckets);
    expected.insert(b"zzz".to_vec(), vec![entry("a", "1")]);
    assert_eq!(check_valid_database(&patched), expected);
}

#[test]
fn appends_an_entry_to_trees_of_any_depth() {
    for (page_size, count) in [(512, 1), (512, 40), (512, 3000), (4096, 3000), (16384, 3000), (65536, 30_000)] {
        let buckets = TestBuckets::from([(b"key".to_vec(), numbered_entries(count, 20))]);
        let mut bytes = DatabaseBuilder::new(page_size).without_inline_buckets().build(&buckets).unwrap();
        let mut expected = to_entry_lists(&buckets).remove(b"key".as_slice()).unwrap();
        for key in [[0xf0, 0], [0xf0, 1], [0xf0, 2]] {
            bytes = apply_patch(&bytes, &append(b"key", &key, &[5; 3000]));
            expected.push((key.to_vec(), vec![5; 3000]));
        }
        assert_eq!(check_valid_database(&bytes), BTreeMap::from([(b"key".to_vec(), expected)]), "{page_size} {count}");
    }
}

#[test]
fn appends_an_entry_to_an_inline_an_empty_and_a_missing_bucket() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    for bucket in ["meta", "alarm", "nobody"] {
        let patched = apply_patch(&bytes, &append(bucket.as_bytes(), b"zz", b"v"));
        let mut expected = to_entry_lists(&sample_buckets());
        expected.entry(bucket.as_bytes().to_vec()).or_default().push(entry("zz", "v"));
        assert_eq!(check_valid_database(&patched), expected);
    }
}

#[test]
fn appends_an_entry_to_an_empty_leaf() {
    let bytes = DatabaseBuilder::new(512).without_inline_buckets().build(&sample_buckets()).unwrap();
    let patched = apply_patch(&bytes, &append(b"alarm", b"zz", b"v"));
    assert_eq!(check_valid_database(&patched)[b"alarm".as_slice()], [entry("zz", "v")]);
}

#[test]
fn appends_an_entry_after_replacing_the_bucket() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let patch =
        DatabasePatch { append: append(b"key", b"b", b"2").append, ..replace(&[("key", vec![entry("a", "1")])]) };
    assert_eq!(
        check_valid_database(&apply_patch(&bytes, &patch))[b"key".as_slice()],
        [entry("a", "1"), entry("b", "2")]
    );
}

#[test]
fn writes_a_large_root_with_overflow_pages() {
    let bytes = build_database(4096, &sample_buckets()).unwrap();
    let entries: Vec<_> = (0..500).map(|n| entry(&format!("{n:05}"), "0123456789")).collect();
    let patched = apply_patch(&bytes, &replace(&[("members", entries.clone())]));
    assert!(patched.len() - bytes.len() >= 4 * 4096);
    assert_eq!(check_valid_database(&patched)[b"members".as_slice()], entries);
}

#[test]
fn rejects_an_appended_key_that_is_not_the_greatest() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let db = Database::open(&bytes).unwrap();
    for (bucket, key) in [("key", 399_u32.to_be_bytes().to_vec()), ("key", vec![0]), ("meta", b"a".to_vec())] {
        let error = append(bucket.as_bytes(), &key, b"").to_pages(&db).unwrap_err();
        assert_eq!(super::error_codes(error), ["append-order"]);
    }
    assert!(append(b"key", &399_u32.to_be_bytes(), b"").to_pages(&db).is_err());
    assert!(append(b"key", &[0, 0, 1, 143, 0], b"").to_pages(&db).is_ok());
}

#[test]
fn rejects_entries_that_do_not_fit_into_a_page() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let db = Database::open(&bytes).unwrap();
    assert_eq!(super::error_codes(append(b"key", &vec![0xff; 40_000], b"").to_pages(&db).unwrap_err()), ["too-large"]);
    assert_eq!(super::error_codes(replace(&[("meta", vec![entry("", "")])]).to_pages(&db).unwrap_err()), ["too-large"]);
}

#[test]
fn frees_the_old_versions_of_the_copied_pages() {
    let bytes = DatabaseBuilder::new(512).with_free_pages(10).build(&sample_buckets()).unwrap();
    let (before, after) = (
        check_with_and_without_threads(&bytes).unwrap().1,
        check_with_and_without_threads(&apply_patch(&bytes, &append(b"key", &[0xff], b""))).unwrap().1,
    );
    assert_eq!(before.pages_free, 10);
    // The free pages are the 10 from before, the old freelist page, and the old versions of all copied pages.
    let depth = after.pages - before.pages;
    assert_eq!(after.pages_free, 10 + 1 + depth);
    assert_eq!(find_pages_with_flags(&bytes, 512, LEAF_PAGE_FLAG).len() + 2, {
        let patched = apply_patch(&bytes, &append(b"key", &[0xff], b""));
        find_pages_with_flags(&patched, 512, LEAF_PAGE_FLAG).len()
    });
}

#[test]
fn hides_keys_and_values_in_debug_output() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let patch = DatabasePatch {
        append: append(b"key", &[0xff], b"secret").append,
        ..replace(&[("m", vec![entry("secret", "")])])
    };
    let pages = patch.to_pages(&Database::open(&bytes).unwrap()).unwrap();
    let printed = format!("{patch:?} {pages:?}");
    assert!(!printed.contains("secret") && !printed.contains("115") && printed.contains("\"m\""), "{printed}");
}

#[test]
fn reads_the_appended_entry() {
    let bytes = apply_patch(&build_database(512, &sample_buckets()).unwrap(), &append(b"key", &[0xff], b"v"));
    let db = Database::open(&bytes).unwrap();
    let bucket = db.bucket(b"key").unwrap().unwrap();
    assert_eq!(db.last_entry(&bucket).unwrap(), Some((vec![0xff], b"v".to_vec())));
    assert_eq!(db.get(&bucket, &[0xff]).unwrap(), Some(b"v".to_vec()));
    assert_eq!(db.get(&bucket, &[0xfe]).unwrap(), None);
    for (key, value) in &sample_buckets()[b"key".as_slice()] {
        assert_eq!(db.get(&bucket, key).unwrap().as_ref(), Some(value));
    }
    assert_eq!(db.bucket(b"nobody").unwrap(), None);
    let empty = db.bucket(b"alarm").unwrap().unwrap();
    assert_eq!((db.last_entry(&empty).unwrap(), db.entries(&empty).unwrap()), (None, vec![]));
}
