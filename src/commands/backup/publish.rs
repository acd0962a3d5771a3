//! Adds a backup to a repository: checks that it belongs there, and writes the small files next to its archive.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bbolt::Defect;

use super::reset::ResetCheck;
use super::{BackupOptions, BackupReport, corrupt, states};
use crate::base::clock::now_millis;
use crate::base::error::Result;
use crate::base::option::command;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::threads::uncancellable;
use crate::repository::continuity::{FileHold, NewBackup, Observation, Review};
use crate::repository::history::Decision;
use crate::repository::inventory::{Files, Inventory, NewFiles};
use crate::repository::marks::{HoldReason, MarkKind};
use crate::repository::{
    Admission, ClusterIdentity, Danger, NewManifest, Pin, Repository, backup_name, explain_denied_listing,
};
use crate::snapshot::file::{Manifest, SnapshotFileFormat};
use crate::snapshot::verify::HashedEntry;
use crate::storage::Location;
use crate::storage::cloud::Remote;
use crate::storage::encryption::{self, Recipients};

/// A complete archive.
pub(super) struct Saved {
    pub(super) report: BackupReport,
    pub(super) defects: Vec<Defect>,
    /// The live keys. `None` if they are unknown, or the archive is a single file.
    pub(super) keys: Option<Vec<HashedEntry>>,
    pub(super) files: NewFiles,
}

/// A repository that is about to get a backup.
pub(super) struct Publisher {
    pub(super) repository: Repository,
    pub(super) admission: Admission,
    fingerprints: Vec<String>,
    no_encryption: bool,
    pin: Option<Pin>,
    include: Vec<PathBuf>,
    started_at_millis: u64,
}

impl Publisher {
    /// Reads the repository before the download.
    ///
    /// # Errors
    /// `InvalidArgument` if it belongs to another cluster, whatever the keys of this one are, or if it is encrypted
    /// and the recipient was left out.
    pub(super) fn new(repository: Repository, options: &BackupOptions, manifest: &Manifest) -> Result<Self> {
        let started_at_millis = now_millis();
        let mut admission = repository.admission(options.allow_other_cluster);
        admission.check_cluster(&ClusterIdentity::from(manifest), || admission.can_compare_keys())?;
        if options.lacks_recipient() {
            match (&admission.past, admission.listing_error.take()) {
                (Some(past), _) if past.is_encrypted => return Err(repository.plaintext_error()),
                (Some(past), _) if past.is_empty() => Repository::refuse_around(repository.location())?,
                // The repository may be encrypted.
                (_, Some(error)) => return Err(explain_denied_listing(error)),
                _ => {}
            }
        }
        let fingerprints = Recipients::parse(&options.recipients)?.fingerprints();
        Ok(Self {
            repository,
            admission,
            fingerprints,
            no_encryption: options.no_encryption,
            pin: options.pin.clone(),
            include: options.include.clone(),
            started_at_millis,
        })
    }

    /// Adds the warning of a denied listing if the key may list, but not read. A job then leaves out its check, which
    /// would report each backup as unreadable.
    pub(super) fn note_write_only(&self, warnings: &mut Problems) {
        let is_write_only = self.repository.location().as_remote().is_some_and(Remote::is_write_only);
        if is_write_only && !warnings.iter().any(|warning| warning.id == ProblemId::ListingDenied) {
            warnings.push(ProblemId::ListingDenied, "the repository can't be checked, because the key may not read it");
        }
    }

    /// Returns the warnings that are known before the download.
    pub(super) fn warnings(&self) -> Problems {
        self.admission.warnings.clone()
    }

    /// Returns what the manifest stores about the included files, and the older backups that these don't replace.
    pub(super) fn review_files(
        &self,
        files: &NewFiles,
        manifest: &Manifest,
        has_quorum: bool,
    ) -> (Option<Inventory>, Vec<FileHold>) {
        let past = self.admission.past.as_ref();
        let inventory = manifest.included.map(|_| match past {
            Some(past) => past.inventory(files, manifest),
            None => Inventory::new(files, &manifest.cluster_id, None, None, self.started_at_millis / 1000),
        });
        let inventory = inventory.map(|inventory| inventory.with_roots(&self.include));
        let new = Files { summary: manifest.included, inventory: inventory.as_ref(), member_id: &manifest.member_id };
        let holds = past.map_or_default(|past| past.file_holds(new, has_quorum));
        (inventory, holds)
    }

    /// Returns the warning for a hold, if files were dropped, or if the backups begin to lack a key.
    pub(super) fn warn_about_files(&self, FileHold { held, reason, gap }: &FileHold) -> Option<Problem> {
        let repository = self.repository.location().clone();
        if *reason != HoldReason::FilesDropped {
            return None;
        }
        if gap.describe_files().is_some() {
            return Some(
                Danger::FilesDropped { held: held.clone(), gap: gap.clone(), is_same_job: true, repository }.warning(),
            );
        }
        // This is no state, because many operators keep their keys elsewhere.
        let message = format!(
            "this backup lacks a key that its data needs, so 'prune' keeps {}, the last one that can be restored by \
             itself. If you keep that key elsewhere, release it with: {}",
            held.name,
            command(format_args!("unpin {} {}", repository.quoted(), held.name))
        );
        gap.needs_config.then(|| Problem::new(ProblemId::KeyNotIncluded, message))
    }

    /// Returns a new path for the archive, and creates its directory.
    pub(super) fn prepare_archive(&self, format: SnapshotFileFormat, revision: i64) -> Result<Location> {
        let suffix = if self.fingerprints.is_empty() { String::new() } else { format!(".{}", encryption::EXTENSION) };
        self.repository.prepare_archive(self.started_at_millis, revision, &format!("{}{suffix}", format.extension()))
    }

    /// Checks that a snapshot is of the repository's cluster. Returns a warning if that is not certain.
    pub(super) fn admit(&self, manifest: &Manifest, keys: Option<&[HashedEntry]>) -> Result<Option<Problem>> {
        let has_same_keys = || self.review(manifest, keys, None).is_same_cluster;
        self.admission.check_cluster(&ClusterIdentity::from(manifest), has_same_keys)
    }

    pub(super) fn review(
        &self,
        manifest: &Manifest,
        keys: Option<&[HashedEntry]>,
        observation: Option<Observation<'_>>,
    ) -> Review {
        let revision = manifest.check.and_then(|check| check.revision);
        let new = keys.zip(revision).map(|(keys, revision)| NewBackup { manifest, revision, keys, observation });
        self.admission.past.as_ref().map_or_default(|past| past.review(new, &self.fingerprints))
    }

    /// Writes the marks and the manifest of an archive. The repository lists the backup from then on.
    pub(super) fn publish(
        &self,
        Saved { report, defects, keys, files }: &mut Saved,
        decision: Option<&Decision>,
        observation: Option<Observation<'_>>,
        reset: &mut ResetCheck,
    ) -> Result<()> {
        let (repository, name) = (&self.repository, backup_name(&report.path));
        if let Some(decision) = decision {
            report.warnings.extend(self.store_history(decision, reset));
        }
        // A member without a quorum may only be behind.
        let mut review = self.review(&report.manifest, keys.as_deref().filter(|_| !report.without_quorum), observation);
        report.warnings.extend(review.danger.as_ref().map(Danger::warning));
        let (inventory, file_holds) = self.review_files(files, &report.manifest, !report.without_quorum);
        report.warnings.extend(file_holds.iter().filter_map(|hold| self.warn_about_files(hold)));
        review.holds.extend(file_holds.into_iter().map(|hold| (hold.held.name, hold.reason)));
        // Marks come before the manifest, so that no other command sees the backup without them.
        if let Err(error) = review.protect(repository, &name) {
            let message = format!("an older backup has data that this one lacks, but can't be marked: {error}");
            report.warnings.push(ProblemId::HoldNotStored, message);
            // Without a decision, the next backup is compared with the older one too, which `prune` keeps until then.
            review = Review::default();
        }
        if let Err(error) = repository.mark_as_original(&name, self.admission.past.as_ref()) {
            let message =
                format!("if this repository was a copy, it still counts as one, and 'copy' may prune it: {error}");
            report.warnings.push(ProblemId::MarkNotStored, message);
        }
        if !defects.is_empty() {
            corrupt::mark(repository, report, defects);
        }
        if report.without_quorum {
            repository.add_mark(&name, MarkKind::NoQuorum)?;
        }
        if let Some(revision) = report.lost_revision {
            repository.link_mark(&name, MarkKind::WritesLost, &revision.to_string())?;
        }
        if self.no_encryption {
            repository.allow_plaintext(&name)?;
        }
        if let Some(pin) = &self.pin {
            repository.write_pin(&name, pin)?;
            report.pin = Some(pin.reason().to_owned());
        }
        report.held = review.holds.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect();
        let explain =
            |(held, reason): &(String, _)| self.explain_hold(held, *reason, review.replaced.as_ref() == Some(held));
        report.warnings.extend(report.held.iter().filter_map(explain));
        // Once this backup is listed, the next one is compared with it, and can't find these events again.
        repository.add_events(&name, &mut report.warnings);
        let manifest = NewManifest {
            archive_size: report.archive_size,
            archive_blake3: &report.archive_blake3,
            without_quorum: report.without_quorum,
            corrupt_member: report.corrupt_member,
            manifest: &report.manifest,
            history: decision.map(|decision| &decision.entry),
            recipients: &self.fingerprints,
            continuity: review.continuity.as_ref(),
            inventory: inventory.as_ref(),
        };
        repository.add_manifest(&report.path, &manifest)?;
        repository.end_upload(&name);
        if let Err(error) = review.release(repository, &name) {
            let message = format!("the lost data is back, but the end of its alert was not stored: {error}");
            self.add_late(report, Problem::new(ProblemId::MarkNotStored, message));
        }
        reset.may_follow_reset |= review.follows_loss;
        report.history = decision.map(|decision| decision.entry.history.name);
        Ok(())
    }

    /// Adds a warning to the report of a listed backup, whose other events are stored already.
    fn add_late(&self, report: &mut BackupReport, warning: Problem) {
        let mut warnings = Problems::from_iter([warning]);
        uncancellable(|| self.repository.add_events(&backup_name(&report.path), &mut warnings));
        report.warnings.extend(warnings);
    }

    /// Completes the warnings of a listed backup.
    pub(super) fn finish(&self, report: &mut BackupReport, reset: ResetCheck) {
        if let Some(warning) = reset.finish(&self.repository, &report.path) {
            self.add_late(report, warning);
        }
        if self.admission.past.is_some() {
            states::add(&self.repository, &mut report.warnings);
        }
    }

    /// Returns the warning for a new hold, unless its cause has a warning or an alert of its own.
    fn explain_hold(&self, name: &str, reason: HoldReason, is_replaced: bool) -> Option<Problem> {
        let (id, cause) = match reason {
            HoldReason::KeysDeleted if is_replaced => (
                ProblemId::KeysReplaced,
                "nearly all keys were replaced, which an application may have intended, after",
            ),
            HoldReason::KeysDeleted => (ProblemId::KeysDeleted, "many keys were deleted after"),
            HoldReason::YoungKeysDeleted => {
                (ProblemId::YoungKeysDeleted, "many recently created keys were deleted after")
            }
            HoldReason::BeforeRestore => (ProblemId::BeforeRestore, "the cluster was restored after"),
            HoldReason::NotCompared => (ProblemId::NotCompared, "the new data could not be compared with"),
            HoldReason::RecipientDropped
            | HoldReason::FilesDropped
            | HoldReason::FilesDiffer
            | HoldReason::OriginalTampered
            | HoldReason::BeforeReset => return None,
        };
        let message = format!(
            "{cause} the backup {name}, so 'prune' keeps that backup. Once you are sure that no data is missing, \
             release it with: {}",
            command(format_args!("unpin {} {name}", self.repository.location().quoted()))
        );
        Some(Problem::new(id, message))
    }

    /// The manifest has the whole history too. So the first one needs no file, and the next writer adds a lost one.
    fn store_history(&self, decision: &Decision, reset: &mut ResetCheck) -> Option<Problem> {
        if decision.entry.history.number <= 1 {
            return None;
        }
        reset.has_new_history |= decision.needs_file;
        let error = self.repository.add_history(decision, self.started_at_millis / 1000).err()?;
        Some(Problem::new(ProblemId::MarkNotStored, format!("the new timeline of the cluster was not stored: {error}")))
    }
}
