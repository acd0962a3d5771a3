//! Recordings, which are change files without a gap, and the times at which their revisions arrived.

use super::{Holder, Timeline};
use crate::base::facts::known_cluster;
use crate::repository::changes::{
    ARRIVAL_STEP, COMPARED_REVISIONS, ChangeFileHeader, ChangeFileList, ChangeFileName, GapReason,
};

/// Milliseconds by which a later revision can have an earlier time, although no clock was set back. Names have only
/// seconds, and a recorder on another machine can continue a recording.
const CLOCK_JITTER: u64 = 2000;

/// The part of a header that the timeline keeps.
#[derive(Debug)]
pub struct FileFacts(Box<ChangeFileHeader>);

impl From<ChangeFileHeader> for FileFacts {
    fn from(header: ChangeFileHeader) -> Self {
        let ChangeFileHeader { cluster_id, first_revision, last_revision, arrivals, late, .. } = header;
        let kept = ChangeFileHeader { cluster_id, first_revision, last_revision, arrivals, late, ..Default::default() };
        Self(Box::new(kept))
    }
}

/// Changes of one cluster without a gap.
#[derive(Debug)]
pub(super) struct Recording {
    /// Oldest first. Two recorders can continue the same file. Then the files up to it are in both recordings.
    pub(super) files: Vec<ChangeFileName>,
    pub(super) first: ChangeFileName,
    pub(super) last: ChangeFileName,
    /// The first file that is in no later recording.
    pub(super) first_own: ChangeFileName,
    /// Why the recording does not continue an earlier one.
    pub(super) reason: GapReason,
    /// A file whose header was read.
    pub(super) read_file: Option<ChangeFileName>,
    /// The oldest backup whose time fits.
    pub(super) first_backup: Option<usize>,
}

impl Recording {
    /// Returns all recordings, sorted by their end.
    pub(super) fn find_all(chains: &ChangeFileList) -> Vec<Self> {
        let link = |own: &Vec<ChangeFileName>| {
            let (last, first_own) = (*own.first()?, *own.last()?);
            let mut files: Vec<_> = chains.ancestors(last).collect();
            files.reverse();
            let first = *files.first()?;
            let reason = chains.gap_before(&first);
            Some(Self { files, first, last, first_own, reason, read_file: None, first_backup: None })
        };
        chains.recordings().iter().rev().filter_map(link).collect()
    }

    /// Returns the highest revision that the cluster can have had when the recording began.
    pub(super) fn origin(&self) -> i64 {
        self.first.first_revision + COMPARED_REVISIONS - 1
    }

    pub(super) fn file_with(&self, revision: i64) -> Option<&ChangeFileName> {
        let position = self.files.partition_point(|file| file.last_revision < revision);
        self.files.get(position).filter(|file| file.contains(revision))
    }

    /// Returns whether the recording has all revisions of a file, and has received the last one at the same time.
    pub(super) fn has_copy_of(&self, file: &ChangeFileName) -> bool {
        let is_simultaneous = |copy: &ChangeFileName| {
            copy.first_arrival <= file.last_arrival + 1 && file.last_arrival <= copy.last_arrival + 1
        };
        self.file_with(file.first_revision).is_some() && self.file_with(file.last_revision).is_some_and(is_simultaneous)
    }

    /// Returns the files that contain any of these revisions.
    pub(super) fn files_with(&self, first: i64, last: i64) -> &[ChangeFileName] {
        let start = self.files.partition_point(|file| file.last_revision < first);
        let end = self.files.partition_point(|file| file.first_revision <= last);
        self.files.get(start..end).unwrap_or_default()
    }

    /// Returns the files with the last changes up to `revision`.
    pub(super) fn holder(&self, revision: i64) -> Holder {
        Holder::Files(self.files_with(revision + 1 - COMPARED_REVISIONS, revision).to_vec())
    }
}

/// Whole seconds for which a recording does not show the revision of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Doubt {
    pub(super) from: u64,
    pub(super) until: u64,
    /// The last revision that the cluster certainly had before `from`.
    pub(super) before: i64,
    /// The revision that the cluster had reached after `until`.
    pub(super) after: i64,
    pub(super) cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The changes were received after an interruption, so their times are unknown.
    ReceivedLate,
    /// The clock of the recorder was set back, so it was wrong before or after this.
    ClockSetBack,
}

impl Timeline {
    /// Returns the id of the recorded cluster, if a header can be read. All files of a recording have the same one.
    pub(super) fn recorded_cluster<'a>(&'a self, recording: &Recording) -> Option<&'a str> {
        if recording.read_file.is_none() {
            // If many files are damaged, more are read at a time, so that the search ends soon.
            for file in recording.files.iter().rev().take(1 + self.read_flaws) {
                self.header(file);
            }
        }
        known_cluster(&self.peek(&recording.read_file?)?.0.cluster_id)
    }

    /// Returns whether [`Self::recorded_cluster`] still waits for a file.
    pub(super) fn awaits_cluster(&self, recording: &Recording) -> bool {
        self.recorded_cluster(recording).is_none() && self.is_unread(&recording.last)
    }

    /// Returns the earliest and the latest time at which a revision can have arrived, in milliseconds.
    pub(super) fn arrival(&self, recording: &Recording, revision: i64) -> Option<(u64, u64)> {
        let file = recording.file_with(revision)?;
        let listed = self.peek(file).and_then(|FileFacts(header)| {
            header.arrivals.get(header.arrivals.partition_point(|(listed, _)| *listed <= revision).checked_sub(1)?)
        });
        Some(if let Some(&(listed, time)) = listed {
            (time, if listed == revision { time } else { time.saturating_add(ARRIVAL_STEP) })
        } else {
            let earliest = if revision == file.last_revision { file.last_arrival } else { file.first_arrival };
            let latest = if revision == file.first_revision { file.first_arrival } else { file.last_arrival };
            (earliest * 1000, latest * 1000 + 999)
        })
    }

    /// Returns the second in which a revision arrived.
    pub(super) fn arrival_second(&self, recording: &Recording, revision: i64) -> u64 {
        let Some(file) = recording.file_with(revision) else { return recording.first.first_arrival };
        if revision == file.last_revision {
            return file.last_arrival;
        }
        self.header(file);
        self.arrival(recording, revision).map_or(file.first_arrival, |(earliest, _)| earliest / 1000)
    }

    /// Returns the last revision that had arrived at a time. Returns `None` if no file began before this time.
    pub(super) fn revision_at(&self, recording: &Recording, at: u64) -> Option<i64> {
        let read = |position: usize| {
            let file = recording.files.get(position)?;
            Some((file, self.header(file).map(|facts| facts.0.revision_at(at.saturating_mul(1000)))))
        };
        // Only the events of an `Incr` file show when it began.
        let has_begun = |position| {
            let (file, revision) = read(position)?;
            revision.filter(|_| file.is_incr()).map(|revision| revision >= file.first_revision)
        };
        let mut position = recording.files.iter().rposition(|file| file.first_arrival < at)?;
        // The next header also shows whether the next revision came late.
        while has_begun(position + 1) == Some(true) {
            position += 1;
        }
        while position > 0 && has_begun(position) == Some(false) {
            position -= 1;
        }
        let (file, revision) = read(position)?;
        Some(revision.unwrap_or(file.last_revision))
    }

    /// Returns the time in milliseconds after which a revision was written, if it was received late.
    pub(super) fn written_after(&self, file: &ChangeFileName, revision: i64) -> Option<u64> {
        let mut late = self.header(file)?.0.late.iter();
        late.find(|late| (late.first..=late.last).contains(&revision)).map(|late| late.written_after)
    }

    /// Returns the doubts that the names and the known headers show, sorted by time.
    pub(super) fn doubts(&self, recording: &Recording) -> Vec<Doubt> {
        let mut doubts = self.clock_doubts(recording);
        for late in recording.files.iter().filter_map(|file| self.peek(file)).flat_map(|facts| &facts.0.late) {
            if late.last < recording.first.first_revision {
                continue;
            }
            // Names have only seconds, so the doubt would depend on which files were read.
            for revision in [late.first - 1, late.last] {
                recording.file_with(revision).map(|file| self.header(file));
            }
            let previous = self.arrival(recording, late.first - 1).map_or(0, |(earliest, _)| earliest);
            // If the recording ends before it has caught up, it says nothing about any later time.
            let end = self.arrival(recording, late.last).map_or(u64::MAX, |(_, latest)| latest.div_ceil(1000));
            let from = previous.max(late.written_after).div_ceil(1000);
            if from < end {
                let (before, after) = (late.first - 1, late.last);
                doubts.push(Doubt { from, until: end - 1, before, after, cause: Cause::ReceivedLate });
            }
        }
        doubts.sort_by_key(|doubt| (doubt.from, doubt.before));
        doubts.dedup();
        doubts
    }

    /// Returns a doubt for each time that the clock went back. Either it was ahead before, or it was behind afterwards.
    /// So the doubt begins at the last revision that is older on both clocks, and ends at the first newer one.
    pub(super) fn clock_doubts(&self, recording: &Recording) -> Vec<Doubt> {
        let points = self.points(recording);
        let (mut doubts, mut highest, mut position) = (Vec::new(), 0, 0);
        while let Some(&(revision, time)) = points.get(position) {
            position += 1;
            if time.saturating_add(CLOCK_JITTER) >= highest {
                highest = highest.max(time);
                continue;
            }
            // A time in the future was certainly wrong, so the times after it are not in doubt.
            if self.is_future(highest / 1000) {
                highest = time;
            }
            let (earlier, later) = points.split_at(position - 1);
            let behind = later.iter().take_while(|(_, later)| *later < highest).count();
            let lowest = later.iter().take(behind).map(|(_, time)| *time).fold(time, u64::min);
            let older = earlier.iter().rfind(|(_, earlier)| *earlier <= lowest);
            let (before, from) = older.copied().unwrap_or((recording.first.first_revision - 1, 0));
            let (after, until) = later.get(behind).copied().unwrap_or((recording.last.last_revision, highest));
            let (from, until) = (from.div_ceil(1000), until / 1000);
            doubts.push(Doubt { from, until, before, after: after.max(revision), cause: Cause::ClockSetBack });
            position += behind.saturating_sub(1);
        }
        doubts
    }

    /// Returns revisions and their arrivals in milliseconds, sorted by revision.
    fn points(&self, recording: &Recording) -> Vec<(i64, u64)> {
        let mut points = Vec::new();
        for file in &recording.files {
            match self.peek(file) {
                Some(FileFacts(header)) if file.is_incr() => {
                    points.extend(header.arrivals.iter().filter(|(revision, _)| file.contains(*revision)));
                    continue;
                }
                Some(FileFacts(header)) => points.extend(&header.arrivals),
                None => points.push((file.first_revision, file.first_arrival * 1000)),
            }
            // The revision before the next listed one arrived at most `ARRIVAL_STEP` after the last listed one.
            let in_same_second = points.last().map(|(_, time)| *time).filter(|time| time / 1000 == file.last_arrival);
            points.push((file.last_revision, in_same_second.unwrap_or(file.last_arrival * 1000)));
        }
        points
    }

    /// Returns whether the last revision has an earlier time than another one, so that its time is not certain.
    pub(super) fn ends_behind(&self, recording: &Recording) -> bool {
        self.clock_doubts(recording).iter().any(|doubt| doubt.until > recording.last.last_arrival)
    }
}
