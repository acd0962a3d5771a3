//! Pins: marks that exempt a backup from `prune`. Only the name of the file counts, so a corrupt pin still protects.

use std::path::Path;

use serde::Deserialize;
use serde_json::json;

use super::marks::MarkKind;
use super::{Repository, StoredBackup, backup_name, is_refusal};
use crate::base::error::{Error, Result};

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

    /// Pins a stored backup, or removes its pin if `pin` is `None`. `name` can also be the path of its archive.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there is no such backup.
    pub fn set_pin(&self, name: &str, pin: Option<&Pin>, dry_run: bool) -> Result<StoredBackup> {
        let unknown = || {
            let repository = self.location.quoted();
            Error::invalid_argument(format!(
                "{repository} has no backup {name} of dcos-etcdctl; for the names, run: dcos-etcdctl list {repository}"
            ))
        };
        let backup = self.find(&backup_name(Path::new(name)))?.ok_or_else(unknown)?;
        match pin {
            _ if dry_run => {}
            Some(pin) => {
                self.write_pin(&backup.name, pin)?;
                // A `prune` that was already running has not seen the pin.
                self.find(&backup.name)?.ok_or_else(unknown)?;
            }
            None => self.snapshots.delete(&MarkKind::Pin.file_name(&backup.name))?,
        }
        Ok(StoredBackup { pinned: pin.is_some(), pin_reason: pin.map(|pin| pin.reason.clone()), ..backup })
    }
}
