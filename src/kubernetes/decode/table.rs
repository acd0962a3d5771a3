//! The names and types of the protobuf fields of all built-in kinds, from `fields.txt`.
//!
//! Descriptors would not be enough. Kubernetes writes every plain field, and only the Go type says that `hostNetwork:
//! false` is left out of the JSON while `replicas: 0` stays. `tools/kubernetes_fields` generates the table from the Go
//! types.
//!
//! A line with one word begins a message, such as `apps/v1.Deployment`. Each indented line is a field: its number, its
//! name in JSON, its [`Shape`], its [`Type`], and `omit` if JSON leaves it out when it is empty.

use std::collections::HashMap;
use std::sync::LazyLock;

/// How a field holds its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Always on the wire, also if it is zero.
    Plain,
    /// Only on the wire if it is set.
    Pointer,
    List,
    Map,
    /// A message whose fields belong to its parent in JSON.
    Inline,
}

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Bool,
    Int32,
    Int64,
    String,
    Bytes,
    /// A list of strings in a map.
    Strings,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// Embedded JSON or CBOR.
    Raw,
    /// A position in [`Table::messages`].
    Message(usize),
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) value_type: Type,
    pub(super) omit_empty: bool,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) name: &'static str,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) messages: Vec<Message>,
    positions: HashMap<&'static str, usize>,
}

pub(super) const TEXT: &str = include_str!("fields.txt");

pub(super) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let lines = || TEXT.lines().filter(|line| !line.starts_with('#'));
    let positions: HashMap<_, _> = lines().filter(|line| !line.starts_with(' ')).zip(0..).collect();
    let mut messages: Vec<Message> = Vec::new();
    for line in lines() {
        match (line.strip_prefix(' '), messages.last_mut()) {
            (Some(field), Some(message)) => message.fields.extend(parse_field(field, &positions)),
            _ => messages.push(Message { name: line, fields: Vec::new() }),
        }
    }
    Table { messages, positions }
});

impl Table {
    pub(super) fn find(&self, name: &str) -> Option<&Message> {
        self.messages.get(*self.positions.get(name)?)
    }
}

/// Parses a line. A test makes sure that this succeeds for all of them.
fn parse_field(line: &'static str, positions: &HashMap<&str, usize>) -> Option<Field> {
    let mut words = line.split(' ');
    let (number, name) = (words.next()?.parse().ok()?, words.next()?);
    let shape = match words.next()? {
        "plain" => Shape::Plain,
        "pointer" => Shape::Pointer,
        "list" => Shape::List,
        "map" => Shape::Map,
        "inline" => Shape::Inline,
        _ => return None,
    };
    let value_type = match words.next()? {
        "bool" => Type::Bool,
        "int32" => Type::Int32,
        "int64" => Type::Int64,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "strings" => Type::Strings,
        "time" => Type::Time,
        "microtime" => Type::MicroTime,
        "quantity" => Type::Quantity,
        "int-or-string" => Type::IntOrString,
        "raw" => Type::Raw,
        message => Type::Message(*positions.get(message)?),
    };
    Some(Field { number, name, shape, value_type, omit_empty: words.next()? == "omit" })
}
