//! Decides which backups are the last with an included file or a needed key, and reports that as states.

use std::collections::BTreeMap;

use super::{Among, Health};
use crate::repository::Danger;
use crate::repository::inventory::{Files, Gap, MAX_MACHINES};
use crate::repository::marks::{HoldReason, Mark, MarkKind};

/// Number of backups among which the newest checked one is searched.
const MAX_UNCHECKED: usize = 100;

impl Health<'_> {
    /// Returns the backups whose marks for their files still count, newest first. Their number has no limit, because
    /// each has something that no other one has.
    pub(super) fn file_holds(&self) -> Vec<(usize, HoldReason, Gap)> {
        let marked = Mark::file_holds(&self.marks).into_iter();
        let marked: BTreeMap<_, _> =
            marked.filter_map(|(name, reason)| Some((self.find_backup(name)?, reason))).collect();
        if marked.is_empty() {
            return Vec::new();
        }
        let mut staying: Vec<_> = self.newest(Among::GoodWithQuorum).into_iter().chain(self.newest_checked()).collect();
        let mut holds = Vec::new();
        for (backup, reason) in marked.into_iter().rev() {
            // Nothing can replace a backup whose manifest can't be read.
            let gap = self.files(backup).map_or(Some(Gap::default()), |old| {
                let later = staying.iter().filter(|later| **later > backup).filter_map(|later| self.files(*later));
                // A database that was not checked may be of no use, so it ends no hold.
                let is_proven = |new: &Files<'_>| new.is_checked() || new.summary.is_none() || !old.is_checked();
                let later: Vec<_> = later.filter(is_proven).collect();
                old.gap(&later).or_else(|| old.lost_key(&later).filter(|_| reason == HoldReason::FilesDropped))
            });
            let Some(gap) = gap else { continue };
            holds.push((backup, reason, gap));
            staying.extend(self.problem(backup).is_none().then_some(backup));
        }
        holds
    }

    /// Returns the marks for files that have ceased to count. They would count again after a later hold is released.
    pub fn replaced_file_marks(&self) -> Vec<Mark> {
        let holds = self.file_holds();
        let is_replaced = |mark: &&Mark| {
            matches!(mark.kind, MarkKind::Held(reason) if reason.is_for_files())
                && holds.iter().all(|(held, ..)| self.stored(*held).name != mark.backup_name())
        };
        self.marks.iter().filter(is_replaced).cloned().collect()
    }

    /// More holds for other files than a cluster has masters are reported too, because they could fill the disk.
    pub(super) fn dropped_files(&self) -> Vec<Danger> {
        let holds = self.file_holds().into_iter().filter(|(.., gap)| gap.describe_files().is_some());
        let reported = holds.enumerate().filter_map(|(newer, (backup, reason, gap))| {
            let (stored, is_same_job) = (self.stored(backup), reason == HoldReason::FilesDropped);
            let is_reported = !stored.pinned && (is_same_job || newer >= MAX_MACHINES);
            is_reported.then(|| Danger::FilesDropped {
                held: stored.into(),
                gap,
                is_same_job,
                repository: self.repository.clone(),
            })
        });
        reported.collect()
    }

    /// A job that includes no configuration has no such state, because its operator keeps the keys elsewhere.
    pub(super) fn missing_keys(&self) -> Vec<Danger> {
        // Only encrypted backups include files, so other repositories need no request.
        let may_have_files = self.positions().any(|backup| self.stored(backup).encrypted);
        let Some(newest) = may_have_files.then(|| self.newest_checked()).flatten() else { return Vec::new() };
        let Some(keys) = self.files(newest).and_then(|files| files.inventory?.config_keys()) else { return Vec::new() };
        let describe = |(key, since): (&String, &u64)| {
            let has_key = |backup: &usize| {
                self.files(*backup).and_then(|files| files.inventory?.config_keys()).is_some_and(|old| old.has(key))
            };
            let held = self.file_holds().into_iter().map(|(backup, ..)| backup).find(has_key);
            let held = held.map(|held| self.stored(held).name.clone());
            Danger::KeyMissing { backup: self.stored(newest).name.clone(), key: key.clone(), since: *since, held }
        };
        keys.lacks.iter().map(describe).collect()
    }

    /// Returns the newest good backup with a quorum whose database was checked, or is of a release without that check.
    fn newest_checked(&self) -> Option<usize> {
        let first = self.backups.len().saturating_sub(MAX_UNCHECKED);
        self.newest_of(|backup| {
            let (is_good, stored) = (backup >= first && self.problem(backup).is_none(), self.stored(backup));
            is_good && !stored.without_quorum && stored.check.is_none_or(|check| check.revision.is_some())
        })
    }

    fn files(&self, backup: usize) -> Option<Files<'_>> {
        Some(self.manifest_file(backup)?.files())
    }
}
