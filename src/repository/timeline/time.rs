//! Chooses the files that give the data of a time.
//!
//! The last known data before the time is chosen: a recorded revision, or a backup that is newer than the recordings.
//! The next recorded change decides whether this data is right:
//!
//! - If it was written after the time, the data is proven.
//! - If it may have been written before the time, or its file is missing, the time is refused.
//! - If there is none, because the recording ends or the cluster was restored, the plan has a warning.

use super::bases::Fit;
use super::histories::Same;
use super::recording::{Cause, Doubt, Recording};
use super::revision::{Claim, Query, Way};
use super::{MAX_CLOCK_DIFFERENCE, Plan, Timeline, differ};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::problem::{Problem, ProblemId};
use crate::repository::changes::{ChangeFileName, GapReason};

/// Number of recordings on each side of a time among which a second cluster is searched. Each costs a read.
const MAX_RIVALS: usize = 16;
/// Seconds after which a running recorder has confirmed that nothing has changed, with the time for its upload.
const STATUS_INTERVAL: u64 = 75;

/// What a recording shows about a time.
#[derive(Debug, Clone, Copy)]
struct Reading<'a> {
    recording: &'a Recording,
    /// The last revision that is known to be older than the time.
    revision: i64,
    doubt: Option<Doubt>,
    /// True if the last file was written at this time or later, with all changes until then.
    is_covered: bool,
}

impl Reading<'_> {
    fn is_proven(&self) -> bool {
        self.doubt.is_none() && (self.is_covered || self.revision < self.recording.last.last_revision)
    }
}

/// The last known data before a time.
#[derive(Debug, Clone, Copy)]
struct Known<'a> {
    revision: i64,
    since: u64,
    holder: Claim<'a>,
}

impl Timeline {
    /// Plans the data that the cluster had at a time.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the data of this time is not known, the error of a change file that is needed, and
    /// those of [`Self::plan_backup`].
    pub fn plan_time(&self, at: u64) -> Result<Plan> {
        let readings = self.readings(at);
        let mut plan = self.plan_readings(&readings, at).map_err(|error| {
            let recording = readings.first().map(|reading| reading.recording);
            match recording.and_then(|one| self.name_rival(|| self.cluster(one), 0, at, "This is about")) {
                Some(rival) => error.with_advice(&format!("Also, {rival}")),
                None => error,
            }
        })?;
        if plan.revision.is_none() {
            plan.backup = self.whole_twin(plan.backup).unwrap_or(plan.backup);
        }
        if plan.warnings.is_empty() {
            plan.warnings.push_each(ProblemId::TimeUncertain, self.health().warn_about_stamps(&plan, at));
        }
        Ok(plan)
    }

    /// Returns an earlier backup with the revision of an incomplete one. `list` counts its times as restorable.
    fn whole_twin(&self, backup: usize) -> Option<usize> {
        let revision = self.is_incomplete(backup).then(|| self.entry(backup))??.revision;
        let mut twins = (0..backup).rev().take_while(|one| self.stored(*one).revision == revision);
        twins.find(|one| self.same_history(*one, backup) == Same::Yes && !self.is_incomplete(*one))
    }

    fn plan_readings(&self, readings: &[Reading<'_>], at: u64) -> Result<Plan> {
        let backup = self.backup_at(Some(at));
        let is_exact = |backup: &usize| self.stored(*backup).created_at == at && self.passed_at(*backup).is_none();
        // `list` names this second for any of its backups.
        let whole = backup.and_then(|last| (0..=last).rev().take_while(is_exact).find(|one| !self.is_incomplete(*one)));
        let exact = whole.filter(|_| !self.is_foreign()).or(backup.filter(is_exact));
        let proven = readings.iter().filter(|reading| reading.is_proven());
        let found = proven.clone().find_map(|reading| Some((*reading, self.way_at(reading, at)?)));
        if let Some((reading, way)) = found
            && exact.is_none_or(|backup| self.is_incomplete(backup) || self.is_more_exact(&reading, way, backup, at))
        {
            return Ok(self.plan_reading(&reading, way, at));
        }
        // The time of a backup is never refused.
        if let Some(backup) = exact {
            let mut plan = Plan { backup, ..self.plan_backup(Some(at))? };
            plan.warnings
                .push_each(ProblemId::SecondCluster, self.warn_about_rival(|| self.backup_cluster(backup), at, at));
            return Ok(plan);
        }
        let last = proven.clone().next().or_else(|| {
            // A doubt is settled if another recorder had received the same changes before the time.
            let is_settled = |doubt: Doubt| {
                let mut others = readings.iter().filter(|other| other.doubt.is_none() && other.revision == doubt.after);
                doubt.cause == Cause::ReceivedLate && others.any(|other| self.since(other) >= doubt.from)
            };
            let open = |reading: &Reading<'_>| {
                reading.doubt.is_some_and(|doubt| !is_settled(doubt)) && reading.recording.last.last_arrival >= at
            };
            readings.iter().max_by_key(|reading| (open(reading), self.since(reading)))
        });
        match last {
            Some(reading) if !backup.is_some_and(|backup| self.is_later(backup, reading)) => {
                let Reading { recording, revision, .. } = *reading;
                let known = Known { revision, since: self.since(reading), holder: recording.into() };
                let warning = self.check_gap(known, Some(reading), at)?;
                let way = self.way_at(reading, at).ok_or_else(|| self.adviser().refuse_baseless(revision, at))?;
                let mut plan = self.plan_reading(reading, way, at);
                plan.warnings.extend(warning);
                Ok(plan)
            }
            _ => {
                let mut plan = self.plan_backup(Some(at))?;
                if !self.files.is_empty() || self.status.is_some() {
                    let stored = self.stored(plan.backup);
                    let cluster = self.backup_cluster(plan.backup);
                    let known =
                        Known { revision: stored.revision, since: stored.created_at, holder: plan.backup.into() };
                    plan.warnings.extend(self.check_gap(known, last, at)?);
                    plan.warnings
                        .push_each(ProblemId::SecondCluster, self.warn_about_rival(|| cluster, stored.created_at, at));
                }
                Ok(plan)
            }
        }
    }

    /// Returns the last recorded revision before a time, as far as the files can be read.
    pub fn guess_revision(&self, at: u64) -> Option<i64> {
        let last = self.files.keys().filter(|file| file.first_arrival < at).max()?;
        let recording = self.recordings.iter().find(|recording| recording.files.contains(last));
        recording.and_then(|recording| self.revision_at(recording, at)).or(Some(last.first_revision))
    }

    /// Returns whether any change was recorded before a time.
    pub fn has_changes_before(&self, at: u64) -> bool {
        self.files.keys().any(|file| file.first_arrival < at)
    }

    /// Returns what the recordings show about a time, oldest recording first. If two clusters were recorded at this
    /// time, only the one that was there first counts.
    fn readings(&self, at: u64) -> Vec<Reading<'_>> {
        let end = |recording: &Recording| recording.files.iter().map(|file| file.last_arrival).max().unwrap_or(0);
        let begun = || self.recordings.iter().filter(|one| one.files.iter().any(|file| file.first_arrival < at));
        let mut recordings: Vec<_> = begun().filter(|recording| end(recording) >= at).collect();
        recordings.sort_by_key(|recording| recording.first);
        let has_base = |recording: &&&Recording| {
            let base = self.first_base(recording).map(|base| self.stored(base).revision);
            base.is_some() && base <= self.revision_at(recording, at)
        };
        let has_choice =
            recordings.iter().zip(recordings.iter().skip(1)).any(|(a, b)| differ(self.cluster(a), self.cluster(b)));
        let first = has_choice.then(|| recordings.iter().find(has_base)).flatten().or(recordings.first()).copied();
        // Of the recordings that have ended, only the last one can have the last known data.
        let ended = begun().filter(|recording| end(recording) < at);
        recordings.extend(ended.max_by_key(|recording| (end(recording), recording.first.first_arrival)));
        if let Some(first) = first.filter(|_| recordings.len() > 1) {
            recordings.retain(|recording| !differ(self.cluster(recording), self.cluster(first)));
        }
        let read = |recording| {
            let revision = self.revision_at(recording, at)?;
            let doubt = self.doubts(recording).into_iter().find(|doubt| (doubt.from..=doubt.until).contains(&at));
            let revision = doubt.map_or(revision, |doubt| doubt.before.min(revision));
            let is_covered = recording.last.is_incr() && at <= recording.last.last_arrival;
            Some(Reading { recording, revision, doubt, is_covered })
        };
        recordings.into_iter().filter_map(read).collect()
    }

    fn since(&self, reading: &Reading<'_>) -> u64 {
        let is_recorded = reading.recording.file_with(reading.revision).is_some();
        if is_recorded { self.arrival_second(reading.recording, reading.revision) } else { 0 }
    }

    fn way_at<'a>(&'a self, reading: &Reading<'a>, at: u64) -> Option<Way<'a>> {
        let query = Query::new(reading.revision, Some(at));
        // A later backup is the last resort, if it has not compacted the revision.
        let find = |claims_of: Query| {
            let histories = self.histories(claims_of, Some(reading.recording));
            self.way_after(histories.first()?, query, None)
        };
        find(query).or_else(|| find(Query { at: None, ..query }))
    }

    /// Returns whether a reading is better than a backup of the same second, which can have changes after its start.
    fn is_more_exact(&self, reading: &Reading<'_>, way: Way<'_>, backup: usize, at: u64) -> bool {
        if self.are_apart(backup, reading.recording) {
            // If the recording goes on, the backup is of a second cluster. Otherwise the cluster was just restored.
            return reading.recording.last.last_arrival > at + 1;
        }
        way.backup != backup && self.fit(backup, reading.recording) != Fit::No
    }

    /// Returns whether a backup has later data than a reading.
    fn is_later(&self, backup: usize, reading: &Reading<'_>) -> bool {
        let (stored, recording, since) = (self.stored(backup), reading.recording, self.since(reading));
        if stored.created_at < since || reading.is_proven() || self.passed_at(backup).is_some() {
            return false;
        }
        if self.are_apart(backup, recording) {
            return stored.created_at + 1 >= recording.last.last_arrival || since == 0;
        }
        // A base with a lower revision has older data, even if a clock that is a little wrong gave it a later time.
        let is_older = || {
            let fit = self.fit(backup, recording);
            // Without a cluster id, such a backup is more likely of a restored cluster.
            fit >= Fit::Equal && self.is_timely(backup, recording, MAX_CLOCK_DIFFERENCE) && !recording.last.is_incr()
        };
        stored.revision > reading.revision || (stored.created_at > since && stored.revision == reading.revision) || {
            stored.revision < reading.revision && stored.created_at > since && !is_older()
        }
    }

    fn plan_reading(&self, reading: &Reading<'_>, way: Way<'_>, at: u64) -> Plan {
        let (recording, mut plan) = (reading.recording, self.plan(way, reading.revision));
        plan.warnings.push_each(
            ProblemId::SecondCluster,
            self.warn_about_rival(|| self.cluster(recording), recording.first.first_arrival, at),
        );
        plan.warnings.push_each(ProblemId::OtherData, self.warn_about_unread_rival(recording, at));
        let Reading { revision, .. } = *reading;
        plan.warnings.push_each(
            ProblemId::TimeUncertain,
            self.health().warn_about_clock(recording, revision, self.since(reading), at, reading.is_proven()),
        );
        plan
    }

    /// Returns a warning if a file that can't be read, for example without a key, may be of a second cluster.
    fn warn_about_unread_rival(&self, recording: &Recording, at: u64) -> Option<String> {
        let (_, flaw) = self.flawed_files().rfind(|(file, flaw)| {
            !flaw.is_damage()
                && file.first_arrival < at
                && file.last_arrival > recording.first.first_arrival
                && file.last_arrival + MAX_CLOCK_DIFFERENCE >= at
                && !recording.has_copy_of(file)
        })?;
        Some(format!("a file that can't be used was recorded at this time too, perhaps from another cluster: {flaw}"))
    }

    fn warn_about_rival<'a>(&self, cluster: impl Fn() -> Option<&'a str>, start: u64, at: u64) -> Option<String> {
        self.name_rival(cluster, start, at, "This is the data of")
    }

    /// Names a second cluster that was recorded before a time, and still shortly before it or later. A cluster that was
    /// restored has ended before the `start` of the chosen data.
    fn name_rival<'a>(&self, cluster: impl Fn() -> Option<&'a str>, start: u64, at: u64, lead: &str) -> Option<String> {
        let is_late =
            |one: &&Recording| one.last.last_arrival > start && one.last.last_arrival + MAX_CLOCK_DIFFERENCE >= at;
        let mut later: Vec<_> = self.recordings.iter().filter(is_late).take(MAX_RIVALS).collect();
        later.retain(|one| differ(self.cluster(one), cluster()));
        let is_rival = |one: &&Recording| later.iter().any(|other| self.cluster(other) == self.cluster(one));
        let earlier = self.recordings.iter().rev().filter(|one| !later.is_empty() && one.first.first_arrival < at);
        let recorded = earlier.take(MAX_RIVALS).find(is_rival).and_then(|recording| {
            let revision = self.revision_at(recording, at)?;
            let way = self.way_at(&Reading { recording, revision, doubt: None, is_covered: false }, at);
            Some((recording, way.map(|way| (way, revision))))
        });
        // A recording also has the time between its backup and its first change.
        let waiting = later.iter().find_map(|recording| {
            let backup = self.first_base(recording).filter(|base| self.stored(*base).created_at <= at)?;
            let way = (Way { backup, recording: None }, self.stored(backup).revision);
            (recording.first.first_arrival >= at).then_some((*recording, Some(way)))
        });
        let (rival, way) = waiting.or(recorded)?;
        let advice = way.filter(|(way, _)| !self.is_incomplete(way.backup)).map_or_else(
            || "The other one has no backup for this time".to_owned(),
            |(way, revision)| format!("For the other one, {}", self.adviser().address(way, revision).advice()),
        );
        Some(format!(
            "two clusters were recorded in this repository at this time: {} and {}. {lead} the first. {advice}",
            cluster()?,
            self.cluster(rival)?
        ))
    }

    /// Checks that the cluster did not change between the last known data and a time. `last` is the last recording
    /// before this time. Returns a warning if nothing shows this.
    fn check_gap(&self, known: Known<'_>, last: Option<&Reading<'_>>, at: u64) -> Result<Option<Problem>> {
        if last.is_some_and(Reading::is_proven) {
            return Ok(None);
        }
        let open = last.filter(|reading| !self.are_apart(reading.recording, known.holder));
        let doubt = open.and_then(|reading| Some((reading.recording, reading.doubt?)));
        // A recorder that is restarted while it catches up has several doubts about one time.
        let is_missed = |doubt: &Doubt| (doubt.from..=doubt.until).contains(&at) && known.revision < doubt.after;
        match doubt {
            Some((_, doubt)) if doubt.cause == Cause::ClockSetBack => {
                return Err(self.adviser().refuse_clock(known.revision, at));
            }
            // The cluster was restored after the recorder had stopped.
            Some((recording, doubt)) if known.since > recording.last.last_arrival && known.revision < doubt.before => {}
            Some((recording, _)) if self.doubts(recording).iter().any(is_missed) => {
                return Err(self.adviser().refuse_time(known.revision, at, None));
            }
            // The backup has all changes that were missed.
            Some((recording, _)) if recording.last.last_arrival >= at => return Ok(None),
            _ => {}
        }
        let is_needed = |(file, _): &(&ChangeFileName, &Error)| {
            let rest = ChangeFileName { first_revision: file.first_revision.max(known.revision + 1), ..**file };
            let has_copy =
                |one: &Recording| one.has_copy_of(&rest) && self.same_history(one, known.holder) == Same::Yes;
            file.first_arrival < at
                && file.last_arrival >= known.since
                && file.last_revision > known.revision
                && !self.recordings.iter().any(has_copy)
        };
        if let Some((_, flaw)) = self.flawed_files().find(is_needed) {
            return Err(self.adviser().refuse_time(known.revision, at, Some(flaw)));
        }
        let next = self.next_recording(known, at);
        if let Some(next) = next {
            let (file, wanted) = (next.first, known.revision + 1);
            let was_recording = last.is_some();
            let has_backup_between = self.backup_at(Some(file.first_arrival)) != self.backup_at(Some(at));
            let is_missing = file.first_revision > wanted
                && (was_recording || (next.reason == GapReason::FilesDeleted && !has_backup_between));
            // The first changes of a recording are older than the recording, and have no time at all.
            let written_after = self.written_after(&file, wanted);
            let is_late =
                written_after.is_some_and(|time| time <= at.saturating_mul(1000) && (was_recording || time > 0));
            if is_missing || is_late {
                let mut flaws = self.flawed_files().filter(|(flawed, _)| flawed.contains(wanted));
                return Err(self.adviser().refuse_time(known.revision, at, flaws.next().map(|(_, flaw)| flaw)));
            }
            if file.first_revision == wanted && written_after != Some(0) {
                return Ok(None);
            }
        }
        Ok(self.warn_about_gap(known, at))
    }

    /// Returns the first recording that began after a time, unless the cluster was restored before it.
    fn next_recording(&self, known: Known<'_>, at: u64) -> Option<&Recording> {
        let later = self.recordings.iter().filter(|recording| recording.first.first_arrival >= at);
        let start = |recording: &Recording| (recording.first.first_arrival, recording.first.first_revision);
        let first = later.clone().map(start).min()?;
        // Of two recorders, one may have received the change late.
        let is_late = |one: &Recording| self.written_after(&one.first, one.first.first_revision).is_some();
        let next = later.filter(|one| start(one) == first).min_by(|a, b| is_late(a).cmp(&is_late(b)))?;
        // The backup of a restored cluster can be older than its first change file.
        let is_same = match self.same_history(next, known.holder) {
            Same::Unknown => next.reason != GapReason::ClusterRestored,
            same => same == Same::Yes,
        };
        is_same.then_some(next)
    }

    /// Returns a warning if the cluster may have changed after the last known data.
    fn warn_about_gap(&self, known: Known<'_>, at: u64) -> Option<Problem> {
        // The status describes only the end of the newest recording. It never decides which data is restored, because
        // it can change between the restores of two members.
        let is_newest = !self.files.keys().any(|file| file.first_arrival >= at && file.last_revision != known.revision);
        let is_own = self
            .recordings
            .last()
            .is_none_or(|newest| newest.first.first_arrival < known.since || !self.are_apart(newest, known.holder));
        let status = self.status.filter(|status| is_newest && is_own && status.last_revision == known.revision);
        let known_until = status.map_or(known.since, |status| status.saved_until.max(known.since));
        if known_until >= at {
            return None;
        }
        // Before the first recording, a time stands for the last backup, as in a repository without changes.
        let was_recorded = self.has_changes_before(at) || self.status.is_some_and(|status| status.saved_until < at);
        let is_gap = was_recorded && at - known_until > STATUS_INTERVAL;
        let [known_until, at] = [known_until, at].map(format_rfc3339);
        let mut message = format!(
            "the data is that of {known_until} (revision {}): nothing was recorded between then and {at}. Either the \
             cluster had no changes, which a running recorder confirms only once a minute, or they are missing",
            known.revision
        );
        if is_gap && self.wording.choice.is_written {
            message = format!("{message}. For that data, pass {}", self.name_known(known, &known_until));
        }
        Some(Problem::new(if is_gap { ProblemId::OtherData } else { ProblemId::TimeUncertain }, message))
    }

    /// Returns the option that chooses the last known data without a doubt.
    fn name_known(&self, known: Known<'_>, known_until: &str) -> String {
        match known.holder {
            Claim::Backup(backup) if !self.is_foreign() => self.wording.choice.at.text(&self.stored(backup).name),
            _ => self.wording.choice.at.text(known_until),
        }
    }
}
