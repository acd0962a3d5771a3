//! Tests with small databases that contain one defect each.

mod streamed;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use bbolt::{Database, EntryMap, build_database};
use proptest::prelude::*;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use self::streamed::assert_same_result;
use super::*;
use crate::base::error::Error;
use crate::base::progress::NoProgress;
use crate::snapshot::schema::proto::{append_bytes, append_uint};
use crate::snapshot::schema::{Revision, buckets};
use crate::storage::Location;
use crate::storage::encryption::Identities;

type Buckets = BTreeMap<Vec<u8>, EntryMap>;

const PAGE_SIZE: u32 = 4096;

fn key_value(key: &[u8], create: u64, modified: u64, version: u64, value: &[u8], lease: u64) -> Vec<u8> {
    let mut out = Vec::new();
    append_bytes(&mut out, 1, key);
    append_uint(&mut out, 2, create);
    append_uint(&mut out, 3, modified);
    append_uint(&mut out, 4, version);
    append_bytes(&mut out, 5, value);
    if lease != 0 {
        append_uint(&mut out, 6, lease);
    }
    out
}

fn at(main: i64, sub: i64) -> Vec<u8> {
    Revision { main, sub }.to_bytes().to_vec()
}

fn tombstone(main: i64) -> Vec<u8> {
    [at(main, 0).as_slice(), b"t"].concat()
}

/// Returns valid buckets: `a` was put twice, `b` was put and deleted, `c` has lease 7.
fn valid_buckets() -> Buckets {
    let key = EntryMap::from([
        (at(2, 0), key_value(b"a", 2, 2, 1, b"1", 0)),
        (at(3, 0), key_value(b"a", 2, 3, 2, b"2", 0)),
        (at(4, 0), key_value(b"b", 4, 4, 1, b"", 0)),
        (tombstone(5), b"\x0a\x01b".to_vec()),
        (at(6, 0), key_value(b"c", 6, 6, 1, b"3", 7)),
    ]);
    let meta = EntryMap::from([(buckets::META_CONSISTENT_INDEX.to_vec(), 9_u64.to_be_bytes().to_vec())]);
    let lease = EntryMap::from([(7_i64.to_be_bytes().to_vec(), b"\x08\x07\x10\x3c".to_vec())]);
    BTreeMap::from([
        (buckets::KEY.to_vec(), key),
        (buckets::META.to_vec(), meta),
        (buckets::LEASE.to_vec(), lease),
        (buckets::MEMBERS.to_vec(), EntryMap::new()),
    ])
}

fn put(buckets: &mut Buckets, bucket: &[u8], key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
    buckets.entry(bucket.to_vec()).or_default().insert(key.into(), value.into());
}

fn with_trailer(mut database: Vec<u8>) -> Vec<u8> {
    let digest = Sha256::digest(&database);
    database.extend_from_slice(&digest);
    database
}

struct TestDirectory(TempDir);

impl TestDirectory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, content: &[u8]) -> PathBuf {
        let path = self.0.path().join("snapshot.db");
        fs::write(&path, content).unwrap();
        assert_same_result(content);
        path
    }
}

fn verify_buckets(buckets: &Buckets) -> std::result::Result<VerifyReport, Vec<&'static str>> {
    let directory = TestDirectory::new();
    let path = directory.file(&with_trailer(build_database(PAGE_SIZE, buckets).unwrap()));
    match verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress) {
        Ok(report) => Ok(report),
        Err(Error::Corrupt { defects, .. }) => Err(defects.iter().map(|defect| defect.code).collect()),
        Err(other) => panic!("{other}"),
    }
}

/// Returns the codes of all defects in a database.
fn defect_codes(database: &Vec<u8>) -> Vec<&'static str> {
    assert_same_result(database);
    let (.., defects) = DatabaseSummary::read(&Database::open(database).unwrap(), &NoProgress).unwrap();
    defects.iter().map(|defect| defect.code).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    #[test]
    #[ignore = "slow"]
    fn summarizes_a_large_database_like_a_simple_model(
        records in proptest::collection::vec((0..3_000_u32, 0..20_u8, 0..9_000_usize), 40_000),
    ) {
        let mut buckets = valid_buckets();
        let mut live = BTreeMap::from([(b"a".to_vec(), false), (b"c".to_vec(), false)]);
        let mut wrong_mod_revisions = 0;
        for (main, (key, what, len)) in (10_u64..).zip(records) {
            let (key, revision) = (key.to_be_bytes(), main.cast_signed());
            // The entries include values of several pages, deletions, stored and missing leases, and wrong revisions.
            let value = vec![7; if len < 8_900 { len % 300 } else { len }];
            let (modified, lease) = match what {
                0..3 => {
                    let mut deletion = Vec::new();
                    append_bytes(&mut deletion, 1, &key);
                    put(&mut buckets, buckets::KEY, tombstone(revision), deletion);
                    live.remove(key.as_slice());
                    continue;
                }
                3..6 => (main, what.into()),
                6..8 => (main, 7),
                8 => (main - 1, 0),
                _ => (main, 0),
            };
            put(&mut buckets, buckets::KEY, at(revision, 0), key_value(&key, main, modified, 1, &value, lease));
            live.insert(key.to_vec(), ![0, 7].contains(&lease));
            wrong_mod_revisions += u64::from(modified != main);
        }
        let entries = |(name, entries): (&Vec<u8>, &EntryMap)| {
            let entries = entries.iter().flat_map(|(key, value)| [key.as_slice(), value].concat());
            name.iter().copied().chain(entries).collect::<Vec<_>>()
        };
        let expected = (
            crc32c::crc32c(&buckets.iter().flat_map(entries).collect::<Vec<_>>()),
            live.len() as u64,
            live.values().filter(|has_missing_lease| **has_missing_lease).count() as u64,
            wrong_mod_revisions,
            buckets[buckets::KEY].len() as u64,
        );

        // The trees have three and four levels.
        for page_size in [PAGE_SIZE, PAGE_SIZE / 4] {
            let database = build_database(page_size, &buckets).unwrap();
            prop_assert!(database.len() > 8 << 20, "the database is too small for worker threads");
            let opened = Database::open(&database).unwrap();
            let (summary, _, defects) = DatabaseSummary::read(&opened, &NoProgress).unwrap();
            prop_assert_eq!(defects, []);
            let DatabaseSummary { hash, total_key, keys_with_missing_lease, wrong_mod_revisions, revisions, .. } =
                summary;
            prop_assert_eq!((hash, total_key, keys_with_missing_lease, wrong_mod_revisions, revisions), expected);
        }
    }
}

/// Page size of the databases from [`build_small_pages`].
const SMALL_PAGE: usize = 512;

/// Builds a database whose bucket `key` has three levels. The revision `twice` is stored both as a put and as a
/// deletion.
fn build_small_pages(twice: Option<u64>) -> Vec<u8> {
    let mut buckets = valid_buckets();
    for main in 10..2_000_u64 {
        let (revision, key) = (main.cast_signed(), main.to_be_bytes());
        put(&mut buckets, buckets::KEY, at(revision, 0), key_value(&key, main, main, 1, b"", 0));
        if twice == Some(main) {
            let mut deletion = Vec::new();
            append_bytes(&mut deletion, 1, &key);
            put(&mut buckets, buckets::KEY, tombstone(revision), deletion);
        }
    }
    build_database(PAGE_SIZE / 8, &buckets).unwrap()
}

/// Encodes a page number as in a page header.
fn encode_page_number(page: usize) -> [u8; 8] {
    (page as u64).to_le_bytes()
}

fn page(database: &[u8], number: usize) -> &[u8] {
    &database[number * SMALL_PAGE..][..SMALL_PAGE]
}

/// Returns the first branch page.
fn first_branch_page(database: &[u8]) -> usize {
    let found = |number: &usize| {
        let page = page(database, *number);
        (page[..8] == encode_page_number(*number)) && page[8] == 1
    };
    (2..database.len() / SMALL_PAGE).find(found).unwrap()
}

#[test]
fn finds_a_duplicate_revision_at_every_leaf_boundary() {
    for main in 100..130 {
        assert_eq!(["revision-twice"].as_slice(), defect_codes(&build_small_pages(Some(main))));
    }
}

#[test]
fn counts_keys_and_revisions_like_etcd() {
    let report = verify_buckets(&valid_buckets()).unwrap();

    assert_eq!((6, 2), (report.status.revision, report.status.total_key));
    assert_eq!(report.database_size, report.status.total_size);
    assert!(report.hash_checked);
    assert!(report.warnings.is_empty(), "{:?}", report.warnings);
}

#[test]
fn counts_a_recreated_key_and_the_revision_bump_marker() {
    let mut buckets = valid_buckets();
    put(&mut buckets, buckets::KEY, at(8, 0), key_value(b"b", 8, 8, 1, b"x", 0));
    put(&mut buckets, buckets::KEY, at(1_000, 0), Vec::new());

    let report = verify_buckets(&buckets).unwrap();

    assert_eq!((1_000, 4, 3), (report.status.revision, report.status.total_key, report.key_count));
    assert!(report.warnings.is_empty(), "{:?}", report.warnings);
}

#[test]
fn reports_malformed_entries_of_each_bucket() {
    type Case = (&'static [u8], Vec<u8>, Vec<u8>, &'static str);
    let cases: [Case; 15] = [
        (buckets::KEY, b"short".to_vec(), Vec::new(), "revision-malformed"),
        (buckets::KEY, at(-5, 0), Vec::new(), "revision-malformed"),
        (buckets::KEY, at(9, 0), b"\x0a\x05x".to_vec(), "value-malformed"),
        (buckets::KEY, tombstone(6), b"\x0a\x01c".to_vec(), "revision-twice"),
        (buckets::META, buckets::META_TERM.to_vec(), b"1".to_vec(), "meta-malformed"),
        (buckets::META, buckets::META_SCHEDULED_COMPACT.to_vec(), b"1".to_vec(), "meta-malformed"),
        (buckets::LEASE, b"x".to_vec(), Vec::new(), "lease-malformed"),
        (buckets::MEMBERS, b"xyz".to_vec(), b"{}".to_vec(), "member-malformed"),
        (buckets::MEMBERS, b"1f".to_vec(), b"{\"id\":32}".to_vec(), "member-malformed"),
        (buckets::MEMBERS_REMOVED, b"xyz".to_vec(), b"removed".to_vec(), "member-malformed"),
        (buckets::ALARM, b"\x0a\x01x".to_vec(), Vec::new(), "alarm-malformed"),
        (buckets::AUTH_USERS, b"root".to_vec(), b"\x0a\x04toor".to_vec(), "user-malformed"),
        (buckets::AUTH_ROLES, b"root".to_vec(), b"\x0a\x09r".to_vec(), "role-malformed"),
        (buckets::AUTH, buckets::AUTH_REVISION.to_vec(), b"1".to_vec(), "auth-malformed"),
        (buckets::CLUSTER, buckets::CLUSTER_VERSION.to_vec(), b"\xff".to_vec(), "cluster-malformed"),
    ];
    for (bucket, key, value, code) in cases {
        let mut broken = valid_buckets();
        put(&mut broken, bucket, key.clone(), value);

        assert_eq!(
            Err(vec![code]),
            verify_buckets(&broken),
            "key {key:?} of bucket {}",
            String::from_utf8_lossy(bucket)
        );
    }
}

#[test]
fn rejects_a_mod_revision_from_the_future() {
    let mut buckets = valid_buckets();
    for main in 10..40_000_u32 {
        let (revision, ahead) = (u64::from(main), u64::from(main == 39_000));
        let value = key_value(&main.to_be_bytes(), revision, revision + ahead, 1, b"", 0);
        put(&mut buckets, buckets::KEY, at(main.into(), 0), value);
    }

    assert_eq!(Err(vec!["revision-ahead"]), verify_buckets(&buckets));
}

#[test]
fn rejects_a_branch_key_that_differs_from_the_first_key_of_its_child() {
    let mut database = build_small_pages(None);
    let branch = first_branch_page(&database) * SMALL_PAGE;
    // The second key is now greater than the last key before it, and less than the first key of its child.
    let key = branch + 32 + usize::from(database[branch + 32]);
    database[key + 7] -= 1;
    database[key + 16] = 9;

    assert_eq!(["branch-key-mismatch"].as_slice(), defect_codes(&database));
}

#[test]
fn rejects_a_database_without_the_buckets_of_etcd() {
    for missing in [buckets::KEY, buckets::META] {
        let mut broken = valid_buckets();
        broken.remove(missing);

        assert_eq!(Err(vec!["bucket-missing"]), verify_buckets(&broken));
    }
}

#[test]
fn warns_about_alarms_auth_leases_and_downgrades() {
    let mut buckets = valid_buckets();
    put(&mut buckets, buckets::ALARM, b"\x08\x05\x10\x01".to_vec(), Vec::new());
    put(&mut buckets, buckets::ALARM, b"\x08\x06\x10\x02".to_vec(), Vec::new());
    put(&mut buckets, buckets::AUTH, buckets::AUTH_ENABLED, vec![1]);
    put(&mut buckets, buckets::KEY, at(7, 0), key_value(b"d", 7, 7, 1, b"", 99));
    put(&mut buckets, buckets::KEY, at(8, 0), key_value(b"e", 7, 7, 1, b"", 0));
    put(&mut buckets, buckets::CLUSTER, buckets::CLUSTER_DOWNGRADE, br#"{"target-version":"3.5.0","enabled":true}"#);
    // The TTL is 2^35 - 1 seconds.
    put(&mut buckets, buckets::LEASE, 8_i64.to_be_bytes(), b"\x08\x08\x10\xff\xff\xff\xff\x7f");

    let warnings = verify_buckets(&buckets).unwrap().warnings.messages().join("\n");

    for word in [
        "alarm NOSPACE of member 5",
        "with the alarm CORRUPT, so its data may be wrong",
        "authentication",
        "1 live keys",
        "1 key versions",
        "downgrade",
        "1 leases have",
    ] {
        assert!(warnings.contains(word), "{word} is not in {warnings}");
    }
}

#[test]
fn does_not_warn_about_a_finished_downgrade() {
    let mut buckets = valid_buckets();
    put(&mut buckets, buckets::CLUSTER, buckets::CLUSTER_DOWNGRADE, br#"{"target-version":"","enabled":false}"#);

    assert!(verify_buckets(&buckets).unwrap().warnings.is_empty());
}

#[test]
fn accepts_a_missing_or_wrong_hash_only_with_skip_hash_check() {
    let directory = TestDirectory::new();
    let database = build_database(PAGE_SIZE, &valid_buckets()).unwrap();
    let skip = VerifyOptions { skip_hash_check: true, ..VerifyOptions::default() };
    let path = directory.file(&database);

    assert!(matches!(
        verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress),
        Err(Error::MissingHash { .. })
    ));
    assert!(!verify(&Location::local(&path), &skip, &NoProgress).unwrap().hash_checked);

    let path = directory.file(&[database.as_slice(), &[0; 32]].concat());
    let Err(Error::Corrupt { defects, .. }) = verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress)
    else {
        panic!("a wrong hash passed");
    };
    assert_eq!(vec!["hash-mismatch"], defects.iter().map(|defect| defect.code).collect::<Vec<_>>());
    assert!(verify(&Location::local(&path), &skip, &NoProgress).is_ok());
}

#[test]
fn reports_truncation_instead_of_a_missing_hash() {
    let directory = TestDirectory::new();
    let mut database = build_database(PAGE_SIZE, &valid_buckets()).unwrap();
    database.truncate(database.len() - 4096);

    let Err(Error::Corrupt { defects, .. }) =
        verify(&Location::local(directory.file(&database)), &VerifyOptions::default(), &NoProgress)
    else {
        panic!("a cut database passed");
    };

    assert_eq!("database-truncated", defects[0].code);
}

#[test]
fn status_agrees_with_verify_and_needs_no_hash() {
    let directory = TestDirectory::new();
    let database = build_database(PAGE_SIZE, &valid_buckets()).unwrap();
    let expected = verify_buckets(&valid_buckets()).unwrap().status;

    assert_eq!(
        expected,
        snapshot_status(&Location::local(directory.file(&database)), &Identities::default(), &NoProgress)
            .unwrap()
            .status
    );
    assert_eq!(
        expected,
        snapshot_status(&Location::local(directory.file(&with_trailer(database))), &Identities::default(), &NoProgress)
            .unwrap()
            .status
    );
}

#[test]
fn limits_the_list_of_defects_and_counts_the_rest() {
    let mut broken = valid_buckets();
    let key = broken.get_mut(buckets::KEY).unwrap();
    for number in 0..10_050_u32 {
        key.insert(number.to_be_bytes().to_vec(), Vec::new());
    }

    let codes = verify_buckets(&broken).unwrap_err();

    assert_eq!((10_001, Some(&"more-defects")), (codes.len(), codes.last()));
}

#[test]
fn uses_the_second_temporary_directory_if_the_first_is_full() {
    let directory = TestDirectory::new();
    let snapshot_path = directory.file(b"");
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
        let used_dir = temp_file::with_file_in(snapshot_path.parent(), |_, dir| match snapshot_path.parent() {
            Some(first_dir) if first_dir == dir => Err(Error::io("writing", dir)(kind.into())),
            _ => Ok(dir.to_owned()),
        });
        assert_eq!(used_dir.unwrap(), std::env::temp_dir());
    }
}
