//! Tests that malicious files cause no panic and no unlimited work.

use super::builder::DatabaseBuilder;
use super::properties::survive;
use super::{
    CountingSource, TestBuckets, defect_codes, element_offset, find_pages_with_flags, numbered_entries, sample_buckets,
};
use crate::build_database;
use crate::encode::{NewLeafElement, encode_branch, encode_bucket_header, encode_leaf, finish_page};
use crate::layout::{
    BRANCH_PAGE_FLAG, FREELIST_PAGE_FLAG, LEAF_PAGE_FLAG, MAX_SPAN, META, PAGE_COUNT, PAGE_FLAGS, PAGE_ID,
    PAGE_OVERFLOW, write_field,
};
use crate::meta::{Meta, PGID_NO_FREELIST};
use crate::{Database, ReadAt};

const SIZE: usize = 512;

/// Returns values that may cause errors in a page field: 0, 1, limits of integer types, and page numbers of the file.
fn values(own: u64, end: u64) -> Vec<u64> {
    let numbers = [0, 1, 2, 3, own.wrapping_sub(1), own, own + 1, end - 1, end, end + 1, SIZE as u64];
    let limits = [0x7f, 0xff, 0x7fff, 0xffff, 0x7fff_ffff, 0xffff_ffff, 1 << 32, i64::MAX as u64, u64::MAX];
    [numbers.as_slice(), &limits, &[0xfffe, 32_768, 32_769, MAX_SPAN / SIZE as u64]].concat()
}

fn sweep(bytes: &[u8], page: usize, fields: &[(usize, usize)]) {
    let end = (bytes.len() / SIZE) as u64;
    for (at, width) in fields {
        for value in values(page as u64, end) {
            let mut damaged = bytes.to_vec();
            write_field(&mut damaged, *at, &value.to_le_bytes()[..*width]);
            survive(&damaged);
        }
    }
}

fn header(page: usize) -> Vec<(usize, usize)> {
    let at = page * SIZE;
    vec![(at + PAGE_ID, 8), (at + PAGE_FLAGS, 2), (at + PAGE_COUNT, 2), (at + PAGE_OVERFLOW, 4)]
}

#[test]
fn survives_damage_in_every_field_of_tree_pages() {
    let bytes = DatabaseBuilder::new(512).with_free_pages(5).build(&sample_buckets()).unwrap();
    for flags in [LEAF_PAGE_FLAG, BRANCH_PAGE_FLAG] {
        let pages = find_pages_with_flags(&bytes, SIZE, flags);
        for page in [pages[0], pages[pages.len() / 2], pages[pages.len() - 1]] {
            let mut fields = header(page);
            for index in 0..3 {
                let at = element_offset(page * SIZE, index);
                fields.extend([(at, 4), (at + 4, 4), (at + 8, 4), (at + 12, 4), (at + 8, 8)]);
            }
            sweep(&bytes, page, &fields);
        }
    }
}

#[test]
fn survives_damage_in_every_field_of_bucket_headers_and_inline_pages() {
    // The test checks 24,000 databases, and damages only their root page. So the large bucket has few pages.
    let mut buckets = sample_buckets();
    buckets.insert(b"key".to_vec(), numbered_entries(20, 30));
    let bytes = build_database(512, &buckets).unwrap();
    let root = *find_pages_with_flags(&bytes, SIZE, LEAF_PAGE_FLAG).last().unwrap();
    let fields: Vec<_> = (root * SIZE..root * SIZE + SIZE - 8).flat_map(|at| [(at, 8), (at, 2)]).collect();
    sweep(&bytes, root, &fields);
}

#[test]
fn survives_damage_in_every_field_of_a_freelist() {
    let bytes = DatabaseBuilder::new(512).with_free_pages(5).build(&sample_buckets()).unwrap();
    let page = find_pages_with_flags(&bytes, SIZE, FREELIST_PAGE_FLAG)[0];
    let mut fields = header(page);
    fields.extend((0..6).map(|index| (page * SIZE + 16 + 8 * index, 8)));
    sweep(&bytes, page, &fields);
}

#[test]
fn survives_damage_in_every_field_of_the_metas() {
    let good = DatabaseBuilder::new(512).with_free_pages(5).build(&sample_buckets()).unwrap();
    let end = (good.len() / SIZE) as u64;
    let original = Meta::decode(&good, 0).unwrap();
    for value in values(0, end) {
        for field in 0..6 {
            let mut meta = original.clone();
            match field {
                0 => meta.root = value,
                1 => meta.freelist = value,
                2 => meta.high_water_mark = value,
                3 => meta.txid = value,
                4 => meta.sequence = value,
                _ => meta.page_size = u32::try_from(value & 0xff_ffff).unwrap(),
            }
            for both in [false, true] {
                let mut bytes = good.clone();
                let encoded = meta.encode(0);
                let encoded = [encoded, vec![0; SIZE]].concat();
                write_field(&mut bytes, 0, &encoded[..META + 64]);
                if both {
                    write_field(&mut bytes, SIZE, &encoded[..META + 64]);
                }
                survive(&bytes);
            }
        }
    }
    sweep(&good, 0, &[header(0), header(1)].concat());
}

/// Appends a root bucket with one bucket, whose tree begins at page `root`, and writes the metas.
pub(super) fn file(mut bytes: Vec<u8>, root: u64) -> Vec<u8> {
    let next = (bytes.len() / SIZE) as u64;
    let leaf = encode_leaf(&[NewLeafElement::from_bucket(b"b", &encode_bucket_header(root, 0))]).unwrap();
    bytes.extend(finish_page(leaf, next, SIZE).unwrap());
    let meta = Meta {
        page_size: 512,
        root: next,
        sequence: 0,
        freelist: PGID_NO_FREELIST,
        high_water_mark: next + 1,
        txid: 2,
    };
    write_field(&mut bytes, 0, &meta.encode(0));
    write_field(&mut bytes, SIZE, &meta.encode(1));
    bytes
}

#[test]
fn checks_each_page_once_if_there_are_exponentially_many_paths() {
    // There are 60 branches. Each refers to the next one 20 times, so there are 20^60 paths to the leaf.
    let mut bytes = vec![0; 2 * SIZE];
    let keys: Vec<[u8; 1]> = (0..20).map(|key| [key]).collect();
    for number in 2..62 {
        let children: Vec<(&[u8], u64)> = keys.iter().map(|key| (key.as_slice(), number + 1)).collect();
        bytes.extend(finish_page(encode_branch(&children).unwrap(), number, SIZE).unwrap());
    }
    bytes.extend(finish_page(encode_leaf(&[NewLeafElement::from_entry(b"k", b"v")]).unwrap(), 62, SIZE).unwrap());
    let bytes = file(bytes, 2);
    // If pages were checked again on each path, there would be more defects, and the check would never end.
    assert_eq!(defect_codes(&bytes).iter().filter(|code| **code == "page-multiple-references").count(), 19 * 60);
    survive(&bytes);
    let db = Database::open(&bytes).unwrap();
    let bucket = db.bucket(b"b").unwrap().unwrap();
    assert_eq!(super::error_codes(db.entries(&bucket).unwrap_err()), ["page-multiple-references"]);
}

#[test]
fn reads_overlapping_pages_at_most_twice() {
    let count = 20_000_u64;
    let mut bytes = vec![0; 2 * SIZE];
    let leaf = encode_leaf(&[NewLeafElement::from_entry(b"k", b"v")]).unwrap();
    for number in 2..2 + count {
        let mut page = finish_page(leaf.clone(), number, SIZE).unwrap();
        write_field(&mut page, PAGE_OVERFLOW, &u32::try_from(count + 1 - number).unwrap().to_le_bytes());
        bytes.extend(page);
    }
    let keys: Vec<[u8; 4]> = (0..count).map(|key| u32::try_from(key).unwrap().to_be_bytes()).collect();
    // The children are in reverse order, so that each page overlaps those that were read before.
    let children: Vec<(&[u8], u64)> = keys.iter().map(<[u8; 4]>::as_slice).zip((2..2 + count).rev()).collect();
    let root = 2 + count;
    bytes.extend(finish_page(encode_branch(&children).unwrap(), root, SIZE).unwrap());
    let source = CountingSource::new(file(bytes, root));
    let found = defect_codes(&source);
    assert_eq!(found.iter().filter(|code| **code == "page-multiple-references").count(), 20_000 - 1);
    // `defect_codes` checks the file two times.
    assert!(source.read_bytes() <= 2 * 2 * source.len(), "{} of {} bytes", source.read_bytes(), source.len());
}

#[test]
fn reads_overlapping_elements_only_once() {
    let items: Vec<_> = vec![NewLeafElement::from_entry(b"k", b"v"); 1000];
    let mut page = finish_page(encode_leaf(&items).unwrap(), 2, SIZE).unwrap();
    let end = page.len();
    for index in 0..1000 {
        let at = element_offset(0, index);
        write_field(&mut page, at + 4, &u32::try_from(element_offset(0, 1000) - at).unwrap().to_le_bytes());
        write_field(&mut page, at + 12, &u32::try_from(end - element_offset(0, 1000) - 1).unwrap().to_le_bytes());
    }
    let bytes = file([vec![0; 2 * SIZE], page].concat(), 2);
    assert_eq!(defect_codes(&bytes), ["element-overlap"; 999]);
    survive(&bytes);
}

#[test]
fn checks_a_huge_sparse_file_quickly() {
    /// A source of 1 EiB that has zeros after the given bytes.
    struct Sparse(Vec<u8>);
    impl ReadAt for Sparse {
        fn len(&self) -> u64 {
            1 << 60
        }
        fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
            let from = usize::try_from(offset).unwrap().min(self.0.len());
            let bytes = &self.0[from..self.0.len().min(from + buf.len())];
            buf.fill(0);
            buf[..bytes.len()].copy_from_slice(bytes);
            Ok(())
        }
    }
    let mut bytes = build_database(512, &TestBuckets::from([(b"key".to_vec(), numbered_entries(100, 100))])).unwrap();
    for page in 0..2 {
        let mut meta = Meta::decode(&bytes[page * SIZE..], 0).unwrap();
        meta.high_water_mark = 1 << 51;
        write_field(&mut bytes, page * SIZE, &meta.encode(page as u64)[..META + 64]);
    }
    let db = Database::open(Sparse(bytes)).unwrap();
    let mut seen = super::CollectingVisitor::default();
    let page_usage = crate::check_file(&db, &mut seen, &|_, _| true).unwrap();
    assert_eq!((seen.defect_codes(), page_usage.pages), (vec![], 1 << 51));
    assert_eq!(seen.buckets[b"key".as_slice()].len(), 100);
}
