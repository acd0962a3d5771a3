//! Follows the time until which all changes are in the repository. Does no I/O, and reads no clock.

use std::collections::VecDeque;

/// The revisions that a recorder has received, and that are not written yet.
#[derive(Debug, Default)]
pub(super) struct SavedTime {
    /// Number of the recording. Revisions of different recordings can't be compared.
    recording: u64,
    /// Each revision with the last Unix time in milliseconds until which it covers all changes, oldest first.
    unwritten: VecDeque<(i64, u64)>,
}

impl SavedTime {
    /// Notes that the revisions up to `revision` have all changes until `unix_millis`.
    pub(super) fn add(&mut self, recording: u64, revision: i64, unix_millis: u64) {
        if std::mem::replace(&mut self.recording, recording) != recording {
            self.unwritten.clear();
        }
        // An idle cluster stays at its revision, and discarded revisions are received again.
        while self.unwritten.pop_back_if(|(later, _)| *later >= revision).is_some() {}
        self.unwritten.push_back((revision, unix_millis));
    }

    /// Returns the time until which all changes are saved, if the revisions up to `written` have advanced it.
    pub(super) fn advance(&mut self, written: i64) -> Option<u64> {
        let count = self.unwritten.partition_point(|(revision, _)| *revision <= written);
        self.unwritten.drain(..count).next_back().map(|(_, unix_millis)| unix_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advances_only_as_far_as_the_written_revisions() {
        let mut time = SavedTime::default();
        for (revision, unix_millis) in [(5, 1000), (5, 2000), (7, 3000), (9, 4000)] {
            time.add(0, revision, unix_millis);
        }

        assert_eq!([4, 6, 6, 9].map(|written| time.advance(written)), [None, Some(2000), None, Some(4000)]);
    }

    #[test]
    fn a_new_recording_does_not_save_the_revisions_of_the_last_one() {
        let mut time = SavedTime::default();
        time.add(0, 5, 1000);
        time.add(1, 9, 2000);

        assert_eq!(time.advance(8), None);
    }
}
