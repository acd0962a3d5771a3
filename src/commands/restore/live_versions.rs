//! Finds the versions of keys that a compaction keeps. Needs memory for the name of each live key.

use std::collections::HashMap;
use std::ops::ControlFlow;

use bbolt::{EntryRef, ReadAt};

use super::rewrite::RewriteInputs;
use crate::base::error::{Result, read_error};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets};

/// Number of entries that are read between two chances to cancel.
const ENTRIES_PER_REPORT: u64 = 4096;

/// The newest version of each restored key that is live at the restored revision.
#[derive(Debug, Default)]
pub(super) struct LiveVersions {
    /// Revision of the newest version, by key.
    newest: HashMap<Vec<u8>, Revision>,
}

impl LiveVersions {
    /// Reads the bucket `key` of the verified database.
    pub(super) fn read<R: ReadAt>(inputs: &RewriteInputs<'_, R>, progress: &dyn Progress) -> Result<Self> {
        let RewriteInputs { database, from, rewrite, revision, .. } = *inputs;
        let corrupt = |error| read_error(error, from);
        let (mut versions, mut entries, mut reported) = (Self::default(), 0, Ok(()));
        let Some(bucket) = database.bucket(buckets::KEY).map_err(corrupt)? else { return Ok(versions) };
        let visit = &mut |entry: EntryRef<'_>| {
            // An entry that can't be parsed is reported when the database is written.
            if let (Ok(at), Ok(kv)) = (RevisionKey::parse(entry.key), KeyValue::parse_message(entry.value))
                && at.revision.main <= revision
                && rewrite.includes(kv.key)
            {
                versions.add(kv.key, at);
            }
            entries += 1;
            if entries % ENTRIES_PER_REPORT == 0 {
                reported = progress.report_progress(ProgressStage::Write, 0, Some(database.size()));
            }
            if reported.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        database.for_each_entry(&bucket, visit).map_err(corrupt)?;
        reported.map(|()| versions)
    }

    fn add(&mut self, key: &[u8], at: RevisionKey) {
        if at.tombstone {
            self.newest.remove(key);
        } else {
            self.newest.insert(key.to_vec(), at.revision);
        }
    }

    /// Returns true if `key` is live, and has its value since `revision`.
    pub(super) fn contains(&self, key: &[u8], revision: Revision) -> bool {
        self.newest.get(key) == Some(&revision)
    }
}
