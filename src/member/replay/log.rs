//! Finds the entries of a WAL that come after the database.

use std::path::PathBuf;

use super::entries::{Entries, LogEntry};
use super::rules::Release;
use super::spool::Spool;
use super::{Refusal, Step};
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::snapshot::file::MemberFiles;
use crate::snapshot::raft::RESTORED_TERM;
use crate::snapshot::raft::wal::WalSummary;
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::disk::PinnedDir;

/// The end of a raft log.
pub(super) struct Log {
    /// The consistent index of the database.
    pub(super) applied: u64,
    /// The entries after `applied`, up to the first one that is missing or damaged.
    pub(super) entries: Vec<LogEntry>,
    /// The last entries that the database has applied, without a gap.
    pub(super) earlier: Vec<LogEntry>,
    /// The requests about alarms up to `applied`.
    pub(super) earlier_alarms: Vec<LogEntry>,
    /// The stored commit index.
    pub(super) commit: u64,
    /// False if damage may hide entries after `entries`.
    pub(super) is_whole: bool,
    /// True if the WAL has no damage at all.
    pub(super) is_intact: bool,
    /// True if the log shows that the cluster began without data, and not with a restore.
    pub(super) began_empty: bool,
    pub(super) member_id: u64,
    pub(super) last_write_index: Option<u64>,
    pub(super) warnings: Problems,
}

impl Log {
    pub(super) fn read(
        database: &VerifiedSnapshot,
        release: Release,
        member: &MemberFiles,
        spool: &mut Spool<'_>,
        progress: &dyn Progress,
    ) -> Step<Self> {
        let meta = &database.contents().meta;
        let applied = meta.consistent_index.unwrap_or_default();
        if let Some(path) = find_newer_database(member, applied)? {
            return Err(Refusal::NewerDatabase(path));
        }
        let (found, wal) = Entries::read(member, applied, spool, progress)?;
        if wal.segments.is_empty() {
            return Err(Refusal::Damage("it has no files".to_owned()));
        }
        let is_foreign = |code| code == "wal-metadata-conflict";
        if let Some(defect) = wal.defects.iter().find(|defect| found.last_index == 0 || is_foreign(defect.code)) {
            return Err(Refusal::Damage(format!("it is corrupt ({defect})")));
        }
        let end = wal.end_index.max(found.last_index);
        let is_damaged = !wal.defects.is_empty() || wal.torn_write.is_some();
        if applied > end && !is_damaged {
            return Err(Refusal::Damage(format!("it ends at entry {end}, but the database has entry {applied}")));
        }
        let (before, mut after) = found.list.split_at(found.list.partition_point(|entry| entry.index <= applied));
        // A member can have the data of a new leader before this leader's entries replace those of the old one. etcd
        // 3.4 does not update the term in the database.
        let terms = wal.valid_snapshots().filter(|record| record.index <= applied).map(|record| record.term);
        let term = terms.chain(meta.term.filter(|_| release >= Release::V3_5)).max();
        let discarded = after.partition_point(|entry| Some(entry.term) < term);
        let mut warnings = Problems::of(
            ProblemId::WalReplayed,
            (discarded > 0).then(|| {
                format!(
                    "the last entries of the WAL ({discarded}) are left out, because a later leader has discarded them"
                )
            }),
        );
        after = after.get(discarded..).unwrap_or_default();

        let follows = |(index, entry): &(u64, &LogEntry)| {
            entry.index - 1 == *index && (*index == applied || entry.doubt.is_none())
        };
        let (entries, left_out) = after.split_at((applied..=u64::MAX).zip(after).take_while(follows).count());
        let last = entries.last().map_or(applied, |entry| entry.index);
        // A database from the leader takes the place of entries, and leaves only a snapshot record.
        let received = wal.valid_snapshots().filter(|record| found.term_at(record.index) != Some(record.term));
        let received: Vec<_> = received.map(|record| record.index).collect();
        let gap = Gap::new(last, left_out, &found);
        if (gap.unreadable > 0 && !is_damaged)
            || received.iter().any(|&index| applied < index && (index <= last || !is_damaged))
        {
            return Err(Refusal::Damage(format!(
                "it lacks entries after {applied}, at which the database ends. So the database may be an old copy"
            )));
        }
        let start = received.iter().copied().filter(|index| *index <= applied).max().unwrap_or_default();
        let is_current = before.last().is_some_and(|entry| Some(entry.term) >= term);
        let earlier = if is_current { find_applied(before, start, applied) } else { &[] };
        warnings.push_each(ProblemId::WalReplayed, gap.describe(&wal, found.damaged_end.is_some()));
        warnings.push_each(
            ProblemId::WalReplayed,
            (is_damaged && !earlier.iter().any(|entry| entry.is_write)).then(|| {
                "the last writes of the database can't be compared with the corrupt WAL, so they may be missing too"
                    .to_owned()
            }),
        );
        let is_restored = wal.snapshots.iter().any(|record| record.index > 0 && record.term == RESTORED_TERM);
        // The damage can hide the record of a restore, so a gap is no proof.
        let missing = database.contents().last_gap().filter(|_| !wal.defects.is_empty() && !is_restored);
        warnings.push_each(ProblemId::WalReplayed, missing.map(|revision| {
            format!(
                "the database lacks revision {revision}. Unless a restore of some keys has left it out, the disk has \
                 dropped writes, and keys may be missing. Prefer the data of another member"
            )
        }));
        Ok(Self {
            applied,
            entries: entries.to_vec(),
            earlier: earlier.to_vec(),
            earlier_alarms: before.iter().filter(|entry| entry.is_alarm).copied().collect(),
            commit: left_out.first().and_then(|entry| entry.doubt).unwrap_or(found.commit),
            is_whole: gap.is_empty() && (found.damaged_end.is_none() || wal.defects.is_empty()),
            is_intact: !is_damaged && gap.is_empty(),
            began_empty: wal.first_index == 1 && wal.defects.is_empty() && !is_restored,
            member_id: wal.metadata.map_or(0, |metadata| metadata.node_id),
            last_write_index: wal.last_write_index(),
            warnings,
        })
    }
}

/// Returns the entries after `start` that lead to `applied` without a gap.
///
/// They begin at the last replacement, because `--force-new-cluster` can discard entries that were applied.
fn find_applied(entries: &[LogEntry], start: u64, applied: u64) -> &[LogEntry] {
    let mut first = entries.len();
    for (entry, index) in entries.iter().rev().zip((start.saturating_add(1)..=applied).rev()) {
        if entry.index != index {
            break;
        }
        first -= 1;
        if entry.is_replacement || entry.doubt.is_some() {
            break;
        }
    }
    entries.get(first..).unwrap_or_default()
}

/// The entries that can't be applied.
struct Gap {
    /// Index of the last entry before them.
    last: u64,
    /// Number of entries that are known to be damaged or missing.
    unreadable: u64,
    /// Number of whole entries, and of the writes among them.
    whole: u64,
    writes: usize,
}

impl Gap {
    fn new(last: u64, left_out: &[LogEntry], found: &Entries) -> Self {
        let (whole, writes) = (left_out.len() as u64, left_out.iter().filter(|entry| entry.is_write).count());
        let end = left_out.last().map_or(found.last_index.min(last), |entry| entry.index);
        let end = end.saturating_add(found.damaged_count).max(found.commit);
        Self { last, unreadable: end.saturating_sub(last).saturating_sub(whole), whole, writes }
    }

    fn is_empty(&self) -> bool {
        self.unreadable == 0 && self.whole == 0
    }

    /// Says what the damage of a WAL costs. Returns `None` if it has none.
    fn describe(&self, wal: &WalSummary, has_damaged_end: bool) -> Option<String> {
        let &Self { last, unreadable, whole, writes } = self;
        let defect = wal.defects.first().or(wal.torn_write.as_ref())?;
        Some(if wal.defects.is_empty() && whole == 0 && unreadable <= 1 {
            format!(
                "the WAL ends with an incomplete write, which is left out, as etcd does at its start ({defect}). If \
                 the disk has corrupted it later, writes after entry {last} are missing"
            )
        } else if !self.is_empty() {
            format!(
                "the WAL is corrupt ({defect}), so the writes after entry {last} are missing. Unreadable entries: at \
                 least {unreadable}. Whole writes after them, which are left out because their results can depend on \
                 these: {writes}. Another member may have them all"
            )
        } else if has_damaged_end {
            format!(
                "the WAL is corrupt at its end ({defect}). No whole entry is left out. If the corrupt part had writes \
                 after entry {last}, they are missing"
            )
        } else {
            format!("the WAL is corrupt ({defect}), but it has all entries that come after the database")
        })
    }
}

/// Returns the newest file `INDEX.snap.db` with an index above `applied`.
fn find_newer_database(member: &MemberFiles, applied: u64) -> Result<Option<PathBuf>> {
    let files = match member {
        MemberFiles::Dir(dir) => {
            let dir = &dir.join("snap");
            let names = PinnedDir::open(dir).and_then(|dir| dir.names()).map_err(Error::io("reading", dir))?;
            names.iter().map(|name| (name.to_string_lossy().into_owned(), dir.join(name))).collect()
        }
        MemberFiles::Packed(packed) => packed.snap_files.clone(),
    };
    let newer = files.into_iter().filter_map(|(name, path)| {
        let index = u64::from_str_radix(name.strip_suffix(".snap.db")?, 16).ok()?;
        (index > applied).then_some((index, path))
    });
    Ok(newer.max().map(|(_, path)| path))
}
