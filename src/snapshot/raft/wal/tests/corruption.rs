//! Replaces every number in a WAL by extreme values. Each change must cause a defect or a different result.

use super::{WalEncoder, encode_wal, read_one_segment};
use crate::snapshot::raft::fixture::create_three_member_cluster;
use crate::snapshot::raft::messages::WalRecord;
use crate::snapshot::schema::proto::{FieldValue, append_bytes, append_uint, parse_fields};

/// Type and data of a WAL record.
type RecordParts = (u64, Option<Vec<u8>>);

/// Returns extreme values to replace a number with, and the neighbours of its current value `before`.
fn corrupt_values(before: u64) -> Vec<u64> {
    let limits = [0x7f, 0xff, 0x7fff_ffff, 0xffff_ffff, 1 << 32, i64::MAX as u64, 1 << 63, u64::MAX - 1, u64::MAX];
    let near = [0, 1, 2, 3, 4, 5, before.wrapping_sub(1), before.wrapping_add(1), before ^ (1 << 63)];
    let mut values = [limits.as_slice(), &near].concat();
    values.retain(|value| *value != before);
    values
}

/// Splits a restored segment into records, without their checksums.
fn split_records(segment: &[u8]) -> Vec<RecordParts> {
    let mut records = Vec::new();
    let mut rest = segment;
    while let Some((word, after_word)) = rest.split_first_chunk() {
        let word = u64::from_le_bytes(*word);
        let len = usize::try_from(word & ((1 << 56) - 1)).unwrap();
        let (mut kind, mut data) = (0, None);
        for field in parse_fields(&after_word[..len]).map(Result::unwrap) {
            match field {
                (1, FieldValue::Varint(number)) => kind = number,
                (3, FieldValue::Bytes(bytes)) => data = Some(bytes.to_vec()),
                _ => {}
            }
        }
        records.push((kind, data));
        rest = &after_word[len.next_multiple_of(8)..];
    }
    records
}

/// Encodes records as a segment with correct checksums.
fn encode_segment(records: &[RecordParts]) -> Vec<u8> {
    let mut encoder = WalEncoder::default();
    for (kind, data) in records {
        match data {
            Some(data) => encoder.push_record(*kind, data),
            None => encoder.push_crc(),
        }
    }
    encoder.take()
}

/// Calls `each` with copies of a message, each with one number replaced. Nested messages are included.
fn for_each_changed_number(message: &[u8], each: &mut dyn FnMut(Vec<u8>)) {
    let all: Vec<_> = parse_fields(message).map_while(Result::ok).collect();
    let replace_field = |at: usize, put: &dyn Fn(&mut Vec<u8>, u32)| {
        let mut out = Vec::new();
        for (place, (number, value)) in all.iter().enumerate() {
            match value {
                _ if place == at => put(&mut out, *number),
                FieldValue::Varint(value) => append_uint(&mut out, *number, *value),
                FieldValue::Bytes(bytes) => append_bytes(&mut out, *number, bytes),
                _ => {}
            }
        }
        out
    };
    for (at, (_, value)) in all.iter().enumerate() {
        match value {
            FieldValue::Varint(before) => {
                for value in corrupt_values(*before) {
                    each(replace_field(at, &|out, number| append_uint(out, number, value)));
                }
            }
            FieldValue::Bytes(inner) => {
                for_each_changed_number(inner, &mut |inner| {
                    each(replace_field(at, &|out, number| append_bytes(out, number, &inner)));
                });
            }
            _ => {}
        }
    }
}

#[test]
fn finds_every_changed_number_under_correct_checksums() {
    let valid = encode_wal(&create_three_member_cluster());
    let records = split_records(&valid);
    assert_eq!(valid, encode_segment(&records));
    let good = read_one_segment(valid);
    for kind in [WalRecord::METADATA, WalRecord::ENTRY, WalRecord::STATE, WalRecord::SNAPSHOT] {
        let at = records.iter().rposition(|(found, _)| *found == kind).unwrap();
        let mut seen = 0;
        for_each_changed_number(records[at].1.as_ref().unwrap(), &mut |data| {
            let mut changed = records.clone();
            changed[at].1 = Some(data);
            let wal = read_one_segment(encode_segment(&changed));
            assert!(wal.defects.len() <= 1_000);
            assert!(!wal.defects.is_empty() || wal != good, "record {at} of type {kind}");
            assert!(wal.conf_changes.is_sorted_by_key(|change| change.index));
            seen += 1;
        });
        assert!(seen >= 2 * corrupt_values(0).len(), "{seen} of type {kind}");
    }
}

#[test]
fn finds_every_changed_type_and_moved_record() {
    let records = split_records(&encode_wal(&create_three_member_cluster()));
    let good = read_one_segment(encode_segment(&records));
    for at in 0..records.len() {
        for kind in corrupt_values(records[at].0).into_iter().filter(|kind| *kind != WalRecord::CRC) {
            let mut changed = records.clone();
            changed[at] = (kind, Some(changed[at].1.clone().unwrap_or_default()));
            let wal = read_one_segment(encode_segment(&changed));
            assert!(!wal.defects.is_empty() || wal != good, "record {at} as type {kind}");
        }
        for other in 0..records.len() {
            let mut moved = records.clone();
            let record = moved.remove(at);
            moved.insert(other, record);
            let wal = read_one_segment(encode_segment(&moved));
            // The position of other record types doesn't matter. For example, a hard state can be before or after an
            // unrelated entry.
            let matters = at != other && records[at].0 == WalRecord::ENTRY && records[other].0 == WalRecord::ENTRY;
            assert!(!matters || !wal.defects.is_empty() || wal != good, "record {at} moved to {other}");
            assert!(wal.conf_changes.is_sorted_by_key(|change| change.index));
        }
    }
}

#[test]
#[ignore = "slow"]
fn finds_every_changed_word_of_a_segment() {
    let valid = encode_wal(&create_three_member_cluster());
    let good = read_one_segment(valid.clone());
    for at in (0..valid.len()).step_by(8) {
        let before = u64::from_le_bytes(*valid[at..].first_chunk().unwrap());
        let lengths = [0x8400_0000_0000_0004, 0x8000_0000_0000_0008, (64 << 20) + 1, valid.len() as u64, 1 << 55];
        for value in corrupt_values(before).into_iter().chain(lengths).filter(|value| *value != before) {
            let mut changed = valid.clone();
            changed[at..at + 8].copy_from_slice(&value.to_le_bytes());
            let wal = read_one_segment(changed);
            assert!(wal.segments[0].complete_len <= valid.len() as u64);
            assert!(!wal.defects.is_empty() || wal != good, "{value:#x} at byte {at}");
        }
    }
}
