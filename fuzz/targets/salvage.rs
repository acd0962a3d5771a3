//! Fuzzes the salvage of a database without a WAL, which scans all pages. It is refused, or gives a valid database.

#![no_main]

use std::fs;

use dcos_etcd::Error;
use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::member::{SalvageOptions, salvage};
use dcos_etcd::snapshot::verify::VerifiedSnapshot;
use dcos_etcd::storage::Location;
use dcos_etcd::storage::encryption::Identities;
use dcos_etcd_fuzz::{database, memory_limit, run_mutator, temp_files};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    run_mutator(data, size, max_size, seed, database::mutate)
});

fuzz_target!(|bytes: &[u8]| {
    let data_dir = temp_files::create_empty_temp_dir("salvage.etcd");
    fs::create_dir_all(data_dir.join("member/snap")).expect("temporary files can be written");
    fs::write(data_dir.join("member/snap/db"), bytes).expect("temporary files can be written");
    memory_limit::set_memory_limit(bytes, 128 << 20, 64);
    match salvage(&Location::local(&data_dir), &SalvageOptions::default(), &Identities::default(), &NoProgress) {
        Ok(file) => {
            assert!(file.origin().salvage.as_ref().is_some_and(|report| !report.is_exact), "there is no WAL");
            VerifiedSnapshot::from_file(&file, true, &NoProgress).expect("the new database is valid");
        }
        Err(Error::MemberData { .. } | Error::StorageVersion { .. }) => {}
        Err(error) => panic!("{error}"),
    }
});
