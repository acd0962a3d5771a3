//! Finds the wrong clocks that a repository shows. They make `--at` choose another revision than the user means.

use super::bases::Fit;
use super::histories::Same;
use super::recording::Recording;
use super::revision::Claim;
use super::{Health, MAX_CLOCK_DIFFERENCE, Plan};
use crate::base::clock::format_rfc3339;
use crate::base::option::REVISION;
use crate::repository::changes::ChangeFileName;

/// Seconds by which a backup must contradict the times of a recording before a plan warns about a clock.
const MIN_CLOCK_ERROR: u64 = 60;

/// Number of files that are read to confirm a contradiction.
const MAX_READ: usize = 16;

/// A cluster had reached a revision at a time.
#[derive(Debug, Clone, Copy)]
struct Stamp<'a> {
    revision: i64,
    time: u64,
    source: Source<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    Answer,
    Backup(usize),
    File(&'a ChangeFileName),
}

impl Health<'_> {
    /// Returns a warning if the repository shows that the clock of the recorder, or another one, was wrong.
    /// `revision` has arrived in the second `since`.
    pub(super) fn warn_about_clock(
        &self,
        recording: &Recording,
        revision: i64,
        since: u64,
        at: u64,
        is_proven: bool,
    ) -> Option<String> {
        // A change can arrive late, but not before it was written.
        let is_too_late = |a: &Recording, b: &Recording, revision| {
            a.file_with(revision).zip(b.file_with(revision)).is_some_and(|(late, early)| {
                early.first_arrival + MIN_CLOCK_ERROR < late.last_arrival
                    && self.arrival_second(b, revision) + MIN_CLOCK_ERROR < self.arrival_second(a, revision)
                    && self
                        .written_after(late, revision)
                        .is_none_or(|time| time / 1000 > self.arrival_second(b, revision) + MIN_CLOCK_ERROR)
                    && !self.are_apart(a, b)
                    && !self.contradict(Claim::Recording(a), Claim::Recording(b), revision)
            })
        };
        let disagrees = |other: &Recording| {
            other.last != recording.last
                && (revision..=revision + 1)
                    .any(|one| is_too_late(recording, other, one) || is_too_late(other, recording, one))
        };
        let contradicts = |backup: &usize| {
            let stored = self.stored(*backup);
            let is_early = stored.revision > revision && stored.created_at + MIN_CLOCK_ERROR < at;
            let is_late = stored.revision < revision && stored.created_at > since + MIN_CLOCK_ERROR && since > 0;
            // Gardener's backups have no cluster id, and it also builds them from older files.
            (is_early || (is_late && !recording.last.is_incr())) && self.fit(*backup, recording) >= Fit::Equal
        };
        let evidence = if self.is_future(recording.last.last_arrival) {
            "the recording ends in the future".to_owned()
        } else if !is_proven && self.ends_behind(recording) {
            "it was set back while the changes were recorded".to_owned()
        } else if self.recordings.iter().any(disagrees) {
            "two recorders have different times for the same changes".to_owned()
        } else {
            let backup = self.backups_within(recording).into_iter().find(contradicts)?;
            format!("the time of the backup {} does not fit the recorded times", self.stored(backup).name)
        };
        Some(describe(&evidence, revision, at))
    }

    /// Returns a warning if the stored history of a plan has a higher revision at an earlier time, next to its data.
    pub(super) fn warn_about_stamps(&self, plan: &Plan, at: u64) -> Option<String> {
        let (id, revision) =
            (self.history_of(plan.backup.into())?, plan.revision.unwrap_or(self.stored(plan.backup).revision));
        let mut stamps = Vec::new();
        for recording in self.recordings_of(id) {
            for file in &recording.files {
                let ends = [(file.first_revision, file.first_arrival), (file.last_revision, file.last_arrival)];
                let inner = (revision..=revision + 1).filter(|one| file.contains(*one));
                let times = inner.map(|one| (one, self.arrival_second(recording, one))).chain(ends);
                stamps.extend(times.map(|(revision, time)| Stamp { revision, time, source: Source::File(file) }));
            }
        }
        // The history of a backup is in its manifest, which is read only if the backup contradicts.
        let is_own = |backup: usize| self.same_history(backup, plan.backup) == Same::Yes;
        let mut backups: Vec<_> = self.positions().collect();
        backups.sort_by_key(|backup| self.stored(*backup).revision.abs_diff(revision));
        backups.truncate(2 * MAX_READ);
        backups.retain(|backup| self.guess(|| !self.are_apart(*backup, plan.backup)));
        stamps.extend(backups.into_iter().map(|backup| {
            let stored = self.stored(backup);
            Stamp { revision: stored.revision, time: stored.created_at, source: Source::Backup(backup) }
        }));
        let before = stamps.iter().map(|stamp| stamp.revision).filter(|one| *one <= revision).max();
        let after = stamps.iter().map(|stamp| stamp.revision).filter(|one| *one > revision).min();
        let next = stamps.iter().copied().filter(|stamp| [before, after].contains(&Some(stamp.revision)));
        let next = [Stamp { revision, time: at, source: Source::Answer }].into_iter().chain(next.take(MAX_READ));
        let pairs = next.flat_map(|a| stamps.iter().flat_map(move |b| [(a, *b), (*b, a)]));
        let mut suspects = pairs
            .filter(|(low, high)| low.revision < high.revision && low.time > high.time + MAX_CLOCK_DIFFERENCE)
            .take(MAX_READ * MAX_READ);
        let is_shown = |(low, high): &(Stamp<'_>, Stamp<'_>)| {
            // A change can arrive late, so the cluster may have passed it by then.
            let is_prompt = |file| self.header(file).is_some() && self.written_after(file, low.revision).is_none();
            [low.source, high.source].into_iter().all(|one| !matches!(one, Source::Backup(backup) if !is_own(backup)))
                && !matches!(low.source, Source::File(file) if !is_prompt(file))
        };
        let (low, high) = suspects.find(is_shown)?;
        let [late, early] = [low.time, high.time].map(format_rfc3339);
        Some(describe(
            &format!("revision {} has the time {late}, but revision {} has {early}", low.revision, high.revision),
            revision,
            at,
        ))
    }
}

fn describe(evidence: &str, revision: i64, at: u64) -> String {
    format!(
        "a clock was wrong ({evidence}), so revision {revision} may be earlier or later than {}: check the data, and use \
         {REVISION} to choose other data",
        format_rfc3339(at)
    )
}
