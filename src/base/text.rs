//! Decodes the small text files that people save, such as keys and settings.

/// Pairs of quotes, also those of word processors.
pub const QUOTES: [(char, char); 6] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“'), ('«', '»')];

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark. Other bytes become U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}
