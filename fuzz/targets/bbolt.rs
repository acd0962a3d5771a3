//! Fuzzes the bbolt database file: opens, checks, searches and patches it. If the check finds no defect, all other
//! functions must succeed.

#![no_main]

use std::ops::ControlFlow;

use bbolt::{AppendedEntry, Database, DatabasePatch, DatabaseVisitor, Defect, EntryRef, check_file};
use dcos_etcd_fuzz::{database, memory_limit, run_mutator};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

/// Collects the defects and the sizes that `check_file` reports.
#[derive(Default)]
struct VisitRecorder {
    bytes: u64,
    entries: u64,
    nested: u64,
    defects: Vec<Defect>,
}

impl DatabaseVisitor for VisitRecorder {
    type Accumulator = ();

    fn enter_bucket(&mut self, _name: &[u8]) {}

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        self.bytes += (element.key.len() + element.value.len()) as u64;
        self.entries += 1;
    }

    fn visit_nested(&mut self, _element: EntryRef<'_>) {
        self.nested += 1;
    }

    fn visit_defect(&mut self, defect: Defect) {
        self.defects.push(defect);
    }
}

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    run_mutator(data, size, max_size, seed, database::mutate)
});

fuzz_target!(|bytes: &[u8]| {
    let bytes = bytes.to_vec();
    memory_limit::set_memory_limit(&bytes, 4 << 20, 64);
    let Ok(opened) = Database::open(&bytes) else { return };
    let mut seen = VisitRecorder::default();
    let page_usage = check_file(&opened, &mut seen, &|_, _| true).expect("bytes in memory can be read");
    assert!(seen.bytes <= bytes.len() as u64, "{} bytes were handed out of {}", seen.bytes, bytes.len());
    assert!(page_usage.pages_reachable <= page_usage.pages);
    let valid = seen.defects.is_empty();
    let expect = |what: &str, outcome: Result<(), String>| {
        assert!(!valid || outcome.is_ok(), "{what} of a valid database: {outcome:?}");
    };
    let buckets = opened.buckets();
    expect("buckets", buckets.as_ref().map(drop).map_err(ToString::to_string));
    let mut entries = 0;
    for bucket in buckets.unwrap_or_default() {
        let found = opened.bucket(bucket.name());
        expect(
            "bucket",
            found.map(|found| assert!(!valid || found.as_ref() == Some(&bucket))).map_err(|error| error.to_string()),
        );
        let all = opened.entries(&bucket);
        expect("entries", all.as_ref().map(drop).map_err(ToString::to_string));
        let all = all.unwrap_or_default();
        entries += all.len() as u64;
        let last = opened.last_entry(&bucket);
        expect(
            "last",
            last.map(|last| assert!(!valid || seen.nested > 0 || last.as_ref() == all.last()))
                .map_err(|error| error.to_string()),
        );
        let step = all.len() / 8 + 1;
        for (at, (key, value)) in all.iter().enumerate().step_by(step) {
            let got = opened.get(&bucket, key).map_err(|error| error.to_string());
            expect("get", got.map(|got| assert!(!valid || got.as_ref() == Some(value))));
            let mut rest = all[at..].iter();
            let visited = opened.for_each_entry_from(&bucket, key, &mut |element| {
                let next = rest.next().map(|(key, value)| (key.as_slice(), value.as_slice()));
                assert!(!valid || next == Some((element.key, element.value)));
                ControlFlow::Continue(())
            });
            expect("for_each_entry_from", visited.map_err(|error| error.to_string()));
        }
        let _ = opened.for_each_entry_from(&bucket, b"k", &mut |_| ControlFlow::Continue(()));
        let append = AppendedEntry { bucket: bucket.name().to_vec(), key: vec![0xff; 40], value: vec![1; 700] };
        check_patch(&bytes, &opened, DatabasePatch { append: Some(append), ..DatabasePatch::default() }, valid);
    }
    assert!(!valid || entries == seen.entries, "{entries} entries are read, {} were visited", seen.entries);
    let replace = [(b"members".to_vec(), [(b"k".to_vec(), b"v".to_vec())].into())].into();
    check_patch(&bytes, &opened, DatabasePatch { replace, append: None }, valid);
});

/// Patches the database. If it was valid before, it must be valid afterwards.
fn check_patch(bytes: &[u8], database: &Database<&Vec<u8>>, patch: DatabasePatch, was_valid: bool) {
    let pages = match patch.to_pages(database) {
        Ok(pages) => pages,
        // A valid database can still reject a patch: the appended key may not be the greatest, or the transaction id or
        // page number is at its limit.
        Err(error) => {
            let defect = error.into_defects().expect("bytes in memory can be read").remove(0);
            let refused = ["append-order", "too-large"].contains(&defect.code);
            return assert!(!was_valid || refused, "patch of a valid database: {defect:?}");
        }
    };
    if !was_valid {
        return;
    }
    let size = usize::try_from(database.size()).expect("it is in memory");
    let mut patched = [&bytes[..size], &pages.tail].concat();
    let page_size = pages.metas[0].len();
    patched[..page_size].copy_from_slice(&pages.metas[0]);
    patched[page_size..2 * page_size].copy_from_slice(&pages.metas[1]);
    let opened = Database::open(&patched).expect("a patched database opens");
    let mut seen = VisitRecorder::default();
    check_file(&opened, &mut seen, &|_, _| true).expect("bytes in memory can be read");
    assert_eq!(seen.defects, []);
}
