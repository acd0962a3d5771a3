//! Links `Incr` files to recordings, by their names.
//!
//! Our own change files name the file before them. Gardener's names have only revisions and the time of writing, so the
//! links follow from these:
//!
//! - A file continues the one that ends before its first revision, or else one that it overlaps.
//! - A file without either begins a recording. This is normal after a `Full`, because Gardener then drops the events that
//!   it has not written yet. Anywhere else, a file is missing.
//! - No link crosses the start of a new history, see [`Order`].
//!
//! All events of a file arrived after the file before it was written. So this time counts as its first arrival.

use std::collections::BTreeMap;

use super::{Name, Order};
use crate::repository::changes::{ChangeFileId, ChangeFileName, GapReason};

/// Returns a name for each `Incr` among `files`, with its position.
pub(super) fn link(files: &[Name]) -> Vec<(usize, ChangeFileName)> {
    let order = Order::new(files.iter().copied());
    let mut files: Vec<_> = files.iter().copied().enumerate().collect();
    files.sort_by_key(|(_, file)| file.place());
    let (mut linked, mut reason) = (Vec::new(), GapReason::RecorderStarted);
    for history in files.chunk_by(|(_, a), (_, b)| order.history(a) == order.history(b)) {
        linked.extend(link_history(history, std::mem::replace(&mut reason, GapReason::ClusterRestored)));
    }
    linked
}

/// Links the files between two restores. `reason` is why the first recording begins.
fn link_history(files: &[(usize, Name)], mut reason: GapReason) -> Vec<(usize, ChangeFileName)> {
    let (fulls, mut incrs): (Vec<_>, Vec<_>) = files.iter().copied().partition(|(_, file)| file.is_full);
    // The clocks of the members can differ, so the revisions decide the order.
    incrs.sort_by_key(|(_, file)| file.last_revision);
    let mut by_end: BTreeMap<i64, ChangeFileName> = BTreeMap::new();
    let link_file = |(position, file): (usize, Name)| {
        let (first, last) = (file.first_revision, file.last_revision);
        let overlapped = || by_end.range(first..last).next_back().map(|(_, earlier)| earlier);
        let previous = by_end.get(&(first - 1)).or_else(|| overlapped().filter(|one| one.first_revision <= first));
        let bases = fulls.iter().filter(|(_, full)| (first - 1..=last).contains(&full.last_revision));
        let (previous_id, first_revision, since) = match (previous, bases.map(|(_, full)| full.written_at).min()) {
            (Some(previous), _) => (previous.id, previous.last_revision + 1, previous.last_arrival),
            (None, Some(since)) => (std::mem::replace(&mut reason, GapReason::RecorderStarted).into(), first, since),
            (None, None) => (GapReason::FilesDeleted.into(), first, file.written_at),
        };
        let name = ChangeFileName {
            last_arrival: file.written_at,
            first_arrival: since.min(file.written_at),
            first_revision,
            last_revision: last,
            previous_id,
            id: ChangeFileId::numbered(position),
            is_encrypted: false,
            incr_from: Some(first),
        };
        by_end.insert(last, name);
        (position, name)
    };
    incrs.into_iter().map(link_file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::changes::ChangeFileList;
    use GapReason::{ClusterRestored, FilesDeleted, RecorderStarted};

    /// Returns the reason and the revisions of the files of each recording. The files are written one after the other. A
    /// first revision of 0 stands for a `Full`.
    fn recordings(files: &[(i64, i64)]) -> Vec<(GapReason, Vec<(i64, i64)>)> {
        let name = |(written_at, &(first_revision, last_revision))| Name {
            is_full: first_revision == 0,
            first_revision,
            last_revision,
            written_at,
        };
        let names: Vec<_> = (100..).zip(files).map(name).collect();
        let list: ChangeFileList = link(&names).into_iter().map(|(_, name)| name).collect();
        let describe = |own: &Vec<ChangeFileName>| {
            let files: Vec<_> = list.ancestors(own[0]).collect();
            let revisions = files.iter().rev().map(|file| (file.first_revision, file.last_revision));
            (list.gap_before(files.last().unwrap()), revisions.collect())
        };
        list.recordings().iter().rev().map(describe).collect()
    }

    #[test]
    fn links_files_across_a_full_that_drops_no_event() {
        let expected = [(RecorderStarted, vec![(5, 7), (8, 10), (11, 12)])];
        assert_eq!(recordings(&[(0, 4), (5, 7), (0, 7), (8, 10), (11, 12)]), expected);
        // This `Full` was built from the older files.
        assert_eq!(recordings(&[(0, 4), (5, 7), (8, 10), (0, 7), (11, 12)]), expected);
        // The clock was set back.
        assert_eq!(recordings(&[(0, 4), (5, 7), (11, 12), (8, 10)]), expected);
    }

    #[test]
    fn only_a_full_explains_a_gap() {
        let found = recordings(&[(0, 4), (5, 7), (0, 9), (10, 11), (14, 15)]);
        let expected =
            [(RecorderStarted, vec![(5, 7)]), (RecorderStarted, vec![(10, 11)]), (FilesDeleted, vec![(14, 15)])];
        assert_eq!(found, expected);
    }

    #[test]
    fn never_links_across_a_restore() {
        let old = (RecorderStarted, vec![(5, 7), (8, 10)]);
        let found = recordings(&[(0, 4), (5, 7), (8, 10), (0, 7), (8, 9), (10, 10), (11, 12)]);
        assert_eq!(found, [old.clone(), (ClusterRestored, vec![(8, 9), (10, 10), (11, 12)])]);
        let found = recordings(&[(0, 4), (5, 7), (8, 10), (0, 5), (8, 9)]);
        assert_eq!(found, [old, (FilesDeleted, vec![(8, 9)])]);
    }

    #[test]
    fn an_overlapping_file_adds_only_its_new_revisions() {
        assert_eq!(recordings(&[(0, 1), (2, 8), (7, 10)]), [(RecorderStarted, vec![(2, 8), (9, 10)])]);
    }
}
