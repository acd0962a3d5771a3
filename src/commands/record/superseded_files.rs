//! Deletes change files whose changes are also in a merged file.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use crate::repository::changes::{ChangeFileName, ChangeLog};

/// Time between two listings of the change files. A file is deleted only if two consecutive listings show it as
/// superseded. So a restore or another recorder has at least this long to read a file that it has listed, even if the
/// clock of a machine is wrong.
const LIST_INTERVAL: Duration = Duration::from_mins(10);

/// Time until the change files are listed again after a failed deletion. It is long, because files pile up if the
/// recorder has no right to delete, and each listing can then take seconds.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_hours(1);

/// Maximum number of superseded files that are deleted after each write, so that deleting does not delay the next
/// write.
const DELETIONS_PER_WRITTEN_FILE: usize = 4;

/// Deletes superseded change files, a few at a time. Errors are ignored, because `prune` deletes the same files.
pub(super) struct SupersededFileCleaner {
    next_list: Instant,
    /// The files that were superseded in the last list.
    superseded: BTreeSet<ChangeFileName>,
    /// The files that were superseded in the last two lists, in the order in which they must be deleted.
    deletable: VecDeque<ChangeFileName>,
}

impl SupersededFileCleaner {
    pub(super) fn new(now: Instant) -> Self {
        Self { next_list: now, superseded: BTreeSet::new(), deletable: VecDeque::new() }
    }

    /// Deletes a few files that have been superseded for a while. Must be called after each written file.
    pub(super) fn delete_some_files(&mut self, change_log: &ChangeLog, now: Instant) {
        if now >= self.next_list {
            self.next_list = now + LIST_INTERVAL;
            if let Ok(files) = change_log.list_files() {
                let was_superseded = |file: &&ChangeFileName| self.superseded.contains(*file);
                self.deletable = files.superseded_files().filter(was_superseded).copied().collect();
                self.superseded = files.superseded_files().copied().collect();
            }
        }
        let count = self.deletable.len().min(DELETIONS_PER_WRITTEN_FILE);
        if self.deletable.drain(..count).any(|name| change_log.delete_file(&name).is_err()) {
            self.deletable.clear();
            self.next_list = now + PAUSE_AFTER_FAILURE;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;
    use crate::storage::Location;

    #[test]
    fn deletes_files_superseded_in_two_lists() {
        let repository = tempfile::tempdir().unwrap();
        let changes = repository.path().join("changes");
        fs::create_dir(&changes).unwrap();
        let add_file = |first: u32, last: u32, previous_id: u32| {
            let time = "20261217T060000Z";
            let name = format!("{time}-{time}.r{first}-r{last}.{previous_id:016}-{last:016}.zst");
            File::create(changes.join(name)).unwrap();
        };
        let change_log = ChangeLog::open(&Location::local(repository.path()));
        let start = Instant::now();
        let mut cleaner = SupersededFileCleaner::new(start);
        // Lets the recorder write a file after some minutes, and returns the number of files that are left.
        let mut clean_after_minutes = |minutes| {
            cleaner.delete_some_files(&change_log, start + Duration::from_mins(minutes));
            fs::read_dir(&changes).map_or(0, Iterator::count)
        };
        (1..=8).for_each(|revision| add_file(revision, revision, revision - 1));
        add_file(1, 6, 0);
        assert_eq!([0, 5].map(&mut clean_after_minutes), [9, 9]);
        add_file(1, 8, 0);

        // Only the files up to revision 6 were already superseded in the last list, so only they are deleted.
        assert_eq!([10, 11, 12].map(&mut clean_after_minutes), [6, 4, 4]);
        assert_eq!([21, 22].map(&mut clean_after_minutes), [1, 1]);

        // After a failure, the files are listed again one hour later.
        (9..=13).for_each(|revision| add_file(revision, revision, revision - 1));
        add_file(1, 13, 0);
        assert_eq!([31, 41].map(&mut clean_after_minutes), [7, 3]);
        let outage = repository.path().join("outage");
        fs::rename(&changes, &outage).unwrap();
        File::create(&changes).unwrap();
        assert_eq!(clean_after_minutes(42), 0);
        fs::remove_file(&changes).unwrap();
        fs::rename(&outage, &changes).unwrap();
        assert_eq!([52, 102].map(&mut clean_after_minutes), [3, 1]);
    }
}
