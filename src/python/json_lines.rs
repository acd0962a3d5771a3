//! Writes the JSON lines of `keys`, `get` and `diff`, which can be millions.
//!
//! Python decodes Kubernetes objects and hides Secrets, so it supplies the fields for their values.

use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use super::read::SizedEntry;
use crate::commands::compare::KeyDifference;
use crate::kubernetes::{Form, ObjectKey};
use crate::snapshot::read::VersionDigest;

/// Number of bytes from which the collected lines are written.
const CHUNK_LEN: usize = 64 << 10;

/// The fields of the Python class `Entry`.
type Entry = (PyBackedBytes, PyBackedBytes, i64, i64, i64, i64);

/// Escapes what Go's encoder does, and the characters that could affect a terminal.
struct Escaping;

impl Formatter for Escaping {
    fn write_string_fragment<W: ?Sized + Write>(&mut self, out: &mut W, mut text: &str) -> io::Result<()> {
        let is_escaped = |(_, found): &(usize, char)| {
            matches!(found, '<' | '>' | '&' | '\x7f'..='\u{9f}' | '\u{61c}' | '\u{200e}' | '\u{200f}')
                || matches!(found, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        };
        while let Some((position, found)) = text.char_indices().find(is_escaped) {
            write!(out, "{}\\u{:04x}", &text[..position], u32::from(found))?;
            text = &text[position + found.len_utf8()..];
        }
        out.write_all(text.as_bytes())
    }
}

/// Lines that were not passed to the Python function `write` yet.
struct Lines<'py> {
    text: Vec<u8>,
    write: Bound<'py, PyAny>,
}

impl<'py> Lines<'py> {
    /// Lets `fill` add lines. The complete ones are written even if it fails.
    fn collect(write: Bound<'py, PyAny>, fill: impl FnOnce(&mut Self) -> PyResult<()>) -> PyResult<()> {
        let mut lines = Self { text: Vec::new(), write };
        let filled = fill(&mut lines);
        lines.text.truncate(lines.text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        filled.and(lines.flush())
    }

    fn flush(&mut self) -> PyResult<()> {
        let text = String::from_utf8(std::mem::take(&mut self.text))?;
        if !text.is_empty() {
            self.write.call1((text,))?;
        }
        Ok(())
    }

    fn add(&mut self, json: &str) {
        self.text.extend_from_slice(json.as_bytes());
    }

    fn add_field(&mut self, start: &str, value: impl Serialize) -> io::Result<()> {
        self.add(start);
        Ok(value.serialize(&mut Serializer::with_formatter(&mut self.text, Escaping))?)
    }

    /// Adds a field as text, or as base64 under another name.
    fn add_bytes(&mut self, start: &str, bytes: &[u8]) -> io::Result<()> {
        self.add(start);
        match str::from_utf8(bytes) {
            Ok(text) => self.add_field("\":", text),
            Err(_) => self.add_field("_base64\":", BASE64_STANDARD.encode(bytes)),
        }
    }

    fn add_revisions(&mut self, [create_revision, mod_revision, version, lease]: [i64; 4]) -> io::Result<()> {
        self.add_field("\"create_revision\":", create_revision)?;
        self.add_field(",\"mod_revision\":", mod_revision)?;
        self.add_field(",\"version\":", version)?;
        self.add_field(",\"lease\":", lease)
    }

    fn begin_entry(&mut self, key: &[u8], revisions: [i64; 4]) -> io::Result<()> {
        self.add_bytes("{\"key", key)?;
        self.add(",");
        self.add_revisions(revisions)
    }

    /// Adds the fields of the JSON object that `describe` returns for an entry.
    fn add_described(&mut self, describe: &Bound<'py, PyAny>, entry: impl IntoPyObject<'py>) -> PyResult<()> {
        let object: PyBackedStr = describe.call1((entry,))?.extract()?;
        if let Some(fields) = object.get(1..object.len().saturating_sub(1)).filter(|fields| !fields.is_empty()) {
            self.add(",");
            self.add(fields);
        }
        Ok(())
    }

    fn add_side(
        &mut self,
        key: &[u8],
        side: Option<VersionDigest>,
        value: &[u8],
        describe: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<()> {
        let Some(VersionDigest { create_revision, mod_revision, version, lease, size, .. }) = side else {
            self.add("null");
            return Ok(());
        };
        self.add("{");
        self.add_revisions([create_revision, mod_revision, version, lease])?;
        self.add_field(",\"size\":", size)?;
        match describe {
            Some(describe) if is_kubernetes_value(key, value) => {
                self.add_described(describe, (key, value, create_revision, mod_revision, version, lease))?;
            }
            Some(_) => self.add_bytes(",\"value", value)?,
            None => {}
        }
        self.add("}");
        Ok(())
    }

    fn end_line(&mut self) -> PyResult<()> {
        self.add("}\n");
        if self.text.len() < CHUNK_LEN { Ok(()) } else { self.flush() }
    }
}

/// Returns whether a value may be a Kubernetes object. Many other programs store JSON too.
#[pyfunction]
pub(super) fn is_kubernetes_value(key: &[u8], value: &[u8]) -> bool {
    match Form::of(value) {
        // Only the two other forms begin with a mark of Kubernetes.
        Some(Form::Json | Form::Cbor) => {
            memchr::memmem::find(value, b"apiVersion").is_some() && ObjectKey::parse(key).is_some()
        }
        form => form.is_some(),
    }
}

/// Writes a line for each entry. It ends with the `value`, or is `described`, or has nothing more.
///
/// `describe` gets the fields of an entry, and returns a JSON object. With `value`, it gets only Kubernetes values.
#[pyfunction]
pub(super) fn write_entries<'py>(
    entries: &Bound<'py, PyAny>,
    ending: &str,
    describe: Option<Bound<'py, PyAny>>,
    write: Bound<'py, PyAny>,
) -> PyResult<()> {
    Lines::collect(write, |lines| {
        for entry in entries.try_iter()? {
            let entry = entry?;
            let (key, value, create_revision, mod_revision, version, lease): Entry = entry.extract()?;
            lines.begin_entry(&key, [create_revision, mod_revision, version, lease])?;
            match (ending, &describe) {
                ("value", _) if !is_kubernetes_value(&key, &value) => lines.add_bytes(",\"value", &value)?,
                ("value" | "described", Some(describe)) => lines.add_described(describe, entry)?,
                _ => {}
            }
            lines.end_line()?;
        }
        Ok(())
    })
}

/// Writes a line for each entry of `next_sizes`.
#[pyfunction]
pub(super) fn write_sizes<'py>(entries: &Bound<'py, PyAny>, write: Bound<'py, PyAny>) -> PyResult<()> {
    Lines::collect(write, |lines| {
        for entry in entries.try_iter()? {
            let (key, size, create_revision, mod_revision, version, lease): SizedEntry = entry?.extract()?;
            lines.begin_entry(&key, [create_revision, mod_revision, version, lease])?;
            lines.add_field(",\"size\":", size)?;
            lines.end_line()?;
        }
        Ok(())
    })
}

/// Some keys that differ, in order.
#[pyclass(name = "Differences", module = "dcos_etcd._core", frozen)]
pub(super) struct PyDifferences(pub(super) Vec<KeyDifference>);

#[pymethods]
impl PyDifferences {
    fn to_list(&self) -> Vec<KeyDifference> {
        self.0.clone()
    }

    /// Writes a line for each key. With `describe`, as in [`write_entries`], it has the values.
    fn write<'py>(&self, describe: Option<Bound<'py, PyAny>>, write: Bound<'py, PyAny>) -> PyResult<()> {
        Lines::collect(write, |lines| {
            for KeyDifference { key, change, a, b, value_a, value_b } in &self.0 {
                lines.add_bytes("{\"part\":\"keys\",\"key", key)?;
                lines.add_field(",\"change\":", change.name())?;
                for (start, side, value) in [(",\"a\":", a, value_a), (",\"b\":", b, value_b)] {
                    lines.add(start);
                    lines.add_side(key, *side, value.as_deref().unwrap_or_default(), describe.as_ref())?;
                }
                lines.end_line()?;
            }
            Ok(())
        })
    }
}
