//! All questions that a recorder asks about its repository.

use super::position::{Gap, Position};
use crate::base::clock::current_unix_seconds;
use crate::base::error::Result;
use crate::base::progress::NoProgress;
use crate::repository::changes::{ChangeFileName, ChangeLog, GapReason};
use crate::repository::{ClusterIdAndMembers, Repository, StoredBackup, Survey};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// A backup to which the changes of a recording can be added, if it is good.
pub(super) struct Base {
    pub(super) name: String,
    /// Unix time in seconds.
    pub(super) created_at: u64,
    pub(super) is_good: bool,
}

/// The recording that a recorder is writing.
pub(super) struct Recording {
    /// `None` if no file is written yet.
    pub(super) last_file: Option<ChangeFileName>,
    /// Names of backups that the recorder has taken during the recording. They belong to it, whatever the clock showed.
    pub(super) own: Vec<String>,
    pub(super) is_encrypted: bool,
}

/// The recording that a new recorder continues.
pub(super) struct Resumed {
    pub(super) position: Position,
    pub(super) last_file: ChangeFileName,
    pub(super) bases: Vec<Base>,
}

/// Finds the end of the newest recording.
///
/// # Errors
/// The reason why a new recording must begin.
pub(super) fn resume(location: &Location, is_encrypted: bool) -> std::result::Result<Resumed, Gap> {
    let gap = |message: &str| Gap::new(GapReason::RecorderStarted, message);
    if is_encrypted {
        // A recorder has no private key, so it can't compare the last changes, or find out for which key they are.
        return Err(gap("with encryption, each start begins a new recording"));
    }
    let failed = |error| gap(&format!("the recorded changes can't be continued: {error}"));
    let changes = ChangeLog::open(location);
    let files = changes.list_files().map_err(failed)?;
    let last_file = files.find_newest_file().ok_or_else(|| gap("no changes were recorded yet"))?;
    if last_file.is_encrypted {
        return Err(gap("the last recording is encrypted, and this one is not"));
    }
    let names = files.list_files_back_to_gap(last_file).take_while(|name| !name.is_encrypted);
    let read = names.map(|name| Ok((name, changes.read_file(&name, &Identities::default())?)));
    let position = Position::after(read, changes.read_status().ok().flatten()).map_err(failed)?;
    let recording = Recording { last_file: Some(last_file), own: Vec::new(), is_encrypted };
    Ok(Resumed { position, last_file, bases: bases(location, &recording).unwrap_or_default() })
}

/// Lists the backups from which the end of a recording can be restored, oldest first.
pub(super) fn bases(location: &Location, recording: &Recording) -> Result<Vec<Base>> {
    let identities = Identities::default();
    let mut survey = Survey::new(&Repository::open(location), &identities, current_unix_seconds(), &NoProgress)?;
    survey.ask(|timeline| {
        let found = recording.last_file.and_then(|last| timeline.bases_of(last.id));
        // If the last file is missing, only a backup after it helps.
        let after_last = recording.last_file.map_or(0, |last| last.last_revision);
        let first_usable = found.as_ref().map_or(after_last, |(first_revision, _)| first_revision - 1);
        let is_base = |backup: &usize| {
            let stored = timeline.stored(*backup);
            let is_own = recording.own.contains(&stored.name) && stored.revision >= first_usable;
            stored.encrypted == recording.is_encrypted
                && (is_own || found.as_ref().is_some_and(|(_, bases)| bases.contains(backup)))
        };
        let bases: Vec<_> = timeline.positions().filter(is_base).collect();
        bases.iter().rfind(|backup| timeline.is_good(**backup));
        let to_base = |backup| {
            let StoredBackup { name, created_at, problem, .. } = timeline.described(backup);
            Base { name, created_at, is_good: problem.is_none() }
        };
        bases.into_iter().map(to_base).collect()
    })
}

/// Returns an error if the repository contains backups of another cluster.
pub(super) fn admit(location: &Location, cluster: &ClusterIdAndMembers) -> Result<()> {
    Repository::open(location).check_new_backup(cluster, false).map(drop)
}

/// Lists the files that a merged file replaces, in the order in which they must be deleted.
pub(super) fn superseded(changes: &ChangeLog) -> Result<Vec<ChangeFileName>> {
    Ok(changes.list_files()?.superseded_files().copied().collect())
}
