//! Fuzz target for archives and database files: detects, extracts and verifies them, and reads them with random access.
//! This includes the codecs, zip files, tar files and packed data directories of other tools. The files can be encrypted for the key in `IDENTITIES`.

#![no_main]

use std::fs;
use std::path::{Component, Path};
use std::sync::Arc;
use std::sync::mpsc::channel;

use bbolt::ReadAt;
use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::member;
use dcos_etcd::snapshot::file::{RandomAccessArchive, SnapshotFile};
use dcos_etcd::snapshot::read::SnapshotReader;
use dcos_etcd::snapshot::verify::{VerifyOptions, verify};
use dcos_etcd::storage::Location;
use dcos_etcd_fuzz::{IDENTITIES, archive, memory_limit, readers, run_mutator, temp_files};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    run_mutator(data, size, max_size, seed, archive::mutate)
});

fuzz_target!(|bytes: &[u8]| {
    let path = temp_files::write_temp_file("archive", bytes);
    // The limit is the memory that the documentation of `archive` allows.
    memory_limit::set_memory_limit(bytes, 352 << 20, 16);
    let Ok(file) = SnapshotFile::open(&Location::local(&path), &IDENTITIES) else { return };
    for included in &file.included(&NoProgress).unwrap_or_default().saved {
        assert!(Path::new(included.relative_path()).components().all(|part| matches!(part, Component::Normal(_))));
        assert!(included.mode <= 0o777);
        assert_eq!(included.size, included.content.len() as u64);
    }
    let target = temp_files::create_temp_file("database");
    let extracted = file.extract(&target, &channel().0, &NoProgress);
    // Holes and bzip2 expand a small input to more than the memory limit.
    if target.metadata().is_ok_and(|metadata| metadata.len() > 64 << 20) {
        return;
    }
    let database = fs::read(temp_files::temp_dir().join("database")).expect("the file was created");
    if let Ok(extracted) = &extracted {
        assert_eq!(extracted.database_len, database.len() as u64);
    }
    if let Some(random) = file.random_access() {
        check_random_reads(&random, extracted.is_ok().then_some(&database));
    }
    if extracted.as_ref().is_ok_and(|extracted| extracted.origin.wal_warning.is_some()) {
        let _ = member::open_snapshot(&Location::local(&path), &IDENTITIES, &NoProgress);
    }
    if extracted.is_ok() {
        let options = VerifyOptions { identities: IDENTITIES.clone(), ..VerifyOptions::default() };
        let verified = verify(&Location::local(&path), &options, &NoProgress).ok();
        readers::read_snapshot_with_all_readers(&path, verified.as_ref());
    } else {
        let _ = SnapshotReader::open_snapshot(&Location::local(&path), &IDENTITIES, &NoProgress).map(Arc::new);
    }
});

/// Reads the database backwards with random access and compares it with the extracted database.
fn check_random_reads(archive: &RandomAccessArchive, expected_database: Option<&Vec<u8>>) {
    let len = archive.len();
    let mut buffer = vec![0; 64 << 10];
    let mut end = len.min(4 << 20);
    while end > 0 {
        let start = end.saturating_sub(buffer.len() as u64);
        let piece = &mut buffer[..usize::try_from(end - start).expect("a buffer's length")];
        // Reading can fail if the block index is wrong. But bytes that are returned must be right.
        if archive.read_exact_at(piece, start).is_ok()
            && let Some(expected_database) = expected_database
        {
            let start = usize::try_from(start).expect("the offset is below 4 MiB");
            assert!(
                expected_database.get(start..start + piece.len()) == Some(&*piece),
                "random access returns other bytes at {start}"
            );
        }
        end = start;
    }
    assert!(archive.read_exact_at(&mut [0; 1], len).is_err());
}
