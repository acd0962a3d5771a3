//! Reads and writes protobuf messages. Only the features that etcd's stored messages need are supported.
//!
//! [`parse_fields`] does not copy the message, and it checks all lengths. [`append_uint`] and [`append_bytes`] append a
//! field to a buffer. The caller decides whether a field with the value 0 is written, because etcd 3.4 to 3.6 write
//! some of these fields and omit others.
//!
//! The format is described in "Encoding" on protobuf.dev. Groups (wire types 3 and 4) are rejected, because no etcd
//! message has groups.

use crate::base::budget::Budget;

/// Value of a protobuf field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldValue<'a> {
    /// Wire type 0: integers, bools and enums.
    Varint(u64),
    /// Wire type 1: a 64-bit number.
    Fixed64(u64),
    /// Wire type 2: bytes, strings, messages and packed lists.
    Bytes(&'a [u8]),
    /// Wire type 5: a 32-bit number.
    Fixed32(u32),
}

/// Error in a protobuf message: the position and a description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{reason} at byte {offset} of the message")]
pub struct ProtobufError {
    /// Offset of the invalid field in the protobuf message.
    pub offset: usize,
    /// Description of the error.
    pub reason: &'static str,
}

/// Returns an iterator over the fields of a protobuf message. After an invalid field the iterator ends.
pub fn parse_fields(message: &[u8]) -> MessageFields<'_> {
    MessageFields { rest: message, length: message.len() }
}

/// Returns the content of each field `number` of a message.
pub(crate) fn messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    parse_fields(message).filter_map(move |field| match field {
        Ok((found, FieldValue::Bytes(content))) if found == number => Some(content),
        _ => None,
    })
}

/// Counts the fields of a message, without those of nested messages.
pub(crate) fn count_fields(message: &[u8], budget: &mut Budget) -> Result<(), String> {
    parse_fields(message).try_for_each(|field| {
        // prost skips a group, and would decode the fields after it.
        field.map_err(|error| error.to_string())?;
        budget.add(1).map_err(|excess| excess.to_string())
    })
}

/// Decodes a message whose fields are within the default [`Budget`]. The caller counts the lists in nested messages.
pub(crate) fn decode<T: prost::Message + Default>(message: &[u8]) -> Result<T, String> {
    count_fields(message, &mut Budget::default())?;
    T::decode(message).map_err(|error| error.to_string())
}

/// Iterator over the fields of a protobuf message. [`parse_fields`] returns it.
#[derive(Debug, Clone)]
pub struct MessageFields<'a> {
    rest: &'a [u8],
    length: usize,
}

impl<'a> Iterator for MessageFields<'a> {
    type Item = Result<(u32, FieldValue<'a>), ProtobufError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let offset = self.length - self.rest.len();
        match split_field(self.rest) {
            Ok((number, value, rest)) => {
                self.rest = rest;
                Some(Ok((number, value)))
            }
            Err(reason) => {
                self.rest = &[];
                Some(Err(ProtobufError { offset, reason }))
            }
        }
    }
}

/// Highest field number that a protobuf message can contain. Go's protobuf decoders reject higher numbers.
const MAX_FIELD: u32 = (1 << 29) - 1;

#[inline]
fn split_field(bytes: &[u8]) -> Result<(u32, FieldValue<'_>, &[u8]), &'static str> {
    let (tag, rest) = split_varint(bytes)?;
    let number = u32::try_from(tag >> 3).ok().filter(|number| *number <= MAX_FIELD).ok_or("field number too large")?;
    if number == 0 {
        return Err("field number 0");
    }
    match tag & 7 {
        0 => {
            let (value, rest) = split_varint(rest)?;
            Ok((number, FieldValue::Varint(value), rest))
        }
        1 => {
            let (value, rest) = rest.split_first_chunk::<8>().ok_or("fixed64 cut short")?;
            Ok((number, FieldValue::Fixed64(u64::from_le_bytes(*value)), rest))
        }
        2 => {
            let (length, rest) = split_varint(rest)?;
            let length = usize::try_from(length).map_err(|_| "length too large")?;
            let (value, rest) = rest.split_at_checked(length).ok_or("bytes cut short")?;
            Ok((number, FieldValue::Bytes(value), rest))
        }
        5 => {
            let (value, rest) = rest.split_first_chunk::<4>().ok_or("fixed32 cut short")?;
            Ok((number, FieldValue::Fixed32(u32::from_le_bytes(*value)), rest))
        }
        _ => Err("unknown wire type"),
    }
}

/// Reads a protobuf varint from the start of `bytes`. Returns the number and the remaining bytes.
#[inline]
pub fn split_varint(bytes: &[u8]) -> Result<(u64, &[u8]), &'static str> {
    match bytes.split_first() {
        // Fast path: most varints have only one byte.
        Some((&byte, rest)) if byte < 0x80 => Ok((u64::from(byte), rest)),
        _ => split_long_varint(bytes),
    }
}

fn split_long_varint(bytes: &[u8]) -> Result<(u64, &[u8]), &'static str> {
    let mut value = 0_u64;
    for (index, &byte) in bytes.iter().enumerate().take(10) {
        // Only the lowest bit of the tenth byte fits into 64 bits. A varint with higher bits is an error.
        if index == 9 && byte > 1 {
            return Err("varint overflows 64 bits");
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok((value, bytes.get(index + 1..).unwrap_or_default()));
        }
    }
    Err(if bytes.len() < 10 { "varint cut short" } else { "varint overflows 64 bits" })
}

/// Appends `value` to `out` as a protobuf varint.
pub fn append_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(low_byte(value & 0x7f) | 0x80);
        value >>= 7;
    }
    out.push(low_byte(value));
}

fn low_byte(value: u64) -> u8 {
    let [low, ..] = value.to_le_bytes();
    low
}

/// Appends a protobuf field with an integer value to `out`. The field is also written if the value is 0.
pub fn append_uint(out: &mut Vec<u8>, field_number: u32, value: u64) {
    append_varint(out, u64::from(field_number) << 3);
    append_varint(out, value);
}

/// Appends a protobuf field with bytes to `out`. The field is also written if the value is empty.
pub fn append_bytes(out: &mut Vec<u8>, field_number: u32, value: &[u8]) {
    append_varint(out, u64::from(field_number) << 3 | 2);
    append_varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_every_wire_type() {
        let message = b"\x08\xac\x02\x11\x01\0\0\0\0\0\0\0\x1a\x02hi\x25\x02\0\0\0";

        let read: Vec<_> = parse_fields(message).collect::<Result<_, _>>().unwrap();

        let expected = vec![
            (1, FieldValue::Varint(300)),
            (2, FieldValue::Fixed64(1)),
            (3, FieldValue::Bytes(b"hi")),
            (4, FieldValue::Fixed32(2)),
        ];
        assert_eq!(expected, read);
    }

    #[test]
    fn stops_after_an_error_and_reports_its_offset() {
        let mut read = parse_fields(b"\x08\x01\x1a\x05hi");

        assert_eq!(Some(Ok((1, FieldValue::Varint(1)))), read.next());
        assert_eq!(Some(Err(ProtobufError { offset: 2, reason: "bytes cut short" })), read.next());
        assert_eq!(None, read.next());
    }

    #[test]
    fn rejects_groups_field_zero_and_long_varints() {
        for bytes in [&b"\x0b"[..], b"\x00\x01", b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", b"\x08\x80"] {
            assert!(parse_fields(bytes).any(|field| field.is_err()), "{bytes:?} was read");
        }
    }

    proptest! {
        #[test]
        fn varints_round_trip(value: u64) {
            let mut out = Vec::new();
            append_varint(&mut out, value);
            prop_assert_eq!(Ok((value, &[][..])), split_varint(&out));
        }

        #[test]
        fn never_panics_on_random_bytes(bytes: Vec<u8>) {
            for field in parse_fields(&bytes) {
                let _ = field;
            }
        }
    }
}
