//! Fuzzes a bare database with its SHA-256. If `verify` accepts it, every reader must read it and every restore must
//! work. The same database in a compressed file must give the same result.

#![no_main]

use std::io::Write;
use std::path::Path;

use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::snapshot::file::{SnapshotFile, SnapshotFileFormat};
use dcos_etcd::snapshot::verify::{ReceivedDatabase, StreamCheck, VerifyOptions, VerifyReport, verify};
use dcos_etcd::storage::Location;
use dcos_etcd::storage::encryption::Identities;
use dcos_etcd::{Error, Result};
use dcos_etcd_fuzz::{database, memory_limit, readers, run_mutator, temp_files};
use flate2::Compression;
use flate2::write::GzEncoder;
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    run_mutator(data, size, max_size, seed, database::mutate)
});

fuzz_target!(|bytes: &[u8]| {
    let path = temp_files::write_temp_file("snapshot.db", bytes);
    memory_limit::set_memory_limit(bytes, 32 << 20, 64);
    let options = VerifyOptions { skip_hash_check: bytes.len().is_multiple_of(512), ..VerifyOptions::default() };
    let verified = verify(&Location::local(&path), &options, &NoProgress);
    // A compressed input is not compressed again, because only one layer is supported.
    if SnapshotFile::open(&Location::local(&path), &Identities::default())
        .is_ok_and(|file| file.format() == SnapshotFileFormat::DATABASE)
    {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::none());
        compressed.write_all(bytes).expect("there is memory");
        let compressed = temp_files::write_temp_file("snapshot.db.gz", &compressed.finish().expect("there is memory"));
        assert_eq!(
            format_comparable_result(&verify(&Location::local(&compressed), &options, &NoProgress)),
            format_comparable_result(&verified)
        );
        check_stream(bytes, &path, &verified);
    }
    let verified = verified.ok();
    readers::read_snapshot_with_all_readers(&path, verified.as_ref());
    if let Some(report) = verified {
        readers::restore_and_compare(&path, &report, crc32c::crc32c(bytes));
    }
});

/// A stream that fails its check is read again from a file, so the comparison above would not show a false alarm.
fn check_stream(bytes: &[u8], path: &Path, verified: &Result<VerifyReport>) {
    let Ok(report) = verified else { return };
    let mut stream = StreamCheck::default();
    bytes.chunks(1000).for_each(|chunk| stream.feed(chunk));
    let received = ReceivedDatabase::new(stream, path, report.database_size, &NoProgress).expect("nothing is read");
    assert!(received.defects.is_empty() || bbolt::Meta::decode(bytes, 0).is_err(), "{:?}", received.defects);
}

/// Returns the result of the verification without the parts that depend on the compression.
fn format_comparable_result(verify_result: &Result<VerifyReport>) -> String {
    let text = match verify_result {
        Ok(report) => format!("{:?} {} {} {:?}", report.status, report.pages, report.pages_free, report.warnings),
        Err(Error::Corrupt { defects, .. }) => format!("{defects:?}"),
        Err(error) => error.to_string(),
    };
    text.replace(".db.gz", ".db")
}
