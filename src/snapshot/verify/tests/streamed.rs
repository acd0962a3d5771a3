//! Tests that the check of a stream and the check of a file agree.

use std::path::Path;

use bbolt::{PageCounts, ReadAt};
use proptest::sample::Index;
use proptest::test_runner::TestRunner;

use super::super::checked::CheckedDatabase;
use super::*;

/// Returns `None` for a corrupt database. Fails for one that could not be checked.
fn outcome(checked: CheckedDatabase<impl ReadAt>) -> Option<(DatabaseSummary, PageCounts)> {
    let valid =
        checked.into_valid(Path::new(""), Vec::new()).inspect_err(|error| assert!(error.is_damage(), "{error}"));
    valid.ok().map(|valid| (valid.contents, valid.page_usage))
}

/// Compares the verdicts, the counts and the hashes of both checks. Returns whether the database is valid.
pub(super) fn assert_same_result(file: &[u8]) -> bool {
    let (path, mut check) = (Path::new(""), StreamCheck::default());
    file.chunks(10_000).for_each(|chunk| check.feed(chunk));

    let streamed = outcome(check.finish(path, file.len() as u64, &NoProgress).unwrap());

    assert_eq!(streamed, outcome(CheckedDatabase::read(path, file.to_vec(), &NoProgress).unwrap()));
    streamed.is_some()
}

/// Returns a database with small pages, overflow pages, and trees for the keys and for the leases.
fn deep_database(page_size: usize) -> Vec<u8> {
    let mut buckets = valid_buckets();
    for main in 8..70_u8 {
        let (number, value) = (u64::from(main), vec![main; if main % 20 == 0 { 2500 } else { 40 }]);
        let key = if main % 5 == 0 { tombstone(main.into()) } else { at(main.into(), 0) };
        put(&mut buckets, buckets::KEY, key, key_value(&[main % 23], number, number, 1, &value, number % 12));
        put(&mut buckets, buckets::LEASE, number.to_be_bytes(), [0x08, main, 0x10, 0x3c]);
    }
    build_database(page_size.try_into().unwrap(), &buckets).unwrap()
}

#[test]
fn mutated_databases_get_the_same_result() {
    const PAGE: usize = 1024;
    let (intact, verdicts) = (deep_database(PAGE), std::cell::RefCell::new(BTreeMap::new()));
    let mutations = proptest::collection::vec((0..8, any::<[Index; 2]>(), 0..8_u8), 1..3);

    let tested = TestRunner::default().run(&mutations, |mutations| {
        let mut file = intact.clone();
        for (kind, [page, place], bit) in mutations {
            let [start, other] = [page, place].map(|index| index.index(file.len() / PAGE) * PAGE);
            match kind {
                0 => file[start..][..PAGE].fill(0),
                // As after a lost write, the page has its own id and other valid content.
                1 => file.copy_within(other + 8..other + PAGE, start + 8),
                2 | 3 => file[start + place.index(64)] ^= 1_u8 << bit,
                _ => file[start + place.index(PAGE)] ^= 1_u8 << bit,
            }
        }
        *verdicts.borrow_mut().entry(assert_same_result(&file)).or_insert(0) += 1;
        Ok(())
    });

    tested.unwrap();
    assert_eq!(verdicts.borrow().len(), 2, "{verdicts:?}");
}

#[test]
fn a_truncated_database_is_corrupt_at_any_length() {
    let intact = deep_database(1024);
    for len in (0..3000).step_by(7).chain((3072..intact.len() - 1024).step_by(512)) {
        assert!(!assert_same_result(&intact[..len]), "{len}");
    }
}
