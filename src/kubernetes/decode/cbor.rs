//! Converts the CBOR of a custom resource to JSON. Kubernetes writes keys and strings as byte strings.

use base64::prelude::{BASE64_STANDARD, Engine};
use ciborium::de::Error;
use ciborium::value::Value as Cbor;
use ciborium_ll::{Decoder, Header};
use serde_json::{Number, Value};

use super::{Failure, MAX_DEPTH};
use crate::base::budget::{Budget, OverBudget};

/// The tag "self-described CBOR".
pub(super) const PREFIX: &[u8] = b"\xd9\xd9\xf7";

/// The tag of bytes that become base64 in JSON.
const BASE64_TAG: u64 = 22;

/// Parses a value that begins with [`PREFIX`].
pub(super) fn parse(value: &[u8], budget: &mut Budget) -> Result<Value, Failure> {
    let mut rest = value.get(PREFIX.len()..).unwrap_or_default();
    count(rest, budget)?;
    match ciborium::de::from_reader_with_recursion_limit(&mut rest, MAX_DEPTH) {
        Ok(document) if rest.is_empty() => convert(document).ok_or_else(|| invalid("JSON lacks one of its values")),
        Ok(_) => Err(invalid("bytes follow its end")),
        Err(Error::RecursionLimitExceeded) => Err(Failure::too_deep()),
        Err(Error::Io(_)) => Err(invalid("it ends too early")),
        Err(Error::Syntax(_) | Error::Semantic(..)) => Err(invalid("an item is malformed")),
    }
}

/// Counts the items up to the first malformed one, at which the parser stops too.
fn count(mut rest: &[u8], budget: &mut Budget) -> Result<(), OverBudget> {
    loop {
        match Decoder::from(&mut rest).pull() {
            Ok(Header::Bytes(Some(len)) | Header::Text(Some(len))) => rest = rest.get(len..).unwrap_or_default(),
            Ok(Header::Map(_)) => budget.add_map()?,
            Ok(_) => {}
            Err(_) => return Ok(()),
        }
        budget.add(1)?;
    }
}

fn convert(item: Cbor) -> Option<Value> {
    Some(match item {
        Cbor::Null => Value::Null,
        Cbor::Bool(flag) => flag.into(),
        Cbor::Integer(number) => Number::from_i128(number.into())?.into(),
        Cbor::Float(number) => Number::from_f64(number)?.into(),
        Cbor::Tag(BASE64_TAG, content) => BASE64_STANDARD.encode(content.as_bytes()?).into(),
        Cbor::Array(items) => items.into_iter().map(convert).collect::<Option<_>>()?,
        Cbor::Map(entries) => {
            entries.into_iter().map(|(key, value)| Some((text(key)?, convert(value)?))).collect::<Option<_>>()?
        }
        other => text(other)?.into(),
    })
}

fn text(item: Cbor) -> Option<String> {
    match item {
        Cbor::Text(text) => Some(text),
        Cbor::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        _ => None,
    }
}

fn invalid(cause: &str) -> Failure {
    Failure::Damaged(format!("its CBOR is invalid: {cause}"))
}
