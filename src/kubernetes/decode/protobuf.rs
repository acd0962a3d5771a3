//! Converts the protobuf of a built-in kind to the JSON that Go's `encoding/json` makes of the same struct.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, SecondsFormat};
use serde_json::{Map, Value};

use super::table::{Field, Message, Shape, TABLE, Type};
use super::{Failure, MAX_DEPTH, Parsed, parse_document};
use crate::base::budget::Budget;
use crate::snapshot::schema::proto::{FieldValue, parse_fields};

pub(super) const PREFIX: &[u8] = b"k8s\0";

/// Maximum number of unknown fields that are named for one object.
const MAX_UNKNOWN: usize = 20;

/// Parses a value that begins with [`PREFIX`].
pub(super) fn parse(value: &[u8], managed_fields: bool) -> Result<Parsed, Failure> {
    let [type_meta, body] = first_fields(value.get(PREFIX.len()..).unwrap_or_default())?;
    let [api_version, kind] = first_fields(bytes(type_meta)?)?;
    let (api_version, kind) = (text(api_version)?, text(kind)?);
    if api_version.is_empty() || kind.is_empty() || body.is_none() {
        return Err(Failure::Damaged("its apiVersion, its kind or its content is missing".to_owned()));
    }
    let (mut reader, mut fields) = (Reader { managed_fields, ..Reader::default() }, Map::new());
    if let Some(message) = TABLE.find(&format!("{api_version}.{kind}")) {
        reader.add_fields(message, bytes(body)?, &mut fields)?;
    } else {
        // All kinds have their metadata in field 1.
        let ([stored], mut metadata) = (first_fields(bytes(body)?)?, Map::new());
        if let Some(message) = TABLE.find("meta.k8s.io/v1.ObjectMeta") {
            reader.add_fields(message, bytes(stored)?, &mut metadata)?;
        }
        fields.insert("metadata".to_owned(), metadata.into());
        reader.unknown.insert(format!("kind {} {}", api_version.escape_debug(), kind.escape_debug()));
    }
    fields.insert("apiVersion".to_owned(), api_version.into());
    fields.insert("kind".to_owned(), kind.into());
    Ok((fields, reader.unknown, reader.budget))
}

/// Converts the messages of one object.
#[derive(Default)]
struct Reader {
    unknown: BTreeSet<String>,
    budget: Budget,
    depth: usize,
    /// False if `metadata.managedFields` is skipped.
    managed_fields: bool,
}

impl Reader {
    fn add_fields(&mut self, message: &Message, stored: &[u8], json: &mut Map<String, Value>) -> Result<(), Failure> {
        self.budget.add_map()?;
        for parsed in parse_fields(stored) {
            let (number, wire) = parsed.map_err(invalid)?;
            let position = message.fields.binary_search_by_key(&number, |field| field.number);
            if let Some(field) = position.ok().and_then(|position| message.fields.get(position)) {
                self.add_field(field, wire, json)?;
            } else if self.unknown.len() < MAX_UNKNOWN {
                self.unknown.insert(format!("field {number} of {}", message.name));
            }
        }
        for field in message.fields.iter().filter(|field| !field.omit_empty) {
            // A plain field is only missing if the API server was older than the field.
            let is_nullable = match field.shape {
                Shape::Pointer | Shape::List | Shape::Map => true,
                Shape::Plain | Shape::Inline => field.value_type == Type::Bytes,
            };
            if is_nullable && !json.contains_key(field.name) {
                json.insert(field.name.to_owned(), Value::Null);
            }
        }
        Ok(())
    }

    fn add_field(&mut self, field: &Field, wire: FieldValue<'_>, json: &mut Map<String, Value>) -> Result<(), Failure> {
        match field.shape {
            Shape::Plain | Shape::Pointer => {
                let value = self.convert(field.value_type, Some(wire))?;
                if !(field.shape == Shape::Plain && field.omit_empty && is_zero(&value)) {
                    json.insert(field.name.to_owned(), value);
                }
            }
            Shape::List if !self.managed_fields && self.depth == 1 && field.name == "managedFields" => {}
            Shape::List => {
                let item = self.convert(field.value_type, Some(wire))?;
                if let Value::Array(items) = json.entry(field.name).or_insert_with(|| Value::Array(Vec::new())) {
                    items.push(item);
                }
            }
            Shape::Map => {
                let [key, value] = first_fields(bytes(Some(wire))?)?;
                let (key, value) = (text(key)?, self.convert(field.value_type, value)?);
                if let Value::Object(entries) = json.entry(field.name).or_insert_with(|| Map::new().into()) {
                    entries.insert(key, value);
                }
            }
            Shape::Inline => self.add_message(field.value_type, Some(wire), json)?,
        }
        Ok(())
    }

    fn add_message(&mut self, of: Type, wire: Wire<'_>, json: &mut Map<String, Value>) -> Result<(), Failure> {
        let message = if let Type::Message(position) = of { TABLE.messages.get(position) } else { None };
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Failure::too_deep());
        }
        self.add_fields(message.ok_or_else(wrong_type)?, bytes(wire)?, json)?;
        self.depth -= 1;
        Ok(())
    }

    fn convert(&mut self, value_type: Type, wire: Wire<'_>) -> Result<Value, Failure> {
        self.budget.add(1)?;
        Ok(match value_type {
            Type::Bool => (integer(wire)? != 0).into(),
            Type::Int32 => i32::try_from(integer(wire)?).map_err(invalid)?.into(),
            Type::Int64 => integer(wire)?.into(),
            Type::String => text(wire)?.into(),
            Type::Bytes => BASE64_STANDARD.encode(bytes(wire)?).into(),
            Type::Strings => {
                self.budget.add(parse_fields(bytes(wire)?).count())?;
                parse_fields(bytes(wire)?).map(|item| text(Some(item.map_err(invalid)?.1))).collect::<Result<_, _>>()?
            }
            Type::Time => time(bytes(wire)?, SecondsFormat::Secs)?,
            Type::MicroTime => time(bytes(wire)?, SecondsFormat::Micros)?,
            Type::Quantity => match first_fields(bytes(wire)?)? {
                [None] => "0".into(),
                [amount] => text(amount)?.into(),
            },
            Type::IntOrString => match first_fields(bytes(wire)?)? {
                [choice, number, _] if integer(choice)? == 0 => self.convert(Type::Int32, number)?,
                [_, _, name] => text(name)?.into(),
            },
            Type::Raw => match first_fields(bytes(wire)?)? {
                [None | Some(FieldValue::Bytes([]))] => Value::Null,
                [document] => parse_document(bytes(document)?, &mut self.budget)?,
            },
            Type::Message(_) => {
                let mut json = Map::new();
                self.add_message(value_type, wire, &mut json)?;
                json.into()
            }
        })
    }
}

/// The value of a field. A missing field counts as zero.
type Wire<'a> = Option<FieldValue<'a>>;

/// Returns the fields 1 to `N` of a message.
fn first_fields<const N: usize>(message: &[u8]) -> Result<[Wire<'_>; N], Failure> {
    let mut found = [None; N];
    for parsed in parse_fields(message) {
        let (number, wire) = parsed.map_err(invalid)?;
        if let Some(slot) = (number as usize).checked_sub(1).and_then(|position| found.get_mut(position)) {
            *slot = Some(wire);
        }
    }
    Ok(found)
}

fn integer(wire: Wire<'_>) -> Result<i64, Failure> {
    match wire {
        None => Ok(0),
        Some(FieldValue::Varint(number)) => Ok(number.cast_signed()),
        Some(_) => Err(wrong_type()),
    }
}

fn bytes(wire: Wire<'_>) -> Result<&[u8], Failure> {
    match wire {
        None => Ok(&[]),
        Some(FieldValue::Bytes(bytes)) => Ok(bytes),
        Some(_) => Err(wrong_type()),
    }
}

fn text(wire: Wire<'_>) -> Result<String, Failure> {
    Ok(String::from_utf8_lossy(bytes(wire)?).into_owned())
}

fn time(message: &[u8], format: SecondsFormat) -> Result<Value, Failure> {
    if message.is_empty() {
        return Ok(Value::Null);
    }
    let [seconds, nanos] = first_fields(message)?;
    let moment = DateTime::from_timestamp(integer(seconds)?, u32::try_from(integer(nanos)?).map_err(invalid)?);
    Ok(moment.ok_or_else(|| invalid("a time is out of range"))?.to_rfc3339_opts(format, true).into())
}

pub(super) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

fn invalid(cause: impl std::fmt::Display) -> Failure {
    Failure::Damaged(format!("its protobuf is invalid: {cause}"))
}

fn wrong_type() -> Failure {
    invalid("a field has the wrong type")
}
