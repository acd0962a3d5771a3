//! Tests that each kind of damage is reported with its defect code, and that the undamaged pages are still read.

use std::cell::RefCell;

use super::builder::DatabaseBuilder;
use super::{
    TestBuckets, check_with_and_without_threads, defect_codes, edit_metas, element_offset, find_pages_with_flags,
    numbered_entries, sample_buckets,
};
use crate::EntryMap;
use crate::layout::{
    BRANCH_KSIZE, BRANCH_PAGE_FLAG, BRANCH_PGID, FREELIST_PAGE_FLAG, LEAF_FLAGS, LEAF_KSIZE, LEAF_PAGE_FLAG, LEAF_POS,
    LEAF_VSIZE, META, META_CHECKSUM, META_FREELIST, META_MAGIC, META_PAGE_SIZE, META_VERSION, PAGE_COUNT, PAGE_FLAGS,
    PAGE_ID, PAGE_OVERFLOW, read_u32_at, write_field,
};
use crate::meta::{Meta, PGID_NO_FREELIST};
use crate::{Database, build_database};

const SIZE: usize = 512;

fn sample_database() -> Vec<u8> {
    build_database(512, &sample_buckets()).unwrap()
}

fn leaf_pages(bytes: &[u8]) -> Vec<usize> {
    find_pages_with_flags(bytes, SIZE, LEAF_PAGE_FLAG)
}

fn branch_pages(bytes: &[u8]) -> Vec<usize> {
    find_pages_with_flags(bytes, SIZE, BRANCH_PAGE_FLAG)
}

/// Returns the sample database with `field` written at byte `at`.
fn damaged_sample(at: usize, field: &[u8]) -> Vec<u8> {
    let mut bytes = sample_database();
    write_field(&mut bytes, at, field);
    bytes
}

#[test]
fn finds_no_defect_in_a_valid_database() {
    let bytes = sample_database();
    let (seen, page_usage) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defects, []);
    assert_eq!(page_usage.pages, (bytes.len() / SIZE) as u64);
    assert_eq!((page_usage.pages_reachable, page_usage.pages_free), (page_usage.pages, 0));
    assert!(branch_pages(&bytes).len() > 2 && leaf_pages(&bytes).len() > 10);
}

#[test]
fn reports_a_meta_with_a_wrong_magic_number() {
    assert_eq!(defect_codes(&damaged_sample(META + META_MAGIC, b"x")), ["meta-magic"]);
    assert_eq!(defect_codes(&damaged_sample(SIZE + META + META_MAGIC, b"x")), ["meta-magic"]);
}

#[test]
fn reports_a_meta_with_another_version() {
    assert_eq!(defect_codes(&damaged_sample(META + META_VERSION, &[3])), ["meta-version"]);
}

#[test]
fn reports_a_meta_with_a_wrong_checksum() {
    for page in [0, SIZE] {
        let bytes = damaged_sample(page + META + META_CHECKSUM, &[0; 8]);
        let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
        assert_eq!(seen.defect_codes(), ["meta-checksum"]);
        assert!(seen.defects[0].message.contains("checksum error"));
    }
}

#[test]
fn reports_a_meta_with_the_wrong_page_size() {
    let mut second = Meta::decode(&sample_database()[SIZE..], 1).unwrap();
    second.page_size = 1024;
    assert_eq!(defect_codes(&damaged_sample(SIZE, &second.encode(1)[..SIZE])), ["meta-page-size"]);
    assert!(defect_codes(&damaged_sample(META + META_PAGE_SIZE, &[1])).contains(&"meta-checksum"));
}

#[test]
fn reports_a_transaction_id_that_is_too_great() {
    for (txid, expected) in [(1 << 63, vec![]), ((1 << 63) + 1, vec!["meta-txid"]), (u64::MAX, vec!["meta-txid"])] {
        assert_eq!(defect_codes(&edit_metas(sample_database(), |meta| meta.txid = txid)), expected, "{txid}");
    }
}

#[test]
fn rejects_a_file_without_a_valid_meta() {
    let mut bytes = damaged_sample(META, &[0; 64]);
    write_field(&mut bytes, SIZE + META, &[0; 64]);
    assert_eq!(defect_codes(&bytes), ["meta-magic", "meta-missing"]);
}

#[test]
fn rejects_a_file_that_is_too_small_for_two_metas() {
    assert_eq!(defect_codes(&Vec::new()), ["database-too-small", "meta-missing"]);
    let defects = Database::open(sample_database()[..560].to_vec()).unwrap_err().into_defects().unwrap();
    assert_eq!(defects[0].message, "page 1: the file has 560 bytes, but the meta ends at byte 592");
}

#[test]
fn rejects_a_file_that_ends_before_the_high_water_mark() {
    let bytes = sample_database();
    for length in [1024, bytes.len() / 2, bytes.len() - 1] {
        let defects = Database::open(bytes[..length].to_vec()).unwrap_err().into_defects().unwrap();
        assert_eq!(defects[0].code, "database-truncated");
        assert!(defects[0].message.ends_with(&format!("need {} bytes, but the file has only {length}", bytes.len())));
    }
    let huge = edit_metas(bytes, |meta| meta.high_water_mark = u64::MAX);
    assert_eq!(defect_codes(&huge), ["database-truncated"]);
}

#[test]
fn ignores_bytes_after_the_high_water_mark() {
    let mut bytes = sample_database();
    bytes.extend_from_slice(&[0xff; 3000]);
    assert_eq!(defect_codes(&bytes), [] as [&str; 0]);
}

#[test]
fn reports_a_page_with_a_wrong_number_and_reads_it() {
    let bytes = sample_database();
    for page in [vec![0, 1], leaf_pages(&bytes), branch_pages(&bytes)].concat() {
        let bytes = damaged_sample(page * SIZE + PAGE_ID, &77_777_u64.to_le_bytes());
        let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
        assert_eq!(seen.defect_codes(), ["page-id"], "page {page}");
        let message = format!("page {page}: page expected to be {page}, but self identifies as 77777");
        assert_eq!((seen.defects[0].page, seen.defects[0].message.as_str()), (Some(page as u64), message.as_str()));
        assert_eq!(seen.buckets[b"key".as_slice()].len(), 400);
    }
}

#[test]
fn reports_pages_of_the_wrong_type() {
    let bytes = sample_database();
    for flags in [0_u16, 3, 4, 0x10, 0x8002] {
        let page = leaf_pages(&bytes)[3];
        let bytes = damaged_sample(page * SIZE + PAGE_FLAGS, &flags.to_le_bytes());
        assert_eq!(defect_codes(&bytes), ["page-type"], "{flags:x}");
    }
    assert_eq!(defect_codes(&damaged_sample(PAGE_FLAGS, &2_u16.to_le_bytes())), ["page-type"]);
}

#[test]
fn reports_a_root_page_that_is_out_of_bounds() {
    for root in [1_u64 << 40, u64::MAX] {
        let bytes = edit_metas(sample_database(), |meta| meta.root = root);
        let (seen, page_usage) = check_with_and_without_threads(&bytes).unwrap();
        assert_eq!(seen.defect_codes(), ["page-out-of-bounds"]);
        assert_eq!(seen.defects[0].message, format!("page {root}: out of bounds: {}", page_usage.pages));
        assert!(Database::open(&bytes).unwrap().buckets().is_err());
    }
}

#[test]
fn reports_a_child_page_that_is_out_of_bounds() {
    let branch = branch_pages(&sample_database())[0];
    let bytes = damaged_sample(element_offset(branch * SIZE, 1) + BRANCH_PGID, &(1_u64 << 50).to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-out-of-bounds"]);
    assert!(seen.buckets[b"key".as_slice()].len() > 350);
}

#[test]
fn reports_a_meta_page_that_is_used_as_the_root() {
    let bytes = edit_metas(sample_database(), |meta| meta.root = 0);
    assert_eq!(defect_codes(&bytes), ["page-multiple-references"]);
}

#[test]
fn reports_a_page_with_two_parents() {
    let branch = branch_pages(&sample_database())[0];
    let sibling = sample_database()[element_offset(branch * SIZE, 0) + BRANCH_PGID..][..8].to_vec();
    let bytes = damaged_sample(element_offset(branch * SIZE, 1) + BRANCH_PGID, &sibling);
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-multiple-references"]);
    let page = u64::from_le_bytes(sibling.try_into().unwrap());
    assert_eq!(seen.defects[0].message, format!("page {page}: multiple references"));
}

#[test]
fn reports_a_branch_that_refers_to_itself() {
    let branch = branch_pages(&sample_database())[0];
    let bytes = damaged_sample(element_offset(branch * SIZE, 1) + BRANCH_PGID, &(branch as u64).to_le_bytes());
    assert_eq!(defect_codes(&bytes), ["page-multiple-references"]);
}

#[test]
fn reports_an_overflow_that_overlaps_another_page() {
    let page = leaf_pages(&sample_database())[3];
    let bytes = damaged_sample(page * SIZE + PAGE_OVERFLOW, &1_u32.to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-multiple-references"]);
    assert_eq!(seen.defects[0].page, Some(page as u64 + 1));
}

#[test]
fn reports_an_overflow_that_is_out_of_bounds() {
    let bytes = sample_database();
    let last = *leaf_pages(&bytes).last().unwrap();
    let bytes = damaged_sample(last * SIZE + PAGE_OVERFLOW, &5_u32.to_le_bytes());
    assert_eq!(defect_codes(&bytes)[0], "page-out-of-bounds");
}

#[test]
fn reports_a_page_that_needs_too_much_memory() {
    let page = leaf_pages(&sample_database())[3];
    let bytes = damaged_sample(page * SIZE + PAGE_OVERFLOW, &u32::MAX.to_le_bytes());
    assert_eq!(defect_codes(&bytes), ["page-span"]);
}

#[test]
fn reports_an_empty_branch() {
    let branch = branch_pages(&sample_database())[0];
    let bytes = damaged_sample(branch * SIZE + PAGE_COUNT, &[0, 0]);
    assert_eq!(defect_codes(&bytes), ["page-empty-branch"]);
}

#[test]
fn reports_an_element_table_that_is_longer_than_its_page() {
    for page in [branch_pages(&sample_database())[0], leaf_pages(&sample_database())[0]] {
        let bytes = damaged_sample(page * SIZE + PAGE_COUNT, &[0xff, 0xff]);
        assert_eq!(defect_codes(&bytes)[0], "page-element-table");
    }
}

#[test]
fn reports_an_element_outside_its_page_and_reads_the_others() {
    let page = leaf_pages(&sample_database())[2] * SIZE;
    for (field, value) in [(LEAF_POS, 5000), (LEAF_VSIZE, 600), (LEAF_POS, u32::MAX), (LEAF_VSIZE, u32::MAX)] {
        let bytes = damaged_sample(element_offset(page, 1) + field, &u32::to_le_bytes(value));
        let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
        assert_eq!(seen.defect_codes(), ["element-out-of-bounds"]);
        assert_eq!(seen.buckets[b"key".as_slice()].len(), 399);
    }
}

#[test]
fn reads_the_child_of_a_branch_element_with_a_damaged_key() {
    let branch = branch_pages(&sample_database())[0];
    let bytes = damaged_sample(element_offset(branch * SIZE, 1), &u32::MAX.to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["element-out-of-bounds"]);
    assert_eq!(seen.buckets[b"key".as_slice()].len(), 400);
}

#[test]
fn reports_overlapping_elements() {
    let page = leaf_pages(&sample_database())[2] * SIZE;
    let pos = read_u32_at(&sample_database(), element_offset(page, 1) + LEAF_POS).unwrap();
    let bytes = damaged_sample(element_offset(page, 1) + LEAF_POS, &(pos - 1).to_le_bytes());
    assert_eq!(defect_codes(&bytes), ["element-overlap"]);
}

#[test]
fn reports_unknown_element_flags() {
    let page = leaf_pages(&sample_database())[2] * SIZE;
    assert_eq!(defect_codes(&damaged_sample(element_offset(page, 1) + LEAF_FLAGS, &[2])), ["element-flags"]);
}

#[test]
fn reports_keys_of_invalid_length() {
    let page = leaf_pages(&sample_database())[2] * SIZE;
    for size in [0_u32, 32_769, u32::MAX] {
        assert_eq!(
            defect_codes(&damaged_sample(element_offset(page, 1) + LEAF_KSIZE, &size.to_le_bytes())),
            ["key-size"]
        );
    }
    let branch = branch_pages(&sample_database())[0] * SIZE;
    assert_eq!(defect_codes(&damaged_sample(element_offset(branch, 1) + BRANCH_KSIZE, &[0; 4])), ["key-size"]);
}

/// Returns the byte offset of key `number` in the bucket `key`.
fn key_offset(number: u32) -> usize {
    let db = Database::open(sample_database()).unwrap();
    let bucket = db.bucket(b"key").unwrap().unwrap();
    let mut offset = 0;
    db.for_each_entry(&bucket, &mut |element| {
        if element.key == number.to_be_bytes() {
            offset = element.offset;
        }
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    usize::try_from(offset).unwrap()
}

/// Returns a key that is neither the first nor the last of its leaf.
fn inner_key(bytes: &[u8]) -> u32 {
    let page = leaf_pages(bytes)[1] * SIZE;
    let at = element_offset(page, 2);
    let pos = read_u32_at(bytes, at + LEAF_POS).unwrap() as usize;
    u32::from_be_bytes(bytes[at + pos..][..4].try_into().unwrap())
}

#[test]
fn reports_unordered_keys_in_a_leaf() {
    let key = inner_key(&sample_database());
    for other in [key - 1, key - 2] {
        let (seen, _) = check_with_and_without_threads(&damaged_sample(key_offset(key), &other.to_be_bytes())).unwrap();
        assert_eq!(seen.defect_codes()[0], "key-order");
        assert!(seen.defects[0].message.contains(if other == key - 1 { "(found =)" } else { "(found <)" }));
        assert_eq!(seen.buckets[b"key".as_slice()].len(), 400, "entries out of order are handed over");
    }
}

#[test]
fn reports_a_first_key_that_is_less_than_the_key_in_the_branch() {
    let first = inner_key(&sample_database()) - 2;
    assert_eq!(defect_codes(&damaged_sample(key_offset(first), &(first - 1).to_be_bytes())), ["key-below-branch"]);
}

#[test]
fn reports_a_last_key_that_is_not_less_than_the_next_key_in_the_branch() {
    let last = inner_key(&sample_database()) - 3;
    let codes = defect_codes(&damaged_sample(key_offset(last), &(last + 1).to_be_bytes()));
    assert_eq!(codes, ["key-above-branch", "key-order"]);
}

#[test]
fn reports_unordered_keys_in_a_branch() {
    let branch = branch_pages(&sample_database())[0] * SIZE;
    let at = element_offset(branch, 2);
    let pos = read_u32_at(&sample_database(), at).unwrap() as usize;
    let codes = defect_codes(&damaged_sample(at + pos, &[0; 4]));
    assert!(codes.contains(&"key-order"), "{codes:?}");
}

#[test]
fn reports_an_entry_in_the_root_bucket() {
    let root = *leaf_pages(&sample_database()).last().unwrap() * SIZE;
    assert_eq!(defect_codes(&damaged_sample(element_offset(root, 2) + LEAF_FLAGS, &[0])), ["root-entry"]);
}

#[test]
fn reports_a_truncated_bucket_header() {
    let root = *leaf_pages(&sample_database()).last().unwrap() * SIZE;
    for vsize in [0_u32, 15] {
        let (seen, _) =
            check_with_and_without_threads(&damaged_sample(element_offset(root, 1) + LEAF_VSIZE, &vsize.to_le_bytes()))
                .unwrap();
        assert_eq!(seen.defect_codes(), ["bucket-header"]);
        assert_eq!(seen.buckets.len(), 2);
    }
    assert_eq!(
        defect_codes(&damaged_sample(element_offset(root, 0) + LEAF_VSIZE, &31_u32.to_le_bytes())),
        ["bucket-header"]
    );
}

/// Returns the byte offset of the page inside the inline bucket `meta`.
fn inline_page_offset(bytes: &[u8]) -> usize {
    let at = element_offset(*leaf_pages(bytes).last().unwrap() * SIZE, 2);
    at + read_u32_at(bytes, at + LEAF_POS).unwrap() as usize + "meta".len() + 16
}

#[test]
fn reports_an_inline_bucket_with_a_wrong_page_header() {
    let image = inline_page_offset(&sample_database());
    for (field, byte) in [(PAGE_ID, 9), (PAGE_OVERFLOW, 1)] {
        let (seen, _) = check_with_and_without_threads(&damaged_sample(image + field, &[byte])).unwrap();
        assert_eq!(seen.defect_codes(), ["bucket-inline"]);
        assert_eq!(seen.buckets[b"meta".as_slice()].len(), 1);
    }
    let (seen, _) = check_with_and_without_threads(&damaged_sample(image + PAGE_FLAGS, &[1])).unwrap();
    assert_eq!(seen.defect_codes(), ["bucket-inline"]);
}

#[test]
fn checks_the_elements_of_an_inline_bucket() {
    let image = inline_page_offset(&sample_database());
    assert_eq!(
        defect_codes(&damaged_sample(image + PAGE_COUNT, &[9])),
        ["page-element-table", "element-overlap", "key-size"]
    );
    assert_eq!(defect_codes(&damaged_sample(element_offset(image, 0) + LEAF_KSIZE, &[0])), ["key-size"]);
    assert_eq!(defect_codes(&damaged_sample(element_offset(image, 0) + LEAF_VSIZE, &[9])), ["element-out-of-bounds"]);
}

#[test]
fn reports_a_bucket_inside_an_inline_bucket() {
    let image = inline_page_offset(&sample_database());
    // The value has only 8 bytes, so it is not a valid bucket header.
    let (seen, _) =
        check_with_and_without_threads(&damaged_sample(element_offset(image, 0) + LEAF_FLAGS, &[1])).unwrap();
    assert_eq!((seen.defect_codes(), seen.nested.len()), (vec!["bucket-header"], 1));
    let buckets =
        TestBuckets::from([(b"b".to_vec(), EntryMap::from([(b"k".to_vec(), 4_u128.to_le_bytes().to_vec())]))]);
    let mut bytes = build_database(512, &buckets).unwrap();
    let root = leaf_pages(&bytes)[0] * SIZE;
    let image = element_offset(root, 1) + 1 + 16;
    write_field(&mut bytes, element_offset(image, 0) + LEAF_FLAGS, &[1]);
    assert_eq!(defect_codes(&bytes), ["bucket-inline-nested"]);
}

#[test]
fn reports_a_nested_bucket_and_checks_its_pages() {
    let mut entries = numbered_entries(60, 16);
    entries.insert(vec![0xff], 2_u128.to_le_bytes().to_vec());
    let other = TestBuckets::from([(b"a".to_vec(), numbered_entries(60, 16)), (b"b".to_vec(), entries)]);
    let mut bytes = build_database(512, &other).unwrap();
    // The root of the first bucket replaces the value of an entry in the second bucket.
    let db = Database::open(bytes.clone()).unwrap();
    let root = db.bucket(b"a").unwrap().unwrap().root_page().unwrap();
    let last_leaf = leaf_pages(&bytes).into_iter().rev().nth(1).unwrap() * SIZE;
    let count = usize::from(bytes[last_leaf + PAGE_COUNT]);
    let at = element_offset(last_leaf, count - 1);
    let value = at + read_u32_at(&bytes, at + LEAF_POS).unwrap() as usize + 1;
    write_field(&mut bytes, at + LEAF_FLAGS, &[1]);
    write_field(&mut bytes, value, &root.to_le_bytes());

    let db = Database::open(bytes.clone()).unwrap();
    let (first, second) = (db.bucket(b"a").unwrap().unwrap(), db.bucket(b"b").unwrap().unwrap());
    let nested = db.nested_buckets(&second).unwrap();
    assert_eq!(nested, [db.nested_bucket(&second, &[0xff]).unwrap().unwrap()]);
    assert_eq!(db.entries(&nested[0]).unwrap(), db.entries(&first).unwrap());

    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(
        (seen.defect_codes(), seen.nested.as_slice()),
        (vec!["page-multiple-references"], [vec![0xff]].as_slice())
    );
    assert_eq!(seen.buckets[b"b".as_slice()].len(), 60);
    let first = *leaf_pages(&bytes).last().unwrap() * SIZE;
    let at = element_offset(first, 0);
    let value = at + read_u32_at(&bytes, at + LEAF_POS).unwrap() as usize + 1;
    write_field(&mut bytes, value, &u64::MAX.to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-out-of-bounds"]);
}

fn sample_with_freelist(free: u64) -> Vec<u8> {
    DatabaseBuilder::new(512).with_free_pages(free).build(&sample_buckets()).unwrap()
}

fn freelist_offset(bytes: &[u8]) -> usize {
    find_pages_with_flags(bytes, SIZE, FREELIST_PAGE_FLAG)[0] * SIZE
}

#[test]
fn accepts_a_persisted_freelist() {
    for free in [0, 1, 5, 61, 62, 70_000] {
        let bytes = sample_with_freelist(free);
        let (seen, page_usage) = check_with_and_without_threads(&bytes).unwrap();
        assert_eq!(seen.defects, []);
        assert_eq!((page_usage.pages_free, page_usage.pages_reachable), (free, page_usage.pages - free));
    }
}

#[test]
fn reports_a_page_that_is_neither_free_nor_in_use() {
    let mut bytes = sample_with_freelist(5);
    let at = freelist_offset(&bytes);
    write_field(&mut bytes, at + PAGE_COUNT, &[3]);
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-unreachable-unfreed"]);
    let last_two = at / 512 - 2;
    assert_eq!(seen.defects[0].message, format!("page {last_two}: unreachable unfreed (and 1 pages after it)"));
}

#[test]
fn reports_a_page_that_is_in_the_freelist_twice() {
    let mut bytes = sample_with_freelist(5);
    let at = freelist_offset(&bytes);
    let first = at / 512 - 5;
    write_field(&mut bytes, at + 16 + 8, &(first as u64).to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    assert_eq!(seen.defect_codes(), ["page-already-freed", "page-unreachable-unfreed"]);
    assert_eq!(seen.defects[0].message, format!("page {first}: already freed"));
}

#[test]
fn reports_a_page_that_is_both_free_and_in_use() {
    let mut bytes = sample_with_freelist(5);
    let at = freelist_offset(&bytes);
    let leaf = leaf_pages(&bytes)[0] as u64;
    write_field(&mut bytes, at + 16, &leaf.to_le_bytes());
    write_field(&mut bytes, at + 24, &(at as u64 / 512).to_le_bytes());
    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
    let expected = ["page-reachable-freed", "page-reachable-freed", "page-unreachable-unfreed"];
    assert_eq!(seen.defect_codes(), expected);
    assert_eq!(seen.defects[1].message, format!("page {leaf}: reachable freed"));
}

#[test]
fn reports_free_pages_that_are_out_of_bounds() {
    for id in [0_u64, 1, 1 << 30, u64::MAX] {
        let mut bytes = sample_with_freelist(5);
        let at = freelist_offset(&bytes);
        write_field(&mut bytes, at + 16, &id.to_le_bytes());
        assert_eq!(defect_codes(&bytes), ["page-out-of-bounds", "page-unreachable-unfreed"]);
    }
}

#[test]
fn reports_a_freelist_that_is_longer_than_its_page() {
    for count in [63_u16, 0xfffe, 0xffff] {
        let mut bytes = sample_with_freelist(5);
        let at = freelist_offset(&bytes);
        write_field(&mut bytes, at + 16, &u64::MAX.to_le_bytes());
        write_field(&mut bytes, at + PAGE_COUNT, &count.to_le_bytes());
        assert!(defect_codes(&bytes).contains(&"freelist-count"));
    }
}

#[test]
fn reports_an_invalid_freelist_page_and_reads_the_buckets() {
    let leaf = leaf_pages(&sample_database())[0] as u64;
    for (freelist, code) in [(leaf, "page-type"), (0, "page-multiple-references"), (u64::MAX - 1, "page-out-of-bounds")]
    {
        let (seen, _) =
            check_with_and_without_threads(&edit_metas(sample_database(), |meta| meta.freelist = freelist)).unwrap();
        assert_eq!(seen.defect_codes()[0], code);
        assert_eq!(seen.buckets.len(), 3);
    }
    let at = META + META_FREELIST;
    assert_eq!(sample_database()[at..at + 8], PGID_NO_FREELIST.to_le_bytes());
}

#[test]
fn reports_a_tree_with_too_many_levels() {
    use crate::encode::{NewLeafElement, encode_branch, encode_bucket_header, encode_leaf, finish_page};
    for (levels, expected) in [(60, vec![]), (80, vec!["page-depth"])] {
        let mut bytes = vec![0; 1024];
        let mut page = |image: Vec<u8>| {
            let number = (bytes.len() / 512) as u64;
            bytes.extend(finish_page(image, number, 512).unwrap());
            number
        };
        let mut child = page(encode_leaf(&[NewLeafElement::from_entry(b"k", b"v")]).unwrap());
        for _ in 0..levels {
            child = page(encode_branch(&[(b"k", child)]).unwrap());
        }
        let root = page(encode_leaf(&[NewLeafElement::from_bucket(b"b", &encode_bucket_header(child, 0))]).unwrap());
        let meta =
            Meta { page_size: 512, root, sequence: 0, freelist: PGID_NO_FREELIST, high_water_mark: root + 1, txid: 2 };
        write_field(&mut bytes, 0, &meta.encode(0));
        write_field(&mut bytes, 512, &meta.encode(1));
        let found: Vec<_> = defect_codes(&bytes).into_iter().filter(|code| *code != "page-single-child").collect();
        assert_eq!(found, expected);
        let db = Database::open(&bytes).unwrap();
        let bucket = db.bucket(b"b").unwrap().unwrap();
        assert_eq!(db.get(&bucket, b"k").is_ok(), expected.is_empty());
        assert_eq!(db.last_entry(&bucket).is_ok(), expected.is_empty());
        assert_eq!(db.entries(&bucket).is_ok(), expected.is_empty());
    }
}

#[test]
fn cancels_the_check_within_1_mib() {
    let bytes = build_database(4096, &TestBuckets::from([(b"key".to_vec(), numbered_entries(6000, 1000))])).unwrap();
    let db = Database::open(&bytes).unwrap();
    let calls = RefCell::new(Vec::new());
    let cancel_after_four_calls = |done: u64, total: u64| {
        calls.borrow_mut().push(done);
        done < total && calls.borrow().len() < 4
    };
    let stopped = crate::check_file(&db, &mut super::CollectingVisitor::default(), &cancel_after_four_calls);
    assert!(matches!(stopped, Err(crate::CheckAbortedError::Cancelled)));
    let calls = calls.into_inner();
    assert_eq!(calls.len(), 4);
    assert!(calls.windows(2).all(|pair| pair[1] - pair[0] <= 1 << 20));
}

#[test]
fn reads_only_valid_subtrees_with_threads() {
    let bytes = build_database(512, &sample_buckets()).unwrap();
    let (seen, page_usage) = check_with_and_without_threads(&bytes).unwrap();
    assert!(seen.parts > 1, "{} subtrees", seen.parts);
    let leaves = find_pages_with_flags(&bytes, 512, LEAF_PAGE_FLAG);
    let mut broken = bytes.clone();
    write_field(&mut broken, leaves[0] * 512 + PAGE_ID, &7_777_u64.to_le_bytes());
    let (found, again) = check_with_and_without_threads(&broken).unwrap();
    assert_eq!((found.defect_codes(), found.parts, again), (vec!["page-id"], seen.parts - 1, page_usage));
    assert_eq!(found.buckets, seen.buckets);
}
