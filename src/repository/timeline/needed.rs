//! Decides which files `prune` must keep, so that the kept backups lose none of their changes.

use std::collections::{BTreeSet, HashMap};

use super::bases::Fit;
use super::recording::Recording;
use super::{FileState, MAX_CLOCK_DIFFERENCE, Timeline};
use crate::repository::changes::{COMPARED_REVISIONS, ChangeFileList, ChangeFileName};

/// Minimum age in seconds of a merged file before the files that it replaces are deleted. A restore, or a recorder that
/// has just started, may have listed the files before the merged one existed.
const MIN_MERGED_AGE: u64 = 10 * 60;

impl Timeline {
    /// Returns the only base of the newest changes, if `kept` lacks it. A wrong clock can make it look old.
    pub fn needed_base(&self, kept: &BTreeSet<usize>) -> Option<usize> {
        let newest = *kept.iter().rfind(|backup| self.problem(**backup).is_none())?;
        let is_beyond = |recording: &&Recording| {
            recording.last.last_revision > self.stored(newest).revision
                && self.cluster(recording).is_some_and(|cluster| self.backup_cluster(newest) == Some(cluster))
        };
        let recording = self.recordings.iter().filter(is_beyond).max_by_key(|one| one.last.last_revision)?;
        let is_base = |backup: &usize| self.fit(*backup, recording) >= Fit::Equal && self.problem(*backup).is_none();
        let mut backups = self.backups_within(recording).into_iter().rev();
        (!backups.clone().filter(|backup| kept.contains(backup)).any(|backup| is_base(&backup)))
            .then(|| backups.find(is_base))?
    }

    /// Returns the change files that no kept backup needs, in the order in which they must be deleted. A kept backup
    /// needs the changes up to the next good backup.
    ///
    /// A file is kept if its times or its revisions are in this range. So no needed file is deleted if a clock was
    /// wrong, or if a file before it is damaged and can be copied again.
    pub fn unneeded_files(&self, kept: &BTreeSet<usize>) -> Vec<ChangeFileName> {
        if kept.is_empty() || self.files.is_empty() {
            return Vec::new();
        }
        let periods: Vec<_> = kept.iter().map(|backup| self.period(*backup)).collect();
        let mut needed = BTreeSet::new();
        for recording in &self.recordings {
            needed.extend(self.needed_in(recording, kept));
        }
        let is_needed = |file: &ChangeFileName| {
            periods.iter().any(|(start, end)| file.last_arrival >= *start && file.first_arrival <= *end)
        };
        needed.extend(self.files.keys().filter(|file| is_needed(file)));
        // The small files are the only copy if their merged file is damaged.
        let is_copy = |file: &ChangeFileName| {
            let is_in = |recording: &Recording| {
                recording.has_copy_of(file)
                    && recording.file_with(file.last_revision).is_some_and(|one| needed.contains(one))
            };
            self.chains.is_superseded(file) && self.recordings.iter().any(is_in)
        };
        let exists = |file: &&ChangeFileName| {
            !matches!(self.files.get(file).and_then(|entry| entry.state.as_ref()), Some(FileState::Gone))
        };
        let mut unneeded: Vec<_> =
            self.files.keys().filter(exists).filter(|file| !needed.contains(file) && !is_copy(file)).copied().collect();
        unneeded.sort_by_key(|file| (file.last_revision, std::cmp::Reverse(file.first_revision)));
        unneeded
    }

    /// Returns the time from a backup to the next good one of its cluster. Both ends allow for different clocks.
    fn period(&self, backup: usize) -> (u64, u64) {
        let next = (backup + 1..self.backups.len()).find(|next| self.ends_period(*next));
        let end = next.map_or(u64::MAX, |next| self.stored(next).created_at.saturating_add(MAX_CLOCK_DIFFERENCE));
        (self.stored(backup).created_at.saturating_sub(MAX_CLOCK_DIFFERENCE), end)
    }

    /// Returns whether the changes after a backup need no older one. A backup without a quorum can turn out to be stale.
    fn ends_period(&self, backup: usize) -> bool {
        !self.stored(backup).without_quorum && self.problem(backup).is_none()
    }

    fn needed_in(&self, recording: &Recording, kept: &BTreeSet<usize>) -> Vec<ChangeFileName> {
        let backups = self.backups_within(recording);
        let mut needed = Vec::new();
        for (position, &backup) in backups.iter().enumerate().filter(|(_, backup)| kept.contains(backup)) {
            let fit = self.fit(backup, recording);
            // A backup that belongs to another recording by its time is not in doubt.
            let is_taken = || self.recordings.iter().any(|other| self.fit(backup, other) == Fit::Timely);
            if fit == Fit::No || (fit == Fit::Doubtful && is_taken()) {
                continue;
            }
            let is_next = |next: &&usize| {
                self.stored(**next).revision > self.stored(backup).revision
                    && self.fit(**next, recording) >= fit.min(Fit::Equal)
                    && self.ends_period(**next)
            };
            let next = backups.iter().skip(position + 1).find(is_next);
            // A restore compares the last changes of the backup. The change after the next backup shows when the
            // revision before it ended.
            let last = next.map_or(i64::MAX, |next| self.stored(*next).revision + 1);
            needed.extend(recording.files_with(self.stored(backup).revision + 1 - COMPARED_REVISIONS, last));
        }
        needed
    }

    /// Returns the files whose changes are in a merged file that is whole and not new, in the order in which they must
    /// be deleted. Also returns how many files stay because their merged file can't be checked.
    pub fn superseded_files(&self) -> (Vec<ChangeFileName>, usize) {
        let mut smallest: HashMap<_, i64> = HashMap::new();
        for file in self.usable_files() {
            let first = smallest.entry(file.name.id).or_default();
            *first = file.name.first_revision.max(*first);
        }
        let is_merged =
            |file: &ChangeFileName| smallest.get(&file.id).is_some_and(|first| *first > file.first_revision);
        let is_old = |modified: u64| modified.saturating_add(MIN_MERGED_AGE) < self.now;
        let mut names: BTreeSet<_> = self
            .usable_files()
            .filter(|file| !is_merged(&file.name) || is_old(file.modified))
            .map(|file| file.name)
            .collect();
        let link = |names: &BTreeSet<ChangeFileName>| names.iter().copied().collect::<ChangeFileList>();
        let deletable = |list: &ChangeFileList| -> Vec<_> {
            let by_old: BTreeSet<_> = list.superseded_files().collect();
            self.chains.superseded_files().filter(|file| by_old.contains(file)).copied().collect()
        };
        let mut list = link(&names);
        let all = deletable(&list).len();
        let is_locked = |file: &&ChangeFileName| {
            is_merged(file) && self.header(file).is_none() && !self.is_unread(file) && !self.is_whole(file)
        };
        if list.iter().filter(is_locked).count() > 0 {
            // Older versions of a merged file have the same key.
            names.retain(|file| !is_merged(file) || self.is_whole(file));
            list = link(&names);
        }
        let checked = deletable(&list);
        let locked = all.saturating_sub(checked.len());
        (checked, locked)
    }
}
