//! Collects the whole entries of a WAL, and notes where it is damaged.

use super::spool::{Span, Spool};
use super::{Refusal, Step};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::MemberFiles;
use crate::snapshot::raft::wal::{WalEvent, WalSummary, visit_wal_dir, visit_wal_files};
use crate::snapshot::raft::{RaftEntry, requests};

/// Number of entries up to the database's position that are kept, and compared with the database.
const COMPARED_ENTRIES: u64 = 50_000;

/// A raft entry whose request is in the spool. A change of the members has no request.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogEntry {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) data: Span,
    pub(super) is_write: bool,
    pub(super) is_alarm: bool,
    /// True if the entry has replaced others.
    pub(super) is_replacement: bool,
    /// `Some` if damage before this entry may hide that a new leader has replaced the previous ones. The value is the
    /// commit index before the damage.
    pub(super) doubt: Option<u64>,
}

/// The end of a raft log, which may have gaps.
#[derive(Debug, Default)]
pub(super) struct Entries {
    /// The entries after `start` and those about alarms, unless they were replaced. They are sorted by index.
    pub(super) list: Vec<LogEntry>,
    start: u64,
    /// The highest stored commit index.
    pub(super) commit: u64,
    /// `Some` if the WAL is damaged after the last whole entry. The value is the commit index before the damage.
    pub(super) damaged_end: Option<u64>,
    /// Number of damaged entries after the last whole one.
    pub(super) damaged_count: u64,
    /// Index of the last whole entry.
    pub(super) last_index: u64,
}

impl Entries {
    /// Reads the WAL of a member whose database has the consistent index `applied`.
    pub(super) fn read(
        member: &MemberFiles,
        applied: u64,
        spool: &mut Spool<'_>,
        progress: &dyn Progress,
    ) -> Step<(Self, WalSummary)> {
        let mut entries = Self { start: applied.saturating_sub(COMPARED_ENTRIES), ..Self::default() };
        let (mut done, mut result) = (0, Ok(()));
        let visit = &mut |event: WalEvent<'_>| match event {
            WalEvent::Entry(entry) if result.is_ok() => {
                done += entry.data.len() as u64;
                result = entries
                    .add(entry, spool)
                    .and_then(|()| Ok(progress.report_progress(ProgressStage::Read, done, None)?));
            }
            WalEvent::Entry(_) => {}
            WalEvent::Commit(commit) => entries.commit = entries.commit.max(commit),
            WalEvent::Damage | WalEvent::DamagedEntry => {
                entries.damaged_end.get_or_insert(entries.commit);
                entries.damaged_count += u64::from(matches!(event, WalEvent::DamagedEntry));
            }
        };
        let wal = match member {
            MemberFiles::Dir(dir) => visit_wal_dir(&dir.join("wal"), visit)?,
            MemberFiles::Packed(packed) if packed.is_complete => visit_wal_files(&packed.segments, visit)?,
            MemberFiles::Packed(_) => {
                return Err(Refusal::Damage(
                    "the archive has too many WAL files; unpack it, and pass the directory".to_owned(),
                ));
            }
        };
        result.map(|()| (entries, wal))
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        let found = self.list.binary_search_by_key(&index, |entry| entry.index).ok()?;
        self.list.get(found).map(|entry| entry.term)
    }

    fn add(&mut self, entry: &RaftEntry, spool: &mut Spool<'_>) -> Step<()> {
        let &RaftEntry { index, term, .. } = entry;
        let is_replacement = index <= self.last_index;
        // Garbage can be a copy of an earlier part of the WAL, which must not replace the later entries.
        let is_known = || self.term_at(index) == Some(term) || index <= self.start.min(self.commit);
        if self.damaged_end.is_some() && is_replacement && is_known() {
            return Ok(());
        }
        self.list.truncate(self.list.partition_point(|earlier| earlier.index < index));
        // Entries of one term come from one leader, and committed entries are never replaced.
        let may_be_replaced =
            |commit: &u64| self.list.last().is_some_and(|last| last.term != term && last.index > *commit);
        let doubt = self.damaged_end.filter(may_be_replaced);
        (self.last_index, self.damaged_end, self.damaged_count) = (index, None, 0);
        let request = if entry.entry_type == RaftEntry::NORMAL { &entry.data[..] } else { &[] };
        let (is_write, is_alarm) = (entry.is_write(), requests::is_alarm(request));
        if index > self.start || is_alarm {
            let data = spool.append(request)?;
            self.list.push(LogEntry { index, term, data, is_write, is_alarm, is_replacement, doubt });
        }
        Ok(())
    }
}
