//! Lists the revisions and times that can be restored, and the gaps between them.

use serde::Serialize;

use super::bases::Fit;
use super::histories::Same;
use super::recording::{Cause, Recording};
use super::{Among, Timeline, differ};
use crate::base::clock::format_rfc3339;
use crate::base::error::Error;
use crate::base::facts::known_cluster;
use crate::base::hex::hex_id;
use crate::base::problem::ProblemId;
use crate::repository::Sighting;
use crate::repository::catalog::serialize_rfc3339;
use crate::repository::changes::{ChangeFileName, GapReason};
use crate::repository::history::HistoryId;

/// Changes of so many seconds before the first base are no gap. `record` and `prune` keep such changes on purpose, so
/// that a restore can compare them with the backup.
const MAX_OVERLAP: u64 = 30 * 60;

/// Consecutive revisions whose changes were recorded, whether they can be restored or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Span {
    /// First revision.
    pub first_revision: i64,
    /// Last revision.
    pub last_revision: i64,
    /// Time at which the first revision was received.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub started_at: u64,
    /// Time at which the last revision was received.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub ended_at: u64,
    /// Reason why the span does not continue an earlier one.
    pub start_reason: GapReason,
    /// Names of the backups to which the changes can be added.
    pub backup_names: Vec<String>,
}

/// Revisions and whole seconds of one cluster. Each of them can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Range {
    /// First revision.
    pub first_revision: i64,
    /// Last revision.
    pub last_revision: i64,
    /// First second.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub started_at: u64,
    /// Last second.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub ended_at: u64,
    /// Id of the cluster in hex, if it is known.
    pub cluster_id: Option<String>,
    #[serde(skip)]
    history: Option<HistoryId>,
    #[serde(skip)]
    reason: Break,
}

/// Why a range does not continue an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Break {
    /// See [`Cause::ReceivedLate`].
    ReceivedLate,
    /// See [`Cause::ClockSetBack`].
    ClockSetBack,
    /// The changes have no good base.
    NoBackup,
    /// A change file can't be used.
    FileDamaged,
    /// A new recording has no change file yet, so its reason is not stored.
    Unknown,
    /// A new recording has begun.
    #[serde(untagged)]
    Start(GapReason),
}

/// A time that can't be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The last second before the gap.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub started_at: u64,
    /// The first second after the gap.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub ended_at: u64,
    /// The cause.
    pub reason: Break,
    /// The first and the last revision that can't be restored, if the gap has such revisions.
    pub revisions: Option<(i64, i64)>,
}

/// A change file that can't be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DamagedFile {
    /// Name of the file in `changes/`.
    pub name: String,
    /// What is wrong. The text names the file.
    pub message: String,
    /// True if good files have all its changes.
    pub has_copy: bool,
    /// False if the file may be good, and a right or a key is missing.
    #[serde(skip)]
    pub is_damage: bool,
}

impl Timeline {
    /// Returns the spans, oldest first. Changes that two recordings share are in the later span.
    pub fn spans(&self) -> Vec<Span> {
        let describe = |recording: &Recording| {
            // Checking every backup of a year would need thousands of requests.
            self.first_base(recording);
            let mut bases = self.backups_within(recording);
            bases.retain(|backup| self.guess(|| self.fit(*backup, recording)) >= Fit::Equal);
            bases.sort_unstable();
            Span {
                first_revision: recording.first_own.first_revision,
                last_revision: recording.last.last_revision,
                started_at: recording.first_own.first_arrival,
                ended_at: recording.last.last_arrival,
                start_reason: self.chains.gap_before(&recording.first_own),
                backup_names: bases.into_iter().map(|backup| self.stored(backup).name.clone()).collect(),
            }
        };
        self.recordings.iter().map(describe).collect()
    }

    /// Returns all that can be restored from recorded changes, oldest first.
    pub fn restorable(&self) -> Vec<Range> {
        let ranges = self.recordings.iter().flat_map(|recording| self.restorable_in(recording));
        merge(ranges.chain(self.idle_range()).collect())
    }

    /// Returns the times between the restorable ranges, and the changes without a base. The oldest gap is the first.
    pub fn gaps(&self) -> Vec<Gap> {
        let pieces = self.recordings.iter().flat_map(|recording| self.pieces(recording));
        let (mut gaps, mut previous) = (Vec::new(), None::<Range>);
        for range in merge(pieces.chain(self.idle_range()).collect()) {
            if let Some(before) = previous.as_ref().filter(|before| before.ended_at <= range.started_at) {
                let (first, last) = (before.last_revision + 1, range.first_revision - 1);
                let is_damaged = self.flawed_files().any(|(file, _)| file.contains(last));
                let reason = if first <= last && is_damaged { Break::FileDamaged } else { range.reason };
                let is_restored = reason == Break::Start(GapReason::ClusterRestored);
                let revisions = (first <= last && !is_restored).then_some((first, last));
                gaps.push(Gap { started_at: before.ended_at, ended_at: range.started_at, reason, revisions });
            }
            previous = previous.filter(|before| before.ended_at > range.ended_at).or(Some(range));
        }
        let restorable = self.restorable();
        // Another recorder may have saved the same changes after a backup.
        let is_restorable = |part: &Range| {
            restorable.iter().any(|range| {
                (range.first_revision <= part.first_revision && part.last_revision <= range.last_revision)
                    && (range.started_at..=range.ended_at).contains(&part.started_at)
            })
        };
        let baseless = self.recordings.iter().filter_map(|recording| self.baseless_part(recording));
        for part in merge(baseless.filter(|part| !is_restorable(part)).collect()) {
            let revisions = Some((part.first_revision, part.last_revision));
            gaps.push(Gap { started_at: part.started_at, ended_at: part.ended_at, reason: Break::NoBackup, revisions });
        }
        gaps.sort_by_key(|gap| (gap.started_at, gap.ended_at));
        gaps
    }

    /// Returns the change files that can't be used, oldest first.
    pub fn damaged_files(&self) -> Vec<DamagedFile> {
        let describe = |(file, flaw): (&ChangeFileName, &Error)| {
            let has_copy = self.recordings.iter().any(|recording| recording.has_copy_of(file));
            // The name of an `Incr` file is complete only in its path.
            let stored = match flaw {
                Error::Corrupt { path, .. } | Error::Io { path, .. } if file.is_incr() => path.file_name(),
                _ => None,
            };
            let name = stored.map_or_else(|| file.to_string(), |name| name.to_string_lossy().into_owned());
            DamagedFile { name, message: flaw.to_string(), has_copy, is_damage: flaw.is_damage() }
        };
        self.flawed_files().map(describe).collect()
    }

    /// Returns the time until which all changes are saved. This is the time in the status of the recorder, unless the
    /// newest change files were lost. Returns `None` once the end of the recording was accepted.
    pub fn saved_until(&self) -> Option<u64> {
        let status =
            self.status.filter(|_| self.recording_end().is_some_and(|end| !self.health().has_accepted(&end)))?;
        if self.has_reached(status.last_revision) {
            return Some(status.saved_until);
        }
        Some(self.newest_data().map(|(_, time)| time).max().unwrap_or_default().min(status.saved_until))
    }

    /// Returns what an operator accepts after stopping the recorder for good. Its next status is not covered.
    pub fn recording_end(&self) -> Option<Sighting> {
        Some(Sighting::new(ProblemId::ChangesNotRecorded.name(), "", self.status?.saved_until))
    }

    /// Returns a message if the status of the recorder shows that the newest change files are missing.
    pub fn lost_end(&self) -> Option<String> {
        let status = self.status.filter(|status| !self.has_reached(status.last_revision))?;
        let (last, cluster) = (status.last_revision, hex_id(status.cluster_id));
        let has_file = self
            .recordings
            .iter()
            .any(|one| one.file_with(last).is_some() && !differ(self.cluster(one), known_cluster(&cluster)));
        let is_damaged = self.flawed_files().any(|(file, _)| file.contains(last));
        // A later backup has the lost changes, or is of a restored cluster.
        let has_backup =
            self.backups.iter().any(|one| one.stored.created_at > status.saved_until || one.stored.revision == last);
        (!has_file && !is_damaged && !has_backup).then(|| {
            format!(
                "the recorder has saved the changes up to revision {last} ({}), but the newest change files are missing: \
                 copy them again, or run your backup job",
                format_rfc3339(status.saved_until)
            )
        })
    }

    /// Returns whether the newest recording, or a backup since its start, has reached a revision.
    fn has_reached(&self, revision: i64) -> bool {
        self.newest_data().any(|(reached, _)| reached >= revision)
    }

    /// Returns the revisions and times of the end of the newest recording, and of the backups since its start. Older ones
    /// can have higher revisions from before a restore.
    fn newest_data(&self) -> impl Iterator<Item = (i64, u64)> {
        let newest = self.recordings.last();
        let start = newest.map_or(0, |recording| recording.first_own.first_arrival);
        let backups = self.backups.iter().map(|backup| (backup.stored.revision, backup.stored.created_at));
        let end = newest.map(|recording| (recording.last.last_revision, recording.last.last_arrival));
        backups.filter(move |(_, time)| *time >= start).chain(end)
    }

    /// Returns the time until which a good backup and the changes after it have all data.
    pub fn covered_until(&self, backup: usize) -> u64 {
        let created_at = self.stored(backup).created_at;
        let continued = self.recordings.iter().filter(|recording| self.fit(backup, recording) >= Fit::Equal);
        let end = continued.map(|recording| self.end(recording)).max().or_else(|| {
            // If no change was recorded after the backup, the cluster was idle since then.
            let is_idle = self.recordings.last().is_none_or(|recording| recording.last.last_arrival <= created_at);
            self.saved_until().filter(|_| is_idle)
        });
        end.filter(|end| !self.is_future(*end)).unwrap_or_default().max(created_at)
    }

    /// Returns the newest recording as a span if it has no good base, and no good backup is newer.
    pub fn newest_baseless(&self) -> Option<Span> {
        let (recording, newest) = (self.recordings.last()?, self.newest(Among::Good)?);
        let is_replaced = self.stored(newest).created_at > recording.last.last_arrival
            || (self.stored(newest).revision > recording.last.last_revision
                && self.same_history(newest, recording) == Same::Yes);
        let is_covered = self.restorable().iter().any(|range| {
            range.last_revision >= recording.last.last_revision && range.ended_at + 1 >= recording.last.last_arrival
        });
        (!is_replaced && !is_covered && self.first_base(recording).is_none()).then(|| self.spans().pop())?
    }

    /// Returns whether a revision was recorded, and is not older than the first backup of its recording.
    pub fn is_recorded(&self, revision: i64) -> bool {
        let has_revision = |recording: &Recording| {
            let base = self.backups_within(recording).into_iter().find(|one| self.fit(*one, recording) != Fit::No);
            recording.file_with(revision).is_some() && base.is_none_or(|base| self.stored(base).revision <= revision)
        };
        self.recordings.iter().any(has_revision) || self.flawed_files().any(|(file, _)| file.contains(revision))
    }

    /// Returns the last second for which a recording has all changes. The cluster can be idle after its last change.
    fn end(&self, recording: &Recording) -> u64 {
        let last = recording.last;
        let is_newest = self.recordings.last().is_some_and(|newest| newest.last == last);
        let is_replaced = self.backups.iter().any(|backup| {
            backup.stored.created_at >= last.last_arrival
                && backup.stored.revision != last.last_revision
                && recording
                    .file_with(backup.stored.revision + 1)
                    .is_none_or(|next| next.last_arrival + 1 < backup.stored.created_at)
        });
        let status =
            self.status.filter(|status| is_newest && !is_replaced && status.last_revision == last.last_revision);
        status.filter(|_| self.has_clear_end(recording)).map_or(0, |status| status.saved_until).max(last.last_arrival)
    }

    /// Returns whether the last revision of a recording has a certain time, and no file that can't be used follows it.
    fn has_clear_end(&self, recording: &Recording) -> bool {
        let last = recording.last;
        let follows =
            |file: &ChangeFileName| file.last_arrival >= last.last_arrival && file.last_revision > last.last_revision;
        !self.ends_behind(recording) && !self.flawed_files().any(|(file, _)| follows(file))
    }

    /// Returns the range of a new recording that has a backup, but no change file yet.
    fn idle_range(&self) -> Option<Range> {
        let (last, status, backup) = (self.recordings.last()?, self.status?, self.backups.len().checked_sub(1)?);
        let stored = self.stored(backup);
        let is_idle = (last.last.last_arrival..status.saved_until).contains(&stored.created_at)
            && status.last_revision == stored.revision
            && self.fit(backup, last) == Fit::No
            && self.is_good(backup);
        is_idle.then(|| Range {
            first_revision: stored.revision,
            last_revision: stored.revision,
            started_at: stored.created_at,
            ended_at: status.saved_until,
            cluster_id: self.backup_cluster(backup).map(str::to_owned),
            history: self.history_of(backup.into()),
            reason: Break::Unknown,
        })
    }

    fn whole(&self, recording: &Recording) -> Range {
        Range {
            first_revision: recording.first.first_revision,
            last_revision: recording.last.last_revision,
            started_at: recording.first.first_arrival,
            ended_at: self.end(recording),
            cluster_id: self.cluster(recording).map(str::to_owned),
            history: self.history_of(recording.into()),
            reason: Break::Start(recording.reason),
        }
    }

    /// Splits a recording at its doubts.
    fn pieces(&self, recording: &Recording) -> Vec<Range> {
        self.split(self.whole(recording), recording)
    }

    /// Removes the seconds that are in doubt from a range. No revision is removed, unless no second is left.
    fn split(&self, mut rest: Range, recording: &Recording) -> Vec<Range> {
        let mut pieces: Vec<Range> = Vec::new();
        for doubt in self.doubts(recording) {
            if doubt.until < rest.started_at || doubt.from > rest.ended_at {
                continue;
            }
            if doubt.from > rest.started_at {
                let last_revision = doubt.before.clamp(rest.first_revision, rest.last_revision);
                pieces.push(Range { last_revision, ended_at: doubt.from - 1, ..rest.clone() });
                rest.first_revision = (doubt.before + 1).clamp(rest.first_revision, rest.last_revision);
                rest.reason = match doubt.cause {
                    Cause::ReceivedLate => Break::ReceivedLate,
                    Cause::ClockSetBack => Break::ClockSetBack,
                };
            }
            rest.started_at = doubt.until.saturating_add(1);
        }
        // The second after the last change has all changes, even if they were received late.
        let is_caught_up = rest.started_at == rest.ended_at + 1
            && self.has_clear_end(recording)
            && self.plan_time(rest.started_at).is_ok_and(|plan| plan.warnings.is_empty());
        if rest.started_at <= rest.ended_at || is_caught_up {
            pieces.push(Range { ended_at: rest.ended_at.max(rest.started_at), ..rest });
        } else if let Some(last) = pieces.last_mut() {
            last.last_revision = rest.last_revision;
        }
        pieces
    }

    fn restorable_in(&self, recording: &Recording) -> Vec<Range> {
        let Some(base) = self.first_base(recording) else { return Vec::new() };
        let (stored, whole) = (self.stored(base), self.whole(recording));
        let is_timely = self.fit(base, recording) == Fit::Timely;
        // The name of a merged file says less about the time of a revision than a timely backup does.
        let is_vague = is_timely && recording.file_with(stored.revision).is_some_and(|file| self.peek(file).is_none());
        let reached = self.arrival(recording, stored.revision).filter(|_| !is_vague);
        let reached = reached.map_or(0, |(_, latest)| latest.div_ceil(1000));
        // If the first change follows the backup, it proves the time between them.
        let begun = if is_timely && stored.revision < whole.first_revision { 0 } else { whole.started_at + 1 };
        let started_at = reached.max(begun).max(if is_timely { stored.created_at + 1 } else { 0 });
        let range = Range { first_revision: whole.first_revision.max(stored.revision), started_at, ..whole };
        let mut pieces = self.split(range.clone(), recording);
        // The time of a backup can always be restored.
        match pieces.first_mut() {
            Some(first) if first.started_at == stored.created_at + 1 => first.started_at = stored.created_at,
            Some(_) => {}
            None => pieces.push(Range { started_at: stored.created_at, ended_at: stored.created_at, ..range }),
        }
        pieces
    }

    /// Returns the changes of a recording that are before its first base.
    fn baseless_part(&self, recording: &Recording) -> Option<Range> {
        let whole = Range { ended_at: recording.last.last_arrival, ..self.whole(recording) };
        let Some(base) = self.first_base(recording).map(|base| self.stored(base)) else { return Some(whole) };
        let ended_at = self.guess(|| self.arrival_second(recording, base.revision));
        (base.revision > whole.first_revision && ended_at > whole.started_at + MAX_OVERLAP).then(|| Range {
            last_revision: base.revision - 1,
            ended_at,
            ..whole
        })
    }
}

/// Merges ranges of one cluster if both their times and their revisions meet. The oldest range is the first.
fn merge(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort_by_key(|range| (range.started_at, range.first_revision));
    let mut merged: Vec<Range> = Vec::new();
    for range in ranges {
        let meets = |earlier: &&mut Range| {
            range.started_at <= earlier.ended_at
                && range.first_revision <= earlier.last_revision + 1
                && earlier.first_revision <= range.last_revision + 1
                && !differ(range.cluster_id.as_deref(), earlier.cluster_id.as_deref())
                && range.history.zip(earlier.history).is_none_or(|(a, b)| a == b)
                // After a restore, a cluster uses old revisions again.
                && (range.reason != Break::Start(GapReason::ClusterRestored) || earlier.reason == range.reason && earlier.ended_at > range.started_at)
        };
        match merged.iter_mut().rfind(meets) {
            Some(earlier) => {
                earlier.first_revision = earlier.first_revision.min(range.first_revision);
                earlier.last_revision = earlier.last_revision.max(range.last_revision);
                earlier.ended_at = earlier.ended_at.max(range.ended_at);
            }
            None => merged.push(range),
        }
    }
    merged
}
