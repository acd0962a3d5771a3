//! Formats hashes and ids as hexadecimal text, and generates random hexadecimal text.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Formats bytes as lower-case hex text, with two digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    format!("{:x}", base16ct::HexDisplay(bytes))
}

/// Formats the id of a member, a cluster or a lease as etcd prints it: hex without leading zeros.
pub fn hex_id(id: u64) -> String {
    format!("{id:x}")
}

/// Returns a number from the random generator of the system.
///
/// # Panics
/// If the system has no generator, as the hash maps of the standard library do.
#[expect(clippy::expect_used, reason = "a name that is not random could overwrite a backup")]
pub fn random_u64() -> u64 {
    getrandom::u64().expect("the system gives no random numbers")
}

/// Returns `digit_count` random hexadecimal digits for a unique name. `digit_count` is at most 16.
pub fn random_hex(digit_count: usize) -> String {
    format!("{:016x}", random_u64()).chars().take(digit_count).collect()
}

/// Writes an id, or an optional id, as hexadecimal text, because many JSON readers round numbers above 2^53.
pub(crate) fn serialize_hex_id<T: Copy + Into<Option<u64>>, S: Serializer>(
    id: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (*id).into().map(hex_id).serialize(serializer)
}

/// Reads an id that [`serialize_hex_id`] has written.
pub(crate) fn deserialize_hex_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_every_byte_with_two_digits() {
        assert_eq!("000fa0ff", hex(&[0, 15, 160, 255]));
    }
}
