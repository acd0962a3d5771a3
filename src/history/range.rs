//! Ranges of keys. As in etcd's API, the end is excluded, and the end `\0` means that the range has no end. Unlike in
//! etcd's API, a missing end also means that the range has no end.

/// Range of keys from `start` (included) to `end` (excluded).
///
/// A range that is built from user input never contains the empty key. Clients can't write this key: only a
/// restore with `--bump-revision` creates an entry with an empty key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

/// The smallest key that a client can write. In etcd's API, this key as `range_end` means that the range has no end.
const NUL: &[u8] = b"\0";

impl KeyRange {
    /// Returns a range that contains only `key`. The range is empty if `key` is empty.
    #[must_use]
    pub fn single_key(key: &[u8]) -> Self {
        Self::new_without_empty_key(key.to_vec(), Some([key, NUL].concat()))
    }

    /// Returns the range of the keys that begin with `prefix`. An empty prefix selects all keys.
    #[must_use]
    pub fn with_prefix(prefix: &[u8]) -> Self {
        let end = prefix.iter().rposition(|byte| *byte < u8::MAX).and_then(|last| {
            let mut end = prefix.get(..=last)?.to_vec();
            let byte = end.last_mut()?;
            *byte = byte.saturating_add(1);
            Some(end)
        });
        Self::new_without_empty_key(prefix.to_vec(), end)
    }

    /// Returns the range from `start` to `end`, which are the fields `key` and `range_end` of an etcd request. The
    /// range has no end if `end` is a single NUL byte or `None`.
    #[must_use]
    pub fn between(start: &[u8], end: Option<&[u8]>) -> Self {
        Self::new_without_empty_key(start.to_vec(), end.filter(|end| *end != NUL).map(<[u8]>::to_vec))
    }

    fn new_without_empty_key(start: Vec<u8>, end: Option<Vec<u8>>) -> Self {
        Self { start: if start.is_empty() { NUL.to_vec() } else { start }, end }
    }

    /// Returns the range of all keys, including the empty key.
    pub(super) fn all_keys_including_empty() -> Self {
        Self { start: Vec::new(), end: None }
    }

    /// Returns whether the range contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_slice() && self.end.as_ref().is_none_or(|end| key < end.as_slice())
    }

    /// Returns the first key of the range. It is included.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Returns the key at which the range ends, or `None` if the range has no end. The key is excluded.
    #[must_use]
    pub fn end_key(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_contains_only_keys_with_the_prefix() {
        for (prefix, inside, outside) in [
            (&b"/a"[..], &[&b"/a"[..], b"/a\0", b"/a\xff\xff"][..], &[&b"/"[..], b"/b", b"/A"][..]),
            (b"a\xff", &[b"a\xff", b"a\xff\xff"], &[b"a\xfe", b"b"]),
            (b"\xff\xff", &[b"\xff\xff", b"\xff\xff\xff"], &[b"\xff", b"\xff\xfe"]),
            (b"", &[b"\0", b"a", b"\xff"], &[b""]),
        ] {
            let range = KeyRange::with_prefix(prefix);
            assert!(inside.iter().all(|key| range.contains(key)), "{prefix:?}");
            assert!(!outside.iter().any(|key| range.contains(key)), "{prefix:?}");
        }
    }

    #[test]
    fn nul_as_the_end_means_no_end() {
        let range = KeyRange::between(b"b", Some(b"\0"));

        assert!(range.contains(b"b") && range.contains(b"\xff\xff") && !range.contains(b"a"));
        assert_eq!(KeyRange::between(b"b", None), range);
        assert!(!KeyRange::between(b"b", Some(b"b")).contains(b"b"));
        assert!(!KeyRange::between(b"b", Some(b"a")).contains(b"a"));
    }

    #[test]
    fn no_range_contains_the_empty_key() {
        for range in [KeyRange::with_prefix(b""), KeyRange::between(b"", None), KeyRange::single_key(b"")] {
            assert!(!range.contains(b""));
        }
        assert!(!KeyRange::single_key(b"").contains(b"\0"));
    }

    #[test]
    fn range_of_one_key_contains_only_that_key() {
        let range = KeyRange::single_key(b"a");

        assert!(range.contains(b"a") && !range.contains(b"a\0") && !range.contains(b"b"));
    }
}
