//! Results of test restores.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::Repository;
use super::catalog::{new_stamped_name, parse_stamped_name, serialize_rfc3339};
use crate::base::error::{Error, Result};
use crate::base::threads::together;
use crate::storage::{Dir, ListedFile, Location, SMALL_FILE_LEN};

/// Directory of the results of test restores.
pub(super) const DRILL_DIR: &str = "drills";

const EXTENSION: &str = ".json";

/// Minimum age of a result in seconds before it is deleted (30 days).
const MIN_DELETED_RESULT_AGE: u64 = 30 * 24 * 60 * 60;

/// Text in the results in which older releases have stored a failed read as damage. These results are ignored, so that
/// `prune` does not delete a good backup.
const FAILED_READ: &str = "is damaged: reading the database failed: ";

/// Result of a test restore (`dcos-etcdctl drill`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DrillResult {
    /// Name of the tested backup. `None` if the recorded data of one revision was tested.
    pub backup: Option<String>,
    /// The tested revision. `None` if it is not known, because the restore of a backup has failed.
    #[serde(default)]
    pub revision: Option<i64>,
    /// End of the test as Unix time in seconds. It is read from the name of the file.
    #[serde(serialize_with = "serialize_rfc3339", skip_deserializing)]
    pub finished_at: u64,
    /// Duration of the restore in seconds, until the keys were compared.
    pub seconds: f64,
    /// Number of etcd servers in the test.
    pub members: u32,
    /// Reason why the data can't be restored. `None` if the test was successful.
    pub failure: Option<String>,
    /// The checks that were skipped, each with the reason.
    #[serde(default, rename = "warnings")]
    pub notes: Vec<String>,
    /// What a successful test could not show, such as "that 3 values encrypted at rest can be read".
    #[serde(default)]
    pub unproven: Option<String>,
}

impl DrillResult {
    /// Returns the mark of a corrupt backup. It is a failed drill without members, which all releases read.
    pub fn mark(backup: String, finished_at: u64, failure: String) -> Self {
        let (backup, failure) = (Some(backup), Some(failure));
        Self {
            backup,
            revision: None,
            finished_at,
            seconds: 0.0,
            members: 0,
            failure,
            notes: Vec::new(),
            unproven: None,
        }
    }
}

impl Repository {
    /// Stores the result of a test restore.
    pub fn add_drill_result(&self, result: &DrillResult) -> Result<()> {
        let dir = &self.drills;
        let name = format!("{}{EXTENSION}", new_stamped_name(result.finished_at));
        let text = serde_json::to_vec_pretty(result)
            .map_err(|error| Error::io("writing", &dir.join(&name).to_path())(error.into()))?;
        dir.create(&name, &text)
    }
}

/// Returns the names and the end times of the results, oldest first.
fn list_results(dir: &Dir) -> Result<Vec<(String, u64)>> {
    let parse = |file: ListedFile| {
        let finished_at = parse_stamped_name(file.name.strip_suffix(EXTENSION)?)?;
        Some((file.name, finished_at))
    };
    Ok(dir.list()?.into_iter().filter_map(parse).collect())
}

/// Returns `None` for a file that is of no use, or that another program has deleted since the directory was listed.
fn read_result(dir: &Dir, (name, finished_at): &(String, u64)) -> Result<Option<DrillResult>> {
    let Some(Ok(result)) = dir.read_json::<DrillResult>(name)? else { return Ok(None) };
    let is_failed_read = result.failure.as_ref().is_some_and(|failure| failure.contains(FAILED_READ));
    let [backup, failure] = [&result.backup, &result.failure].map(|text| text.as_deref().map(bbolt::shorten));
    Ok((!is_failed_read).then_some(DrillResult { backup, failure, finished_at: *finished_at, ..result }))
}

/// The files in `drills/`. The directory is listed once, and each file is read once.
#[derive(Debug, Default)]
pub struct DrillFiles {
    /// Names and end times of the files that were not read, oldest first. `None` if the directory was not listed.
    unread: Option<Vec<(String, u64)>>,
    /// Oldest first. Damaged and unknown files are left out.
    read: VecDeque<(String, DrillResult)>,
}

impl DrillFiles {
    /// Lists a directory in an object store while `work` runs. After a failure, [`Self::read_since`] tries again.
    pub(super) fn list_during<T>(&mut self, dir: &Dir, work: impl FnOnce() -> T) -> T {
        if self.unread.is_some() || dir.location().as_local().is_some() {
            return work();
        }
        let result;
        (self.unread, result) = together(|| list_results(dir).ok(), work);
        result
    }

    /// Returns the results of all drills that ended at `since` or later, and of those that were read before.
    pub(super) fn read_since(&mut self, dir: &Dir, since: u64) -> Result<Vec<DrillResult>> {
        if self.unread.is_none() {
            self.unread = Some(list_results(dir)?);
        }
        let unread = self.unread.get_or_insert_default();
        let (_, due) = unread.split_at(unread.partition_point(|(_, finished_at)| *finished_at < since));
        let _ahead = Location::fetch_ahead(due.iter().map(|(name, _)| (dir.join(name), SMALL_FILE_LEN)));
        let found = due.iter().map(|file| Ok((file.0.clone(), read_result(dir, file)?))).collect::<Result<Vec<_>>>()?;
        unread.truncate(unread.len() - found.len());
        for file in found.into_iter().rev().filter_map(|(name, result)| Some((name, result?))) {
            self.read.push_front(file);
        }
        Ok(self.read.iter().map(|(_, result)| result.clone()).collect())
    }

    /// Deletes the results that are more than 30 days old, unless `check` needs them. It needs the last successful
    /// result, and the last result of each backup and revision for which `is_stored` is true.
    pub fn delete_unneeded(
        &self,
        repository: &Repository,
        now: u64,
        is_stored: impl Fn(&DrillResult) -> bool,
    ) -> Result<()> {
        let (mut data_with_later_result, mut has_later_success) = (BTreeSet::new(), false);
        for (name, result) in self.read.iter().rev() {
            let tested_data = (result.backup.as_deref(), result.revision.filter(|_| result.backup.is_none()));
            let is_last_of_data = data_with_later_result.insert(tested_data);
            let is_last_success = result.failure.is_none() && !has_later_success;
            has_later_success |= is_last_success;
            let is_needed = is_last_success || (is_last_of_data && is_stored(result));
            if !is_needed && result.finished_at.saturating_add(MIN_DELETED_RESULT_AGE) < now {
                repository.drills.delete(name)?;
            }
        }
        Ok(())
    }
}

/// Questions about the results that were read.
#[cfg(feature = "client")]
impl DrillFiles {
    fn results_of(&self, name: &str) -> impl DoubleEndedIterator<Item = &(String, DrillResult)> {
        self.read.iter().filter(move |(_, result)| result.backup.as_deref() == Some(name))
    }

    /// Returns the names of the files which say that the backup `name` can't be restored.
    pub(super) fn failures_of(&self, name: &str) -> Vec<String> {
        self.results_of(name).filter(|(_, result)| result.failure.is_some()).map(|(file, _)| file.clone()).collect()
    }

    /// Returns the name of the last file about the backup `name`, if it is a failure.
    pub(super) fn last_failure_of(&self, name: &str) -> Option<String> {
        self.results_of(name).next_back().filter(|(_, result)| result.failure.is_some()).map(|(file, _)| file.clone())
    }

    /// Returns whether there is a [`DrillResult::mark`] of the backup `name`.
    pub(super) fn has_mark_of(&self, name: &str) -> bool {
        self.results_of(name).any(|(_, result)| result.failure.is_some() && result.members == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_old_results_except_last_ones() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&Location::local(dir.path()));
        let results = [("kept", false), ("deleted", false), ("kept", true), ("deleted", false), ("deleted", true)];
        for (finished_at, (backup, has_failed)) in (1..).zip(results) {
            let (backup, failure) = (Some(backup.to_owned()), has_failed.then(|| "damaged".to_owned()));
            let result = DrillResult {
                backup,
                revision: None,
                finished_at,
                seconds: 1.0,
                members: 3,
                failure,
                notes: Vec::new(),
                unproven: None,
            };
            repository.add_drill_result(&result).unwrap();
        }
        let delete_and_list = |now| -> Vec<u64> {
            let mut files = DrillFiles::default();
            files.read_since(&repository.drills, 0).unwrap();
            let is_data_stored = |result: &DrillResult| result.backup.as_deref() == Some("kept");
            files.delete_unneeded(&repository, now, is_data_stored).unwrap();
            DrillFiles::default()
                .read_since(&repository.drills, 0)
                .unwrap()
                .iter()
                .map(|result| result.finished_at)
                .collect()
        };

        assert_eq!(delete_and_list(MIN_DELETED_RESULT_AGE), [1, 2, 3, 4, 5]);
        assert_eq!(delete_and_list(MIN_DELETED_RESULT_AGE + 10), [3, 4]);
    }
}
