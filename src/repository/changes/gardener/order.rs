//! Orders Gardener's files by their names.
//!
//! Gardener restores the highest revision, and uses the time only among equal ones. The two orders differ where a `Full`
//! has a lower revision than an earlier file. Such a fall has one of these causes:
//!
//! - Gardener's compaction has built the `Full` from older files, while the cluster went on.
//! - The cluster was restored, or has started without its data. Then the next `Incr` repeats revisions.

use super::{EMPTY_REVISION, Name};

/// A `Full` with a lower revision than an earlier file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fall {
    /// The `Full`.
    pub full: Name,
    /// The highest revision before it.
    pub highest: i64,
    /// True if the next `Incr` repeats revisions, so that a new history begins. False if no `Incr` follows.
    pub repeats: bool,
    /// True if the cluster is empty, or if there are earlier `Full` files and all have higher revisions.
    pub is_below_all: bool,
}

/// The names of all files of a directory.
#[derive(Debug, Default)]
pub struct Order {
    /// Sorted by [`Name::place`].
    files: Vec<Name>,
    falls: Vec<Fall>,
}

impl Order {
    /// Finds the falls among these files.
    pub fn new(files: impl IntoIterator<Item = Name>) -> Self {
        let mut files: Vec<_> = files.into_iter().filter(|file| file.last_revision >= EMPTY_REVISION).collect();
        files.sort_by_key(Name::place);
        let (mut falls, mut open) = (Vec::new(), None::<Fall>);
        let (mut highest, mut last_full, mut lowest_full) = (0, 0, None::<i64>);
        for file in &files {
            let revision = file.last_revision;
            if file.is_full {
                if revision < highest && (open.is_none() || revision < last_full) {
                    let is_below_all =
                        revision == EMPTY_REVISION || lowest_full.is_some_and(|lowest| revision < lowest);
                    falls.extend(open.replace(Fall { full: *file, highest, repeats: false, is_below_all }));
                }
                (last_full, lowest_full) = (revision, Some(lowest_full.unwrap_or(revision).min(revision)));
            } else if let Some(fall) = open.take().filter(|fall| file.first_revision <= fall.highest) {
                falls.push(Fall { repeats: true, ..fall });
                (highest, lowest_full) = (last_full, Some(fall.full.last_revision));
            }
            highest = highest.max(revision);
        }
        falls.extend(open);
        Self { files, falls }
    }

    /// Returns the falls after which no `Incr` continues the earlier files, oldest first.
    pub fn falls(&self) -> &[Fall] {
        &self.falls
    }

    /// Returns the number of new histories up to a file.
    pub fn history(&self, file: &Name) -> usize {
        self.falls.iter().filter(|fall| fall.repeats && fall.full.place() <= file.place()).count()
    }

    /// Returns the time of the first earlier file of its history that has a higher revision than a `Full`.
    pub fn passed_at(&self, full: &Name) -> Option<u64> {
        let history = self.history(full);
        let mut earlier = self.files.iter().take_while(|file| file.place() < full.place());
        let found = earlier.find(|file| file.last_revision > full.last_revision && self.history(file) == history);
        found.map(|file| file.written_at)
    }

    /// Returns the time at which the cluster has started without its data, if it has not reached its old revision since.
    /// Gardener restores none of the files from then on.
    pub fn emptied_at(&self) -> Option<u64> {
        let is_behind = |fall: &&Fall| {
            let mut later = self.files.iter().rev().take_while(|file| file.place() >= fall.full.place());
            fall.repeats && fall.is_below_all && later.all(|file| file.last_revision < fall.highest)
        };
        self.falls.iter().find(is_behind).map(|fall| fall.full.written_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files are written at the times 0, 1 and so on. A first revision of 0 stands for a `Full`.
    fn order(files: &[(i64, i64)]) -> Order {
        Order::new((0..).zip(files).map(|(written_at, &(first_revision, last_revision))| Name {
            is_full: first_revision == 0,
            first_revision,
            last_revision,
            written_at,
        }))
    }

    #[test]
    fn only_the_next_incr_shows_the_cause_of_a_fall() {
        let falls = |later: &[(i64, i64)]| -> Vec<_> {
            let order = order(&[&[(0, 4), (5, 7), (8, 10)], later].concat());
            order.falls().iter().map(|fall| (fall.full.last_revision, fall.repeats, fall.is_below_all)).collect()
        };
        assert_eq!(falls(&[(0, 7), (11, 12)]), []);
        assert_eq!(falls(&[(0, 7), (0, 12), (13, 14)]), []);
        assert_eq!(falls(&[(0, 7)]), [(7, false, false)]);
        assert_eq!(falls(&[(0, 7), (8, 9)]), [(7, true, false)]);
        assert_eq!(falls(&[(0, 7), (0, 1), (0, 3), (4, 5)]), [(7, false, false), (1, true, true)]);
    }

    #[test]
    fn an_emptied_cluster_counts_once_it_has_its_old_revision() {
        assert_eq!(order(&[(0, 4), (5, 10), (0, 1), (2, 9)]).emptied_at(), Some(2));
        assert_eq!(order(&[(0, 4), (5, 10), (0, 1), (2, 10)]).emptied_at(), None);
        assert_eq!(order(&[(0, 4), (5, 10), (0, 4), (5, 6)]).emptied_at(), None);
    }
}
