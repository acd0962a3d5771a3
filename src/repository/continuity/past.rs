//! Reads what the manifests of a repository say about the backups before a new one.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::Continuity;
use crate::base::error::{Error, Result};
use crate::repository::catalog::{manifest_name, parse_backup_name};
use crate::repository::inventory::Files;
use crate::repository::marks::{HoldReason, Loss, Mark, MarkKind};
use crate::repository::plaintext::Encryption;
use crate::repository::timeline::is_future;
use crate::repository::{Danger, Repository, RevertNote, StoredBackup, StoredManifest, role};
use crate::snapshot::file::Verdict;

/// Number of backups among which one with a sample, or the source of a restore, is searched. Each needs a request.
const MAX_SEARCHED: usize = 100;

/// The backups that a repository had when a new one began. Each manifest is read at most once.
#[derive(Debug)]
pub struct Past {
    pub(in crate::repository) repository: Repository,
    pub(in crate::repository) now: u64,
    /// The backups that show which cluster is alive, oldest first. A member that a restore has left behind can go on
    /// sending backups without a quorum, and these must not lock out the restored cluster.
    pub(in crate::repository) backups: Vec<StoredBackup>,
    /// True if plaintext must be refused.
    pub is_encrypted: bool,
    /// True if the repository is marked as a copy.
    pub(in crate::repository) is_copy: bool,
    manifests: Vec<OnceLock<Result<Option<StoredManifest>>>>,
    /// The losses that were neither accepted nor repaired, oldest first.
    pub(super) open_losses: Vec<Loss>,
    /// The runs of `revert` since the oldest of these losses.
    pub(super) reverts: Vec<RevertNote>,
    /// The names of the backups that are marked for their included files.
    pub(super) file_marks: BTreeMap<String, HoldReason>,
    /// The position of the last backup before the newest change of the recipients, unless that change was accepted.
    pub(super) before_new_key: Option<usize>,
}

/// An earlier backup that has a sample.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sampled<'a> {
    position: usize,
    pub(super) name: &'a str,
    pub(super) manifest: &'a StoredManifest,
    pub(super) continuity: &'a Continuity,
}

impl Past {
    /// Lists a repository. `now` is a Unix time in seconds.
    pub fn read(repository: &Repository, now: u64) -> Result<Self> {
        let catalog = if repository.is_missing() { None } else { Some(repository.catalog()?) }.unwrap_or_default();
        let is_encrypted = Encryption::new(&catalog.backups, &catalog.marks).is_on();
        let mut backups = catalog.backups;
        if backups.iter().any(|backup| !backup.without_quorum) {
            backups.retain(|backup| !backup.without_quorum);
        }
        let manifests = backups.iter().map(|_| OnceLock::new()).collect();
        let open_losses: Vec<_> = Loss::find_all(&catalog.marks).into_iter().filter(Loss::is_open).collect();
        // A note that can't be read only leaves the alert open, and must not prevent a backup.
        let since = open_losses.first().and_then(|loss| parse_backup_name(&loss.before));
        let reverts = since.and_then(|(time, _)| repository.read_reverts(time).ok()).unwrap_or_default();
        let file_marks =
            Mark::file_holds(&catalog.marks).into_iter().map(|(name, reason)| (name.to_owned(), reason)).collect();
        let key_marks = catalog.marks.iter().filter(|mark| mark.kind == MarkKind::Held(HoldReason::RecipientDropped));
        let before_new_key = key_marks.max_by_key(|mark| mark.place).and_then(|mark| {
            let is_open = |held: &StoredBackup| !Danger::change_of_key(&held.into()).is_accepted(&catalog.marks);
            backups.iter().position(|backup| backup.name == mark.backup_name() && is_open(backup))
        });
        let (repository, is_copy) = (repository.clone(), role::is_copy(&catalog.marks));
        Ok(Self {
            repository,
            now,
            backups,
            is_encrypted,
            is_copy,
            manifests,
            open_losses,
            reverts,
            file_marks,
            before_new_key,
        })
    }

    /// Returns whether the repository has no backup yet.
    pub fn is_empty(&self) -> bool {
        self.backups.is_empty()
    }

    /// Returns whether a loss was neither accepted nor repaired.
    pub fn has_open_loss(&self) -> bool {
        !self.open_losses.is_empty()
    }

    /// Returns the positions of the backups, newest first. Those from the future would stay the newest ones, even after the
    /// cluster was replaced, so they are left out.
    pub(in crate::repository) fn newest_first(&self) -> impl Iterator<Item = usize> {
        (0..self.backups.partition_point(|backup| !is_future(backup.created_at, self.now))).rev()
    }

    /// Returns `None` if `prune` has just deleted the backup.
    pub(in crate::repository) fn manifest(&self, position: usize) -> Option<Result<&StoredManifest>> {
        let name = &self.backups.get(position)?.name;
        let read = || {
            let parsed = self.repository.read_manifest(name)?.map(|read| read?.demand(&["cluster_id", "members"]));
            let path = self.repository.snapshots.join(&manifest_name(name)).to_path();
            parsed.transpose().map_err(|error| Error::io("reading", &path)(error.into()))
        };
        self.manifests
            .get(position)?
            .get_or_init(read)
            .as_ref()
            .map(Option::as_ref)
            .map_err(Error::duplicate)
            .transpose()
    }

    /// Returns the newest backup whose database was not corrupt.
    pub(super) fn last_intact(&self) -> Option<(&StoredBackup, &StoredManifest)> {
        let position = self.last_intact_position()?;
        Some((self.backups.get(position)?, self.manifest(position)?.ok()?))
    }

    pub(super) fn last_intact_position(&self) -> Option<usize> {
        let is_intact =
            |manifest: &StoredManifest| manifest.check.is_none_or(|check| check.verdict != Verdict::Corrupt);
        self.newest_first()
            .take(MAX_SEARCHED)
            .find(|position| self.manifest(*position).is_some_and(|read| read.is_ok_and(is_intact)))
    }

    pub(super) fn files(&self, position: usize) -> Option<Files<'_>> {
        Some(self.manifest(position)?.ok()?.files())
    }

    /// Returns the backup with which a new one is compared. A backup that could not be judged is skipped, so that it hides
    /// no loss. The search ends at a backup of a release without samples.
    pub(super) fn previous(&self) -> Option<Sampled<'_>> {
        let is_old = |position| matches!(self.manifest(position), Some(Ok(StoredManifest { recipients: None, .. })));
        let mut recent = self.newest_first().take(MAX_SEARCHED).take_while(|position| !is_old(*position));
        recent.find_map(|position| self.sampled(position))
    }

    /// Returns the cluster id of the [previous](Self::previous) backup. Only a writer that has listed the repository stores
    /// a sample, so that cluster was checked or allowed.
    pub(in crate::repository) fn checked_cluster(&self) -> Option<&str> {
        self.previous().map(|previous| previous.manifest.cluster_id.as_str())
    }

    /// Returns the backups before `later` that are of a cluster from which its data comes, newest first.
    pub(super) fn ancestors<'a>(&'a self, later: Sampled<'a>) -> impl Iterator<Item = Sampled<'a>> {
        let older = (0..later.position).rev().take(MAX_SEARCHED).filter_map(|position| self.sampled(position));
        older.filter(move |older| later.continuity.has_turn(&older.manifest.cluster_id))
    }

    pub(super) fn find(&self, name: &str) -> Option<Sampled<'_>> {
        self.sampled(self.backups.iter().position(|backup| backup.name == name)?)
    }

    fn sampled(&self, position: usize) -> Option<Sampled<'_>> {
        let (name, manifest) = (&self.backups.get(position)?.name, self.manifest(position)?.ok()?);
        Some(Sampled { position, name, manifest, continuity: manifest.continuity.as_deref()? })
    }
}
