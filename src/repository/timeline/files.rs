//! Decides which backups are the last with an included file or a needed key, and reports that as states.

use std::collections::BTreeMap;

use super::{State, Timeline};
use crate::base::option::INCLUDE;
use crate::base::warning::WarningId;
use crate::repository::inventory::{Files, Gap, MAX_MACHINES};
use crate::repository::marks::{HoldReason, Mark, MarkKind};

/// Number of backups among which the newest checked one is searched.
const MAX_UNCHECKED: usize = 100;

impl Timeline {
    /// Returns the backups whose marks for their files still count, newest first. Their number has no limit, because
    /// each has something that no other one has.
    pub(super) fn file_holds(&self) -> Vec<(usize, HoldReason, Gap)> {
        let marked = Mark::file_holds(&self.marks).into_iter();
        let marked: BTreeMap<_, _> =
            marked.filter_map(|(name, reason)| Some((self.find_backup(name)?, reason))).collect();
        if marked.is_empty() {
            return Vec::new();
        }
        let mut staying: Vec<_> = self.newest_with_quorum().into_iter().chain(self.newest_checked()).collect();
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
    pub(super) fn dropped_files(&self) -> Vec<State> {
        let holds = self.file_holds().into_iter();
        let holds =
            holds.filter_map(|(backup, reason, gap)| Some((self.stored(backup), reason, gap.describe_files()?)));
        let reported = holds.enumerate().filter(|(newer, (stored, reason, _))| {
            !stored.pinned && (*reason == HoldReason::FilesDropped || *newer >= MAX_MACHINES)
        });
        let states = reported.map(|(_, (stored, _, files))| {
            let (name, repository) = (&stored.name, self.repository.quoted());
            let message = format!(
                "{name} is the last backup with {files}, so 'prune' keeps it. To see which, run 'dcos-etcdctl files' on \
                 it and on the newest backup, and then correct {INCLUDE}. If you no longer need its files, release it \
                 with 'dcos-etcdctl unpin {repository} {name}'. To keep it, and go on without these files"
            );
            self.state(WarningId::FilesDropped, name, stored.created_at, &message)
        });
        states.collect()
    }

    /// A job that includes no configuration has no such state, because its operator keeps the keys elsewhere.
    pub(super) fn missing_keys(&self) -> Vec<State> {
        // Only encrypted backups include files, so other repositories need no request.
        let may_have_files = self.positions().any(|backup| self.stored(backup).encrypted);
        let Some(newest) = may_have_files.then(|| self.newest_checked()).flatten() else { return Vec::new() };
        let Some(keys) = self.files(newest).and_then(|files| files.inventory?.config_keys()) else { return Vec::new() };
        let describe = |(key, since): (&String, &u64)| {
            let has_key = |backup: &usize| {
                self.files(*backup).and_then(|files| files.inventory?.config_keys()).is_some_and(|old| old.has(key))
            };
            let held = self.file_holds().into_iter().map(|(backup, ..)| backup).find(has_key);
            let held = held.map(|held| format!(" The backup {} has the key, and is kept.", self.stored(held).name));
            let message = format!(
                "the encryption configuration in the backup {} can't open the values of the key {key}: it lacks that \
                 key, has another secret for it, or is invalid. After a total loss, they would be unreadable.{} Put \
                 the key back into that file, or give {INCLUDE} the file that the API server uses. If these values are lost or not needed",
                self.stored(newest).name,
                held.unwrap_or_default()
            );
            self.state(WarningId::KeyMissing, key, *since, &message)
        };
        keys.lacks.iter().map(describe).collect()
    }

    /// Returns the newest good backup with a quorum whose database was checked, or is of a release without that check.
    fn newest_checked(&self) -> Option<usize> {
        self.newest_first(None).into_iter().take(MAX_UNCHECKED).find(|backup| {
            let (is_good, stored) = (self.problem(*backup).is_none(), self.stored(*backup));
            is_good && !stored.without_quorum && stored.check.is_none_or(|check| check.revision.is_some())
        })
    }

    fn files(&self, backup: usize) -> Option<Files<'_>> {
        Some(self.manifest_file(backup)?.files())
    }
}
