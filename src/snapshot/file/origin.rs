//! Says where in a file its database was found.

use std::path::Path;

use super::mangled::IgnoredText;
use super::salvage::Salvage;
use crate::base::problem::{Problem, ProblemId, Problems};

/// Where the database of a snapshot file comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The format of the file, for example `tar.gz`, `zip` or `directory`.
    pub kind: String,
    /// The name of the database in another tool's archive, or in a directory.
    pub entry: Option<String>,
    /// The number after `#`, if the user has chosen one of several databases.
    pub number: Option<usize>,
    /// Other warnings about the file around the database.
    pub warnings: Problems,
    /// For the data of a member, a warning that says whether the writes of its WAL are included.
    pub wal_warning: Option<Problem>,
    /// The id of that member, if its WAL was read.
    pub member_id: Option<u64>,
    /// Text around the snapshot.
    pub ignored: IgnoredText,
    /// The warning about that text.
    pub(super) text_warning: Option<String>,
    /// `Some` if the database was saved from a damaged member. [`Self::wal_warning`] has the same as text.
    pub salvage: Option<Salvage>,
}

impl Origin {
    pub(super) fn new(kind: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            entry: None,
            number: None,
            warnings: Problems::default(),
            wal_warning: None,
            member_id: None,
            ignored: IgnoredText::default(),
            text_warning: None,
            salvage: None,
        }
    }

    /// Adds text around the snapshot in the file `path`.
    pub(super) fn ignore(&mut self, text: &IgnoredText, path: &Path) {
        self.ignored.extend(text);
        self.text_warning = self.ignored.warning(path);
    }

    /// Returns all warnings about the file around the database, apart from that about a WAL.
    pub fn file_warnings(&self) -> Problems {
        self.warnings.clone().and(Problems::of(ProblemId::FileDamaged, self.text_warning.clone()))
    }
}
