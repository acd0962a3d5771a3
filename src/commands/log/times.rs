//! Finds the times at which revisions of an open snapshot were recorded.
//!
//! A restored cluster uses old revisions again. So a time counts only if the recorded change is the one in the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::source::Arrival;
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::repository::changes::{ChangeFileName, RecordedRevision};
use crate::repository::{Repository, Survey};
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::KeyValue;
use crate::storage::encryption::Identities;

/// Returns the Unix times in milliseconds of those `revisions` that were recorded without delay, and warnings.
/// `at` is the time at which the snapshot was chosen in the repository.
pub fn recorded_times(
    reader: &Arc<SnapshotReader>,
    revisions: &BTreeSet<i64>,
    repository: &Repository,
    at: Option<u64>,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<(BTreeMap<i64, u64>, Problems)> {
    let survey = Survey::new(repository, identities, now_seconds(), progress)?;
    let mut files: BTreeMap<ChangeFileName, BTreeSet<i64>> = BTreeMap::new();
    for revision in revisions {
        for file in survey.timeline().files_containing(*revision, at) {
            files.entry(file).or_default().insert(*revision);
        }
    }
    let (mut times, mut warnings, mut done) = (BTreeMap::new(), Problems::default(), 0);
    for (name, mut wanted) in files.into_iter().rev() {
        wanted.retain(|revision| !times.contains_key(revision));
        let Some(last) = wanted.last() else { continue };
        progress.report_progress(ProgressStage::Read, done, None)?;
        done += survey.timeline().file_size(&name);
        let read = survey.repository().changes().read_file(&name, identities).and_then(|file| {
            file.visit_revisions(*last, |recorded| {
                if wanted.contains(&recorded.revision) && is_in_snapshot(recorded, reader)? {
                    let arrival = Arrival::of(&name, &file.header, recorded.revision);
                    times.extend((!arrival.is_late).then_some((recorded.revision, arrival.time)));
                }
                Ok(())
            })
        });
        match read {
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) if warnings.is_empty() => {
                warnings.push(ProblemId::TimeUncertain, format!("some times are missing: {error}"));
            }
            _ => {}
        }
    }
    Ok((times, warnings))
}

/// Compares the first change of a revision that the snapshot still has with the recorded one.
fn is_in_snapshot(recorded: &RecordedRevision<'_>, reader: &Arc<SnapshotReader>) -> Result<bool> {
    let scan = RevisionScan::all(Arc::clone(reader), KeyRange::with_prefix(b""));
    let mut is_equal = false;
    scan.starting_at(recorded.revision).ending_at(recorded.revision).visit(&NoProgress, &mut |entry| {
        let change = usize::try_from(entry.at.revision.sub).ok().and_then(|sub| recorded.changes.get(sub));
        is_equal = change.is_some_and(|change| KeyValue::parse_message(change.stored_value) == Ok(entry.kv));
        ControlFlow::Break(())
    })?;
    Ok(is_equal)
}
