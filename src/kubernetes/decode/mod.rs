//! Decodes the objects that the API server of Kubernetes stores in etcd, to the JSON that `kubectl get` prints.
//!
//! A value is protobuf (built-in kinds), JSON or CBOR (custom resources), and each of them can be encrypted. Objects
//! are decoded as stored: no defaults are added and no webhook is called. `versions` has the few conversions.

mod cbor;
mod encryption;
mod failure;
mod kms;
mod print;
mod protobuf;
mod table;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use serde_json::{Map, Value};

pub use self::encryption::Keys;
pub use self::failure::{Failure, KmsFailure};
pub use self::print::Style;
use self::versions::Served;
use crate::base::budget::Budget;
pub use crate::snapshot::schema::Encrypted;

/// Maximum size of a stored object in bytes. etcd accepts 1.5 MiB by default, and advises at most 10 MiB.
pub const MAX_LEN: usize = 16 << 20;
/// Maximum number of collections inside each other. It is also the limit of `serde_json`.
const MAX_DEPTH: usize = 127;

/// How a value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    /// A built-in kind.
    Protobuf,
    /// A custom resource or its definition. Many other programs store JSON too.
    Json,
    /// A custom resource, with the feature gate `CBORServingAndStorage`.
    Cbor,
    /// One of the others, encrypted.
    Encrypted,
}

impl Form {
    /// Recognizes the form by the first bytes.
    pub fn of(value: &[u8]) -> Option<Self> {
        let prefixes = [
            (protobuf::PREFIX, Self::Protobuf),
            (b"{", Self::Json),
            (cbor::PREFIX, Self::Cbor),
            (Encrypted::PREFIX, Self::Encrypted),
        ];
        prefixes.into_iter().find(|(prefix, _)| value.starts_with(prefix)).map(|(_, form)| form)
    }
}

/// A decoded object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The object as JSON.
    pub value: Value,
    /// The fields and the kind that are not in the table, and so are missing from `value`.
    pub unknown: BTreeSet<String>,
}

impl Object {
    /// Returns `apiVersion`, such as `apps/v1`.
    pub fn api_version(&self) -> &str {
        self.value.get("apiVersion").and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns `kind`, such as `Deployment`.
    pub fn kind(&self) -> &str {
        self.value.get("kind").and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a field of `metadata`, such as `name`, if it is a text that is not empty.
    pub fn metadata(&self, field: &str) -> Option<&str> {
        self.value.get("metadata")?.get(field)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns a warning if the object is still in a version that an API server would probably refuse.
    pub fn version_warning(&self) -> Option<String> {
        let (version, kind) = (self.api_version(), self.kind());
        versions::is_unserved(version, kind).then(|| {
            format!(
                "{kind} is stored as {version}, which is not converted, and which current API servers do not serve by \
                 default; before you create such an object, look for this version in 'kubectl api-versions'"
            )
        })
    }

    /// Returns the object for printing. Like kubectl, it can leave out `metadata.managedFields`.
    pub fn view(&self, managed_fields: bool) -> impl serde::Serialize {
        print::Without { value: &self.value, path: if managed_fields { &[] } else { &["metadata", "managedFields"] } }
    }
}

/// Keys that are read when the first value needs them. `None` if there is no configuration.
type LazyKeys = LazyLock<Option<Keys>, Box<dyn FnOnce() -> Option<Keys> + Send>>;

/// Decodes stored values.
#[derive(Debug)]
pub struct Decoder {
    keys: Arc<LazyKeys>,
    /// True if the keys are from the files of a backup, which no message may quote.
    are_included: bool,
    served: Served,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Decoder {
    /// Creates a decoder that decrypts with `keys`.
    pub fn new(keys: Option<Keys>) -> Self {
        let decoder = Self { are_included: false, ..Self::of_included(|| keys) };
        decoder.keys();
        decoder
    }

    /// Creates a decoder that calls `find` at the first encrypted value, for the keys that a backup includes.
    pub fn of_included(find: impl FnOnce() -> Option<Keys> + Send + 'static) -> Self {
        Self { keys: Arc::new(LazyKeys::new(Box::new(find))), are_included: true, served: Served::default() }
    }

    /// Returns a decoder for the cluster with APIService objects of these names. It converts to no version that this
    /// cluster lacks.
    #[must_use]
    pub fn for_cluster(&self, api_services: BTreeSet<String>) -> Self {
        Self { keys: self.keys.clone(), are_included: self.are_included, served: Served(api_services) }
    }

    /// Returns the keys, or `None` if there is no configuration.
    pub fn keys(&self) -> Option<&Keys> {
        LazyLock::force(&self.keys).as_ref()
    }

    /// Returns whether decoding a value can wait: for the keys of a backup, or for the plugin of a KMS.
    pub fn may_wait(&self, value: &[u8]) -> bool {
        match LazyLock::get(&self.keys) {
            Some(keys) => keys.is_some() && value.starts_with(kms::PREFIX.as_bytes()),
            None => value.starts_with(Encrypted::PREFIX),
        }
    }

    /// Decodes the value of the etcd key `key`. `revision` is its `mod_revision`, which becomes `resourceVersion`.
    pub fn decode(&self, key: &[u8], value: &[u8], revision: i64) -> Result<Object, Failure> {
        self.decode_parts(key, value, revision, true)
    }

    /// Like [`Self::decode`]. Without `managed_fields`, it does not read them in protobuf, which halves the time.
    pub fn decode_parts(
        &self,
        key: &[u8],
        value: &[u8],
        revision: i64,
        managed_fields: bool,
    ) -> Result<Object, Failure> {
        let parse = |plain: &[u8]| parse(plain, managed_fields);
        if value.len() > MAX_LEN {
            return Err(Failure::Damaged(format!("it is larger than {} MiB", MAX_LEN >> 20)));
        }
        let (mut fields, unknown, mut budget) = match Encrypted::parse(value)? {
            None => parse(value)?,
            Some(encrypted) => {
                let opened = if encrypted.provider == "kms" {
                    encrypted.open_kms(self.keys(), key).and_then(|plain| parse(&plain))
                } else {
                    encrypted.open(self.keys().map(|keys| keys.all.as_slice()), key, parse)
                };
                opened.map_err(|failure| if self.are_included { failure.without_config() } else { failure })?
            }
        };
        versions::convert(&mut fields, &self.served, &mut budget)?;
        if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
            metadata.insert("resourceVersion".to_owned(), revision.to_string().into());
        }
        Ok(Object { value: fields.into(), unknown })
    }
}

/// The fields of an object, what is unknown, and the count of its elements.
type Parsed = (Map<String, Value>, BTreeSet<String>, Budget);

/// Parses a value that is not encrypted.
fn parse(value: &[u8], managed_fields: bool) -> Result<Parsed, Failure> {
    let mut budget = Budget::default();
    let document = match Form::of(value) {
        Some(Form::Protobuf) => return protobuf::parse(value, managed_fields),
        Some(Form::Json | Form::Cbor) => parse_document(value, &mut budget)?,
        Some(Form::Encrypted) | None => return Err(Failure::NotKubernetes),
    };
    let Value::Object(fields) = document else { return Err(Failure::NotKubernetes) };
    let has = |name, test: fn(&Value) -> bool| fields.get(name).is_some_and(test);
    if has("apiVersion", Value::is_string) && has("kind", Value::is_string) && has("metadata", Value::is_object) {
        Ok((fields, BTreeSet::new(), budget))
    } else {
        Err(Failure::NotKubernetes)
    }
}

/// Parses CBOR or JSON.
fn parse_document(bytes: &[u8], budget: &mut Budget) -> Result<Value, Failure> {
    if bytes.starts_with(cbor::PREFIX) {
        return cbor::parse(bytes, budget);
    }
    budget.add_json(bytes)?;
    // Go replaces invalid UTF-8 in the same way.
    serde_json::from_str(&String::from_utf8_lossy(bytes)).map_err(|error| {
        let cause = error.to_string();
        // `serde_json` has no code for this error.
        if cause.starts_with("recursion limit") {
            return Failure::too_deep();
        }
        Failure::Damaged(format!("its JSON is invalid: {cause}"))
    })
}
