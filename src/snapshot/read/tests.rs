//! Tests that read small databases at several revisions.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bbolt::{EntryMap, Meta, build_database};
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::base::error::Error;
use crate::base::progress::{CancelAtOnce, NoProgress, Progress, ProgressStage};
use crate::snapshot::file::tests::{archive, archive_with_key_revisions};
use crate::snapshot::file::{Codec, KeyRevisionCollector, hash_key};
use crate::snapshot::schema::proto::{append_bytes, append_uint};
use crate::snapshot::schema::{KeyVersion, Revision, buckets};
use crate::snapshot::verify::{DatabaseSummary, StoredKeys, VerifyOptions, verify};
use crate::storage::Location;
use crate::storage::encryption::Identities;

type HistoryBuckets = BTreeMap<Vec<u8>, EntryMap>;

const PAGE_SIZE: u32 = 4096;

fn at(main: i64, sub: i64) -> Vec<u8> {
    Revision { main, sub }.to_bytes().to_vec()
}

/// Entries of bucket `key`, encoded like a server does.
#[derive(Default)]
struct TestKeyWriter {
    key: EntryMap,
    live: BTreeMap<Vec<u8>, (i64, i64)>,
}

impl TestKeyWriter {
    fn put(mut self, main: i64, sub: i64, key: &[u8], value: &[u8], lease: u64) -> Self {
        let (create, version) = self.live.get(key).map_or((main, 1), |(create, version)| (*create, version + 1));
        self.live.insert(key.to_vec(), (create, version));
        let mut stored = Vec::new();
        append_bytes(&mut stored, 1, key);
        append_uint(&mut stored, 2, create.unsigned_abs());
        append_uint(&mut stored, 3, main.unsigned_abs());
        append_uint(&mut stored, 4, version.unsigned_abs());
        append_bytes(&mut stored, 5, value);
        append_uint(&mut stored, 6, lease);
        self.key.insert(at(main, sub), stored);
        self
    }

    fn delete(mut self, main: i64, sub: i64, key: &[u8]) -> Self {
        self.live.remove(key);
        let mut stored = Vec::new();
        append_bytes(&mut stored, 1, key);
        self.key.insert([at(main, sub).as_slice(), b"t"].concat(), stored);
        self
    }

    fn buckets(self) -> HistoryBuckets {
        let meta = EntryMap::from([(buckets::META_CONSISTENT_INDEX.to_vec(), 9_u64.to_be_bytes().to_vec())]);
        HistoryBuckets::from([(buckets::KEY.to_vec(), self.key), (buckets::META.to_vec(), meta)])
    }
}

/// Returns a database in which `a` has three puts and a deletion at 5, `b` exists since 3, and `c` has lease 7.
fn example() -> HistoryBuckets {
    let written = TestKeyWriter::default()
        .put(2, 0, b"a", b"1", 0)
        .put(3, 0, b"a", b"2", 0)
        .put(3, 1, b"b", b"", 0)
        .put(4, 0, b"c", b"on a lease", 7)
        .delete(5, 0, b"a")
        .put(6, 0, b"a", b"3", 0);
    let mut buckets = written.buckets();
    let lease = EntryMap::from([(7_i64.to_be_bytes().to_vec(), b"\x08\x07\x10\x3c".to_vec())]);
    buckets.insert(buckets::LEASE.to_vec(), lease);
    buckets
}

fn mark_compacted(mut buckets: HistoryBuckets, revision: i64) -> HistoryBuckets {
    let meta = buckets.get_mut(buckets::META).unwrap();
    meta.insert(buckets::META_SCHEDULED_COMPACT.to_vec(), at(revision, 0));
    buckets
}

fn build_many_keys(count: i64) -> HistoryBuckets {
    let mut writer = TestKeyWriter::default();
    for number in 0..count {
        let key = format!("/many/{:06}", number * 7919 % count);
        writer = writer.put(number + 2, 0, key.as_bytes(), &[b'v'; 100], 0);
    }
    writer.buckets()
}

struct OpenTestSnapshot {
    _directory: TempDir,
    store: Arc<SnapshotReader>,
}

fn write(directory: &TempDir, name: &str, bytes: &[u8]) -> Result<Arc<SnapshotReader>, Error> {
    let path = directory.path().join(name);
    fs::write(&path, bytes).unwrap();
    SnapshotReader::open_snapshot(&Location::local(&path), &Identities::default(), &NoProgress).map(Arc::new)
}

fn open(buckets: &HistoryBuckets) -> OpenTestSnapshot {
    let directory = tempfile::tempdir().unwrap();
    let bytes = build_database(PAGE_SIZE, buckets).unwrap();
    let store = write(&directory, "db", &bytes).unwrap();
    OpenTestSnapshot { _directory: directory, store }
}

/// Returns an archive of `database` without its hash.
fn make_archive(compression: Codec, database: &[u8]) -> Vec<u8> {
    archive(compression, &[database, &[0; 32]].concat())
}

fn rows(store: &Arc<SnapshotReader>, range: &KeyRange, revision: Option<i64>) -> Vec<KeyVersion> {
    let mut cursor = KeyCursor::new(Arc::clone(store), range, revision, None, false, &NoProgress).unwrap();
    std::iter::from_fn(|| Some(cursor.next_versions(&NoProgress).unwrap()).filter(|rows| !rows.is_empty()))
        .flatten()
        .collect()
}

fn values(store: &Arc<SnapshotReader>, revision: i64) -> Vec<(Vec<u8>, Vec<u8>)> {
    rows(store, &KeyRange::with_prefix(b""), Some(revision)).into_iter().map(|row| (row.key, row.value)).collect()
}

#[test]
fn reads_keys_at_each_revision() {
    let OpenTestSnapshot { store, .. } = open(&example());
    let pair = |key: &[u8], value: &[u8]| (key.to_vec(), value.to_vec());

    assert_eq!(6, store.current_revision());
    assert_eq!(values(&store, 1), []);
    assert_eq!(values(&store, 2), [pair(b"a", b"1")]);
    assert_eq!(values(&store, 4), [pair(b"a", b"2"), pair(b"b", b""), pair(b"c", b"on a lease")]);
    assert_eq!(values(&store, 5), [pair(b"b", b""), pair(b"c", b"on a lease")]);
    let again = store.get_key(b"a", None, &NoProgress).unwrap().unwrap();
    assert_eq!((6, 6, 1), (again.create_revision, again.mod_revision, again.version));
    assert!(!store.contains_key(b"a", Some(5), &NoProgress).unwrap());
}

/// Writes and opens an archive with a table of key revisions. `entries` are keys with their main revisions, in any
/// order.
fn open_with_key_revisions<'a>(
    buckets: &HistoryBuckets,
    entries: impl IntoIterator<Item = (&'a [u8], i64)>,
    start_revision: i64,
) -> OpenTestSnapshot {
    let mut key_revisions = KeyRevisionCollector::default();
    entries.into_iter().for_each(|(key, revision)| key_revisions.add_entry(hash_key(key), revision));
    let snapshot = [build_database(PAGE_SIZE, buckets).unwrap(), vec![0; 32]].concat();
    let directory = tempfile::tempdir().unwrap();
    let archive = archive_with_key_revisions(Codec::Zstd, &snapshot, key_revisions, start_revision);
    let store = write(&directory, "tar.zst", &archive).unwrap();
    OpenTestSnapshot { _directory: directory, store }
}

#[test]
fn searches_a_revision_with_many_entries_by_the_index() {
    let written = TestKeyWriter::default().put(2, 0, b"a", b"1", 0);
    let deleted = (0..3000_i64).fold(written, |writer, sub| writer.delete(3, sub, &sub.to_be_bytes()));
    let buckets = deleted.delete(3, 3000, b"a").buckets();
    let OpenTestSnapshot { store, .. } = open_with_key_revisions(&buckets, [(&b"a"[..], 2), (b"a", 3)], 2);

    assert!(!store.contains_key(b"a", None, &NoProgress).unwrap());
    assert!(store.built_index().is_some());
}

#[test]
fn single_keys_of_an_archive_need_no_index() {
    let deleted = TestKeyWriter::default().put(2, 0, b"a", b"1", 0).put(2, 1, b"b", b"2", 0).delete(3, 0, b"b");
    // The entry of `a` at revision 4 was written during the backup, and is not in the snapshot.
    let entries = [(&b"a"[..], 2), (b"a", 4), (b"b", 3), (b"b", 2)];
    let OpenTestSnapshot { store, .. } = open_with_key_revisions(&deleted.buckets(), entries, 3);

    assert_eq!(store.get_key(b"a", None, &NoProgress).unwrap().unwrap().value, b"1");
    for key in [&b"b"[..], b"absent", b""] {
        assert!(!store.contains_key(key, None, &NoProgress).unwrap(), "{key:?}");
    }
    assert!(store.built_index().is_none());

    assert_eq!(store.get_key(b"b", Some(2), &NoProgress).unwrap().unwrap().value, b"2", "an older version");
    assert!(store.built_index().is_some());
}

#[test]
fn warns_if_an_archive_has_lost_its_footer() {
    let directory = TempDir::new().unwrap();
    let database = build_database(PAGE_SIZE, &example()).unwrap();
    let sha256 = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &database);
    for (codec, footer_len) in [(Codec::Gzip, 66), (Codec::Zstd, 48)] {
        let bytes = archive(codec, &[database.as_slice(), sha256.as_ref()].concat());
        assert!(write(&directory, "complete", &bytes).unwrap().warnings().is_empty());

        let store = write(&directory, "without-footer", &bytes[..bytes.len() - footer_len]).unwrap();

        assert_eq!(store.current_revision(), 6);
        assert!(
            store.warnings().iter().any(|warning| warning.message.starts_with("the end of the archive is corrupt"))
        );
    }
}

#[test]
fn many_searches_build_the_index() {
    let written = TestKeyWriter::default().put(2, 0, b"a", b"1", 0);
    let OpenTestSnapshot { store, .. } = open_with_key_revisions(&written.buckets(), [(&b"a"[..], 2)], 2);

    let searches = (0..1000).take_while(|_| {
        assert!(store.contains_key(b"a", None, &NoProgress).unwrap());
        store.built_index().is_none()
    });

    assert_eq!(searches.count(), 100);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Writes and deletes random keys, and compacts the history. `other_revisions` are those of entries on free pages
    /// and of keys with the same hash.
    #[test]
    fn finds_the_same_in_an_archive_with_and_without_the_index(
        changes in proptest::collection::vec((0..5_u8, any::<bool>(), any::<bool>()), 1..30),
        compacted in 0..30_usize,
        other_revisions in proptest::collection::vec((0..6_u8, 2..40_i64), 0..3),
        start_revision in 0..40_i64,
    ) {
        let (mut writer, mut history, mut at_revision) = (TestKeyWriter::default(), Vec::new(), (1, 0));
        for &(key, is_deletion, is_same_transaction) in &changes {
            let (main, sub) = at_revision;
            let is_changed = history.iter().any(|(revision, changed, _)| *revision == at(main, sub) && *changed == key);
            at_revision = if is_same_transaction && main > 1 && !is_changed { (main, sub + 1) } else { (main + 1, 0) };
            let (main, sub) = at_revision;
            let is_deletion = is_deletion && writer.live.contains_key(&[key][..]);
            let value = [key, u8::try_from(history.len()).unwrap()];
            writer =
                if is_deletion { writer.delete(main, sub, &[key]) } else { writer.put(main, sub, &[key], &value, 0) };
            history.push((at(main, sub), key, main));
        }
        let compact_revision = history.get(compacted).map_or(0, |(_, _, main)| *main);
        let mut buckets = mark_compacted(writer.buckets(), compact_revision);
        let stored = buckets.get_mut(buckets::KEY).unwrap();
        for (index, (revision, key, main)) in history.iter().enumerate() {
            let is_superseded =
                history[index + 1..].iter().any(|(_, other, main)| other == key && *main <= compact_revision);
            let tombstone = [revision.as_slice(), b"t"].concat();
            if *main <= compact_revision && (is_superseded || stored.contains_key(&tombstone)) {
                stored.remove(revision);
                stored.remove(&tombstone);
            }
        }
        let keys: Vec<[u8; 1]> = (0..6).map(|key| [key]).collect();
        let revisions = history.iter().map(|(_, key, main)| (*key, *main)).chain(other_revisions);
        let entries: Vec<(&[u8], i64)> = revisions.map(|(key, main)| (&keys[usize::from(key)][..], main)).collect();
        let with_index = open(&buckets).store;

        let archive = open_with_key_revisions(&buckets, entries, start_revision);
        for revision in compact_revision.max(1)..=at_revision.0 {
            for key in &keys {
                // Another search could have built the index, so the archive is opened again.
                let path = archive.store.path();
                let again = SnapshotReader::open_snapshot(&Location::local(path), &Identities::default(), &NoProgress).unwrap();
                let found = again.get_key(key, Some(revision), &NoProgress).unwrap();
                prop_assert_eq!(found, with_index.get_key(key, Some(revision), &NoProgress).unwrap());
            }
        }
    }
}

#[test]
fn rejects_compacted_and_future_revisions() {
    let OpenTestSnapshot { store, .. } = open(&mark_compacted(example(), 4));

    assert!(matches!(store.resolve_revision(Some(3)), Err(Error::Compacted { revision: 3, compact_revision: 4 })));
    assert!(matches!(store.resolve_revision(Some(7)), Err(Error::FutureRevision { revision: 7, current_revision: 6 })));
    assert!(matches!(store.resolve_revision(Some(0)), Err(Error::InvalidArgument { .. })));
    assert_eq!(4, store.resolve_revision(Some(4)).unwrap());
    assert_eq!(6, store.resolve_revision(None).unwrap());
}

#[test]
fn history_contains_all_versions_and_deletions_of_a_key() {
    let OpenTestSnapshot { store, .. } = open(&example());

    let history = store.history(b"a", &NoProgress).unwrap();

    let versions: Vec<_> = history.iter().map(|entry| (entry.mod_revision, entry.version)).collect();
    assert_eq!(versions, [(2, 1), (3, 2), (5, 0), (6, 1)]);
    assert_eq!(store.history(b"nothing", &NoProgress).unwrap(), []);
    assert_eq!(store.history(b"", &NoProgress).unwrap(), []);
}

#[test]
fn ignores_the_marker_of_a_revision_bump() {
    let mut bumped = example();
    bumped.get_mut(buckets::KEY).unwrap().insert(at(100, 0), Vec::new());
    let OpenTestSnapshot { store, .. } = open(&bumped);
    assert_eq!(store.history(b"", &NoProgress).unwrap(), []);
    assert_eq!(store.current_revision(), 100);
    assert_eq!(values(&store, 100).len(), 3);
    assert!(!store.contains_key(b"", None, &NoProgress).unwrap());
    assert_eq!(store.get_key(b"", None, &NoProgress).unwrap(), None);
    assert_eq!(store.history(b"", &NoProgress).unwrap(), []);
}

#[test]
fn leases_list_their_live_keys() {
    let OpenTestSnapshot { store, .. } = open(&example());

    let leases = store.leases(&NoProgress).unwrap();

    assert_eq!(leases.len(), 1);
    assert_eq!((7, 60), (leases[0].lease.id, leases[0].lease.ttl));
    assert_eq!(leases[0].keys, [b"c".to_vec()]);
    assert!(store.built_index().is_none(), "leases need no index");
}

#[test]
fn scan_returns_revisions_in_order_and_can_be_paused() {
    let OpenTestSnapshot { store, .. } = open(&build_many_keys(5000));
    let mut seen = Vec::new();
    let mut scan = RevisionScan::all(Arc::clone(&store), KeyRange::with_prefix(b""));
    while !scan.is_finished() {
        let mut left = 700;
        scan.visit(&NoProgress, &mut |stored| {
            seen.push(stored.at.revision.main);
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .unwrap();
    }
    assert_eq!(seen, (2..5002).collect::<Vec<_>>());
    assert!(store.built_index().is_none());

    let mut until = 0;
    let mut scan = RevisionScan::all(store, KeyRange::with_prefix(b"")).ending_at(100);
    scan.visit(&NoProgress, &mut |_| {
        until += 1;
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!((99, true), (until, scan.is_finished()));
}

#[test]
fn returns_rows_in_key_order_for_each_file_format() {
    let directory = tempfile::tempdir().unwrap();
    let database = build_database(PAGE_SIZE, &build_many_keys(20_000)).unwrap();
    let expected: Vec<Vec<u8>> = (0..20_000).map(|number| format!("/many/{number:06}").into_bytes()).collect();
    for (name, bytes) in [
        ("db", database.clone()),
        ("tar.gz", make_archive(Codec::Gzip, &database)),
        ("tar.zst", make_archive(Codec::Zstd, &database)),
    ] {
        let store = write(&directory, name, &bytes).unwrap();
        let found: Vec<_> = rows(&store, &KeyRange::with_prefix(b""), None).into_iter().map(|row| row.key).collect();
        assert!(found == expected, "{name}");
        assert!(store.warnings().is_empty(), "{:?}", store.warnings());
    }
}

#[test]
fn limits_the_number_of_rows_and_reads_only_keys() {
    let OpenTestSnapshot { store, .. } = open(&build_many_keys(100));
    let mut cursor =
        KeyCursor::new(Arc::clone(&store), &KeyRange::with_prefix(b"/many/"), None, Some(20), true, &NoProgress)
            .unwrap();

    let first = cursor.next_versions(&NoProgress).unwrap();
    let second = cursor.next_versions(&NoProgress).unwrap();

    assert_eq!((16, 4), (first.len(), second.len()));
    assert!(first.iter().all(|row| row.value.is_empty() && row.version == 1));
    assert!(cursor.next_versions(&NoProgress).unwrap().is_empty());
}

#[test]
fn a_key_that_is_asked_for_twice_comes_twice() {
    let OpenTestSnapshot { store, .. } = open(&build_many_keys(100));
    let keys = [&b"/many/000007"[..], b"/many/000003", b"/many/000007"];

    let found = store.get_keys(keys.into_iter(), None, &NoProgress).unwrap();

    assert_eq!(found.iter().map(|row| row.key.as_slice()).collect::<Vec<_>>(), keys);
}

#[test]
fn several_threads_and_callbacks_build_one_index() {
    /// Progress callback that reads the snapshot again, to a depth of three calls.
    struct Reads<'a>(&'a SnapshotReader, u32);
    impl Progress for Reads<'_> {
        fn proceed(&self, _stage: ProgressStage, _done: u64, _total: Option<u64>) -> bool {
            self.1 == 0
                || self.0.count_keys(&KeyRange::with_prefix(b""), None, &Reads(self.0, self.1 - 1)).unwrap() == 20_000
        }
    }
    let OpenTestSnapshot { store, .. } = open(&build_many_keys(20_000));

    thread::scope(|scope| {
        let threads: Vec<_> = (0..4).map(|_| scope.spawn(|| store.ensure_index(&Reads(&store, 3)).unwrap())).collect();
        let indexes: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        assert!(indexes.iter().all(|index| Arc::ptr_eq(index, &indexes[0])));
    });
}

#[test]
fn hash_ignores_revisions_that_compaction_removes() {
    let all = open(&example()).store.hash_kv(None, HashKvVariant::default(), &NoProgress).unwrap();
    let after = open(&mark_compacted(example(), 4)).store.hash_kv(None, HashKvVariant::default(), &NoProgress).unwrap();
    let mut removed = example();
    let key = removed.get_mut(buckets::KEY).unwrap();
    // At revision 6, only the compacted versions of `b` and `c` are live, because `a` was written again.
    for gone in [at(2, 0), at(3, 0)] {
        key.remove(&gone);
    }
    let finished =
        open(&mark_compacted(removed, 4)).store.hash_kv(None, HashKvVariant::default(), &NoProgress).unwrap();

    assert_eq!((-1, 4), (all.compact_revision, after.compact_revision));
    assert_ne!(all.hash, after.hash);
    assert_eq!(after, finished);
}

#[test]
fn only_the_old_rule_hashes_a_deletion_at_the_compacted_revision() {
    let written = TestKeyWriter::default().put(2, 0, b"a", b"1", 0).delete(3, 0, b"a").buckets();
    let OpenTestSnapshot { store, .. } = open(&mark_compacted(written, 3));

    let new = store.hash_kv(None, HashKvVariant::SkipsTombstone, &NoProgress).unwrap();
    let old = store.hash_kv(None, HashKvVariant::HashesTombstone, &NoProgress).unwrap();

    assert_ne!(new.hash, old.hash);
}

#[test]
fn stats_add_up_by_prefix() {
    let OpenTestSnapshot { store, .. } = open(&example());

    let stats = store.stats(&[KeyRange::with_prefix(b"")], None, 1, 2, 3, &NoProgress).unwrap();
    let before = store.stats(&[KeyRange::with_prefix(b"")], Some(2), 1, 2, 3, &NoProgress).unwrap();

    let KeyGroupStats { keys, key_bytes, value_bytes, versions, tombstones, version_bytes } = stats.total;
    assert_eq!((3, 3, 11, 5, 1, 13), (keys, key_bytes, value_bytes, versions, tombstones, version_bytes));
    assert_eq!(stats.groups, [(Vec::new(), stats.total)]);
    assert_eq!(stats.largest[0], TopKey { key: b"c".to_vec(), number: 10 });
    assert_eq!(stats.most_rewritten[0], TopKey { key: b"a".to_vec(), number: 3 });
    assert_eq!((1, 1), (before.total.keys, before.total.versions));
    let counted = |figure: fn(&RevisionSpanStats) -> u64| stats.spans.iter().map(figure).sum::<u64>();
    assert_eq!(
        (counted(|span| span.versions), counted(|span| span.tombstones), counted(|span| span.version_bytes)),
        (versions, tombstones, version_bytes)
    );
    assert_eq!(before.spans, [RevisionSpanStats { first: 2, last: 2, versions: 1, tombstones: 0, version_bytes: 1 }]);
}

#[test]
fn reports_malformed_revisions() {
    let mut malformed = example();
    malformed.get_mut(buckets::KEY).unwrap().insert(at(7, 0), b"\x0a\x05ab".to_vec());
    let mut foreign = example();
    foreign.get_mut(buckets::KEY).unwrap().insert(b"no revision".to_vec(), Vec::new());
    for (buckets, code) in [(malformed, "value-malformed"), (foreign, "revision-malformed")] {
        let directory = tempfile::tempdir().unwrap();
        let bytes = build_database(PAGE_SIZE, &buckets).unwrap();
        let read = write(&directory, "db", &bytes).and_then(|store| store.ensure_index(&NoProgress).map(drop));
        let Err(Error::Corrupt { defects, .. }) = read else { panic!("{read:?}") };
        assert_eq!(defects[0].code, code);
    }
}

/// Returns a database with a single leaf on page `page`, as of transaction `txid`.
fn transaction(txid: u64, page: u64) -> Vec<u8> {
    let revision = i64::try_from(txid).unwrap();
    let written = TestKeyWriter::default().put(revision + 1, 0, b"a", b"", 0).buckets();
    let bytes = build_database(PAGE_SIZE, &mark_compacted(written, revision)).unwrap();
    let meta = Meta::decode(&bytes, 0).unwrap();
    assert_eq!((2, 3), (meta.root, meta.high_water_mark), "small buckets are inline");
    let mut root = bytes[2 * PAGE_SIZE as usize..].to_vec();
    root[..8].copy_from_slice(&page.to_le_bytes());
    let meta = Meta { root: page, high_water_mark: page + 1, txid, ..meta };
    [meta.encode(txid % 2), root].concat()
}

/// Writes a transaction like bbolt: first its pages, then one of the two meta pages.
fn commit(file: &fs::File, txid: u64, page: u64) {
    let written = transaction(txid, page);
    let (meta, root) = written.split_at(PAGE_SIZE as usize);
    file.write_all_at(root, page * u64::from(PAGE_SIZE)).unwrap();
    file.write_all_at(meta, txid % 2 * u64::from(PAGE_SIZE)).unwrap();
}

#[test]
fn reports_concurrent_writes_instead_of_damage() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let file = fs::File::create(&path).unwrap();
    commit(&file, 2, 2);
    commit(&file, 3, 3);
    let store = SnapshotReader::open_snapshot(&Location::local(&path), &Identities::default(), &NoProgress)
        .map(Arc::new)
        .unwrap();
    assert_eq!(1, store.count_keys(&KeyRange::with_prefix(b""), None, &NoProgress).unwrap());
    // The page of the last transaction is after the end of the file when it was opened.
    for (txid, page) in [(4, 2), (5, 9)] {
        commit(&file, txid, page);
        let read = store.get_key(b"a", None, &NoProgress);
        assert!(matches!(read, Err(Error::Changed { before: 3, now, .. }) if now == txid), "{read:?}");
    }
}

#[test]
fn opening_reads_a_single_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let file = fs::File::create(&path).unwrap();
    (2..4).for_each(|txid| commit(&file, txid, txid % 2 + 2));
    let is_done = AtomicBool::new(false);
    let mut mixed = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            // Each transaction overwrites pages of the transaction before the last one.
            let later = (4..).take_while(|_| !is_done.load(Ordering::Relaxed));
            later.for_each(|txid| commit(&file, txid, txid % 2 + 2));
        });
        for _ in 0..500 {
            match SnapshotReader::open_snapshot(&Location::local(&path), &Identities::default(), &NoProgress) {
                Ok(store) if store.compact_revision() == Some(store.current_revision() - 1) => {}
                Ok(store) => mixed.push(format!("{:?} and {}", store.compact_revision(), store.current_revision())),
                Err(Error::Changed { .. }) => {}
                Err(error) => mixed.push(error.to_string()),
            }
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(mixed, [""; 0]);
}

#[test]
fn builds_the_index_after_an_interrupted_attempt() {
    let OpenTestSnapshot { store, .. } = open(&build_many_keys(5000));

    assert!(matches!(store.ensure_index(&CancelAtOnce), Err(Error::Interrupted)));
    assert_eq!(5000, store.count_keys(&KeyRange::with_prefix(b""), None, &NoProgress).unwrap());
}

#[test]
fn rejects_databases_of_other_programs_and_newer_versions() {
    let directory = tempfile::tempdir().unwrap();
    let mut without = example();
    without.remove(buckets::KEY);
    let bytes = build_database(PAGE_SIZE, &without).unwrap();
    let Err(Error::Corrupt { defects, .. }) = write(&directory, "db", &bytes) else { panic!("it was opened") };
    assert_eq!("bucket-missing", defects[0].code);

    for (version, refused) in [("3.7.0", false), ("3.8.0", true), ("4.0.0", true)] {
        let mut later = example();
        later.get_mut(buckets::META).unwrap().insert(buckets::META_STORAGE_VERSION.to_vec(), version.into());
        let opened = write(&directory, "db", &build_database(PAGE_SIZE, &later).unwrap());
        assert_eq!(refused, matches!(opened, Err(Error::StorageVersion { .. })), "{version}");
        let options = VerifyOptions { skip_hash_check: true, ..VerifyOptions::default() };
        let verified = verify(&Location::local(directory.path().join("db")), &options, &NoProgress);
        assert_eq!(refused, matches!(verified, Err(Error::StorageVersion { .. })), "{version}");
        assert_eq!(refused, verified.is_err());
    }
}

/// Writes or deletes each key in a revision of its own, and leaves gaps between the revisions.
fn write_history(changes: &[(u8, bool, i64)]) -> (HistoryBuckets, Vec<i64>) {
    let (mut writer, mut revisions) = (TestKeyWriter::default(), vec![1]);
    for &(key, is_deletion, gap) in changes {
        let main = revisions.last().unwrap() + gap;
        let is_deletion = is_deletion && writer.live.contains_key(&[key][..]);
        writer = if is_deletion { writer.delete(main, 0, &[key]) } else { writer.put(main, 0, &[key], &[key], 0) };
        revisions.push(main);
    }
    (writer.buckets(), revisions)
}

/// Returns the keys as a check of the pages finds them, and as a reader does.
fn read_stored_keys(buckets: &HistoryBuckets) -> (Option<StoredKeys>, StoredKeys) {
    let database = bbolt::Database::open(build_database(PAGE_SIZE, buckets).unwrap()).unwrap();
    let (summary, _, _) = DatabaseSummary::read(&database, &NoProgress).unwrap();
    (summary.stored_keys(), open(buckets).store.stored_keys(&NoProgress).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_last_entries_show_the_same_past_as_the_index(
        changes in proptest::collection::vec((1..7_u8, any::<bool>(), prop_oneof![Just(1), Just(1 << 30)]), 1..40),
        (asked, compacted, count) in (any::<prop::sample::Index>(), any::<prop::sample::Index>(), 1..5_usize),
    ) {
        let (buckets, revisions) = write_history(&changes);
        let (up_to, compacted) = (*asked.get(&revisions), *compacted.get(&revisions));
        let OpenTestSnapshot { store, _directory } = open(&mark_compacted(buckets, compacted));
        let mut expected = rows(&store, &KeyRange::with_prefix(b""), Some(up_to.max(compacted)));
        if up_to >= compacted {
            prop_assert_eq!(count_keys_at(&store, up_to, &NoProgress).unwrap(), expected.len() as u64);
        }
        expected.retain(|row| row.mod_revision <= up_to);
        expected.sort_by_key(|row| -row.mod_revision);
        expected.truncate(count);
        prop_assert_eq!(find_last_written(&store, up_to, count, &NoProgress).unwrap(), expected);
    }

    #[test]
    fn stored_keys_are_the_same_before_and_after_the_work_of_a_compaction(
        changes in proptest::collection::vec((1..7_u8, any::<bool>(), Just(1)), 1..40),
        compacted in any::<prop::sample::Index>(),
    ) {
        let (buckets, revisions) = write_history(&changes);
        let compacted = *compacted.get(&revisions);
        let before = mark_compacted(buckets, compacted);
        let live = rows(&open(&before).store, &KeyRange::with_prefix(b""), Some(compacted));
        let mut after = before.clone();
        after.get_mut(buckets::KEY).unwrap().retain(|revision, _| {
            *revision >= at(compacted + 1, 0) || live.iter().any(|row| at(row.mod_revision, 0) == *revision)
        });

        let ((checked_before, read_before), (checked, read)) = (read_stored_keys(&before), read_stored_keys(&after));

        prop_assert_eq!((checked, read), (Some(read_before), read_before));
        prop_assert_eq!(checked_before, (before == after).then_some(read));
        if let Some(mut entry) = after.get_mut(buckets::KEY).unwrap().last_entry() {
            entry.get_mut()[2] ^= 0x40;
            prop_assert_ne!(read_stored_keys(&after).1.hash, read.hash);
        }
    }
}
