//! Limits a put-back to the keys that some revisions have deleted.
//!
//! These are the keys that exist before the first revision and not after the last one. They are only created. So no
//! later write is lost, and no key comes back that was deleted at another time.

use std::sync::Arc;

use crate::base::error::Result;
use crate::base::option::Choice;
use crate::base::option::{DELETED, REVISION};
use crate::base::problem::Problems;
use crate::base::progress::Progress;
use crate::commands::compare::{KeyChangeKind, KeyDifference};
use crate::commands::open::{Input, Opened};
use crate::snapshot::read::SnapshotReader;

/// The keys after a deletion, and the deleted keys that are left out.
pub(super) struct Deletion {
    after: Arc<SnapshotReader>,
    last: i64,
    recreated: u64,
}

impl Deletion {
    /// Opens the data before the revision `first`, and at the revision `last`.
    pub(super) fn open(mut input: Input, first: i64, last: i64, progress: &dyn Progress) -> Result<(Opened, Self)> {
        if let Input::Stored { keep_history, .. } = &mut input {
            *keep_history = true;
        }
        let Opened { reader: after, .. } = input.clone().open(Some(last), Choice::ONLY, progress)?;
        after.resolve_revision(Some(last))?;
        let (mut reader, revision) = (Arc::clone(&after), Some(first - 1));
        // A backup between both revisions can have compacted the first one.
        if after.resolve_revision(revision).is_err() {
            reader = input.open(revision, Choice::ONLY, progress)?.reader;
        }
        let warnings = Problems::default();
        Ok((Opened { reader, revision, warnings, continued: None }, Self { after, last, recreated: 0 }))
    }

    /// Returns whether a key that differs between the cluster and the data before the deletion must be created.
    pub(super) fn selects(&mut self, difference: &KeyDifference, progress: &dyn Progress) -> Result<bool> {
        let is_missing = difference.change == KeyChangeKind::Added;
        if !(is_missing || difference.change == KeyChangeKind::Value)
            || self.after.contains_key(&difference.key, Some(self.last), progress)?
        {
            return Ok(false);
        }
        self.recreated += u64::from(!is_missing);
        Ok(is_missing)
    }

    /// Returns a warning if deleted keys exist again. `before` is the revision with their old values.
    pub(super) fn warning(&self, before: i64) -> Option<String> {
        (self.recreated > 0).then(|| {
            format!(
                "{} of the deleted keys were created again with another value, which is kept. For the old values, pass \
                 {} instead of {DELETED}",
                self.recreated,
                REVISION.number(before)
            )
        })
    }
}
