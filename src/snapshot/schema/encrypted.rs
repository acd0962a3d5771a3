//! Splits the header `k8s:enc:PROVIDER:VERSION:NAME:` of a value that Kubernetes has encrypted at rest.

/// Maximum length of the name of a provider or a key in messages.
const MAX_NAME: usize = 253;

/// An encrypted value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encrypted<'a> {
    /// Such as `aescbc` or `kms`.
    pub provider: &'a str,
    /// The version of the provider, such as `v1`.
    pub version: &'a str,
    /// The name of the key, or of the KMS provider. See `find_name` for names with a colon.
    pub name: &'a str,
    /// All that follows the version: the whole name, a colon and the content.
    pub rest: &'a [u8],
}

impl<'a> Encrypted<'a> {
    /// The start of every encrypted value.
    pub const PREFIX: &'static [u8] = b"k8s:enc:";

    /// Returns `None` unless the value has a valid header.
    pub fn split(value: &'a [u8]) -> Option<Self> {
        let split = |bytes: &'a [u8]| {
            let end = bytes.iter().take(MAX_NAME + 1).position(|byte| *byte == b':')?;
            Some((std::str::from_utf8(bytes.get(..end)?).ok()?, bytes.get(end + 1..)?))
        };
        let (provider, rest) = split(value.strip_prefix(Self::PREFIX)?)?;
        let (version, rest) = split(rest)?;
        Some(Self { provider, version, name: find_name(provider, version, rest).unwrap_or(split(rest)?.0), rest })
    }
}

/// Returns the name at the start of `rest`, if the form of the content shows which colon ends it. The content of the
/// other providers begins with random bytes and has any length, so their names are cut at the first colon.
fn find_name<'a>(provider: &str, version: &str, rest: &'a [u8]) -> Option<&'a str> {
    let text = rest.iter().take(MAX_NAME + 1).take_while(|byte| !byte.is_ascii_control());
    let mut colons = text.enumerate().filter(|(_, byte)| **byte == b':').map(|(position, _)| position);
    let end = match (provider, version) {
        // The IV and the data are whole blocks.
        ("aescbc", _) => colons.find(|end| (rest.len() - end - 1).is_multiple_of(16)),
        // The content begins with the high byte of a small length, which is no text.
        ("kms", "v1") => colons.last(),
        _ => None,
    };
    str::from_utf8(rest.get(..end?)?).ok()
}
