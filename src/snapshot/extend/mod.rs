//! Writes a new database with the entries of a verified snapshot, followed by later changes.
//!
//! The changes come from a recording, or from the WAL of a member. They are entries of bucket `key`, exactly as etcd
//! stores them. Each one must follow from the versions before it.

mod background_writer;
mod key_states;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, Write};
use std::ops::{ControlFlow, RangeInclusive};
use std::thread;

use bbolt::{Bucket, Defect, EntryMap, EntryRef, NewDatabaseWriter};

use self::background_writer::BackgroundWriter;
pub(crate) use self::key_states::LiveKeyTracker;
use super::schema::{KeyValue, Revision, RevisionKey, buckets};
use super::verify::VerifiedSnapshot;
use crate::base::error::{Error, OTHER_HISTORY, Result, read_error};
use crate::base::progress::{Progress, ProgressStage};

/// Number of bytes between two progress reports.
const REPORT_STEP: u64 = 1 << 20;

/// An entry of bucket `key` in the snapshot or after it.
pub(crate) struct Entry<'a> {
    pub(crate) at: RevisionKey,
    /// The encoded value.
    pub(crate) stored_value: &'a [u8],
    /// Makes the error for a defect of a change. `None` if the entry is in the snapshot.
    pub(crate) blame: Option<&'a dyn Fn(Defect) -> Error>,
}

/// Function that receives an entry of bucket `key`.
pub(crate) type EntryVisitor<'a> = dyn FnMut(&Entry<'_>) -> Result<()> + 'a;

/// The changes after a snapshot.
pub(crate) trait Changes {
    /// Calls `visit` for the entries after the snapshot up to `last_revision`, in their order.
    fn visit(&mut self, last_revision: i64, visit: &mut EntryVisitor<'_>) -> Result<()>;

    /// Changes the entries of another bucket than `key`. For bucket `lease`, `used_leases` has those of all live keys.
    fn update(&mut self, bucket: &[u8], entries: &mut EntryMap, used_leases: &BTreeSet<i64>);
}

/// A database that continues a snapshot.
pub(crate) struct Extension<'a> {
    pub(crate) base: &'a VerifiedSnapshot,
    /// Revision of the new database.
    pub(crate) revision: i64,
    /// Revision of a compaction that the snapshot lacks, or 0.
    pub(crate) compaction: i64,
    pub(crate) progress: &'a dyn Progress,
}

impl Extension<'_> {
    /// Writes the database into `empty_file`. No SHA-256 is appended.
    pub(crate) fn write(&self, changes: &mut dyn Changes, empty_file: &File) -> Result<()> {
        let mut states = LiveKeyTracker::new(self.compaction);
        // The entries that a compaction removes are known only after all entries up to its revision were read.
        if self.compaction > 0 {
            self.visit_entries(changes, self.compaction, &mut |entry| self.add_entry(&mut states, entry))?;
        }
        thread::scope(|scope| self.write_buckets(changes, states, BackgroundWriter::new(empty_file, scope)))
    }

    fn visit_entries(&self, changes: &mut dyn Changes, last_revision: i64, visit: &mut EntryVisitor<'_>) -> Result<()> {
        visit_stored(self.base, 0..=last_revision, self.progress, visit)?;
        if last_revision <= self.base.contents().current_revision() {
            return Ok(());
        }
        changes.visit(last_revision, visit)
    }

    /// Adds an entry to `states`. Checks that it follows from the entries before it, unless it is in the snapshot.
    fn add_entry(&self, states: &mut LiveKeyTracker, entry: &Entry<'_>) -> Result<()> {
        let Entry { at, stored_value, blame } = *entry;
        let corrupt = |code, reason: &str| {
            let defect = Defect::new(code, format!("revision {}: {reason}", at.revision.main));
            match blame {
                Some(blame) => blame(defect),
                None => read_error(defect, self.base.path()),
            }
        };
        let kv = KeyValue::parse_message(stored_value).map_err(|reason| corrupt("value-malformed", &reason))?;
        if blame.is_none() {
            states.add_unchecked(at, &kv);
            return Ok(());
        }
        states.add(at, &kv).map_err(|reason| corrupt(OTHER_HISTORY, reason))
    }

    /// Writes all buckets. `states` already contains the entries up to the compaction. Later entries are added to
    /// `states` while they are written.
    fn write_buckets(
        &self,
        changes: &mut dyn Changes,
        mut states: LiveKeyTracker,
        output: impl Write + Seek,
    ) -> Result<()> {
        let write_error = |error| Error::io("writing the database of", self.base.path())(error);
        let database = self.base.database();
        let mut writer = NewDatabaseWriter::new(output, database.meta().page_size);
        let buckets = database.buckets().map_err(|error| read_error(error, self.base.path()))?;
        let mut names: BTreeSet<&[u8]> = buckets.iter().map(Bucket::name).collect();
        names.extend([buckets::LEASE, buckets::META]);
        let mut used_leases = BTreeSet::new();
        for name in names {
            writer.begin_bucket(name, 0).map_err(write_error)?;
            if name == buckets::KEY {
                let mut entry_count = 0;
                self.visit_entries(changes, self.revision, &mut |entry| {
                    if entry.at.revision.main > self.compaction {
                        self.add_entry(&mut states, entry)?;
                    }
                    entry_count += 1;
                    if states.is_kept(entry_count - 1) {
                        writer.write_entry(&entry.at.to_bytes(), entry.stored_value).map_err(write_error)?;
                    }
                    Ok(())
                })?;
                used_leases = states.leases();
                continue;
            }
            let mut entries = read_bucket(self.base, name)?;
            changes.update(name, &mut entries, &used_leases);
            if name == buckets::META {
                set_compact_revision(&mut entries, self.compaction);
            }
            for (key, value) in &entries {
                writer.write_entry(key, value).map_err(write_error)?;
            }
        }
        writer.finish(0).and_then(|(mut output, _)| output.flush()).map_err(write_error)
    }
}

/// Calls `visit` for the entries of bucket `key` with these main revisions, in their order.
pub(crate) fn visit_stored(
    snapshot: &VerifiedSnapshot,
    revisions: RangeInclusive<i64>,
    progress: &dyn Progress,
    visit: &mut EntryVisitor<'_>,
) -> Result<()> {
    let (database, path) = (snapshot.database(), snapshot.path());
    let total = database.size();
    let (mut done, mut next_report, mut failed) = (0, 0, None);
    let mut visit_entry = |entry: EntryRef<'_>| -> Result<ControlFlow<()>> {
        let at = RevisionKey::parse(entry.key)
            .map_err(|message| read_error(Defect::new("revision-malformed", message), path))?;
        if at.revision.main > *revisions.end() {
            return Ok(ControlFlow::Break(()));
        }
        visit(&Entry { at, stored_value: entry.value, blame: None })?;
        done += (entry.key.len() + entry.value.len()) as u64;
        if done >= next_report {
            next_report = done + REPORT_STEP;
            progress.report_progress(ProgressStage::Read, done.min(total), Some(total))?;
        }
        Ok(ControlFlow::Continue(()))
    };
    let Some(bucket) = database.bucket(buckets::KEY).map_err(|error| read_error(error, path))? else { return Ok(()) };
    let first = Revision { main: *revisions.start(), sub: 0 }.to_bytes();
    let visited = database.for_each_entry_from(&bucket, &first, &mut |entry| {
        visit_entry(entry).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    });
    visited.map_err(|error| read_error(error, path))?;
    failed.map_or(Ok(()), Err)
}

/// Reads all entries of a small bucket.
pub(crate) fn read_bucket(snapshot: &VerifiedSnapshot<impl bbolt::ReadAt>, name: &[u8]) -> Result<EntryMap> {
    let entries = buckets::bucket_entries(snapshot.database(), name);
    Ok(entries.map_err(|error| read_error(error, snapshot.path()))?.into_iter().collect())
}

/// Marks a compaction as scheduled and finished. Does nothing for revision 0, which means that there was none.
fn set_compact_revision(meta: &mut EntryMap, compact_revision: i64) {
    if compact_revision > 0 {
        let value = Revision { main: compact_revision, sub: 0 }.to_bytes().to_vec();
        for key in [buckets::META_SCHEDULED_COMPACT, buckets::META_FINISHED_COMPACT] {
            meta.insert(key.to_vec(), value.clone());
        }
    }
}
