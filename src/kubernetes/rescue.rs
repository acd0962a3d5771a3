//! Takes the mark of its deletion out of a live volume or claim. An older value could have another policy or binding.

use super::metadata::{DELETION_TIMESTAMP, GRACE_PERIOD, METADATA};
use super::{Form, ObjectKey};
use crate::snapshot::schema::KeyVersion;
use crate::snapshot::schema::proto::{FieldValue, append_bytes, append_uint, parse_fields};

/// The number of the field that has the object, in the envelope of a value.
const OBJECT: u32 = 2;

/// Returns the value of a volume or claim without its mark. Returns `None` for other keys, and unless it is protobuf.
pub fn unmark_disk(live: &KeyVersion) -> Option<Vec<u8>> {
    let (prefix, envelope) = live.value.split_at_checked(4)?;
    if !ObjectKey::parse(&live.key)?.is_disk() || Form::of(prefix) != Some(Form::Protobuf) {
        return None;
    }
    Some([prefix, &remove_mark(envelope, &[OBJECT, METADATA])?].concat())
}

/// Copies a message. `path` has the numbers of the fields that lead from it to the metadata.
fn remove_mark(message: &[u8], path: &[u32]) -> Option<Vec<u8>> {
    let mut copy = Vec::new();
    for field in parse_fields(message) {
        match (field.ok()?, path) {
            ((DELETION_TIMESTAMP | GRACE_PERIOD, _), []) => {}
            ((number, FieldValue::Bytes(inner)), [next, rest @ ..]) if number == *next => {
                append_bytes(&mut copy, number, &remove_mark(inner, rest)?);
            }
            ((number, FieldValue::Bytes(bytes)), _) => append_bytes(&mut copy, number, bytes),
            ((number, FieldValue::Varint(value)), _) => append_uint(&mut copy, number, value),
            _ => return None,
        }
    }
    Some(copy)
}
