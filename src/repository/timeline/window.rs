//! Finds the change files of a span of time, and the changes that they lack. Only the names of the files are used.

use super::Timeline;
use super::recording::Recording;
use crate::base::clock::format_rfc3339;
use crate::repository::changes::{ChangeFileId, ChangeFileName, GapReason};

const NEW_BACKUP: &str = ". For those that etcd still has, run 'dcos-etcdctl backup FILE' now, and pass that file";

/// Seconds after its last status for which a recorder counts as running. It writes one every minute.
const MAX_STATUS_AGE: u64 = 120;

/// Seconds and revisions. All bounds are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// First second, as Unix time.
    pub since: u64,
    /// Last second.
    pub until: u64,
    /// First revision.
    pub first: i64,
    /// Last revision.
    pub last: i64,
}

impl Window {
    /// All changes.
    pub const ALL: Self = Self { since: 0, until: u64::MAX, first: 0, last: i64::MAX };

    /// Returns whether a time limits the window.
    pub fn has_time(self) -> bool {
        (self.since, self.until) != (Self::ALL.since, Self::ALL.until)
    }

    fn meets_times(self, a: u64, b: u64) -> bool {
        self.since <= a.max(b) && a.min(b) <= self.until
    }

    fn meets_revisions(self, first: i64, last: i64) -> bool {
        self.first <= last && first <= self.last
    }

    fn meets(self, file: &ChangeFileName) -> bool {
        self.meets_times(file.first_arrival, file.last_arrival)
            && self.meets_revisions(file.first_revision, file.last_revision)
    }
}

/// The files of one recording that have changes of a [`Window`].
#[derive(Debug, Clone)]
pub struct Excerpt {
    /// Id of the last file of the recording.
    pub recording: ChangeFileId,
    /// Why the recording does not continue an earlier one.
    pub reason: GapReason,
    /// Oldest first.
    pub files: Vec<ChangeFileName>,
    /// The files after the window. They can begin with changes of the window that were received late.
    pub later: Vec<ChangeFileName>,
}

impl Timeline {
    fn recordings_by_start(&self) -> Vec<&Recording> {
        let mut recordings: Vec<_> = self.recordings.iter().collect();
        recordings.sort_by_key(|one| (one.first_own.first_arrival, one.first_own.first_revision));
        recordings
    }

    /// Returns the usable files of a window, oldest recording first. Two recordings can have the same changes.
    pub fn excerpts(&self, window: Window) -> Vec<Excerpt> {
        let cut = |recording: &Recording| {
            let own = recording.files_with(recording.first_own.first_revision.max(window.first), window.last);
            let begun = own.iter().rposition(|file| file.first_arrival <= window.until);
            Excerpt {
                recording: recording.last.id,
                reason: self.chains.gap_before(&recording.first_own),
                files: own.iter().copied().filter(|file| window.meets(file)).collect(),
                later: begun.map_or_else(Vec::new, |begun| own[begun + 1..].to_vec()),
            }
        };
        self.recordings_by_start().into_iter().map(cut).collect()
    }

    /// Returns the size of a change file in bytes.
    pub fn file_size(&self, file: &ChangeFileName) -> u64 {
        self.files.get(file).map_or(0, |entry| entry.listed.size)
    }

    /// Returns a message for each file of a window that can't be used, and whether good files have its changes.
    pub fn flaws_in(&self, window: Window) -> Vec<(String, bool)> {
        let flawed = self.flawed_files().filter(|(file, _)| window.meets(file));
        let describe = |(file, flaw): (&ChangeFileName, _)| {
            if self.recordings.iter().any(|recording| recording.has_copy_of(file)) {
                return (format!("{flaw}; other files were used"), true);
            }
            (
                format!("changes of the revisions {}-{} are missing: {flaw}", file.first_revision, file.last_revision),
                false,
            )
        };
        flawed.map(describe).collect()
    }

    /// Returns a message for each part of a window that was not recorded, oldest first.
    pub fn holes_in(&self, window: Window) -> Vec<String> {
        let (mut holes, mut end) = (Vec::new(), None::<ChangeFileName>);
        for recording in self.recordings_by_start() {
            let (start, reason) = (recording.first_own, self.chains.gap_before(&recording.first_own));
            holes.extend(match end {
                Some(end) => self.hole_between(&end, &start, reason, window),
                None => self.hole_before(&start, window),
            });
            let rank = |file: &ChangeFileName| (file.last_arrival, file.last_revision);
            end = end.filter(|end| rank(end) > rank(&recording.last)).or(Some(recording.last));
        }
        holes.extend(end.and_then(|end| self.hole_after(&end, window)));
        holes
    }

    fn hole_before(&self, start: &ChangeFileName, window: Window) -> Option<String> {
        // The first write of a cluster has revision 2.
        let last = start.first_revision - 1;
        let is_asked = window.since > 0 || window.first > 0 || window.until < start.first_arrival;
        (is_asked && window.since < start.first_arrival && last > 1 && window.first <= last).then(|| {
            let time = format_rfc3339(start.first_arrival);
            format!("the recorded changes begin at {time}, after revision {last}{}", self.offer_backup(last, 0))
        })
    }

    fn hole_between(
        &self,
        end: &ChangeFileName,
        start: &ChangeFileName,
        reason: GapReason,
        window: Window,
    ) -> Option<String> {
        if !window.meets_times(end.last_arrival.min(start.first_arrival), start.first_arrival) {
            return None;
        }
        let (first, last) = (end.last_revision + 1, start.first_revision - 1);
        let [from, to] = [end.last_arrival, start.first_arrival].map(format_rfc3339);
        let cause = match reason {
            // These revisions exist on only one side.
            GapReason::ClusterRestored if window.first > end.last_revision.max(last) => return None,
            GapReason::ClusterRestored if window.last <= end.last_revision.min(last) => return None,
            GapReason::ClusterRestored => {
                return Some(format!(
                    "the cluster was restored or replaced between {from} and {to}. What this has changed is not \
                     listed, and revisions can occur twice"
                ));
            }
            GapReason::RecorderStarted if start.is_incr() => "Gardener writes no Incr file just before a Full file",
            GapReason::RecorderStarted => "the recorder was not running",
            GapReason::Compacted => "etcd compacted them before they were recorded",
            GapReason::TooFarBehind => "the recorder was too far behind",
            GapReason::ServerSkippedRevisions => "a server left them out",
            GapReason::FilesDeleted => "their files are deleted or corrupt",
        };
        (first <= last && window.meets_revisions(first, last)).then(|| {
            let offer = self.offer_backup(last, end.last_arrival);
            format!("the revisions {first}-{last} between {from} and {to} are missing, because {cause}{offer}")
        })
    }

    fn hole_after(&self, end: &ChangeFileName, window: Window) -> Option<String> {
        if window.until < end.last_arrival || window.last <= end.last_revision {
            return None;
        }
        if let Some(lost) = self.guess(|| self.lost_end()) {
            return Some(lost);
        }
        let status = self.status.filter(|status| status.last_revision == end.last_revision);
        let saved_until = status.map_or(0, |status| status.saved_until).max(end.last_arrival);
        let offer = self.offer_backup(end.last_revision + 1, end.last_arrival);
        let has_stopped = saved_until + MAX_STATUS_AGE < window.until.min(self.now);
        (saved_until <= window.until && (has_stopped || !offer.is_empty())).then(|| {
            let (time, revision) = (format_rfc3339(saved_until), end.last_revision);
            let offer = if offer.is_empty() { NEW_BACKUP } else { &offer };
            format!("the recorded changes end at {time} with revision {revision}, so later ones are missing{offer}")
        })
    }

    /// Names the first backup since a time that has reached a revision, as a sentence that can end a message.
    fn offer_backup(&self, revision: i64, since: u64) -> String {
        let mut backups = self.backups.iter().map(|backup| &backup.stored);
        let found = backups.find(|stored| stored.created_at >= since && stored.revision >= revision);
        found.map_or_else(String::new, |stored| {
            format!(". For those that a backup still has, pass {} instead", stored.location)
        })
    }

    /// Returns whether `--revision` alone can mean nothing but the newest recording.
    pub fn is_unambiguous(&self, revision: i64) -> bool {
        let Some((newest, older)) = self.recordings.split_last() else { return false };
        let is_covered = self.backups.last().is_none_or(|backup| {
            backup.stored.created_at <= newest.last.last_arrival || backup.stored.revision == newest.last.last_revision
        });
        is_covered && older.iter().all(|recording| recording.file_with(revision).is_none())
    }

    /// Returns whether the names of the files show a backup to which recorded changes add a revision.
    pub fn has_base_for(&self, revision: i64, at: Option<u64>) -> bool {
        let plan = self.guess(|| self.plan_revision(revision, at, None));
        plan.is_ok_and(|plan| self.stored(plan.backup).revision <= revision)
    }

    /// Returns the usable files that began up to a time and contain a revision, newest first.
    pub fn files_containing(&self, revision: i64, at: Option<u64>) -> Vec<ChangeFileName> {
        let mut files: Vec<_> =
            self.recordings.iter().rev().filter_map(|one| one.file_with(revision)).copied().collect();
        files.retain(|file| at.is_none_or(|at| file.first_arrival <= at));
        files
    }
}
