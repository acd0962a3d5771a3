//! Reads the JSON of a custom resource in one pass, without its status and the fields of its managers.

use std::fmt;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::content::Content;

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Meta {
    name: Value,
    generation: Value,
    labels: Value,
    annotations: Value,
    owner_references: Value,
    creation_timestamp: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    deletion_timestamp: Value,
    deletion_grace_period_seconds: Value,
    managed_fields: Vec<Entry>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Entry {
    manager: Value,
    time: Value,
    subresource: Value,
}

/// The fields of `lifecycle::END_TIMES`.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    completion_time: Value,
    completion_timestamp: Value,
    finished_at: Value,
}

/// Returns the outline of an object, and its content. Returns `None` for an unusual form.
pub(super) fn outline(value: &[u8]) -> Option<(Value, Content)> {
    serde_json::Deserializer::from_slice(value).deserialize_map(Outline).ok()
}

struct Outline;

impl<'de> Visitor<'de> for Outline {
    type Value = (Value, Content);

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut metadata, mut status, mut content) = (Meta::default(), None::<Status>, Content::default());
        while let Some(name) = map.next_key::<&str>()? {
            match name {
                "metadata" => metadata = map.next_value()?,
                "status" => status = map.next_value()?,
                "kind" => drop(map.next_value::<IgnoredAny>()?),
                _ => content.add(name, &map.next_value()?),
            }
        }
        Ok((json!({"metadata": metadata, "status": status}), content))
    }
}
