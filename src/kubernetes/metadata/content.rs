//! Sums up the content of an object in JSON, so that a later version shows whether it differs, or has lost a field.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

const BUCKETS: usize = 32;

/// The numbers of the fields of an object, in buckets by their names.
///
/// A list of all fields would take too much memory. With a single number, a new default would hide a lost field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// The hash of `apiVersion`. Another version of an API can have other fields for the same content.
    version: u64,
    counts: [u16; BUCKETS],
}

impl Shape {
    /// Returns whether `later` lacks a field of this one.
    pub(super) fn has_more_than(&self, later: &Self) -> bool {
        self.version == later.version && self.counts.iter().zip(&later.counts).any(|(old, new)| old > new)
    }

    fn add(&mut self, name: &str, value: &Value) {
        let bucket = name.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(37).wrapping_add(byte.into())) % BUCKETS;
        if let Some(count) = self.counts.get_mut(bucket).filter(|_| !value.is_null()) {
            *count = count.saturating_add(1);
        }
        match value {
            Value::Object(fields) => fields.iter().for_each(|(name, value)| self.add(name, value)),
            Value::Array(items) => items.iter().for_each(|item| self.add(name, item)),
            _ => {}
        }
    }
}

/// What an object has besides its kind, its metadata and its status.
#[derive(Default)]
pub(super) struct Content {
    hasher: DefaultHasher,
    pub(super) shape: Shape,
}

impl Content {
    pub(super) fn of(object: &Value) -> Self {
        let mut content = Self::default();
        object.as_object().into_iter().flatten().for_each(|(name, value)| content.add(name, value));
        content
    }

    /// Adds a field from the top of an object.
    pub(super) fn add(&mut self, name: &str, value: &Value) {
        match name {
            "kind" | "metadata" | "status" => {}
            "apiVersion" => {
                let mut hasher = DefaultHasher::new();
                value.hash(&mut hasher);
                self.shape.version = hasher.finish();
            }
            _ => {
                (name, value).hash(&mut self.hasher);
                self.shape.add(name, value);
            }
        }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hasher.finish()
    }
}
