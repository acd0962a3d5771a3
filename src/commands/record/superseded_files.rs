//! Deletes the change files that a recorder has merged.
//!
//! A recorder has no private key. So it checks a merged file by reading it back, and comparing it with the bytes that it
//! has written. The files of other recorders are left to `prune`.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use super::{Notice, NoticeFunction};
use crate::base::problem::ProblemId;
use crate::repository::Repository;
use crate::repository::changes::ChangeFileName;

/// Time between two listings of the change files, and minimum age of a merged file. So a restore or another recorder has
/// at least this long to read a file that it has listed, even if the clock of a machine is wrong.
const LIST_INTERVAL: Duration = Duration::from_mins(10);

/// Time until the change files are listed again after a failed deletion. It is long, because files pile up if the
/// recorder has no right to delete, and each listing can then take seconds.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_hours(1);

/// Maximum number of superseded files that are deleted after each write, so that deleting does not delay the next
/// write.
const DELETIONS_PER_WRITE: usize = 4;

/// Maximum number of merged files whose small files wait for their deletion. Older ones are left to `prune`.
const MAX_MERGES: usize = 1000;

/// A merged file that this recorder has written.
pub(super) struct Merge {
    pub(super) name: ChangeFileName,
    /// Hash of the stored bytes.
    pub(super) hash: blake3::Hash,
    pub(super) written_at: Instant,
    /// The previous version of the merged file, and the small files after it.
    pub(super) replaced: Vec<ChangeFileName>,
}

/// Deletes superseded change files, a few at a time. Errors are ignored, because `prune` deletes the same files.
pub(super) struct Cleaner {
    next_list: Instant,
    /// Oldest first.
    merges: VecDeque<Merge>,
    /// Files whose replacement was checked, in the order in which they must be deleted.
    deletable: VecDeque<ChangeFileName>,
}

impl Cleaner {
    pub(super) fn new(now: Instant) -> Self {
        Self { next_list: now, merges: VecDeque::new(), deletable: VecDeque::new() }
    }

    pub(super) fn add(&mut self, merge: Merge) {
        if self.merges.len() >= MAX_MERGES {
            self.merges.pop_front();
        }
        self.merges.push_back(merge);
    }

    /// Deletes a few files that have been superseded for a while. Must be called after each written file.
    pub(super) fn delete_some(&mut self, repository: &Repository, now: Instant, notify: &NoticeFunction) {
        if now >= self.next_list && self.merges.front().is_some_and(|merge| now >= merge.written_at + LIST_INTERVAL) {
            self.next_list = now + LIST_INTERVAL;
            self.deletable = self.deletable(repository, now, notify).unwrap_or_default();
        }
        let count = self.deletable.len().min(DELETIONS_PER_WRITE);
        if self.deletable.drain(..count).any(|name| repository.changes().delete_files(&[name]).is_err()) {
            self.deletable.clear();
            self.next_list = now + PAUSE_AFTER_FAILURE;
        }
    }

    fn deletable(
        &mut self,
        repository: &Repository,
        now: Instant,
        notify: &NoticeFunction,
    ) -> Option<VecDeque<ChangeFileName>> {
        // A small file is not superseded if a second recorder continues it.
        let superseded = super::lookup::superseded(repository).ok()?;
        let listed: BTreeSet<_> = superseded.iter().collect();
        self.merges.retain(|merge| merge.replaced.iter().any(|name| listed.contains(name)));
        let (mut checked, mut intact_start) = (BTreeSet::<ChangeFileName>::new(), None);
        for merge in self.merges.iter().rev().filter(|merge| now >= merge.written_at + LIST_INTERVAL) {
            // A version of a merged file contains all earlier ones.
            let start = Some((merge.name.previous_id, merge.name.first_revision));
            if intact_start != start {
                let Ok(stored) = repository.changes().read_stored(&merge.name) else { continue };
                if blake3::hash(&stored) != merge.hash {
                    notify(
                        Notice::Warning(ProblemId::ChangesDamaged),
                        format!("{} is corrupt, so the files that it replaces are kept", merge.name),
                    );
                    continue;
                }
            }
            intact_start = start;
            checked.extend(&merge.replaced);
        }
        Some(superseded.iter().filter(|name| checked.contains(*name)).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;
    use std::sync::Arc;

    use super::*;
    use crate::storage::Location;

    const CONTENT: [u8; 40] = [7; 40];

    struct Bed {
        repository: tempfile::TempDir,
        cleaner: Cleaner,
        start: Instant,
        /// Files since the last merge.
        replaced: Vec<ChangeFileName>,
    }

    impl Bed {
        fn new() -> Self {
            let (repository, start) = (tempfile::tempdir().unwrap(), Instant::now());
            fs::create_dir(repository.path().join("changes")).unwrap();
            Self { repository, cleaner: Cleaner::new(start), start, replaced: Vec::new() }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.repository.path().join("changes").join(name)
        }

        fn write(&self, first: u32, last: u32) -> ChangeFileName {
            let time = "20261217T060000Z";
            let name = format!("{time}-{time}.r{first}-r{last}.{:016}-{last:016}.zst", first - 1);
            fs::write(self.path(&name), CONTENT).unwrap();
            ChangeFileName::parse_name(&name).unwrap()
        }

        /// Writes small files for some revisions, and then a merged file from revision 1 on.
        fn merge(&mut self, first: u32, last: u32, minutes: u64) -> PathBuf {
            let small: Vec<_> = (first..=last).map(|revision| self.write(revision, revision)).collect();
            let name = self.write(1, last);
            let replaced = [std::mem::replace(&mut self.replaced, vec![name]), small].concat();
            let written_at = self.start + Duration::from_mins(minutes);
            self.cleaner.add(Merge { name, hash: blake3::hash(&CONTENT), written_at, replaced });
            self.path(&name.to_string())
        }

        /// Runs the cleaner at some minutes, and returns the number of files that are left each time.
        fn clean<const N: usize>(&mut self, minutes: [u64; N]) -> [usize; N] {
            let repository = Repository::open(&Location::local(self.repository.path()));
            let notify: NoticeFunction = Arc::new(|_, _| ());
            minutes.map(|minutes| {
                self.cleaner.delete_some(&repository, self.start + Duration::from_mins(minutes), &notify);
                fs::read_dir(self.path("")).map_or(0, Iterator::count)
            })
        }
    }

    #[test]
    fn deletes_files_ten_minutes_after_their_merge() {
        let mut bed = Bed::new();
        bed.merge(1, 6, 0);
        bed.merge(7, 8, 5);
        assert_eq!(bed.clean([5, 10, 11, 12, 20]), [10, 6, 4, 4, 1]);

        // After a failure, the files are listed again one hour later.
        bed.merge(9, 13, 21);
        assert_eq!(bed.clean([31]), [3]);
        let (changes, outage) = (bed.repository.path().join("changes"), bed.repository.path().join("outage"));
        fs::rename(&changes, &outage).unwrap();
        fs::write(&changes, "").unwrap();
        assert_eq!(bed.clean([32]), [0]);
        fs::remove_file(&changes).unwrap();
        fs::rename(&outage, &changes).unwrap();
        assert_eq!(bed.clean([42, 92]), [3, 1]);
    }

    #[test]
    fn keeps_files_until_an_intact_merged_file_replaces_them() {
        for damaged in [&[][..], &CONTENT[1..], &[8; 40]] {
            let mut bed = Bed::new();
            fs::write(bed.merge(1, 2, 0), damaged).unwrap();
            assert_eq!(bed.clean([10, 20]), [3, 3]);

            bed.merge(3, 3, 20);
            assert_eq!(bed.clean([30]), [1]);
        }
    }

    #[test]
    fn keeps_the_files_of_other_recorders() {
        let mut bed = Bed::new();
        bed.merge(1, 2, 0);
        for (first, last) in [(3, 3), (4, 4), (3, 4)] {
            bed.write(first, last);
        }
        assert_eq!(bed.clean([10, 20, 30]), [4, 4, 4]);
    }
}
