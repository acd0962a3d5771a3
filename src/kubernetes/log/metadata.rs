//! Reads the little that the log needs from a stored object. Decoding a million objects whole would take a minute.

use chrono::DateTime;
use serde_json::Value;

use crate::kubernetes::{Decoder, Form, Object, ObjectKey, Owner};
use crate::snapshot::schema::KeyValue;
use crate::snapshot::schema::proto::{FieldValue, parse_fields};

// Numbers of fields in `ObjectMeta` and `OwnerReference`.
const DELETION_TIMESTAMP: u32 = 9;
const GRACE_PERIOD: u32 = 10;
const OWNER_REFERENCES: u32 = 13;
const OWNER_KIND: u32 = 1;
const OWNER_VERSION: u32 = 5;
const CONTROLLER: u32 = 6;

/// What the metadata says about the deletion of an object.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Metadata {
    /// Unix time in seconds at which the deletion was requested.
    pub(super) requested_at: Option<i64>,
    /// True if its owner creates the object again.
    pub(super) is_owned: bool,
}

impl Metadata {
    /// Returns `None` if the value can't be decrypted, or is damaged.
    pub(super) fn read(kv: &KeyValue<'_>, key: &ObjectKey<'_>, form: Form, decoder: &Decoder) -> Option<Self> {
        let recreates = |owner: Owner<'_>| owner.recreates(&key.full_resource(), key.kind.is_none());
        match form {
            Form::Protobuf => Self::from_protobuf(kv.value, recreates),
            // Few custom resources are created again, and decoding all of them would take long.
            Form::Json | Form::Cbor if !contains(kv.value, "deletionTimestamp") => Some(Self::default()),
            _ => decoder.decode(kv.key, kv.value, 0).ok().map(|object| Self::from_object(&object, recreates)),
        }
    }

    fn from_protobuf(value: &[u8], recreates: impl Fn(Owner<'_>) -> bool) -> Option<Self> {
        let (mut found, mut grace) = (Self::default(), 0);
        for field in parse_fields(bytes(bytes(value.get(4..)?, 2)?, 1)?) {
            match field.ok()? {
                (DELETION_TIMESTAMP, FieldValue::Bytes(time)) => found.requested_at = number(time, 1),
                (GRACE_PERIOD, FieldValue::Varint(seconds)) => grace = seconds.cast_signed(),
                (OWNER_REFERENCES, FieldValue::Bytes(owner)) => {
                    let text =
                        |field| bytes(owner, field).and_then(|text| str::from_utf8(text).ok()).unwrap_or_default();
                    let is_controller = number(owner, CONTROLLER) == Some(1);
                    found.is_owned |=
                        recreates(Owner { api_version: text(OWNER_VERSION), kind: text(OWNER_KIND), is_controller });
                }
                _ => {}
            }
        }
        Some(Self { requested_at: found.requested_at.map(|time| time.saturating_sub(grace)), ..found })
    }

    fn from_object(object: &Object, recreates: impl Fn(Owner<'_>) -> bool) -> Self {
        let field = |name| object.value.get("metadata")?.get(name);
        let time = object.metadata("deletionTimestamp").and_then(|time| DateTime::parse_from_rfc3339(time).ok());
        let grace = field("deletionGracePeriodSeconds").and_then(Value::as_i64).unwrap_or_default();
        let is_owned = field("ownerReferences").and_then(Value::as_array).into_iter().flatten().any(|owner| {
            let text = |name| owner.get(name).and_then(Value::as_str).unwrap_or_default();
            let is_controller = owner.get("controller") == Some(&Value::Bool(true));
            recreates(Owner { api_version: text("apiVersion"), kind: text("kind"), is_controller })
        });
        Self { requested_at: time.map(|time| time.timestamp().saturating_sub(grace)), is_owned }
    }
}

fn contains(value: &[u8], text: &str) -> bool {
    match std::str::from_utf8(value) {
        Ok(value) => value.contains(text),
        Err(_) => value.windows(text.len()).any(|part| part == text.as_bytes()),
    }
}

fn field(message: &[u8], wanted: u32) -> Option<FieldValue<'_>> {
    parse_fields(message).map_while(Result::ok).find(|(number, _)| *number == wanted).map(|(_, value)| value)
}

fn bytes(message: &[u8], wanted: u32) -> Option<&[u8]> {
    if let FieldValue::Bytes(bytes) = field(message, wanted)? { Some(bytes) } else { None }
}

fn number(message: &[u8], wanted: u32) -> Option<i64> {
    if let FieldValue::Varint(number) = field(message, wanted)? { Some(number.cast_signed()) } else { None }
}
