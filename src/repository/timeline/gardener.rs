//! Ranks Gardener's `Full` files as Gardener does, and explains why a later one has a lower revision.
//!
//! If the earlier files no longer have the revision of the `Full`, a restore can count as a reset. A reset to a
//! revision above that of the oldest `Full` is treated like a restore, but has the alarm.

use std::cmp::Reverse;

use super::revision::Claim;
use super::{Plan, Reset, Timeline};
use crate::repository::changes::gardener::{EMPTY_REVISION, Fall, Name};
use crate::repository::foreign::Tool;

/// Why a `Full` has a lower revision than an earlier file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Gardener has built it from older files.
    Compaction,
    /// The cluster was probably restored from the earlier files.
    Restore,
    /// The cluster has lost its data.
    Reset,
}

impl Timeline {
    fn full_name(&self, backup: usize) -> Option<Name> {
        Some(self.stored(backup))
            .filter(|stored| stored.tool == Some(Tool::Gardener))
            .and_then(|one| Name::parse(&one.name))
    }

    /// Returns the backups up to a time, the one with the newest data first. Only Gardener's are not in the order of their
    /// times.
    pub fn newest_first(&self, at: Option<u64>) -> Vec<usize> {
        let count = self.backups.partition_point(|backup| at.is_none_or(|at| backup.stored.created_at <= at));
        let emptied_at = self.gardener.emptied_at().filter(|_| at.is_none());
        let mut fulls: Vec<_> = (0..count).filter_map(|backup| Some((backup, self.full_name(backup)?))).collect();
        fulls.sort_by_cached_key(|(backup, name)| {
            let counts = emptied_at.is_none_or(|time| name.written_at < time);
            Reverse((counts, self.gardener.history(name), name.last_revision, *backup))
        });
        let mut fulls = fulls.into_iter().map(|(backup, _)| backup);
        (0..count).rev().map(|backup| self.full_name(backup).and_then(|_| fulls.next()).unwrap_or(backup)).collect()
    }

    /// Returns the time of a file that had a higher revision before this backup was written.
    pub(super) fn passed_at(&self, backup: usize) -> Option<u64> {
        self.gardener.passed_at(&self.full_name(backup)?)
    }

    /// Returns the time from which files can have later changes than a backup.
    pub(super) fn current_at(&self, backup: usize) -> u64 {
        self.passed_at(backup).unwrap_or(self.stored(backup).created_at)
    }

    /// Returns whether Gardener can have built a backup from older files, so that its late time means nothing.
    pub(super) fn is_rebuilt(&self, backup: usize) -> bool {
        self.stored(backup).revision > EMPTY_REVISION && self.passed_at(backup).is_some()
    }

    /// Returns whether the members in a backup are not those of the cluster. Gardener's compaction and its restore run a
    /// temporary member.
    pub(super) fn has_temporary_member(&self, backup: usize) -> bool {
        let Some(Ok(contents)) = self.full_name(backup).and_then(|_| self.contents(backup)) else { return false };
        matches!(&contents.members[..], [only] if contents.is_compacted || has_default_url(&only.peer_urls))
    }

    /// Returns whether Gardener's files show no reset up to a time.
    pub fn is_before_reset(&self, at: u64) -> bool {
        self.explain_gardener_reset(Some(at)).is_none()
    }

    /// Returns the falls up to a time, each with the position of its `Full`, newest first.
    fn falls(&self, at: Option<u64>) -> impl Iterator<Item = (usize, &Fall)> {
        let falls =
            self.gardener.falls().iter().rev().filter(move |fall| at.is_none_or(|at| fall.full.written_at <= at));
        falls.filter_map(|fall| Some((self.positions().find(|one| self.full_name(*one) == Some(fall.full))?, fall)))
    }

    fn cause(&self, backup: usize, fall: &Fall) -> Cause {
        if fall.full.last_revision == EMPTY_REVISION || (fall.repeats && fall.is_below_all) {
            return Cause::Reset;
        }
        if !fall.repeats {
            // Nothing else is wanted before the file is read.
            let Some(contents) = self.contents(backup) else { return Cause::Compaction };
            // An idle cluster can have compacted its last revision too.
            if contents.as_ref().is_ok_and(|contents| {
                contents.is_compacted
                    && (!fall.is_below_all || contents.members.iter().all(|one| has_default_url(&one.peer_urls)))
            }) {
                return Cause::Compaction;
            }
        }
        match self.has_old_data(backup, fall.full.last_revision, fall) {
            Some(true) => Cause::Restore,
            None if !fall.repeats && !fall.is_below_all => Cause::Restore,
            _ => Cause::Reset,
        }
    }

    /// Returns whether the old data was restored after a reset, up to a time. `after` is the `Full` of the fall.
    fn is_undone(&self, after: usize, fall: &Fall, at: Option<u64>) -> bool {
        let mut later =
            (after..self.backups.len()).filter(|one| at.is_none_or(|at| self.stored(*one).created_at <= at));
        let reached = later.find(|one| self.stored(*one).revision >= fall.highest);
        reached.is_some_and(|backup| self.has_old_data(backup, fall.highest, fall) == Some(true))
    }

    /// Compares the changes up to a revision in a backup with those in the files before a fall. Returns `None` if one of
    /// them no longer has this revision.
    fn has_old_data(&self, backup: usize, revision: i64, fall: &Fall) -> Option<bool> {
        let time = fall.full.written_at;
        let recorded =
            self.recordings.iter().rfind(|one| one.file_with(revision).is_some_and(|file| file.last_arrival <= time));
        let earlier = (0..backup).rev().skip_while(|one| self.stored(*one).created_at >= time);
        let earlier = earlier.take_while(|one| self.stored(*one).revision >= revision).last();
        let old = self.claim_tail(recorded.map(Claim::Recording).or(earlier.map(Claim::Backup))?, revision)?;
        let new = self.claim_tail(Claim::Backup(backup), revision)?;
        if new.contradicts(old) { Some(false) } else { new.equals(old).filter(|is_equal| *is_equal) }
    }

    /// Returns a message if Gardener's cluster has lost its data up to a time.
    pub(super) fn explain_gardener_reset(&self, at: Option<u64>) -> Option<String> {
        let is_reset = |(backup, fall): &(usize, &Fall)| {
            self.cause(*backup, fall) == Cause::Reset && !self.is_undone(*backup, fall, at)
        };
        let resets: Vec<_> = self.falls(at).filter(is_reset).collect();
        let (after, fall) = *resets.iter().max_by_key(|(_, fall)| fall.highest)?;
        let mut older = self.newest_first(Some(fall.full.written_at)).into_iter().filter(|one| *one < after);
        let to_reset = |(after, fall): &(usize, &Fall)| Reset {
            before: after.saturating_sub(1),
            after: *after,
            revision: fall.highest,
            loss: None,
        };
        let (reset, all) = (to_reset(&(after, fall)), resets.iter().map(to_reset).collect::<Vec<_>>());
        let way_back = self.health().advise_reset(reset, older.find(|one| self.problem(*one).is_none()), "pass");
        let message = self.health().describe_reset(reset, &all, &way_back);
        let newest = self.positions().rfind(|one| self.full_name(*one).is_some()).unwrap_or(after);
        let way_on = if fall.repeats {
            self.adviser().advise_fixed(&self.plan_end(newest), "pass")
        } else {
            format!("pass {} instead of the repository", self.stored(newest).location.quoted())
        };
        Some(format!(
            "{message}, with their Incr files. Gardener restores the highest revision. For the new data, {way_on}"
        ))
    }

    /// Returns a warning if the cluster has lost its data, or if a plan leaves out a later `Full` that can be from after
    /// a restore.
    pub(super) fn warn_about_fall(&self, plan: &Plan, at: Option<u64>) -> Option<String> {
        // The user has chosen the history with the path of a backup.
        if self.wording.names_repository {
            return None;
        }
        self.explain_gardener_reset(at).or_else(|| {
            let (backup, fall) = self.falls(at).next()?;
            let (stored, revision) = (self.stored(backup), self.last_revision(plan));
            (!fall.repeats && revision == fall.highest && self.cause(backup, fall) == Cause::Restore).then(|| {
                format!(
                    "{} is the later file, but has only revision {}. So revision {revision} is used, as Gardener does. \
                     If the cluster was restored in between, pass {} instead",
                    stored.name,
                    fall.full.last_revision,
                    stored.location.quoted()
                )
            })
        })
    }
}

/// Returns whether a member has the address that Gardener gives to its temporary members.
fn has_default_url(peer_urls: &[String]) -> bool {
    peer_urls == ["http://localhost:2380"]
}
