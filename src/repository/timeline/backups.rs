//! Decides which backups are good.
//!
//! A backup is bad if its time is in the future, if its archive is incomplete or damaged, or if its last drill has
//! failed. A failed read never makes a backup bad: `list` and `check` report it, and `prune` stops.

use std::collections::BTreeMap;

use bbolt::Defect;
use serde::Serialize;

use super::{MAX_CLOCK_DIFFERENCE, Timeline, Want, differ};
use crate::base::error::Error;
use crate::base::facts::known_cluster;
use crate::base::option::command;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::repository::continuity::Continuity;
use crate::repository::expected::Expected;
use crate::repository::manifest::Hashes;
use crate::repository::marks::{Mark, MarkKind};
use crate::repository::{DrillResult, StoredBackup, StoredManifest};
use crate::snapshot::file::Verdict;

/// Seconds for which a backup can still be running, so that its archive needs no manifest.
const MAX_BACKUP_TIME: u64 = 60 * 60;

/// Reason why a backup is not good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupProblem {
    /// The time of the backup is in the future. So the clock of this machine, or of the machine that backed up, is
    /// wrong.
    FromFuture,
    /// The last drill has failed, or the archive is damaged.
    NotRestorable,
    /// The archive is shorter than its manifest says, or the manifest is damaged, for example because another program
    /// is still copying the backup.
    Incomplete,
    /// The manifest or the archive can't be read, for example because of its storage class. The backup may be good.
    Unreadable,
}

/// The result of reading the manifest next to an archive.
#[derive(Debug)]
pub enum ManifestFacts {
    /// The manifest was read.
    Read(Box<StoredManifest>),
    /// The manifest is damaged, or was just deleted.
    Invalid,
    /// The disk or the store refuses this file.
    Refused(Error),
    /// Another tool has written the backup.
    Absent,
}

impl Timeline {
    /// Returns the positions of all backups, oldest first.
    pub fn positions(&self) -> std::ops::Range<usize> {
        0..self.backups.len()
    }

    /// Returns a backup as its name describes it, without its problem.
    pub fn stored(&self, backup: usize) -> &StoredBackup {
        &self.backups[backup].stored
    }

    /// Returns the position of the backup with this archive.
    pub fn find_archive(&self, file_name: &str) -> Option<usize> {
        self.positions().find(|backup| self.stored(*backup).location.file_name() == Some(file_name))
    }

    /// Returns the position of the backup with this name.
    pub fn find_backup(&self, name: &str) -> Option<usize> {
        self.positions().rfind(|backup| self.stored(*backup).name == name)
    }

    /// Returns a backup with the problem that is known so far.
    pub fn described(&self, backup: usize) -> StoredBackup {
        let problem = self.guess(|| self.problem(backup));
        let error = self.read_error(backup).filter(|_| problem == Some(BackupProblem::Unreadable));
        StoredBackup { problem, read_error: error.map(Error::to_string), ..self.stored(backup).clone() }
    }

    /// Returns the results of all drills, oldest first.
    pub fn drills(&self) -> &[DrillResult] {
        self.drills_since(0)
    }

    /// Returns the last drill of each revision that is still recorded, if it has failed.
    pub fn failed_drills(&self) -> Vec<DrillResult> {
        let of_revisions = self.drills().iter().filter(|drill| drill.backup.is_none());
        let last: BTreeMap<_, _> = of_revisions.filter_map(|drill| Some((drill.revision?, drill))).collect();
        let failed =
            last.into_iter().filter(|(revision, drill)| drill.failure.is_some() && self.has_file_with(*revision));
        failed.map(|(_, drill)| drill.clone()).collect()
    }

    fn drills_since(&self, since: u64) -> &[DrillResult] {
        if since < self.drills_since {
            self.want(Want::Drills(since));
        }
        &self.drills
    }

    pub(super) fn set_drills(&mut self, since: u64, drills: Vec<DrillResult>) {
        // A drill of a revision names no backup, because it can also fail if only the changes are damaged. A later
        // result replaces an earlier one.
        let failures: BTreeMap<&str, bool> =
            drills.iter().filter_map(|drill| Some((drill.backup.as_deref()?, drill.failure.is_some()))).collect();
        for backup in &mut self.backups {
            backup.has_failed_drill = failures.get(backup.stored.name.as_str()) == Some(&true);
        }
        (self.drills_since, self.drills) = (since, drills);
    }

    /// Schedules the reading of the manifests of the newest `count` backups.
    pub fn want_manifests(&self, count: usize) {
        for backup in self.positions().rev().take(count) {
            self.manifest(backup);
        }
    }

    pub(super) fn manifest(&self, backup: usize) -> Option<&ManifestFacts> {
        let manifest = self.backups[backup].manifest.as_ref();
        if manifest.is_none() {
            self.want(Want::Manifest(backup));
        }
        manifest
    }

    /// Returns the id of the cluster that a backup is from.
    pub fn backup_cluster(&self, backup: usize) -> Option<&str> {
        known_cluster(&self.manifest_file(backup)?.cluster_id)
    }

    pub(super) fn continuity(&self, backup: usize) -> Option<&Continuity> {
        self.manifest_file(backup)?.continuity.as_deref()
    }

    pub(super) fn raft_index(&self, backup: usize) -> Option<u64> {
        Some(self.manifest_file(backup)?.raft_index).filter(|index| *index > 0)
    }

    pub(super) fn manifest_file(&self, backup: usize) -> Option<&StoredManifest> {
        match self.manifest(backup)? {
            ManifestFacts::Read(manifest) => Some(manifest),
            _ => None,
        }
    }

    /// Returns the error of a manifest or an archive that was refused.
    pub fn read_error(&self, backup: usize) -> Option<&Error> {
        match (&self.backups[backup].manifest, &self.backups[backup].readable) {
            (Some(ManifestFacts::Refused(error)), _) | (_, Some(Err(error))) => Some(error),
            _ => None,
        }
    }

    /// Returns why a backup is [`BackupProblem::NotRestorable`].
    pub fn failure(&self, backup: usize) -> Option<String> {
        self.backups[backup].flaw.as_ref().map(Error::to_string).or_else(|| self.last_drill(backup)?.failure.clone())
    }

    /// Returns the last drill of a backup, as far as the results were read.
    ///
    /// Of two drills that end in the same second, either can count as the last.
    pub fn last_drill(&self, backup: usize) -> Option<&DrillResult> {
        self.drills.iter().rfind(|drill| drill.backup.as_ref() == Some(&self.stored(backup).name))
    }

    /// Returns whether the repository has stored that a backup can't be restored.
    pub fn is_marked(&self, backup: usize) -> bool {
        self.backups[backup].has_failed_drill
    }

    /// Returns the corruption that this command has found in a backup.
    pub fn corruption(&self, backup: usize) -> Option<&Error> {
        self.backups[backup].flaw.as_ref().filter(|flaw| flaw.is_damage())
    }

    /// Returns what the name and the manifest of a backup say about its archive.
    pub fn expected(&self, backup: usize) -> Expected {
        let hashes = self.manifest_file(backup).map(|manifest| manifest.hashes.clone());
        Expected::new(&self.stored(backup).location, hashes.unwrap_or_default())
    }

    pub(super) fn set_manifest(&mut self, backup: usize, facts: ManifestFacts) {
        if let ManifestFacts::Read(manifest) = &facts {
            if let Some(entry) = &manifest.history {
                self.note_history(entry.history.name, entry.history.number);
            }
            self.backups[backup].stored.without_quorum |= manifest.without_quorum;
            self.backups[backup].stored.check = manifest.check;
            self.backups[backup].stored.keys_without_lease =
                manifest.continuity.as_deref().and_then(Continuity::lasting_count);
            self.backups[backup].stored.recipients.clone_from(&manifest.recipients);
            if manifest.check.is_some_and(|check| check.verdict == Verdict::Corrupt) {
                let defects = vec![Defect::new("member-corrupt", "the member has sent a corrupt database")];
                self.backups[backup].flaw =
                    Some(Error::Corrupt { path: self.stored(backup).location.to_path(), defects });
            }
            let named = Expected::new(&self.stored(backup).location, Hashes::default());
            if let Some(Err(error)) = manifest.revision.map(|found| named.check_revision(found, &manifest.member_id)) {
                self.backups[backup].flaw = Some(error);
            }
        }
        self.backups[backup].manifest = Some(facts);
    }

    pub(super) fn is_future(&self, time: u64) -> bool {
        super::is_future(time, self.now)
    }

    pub(super) fn is_incomplete(&self, backup: usize) -> bool {
        match self.manifest(backup) {
            Some(ManifestFacts::Read(manifest)) => self.stored(backup).size < manifest.archive_size,
            // A copy to a full disk leaves empty files.
            Some(ManifestFacts::Invalid) => true,
            _ => false,
        }
    }

    /// Returns whether the manifest of a backup can't be parsed.
    pub fn has_invalid_manifest(&self, backup: usize) -> bool {
        matches!(self.manifest(backup), Some(ManifestFacts::Invalid))
    }

    /// Returns whether a manifest contradicts its archive's size, its name or itself.
    pub fn has_doubtful_manifest(&self, backup: usize) -> bool {
        let cluster = self.entry(backup).map(|entry| entry.history.cluster_id.as_str());
        self.is_incomplete(backup) || self.corruption(backup).is_some() || differ(cluster, self.backup_cluster(backup))
    }

    /// Returns why a backup is not good.
    pub fn problem(&self, backup: usize) -> Option<BackupProblem> {
        let entry = &self.backups[backup];
        self.drills_since(entry.stored.created_at.saturating_sub(MAX_CLOCK_DIFFERENCE));
        if self.is_incomplete(backup) {
            Some(BackupProblem::Incomplete)
        } else if self.is_future(entry.stored.created_at) {
            Some(BackupProblem::FromFuture)
        } else if entry.has_failed_drill || entry.flaw.is_some() {
            Some(BackupProblem::NotRestorable)
        } else {
            self.read_error(backup).map(|_| BackupProblem::Unreadable)
        }
    }

    /// Returns whether a backup has no problem, and its archive can be read. A lifecycle rule of a bucket often moves
    /// only the archive to another storage class, because the manifest is too small.
    pub fn is_good(&self, backup: usize) -> bool {
        let is_good = self.problem(backup).is_none();
        if is_good && self.backups[backup].readable.is_none() {
            self.want(Want::Archive(backup));
        }
        is_good
    }

    /// Notes a manifest without an archive.
    pub fn add_orphan(&mut self, name: &str, created_at: u64) {
        // An older one is left from an interrupted deletion.
        if self.backups.last().is_none_or(|newest| newest.stored.created_at < created_at) {
            self.lost_backup = Some(name.to_owned());
        }
    }

    /// Returns a message if the newest backup has only its manifest.
    pub fn lost_backup(&self) -> Option<String> {
        let name = self.lost_backup.as_ref()?;
        Some(format!(
            "the archive of the newest backup is missing: copy it again, take a new backup, or delete its manifest {name}"
        ))
    }

    /// Returns a message for each pinned backup whose archive is gone.
    pub fn lost_pins(&self) -> impl Iterator<Item = String> {
        self.marks.iter().filter(|mark| mark.kind == MarkKind::Pin).map(|mark| {
            format!(
                "the archive of a pinned backup is missing: copy it again, or delete its pin {} with: {}",
                mark.file_name,
                command(format_args!("unpin {} {}", self.repository.quoted(), mark.backup_name()))
            )
        })
    }

    /// Returns the archives without a manifest, oldest first.
    pub fn unlisted(&self) -> &[StoredBackup] {
        &self.unlisted
    }

    /// Notes the archives without a manifest.
    pub fn add_unlisted(&mut self, archives: Vec<StoredBackup>) {
        self.unlisted = archives;
    }

    /// Returns warnings about files that are not listed, although they may be newer backups. An archive without a manifest
    /// counts only if it is at least `min_age` seconds old.
    pub fn remarks(&self, min_age: u64) -> Problems {
        let newest = self.backups.last().map_or_default(|newest| newest.stored.place());
        let is_lasting = self.unlisted.last().is_some_and(|archive| self.now.abs_diff(archive.created_at) >= min_age);
        let all = self.remarks.clone().and(self.warn_about_unlisted(newest, None).filter(|_| is_lasting));
        all.rename(ProblemId::OtherData, ProblemId::FilesUnlisted)
    }

    /// Returns a warning if an archive up to the time `at` has no manifest, and is later than a time and revision.
    pub fn warn_about_unlisted(&self, place: (u64, i64), at: Option<u64>) -> Option<Problem> {
        let is_wanted = |archive: &&StoredBackup| at.is_none_or(|at| archive.created_at <= at);
        let archive = self.unlisted.iter().rfind(is_wanted).filter(|archive| archive.place() > place)?;
        let is_running = self.now.abs_diff(archive.created_at) < MAX_BACKUP_TIME;
        let message = format!(
            "the newer archive {} does not count as a backup, because its manifest {}.json is missing. Copy the \
             manifest too, or pass the path of the archive instead of the repository",
            archive.location.quoted(),
            archive.name
        );
        Some(Problem::new(if is_running { ProblemId::FilesUnlisted } else { ProblemId::OtherData }, message))
    }

    /// Returns the marks of the backup with this name, except those for which a listed backup has a field.
    pub fn marks_of(&self, name: &str) -> impl Iterator<Item = &Mark> {
        self.marks.iter().filter(move |mark| mark.backup_name() == name)
    }

    /// Returns why a backup should not be restored.
    pub fn objection(&self, backup: usize) -> Option<&'static str> {
        match self.problem(backup)? {
            BackupProblem::Incomplete => Some("its archive or its manifest is incomplete"),
            // Its restore fails with the cause, unless a flag such as `--compact` gets around it.
            BackupProblem::NotRestorable if self.is_foreign() => self.skips_bad.then_some("it is corrupt"),
            BackupProblem::NotRestorable => match self.last_drill(backup) {
                Some(drill) if drill.failure.is_some() && drill.members > 0 => Some("its last test restore has failed"),
                _ => Some("it is corrupt"),
            },
            BackupProblem::FromFuture | BackupProblem::Unreadable => None,
        }
    }
}
