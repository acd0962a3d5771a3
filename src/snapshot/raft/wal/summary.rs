//! The contents and defects of a WAL, as etcd sees them at its start.

use std::ops::Range;

use bbolt::Defect;
use serde::Serialize;

use crate::snapshot::raft::messages::{ConfChange, HardState, RaftEntry, WalMetadata, WalSnapshotRecord};

/// Sequence number of a WAL segment file, and the sizes of the file and of its complete frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalSegmentInfo {
    /// Sequence number of the segment, from its file name.
    pub sequence: u64,
    /// Size of the file in bytes.
    pub len: u64,
    /// Total size in bytes of the complete frames at the start of the segment, including frames with a wrong CRC.
    /// Frames after an unreadable one or after an interrupted write are not counted.
    pub complete_len: u64,
}

/// A raft entry that adds, changes or removes a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfChangeEntry {
    /// Raft index of the entry.
    pub index: u64,
    /// Raft term of the entry.
    pub term: u64,
    /// The membership change.
    pub change: ConfChange,
}

/// Consecutive entries of one term. A change of the members begins a new run, because `--force-new-cluster` writes such
/// entries in the term of another leader.
///
/// In raft, two entries with the same index and term are equal. That is not so if a member has lost its data, because
/// it can vote twice in one term. So a run also has a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "(u64, u64, u64, Option<u32>)")]
pub struct Run {
    /// Raft index of the first entry.
    pub first: u64,
    /// Raft index of the last entry.
    pub last: u64,
    /// Raft term of the entries.
    pub term: u64,
    /// The CRC of the first write, which contains the id of its request, or 0 if there is no write. `None` if the WAL
    /// lacks the entry before `first`, so that the run may have begun earlier.
    pub mark: Option<u32>,
}

impl From<Run> for (u64, u64, u64, Option<u32>) {
    fn from(run: Run) -> Self {
        (run.first, run.last, run.term, run.mark)
    }
}

/// The contents and defects of a WAL directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WalSummary {
    /// Segments, sorted by sequence number.
    pub segments: Vec<WalSegmentInfo>,
    /// Ids of the member and the cluster that wrote the WAL.
    pub metadata: Option<WalMetadata>,
    /// Raft index of the first entry; 0 if there are no entries.
    pub first_index: u64,
    /// Raft index of the last entry; 0 if there are no entries.
    pub last_index: u64,
    /// Last raft index of the WAL: the index of the last entry, or the index of a snapshot record if it is higher.
    pub end_index: u64,
    /// Number of entry records in the WAL. The number includes entries that were replaced by a later record.
    pub entries: u64,
    /// Entries that change the membership, sorted by index. Entries that were replaced by a later record are not
    /// included.
    pub conf_changes: Vec<ConfChangeEntry>,
    /// Raft indexes of the writes of clients ([`RaftEntry::is_write`]), as sorted ranges. Entries that were replaced by
    /// a later record are not included.
    pub writes: Vec<Range<u64>>,
    /// The entries, sorted by index. Entries that were replaced by a later record are not included.
    pub runs: Vec<Run>,
    /// The last hard state in the log.
    pub hard_state: Option<HardState>,
    /// Snapshot records in the order in which they were written.
    pub snapshots: Vec<WalSnapshotRecord>,
    /// Position of an interrupted (torn) write at the end of the newest segment, for example after a power failure.
    ///
    /// An interrupted write is not a defect, because etcd removes it at its next start (see `isTornEntry`, `Repair` and
    /// the end of `ReadAll` in etcd). All other fields of [`WalSummary`] describe only the log before this position.
    pub torn_write: Option<Defect>,
    /// Defects of the WAL, at most 1,000. Each message starts with the file name of a segment. The offset of a defect
    /// is a position in this segment.
    pub defects: Vec<Defect>,
}

impl WalSummary {
    /// Returns the number of writes of clients with a raft index above `index`.
    pub fn writes_after(&self, index: u64) -> u64 {
        self.writes.iter().map(|range| range.end.saturating_sub(range.start.max(index.saturating_add(1)))).sum()
    }

    /// Returns the raft index of the last write of a client.
    pub fn last_write_index(&self) -> Option<u64> {
        self.writes.last().map(|range| range.end.saturating_sub(1))
    }

    /// Returns the raft index of the last write of a client up to `index`.
    pub fn last_write_until(&self, index: u64) -> Option<u64> {
        self.writes.iter().rfind(|range| range.start <= index).map(|range| range.end.saturating_sub(1).min(index))
    }

    /// Returns the term of the entry with a raft index, also if a snapshot has replaced it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let of_snapshot = self.snapshots.iter().rfind(|one| one.index == index && index > 0).map(|one| one.term);
        let of_entry = self.runs.iter().rfind(|run| run.first <= index).map(|run| run.term);
        of_snapshot.or(of_entry.filter(|_| index <= self.last_index))
    }

    /// Adds an entry to the runs, and forgets the entries that it replaces. `writes` must not have the entry yet.
    pub(super) fn update_runs(&mut self, entry: &RaftEntry, is_write: bool) {
        let before = entry.index.saturating_sub(1);
        let last_write = self.last_write_until(before).unwrap_or_default();
        self.runs.truncate(self.runs.partition_point(|run| run.first < entry.index));
        let mark = || if is_write { crc32c::crc32c(&entry.data) } else { 0 };
        let mut follows = before == 0;
        if let Some(run) = self.runs.last_mut().filter(|run| run.last >= before) {
            let is_part = run.term == entry.term && entry.entry_type == RaftEntry::NORMAL;
            if last_write < run.first {
                run.mark = run.mark.map(|_| if is_part { mark() } else { 0 });
            }
            run.last = if is_part { entry.index } else { before };
            if is_part {
                return;
            }
            follows = true;
        }
        self.runs.push(Run { first: entry.index, last: entry.index, term: entry.term, mark: follows.then(mark) });
    }

    /// Records whether an entry is a write, and forgets the writes that the entry replaces.
    pub(super) fn update_writes(&mut self, entry: &RaftEntry, is_write: bool) {
        self.writes.truncate(self.writes.partition_point(|range| range.start < entry.index));
        let end = entry.index.saturating_add(is_write.into());
        match self.writes.last_mut() {
            Some(last) if last.end >= entry.index => last.end = end,
            _ if end > entry.index => self.writes.push(entry.index..end),
            _ => {}
        }
    }

    /// Returns the snapshot records that etcd can start from. Their raft index is not higher than the commit index in
    /// the last hard state.
    ///
    /// etcd's `ValidSnapshotEntries` selects the same records.
    pub fn valid_snapshots(&self) -> impl DoubleEndedIterator<Item = &WalSnapshotRecord> {
        let commit = self.hard_state.map_or(0, |state| state.commit);
        self.snapshots.iter().filter(move |snapshot| snapshot.index <= commit)
    }
}
