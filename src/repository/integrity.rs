//! Reads stored backups to find corruption, and stores what was found for all later commands.

use serde::Serialize;

use super::catalog::parse_backup_name;
use super::timeline::{Among, BackupProblem, Fact};
use super::{DrillResult, Repository, Survey, log_rejection};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::snapshot::file::{SnapshotFile, Verdict};
use crate::snapshot::verify::check_archive;
use crate::storage::encryption::Identities;

/// How far a backup could be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Checked {
    /// The archive was unpacked.
    Content,
    /// Only the hash of the stored bytes was compared.
    Hash,
    /// Not even that was possible.
    Nothing,
}

impl Repository {
    /// Reads a new backup back, and compares it with what was written. A corrupt one is marked as bad.
    ///
    /// If another job has already pruned the backup, reads the one that replaces it, and returns false.
    ///
    /// # Errors
    /// Corruption, failed reads, and [`Error::InvalidArgument`] if the repository does not list it as a good backup.
    pub fn confirm(&self, name: &str, progress: &dyn Progress) -> Result<bool> {
        let identities = Identities::default();
        let list = || Survey::of_catalog(self, &identities, now_seconds(), progress);
        Survey::settle(list, |survey| survey.confirm(name), |_| false).map(|(_, is_own)| is_own)
    }
}

impl Survey<'_> {
    fn confirm(&mut self, name: &str) -> Result<bool> {
        let message = format!("{} does not list {name} as a complete backup", self.repository().location);
        let missing = || Error::invalid_argument(message.clone());
        let own = self.timeline().find_backup(name);
        let backup = if own.is_some() { own } else { self.find_successor(name)? }.ok_or_else(missing)?;
        match self.check_locked(backup, self.progress) {
            Ok(Checked::Nothing) => Err(self.timeline().read_error(backup).map_or_else(missing, Error::duplicate)),
            Ok(_) => Ok(own.is_some()),
            Err(error) => {
                if error.is_damage()
                    && let Err(reason) = self.mark_corrupt(backup, &error.to_string())
                {
                    log::warn!("{} was not marked as bad: {reason}", self.timeline().stored(backup).name);
                }
                Err(error)
            }
        }
    }

    /// Returns the newest good backup with a quorum, unless it is older than the backup `name`.
    fn find_successor(&mut self, name: &str) -> Result<Option<usize>> {
        let Some(place) = parse_backup_name(name) else { return Ok(None) };
        self.ask(|timeline| {
            timeline.newest(Among::GoodWithQuorum).filter(|newest| timeline.stored(*newest).place() >= place)
        })
    }

    /// Checks that a backup has the data that was written. The pages of its database are not checked.
    ///
    /// # Errors
    /// Corruption, failed reads, and [`Error::NoKey`] if private keys were given and none of them fits.
    pub fn check_backup(&mut self, backup: usize) -> Result<Checked> {
        if self.timeline().is_verified(backup) {
            return Ok(Checked::Hash);
        }
        let expected = self.ask(|timeline| timeline.expected(backup))?;
        let stored = self.timeline().stored(backup);
        let was_valid = stored.check.is_some_and(|check| check.verdict == Verdict::Valid);
        // A file that was encrypted again has another hash, so only its content can show that it is corrupt.
        let is_unchanged = || match expected.check_bytes(self.progress) {
            Err(error) if error.is_damage() => Ok(false),
            compared => compared,
        };
        let checked = match SnapshotFile::open(&stored.location, self.identities) {
            // The backup has checked these very bytes, so they need not be unpacked.
            Ok(_) if was_valid && is_unchanged()? => Ok(Checked::Hash),
            Ok(file) => expected
                .check_manifest(file.manifest())
                .and_then(|()| check_archive(&file, self.progress))
                .map(|()| Checked::Content),
            Err(Error::NoKey { .. }) if self.identities.is_empty() => self.check_locked(backup, self.progress),
            // A flipped bit in the header of an encrypted file looks like a wrong key.
            Err(error @ Error::NoKey { .. }) => self.check_locked(backup, self.progress).and(Err(error)),
            Err(error) => Err(error),
        };
        checked.inspect_err(log_rejection)
    }

    /// Checks a backup for which no private key fits.
    pub fn check_locked(&mut self, backup: usize, progress: &dyn Progress) -> Result<Checked> {
        let has_hash = self.ask(|timeline| timeline.expected(backup))?.check_bytes(progress)?;
        Ok(if has_hash { Checked::Hash } else { Checked::Nothing })
    }

    /// Checks `backups` in turn, except those with a known problem, and returns the first one that is not corrupt. The
    /// corrupt ones are added to `flaws`.
    pub fn find_intact(
        &mut self,
        backups: impl IntoIterator<Item = usize>,
        flaws: &mut Vec<(usize, Error)>,
    ) -> Result<Option<(usize, Checked)>> {
        for backup in backups {
            if self.ask(|timeline| timeline.problem(backup))?.is_some() {
                continue;
            }
            match self.check_backup(backup) {
                Err(error) if error.is_damage() => flaws.push((backup, error)),
                checked => return Ok(Some((backup, checked?))),
            }
        }
        Ok(None)
    }

    /// Adds the flaws of [`Self::find_intact`] to the timeline.
    pub fn learn_flaws(&mut self, flaws: Vec<(usize, Error)>) {
        self.learn(flaws.into_iter().map(|(backup, error)| Fact::Flaw(backup, error)));
    }

    /// Marks a backup as corrupt, unless it is marked.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the backup may only be incomplete. `prune` protects an incomplete backup, but
    /// deletes a marked one.
    pub fn mark_corrupt(&mut self, backup: usize, failure: &str) -> Result<()> {
        self.ask(|timeline| timeline.is_good(backup))?;
        let timeline = self.timeline();
        if timeline.is_foreign() {
            return Err(Error::invalid_argument("nothing is written next to the backups of another tool"));
        }
        if timeline.problem(backup) == Some(BackupProblem::Incomplete) {
            return Err(Error::invalid_argument("it is incomplete, and another program may still be copying it"));
        }
        if let Some(error) = timeline.read_error(backup) {
            return Err(Error::invalid_argument(format!("it may only be incomplete: {error}")));
        }
        if timeline.is_marked(backup) {
            return Ok(());
        }
        // The last result counts, and those of one second have no order.
        let time = timeline.now().max(timeline.last_drill(backup).map_or(0, |last| last.finished_at + 1));
        self.repository().add_drill_result(&DrillResult::mark(
            timeline.stored(backup).name.clone(),
            time,
            failure.to_owned(),
        ))
    }

    /// Marks those of `backups` that this survey has found corrupt. Returns a warning for each one that can't be marked.
    pub fn mark_flaws(&mut self, backups: impl IntoIterator<Item = usize>) -> Vec<String> {
        let mut warnings = Vec::new();
        for backup in backups {
            if let Some(failure) = self.timeline().corruption(backup).map(Error::to_string)
                && let Err(error) = self.mark_corrupt(backup, &failure)
            {
                warnings.push(format!("{} was not marked as bad: {error}", self.timeline().stored(backup).location));
            }
        }
        warnings
    }
}
