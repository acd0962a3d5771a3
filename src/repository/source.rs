//! The data that a command reads or restores, as a value.

use std::fs::File;
use std::path::PathBuf;

use bbolt::Defect;

use super::changes::{BackupWithChanges, BuiltDatabaseFacts, COMPARED_REVISIONS, ChangeFileName};
use super::timeline::{KeyGuard, Plan, Timeline};
use super::{Repository, StoredBackup};
use crate::base::error::{Error, Result};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::timing::timed;
use crate::member::open_snapshot;
use crate::repository::log_rejection;
use crate::snapshot::file::{Manifest, SnapshotFile};
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions, with_temp_file};
use crate::storage::encryption::Identities;

/// Open files with the wanted data. A `revision` of `None` means all data of the file.
#[expect(clippy::large_enum_variant, reason = "a command has one or two sources")]
pub enum Source {
    /// A snapshot file that the user has named. It is not verified yet.
    File {
        /// The file.
        file: SnapshotFile,
        /// The wanted revision.
        revision: Option<i64>,
    },
    /// A backup that was chosen in a repository. It is not verified yet.
    Backup {
        /// The archive.
        file: SnapshotFile,
        /// The backup.
        stored: StoredBackup,
        /// The wanted revision.
        revision: Option<i64>,
    },
    /// A backup, and recorded changes after it.
    BackupWithChanges(Box<Composite>),
}

/// A database that does not exist yet: a verified backup, and the changes up to a later revision.
#[derive(Debug)]
pub struct Composite {
    /// The backup.
    pub stored: StoredBackup,
    /// Its verified database.
    pub backup: VerifiedSnapshot,
    /// The revision of the new database.
    pub revision: i64,
    repository: Repository,
    files: Vec<ChangeFileName>,
    identities: Identities,
    doubt: Option<String>,
    guard: Option<KeyGuard>,
}

impl Source {
    /// Opens the files of a plan. A backup is verified if changes are added to it, unless it is `verified` already.
    pub(super) fn open(
        plan: &Plan,
        timeline: &Timeline,
        verified: Option<VerifiedSnapshot>,
        repository: &Repository,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let (stored, expected) = (timeline.stored(plan.backup).clone(), timeline.expected(plan.backup));
        match stored.revision {
            0 => log::info!("chose the backup {}", stored.location),
            revision => log::info!("chose the backup {} with revision {revision}", stored.location),
        }
        if let Some((changes, revision)) = plan.changes.as_ref().zip(plan.revision) {
            let backup = verified.map_or_else(|| open_base(&stored, identities, progress), Ok)?;
            expected.check_manifest(backup.manifest()).inspect_err(log_rejection)?;
            // A backup can be newer than the revision in its name, or older if its server had lost writes.
            let reached = backup.contents().current_revision();
            if reached < revision {
                let mut files = changes.files.clone();
                files.retain(|file| file.last_revision > reached - COMPARED_REVISIONS);
                // Gardener begins a new watch after each backup, so earlier files prove nothing about the later ones.
                files.retain(|file| !file.is_incr() || file.last_revision > stored.revision.min(reached));
                log::info!("chose {} change files, up to revision {revision}", files.len());
                for file in &files {
                    log::debug!("chose the change file {file}");
                }
                let (repository, identities, doubt) = (repository.clone(), identities.clone(), changes.doubt.clone());
                let composite =
                    Composite { stored, backup, revision, repository, files, identities, doubt, guard: None };
                return Ok(Self::BackupWithChanges(Box::new(composite)));
            }
            if let Some(compact_revision) = backup.contents().meta.compact_revision().filter(|last| *last > revision) {
                return Err(Error::Compacted { revision, compact_revision });
            }
        }
        let file = open_snapshot(&stored.location, identities, progress).inspect_err(log_rejection)?;
        expected.check_manifest(file.manifest()).inspect_err(log_rejection)?;
        Ok(Self::Backup { file, stored, revision: plan.revision })
    }

    /// Lets [`Composite::write`] fail if the changes have deleted nearly all keys of the backup.
    pub(super) fn guard_keys(mut self, guard: Option<KeyGuard>) -> Self {
        if let Self::BackupWithChanges(composite) = &mut self {
            composite.guard = guard;
        }
        self
    }

    /// Returns the revision at which the file must be read. A database with changes ends at the wanted revision.
    pub fn revision_in_file(&self) -> Option<i64> {
        match self {
            Self::File { revision, .. } | Self::Backup { revision, .. } => *revision,
            Self::BackupWithChanges(_) => None,
        }
    }

    /// Returns the path or URL that stands for this data in reports: that of the file, or else of the repository.
    pub fn path(&self) -> PathBuf {
        match self {
            Self::File { file, .. } | Self::Backup { file, .. } => file.given_path(),
            Self::BackupWithChanges(composite) => composite.repository.location.to_path(),
        }
    }

    /// Returns the manifest of the backup. `verified` is the database of this source.
    pub fn manifest<'a>(&'a self, verified: &'a VerifiedSnapshot) -> Option<&'a Manifest> {
        if let Self::BackupWithChanges(composite) = self { composite.backup.manifest() } else { verified.manifest() }
    }

    /// Returns the path or URL of the snapshot file or the backup.
    pub fn file_path(&self) -> PathBuf {
        match self {
            Self::File { file, .. } | Self::Backup { file, .. } => file.stored_path(),
            Self::BackupWithChanges(composite) => composite.backup.path().to_owned(),
        }
    }

    /// Opens the data for reading. Changes are added in a temporary file. With `keep_history`, compactions after the
    /// backup are not applied.
    pub fn into_reader(self, keep_history: bool, progress: &dyn Progress) -> Result<SnapshotReader> {
        let composite = match self {
            Self::File { file, .. } | Self::Backup { file, .. } => {
                return SnapshotReader::from_snapshot_file(file, progress);
            }
            Self::BackupWithChanges(composite) => composite,
        };
        let path = composite.backup.path();
        with_temp_file(path, |file, _| {
            let facts = composite.write(file, keep_history, progress)?;
            let warnings = Problems::from_iter(composite.unproven_warning(&facts));
            let mut reader = SnapshotReader::from_file(file, path, progress)?;
            (reader.has_changes, reader.member_id) = (true, composite.backup.member_id());
            Ok(reader.with_warnings(warnings))
        })
    }
}

/// Verifies a backup to which changes are added.
pub(super) fn open_base(
    stored: &StoredBackup,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    let options = VerifyOptions { identities: identities.clone(), skip_hash_check: false };
    let opened = VerifiedSnapshot::open(&stored.location, &options, progress).map_err(|error| match error {
        // Each tool that records changes takes its backups with the SHA-256, so this file is no copy of a database.
        Error::MissingHash { path } => {
            let defect = Defect::new("hash-missing", "the SHA-256 at its end is missing, so it is cut short");
            Error::Corrupt { path, defects: vec![defect] }
        }
        other => other,
    });
    opened.inspect_err(log_rejection)
}

impl Composite {
    /// Writes the database into an empty file, see [`BackupWithChanges::write_database`].
    pub fn write(&self, empty_file: &File, keep_history: bool, progress: &dyn Progress) -> Result<BuiltDatabaseFacts> {
        let Self { backup, revision, repository, files, identities, .. } = self;
        let change_log = &repository.changes;
        let data = BackupWithChanges {
            backup,
            change_log,
            change_files: files,
            identities,
            revision: *revision,
            keep_history,
        };
        let facts = timed!("adding the changes to the backup", data.write_database(empty_file, progress))
            .inspect_err(log_rejection)?;
        self.guard.iter().try_for_each(|guard| guard.check(facts.added_keys))?;
        Ok(facts)
    }

    /// Returns a warning if neither its time nor a hash shows that the backup belongs to the changes.
    pub fn unproven_warning(&self, facts: &BuiltDatabaseFacts) -> Option<Problem> {
        let doubt = self.doubt.as_ref().filter(|_| facts.hashed_revision.is_none())?;
        Some(Problem::new(ProblemId::ChangesUnproven, doubt))
    }
}
