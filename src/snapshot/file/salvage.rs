//! Says how a database was saved from a damaged member, and what it lacks.

use std::path::Path;

use serde::Serialize;

/// Number of ranges and of keys in a warning.
const SHOWN: usize = 5;

/// Where a salvage has found its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// The newest commit of the member's database.
    LastCommit,
    /// The commit before it.
    EarlierCommit,
    /// A backup.
    Backup,
    /// No database was needed.
    Wal,
    /// The entries on all pages.
    Scan,
}

impl Way {
    /// Returns the way as a subject for a message.
    pub fn describe(self) -> &'static str {
        match self {
            Self::LastCommit => "the last commit of its database",
            Self::EarlierCommit => "the commit before the last one",
            Self::Backup => "the backup",
            Self::Wal => "its WAL alone",
            Self::Scan => "a scan of all pages",
        }
    }
}

/// The report of a salvage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Salvage {
    /// Where the database was found.
    pub way: Way,
    /// True if the result has all data that the member had.
    pub is_exact: bool,
    /// Revision of the result.
    pub revision: i64,
    /// Number of writes that were taken from the WAL.
    pub wal_writes: u64,
    /// The first and the last revision of each range whose changes are missing, or may be.
    pub missing_revisions: Vec<(i64, i64)>,
    /// The first keys that may have been deleted, with escapes for all but ASCII.
    pub uncertain_keys: Vec<String>,
    /// Number of such keys.
    pub uncertain_count: u64,
    /// Other reasons why the result is not exact.
    pub doubts: Vec<String>,
}

impl Salvage {
    /// Begins the report of a result that is not exact.
    pub fn new(way: Way) -> Self {
        Self {
            way,
            is_exact: false,
            revision: 0,
            wal_writes: 0,
            missing_revisions: Vec::new(),
            uncertain_keys: Vec::new(),
            uncertain_count: 0,
            doubts: Vec::new(),
        }
    }

    /// Returns the report as a warning about the data directory `path`.
    pub fn describe(&self, path: &Path) -> String {
        let (path, revision, way) = (path.display(), self.revision, self.way.describe());
        let wal =
            if self.way == Way::Wal { String::new() } else { format!(", and writes of its WAL ({})", self.wal_writes) };
        let verdict = if self.is_exact { "exact" } else { "NOT exact" };
        let mut parts = vec![format!("{path} was salvaged up to revision {revision} from {way}{wal}. It is {verdict}")];
        if !self.missing_revisions.is_empty() {
            let range = |&(first, last): &(i64, i64)| {
                if first == last { first.to_string() } else { format!("{first} to {last}") }
            };
            let ranges: Vec<_> = self.missing_revisions.iter().map(range).collect();
            parts.push(format!("missing revisions: {}", shorten(&ranges, ranges.len() as u64)));
        }
        if self.uncertain_count > 0 {
            parts.push(format!(
                "keys that may have been deleted: {}",
                shorten(&self.uncertain_keys, self.uncertain_count)
            ));
        }
        [parts, self.doubts.clone()].concat().join("; ")
    }
}

fn shorten(first: &[String], count: u64) -> String {
    let shown = first.get(..SHOWN).unwrap_or(first);
    match count - shown.len() as u64 {
        0 => shown.join(", "),
        rest => format!("{} and {rest} more", shown.join(", ")),
    }
}
