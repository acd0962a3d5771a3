//! Mutates write-ahead logs and `.snap` files, and writes correct checksums afterwards.

use dcos_etcd::snapshot::schema::proto::{FieldValue, append_bytes, append_uint, parse_fields};
use fastrand::Rng;

use crate::mutations::{mutate_bytes, pick_extreme_value, read_number, write_number};

/// Separator between two segments in one input. The first raft index of the next segment follows in eight bytes.
pub const SEGMENT: &[u8] = b"\nSEGMENT";

/// Splits an input into segments. Returns each segment with the first raft index for its file name.
pub fn split_segments(input: &[u8]) -> Vec<(u64, &[u8])> {
    let mut segments = Vec::new();
    let (mut index, mut rest) = (0, input);
    while let Some(at) = rest.windows(SEGMENT.len()).position(|window| window == SEGMENT) {
        segments.push((index, &rest[..at]));
        rest = &rest[at + SEGMENT.len()..];
        index = read_number(rest, 0, 8);
        rest = rest.get(8..).unwrap_or_default();
    }
    segments.push((index, rest));
    segments
}

/// Type and data of a WAL record, and the bits to flip in its checksum.
type WalRecord = (u64, Option<Vec<u8>>, u32);

/// Mutates a WAL. In most cases, the lengths and checksums of the records are correct afterwards.
pub fn mutate_wal(bytes: &mut Vec<u8>, max_len: usize, rng: &mut Rng) {
    if rng.u8(..4) == 0 {
        mutate_bytes(bytes, max_len);
        if rng.bool() {
            let at = 8 * rng.usize(..bytes.len() / 8 + 1);
            let value =
                pick_extreme_value(rng, read_number(bytes, at, 8), &[bytes.len() as u64, 0x8400_0000_0000_0004]);
            write_number(bytes, at, 8, value);
        }
        return;
    }
    let mut segments: Vec<(u64, Vec<WalRecord>)> =
        split_segments(bytes).into_iter().map(|(index, segment)| (index, parse_records(segment))).collect();
    for _ in 0..=rng.u8(..3) {
        change_random_record(&mut segments, rng);
    }
    let mut out = Vec::new();
    let mut crc = 0;
    for (number, (index, records)) in segments.iter().enumerate() {
        if number > 0 {
            out.extend_from_slice(SEGMENT);
            out.extend_from_slice(&index.to_le_bytes());
        }
        for record in records {
            push_record(&mut out, record, &mut crc);
        }
        // Adds zeros, like the allocated and still unused part of a segment.
        out.resize(out.len() + 8 * rng.usize(..8), 0);
    }
    out.truncate(max_len);
    *bytes = out;
}

fn change_random_record(segments: &mut Vec<(u64, Vec<WalRecord>)>, rng: &mut Rng) {
    let number = rng.usize(..segments.len());
    let count = segments.len();
    let (index, records) = &mut segments[number];
    if records.is_empty() || rng.u8(..12) == 0 {
        match rng.u8(..3) {
            0 => *index = pick_extreme_value(rng, *index, &[]),
            1 if count < 4 => {
                let split = records.split_off(records.len() / 2);
                segments.insert(number + 1, (rng.u64(..8), [vec![(4, None, 0)], split].concat()));
            }
            _ if count > 1 => drop(segments.remove(number)),
            _ => {}
        }
        return;
    }
    let record_index = rng.usize(..records.len());
    match rng.u8(..10) {
        0 => drop(records.remove(record_index)),
        1 => {
            let copy = records[record_index].clone();
            records.insert(rng.usize(..records.len()), copy);
        }
        2 => {
            let other = rng.usize(..records.len());
            records.swap(record_index, other);
        }
        3 => records[record_index].0 = pick_extreme_value(rng, records[record_index].0, &[1, 2, 3, 4, 5]),
        4 => records[record_index].2 = 1 << rng.u32(..32),
        5 => records.insert(record_index, (rng.u64(1..6), Some(Vec::new()), 0)),
        // These records are protobuf messages that consist of numbers.
        6 | 7 => {
            if let Some(data) = &mut records[record_index].1 {
                change_random_protobuf_numbers(data, rng);
            }
        }
        _ => {
            let data = records[record_index].1.get_or_insert_default();
            let max_len = data.len() + 32;
            mutate_bytes(data, max_len);
        }
    }
}

/// Changes some numbers in a protobuf message.
fn change_random_protobuf_numbers(message: &mut Vec<u8>, rng: &mut Rng) {
    let mut out = Vec::new();
    for field in parse_fields(message) {
        match field {
            Ok((number, FieldValue::Varint(value))) => {
                let value = if rng.u8(..3) == 0 { pick_extreme_value(rng, value, &[]) } else { value };
                append_uint(&mut out, number, value);
            }
            Ok((number, FieldValue::Bytes(bytes))) => append_bytes(&mut out, number, bytes),
            _ => return,
        }
    }
    *message = out;
}

fn parse_records(segment: &[u8]) -> Vec<WalRecord> {
    let mut records = Vec::new();
    let mut offset = 0;
    while offset + 8 <= segment.len() {
        let word = read_number(segment, offset, 8);
        let padding = if word >> 63 == 1 { word >> 56 & 7 } else { 0 };
        let len = usize::try_from(word & ((1 << 56) - 1)).unwrap_or(usize::MAX);
        let Some(message) = segment.get(offset + 8..).and_then(|rest| rest.get(..len)).filter(|_| word != 0) else {
            break;
        };
        let (mut record_type, mut data) = (0, None);
        for field in parse_fields(message).map_while(Result::ok) {
            match field {
                (1, FieldValue::Varint(found)) => record_type = found,
                (3, FieldValue::Bytes(found)) => data = Some(found.to_vec()),
                _ => {}
            }
        }
        records.push((record_type, data, 0));
        offset += 8 + len + padding as usize;
    }
    records
}

fn push_record(out: &mut Vec<u8>, (record_type, data, crc_bit_flips): &WalRecord, crc: &mut u32) {
    const CRC: u64 = 4;
    if *record_type != CRC {
        *crc = crc32c::crc32c_append(*crc, data.as_deref().unwrap_or_default());
    }
    let mut message = Vec::new();
    append_uint(&mut message, 1, *record_type);
    append_uint(&mut message, 2, u64::from(*crc ^ crc_bit_flips));
    if let Some(data) = data {
        append_bytes(&mut message, 3, data);
    }
    let padding = message.len().wrapping_neg() % 8;
    let flags = if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
    out.extend_from_slice(&(flags | message.len() as u64).to_le_bytes());
    out.extend_from_slice(&message);
    out.resize(out.len() + padding, 0);
}

/// Mutates a `.snap` file. In most cases, the checksum is correct afterwards.
pub fn mutate_snap(bytes: &mut Vec<u8>, max_len: usize, rng: &mut Rng) {
    let data = parse_fields(bytes).map_while(Result::ok).find_map(|field| match field {
        (2, FieldValue::Bytes(data)) => Some(data.to_vec()),
        _ => None,
    });
    let Some(mut data) = data.filter(|_| rng.u8(..8) > 0) else { return mutate_bytes(bytes, max_len) };
    let mut out = Vec::new();
    let changed_field = rng.u32(1..4);
    let mut changed = false;
    for (number, value) in parse_fields(&data.clone()).map_while(Result::ok) {
        match value {
            FieldValue::Varint(value) => append_uint(&mut out, number, pick_extreme_value(rng, value, &[])),
            FieldValue::Bytes(value) if number == changed_field && !changed => {
                let mut value = value.to_vec();
                if number == 1 {
                    mutate_v2_store_json(&mut value, rng)
                } else {
                    change_random_protobuf_numbers(&mut value, rng)
                }
                changed = true;
                append_bytes(&mut out, number, &value);
            }
            FieldValue::Bytes(value) => append_bytes(&mut out, number, value),
            _ => {}
        }
    }
    if changed {
        data = out
    } else {
        mutate_bytes(&mut data, max_len)
    }
    bytes.clear();
    append_uint(bytes, 1, u64::from(crc32c::crc32c(&data)));
    append_bytes(bytes, 2, &data);
    bytes.truncate(max_len);
}

/// Mutates the JSON of etcd's v2 store.
fn mutate_v2_store_json(json: &mut Vec<u8>, rng: &mut Rng) {
    const JSON_SNIPPETS: [&[u8]; 12] = [
        b"null",
        b"{}",
        b"[[[[[[[[",
        b"\"Children\":",
        b"\"Value\":\"{\\\"peerURLs\\\":[\\\"u\\\"]}\"",
        b"ffffffffffffffff",
        b"-1",
        b"1e999",
        b"\\ud800",
        b"true",
        b"18446744073709551616",
        b"\"isLearner\":true",
    ];
    if rng.bool() || json.is_empty() {
        let max_len = json.len() + 64;
        return mutate_bytes(json, max_len);
    }
    let at = rng.usize(..json.len());
    let end = (at + rng.usize(..24)).min(json.len());
    json.splice(at..end, JSON_SNIPPETS[rng.usize(..JSON_SNIPPETS.len())].iter().copied());
}
