//! Recognizes the writes of earlier runs of `revert` by their notes.

use super::source::Stamp;
use crate::base::error::{Error, Result};
use crate::repository::{KeyHash, Repository, RevertNote};

/// Seconds by which the clocks of `revert` and of the recorder may differ.
const MAX_SKEW: u64 = 60;

/// The notes of a repository. A snapshot has none.
#[derive(Debug, Default)]
pub(super) struct Notes {
    all: Vec<RevertNote>,
    /// Why they are missing.
    pub(super) warning: Option<String>,
}

/// The revisions that earlier runs of `revert` have undone, each with the Unix time in seconds of its note.
#[derive(Debug, Default)]
pub(super) struct Undone(Vec<((i64, i64), u64)>);

impl Undone {
    /// Returns whether a `revert` has chosen only one of two changes.
    pub(super) fn separates(&self, earlier: Stamp, later: Stamp) -> bool {
        self.0.iter().any(|((first, last), noted)| {
            let has = |stamp: Stamp| (*first..=*last).contains(&stamp.revision);
            has(earlier) != has(later) && later.time.is_none_or(|time| time / 1000 <= noted + MAX_SKEW)
        })
    }
}

impl Notes {
    /// Reads the notes that can be about changes since a time.
    pub(super) fn read(repository: &Repository, since: u64) -> Result<Self> {
        match repository.read_reverts(since.saturating_sub(MAX_SKEW)) {
            Ok(all) => Ok(Self { all, warning: None }),
            Err(Error::Interrupted) => Err(Error::Interrupted),
            Err(error) => {
                let warning = format!("the writes of an earlier revert look like mistakes, because {error}");
                Ok(Self { all: Vec::new(), warning: Some(warning) })
            }
        }
    }

    /// Returns whether `revert` has made a change. After a restore, only the time tells two equal revisions apart.
    pub(super) fn has(&self, stamp: Stamp, key: &[u8]) -> bool {
        self.all.iter().any(|note| {
            (note.revisions.0..=note.revisions.1).contains(&stamp.revision)
                && (stamp.is_late || stamp.time.is_none_or(|time| time / 1000 <= note.time + MAX_SKEW))
                && note.keys.contains(&KeyHash::of(key))
        })
    }

    pub(super) fn list_undone(&self) -> Undone {
        Undone(self.all.iter().map(|note| (note.span, note.time)).collect())
    }

    /// Returns whether `revert` may have written after a change.
    pub(super) fn has_after(&self, stamp: Stamp) -> bool {
        self.all.iter().any(|note| note.revisions.1 > stamp.revision)
    }

    /// Returns the time at which the changes of these keys were all taken back.
    pub(super) fn find_undo(&self, first: Stamp, last: Stamp, keys: &[KeyHash]) -> Option<u64> {
        let covers = |note: &&RevertNote| {
            let is_later = last.is_late || last.time.is_none_or(|time| time / 1000 <= note.time + MAX_SKEW);
            note.span.0 <= first.revision && last.revision <= note.span.1 && is_later
        };
        let notes = || self.all.iter().filter(covers);
        let is_written = !keys.is_empty() && keys.iter().all(|key| notes().any(|note| note.keys.contains(key)));
        notes().rfind(|note| note.complete && is_written).map(|note| note.time)
    }
}
