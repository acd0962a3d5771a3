//! Parses the tags of a blob in Azure. The crate `object_store` can only write them, so `blob` requests them.

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;

use super::failure::aborted;

/// The status and the body of the answer to "Get Blob Tags".
#[derive(Debug, Clone)]
pub(super) struct Tags(pub(super) StatusCode, pub(super) Bytes);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    tag_set: TagSet,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TagSet {
    #[serde(default)]
    tag: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

impl Tags {
    /// Returns the value of a tag.
    pub(super) fn get(&self, key: &str) -> object_store::Result<Option<String>> {
        if !self.0.is_success() {
            let source = format!("the blob has tags, but they need the permission to read tags ({})", self.0).into();
            return Err(object_store::Error::PermissionDenied { path: String::new(), source });
        }
        let document: Document =
            quick_xml::de::from_reader(&*self.1).map_err(|_| aborted("the tags are not valid XML"))?;
        Ok(document.tag_set.tag.into_iter().find(|tag| tag.key == key).map(|tag| tag.value))
    }
}
