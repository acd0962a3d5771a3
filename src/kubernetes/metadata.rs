//! Reads the little that a scan of changes needs from a stored object. Decoding a million objects would take a minute.

use std::hash::{DefaultHasher, Hash, Hasher};

use chrono::DateTime;
use serde_json::Value;

use super::lifecycle::{self, Owner};
use super::{Decoder, Form, Object, ObjectKey};
use crate::snapshot::schema::proto::{FieldValue, parse_fields};

// Numbers of fields in an object, `ObjectMeta` and `OwnerReference`.
const METADATA: u32 = 1;
const STATUS: u32 = 3;
const GENERATION: u32 = 7;
const DELETION_TIMESTAMP: u32 = 9;
const GRACE_PERIOD: u32 = 10;
const LABELS: u32 = 11;
const ANNOTATIONS: u32 = 12;
const OWNER_REFERENCES: u32 = 13;
const OWNER_KIND: u32 = 1;
const OWNER_NAME: u32 = 3;
const OWNER_VERSION: u32 = 5;
const CONTROLLER: u32 = 6;

/// The kinds that have a status, but may have no generation.
const WITH_STATUS: [&str; 8] = [
    "Node",
    "Namespace",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Service",
    "ResourceQuota",
    "HorizontalPodAutoscaler",
    "Pod",
];

/// The starts of the annotations that controllers write.
const BOOKKEEPING: [&str; 4] =
    ["deployment.kubernetes.io/", "deprecated.daemonset.", "autoscaling.alpha.", "control-plane.alpha."];

/// What a value says about the life of its object.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Metadata {
    /// True if its deletion has begun.
    pub(super) is_marked: bool,
    /// Unix time in seconds at which the deletion was requested.
    pub(super) requested_at: Option<i64>,
    /// True if it is the work of a controller.
    pub(super) is_derived: bool,
    /// Stays the same if only the status changes.
    pub(super) spec: u64,
}

impl Metadata {
    /// Returns `None` if the value can't be decrypted, or is damaged.
    pub(super) fn read(key: &[u8], value: &[u8], parts: &ObjectKey<'_>, form: Form, decoder: &Decoder) -> Option<Self> {
        let needs_object = || lifecycle::needs_content(parts, |text| contains(value, text));
        match form {
            Form::Protobuf => match Self::from_protobuf(value, parts)? {
                found if found.is_derived || !needs_object() => Some(found),
                found => Some(Self { spec: found.spec, ..Self::decode(key, value, parts, decoder)? }),
            },
            // Few custom resources are created again, and decoding all of them would take long.
            Form::Json if parts.kind.is_none() && !contains(value, "deletionTimestamp") => {
                Some(Self { spec: json_metadata(value).map_or_else(|| hash(value), hash), ..Self::default() })
            }
            _ => Self::decode(key, value, parts, decoder),
        }
    }

    /// Returns the reason of [`lifecycle::find_omission`] if an owner in a protobuf value creates the object again.
    #[cfg(feature = "client")]
    pub(super) fn find_owner(value: &[u8], parts: &ObjectKey<'_>) -> Option<String> {
        Form::of(value).filter(|form| *form == Form::Protobuf)?;
        parse_fields(bytes(bytes(value.get(4..)?, 2)?, METADATA)?).map_while(Result::ok).find_map(|field| match field {
            (OWNER_REFERENCES, FieldValue::Bytes(owner)) => read_owner(owner, parts).map(Owner::reason),
            _ => None,
        })
    }

    fn from_protobuf(value: &[u8], parts: &ObjectKey<'_>) -> Option<Self> {
        let (mut found, mut grace, mut generation) = (Self::default(), 0, 0);
        let (object, mut spec) = (bytes(value.get(4..)?, 2)?, DefaultHasher::new());
        for field in parse_fields(bytes(object, METADATA)?) {
            match field.ok()? {
                (GENERATION, FieldValue::Varint(number)) => generation = number,
                (LABELS, FieldValue::Bytes(label)) => label.hash(&mut spec),
                (ANNOTATIONS, FieldValue::Bytes(note)) if !bytes(note, 1).is_some_and(is_bookkeeping) => {
                    note.hash(&mut spec);
                }
                (DELETION_TIMESTAMP, FieldValue::Bytes(time)) => found.requested_at = number(time, 1),
                (GRACE_PERIOD, FieldValue::Varint(seconds)) => grace = seconds.cast_signed(),
                (OWNER_REFERENCES, FieldValue::Bytes(owner)) => found.is_derived |= read_owner(owner, parts).is_some(),
                _ => {}
            }
        }
        generation.hash(&mut spec);
        if generation == 0 && !found.is_derived {
            let has_status = parts.kind.is_some_and(|kind| WITH_STATUS.contains(&kind));
            for (number, field) in parse_fields(object).map_while(Result::ok) {
                match field {
                    _ if number == METADATA || (has_status && number == STATUS) => {}
                    FieldValue::Bytes(bytes) => bytes.hash(&mut spec),
                    _ => {}
                }
            }
        }
        let requested_at = found.requested_at.map(|time| time.saturating_sub(grace));
        Some(Self { is_marked: requested_at.is_some(), requested_at, spec: spec.finish(), ..found })
    }

    fn decode(key: &[u8], value: &[u8], parts: &ObjectKey<'_>, decoder: &Decoder) -> Option<Self> {
        let object = decoder.decode_parts(key, value, 0, false).ok()?;
        let field = |name| object.value.get("metadata")?.get(name);
        let time = object.metadata("deletionTimestamp").and_then(|time| DateTime::parse_from_rfc3339(time).ok());
        let grace = field("deletionGracePeriodSeconds").and_then(Value::as_i64).unwrap_or_default();
        let notes = field("annotations").and_then(Value::as_object).into_iter().flatten();
        let notes: Vec<_> = notes.filter(|(name, _)| !is_bookkeeping(name.as_bytes())).collect();
        Some(Self {
            is_marked: lifecycle::is_marked(&object),
            requested_at: time.map(|time| time.timestamp().saturating_sub(grace)),
            is_derived: lifecycle::find_maker(parts, &object.value).is_some(),
            spec: hash((
                field("generation"),
                field("labels"),
                notes,
                field("generation").is_none().then(|| content(&object)),
            )),
        })
    }
}

/// Returns an `OwnerReference` if it creates the object again.
fn read_owner<'a>(owner: &'a [u8], parts: &ObjectKey<'_>) -> Option<Owner<'a>> {
    let text = |field| bytes(owner, field).and_then(|text| str::from_utf8(text).ok()).unwrap_or_default();
    let is_controller = number(owner, CONTROLLER) == Some(1);
    Some(Owner { api_version: text(OWNER_VERSION), kind: text(OWNER_KIND), name: text(OWNER_NAME), is_controller })
        .filter(|owner| owner.recreates(&parts.full_resource(), parts.name, parts.kind.is_none()))
}

fn content(object: &Object) -> Vec<(&String, &Value)> {
    let fields = object.value.as_object().into_iter().flatten();
    fields.filter(|(name, _)| !matches!(name.as_str(), "metadata" | "status")).collect()
}

fn is_bookkeeping(annotation: &[u8]) -> bool {
    BOOKKEEPING.iter().any(|start| annotation.starts_with(start.as_bytes()))
}

/// Returns the annotations, and the generation with the labels, in the JSON of the API server, whose keys are sorted.
fn json_metadata(value: &[u8]) -> Option<(&str, &str)> {
    let (_, rest) = str::from_utf8(value).ok()?.split_once("\"metadata\":{")?;
    let (annotations, rest) = rest.split_once("\"creationTimestamp\":")?;
    let (_, rest) = rest.split_once("\"generation\":")?;
    Some((annotations, rest.split_once("\"managedFields\":").or_else(|| rest.split_once("\"name\":"))?.0))
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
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
