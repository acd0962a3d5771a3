//! The last changes up to a revision. They show whether two files have the same history.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::changes::{COMPARED_REVISIONS, ChangeFileName, ChangeLog};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::repository::log_rejection;
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::KeyValue;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Hashes of the changes of up to [`COMPARED_REVISIONS`] revisions.
#[derive(Debug, Default)]
pub struct Tail {
    changes: BTreeMap<i64, Vec<Change>>,
    /// The first revision of which no change is missing.
    complete_from: i64,
    /// True for Gardener's `Incr` files. A backup that it has built from them lacks their leases.
    is_incr: bool,
    /// True if the last revisions have no changes, as after `--bump-revision`. Then the last ones before them are taken.
    is_old: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Change {
    /// Hash of everything but the lease.
    hash: blake3::Hash,
    lease: i64,
}

impl Tail {
    /// Reads the tail of a backup.
    ///
    /// # Errors
    /// Those of [`SnapshotReader::resolve_revision`], if the backup lacks the revision.
    pub(super) fn of_backup(
        archive: &Location,
        revision: i64,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let reader = SnapshotReader::open_snapshot(archive, identities, progress).inspect_err(log_rejection)?;
        reader.resolve_revision(Some(revision))?;
        let first = revision + 1 - COMPARED_REVISIONS;
        let complete_from = first.max(reader.compact_revision().map_or(0, |compacted| compacted + 1));
        let mut tail = Self { complete_from, ..Self::default() };
        let reader = Arc::new(reader);
        tail.scan(&reader, first, revision, progress)?;
        if tail.changes.is_empty() && complete_from > revision {
            tail.is_old = true;
            tail.scan(&reader, 0, revision, progress)?;
        }
        Ok(tail)
    }

    fn scan(&mut self, reader: &Arc<SnapshotReader>, first: i64, last: i64, progress: &dyn Progress) -> Result<()> {
        let scan = RevisionScan::all(Arc::clone(reader), KeyRange::with_prefix(b""));
        scan.starting_at(first).ending_at(last).visit(progress, &mut |entry| {
            self.add(entry.at.revision.main, &entry.kv);
            if self.changes.len() as u64 > COMPARED_REVISIONS.unsigned_abs() {
                self.changes.pop_first();
            }
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// Reads the tail of a recording from the files that contain it.
    pub(super) fn of_files(
        changes: &ChangeLog,
        files: &[ChangeFileName],
        revision: i64,
        identities: &Identities,
    ) -> Result<Self> {
        let first = (revision + 1 - COMPARED_REVISIONS).max(files.first().map_or(0, |file| file.first_revision));
        let mut tail =
            Self { complete_from: first, is_incr: files.iter().any(ChangeFileName::is_incr), ..Self::default() };
        let _ahead = changes.fetch_ahead(files);
        for name in files {
            changes.read_file(name, identities)?.visit_revisions(revision, |recorded| {
                for change in recorded.changes.iter().filter(|_| recorded.revision >= first.max(name.first_revision)) {
                    // A restore reports a value that can't be parsed.
                    if let Ok(kv) = KeyValue::parse_message(change.stored_value) {
                        tail.add(recorded.revision, &kv);
                    }
                }
                Ok(())
            })?;
        }
        Ok(tail)
    }

    fn add(&mut self, revision: i64, kv: &KeyValue<'_>) {
        let mut encoded = Vec::new();
        KeyValue { lease: 0, ..*kv }.encode(&mut encoded);
        self.changes.entry(revision).or_default().push(Change { hash: blake3::hash(&encoded), lease: kv.lease });
    }

    /// Returns whether the tail of a backup has the same changes as that of a recording. Returns `None` if they have no
    /// change in common.
    pub(super) fn equals(&self, recorded: &Self) -> Option<bool> {
        let mut has_common_change = false;
        let is_same = |found: &Change, expected: &Change| {
            found.hash == expected.hash && (found.lease == expected.lease || (recorded.is_incr && found.lease == 0))
        };
        for (revision, expected) in &recorded.changes {
            let found = self.changes.get(revision).map_or(&[][..], Vec::as_slice);
            let is_compacted = *revision < self.complete_from;
            let is_equal = found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| is_same(a, b));
            let is_part = || found.iter().all(|change| expected.iter().any(|other| is_same(change, other)));
            if !(is_equal || (is_compacted && is_part())) {
                return Some(false);
            }
            has_common_change |= !found.is_empty();
        }
        has_common_change.then_some(true)
    }

    /// Returns whether this tail has more changes or leases than another one, apart from those that were compacted.
    pub(super) fn exceeds(&self, other: &Self) -> bool {
        let count = |tail: &Self| -> usize {
            let changes = tail.changes.range(self.complete_from.max(other.complete_from)..).flat_map(|(_, all)| all);
            changes.map(|change| 1 + usize::from(change.lease != 0)).sum()
        };
        count(self) > count(other)
    }

    /// Returns false if one tail [is old](Self::is_old), and this one has changes or leases that a restore of `source`
    /// can't have. A bump can end at a revision that another history has too.
    pub(super) fn may_be_copy_of(&self, source: &Self) -> bool {
        let first = source.changes.keys().next().copied().unwrap_or_default();
        let is_inherited = |(revision, own): (&i64, &Vec<Change>)| {
            let all = source.changes.get(revision).map_or(&[][..], Vec::as_slice);
            own.iter().all(|one| all.iter().any(|it| it.hash == one.hash && [0, it.lease].contains(&one.lease)))
        };
        let is_before = self.changes.keys().next_back().is_some_and(|last| *last < first);
        !(self.is_old || source.is_old) || (!is_before && self.changes.range(first..).all(is_inherited))
    }

    /// Returns whether two tails have different changes at one revision. Changes and leases that only one of them has
    /// don't count, because a compaction or a restore can drop them.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let includes = |all: &[Change], part: &[Change]| {
            let hashes: std::collections::HashSet<_> = all.iter().map(|change| change.hash).collect();
            part.iter().all(|change| hashes.contains(&change.hash))
        };
        let mut common = self.changes.iter().filter_map(|(revision, own)| Some((own, other.changes.get(revision)?)));
        common.any(|(a, b)| !includes(a, b) && !includes(b, a))
    }
}
