//! Compares rewritten databases with a simple filter over all entries, for random histories and options.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read as _, Seek};
use std::path::Path;

use bbolt::{
    AppendedEntry, BatchRejectedError, BucketEntry, Database, DatabasePatch, DatabaseVisitor, Defect, EntryMap,
    EntryRef, build_database, check_file,
};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{RewriteInputs, RewriteOutcome, read_back, write_new_database};
use crate::base::error::{Error, Result};
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::commands::restore::{ResetOptions, RewriteOptions};
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets};
use crate::snapshot::verify::DatabaseSummary;

type DatabaseBuckets = BTreeMap<Vec<u8>, EntryMap>;

/// One change in a transaction: the number of a key, and its lease. `None` is a deletion.
type TestChange = (u8, Option<i64>);

fn make_key(number: u8) -> Vec<u8> {
    [b"/a/", b"/b/", b"\xff\xfe\xfd"][usize::from(number) % 3].iter().copied().chain([number]).collect()
}

/// Builds a database with these transactions. The first one has revision 2.
fn make_database(transactions: &[Vec<TestChange>]) -> DatabaseBuckets {
    let mut versions = EntryMap::new();
    for (main, changes) in (2..).zip(transactions) {
        for (sub, (number, lease)) in (0..).zip(changes) {
            let mut name = Revision { main, sub }.to_bytes().to_vec();
            let user_key = make_key(*number);
            let mut kv = KeyValue { key: &user_key, ..KeyValue::default() };
            match lease {
                None => name.push(RevisionKey::TOMBSTONE),
                Some(lease) => {
                    kv = KeyValue { create_revision: main, mod_revision: main, version: 1, lease: *lease, ..kv };
                    kv.value = b"value";
                }
            }
            let mut value = Vec::new();
            kv.encode(&mut value);
            versions.insert(name, value);
        }
    }
    let lease = |id: i64| (id.to_be_bytes().to_vec(), vec![8, u8::try_from(id).unwrap(), 16, 60]);
    DatabaseBuckets::from([
        (buckets::ALARM.to_vec(), EntryMap::from([(b"\x08\x05\x10\x01".to_vec(), Vec::new())])),
        (buckets::KEY.to_vec(), versions),
        (buckets::LEASE.to_vec(), EntryMap::from([lease(1), lease(2)])),
        (buckets::META.to_vec(), EntryMap::from([(buckets::META_TERM.to_vec(), vec![0; 8])])),
    ])
}

#[derive(Default)]
struct EntryCollector {
    buckets: BTreeMap<Vec<u8>, Vec<BucketEntry>>,
    name: Vec<u8>,
}

impl DatabaseVisitor for EntryCollector {
    type Accumulator = ();

    fn enter_bucket(&mut self, name: &[u8]) {
        self.name = name.to_vec();
        self.buckets.entry(name.to_vec()).or_default();
    }

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        let entries = self.buckets.entry(self.name.clone()).or_default();
        entries.push((element.key.to_vec(), element.value.to_vec()));
    }

    fn visit_defect(&mut self, defect: Defect) {
        panic!("{defect}");
    }

    fn accumulator(&self) -> Option<()> {
        None
    }

    fn merge(&mut self, (): ()) -> std::result::Result<(), BatchRejectedError> {
        Err(BatchRejectedError)
    }
}

fn read_contents(bytes: &Vec<u8>) -> DatabaseSummary {
    let (contents, _, defects) = DatabaseSummary::read(&Database::open(bytes).unwrap(), &NoProgress).unwrap();
    assert_eq!(defects, []);
    contents
}

fn rewrite_at_revision(
    bytes: &Vec<u8>,
    hash: u32,
    how: &RewriteOptions,
    revision: i64,
    progress: &dyn Progress,
) -> Result<(Vec<u8>, RewriteOutcome)> {
    rewrite_with_bump(bytes, hash, how, (revision, None), progress)
}

/// Writes a new database at a revision, optionally with a bumped revision.
fn rewrite_with_bump(
    bytes: &Vec<u8>,
    hash: u32,
    how: &RewriteOptions,
    (revision, bumped_revision): (i64, Option<i64>),
    progress: &dyn Progress,
) -> Result<(Vec<u8>, RewriteOutcome)> {
    let meta = EntryMap::from([(buckets::META_TERM.to_vec(), vec![0, 0, 0, 0, 0, 0, 0, 1])]);
    let changes = DatabasePatch {
        replace: BTreeMap::from([(buckets::META.to_vec(), meta), (buckets::MEMBERS.to_vec(), EntryMap::new())]),
        append: bumped_revision.map(|main| AppendedEntry {
            bucket: buckets::KEY.to_vec(),
            key: Revision { main, sub: 0 }.to_bytes().to_vec(),
            value: Vec::new(),
        }),
    };
    let database = Database::open(bytes).unwrap();
    let (from, to) = (Path::new("from"), Path::new("to"));
    let job = RewriteInputs {
        database: &database,
        hash,
        from,
        rewrite: how,
        revision,
        is_history_compacted: false,
        missing_leases: &std::collections::BTreeSet::new(),
        changes: &changes,
        to,
    };
    let mut file = tempfile::tempfile().unwrap();
    let written = write_new_database(&job, &file, progress)?;
    let (outcome, defects) = read_back(&file, written, how, to, progress)?;
    assert_eq!(defects, []);
    let mut bytes = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut bytes).unwrap();
    Ok((bytes, outcome))
}

/// Calculates the live keys in a list of versions.
fn collect_live_keys(versions: &[BucketEntry]) -> BTreeSet<Vec<u8>> {
    let mut live = BTreeSet::new();
    for (name, value) in versions {
        let key = KeyValue::parse_message(value).unwrap().key.to_vec();
        if RevisionKey::parse(name).unwrap().tombstone {
            live.remove(&key)
        } else {
            live.insert(key)
        };
    }
    live
}

/// Calculates the versions that must be in the new database.
fn filter_versions(versions: &EntryMap, how: &RewriteOptions, revision: i64) -> Vec<BucketEntry> {
    let mut left = Vec::new();
    for (name, value) in versions {
        let kv = KeyValue::parse_message(value).unwrap();
        if RevisionKey::parse(name).unwrap().revision.main > revision || !how.includes(kv.key) {
            continue;
        }
        let mut value = value.clone();
        if how.removals.drop_leases {
            value.clear();
            KeyValue { lease: 0, ..kv }.encode(&mut value);
        }
        left.push((name.clone(), value));
    }
    let last = left.last().map_or(1, |(name, _)| RevisionKey::parse(name).unwrap().revision.main);
    if last < revision {
        left.push(([Revision { main: revision, sub: 0 }.to_bytes().as_slice(), b"t"].concat(), Vec::new()));
    }
    left
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn writes_the_selected_versions_and_counts_the_others(
        transactions in vec(vec((any::<u8>(), proptest::option::of(0_i64..4)), 1..6), 1..120),
        back in 0_usize..130,
        (prefixes, exclude_prefixes) in (
            vec(prop_oneof![Just(b"/a".to_vec()), Just(b"\xff".to_vec()), Just(b"/a/\x06".to_vec())], 0..4),
            vec(prop_oneof![Just(b"/b/".to_vec()), Just(b"/a/\x03".to_vec())], 0..2)),
        (drop_leases, page_size) in (any::<bool>(), prop_oneof![Just(512_u32), Just(4096)]),
    ) {
        let buckets_before = make_database(&transactions);
        let bytes = build_database(page_size, &buckets_before).unwrap();
        let before = read_contents(&bytes);
        let revision = before.current_revision().saturating_sub(i64::try_from(back).unwrap()).max(1);
        let removals = ResetOptions { drop_leases, ..ResetOptions::default() };
        let how = RewriteOptions {
            revision: Some(revision),
            prefixes: prefixes.clone(),
            exclude_prefixes,
            compact: false,
            removals,
        };

        let (written, outcome) = rewrite_at_revision(&bytes, before.hash, &how, revision, &NoProgress).unwrap();

        let after = Database::open(&written).unwrap();
        let mut read = EntryCollector::default();
        let page_usage = check_file(&after, &mut read, &|_, _| true).unwrap();
        prop_assert_eq!(page_usage.pages_free, 0);
        prop_assert_eq!(outcome.size, written.len() as u64);
        prop_assert_eq!(&outcome.contents, &read_contents(&written));
        prop_assert_eq!(outcome.contents.current_revision(), revision);
        let versions = &buckets_before[buckets::KEY];
        let expected = filter_versions(versions, &how, revision);
        let dropped = outcome.counts.dropped_later + outcome.counts.dropped_excluded;
        let held = u64::from(expected.last().is_some_and(|(_, value)| value.is_empty()));
        prop_assert_eq!(outcome.contents.revisions, expected.len() as u64);
        prop_assert_eq!(dropped + outcome.contents.revisions - held, versions.len() as u64);
        prop_assert_eq!(&read.buckets[buckets::KEY], &expected);
        let live = collect_live_keys(&expected);
        prop_assert_eq!(outcome.live_key_count(), live.len() as u64);
        let has = |prefix: &Vec<u8>| live.iter().any(|key| key.starts_with(prefix));
        let empty: Vec<_> = outcome.empty_prefixes.iter().map(|empty| empty.prefix.clone()).collect();
        prop_assert_eq!(empty, prefixes.iter().filter(|prefix| !has(prefix)).cloned().collect::<Vec<_>>());
        prop_assert_eq!(read.buckets[buckets::LEASE].len(), if drop_leases { 0 } else { 2 });
        prop_assert_eq!(read.buckets[buckets::ALARM].len(), 1);
        prop_assert_eq!(&read.buckets[buckets::META][0].1, &vec![0, 0, 0, 0, 0, 0, 0, 1]);
        prop_assert!(read.buckets[buckets::MEMBERS].is_empty());
    }
}

#[test]
fn the_empty_key_of_a_bump_is_not_counted() {
    let bytes = build_database(4096, &make_database(&[vec![(1, Some(0))], vec![(2, Some(0))]])).unwrap();
    let whole = RewriteOptions { compact: true, ..RewriteOptions::default() };
    let (once, outcome) =
        rewrite_with_bump(&bytes, read_contents(&bytes).hash, &whole, (3, Some(100)), &NoProgress).unwrap();
    assert_eq!((outcome.contents.total_key, outcome.live_key_count(), outcome.contents.revisions), (3, 2, 3));

    // The empty keys of an earlier bump and of the deletion at the restored revision don't count either.
    let (_, again) =
        rewrite_with_bump(&once, read_contents(&once).hash, &whole, (100, Some(200)), &NoProgress).unwrap();
    assert_eq!((again.contents.total_key, again.live_key_count()), (3, 2));
    let (_, kept) = rewrite_at_revision(&once, read_contents(&once).hash, &whole, 100, &NoProgress).unwrap();
    assert_eq!((kept.contents.total_key, kept.live_key_count()), (3, 2));
    let some = RewriteOptions { prefixes: vec![b"/b".to_vec()], ..RewriteOptions::default() };
    let (_, some) = rewrite_at_revision(&once, read_contents(&once).hash, &some, 100, &NoProgress).unwrap();
    assert_eq!((some.contents.total_key, some.live_key_count(), some.contents.revisions), (1, 1, 2));
}

#[test]
fn finds_prefixes_without_live_keys() {
    // `/a/0` is deleted, but `/a/3` is still live. All keys with `/b/` are deleted.
    let history = [vec![(0, Some(0)), (3, Some(0)), (1, Some(0))], vec![(0, None)], vec![(1, None)]];
    let bytes = build_database(4096, &make_database(&history)).unwrap();
    let how = RewriteOptions {
        prefixes: vec![b"/a/".to_vec(), b"/b/".to_vec(), b"/c/".to_vec()],
        ..RewriteOptions::default()
    };
    let (_, outcome) = rewrite_at_revision(&bytes, read_contents(&bytes).hash, &how, 4, &NoProgress).unwrap();

    let empty: Vec<_> = outcome.empty_prefixes.iter().map(|empty| (empty.prefix.as_slice(), empty.versions)).collect();
    assert_eq!(empty, [(b"/b/".as_slice(), 2), (b"/c/".as_slice(), 0)]);
}

#[test]
fn rejects_a_database_that_changed_after_the_verification() {
    let bytes = build_database(4096, &make_database(&[vec![(1, Some(0))]])).unwrap();
    let hash = read_contents(&bytes).hash;
    let error = rewrite_at_revision(&bytes, hash ^ 1, &RewriteOptions::default(), 2, &NoProgress).unwrap_err();
    assert!(matches!(error, Error::Corrupt { defects, .. } if defects[0].code == "database-changed"));
}

#[test]
fn reports_the_offset_of_unreadable_pages() {
    let bytes = build_database(4096, &make_database(&[vec![(1, Some(0))]])).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("db");
    let database = Database::open(&bytes).unwrap();
    let (from, hash) = (Path::new("from"), read_contents(&bytes).hash);
    let changes = DatabasePatch { replace: BTreeMap::new(), append: None };
    let job = RewriteInputs {
        is_history_compacted: false,
        missing_leases: &std::collections::BTreeSet::new(),
        database: &database,
        hash,
        from,
        rewrite: &RewriteOptions::default(),
        revision: 2,
        changes: &changes,
        to: &to,
    };
    let file = fs::File::create_new(&to).unwrap();
    let written = write_new_database(&job, &file, &NoProgress).unwrap();
    // Only the two meta pages remain readable.
    file.set_len(2 * 4096).unwrap();

    let file = fs::File::open(&to).unwrap();
    let (_, defects) = read_back(&file, written, &RewriteOptions::default(), &to, &NoProgress).unwrap();

    assert_eq!((defects[0].code, defects[0].offset), ("truncated", Some(2 * 4096)));
}

#[test]
fn stops_when_cancelled() {
    struct Stopping;
    impl Progress for Stopping {
        fn proceed(&self, stage: ProgressStage, _: u64, _: Option<u64>) -> bool {
            stage != ProgressStage::Write
        }
    }
    let bytes = build_database(4096, &make_database(&[vec![(1, Some(0))]])).unwrap();
    let hash = read_contents(&bytes).hash;
    let error = rewrite_at_revision(&bytes, hash, &RewriteOptions::default(), 2, &Stopping).unwrap_err();
    assert!(matches!(error, Error::Interrupted));
}
