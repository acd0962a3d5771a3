//! Overwrites each field of a real database with damaging values. For each value, either `verify` rejects the file, or
//! all keys can be read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Cursor;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use crate::Error;
use crate::base::progress::NoProgress;
use crate::commands::backup::backup;
use crate::snapshot::read::{KeyCursor, KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::KeyVersion;
use crate::snapshot::verify::{VerifyOptions, verify};
use crate::storage::Location;
use crate::storage::encryption::Identities;
use bbolt::{
    Database, Meta, NewDatabaseWriter,
    layout::{
        BRANCH_PAGE_FLAG, BUCKET_HEADER_SIZE, BUCKET_LEAF_FLAG, ELEMENT_SIZE, FREELIST_PAGE_FLAG, LEAF_PAGE_FLAG, META,
        META_CHECKSUM, META_PAGE_FLAG, PAGE_COUNT, PAGE_FLAGS, PAGE_HEADER_SIZE, PAGE_ID, PAGE_OVERFLOW,
    },
};
use etcd_client::PutOptions;
use sha2::{Digest, Sha256};

use super::real_etcd::{Cluster, etcd_programs};
use super::support::{Destination, extract, run};

/// Page size of the databases.
const PAGE: usize = 4096;

/// Offset and length of a field in bytes.
type Field = (usize, usize);

fn read_number(bytes: &[u8], (at, width): Field) -> u64 {
    let mut value = [0; 8];
    value[..width].copy_from_slice(&bytes[at..at + width]);
    u64::from_le_bytes(value)
}

/// Returns a database of a real etcd with a branch page, overflow pages, a lease, deleted keys and a compaction.
async fn back_up_real_database(program: &Path) -> Vec<u8> {
    let cluster = Cluster::start(program, 1).await;
    let mut client = cluster.client().await;
    let lease = client.lease_grant(3_600, None).await.unwrap().id();
    for n in 0..150 {
        client.put(format!("k/{n:03}"), vec![b'v'; 40], None).await.unwrap();
    }
    client.put("large", vec![b'l'; 3 * PAGE], None).await.unwrap();
    client.put("leased", "x", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    client.delete("k/007", None).await.unwrap();
    client.compact(20, None).await.unwrap();
    let destination = Destination::new();
    backup(&Location::local(destination.path()), &cluster.backup_options(), Arc::new(NoProgress)).await.unwrap();
    extract(&destination.path()).1
}

/// Copies a database and adds a freelist page. Current etcd versions on Linux don't write one, but older ones may.
fn with_freelist(database: &Vec<u8>) -> Vec<u8> {
    let opened = Database::open(database).unwrap();
    let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), 4096);
    for bucket in opened.buckets().unwrap() {
        writer.begin_bucket(bucket.name(), 0).unwrap();
        for (key, value) in opened.entries(&bucket).unwrap() {
            writer.write_entry(&key, &value).unwrap();
        }
    }
    let (file, meta) = writer.finish(0).unwrap();
    let mut bytes = file.into_inner();
    let free_pages = meta.high_water_mark..meta.high_water_mark + 6;
    let freelist = free_pages.end;
    let header = [freelist.to_le_bytes(), (u64::from(FREELIST_PAGE_FLAG) | 6 << 16).to_le_bytes()].concat();
    bytes.resize(bytes.len() + 6 * PAGE, 0);
    bytes.extend(header.into_iter().chain(free_pages.flat_map(u64::to_le_bytes)));
    bytes.resize(bytes.len().next_multiple_of(PAGE), 0);
    let meta = Meta { freelist, high_water_mark: freelist + 1, ..meta };
    bytes[..PAGE].copy_from_slice(&meta.encode(0));
    bytes[PAGE..2 * PAGE].copy_from_slice(&Meta { txid: meta.txid - 1, ..meta }.encode(1));
    bytes
}

/// Returns the first, the middle and the last used page with these flags. Free pages are left out, because they contain
/// old data.
fn pages_to_damage(bytes: &[u8], flags: u16) -> Vec<usize> {
    let meta = Database::open(&bytes.to_vec()).unwrap().meta().clone();
    let mut used = BTreeSet::from([0, 1, meta.freelist]);
    add_reachable_pages(bytes, usize::try_from(meta.root).unwrap(), &mut used);
    let has = |page: &usize| read_number(bytes, (page * PAGE + PAGE_FLAGS, 2)) == u64::from(flags);
    let all: Vec<usize> = used
        .into_iter()
        .filter_map(|page| usize::try_from(page).ok())
        .filter(|page| *page < bytes.len() / PAGE)
        .filter(has)
        .collect();
    let mut some: Vec<usize> =
        [0, all.len() / 2, all.len().saturating_sub(1)].iter().filter_map(|at| all.get(*at).copied()).collect();
    some.dedup();
    some
}

/// Adds the first page of each node in the tree at `page`, and of the buckets in it.
fn add_reachable_pages(bytes: &[u8], page: usize, used: &mut BTreeSet<u64>) {
    used.insert(page as u64);
    let at = page * PAGE;
    let branch = read_number(bytes, (at + PAGE_FLAGS, 2)) == u64::from(BRANCH_PAGE_FLAG);
    for index in 0..usize::try_from(read_number(bytes, (at + PAGE_COUNT, 2))).unwrap() {
        let element = at + PAGE_HEADER_SIZE + index * ELEMENT_SIZE;
        let child = if branch {
            read_number(bytes, (element + 8, 8))
        } else if read_number(bytes, (element, 4)) & u64::from(BUCKET_LEAF_FLAG) != 0 {
            let place = read_number(bytes, (element + 4, 4)) + read_number(bytes, (element + 8, 4));
            read_number(bytes, (element + usize::try_from(place).unwrap(), 8))
        } else {
            0
        };
        // The page number 0 means an inline bucket.
        if child != 0 {
            add_reachable_pages(bytes, usize::try_from(child).unwrap(), used);
        }
    }
}

fn header_fields(at: usize) -> Vec<Field> {
    vec![(at + PAGE_ID, 8), (at + PAGE_FLAGS, 2), (at + PAGE_COUNT, 2), (at + PAGE_OVERFLOW, 4)]
}

/// Returns every field of a branch or leaf page, including the buckets and inline pages in it.
fn page_fields(bytes: &[u8], at: usize, flags: u16) -> Vec<Field> {
    let mut fields = header_fields(at);
    let count = usize::try_from(read_number(bytes, (at + PAGE_COUNT, 2))).unwrap();
    let mut some = vec![0, 1, count / 2, count.saturating_sub(1)];
    some.retain(|index| *index < count);
    some.dedup();
    for element in some.into_iter().map(|index| at + PAGE_HEADER_SIZE + index * ELEMENT_SIZE) {
        if flags == BRANCH_PAGE_FLAG {
            fields.extend([(element, 4), (element + 4, 4), (element + 8, 8)]);
            continue;
        }
        fields.extend([0, 4, 8, 12].map(|field| (element + field, 4)));
        if read_number(bytes, (element, 4)) & u64::from(BUCKET_LEAF_FLAG) != 0 {
            let [pos, key, value] =
                [4, 8, 12].map(|field| usize::try_from(read_number(bytes, (element + field, 4))).unwrap());
            let bucket = element + pos + key;
            fields.extend([(bucket, 8), (bucket + 8, 8)]);
            if value > BUCKET_HEADER_SIZE {
                fields.extend(page_fields(bytes, bucket + BUCKET_HEADER_SIZE, LEAF_PAGE_FLAG));
            }
        }
    }
    fields
}

/// Returns values that could cause errors in this field: limits, values near the current one, and page numbers.
fn damaging_values(bytes: &[u8], field: Field, pages: &[usize]) -> Vec<u64> {
    let before = read_number(bytes, field);
    let most = u64::MAX >> (64 - 8 * field.1);
    let sign = 1 << (8 * field.1 - 1);
    let count = (bytes.len() / PAGE) as u64;
    let mut values =
        vec![0, 1, 2, 3, 0x10, before.wrapping_sub(1), before.wrapping_add(1), before ^ sign, sign - 1, sign];
    values.extend([most, most - 1, count - 1, count, count + 1, 512, 32_768, 32_769, PAGE as u64]);
    values.extend(pages.iter().map(|page| *page as u64));
    values.retain(|value| *value != before && *value <= most);
    values.sort_unstable();
    values.dedup();
    values
}

/// Updates the checksum of a meta page.
fn update_meta_checksum(bytes: &mut [u8], page: usize) {
    let meta = &mut bytes[page * PAGE + META..][..META_CHECKSUM + 8];
    let sum = meta[..META_CHECKSUM]
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    meta[META_CHECKSUM..].copy_from_slice(&sum.to_le_bytes());
}

/// Result of reading a damaged database.
#[derive(Debug, PartialEq)]
enum ReadOutcome {
    Rejected,
    Read(Vec<KeyVersion>),
}

fn verify_and_read(path: &Path, database: &[u8]) -> ReadOutcome {
    fs::write(path, [database, &Sha256::digest(database)].concat()).unwrap();
    let report = match verify(&Location::local(path), &VerifyOptions::default(), &NoProgress) {
        Ok(report) => report,
        Err(Error::Corrupt { defects, .. }) => {
            assert!(!defects.is_empty());
            // Reading a rejected file may fail, but it must not panic.
            if let Ok(store) =
                SnapshotReader::open_snapshot(&Location::local(path), &Identities::default(), &NoProgress)
            {
                let _ = read_all_rows(&Arc::new(store));
            }
            return ReadOutcome::Rejected;
        }
        Err(Error::NotASnapshot { .. }) => return ReadOutcome::Rejected,
        Err(other) => panic!("{other}"),
    };
    let store =
        Arc::new(SnapshotReader::open_snapshot(&Location::local(path), &Identities::default(), &NoProgress).unwrap());
    let rows = read_all_rows(&store).unwrap();
    // etcd's key count can include the empty key, which clients can't read.
    assert!((rows.len()..=rows.len() + 1).contains(&usize::try_from(report.status.total_key).unwrap()));
    let mut replayed = BTreeMap::new();
    let mut scan = RevisionScan::all(Arc::clone(&store), KeyRange::with_prefix(b""));
    scan.visit(&NoProgress, &mut |stored| {
        replayed.remove(stored.kv.key);
        if !stored.at.tombstone {
            replayed.insert(stored.kv.key.to_vec(), stored.kv.value.to_vec());
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(replayed.iter().eq(rows.iter().map(|row| (&row.key, &row.value))), "two ways to read disagree");
    store.size_in_use(&NoProgress).unwrap();
    store.leases(&NoProgress).unwrap();
    ReadOutcome::Read(rows)
}

fn read_all_rows(store: &Arc<SnapshotReader>) -> Result<Vec<KeyVersion>, Error> {
    let mut cursor = KeyCursor::new(Arc::clone(store), &KeyRange::with_prefix(b""), None, None, false, &NoProgress)?;
    let mut rows = Vec::new();
    loop {
        let batch = cursor.next_versions(&NoProgress)?;
        if batch.is_empty() {
            return Ok(rows);
        }
        rows.extend(batch);
    }
}

/// Overwrites each field with each damaging value. Returns how many files were rejected, and how many returned the same
/// keys as before.
fn count_outcomes_of_damage(bytes: &[u8], fields: &[Field], meta: Option<usize>) -> (u32, u32) {
    let kinds: Vec<usize> = [META_PAGE_FLAG, FREELIST_PAGE_FLAG, BRANCH_PAGE_FLAG, LEAF_PAGE_FLAG]
        .into_iter()
        .flat_map(|flags| pages_to_damage(bytes, flags))
        .collect();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.db");
    let good = verify_and_read(&path, bytes);
    assert!(matches!(&good, ReadOutcome::Read(rows) if rows.len() == 151));
    let (mut rejected, mut same) = (0, 0);
    for field in fields {
        for value in damaging_values(bytes, *field, &kinds) {
            let mut damaged = bytes.to_vec();
            damaged[field.0..field.0 + field.1].copy_from_slice(&value.to_le_bytes()[..field.1]);
            if let Some(page) = meta {
                update_meta_checksum(&mut damaged, page);
            }
            match verify_and_read(&path, &damaged) {
                ReadOutcome::Rejected => rejected += 1,
                found @ ReadOutcome::Read(_) => same += u32::from(found == good),
            }
        }
    }
    (rejected, same)
}

#[test]
#[ignore = "slow"]
fn accepted_databases_with_a_damaged_field_can_be_read() {
    let program = etcd_programs().pop().unwrap();
    let real = run(back_up_real_database(&program));
    let mut damaged_fields = 0;
    for flags in [BRANCH_PAGE_FLAG, LEAF_PAGE_FLAG] {
        for page in pages_to_damage(&real, flags) {
            let fields = page_fields(&real, page * PAGE, flags);
            let (rejected, _) = count_outcomes_of_damage(&real, &fields, None);
            assert!(rejected > 20, "{rejected} of page {page}");
            damaged_fields += fields.len();
        }
    }
    // These are a page with overflow pages, and the root page with its buckets.
    let root = usize::try_from(Database::open(&real).unwrap().meta().root).unwrap();
    let mut used = BTreeSet::new();
    add_reachable_pages(&real, root, &mut used);
    let mut used = used.into_iter().map(|page| usize::try_from(page).unwrap());
    let overflow = used.find(|page| read_number(&real, (page * PAGE + PAGE_OVERFLOW, 4)) > 1);
    for page in [overflow.unwrap(), root] {
        let fields = page_fields(&real, page * PAGE, LEAF_PAGE_FLAG);
        let (rejected, _) = count_outcomes_of_damage(&real, &fields, None);
        assert!(rejected > 20, "{rejected} of page {page}");
        damaged_fields += fields.len();
    }
    assert!(damaged_fields > 100, "{damaged_fields}");
}

#[test]
#[ignore = "slow"]
fn accepted_databases_with_a_damaged_meta_or_freelist_can_be_read() {
    let program = etcd_programs().pop().unwrap();
    let database = with_freelist(&run(back_up_real_database(&program)));
    for page in 0..2 {
        let mut fields = header_fields(page * PAGE);
        fields.extend(
            [(0, 4), (4, 4), (8, 4), (12, 4), (16, 8), (24, 8), (32, 8), (40, 8), (48, 8)]
                .map(|(at, width)| (page * PAGE + META + at, width)),
        );
        let (rejected, same) = count_outcomes_of_damage(&database, &fields, Some(page));
        assert!(rejected > 20 && same > 5, "{rejected} {same} of meta {page}");
        let (rejected, _) = count_outcomes_of_damage(&database, &[(page * PAGE + META + META_CHECKSUM, 8)], None);
        assert!(rejected > 10, "{rejected} of the checksum of meta {page}");
    }
    let [freelist] = pages_to_damage(&database, FREELIST_PAGE_FLAG)[..] else { panic!("no freelist") };
    let at = freelist * PAGE;
    let mut fields = header_fields(at);
    fields.extend((0..6).map(|index| (at + PAGE_HEADER_SIZE + 8 * index, 8)));
    let (rejected, _) = count_outcomes_of_damage(&database, &fields, None);
    assert!(rejected > 80, "{rejected}");
}
