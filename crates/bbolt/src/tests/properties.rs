//! Property tests with random buckets and random damage.

use std::ops::ControlFlow;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::builder::DatabaseBuilder;
use super::{
    TestBuckets, apply_patch, check_valid_database, check_with_and_without_threads, sample_buckets, to_entry_lists,
};
use crate::build_database;
use crate::{AppendedEntry, Bucket, Database, DatabasePatch};

fn contents() -> impl Strategy<Value = TestBuckets> {
    let key = prop_oneof![8 => vec(any::<u8>(), 1..20), 1 => vec(any::<u8>(), 1..700)];
    let value = prop_oneof![8 => vec(any::<u8>(), 0..40), 1 => vec(any::<u8>(), 0..3000)];
    btree_map(vec(any::<u8>(), 1..12), btree_map(key, value, 0..80), 0..8)
}

fn builder() -> impl Strategy<Value = DatabaseBuilder> {
    let page_size = prop_oneof![Just(512_u32), Just(1024), Just(4096), Just(16384), Just(65536)];
    (page_size, any::<bool>(), proptest::option::of(0_u64..200), 0_u64..3).prop_map(|(size, inline, free, sequence)| {
        let builder = DatabaseBuilder::new(size).with_bucket_sequences(sequence);
        let builder = if inline { builder } else { builder.without_inline_buckets() };
        free.map_or(builder.clone(), |free| builder.with_free_pages(free))
    })
}

fn patches() -> impl Strategy<Value = (DatabasePatch, Vec<u8>)> {
    let entries = btree_map(vec(any::<u8>(), 1..12), vec(any::<u8>(), 0..200), 0..20);
    let replace = btree_map(vec(any::<u8>(), 1..12), entries, 0..4);
    (replace, vec(any::<u8>(), 0..5000)).prop_map(|(replace, value)| (DatabasePatch { replace, append: None }, value))
}

fn first_from(db: &Database<&Vec<u8>>, bucket: &Bucket, from: &[u8]) -> Option<Vec<u8>> {
    let mut first = None;
    db.for_each_entry_from(bucket, from, &mut |element| {
        first = Some(element.key.to_vec());
        ControlFlow::Break(())
    })
    .unwrap();
    first
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn reads_back_random_databases(buckets in contents(), builder in builder()) {
        let bytes = builder.build(&buckets).unwrap();
        let expected = to_entry_lists(&buckets);
        prop_assert_eq!(check_valid_database(&bytes), expected.clone());
        let db = Database::open(&bytes).unwrap();
        let found = db.buckets().unwrap();
        prop_assert_eq!(found.len(), expected.len());
        for bucket in &found {
            let entries = &expected[bucket.name()];
            prop_assert_eq!(&db.entries(bucket).unwrap(), entries);
            prop_assert_eq!(db.last_entry(bucket).unwrap(), entries.last().cloned());
            prop_assert_eq!(db.bucket(bucket.name()).unwrap(), Some(bucket.clone()));
            for (at, (key, value)) in entries.iter().enumerate() {
                prop_assert_eq!(db.get(bucket, key).unwrap(), Some(value.clone()));
                for (from, at) in [(key.clone(), at), ([key.as_slice(), b"\0"].concat(), at + 1)] {
                    let expected = entries.iter().map(|(key, _)| key).skip(at).find(|key| **key >= from).cloned();
                    prop_assert_eq!(first_from(&db, bucket, &from), expected);
                }
            }
            let mut all = Vec::new();
            db.for_each_entry_from(bucket, b"", &mut |element| {
                all.push((element.key.to_vec(), element.value.to_vec()));
                ControlFlow::Continue(())
            }).unwrap();
            prop_assert_eq!(&all, entries);
        }
    }

    #[test]
    fn applies_random_patches_to_random_databases(
        buckets in contents(),
        builder in builder(),
        (mut patch, value) in patches(),
        choice in any::<prop::sample::Index>(),
    ) {
        let bytes = builder.build(&buckets).unwrap();
        let mut expected = to_entry_lists(&buckets);
        expected.extend(to_entry_lists(&patch.replace));
        if !expected.is_empty() {
            let bucket = expected.keys().nth(choice.index(expected.len())).unwrap().clone();
            let entries = expected.get_mut(&bucket).unwrap();
            let mut key = entries.last().map_or_else(Vec::new, |(key, _)| key.clone());
            key.push(0);
            entries.push((key.clone(), value.clone()));
            patch.append = Some(AppendedEntry { bucket, key, value });
        }
        let patched = apply_patch(&bytes, &patch);
        prop_assert_eq!(check_valid_database(&patched), expected.clone());
        // A patched database can be patched again.
        let patched_again = apply_patch(&patched, &DatabasePatch::default());
        prop_assert_eq!(check_valid_database(&patched_again), expected);
    }

    #[test]
    fn reads_a_randomly_damaged_file_without_a_panic(
        flips in vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
        free in any::<bool>(),
    ) {
        let builder = DatabaseBuilder::new(512);
        let mut bytes = if free { builder.with_free_pages(9) } else { builder }.build(&sample_buckets()).unwrap();
        for (index, byte) in flips {
            let at = index.index(bytes.len());
            bytes[at] = byte;
        }
        survive(&bytes);
    }

    #[test]
    fn rejects_truncated_files(length in any::<prop::sample::Index>()) {
        let mut bytes = build_database(512, &sample_buckets()).unwrap();
        bytes.truncate(length.index(bytes.len()));
        prop_assert!(Database::open(bytes).is_err());
    }

    #[test]
    fn reads_random_bytes_without_a_panic(bytes in vec(any::<u8>(), 0..4096)) {
        survive(&bytes);
    }
}

/// Calls all read functions on a file. They may fail, but must not panic.
pub(super) fn survive(bytes: &Vec<u8>) {
    let Ok(db) = Database::open(bytes) else { return };
    let (seen, page_usage) = check_with_and_without_threads(bytes).unwrap();
    assert!(seen.bytes <= bytes.len() as u64, "{} bytes out of {}", seen.bytes, bytes.len());
    assert!(page_usage.pages_reachable <= page_usage.pages);
    let buckets = db.buckets().unwrap_or_default();
    let before = seen.defects.is_empty();
    for bucket in &buckets {
        let (entries, last) = (db.entries(bucket), db.last_entry(bucket));
        assert!(!before || (entries.is_ok() && last.is_ok()), "a sound database is readable");
        let _ = db.get(bucket, b"k");
        let append = Some(AppendedEntry { bucket: bucket.name().to_vec(), key: vec![0xff; 30], value: vec![] });
        let rendered = DatabasePatch { append, ..DatabasePatch::default() }.to_pages(&db);
        // A valid database can still reject the patch, because the key is not the greatest or the transaction id is at
        // its limit.
        let refused = rendered.err().map_or("", |error| super::error_codes(error)[0]);
        assert!(!before || ["", "append-order", "too-large"].contains(&refused), "{refused}");
    }
}
