//! Tests that an outline gets the verdict of its file.

use super::*;
use crate::encode::{NewLeafElement, encode_leaf};
use crate::page::PageHeader;
use crate::{Digester, OVER_LIMIT, Outline, OutlineBuilder, build_database};

const PAGE_SIZE: usize = 4096;

/// Replaces the values of keys that begin with `long` by their lengths.
struct Lengths;

impl Digester for Lengths {
    fn selects(&self, first_key: &[u8]) -> bool {
        first_key.starts_with(b"long-")
    }

    fn digest(&self, _key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        out.extend(value.len().to_string().bytes());
    }
}

fn outline(file: &[u8], chunk_len: usize) -> Result<Outline, Defect> {
    let mut builder = OutlineBuilder::new(Lengths);
    file.chunks(chunk_len).for_each(|chunk| builder.feed(chunk));
    builder.finish(file.len() as u64)
}

/// Returns the entries and the page counts, or `None` for a corrupt database.
fn content(source: impl ReadAt) -> Option<(Vec<Vec<BucketEntry>>, PageCounts)> {
    let mut seen = CollectingVisitor::default();
    let counts = check_file_with_threads(&Database::open(source).ok()?, &mut seen, &|_, _| true, 1).unwrap();
    seen.defects.is_empty().then(|| (seen.buckets.into_values().collect(), counts))
}

/// Compares the checks of a file and of its outline. Sparse files that don't fit into memory are left out.
pub(super) fn assert_same_result(source: &impl ReadAt) {
    let Some(len) = usize::try_from(source.len()).ok().filter(|len| *len <= 64 << 20) else { return };
    let mut file = vec![0; len];
    source.read_exact_at(&mut file, 0).unwrap();

    assert_eq!(outline(&file, 10_000).ok().and_then(content), content(&file));
}

fn database(entries: EntryMap) -> Vec<u8> {
    build_database(4096, &BTreeMap::from([(b"bucket".to_vec(), entries)])).unwrap()
}

/// Returns a leaf with one entry that claims overflow pages.
fn leaf(id: usize, overflow: usize) -> Vec<u8> {
    let mut page = encode_leaf(&[NewLeafElement::from_entry(b"stale", b"")]).unwrap();
    let header = PageHeader::decode(&page).unwrap();
    PageHeader { id: id as u64, overflow: overflow.try_into().unwrap(), ..header }.write_to(&mut page);
    page
}

#[test]
fn replaces_values_in_chunks_of_any_length() {
    let key = |number: usize| format!("long-{number:03}").into_bytes();
    let file = database((0..300).map(|number| (key(number), vec![7; number * 40])).collect());
    let expected: Vec<_> = (0..300).map(|number| (key(number), (number * 40).to_string().into_bytes())).collect();

    for chunk_len in [7, 1000, PAGE_SIZE, 32 << 10, file.len()] {
        assert_eq!(content(outline(&file, chunk_len).unwrap()).unwrap().0.concat(), expected, "{chunk_len}");
    }
}

#[test]
fn a_value_that_looks_like_a_page_hides_no_other_page() {
    let mut file = database((0..20).map(|key| (vec![key], vec![7; 3 * PAGE_SIZE])).collect());
    let inside = file.chunks(PAGE_SIZE).position(|page| page == [7; PAGE_SIZE]).unwrap();
    write_field(&mut file, inside * PAGE_SIZE, &leaf(inside, 30));

    assert_eq!(check_valid_database(&file)[&b"bucket"[..]].len(), 20);
}

#[test]
fn a_huge_page_is_unchecked_and_not_corrupt() {
    let file = database(EntryMap::from([(b"long-value".to_vec(), vec![7; 65 << 20])]));

    let (seen, _) = check_with_and_without_threads(&outline(&file, 1 << 20).unwrap()).unwrap();

    assert_eq!(seen.defect_codes(), [OVER_LIMIT]);
}

#[test]
fn overlapping_pages_take_limited_work() {
    let mut file = edit_metas(database(EntryMap::new()), |meta| meta.high_water_mark = 2000);
    file.resize(2000 * PAGE_SIZE, 0);
    (10..2000).for_each(|id| write_field(&mut file, id * PAGE_SIZE, &leaf(id, 1999 - id)));

    assert_eq!(outline(&file, 1 << 20).unwrap_err().code, OVER_LIMIT);
}
