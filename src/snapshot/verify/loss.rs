//! Finds changes that a database has lost, although all its pages are valid.
//!
//! If a disk drops the write of a page, the page keeps its earlier content, and bbolt has no checksum that shows this.
//! Such a loss usually leaves a gap in the revisions after the last compaction. But so does a restore of some keys,
//! which leaves no mark. So a loss needs one of two proofs, which no such restore leaves:
//!
//! - A change does not follow from the earlier versions of its key. A restore keeps all versions of a key, or none.
//! - A revision from a gap is on a page outside of the tree. A restore writes a new file without such pages.

use std::ops::ControlFlow;
use std::path::Path;

use bbolt::{Bucket, CheckAbortedError, Database, ReadAt, for_each_leaked_key};

use super::{DatabaseSummary, VerifiedSnapshot};
use crate::base::error::{Error, Result, read_error};
use crate::base::problem::{Problem, ProblemId};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::extend::{LiveKeyTracker, visit_stored};
use crate::snapshot::schema::{KeyValue, RevisionKey, open_key_space};

/// Returns the proof of a loss as a text. A snapshot is read again only if it has a gap, and the database of a member
/// always.
pub(super) fn find(snapshot: &VerifiedSnapshot, is_of_member: bool, progress: &dyn Progress) -> Result<Option<String>> {
    let (database, path, contents) = (snapshot.database(), snapshot.path(), snapshot.contents());
    if let Some(revision) = examine_gap(database, contents, path, progress)? {
        return Ok(Some(describe_cut_off(revision)));
    }
    if contents.last_gap().is_none() && !is_of_member {
        return Ok(None);
    }
    let compacted = contents.meta.compact_revision().unwrap_or_default();
    let (mut keys, mut proof) = (LiveKeyTracker::new(0), None);
    visit_stored(snapshot, 0..=i64::MAX, progress, &mut |entry| {
        let revision = entry.at.revision.main;
        // A restore writes entries of the empty key, to set the revision.
        if let Some(kv) = KeyValue::parse_message(entry.stored_value).ok().filter(|kv| !kv.key.is_empty())
            && let Err(reason) = keys.add(entry.at, &KeyValue { mod_revision: revision, ..kv })
            && revision > compacted
        {
            proof.get_or_insert_with(|| format!("revision {revision} does not follow from the others: {reason}"));
        }
        Ok(())
    })?;
    Ok(proof)
}

/// Returns the revision for the second kind of proof, which needs no values.
pub(super) fn examine_gap(
    database: &Database<impl ReadAt>,
    contents: &DatabaseSummary,
    path: &Path,
    progress: &dyn Progress,
) -> Result<Option<i64>> {
    let Some(last) = contents.last_gap() else { return Ok(None) };
    let compacted = contents.meta.compact_revision().unwrap_or_default();
    let key_bucket = open_key_space(database).map_err(|error| read_error(error, path))?.key_bucket;
    find_cut_off(database, &key_bucket, compacted, last, path, progress)
}

/// Returns the proof for a result of [`examine_gap`].
fn describe_cut_off(revision: i64) -> String {
    format!("revision {revision} is on a page that is cut off from the others")
}

/// Returns a revision after `compacted` and up to `last` that the tree lacks, but that is on a page which is neither
/// used nor listed as free.
pub(super) fn find_cut_off(
    database: &Database<impl ReadAt>,
    key_bucket: &Bucket,
    compacted: i64,
    last: i64,
    path: &Path,
    progress: &dyn Progress,
) -> Result<Option<i64>> {
    let mut missing = None;
    let mut look_up = |key: &[u8]| {
        let revision = RevisionKey::parse(key).map_or(compacted, |key| key.revision.main);
        if missing.is_none() && compacted < revision && revision <= last {
            let mut is_found = false;
            let searched = database.for_each_entry_from(key_bucket, key, &mut |entry| {
                is_found = entry.key == key;
                ControlFlow::Break(())
            });
            missing = (searched.is_err() || !is_found).then_some(revision);
        }
    };
    let report = |done, total| progress.proceed(ProgressStage::Check, done, Some(total));
    for_each_leaked_key(database, &report, &mut look_up).map_err(|error| match error {
        CheckAbortedError::Read(source) => Error::io("reading", path)(source),
        CheckAbortedError::Cancelled => Error::Interrupted,
    })?;
    Ok(missing)
}

/// The subject of each problem about a loss.
pub(crate) const WRITES_LOST: &str = "writes lost";

/// Returns the warning for a file with a loss.
pub(super) fn warning(path: &Path, proof: &str) -> Problem {
    let message = format!(
        "{} has lost writes, so keys may be missing or out of date: {proof}. The disk of its member may have dropped \
         them. Prefer the data of another member, or an older backup",
        path.display()
    );
    Problem::new(ProblemId::DataDoubtful, message).about(WRITES_LOST)
}
