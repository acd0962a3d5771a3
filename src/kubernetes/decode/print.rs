//! Prints objects in the layout of kubectl: sorted keys, JSON with four spaces, YAML with lists that are not indented.

use std::fmt::Write;
use std::io;

use serde::Serialize;
use serde::ser::SerializeMap;
use serde_json::Value;
use serde_json::ser::{Formatter, PrettyFormatter, Serializer};

use crate::base::error::{Error, Result};

const INDENT: &[u8] = b"    ";

/// An output format of kubectl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// `-o json`.
    Json,
    /// `-o yaml`.
    Yaml,
}

impl Style {
    /// Returns a whole document, with a newline at its end.
    pub fn document(self, value: &impl Serialize) -> Result<String> {
        match self {
            Self::Json => Ok(json(value, 0)? + "\n"),
            Self::Yaml => yaml(value),
        }
    }

    /// Returns an item for the `items` of a `List`. In JSON, the caller adds the comma and the newline.
    pub fn item(self, value: &impl Serialize) -> Result<String> {
        match self {
            Self::Json => json(value, 2),
            Self::Yaml => yaml(&[value].as_slice()),
        }
    }
}

/// A value without the field at `path`. It is not copied.
pub(super) struct Without<'a> {
    pub(super) value: &'a Value,
    pub(super) path: &'static [&'static str],
}

impl Serialize for Without<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let (Value::Object(fields), [first, path @ ..]) = (self.value, self.path) else {
            return self.value.serialize(serializer);
        };
        let is_dropped = path.is_empty() && fields.contains_key(*first);
        let mut map = serializer.serialize_map(Some(fields.len() - usize::from(is_dropped)))?;
        for (name, value) in fields {
            if name != first {
                map.serialize_entry(name, value)?;
            } else if !path.is_empty() {
                map.serialize_entry(name, &Without { value, path })?;
            }
        }
        map.end()
    }
}

/// Returns JSON that is indented by `level` steps.
fn json(value: &impl Serialize, level: usize) -> Result<String> {
    let (mut bytes, mut formatter) = (Vec::with_capacity(8192), PrettyFormatter::with_indent(INDENT));
    for _ in 0..level {
        formatter.begin_array(&mut io::sink()).map_err(unprintable)?;
        bytes.extend(INDENT);
    }
    value.serialize(&mut Serializer::with_formatter(&mut bytes, formatter)).map_err(unprintable)?;
    let plain = String::from_utf8(bytes).map_err(unprintable)?;
    // Without an early end, the compiler tests many bytes at once.
    if plain.bytes().fold(0, |found, byte| found | u8::from(matches!(byte, b'<' | b'>' | b'&' | 0x7f..))) == 0 {
        return Ok(plain);
    }
    let mut text = String::with_capacity(plain.len());
    for one in plain.chars() {
        // Go escapes the first five, and a terminal would obey the others.
        if matches!(one, '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\u{7f}'..='\u{9f}') {
            write!(text, "\\u{:04x}", u32::from(one)).map_err(unprintable)?;
        } else {
            text.push(one);
        }
    }
    Ok(text)
}

fn yaml(value: &impl Serialize) -> Result<String> {
    // Long lines are not folded, so that grep finds them.
    let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_string_with_options(value, options).map_err(unprintable)
}

fn unprintable(cause: impl std::fmt::Display) -> Error {
    Error::invalid_argument(format!("the object can't be printed: {cause}"))
}
