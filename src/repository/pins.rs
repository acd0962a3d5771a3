//! Pins: marks that exempt a backup from `prune`. Only the name of the file counts, so a corrupt pin still protects.

use std::path::Path;

use serde::Deserialize;
use serde_json::json;

use super::catalog::parse_backup_name;
use super::marks::MarkKind;
use super::timeline::{BackupProblem, Timeline};
use super::{Repository, StoredBackup, Survey, backup_name, is_refusal};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::option::command;
use crate::base::progress::NoProgress;
use crate::storage::encryption::Identities;

/// Maximum number of characters in a reason. `list` shows it in a table.
const MAX_REASON_LEN: usize = 200;

/// The content of a pin.
#[derive(Debug, Clone, Deserialize)]
pub struct Pin {
    reason: String,
}

impl Pin {
    /// Checks the reason for a new pin.
    pub fn new(reason: &str) -> Result<Self> {
        let reason = reason.trim().to_owned();
        if reason.is_empty() || reason.chars().count() > MAX_REASON_LEN {
            return Err(Error::invalid_argument(format!(
                "a pin needs a reason of 1 to {MAX_REASON_LEN} characters, such as 'before the upgrade to 3.6'"
            )));
        }
        Ok(Self { reason })
    }

    /// Returns why the backup is kept.
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl Repository {
    /// Writes or replaces the pin of the backup with this name.
    pub fn write_pin(&self, name: &str, pin: &Pin) -> Result<()> {
        self.snapshots.write(&MarkKind::Pin.file_name(name), json!({"reason": pin.reason}).to_string().as_bytes())
    }

    /// Returns the reason for which a backup is pinned, or `None` if its pin can't be read.
    pub fn read_reason(&self, name: &str) -> Result<Option<String>> {
        match self.snapshots.read_json::<Pin>(&MarkKind::Pin.file_name(name)) {
            Ok(Some(Ok(pin))) => Ok(Some(pin.reason)),
            Err(error) if !is_refusal(&error) => Err(error),
            _ => Ok(None),
        }
    }

    /// Pins a stored backup, or removes its pin and its holds if `pin` is `None`. `name` can also be the path of its
    /// archive. Returns the backup as `list` then shows it.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there is no such backup, and no pin of it to remove.
    pub fn set_pin(&self, name: &str, pin: Option<&Pin>, dry_run: bool) -> Result<StoredBackup> {
        let unknown = || {
            let repository = self.location.quoted();
            Error::invalid_argument(format!(
                "{repository} has no backup {name} of dcos-etcdctl; for the names, run: {}",
                command(format_args!("list {repository}"))
            ))
        };
        let (name, identities) = (&backup_name(Path::new(name)), Identities::default());
        let mut survey = Survey::of_catalog(self, &identities, now_seconds(), &NoProgress)?;
        if survey.timeline().positions().is_empty() {
            self.refuse_folder()?;
        }
        let listed = survey.ask(|timeline| describe(timeline, name))?;
        let has_files = listed.as_ref().is_some_and(|backup| backup.holds.iter().any(|reason| reason.is_for_files()));
        let replaced =
            if has_files { survey.ask(|timeline| timeline.health().replaced_file_marks())? } else { Vec::new() };
        let marks: Vec<_> = survey.timeline().marks_of(name).collect();
        let is_left = pin.is_none() && marks.iter().any(|mark| mark.kind == MarkKind::Pin);
        let unlisted = survey.timeline().unlisted().iter().any(|it| it.name == *name && it.pinned && pin.is_none());
        let backup = listed.or_else(|| self.describe_lost(name).filter(|_| is_left || unlisted)).ok_or_else(unknown)?;
        let mut holds = marks.iter().filter(|mark| matches!(mark.kind, MarkKind::Held(_)));
        match pin {
            _ if dry_run => {}
            Some(pin) => {
                self.write_pin(name, pin)?;
                // A `prune` that was already running has not seen the pin.
                let catalog = self.catalog()?;
                catalog.archives.get(name).ok_or_else(unknown)?;
                if self.is_being_deleted(name, &catalog.leftovers) {
                    return Err(Error::invalid_argument(format!(
                        "the pin is stored, but 'prune' has already begun to delete {name}. When it has ended, see \
                         whether the backup is left: {}",
                        command(format_args!("list {}", self.location.quoted()))
                    )));
                }
            }
            None => {
                self.snapshots.delete(&MarkKind::Pin.file_name(name))?;
                replaced.iter().try_for_each(|mark| self.delete_mark(mark))?;
                holds.try_for_each(|mark| self.delete_mark(mark))?;
            }
        }
        let is_released = |reason| pin.is_none() && marks.iter().any(|mark| mark.kind == MarkKind::Held(reason));
        let (released, holds) = backup.holds.iter().partition(|reason| is_released(**reason));
        let pin_reason = pin.map(|pin| pin.reason.clone());
        let mut backup = StoredBackup { pinned: pin.is_some(), pin_reason, released, ..backup };
        backup.set_holds(holds);
        Ok(backup)
    }

    /// Describes a backup whose archive or manifest is gone.
    fn describe_lost(&self, name: &str) -> Option<StoredBackup> {
        let (created_at, revision) = parse_backup_name(name)?;
        let backup = StoredBackup::new(name.to_owned(), self.snapshots.join(name), created_at, revision, 0, false);
        Some(StoredBackup { problem: Some(BackupProblem::Incomplete), ..backup })
    }
}

fn describe(timeline: &Timeline, name: &str) -> Option<StoredBackup> {
    let backup = timeline.find_backup(name)?;
    let _wanted = timeline.is_good(backup);
    let mut described = timeline.described(backup);
    described.set_holds(timeline.health().holds().remove(&backup).unwrap_or_default());
    Some(described)
}
