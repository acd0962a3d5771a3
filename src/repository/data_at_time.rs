//! Decides which data the cluster had at a time: a recorded revision, or a backup that is newer than the recording.
//!
//! The last known data before the time is chosen. The next recorded change decides whether it is right:
//!
//! - If this change was written after the time, the data is proven.
//! - If it may have been written before the time, the time is refused.
//! - If there is no such change, because the recording ends or the cluster was restored, a restore warns.

use super::StoredBackup;
use super::revision::has_backup_after_changes;
use crate::change_log::{ChangeFileList, ChangeFileName, ChangeLog, RevisionAtTime};
use crate::clock::format_rfc3339;
use crate::encryption::Identities;
use crate::error::{Error, Result};

/// The data that is chosen for a time.
pub(super) struct DataAtTime {
    /// The recorded revision. `None` if the newest backup up to the time is used instead.
    pub(super) recorded_revision: Option<i64>,
    /// Warning if the data is not proven.
    pub(super) warning: Option<String>,
}

/// Chooses the data for the time `at` (Unix time in seconds). `last_file` is the newest file that began before it.
///
/// # Errors
/// The errors of [`ChangeLog::find_last_revision_at`].
pub(super) fn choose_data_at_time(
    at: u64,
    change_log: &ChangeLog,
    files: &ChangeFileList,
    last_file: ChangeFileName,
    backups: &[StoredBackup],
    identities: &Identities,
) -> Result<DataAtTime> {
    let warn = |found, known_at| warn_if_not_proven(found, known_at, at, change_log, files);
    let use_recording = |found: RevisionAtTime| DataAtTime {
        recorded_revision: Some(found.revision),
        warning: warn(found, last_file.last_arrival),
    };
    let find_recorded_revision = || change_log.find_last_revision_at(at, &last_file, files, identities);
    let has_later_backup = has_backup_after_changes(backups, at, files, last_file);
    match backups.iter().rfind(|backup| backup.created_at <= at) {
        // The time of a backup is rounded down, so this backup can contain changes after `at`, and the recording is
        // more exact. But the time of a backup is never refused.
        Some(backup) if backup.created_at == at => match find_recorded_revision() {
            Ok(found) if !has_later_backup || (found.is_proven && found.revision < backup.revision) => {
                Ok(use_recording(found))
            }
            Ok(_) | Err(Error::InvalidArgument { .. } | Error::Corrupt { .. }) => {
                Ok(DataAtTime { recorded_revision: None, warning: None })
            }
            Err(error) => Err(error),
        },
        Some(backup) if has_later_backup => {
            let found = change_log.check_revision_with_next_file(at, backup.revision, files, identities)?;
            Ok(DataAtTime { recorded_revision: None, warning: warn(found, backup.created_at) })
        }
        _ => find_recorded_revision().map(use_recording),
    }
}

/// Returns a warning if the cluster may have changed between `known_at`, when it had the found revision, and `at`.
fn warn_if_not_proven(
    found: RevisionAtTime,
    known_at: u64,
    at: u64,
    change_log: &ChangeLog,
    files: &ChangeFileList,
) -> Option<String> {
    let RevisionAtTime { revision, is_proven } = found;
    if is_proven {
        return None;
    }
    // The status describes only the end of the newest recording. It never decides which data is restored, because it
    // can change between the restores of two members.
    let is_newest_recording = files.find_first_file_started_since(at).is_none();
    let status = if is_newest_recording { change_log.read_status().ok().flatten() } else { None };
    let status = status.filter(|status| status.last_revision == revision);
    let known_until = status.map_or(known_at, |status| status.saved_until.max(known_at));
    (known_until < at).then(|| {
        let [known_until, at] = [known_until, at].map(format_rfc3339);
        format!(
            "the data is that of {known_until} (revision {revision}): nothing was recorded between then and {at}, so \
             any changes in between are missing"
        )
    })
}
