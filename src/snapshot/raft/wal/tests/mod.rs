//! Tests of [`read_wal_dir`] with valid and damaged WALs.

mod corruption;

use std::fs;

use proptest::prelude::*;
use prost::Message;
use tempfile::TempDir;

use super::frame::{SEGMENT_SIZE, WalEncoder, segment_name};
use super::{WalSummary, encode_wal, first_segment_name, read_wal_dir, write_wal};
use crate::snapshot::raft::fixture::create_three_member_cluster;
use crate::snapshot::raft::messages::{
    ConfChange, ConfState, HardState, RaftEntry, WalMetadata, WalRecord, WalSnapshotRecord,
};

/// Types and data of WAL records.
type RecordList = Vec<(u64, Vec<u8>)>;

/// Writes the segments to a new directory and reads it as a WAL.
fn read_segments(segments: &[(String, Vec<u8>)]) -> WalSummary {
    let dir = TempDir::new().unwrap();
    for (name, bytes) in segments {
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    read_wal_dir(dir.path()).unwrap()
}

fn read_one_segment(bytes: Vec<u8>) -> WalSummary {
    read_segments(&[(first_segment_name(), bytes)])
}

/// Returns whether the reader reported a defect or an interrupted write.
fn is_damage_reported(wal: &WalSummary) -> bool {
    !wal.defects.is_empty() || wal.torn_write.is_some()
}

/// Returns the codes of the defects in order, without consecutive duplicates.
fn defect_codes(wal: &WalSummary) -> Vec<&'static str> {
    let mut codes: Vec<_> = wal.defects.iter().map(|defect| defect.code).collect();
    codes.dedup();
    codes
}

fn encode_entry(index: u64, term: u64, data: &[u8]) -> Vec<u8> {
    RaftEntry { entry_type: RaftEntry::NORMAL, term, index, data: data.to_vec() }.encode_to_vec()
}

fn encode_metadata() -> Vec<u8> {
    WalMetadata { node_id: 1, cluster_id: 2 }.encode_to_vec()
}

/// Returns an encoder with the first records of a WAL.
fn segment_start() -> WalEncoder {
    let mut segment = WalEncoder::default();
    segment.push_crc();
    segment.push_record(WalRecord::METADATA, &encode_metadata());
    segment.push_record(WalRecord::SNAPSHOT, &WalSnapshotRecord::default().encode_to_vec());
    segment
}

/// Returns the finished segment and starts the next one, like etcd's `cut`.
fn start_next_segment(segment: &mut WalEncoder, commit: u64) -> Vec<u8> {
    let bytes = segment.take();
    segment.push_crc();
    segment.push_record(WalRecord::METADATA, &encode_metadata());
    segment.push_record(WalRecord::STATE, &encode_hard_state(commit));
    bytes
}

fn encode_hard_state(commit: u64) -> Vec<u8> {
    HardState { term: 1, vote: 1, commit }.encode_to_vec()
}

/// Returns two segments, with the entries 1 to 3 and 4 to 6.
fn two_segments() -> [(String, Vec<u8>); 2] {
    let mut segment = segment_start();
    (1..=3).for_each(|index| segment.push_record(WalRecord::ENTRY, &encode_entry(index, 1, b"data")));
    let first = start_next_segment(&mut segment, 3);
    (4..=6).for_each(|index| segment.push_record(WalRecord::ENTRY, &encode_entry(index, 1, b"more")));
    segment.push_record(WalRecord::STATE, &encode_hard_state(6));
    [(segment_name(0, 0), first), (segment_name(1, 4), segment.take())]
}

#[test]
fn reads_back_a_restored_wal() {
    let dir = TempDir::new().unwrap();
    let membership = create_three_member_cluster();
    write_wal(dir.path(), &membership).unwrap();
    fs::write(dir.path().join("0.tmp"), b"preallocated").unwrap();
    let wal = read_wal_dir(dir.path()).unwrap();
    assert_eq!(wal.defects, []);
    assert_eq!(wal.metadata, Some(WalMetadata { node_id: membership.local_id, cluster_id: membership.cluster_id }));
    assert_eq!((wal.first_index, wal.last_index, wal.entries), (1, 3, 3));
    assert_eq!(wal.hard_state, Some(HardState { term: 1, vote: membership.members[0].id, commit: 3 }));
    assert_eq!((wal.segments[0].complete_len, wal.segments[0].len), (536, SEGMENT_SIZE));
    let ids: Vec<u64> = wal.conf_changes.iter().map(|change| change.change.node_id).collect();
    assert_eq!(ids, membership.member_ids());
    let last = wal.valid_snapshots().last().unwrap();
    let conf_state = Some(ConfState::from_voters(membership.member_ids()));
    assert_eq!(*last, WalSnapshotRecord { index: 3, term: 1, conf_state });
}

#[test]
fn reads_a_wal_without_unused_space() {
    assert_eq!(read_one_segment(encode_wal(&create_three_member_cluster())).defects, []);
}

#[test]
fn crc_continues_in_the_next_segment() {
    let wal = read_segments(&two_segments());
    assert_eq!(wal.defects, []);
    assert_eq!((wal.first_index, wal.last_index, wal.entries), (1, 6, 6));
    assert_eq!(wal.segments.iter().map(|segment| segment.sequence).collect::<Vec<_>>(), [0, 1]);
}

#[test]
fn reads_a_wal_whose_first_segments_were_deleted() {
    let [_, (name, bytes)] = two_segments();
    let wal = read_segments(&[(name, bytes)]);
    assert_eq!(defect_codes(&wal), ["wal-snapshot-missing"]);
    assert_eq!((wal.first_index, wal.last_index), (4, 6));
}

#[test]
fn a_new_entry_replaces_later_entries() {
    let change = |node_id| {
        let change = ConfChange { id: 0, change_type: ConfChange::ADD_NODE, node_id, context: Vec::new() };
        change.encode_to_vec()
    };
    let conf_change = |index, term, data: &[u8]| {
        RaftEntry { entry_type: RaftEntry::CONF_CHANGE, term, index, data: data.to_vec() }.encode_to_vec()
    };
    let mut segment = segment_start();
    segment.push_record(WalRecord::ENTRY, &conf_change(1, 1, &change(7)));
    segment.push_record(WalRecord::ENTRY, &conf_change(2, 1, &change(8)));
    segment.push_record(WalRecord::ENTRY, &conf_change(3, 1, &change(9)));
    segment.push_record(WalRecord::ENTRY, &encode_entry(2, 2, b""));
    segment.push_record(WalRecord::STATE, &encode_hard_state(2));
    let wal = read_one_segment(segment.take());
    assert_eq!(wal.defects, []);
    assert_eq!((wal.last_index, wal.entries), (2, 4));
    assert_eq!(wal.conf_changes.iter().map(|change| change.change.node_id).collect::<Vec<_>>(), [7]);
}

#[test]
fn accepts_a_gap_after_a_snapshot_from_the_leader() {
    let mut segment = segment_start();
    segment.push_record(WalRecord::ENTRY, &encode_entry(1, 1, b""));
    segment
        .push_record(WalRecord::SNAPSHOT, &WalSnapshotRecord { index: 9, term: 2, conf_state: None }.encode_to_vec());
    segment.push_record(WalRecord::STATE, &encode_hard_state(9));
    segment.push_record(WalRecord::ENTRY, &encode_entry(10, 2, b""));
    let wal = read_one_segment(segment.take());
    assert_eq!(wal.defects, []);
    assert_eq!(wal.valid_snapshots().count(), 2);
}

#[test]
fn a_snapshot_after_the_commit_index_is_not_valid() {
    let mut segment = segment_start();
    segment
        .push_record(WalRecord::SNAPSHOT, &WalSnapshotRecord { index: 9, term: 2, conf_state: None }.encode_to_vec());
    segment.push_record(WalRecord::STATE, &encode_hard_state(8));
    let wal = read_one_segment(segment.take());
    assert_eq!(wal.valid_snapshots().map(|snapshot| snapshot.index).collect::<Vec<_>>(), [0]);
}

#[test]
fn reports_the_position_of_damage() {
    let valid = || encode_wal(&create_three_member_cluster());
    let with = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = valid();
        change(&mut bytes);
        bytes
    };
    let cases: Vec<(&str, Vec<u8>, &str, u64)> = vec![
        ("flipped data", with(&|bytes| bytes[130] ^= 1), "wal-crc-mismatch", 80),
        ("padding", with(&|bytes| bytes[15] = 1), "wal-padding", 0),
        ("length word", with(&|bytes| bytes[480 - 1] = 0x86), "wal-frame-length", 472),
        ("huge length", with(&|bytes| bytes[472 + 5] = 0x7f), "wal-torn-frame", 472),
        ("record", with(&|bytes| bytes[472 + 8] = 0x0b), "wal-record", 472),
        ("block type", with(&|bytes| bytes[472 + 9] = 0x15), "wal-record", 472),
        ("crc record with data", with(&|bytes| bytes[472 + 9] = 0x04), "wal-record", 472),
        ("seed", with(&|bytes| bytes[8 + 3] = 1), "wal-crc-mismatch", 0),
        ("no bytes", Vec::new(), "wal-empty-segment", 0),
        ("zeros", vec![0; 1000], "wal-empty-segment", 0),
    ];
    for (name, bytes, code, offset) in cases {
        let wal = read_one_segment(bytes);
        let found = wal.defects.iter().find(|defect| defect.code == code);
        let found = found.unwrap_or_else(|| panic!("{name}: {:?}", wal.defects));
        assert_eq!(found.offset, Some(offset), "{name}");
        assert!(found.message.starts_with(&first_segment_name()), "{name}: {found}");
    }
}

/// Appends an entry with `data` and the hard state that commits it.
fn push_committed_entry(segment: &mut WalEncoder, index: u64, data: &[u8]) {
    segment.push_record(WalRecord::ENTRY, &encode_entry(index, 1, data));
    segment.push_record(WalRecord::STATE, &encode_hard_state(index));
}

#[test]
fn an_interrupted_write_at_the_end_is_not_a_defect() {
    let mut segment = segment_start();
    (1..=3).for_each(|index| push_committed_entry(&mut segment, index, b"data"));
    let valid = segment.take();
    let mut torn =
        append_to_segment(&valid, |segment| segment.push_record(WalRecord::ENTRY, &encode_entry(4, 1, &[7; 3000])));
    let sector = torn.len().next_multiple_of(512) - 2048;
    torn[sector..].fill(0);
    let mut hole = append_to_segment(&valid, |segment| push_committed_entry(segment, 4, &[7; 3000]));
    hole[sector..sector + 512].fill(0);
    let mut far = valid.clone();
    far.resize(700_000, 0);
    far[699_999] = 1;
    let at = valid.len() as u64;
    let cases = [
        ("cut off at a sector", torn.clone(), "wal-torn-record", at),
        (
            "cut off at a sector with unused space after it",
            [torn.clone(), vec![0; 9000]].concat(),
            "wal-torn-record",
            at,
        ),
        ("a sector in the middle", hole, "wal-torn-record", at),
        ("only the first sector is missing", [&valid[..], &[0; 512], &[7; 512]].concat(), "wal-tail", at + 512),
        ("nonzero byte far after the records", far, "wal-tail", 699_999),
        ("cut off in a record", torn[..valid.len() + 20].to_vec(), "wal-torn-frame", at),
        ("cut off in a length word", torn[..valid.len() + 3].to_vec(), "wal-torn-frame", at),
    ];
    let expected = read_one_segment(valid);
    for (name, bytes, code, offset) in cases {
        let mut wal = read_one_segment(bytes);
        let found = wal.torn_write.take().unwrap_or_else(|| panic!("{name}: {:?}", wal.defects));
        assert_eq!((found.code, found.offset), (code, Some(offset)), "{name}");
        assert!(found.message.starts_with(&first_segment_name()), "{name}: {found}");
        wal.segments[0].len = expected.segments[0].len;
        assert_eq!(wal, expected, "{name}");
    }
}

/// Appends records to the segment `valid` and returns the new segment. The running CRC continues.
fn append_to_segment(valid: &[u8], append: impl Fn(&mut WalEncoder)) -> Vec<u8> {
    let mut segment = segment_start();
    (1..=3).for_each(|index| push_committed_entry(&mut segment, index, b"data"));
    append(&mut segment);
    let bytes = segment.take();
    assert_eq!(&bytes[..valid.len()], valid);
    bytes
}

#[test]
fn damage_to_a_synced_record_is_a_defect() {
    let build = |after: u64| {
        let mut segment = segment_start();
        push_committed_entry(&mut segment, 1, b"data");
        let before = segment.take();
        (2..=2 + after).for_each(|index| push_committed_entry(&mut segment, index, &[7; 3000]));
        let mut bytes = [before.clone(), segment.take()].concat();
        let sector = before.len().next_multiple_of(512) + 512;
        bytes[sector..sector + 512].fill(0);
        (read_one_segment(bytes), before.len() as u64)
    };
    // The hard state after the entry belongs to the same write. Only another entry after it proves that the first write
    // was synced.
    let (wal, at) = build(0);
    assert_eq!((defect_codes(&wal), wal.torn_write.unwrap().offset), (vec![], Some(at)));
    for after in [1, 20] {
        let (wal, at) = build(after);
        assert_eq!((defect_codes(&wal), wal.torn_write), (vec!["wal-torn-inside"], None));
        assert_eq!((wal.defects[0].offset, wal.last_index), (Some(at), 1));
        assert!(wal.defects[0].message.ends_with("acknowledged writes after index 1 are lost"), "{}", wal.defects[0]);
    }
}

#[test]
fn reports_damaged_length_before_synced_records() {
    // Each damage begins at the length word of entry 2. The zeros end inside of this entry.
    for (damage, code) in [(vec![0; 1024], "wal-tail"), ((1_u64 << 20).to_le_bytes().to_vec(), "wal-torn-frame")] {
        let read_damaged = |after: u64| {
            let mut segment = segment_start();
            push_committed_entry(&mut segment, 1, b"data");
            let mut bytes = segment.take();
            let at = bytes.len();
            (2..=2 + after).for_each(|index| push_committed_entry(&mut segment, index, &[7; 3000]));
            bytes.extend(segment.take());
            bytes[at..at + damage.len()].copy_from_slice(&damage);
            read_one_segment(bytes)
        };
        let wal = read_damaged(0);
        assert_eq!((defect_codes(&wal), wal.torn_write.unwrap().code), (vec![], code));
        for after in [2, 20] {
            let wal = read_damaged(after);
            assert_eq!((defect_codes(&wal), wal.torn_write, wal.last_index), (vec!["wal-torn-inside"], None, 1));
            let message = &wal.defects[0].message;
            assert!(message.ends_with("acknowledged writes after index 1 are lost"), "{message}");
        }
    }
}

#[test]
fn an_interrupted_write_in_an_older_segment_is_a_defect() {
    let [first, second] = two_segments();
    let mut torn = first.1.clone();
    let kept = torn.len() - 20;
    torn.truncate(kept);
    let wal = read_segments(&[(first.0.clone(), torn), second.clone()]);
    assert!(defect_codes(&wal).contains(&"wal-torn-frame"), "{:?}", wal.defects);
    assert_eq!(wal.torn_write, None);
    let tail = [&first.1[..], &[0; 8], &[1; 8]].concat();
    let wal = read_segments(&[(first.0, tail), second]);
    assert_eq!((defect_codes(&wal), wal.torn_write), (vec!["wal-tail"], None));
}

#[test]
fn finds_contradicting_records() {
    let other_metadata = WalMetadata { node_id: 9, cluster_id: 2 }.encode_to_vec();
    let cases: Vec<(&str, RecordList)> = vec![
        ("wal-metadata-conflict", vec![(WalRecord::METADATA, other_metadata)]),
        ("wal-entry-gap", vec![(WalRecord::ENTRY, encode_entry(2, 1, b""))]),
        ("wal-entry", vec![(WalRecord::ENTRY, encode_entry(0, 1, b""))]),
        (
            "wal-entry",
            vec![(WalRecord::ENTRY, RaftEntry { entry_type: 2, term: 1, index: 1, data: Vec::new() }.encode_to_vec())],
        ),
        ("wal-commit", vec![(WalRecord::ENTRY, encode_entry(1, 1, b"")), (WalRecord::STATE, encode_hard_state(2))]),
        ("wal-record", vec![(WalRecord::STATE, b"\x0a".to_vec())]),
        ("wal-record", vec![(7, Vec::new())]),
    ];
    for (code, records) in cases {
        let mut segment = segment_start();
        for (kind, data) in records {
            segment.push_record(kind, &data);
        }
        assert_eq!(defect_codes(&read_one_segment(segment.take())), [code]);
    }
}

#[test]
fn requires_a_crc_record_at_the_start_of_a_segment() {
    let mut segment = WalEncoder::default();
    segment.push_record(WalRecord::METADATA, &encode_metadata());
    segment.push_record(WalRecord::SNAPSHOT, &WalSnapshotRecord::default().encode_to_vec());
    assert_eq!(defect_codes(&read_one_segment(segment.take())), ["wal-segment-start"]);
}

#[test]
fn reports_missing_records_and_segments() {
    let empty = TempDir::new().unwrap();
    assert_eq!(defect_codes(&read_wal_dir(empty.path()).unwrap()), ["wal-missing"]);
    let mut segment = WalEncoder::default();
    segment.push_crc();
    assert_eq!(defect_codes(&read_one_segment(segment.take())), ["wal-metadata-missing", "wal-snapshot-missing"]);
    assert!(read_wal_dir(&empty.path().join("none")).is_err());
}

#[test]
fn finds_missing_and_misnamed_segments() {
    let [first, (_, second)] = two_segments();
    let names = [
        (segment_name(2, 4), "wal-sequence"),
        (segment_name(1, 5), "wal-name"),
        (segment_name(1, 3), "wal-name"),
        ("0000000000000001-4.wal".to_owned(), "wal-name"),
    ];
    for (name, code) in names {
        let wal = read_segments(&[first.clone(), (name.clone(), second.clone())]);
        assert_eq!(defect_codes(&wal), [code], "{name}");
        assert!(wal.defects[0].message.starts_with(&name), "{}", wal.defects[0]);
    }
    let wal = read_segments(&[(segment_name(0, 7), encode_wal(&create_three_member_cluster()))]);
    assert_eq!(defect_codes(&wal), ["wal-name"]);
}

#[test]
fn finds_a_segment_that_does_not_continue_the_crc() {
    let [first, _] = two_segments();
    let mut foreign = segment_start();
    foreign.push_record(WalRecord::ENTRY, &encode_entry(4, 1, b""));
    let wal = read_segments(&[first, (segment_name(1, 4), foreign.take())]);
    assert_eq!(defect_codes(&wal), ["wal-crc-mismatch"]);
    assert_eq!(wal.defects[0].offset, Some(0));
}

#[test]
fn finds_a_directory_with_the_name_of_a_segment() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join(first_segment_name())).unwrap();
    assert_eq!(defect_codes(&read_wal_dir(dir.path()).unwrap()), ["wal-name", "wal-missing"]);
}

#[test]
#[ignore = "slow"]
fn finds_or_returns_every_flipped_bit() {
    let valid = encode_wal(&create_three_member_cluster());
    let expected = read_one_segment(valid.clone());
    let dir = TempDir::new().unwrap();
    for bit in 0..valid.len() * 8 {
        let mut bytes = valid.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fs::write(dir.path().join(first_segment_name()), bytes).unwrap();
        let wal = read_wal_dir(dir.path()).unwrap();
        assert!(is_damage_reported(&wal) || wal != expected, "bit {bit} passed");
        // The record type is not covered by a checksum, so a flipped bit can turn it into another valid type.
        let types = [9, 25, 65, 89, 209, 329, 449, 481];
        assert!(is_damage_reported(&wal) || types.contains(&(bit / 8)), "bit {bit} left no defect");
    }
}

#[test]
fn finds_every_truncation_inside_a_record() {
    let valid = encode_wal(&create_three_member_cluster());
    let ends = [80, 200, 320, 440, 472];
    for len in 0..valid.len() {
        let wal = read_one_segment(valid[..len].to_vec());
        assert!(is_damage_reported(&wal) || ends.contains(&len), "cut at {len} passed");
    }
}

#[test]
fn returns_at_most_1000_defects() {
    let mut segment = segment_start();
    (0..3000).for_each(|_| segment.push_record(7, b""));
    assert_eq!(read_one_segment(segment.take()).defects.len(), 1000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>, records: Vec<(u64, Vec<u8>)>) {
        let _ = read_one_segment(bytes);
        let mut segment = segment_start();
        for (kind, data) in records {
            let kind = kind % 7;
            if kind == WalRecord::CRC { segment.push_crc() } else { segment.push_record(kind, &data) }
        }
        let _ = read_one_segment(segment.take());
    }

    #[test]
    fn entries_round_trip(datas in proptest::collection::vec(any::<Vec<u8>>(), 1..20)) {
        let mut segment = segment_start();
        for (index, data) in (1..).zip(&datas) {
            segment.push_record(WalRecord::ENTRY, &encode_entry(index, 1, data));
        }
        let last = datas.len() as u64;
        segment.push_record(WalRecord::STATE, &encode_hard_state(last));
        let wal = read_one_segment(segment.take());
        prop_assert_eq!(&wal.defects, &[]);
        prop_assert_eq!((wal.first_index, wal.last_index, wal.entries), (1, last, last));
    }
}

#[test]
fn root_lists_no_directory_through_a_link_of_another_user() {
    if !rustix::process::geteuid().is_root() {
        return crate::base::skip::skip("this needs root");
    }
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("wal");
    std::os::unix::fs::symlink(".", &link).unwrap();
    std::os::unix::fs::lchown(&link, Some(65534), None).unwrap();

    let error = read_wal_dir(&link).unwrap_err();

    assert!(error.to_string().contains("is a symbolic link of user 65534"), "{error}");
}
