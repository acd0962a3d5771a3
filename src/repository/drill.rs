//! Results of test restores.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Repository;
use super::catalog::{generate_drill_name, parse_end_time_of_drill, serialize_rfc3339};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::storage::encryption::Identities;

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
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Returns the names of the backups whose last test restore has failed. `results` must be sorted oldest first.
///
/// Tests of a recorded revision are ignored, because they can also fail if only the changes are damaged.
pub(super) fn find_backups_whose_last_drill_failed<'a>(
    results: impl IntoIterator<Item = &'a DrillResult>,
) -> BTreeSet<&'a str> {
    let get_backup_and_failure = |result: &'a DrillResult| Some((result.backup.as_deref()?, result.failure.is_some()));
    // A later result replaces an earlier one of the same backup.
    let last_results: BTreeMap<&str, bool> = results.into_iter().filter_map(get_backup_and_failure).collect();
    last_results.into_iter().filter(|(_, has_failed)| *has_failed).map(|(name, _)| name).collect()
}

impl Repository {
    /// Stores the result of a test restore.
    pub fn add_drill_result(&self, result: &DrillResult) -> Result<()> {
        let dir = &self.drills;
        let name = format!("{}{EXTENSION}", generate_drill_name(result.finished_at));
        let text = serde_json::to_vec_pretty(result)
            .map_err(|error| Error::io("writing", &dir.join(&name).to_path())(error.into()))?;
        dir.create(&name, &text)
    }

    /// Reads the results of all test restores. The oldest result is the first. Damaged and unknown files are ignored.
    pub fn read_drill_results(&self) -> Result<Vec<DrillResult>> {
        Ok(self.read_drill_files_since(0)?.into_iter().map(|(_, result)| result).collect())
    }

    /// Reads the results of the test restores that ended at `unix_seconds` or later, with their file names. The oldest
    /// result is the first. Damaged and unknown files are ignored.
    pub(super) fn read_drill_files_since(&self, unix_seconds: u64) -> Result<Vec<(String, DrillResult)>> {
        let dir = &self.drills;
        let mut files = Vec::new();
        for file in dir.list()? {
            let finished_at = file.name.strip_suffix(EXTENSION).and_then(parse_end_time_of_drill);
            let Some(finished_at) = finished_at.filter(|finished_at| *finished_at >= unix_seconds) else {
                continue;
            };
            // Another program may have deleted the file since the directory was listed.
            if let Some(Ok(result)) = dir.read_json::<DrillResult>(&file.name)?
                && !result.failure.as_ref().is_some_and(|failure| failure.contains(FAILED_READ))
            {
                files.push((file.name, DrillResult { finished_at, ..result }));
            }
        }
        Ok(files)
    }

    /// Deletes the results of test restores that are more than 30 days old, unless `check` needs them. `now` is a Unix
    /// time in seconds. `files` must be sorted oldest first.
    ///
    /// `check` needs the last successful result, and the last result of each backup and revision that still exists.
    /// `is_data_stored` returns whether the tested data exists.
    pub(super) fn delete_old_unneeded_drill_results(
        &self,
        files: &[(String, DrillResult)],
        now: u64,
        is_data_stored: impl Fn(&DrillResult) -> bool,
    ) -> Result<()> {
        let dir = &self.drills;
        let (mut data_with_later_result, mut has_later_success) = (BTreeSet::new(), false);
        for (name, result) in files.iter().rev() {
            let tested_data = (result.backup.as_deref(), result.revision.filter(|_| result.backup.is_none()));
            let is_last_of_data = data_with_later_result.insert(tested_data);
            let is_last_success = result.failure.is_none() && !has_later_success;
            has_later_success |= is_last_success;
            let is_needed = is_last_success || (is_last_of_data && is_data_stored(result));
            if !is_needed && result.finished_at.saturating_add(MIN_DELETED_RESULT_AGE) < now {
                dir.delete_if_exists(name)?;
            }
        }
        Ok(())
    }

    /// Returns the last recorded revision that the cluster had at a time (Unix time in seconds). If the change file
    /// with this revision is damaged, returns the first revision of the file.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if no changes were recorded before this time, and the errors of
    /// [`ChangeLog::find_last_revision_at`](super::changes::ChangeLog::find_last_revision_at).
    pub fn find_approximate_revision_at(&self, unix_seconds: u64, identities: &Identities) -> Result<i64> {
        let change_log = self.changes();
        let files = change_log.list_files()?;
        let last_file = files.clone().keep_files_started_before(unix_seconds).find_newest_file().ok_or_else(|| {
            Error::invalid_argument(format!("no changes were recorded before {}", format_rfc3339(unix_seconds)))
        })?;
        match change_log.find_last_revision_at(unix_seconds, &last_file, &files, identities) {
            Err(Error::Corrupt { .. }) => Ok(last_file.first_revision),
            found => found.map(|found| found.revision),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Location;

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
                warnings: Vec::new(),
            };
            repository.add_drill_result(&result).unwrap();
        }
        let delete_and_list = |now| -> Vec<u64> {
            let files = repository.read_drill_files_since(0).unwrap();
            let is_data_stored = |result: &DrillResult| result.backup.as_deref() == Some("kept");
            repository.delete_old_unneeded_drill_results(&files, now, is_data_stored).unwrap();
            repository.read_drill_results().unwrap().iter().map(|result| result.finished_at).collect()
        };

        assert_eq!(delete_and_list(MIN_DELETED_RESULT_AGE), [1, 2, 3, 4, 5]);
        assert_eq!(delete_and_list(MIN_DELETED_RESULT_AGE + 10), [3, 4]);
    }
}
