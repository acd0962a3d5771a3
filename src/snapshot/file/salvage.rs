//! Says how a database was saved from a damaged member, and what it lacks.

use crate::base::problem::{Problem, ProblemId};
use std::path::Path;

use serde::Serialize;

/// The largest number of keys, and of ranges of revisions, in a list of the report.
pub(crate) const MAX_LISTED: usize = 1000;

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
    /// True if the result has all data that the member had, and the WAL or a backup proves all of it.
    pub is_exact: bool,
    /// True if no check has found a loss. The values may still be unchecked.
    pub is_complete: bool,
    /// Revision of the result.
    pub revision: i64,
    /// Number of writes that were taken from the WAL.
    pub wal_writes: u64,
    /// The first and the last revision of each range whose changes are missing, or may be.
    pub missing_revisions: Vec<(i64, i64)>,
    /// The first keys that may have been deleted, or be of another timeline, with escapes for all but ASCII.
    pub uncertain_keys: Vec<String>,
    /// Number of such keys.
    pub uncertain_count: u64,
    /// The first keys whose last write in the WAL has another result, escaped in the same way.
    pub suspect_keys: Vec<String>,
    /// Number of such keys.
    pub suspect_count: u64,
    /// The first keys whose value is neither in the WAL nor in the backup, escaped in the same way.
    pub unchecked_keys: Vec<String>,
    /// Number of such keys.
    pub unchecked_count: u64,
    /// Other reasons why the result is not exact.
    pub doubts: Vec<String>,
}

impl Salvage {
    /// Begins the report of a result that is not exact.
    pub fn new(way: Way) -> Self {
        Self {
            way,
            is_exact: false,
            is_complete: false,
            revision: 0,
            wal_writes: 0,
            missing_revisions: Vec::new(),
            uncertain_keys: Vec::new(),
            uncertain_count: 0,
            suspect_keys: Vec::new(),
            suspect_count: 0,
            unchecked_keys: Vec::new(),
            unchecked_count: 0,
            doubts: Vec::new(),
        }
    }

    /// Returns the first keys as a report lists them, and the number of all.
    pub(crate) fn list_keys<'k>(mut keys: impl Iterator<Item = &'k [u8]>) -> (Vec<String>, u64) {
        let listed: Vec<_> = keys.by_ref().take(MAX_LISTED).map(|key| key.escape_ascii().to_string()).collect();
        let count = listed.len() + keys.count();
        (listed, count as u64)
    }

    /// Returns the report as a problem of the data directory `path`.
    pub fn problem(&self, path: &Path) -> Problem {
        Problem::new(if self.is_exact { ProblemId::Salvaged } else { ProblemId::SalvageInexact }, self.describe(path))
    }

    fn describe(&self, path: &Path) -> String {
        let (path, revision, way) = (path.display(), self.revision, self.way.describe());
        let wal = if self.way == Way::Wal || self.wal_writes == 0 {
            String::new()
        } else {
            format!(" (writes added from its WAL: {})", self.wal_writes)
        };
        let verdict = if self.is_exact { "exact: no write is missing" } else { "NOT exact" };
        let mut parts =
            vec![format!("{path} was salvaged up to revision {revision} from {way}{wal}. The result is {verdict}")];
        if self.is_complete && !self.is_exact {
            parts.push("no revision is known to be missing".to_owned());
        }
        if !self.missing_revisions.is_empty() {
            let range = |&(first, last): &(i64, i64)| {
                if first == last { first.to_string() } else { format!("{first} to {last}") }
            };
            let ranges: Vec<_> = self.missing_revisions.iter().map(range).collect();
            parts.push(format!("missing revisions: {}", shorten(&ranges, ranges.len() as u64)));
        }
        for (label, keys, count) in [
            ("keys that differ from their last write in the WAL", &self.suspect_keys, self.suspect_count),
            ("keys that may have been deleted, or be of another timeline", &self.uncertain_keys, self.uncertain_count),
            ("keys whose values nothing has checked", &self.unchecked_keys, self.unchecked_count),
        ] {
            parts.extend((count > 0).then(|| format!("{label} ({count}): {}", shorten(keys, count))));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_first_keys_and_counts_all() {
        let mut report = Salvage::new(Way::Scan);
        (report.unchecked_keys, report.unchecked_count) = Salvage::list_keys(std::iter::repeat_n(&b"a\n"[..], 1200));

        assert_eq!(report.unchecked_keys.len(), 1000);
        let warning = report.describe(Path::new("dir"));
        assert!(warning.ends_with(r"nothing has checked (1200): a\n, a\n, a\n, a\n, a\n and 1195 more"), "{warning}");
    }
}
