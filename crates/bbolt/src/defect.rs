//! Describes a defect in a file: a database, an archive, or a WAL or `.snap` file of etcd.

use std::fmt;
use std::io;

use serde::Serialize;

/// Numbers of characters that [`shorten`] keeps of the start and of the end, where parsers name the position.
const KEPT_START: usize = 400;
const KEPT_END: usize = 100;

/// Cuts out the middle of a long message. A message that quotes a file or a server can have any length.
pub fn shorten(message: &str) -> String {
    let len = message.chars().count();
    if len <= KEPT_START + KEPT_END {
        return message.to_owned();
    }
    message.chars().take(KEPT_START).chain(" [...] ".chars()).chain(message.chars().skip(len - KEPT_END)).collect()
}

/// A defect in a file: the name of the broken rule, a message, and the position in the file.
///
/// Scripts can rely on `code`, which never changes. `message` is for people. The message of a damaged database page
/// begins like the message of bbolt's own check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Defect {
    /// The name of the broken rule, for example `hash-mismatch` or `page-multiple-references`.
    pub code: &'static str,
    /// The description of the defect for people, usually with the expected and the actual content of the file.
    pub message: String,
    /// The id of the damaged bbolt page, or `None` if the defect is not on a page.
    pub page: Option<u64>,
    /// The byte offset of the defect. For a defect on a page, this is the offset in the database. For all other
    /// defects, it is the offset in the file that the message names.
    pub offset: Option<u64>,
}

impl Defect {
    /// Creates a defect without a page id and an offset. A long message is cut by [`shorten`].
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: shorten(&message.into()), page: None, offset: None }
    }

    /// Sets the page id of the defect.
    pub fn on_page(mut self, page_id: u64) -> Self {
        self.page = Some(page_id);
        self
    }

    /// Sets the byte offset of the defect, see [`Defect::offset`].
    pub fn at_offset(mut self, file_offset: u64) -> Self {
        self.offset = Some(file_offset);
        self
    }
}

impl std::error::Error for Defect {}

/// Puts the defect into an I/O error, so that a function that returns `io::Result` can report a defect.
/// `io::Error::downcast` returns the defect.
impl From<Defect> for io::Error {
    fn from(defect: Defect) -> Self {
        Self::other(defect)
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match (self.page, self.offset) {
            (Some(page), Some(offset)) => write!(f, " (page {page}, byte {offset})"),
            (Some(page), None) => write!(f, " (page {page})"),
            (None, Some(offset)) => write!(f, " (byte {offset})"),
            (None, None) => Ok(()),
        }
    }
}
