//! Fuzz target for the write-ahead log.
//!
//! The input contains the segments of a WAL, separated by `dcos_etcd_fuzz::log::SEGMENT`. They are read as a WAL
//! directory and as part of a data directory.

#![no_main]

use std::fs;

use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::member::inspect_member_dir;
use dcos_etcd::snapshot::raft::wal::read_wal_dir;
use dcos_etcd_fuzz::{log, memory_limit, run_mutator, temp_files};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    run_mutator(data, size, max_size, seed, log::mutate_wal)
});

fuzz_target!(|bytes: &[u8]| {
    let member = temp_files::create_empty_temp_dir("wal.etcd");
    let directory = member.join("member/wal");
    fs::create_dir_all(&directory).expect("temporary files can be written");
    for (sequence, (index, segment)) in log::split_segments(bytes).into_iter().take(8).enumerate() {
        let path = directory.join(format!("{sequence:016x}-{index:016x}.wal"));
        fs::write(path, segment).expect("temporary files can be written");
    }
    memory_limit::set_memory_limit(bytes, 4 << 20, 64);
    let wal = read_wal_dir(&directory).expect("files in memory can be read");
    assert!(wal.defects.len() <= 1_000);
    // An interrupted write can only be in the newest segment, after its complete frames.
    let torn = wal.torn_write.as_ref().and_then(|torn| torn.offset);
    assert!(
        torn.is_none_or(|at| wal
            .segments
            .last()
            .is_some_and(|segment| (segment.complete_len..segment.len).contains(&at)))
    );
    assert!(wal.segments.iter().all(|segment| segment.complete_len <= segment.len));
    assert!(wal.valid_snapshots().count() <= wal.snapshots.len());
    assert!(wal.conf_changes.is_sorted_by_key(|change| change.index));
    assert!(wal.entries == 0 || wal.first_index <= wal.last_index || !wal.defects.is_empty());
    inspect_member_dir(&member, None, false, &NoProgress).expect("damage is reported as a defect and not as an error");
});
