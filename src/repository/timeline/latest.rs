//! Finds the newest data that can be restored, and warns about changes that may be newer.

use super::bases::{Fit, ROUNDING};
use super::histories::Same;
use super::recording::Recording;
use super::revision::{Claim, Query, Way};
use super::{Plan, Timeline};
use crate::base::clock::format_rfc3339;
use crate::base::error::Result;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::repository::foreign::TimeSource;

/// Begins the advice of `restore`.
pub(crate) const RESTORE_VERB: &str = "restore every member with";

impl Timeline {
    /// Plans the newest data: the end of a recording, or the newest backup.
    ///
    /// # Errors
    /// Those of [`Self::plan_backup`], and the error of a change file for which no private key fits.
    pub fn plan_latest(&self) -> Result<Plan> {
        let newest = self.plan_backup(None)?;
        let created_at = self.current_at(newest.backup);
        let found = self.newer_changes(newest.backup);
        let found = found.filter(|(recording, _)| {
            let is_later = || {
                self.same_history(*recording, newest.backup) == Same::Yes || recording.last.last_arrival >= created_at
            };
            self.is_newer(*recording, newest.backup).unwrap_or_else(is_later)
        });
        let plan = found.map_or(newest, |(recording, way)| self.plan(way, recording.last.last_revision));
        let revision = plan.revision.unwrap_or(self.stored(plan.backup).revision);
        let locked = self.flawed_files().rfind(|(file, flaw)| {
            file.last_arrival >= created_at && file.last_revision > revision && !flaw.is_damage()
        });
        locked.map_or(Ok(plan), |(_, flaw)| Err(flaw.duplicate()))
    }

    /// Wants the change files that a plan adds to its backup.
    pub fn want_changes(&self, plan: &Plan) {
        let files = plan.changes.iter().flat_map(|changes| &changes.files);
        for file in files.filter(|file| file.last_revision > self.stored(plan.backup).revision) {
            self.header(file);
        }
    }

    /// Returns the end of the newest recording if it is in the future.
    pub fn future_end(&self) -> Option<u64> {
        self.recordings.last().map(|recording| recording.last.last_arrival).filter(|end| self.is_future(*end))
    }

    /// Returns the recording with the highest revision that goes beyond a backup, and the way to its end.
    pub(super) fn newer_changes(&self, backup: usize) -> Option<(&Recording, Way<'_>)> {
        let mut recordings: Vec<_> = self.recordings_beyond(backup).collect();
        // The newest recording decides which history is meant.
        let newest = recordings.last().copied()?;
        recordings.retain(|recording| {
            recording.last == newest.last
                || recording.last.last_arrival >= self.current_at(backup) && !self.are_apart(*recording, newest)
        });
        // Two recorders can continue the same file with the same changes. The one that ends later can have fewer.
        let goes_further = |other: &&Recording| {
            let end = newest.last.last_revision;
            (self.same_history(*other, newest) == Same::Yes || other.first == newest.first && other.last.is_incr())
                && other.last.last_revision > end
                && !self.contradict(Claim::Recording(other), Claim::Recording(newest), end)
        };
        recordings.extend(recordings.iter().copied().filter(goes_further).max_by_key(|one| one.last.last_revision));
        recordings.into_iter().rev().find_map(|recording| Some((recording, self.way_to_end(recording)?)))
    }

    /// Returns the way to the last revision of a recording.
    pub(super) fn way_to_end<'a>(&'a self, recording: &'a Recording) -> Option<Way<'a>> {
        let query = Query::new(recording.last.last_revision, None);
        self.way(self.histories(query, Some(recording)).first()?, query)
    }

    /// Returns the recordings that reach a higher revision than a backup, and can be of its history.
    fn recordings_beyond(&self, backup: usize) -> impl DoubleEndedIterator<Item = &Recording> {
        let (stored, since, at) = (self.stored(backup), self.current_at(backup), self.gardener.emptied_at());
        let begun = move |recording: &&Recording| at.is_none_or(|at| recording.first.first_arrival < at);
        let last = self.recordings.iter().rfind(begun).map(|recording| recording.last);
        self.recordings.iter().filter(begun).filter(move |recording| {
            // The last recording counts even if it is older than the backup. The server of the backup may have lost
            // writes, or a clock may be wrong.
            recording.last.last_revision > stored.revision
                && (recording.last.last_arrival >= since || Some(recording.last) == last)
        })
    }

    /// Returns warnings about recorded changes that may be newer than the newest data, which ends at `revision`. `verb`
    /// begins the advice, as in `restore every member with`.
    pub fn warn_about_other_changes(&self, revision: i64, verb: &str) -> Problems {
        // The advice needs `--revision`.
        let Some(backup) = self.backup_at(None).filter(|_| self.wording.has_flags) else {
            return Problems::of(ProblemId::BackupIncomplete, self.lost_backup());
        };
        let newer = self.newer_changes(backup);
        let other_history = newer.and_then(|(recording, _)| self.warn_about_newest_incr(recording));
        let newer =
            newer.filter(|(recording, way)| recording.last.last_revision > revision && !self.is_incomplete(way.backup));
        let mut warnings = Problems::from_iter(newer.map(|(recording, way)| {
            let (last, is_apart) = (recording.last.last_revision, self.are_apart(recording, backup));
            let (order, condition) = if is_apart {
                ("from another cluster or from before a restore", "To use them instead")
            } else {
                ("before this backup", "Unless the cluster was restored in between")
            };
            let named = is_apart.then(|| self.adviser().address_history(way, last)).flatten();
            let message = format!(
                "this backup ends at revision {revision}, but changes were recorded up to revision {last} ({}), \
                 {order}. {condition}, {}",
                format_rfc3339(recording.last.last_arrival),
                named.unwrap_or_else(|| self.adviser().address(way, last)).advice_with(verb)
            );
            // The changes of an earlier timeline are older than the backup, whatever their revisions are.
            Problem::new(if is_apart { ProblemId::OtherTimeline } else { ProblemId::OtherData }, message)
        }));
        warnings.push_each(ProblemId::OtherData, other_history);
        warnings.push_each(ProblemId::OtherData, self.warn_about_later_history(backup, revision, verb));
        warnings.push_each(ProblemId::BackupIncomplete, self.lost_backup());
        warnings
    }

    /// Returns a warning if an older history with lower revisions was still recorded after the newest backup.
    fn warn_about_later_history(&self, backup: usize, revision: i64, verb: &str) -> Option<String> {
        let is_later = |one: &&Recording| self.stored(backup).created_at + ROUNDING < one.last.last_arrival;
        let mut later = self.recordings.iter().filter(is_later);
        let recording = later.rfind(|one| one.last.last_revision < revision && self.are_apart(*one, backup))?;
        let last = recording.last.last_revision;
        let way = self.way_to_end(recording).filter(|way| !self.is_incomplete(way.backup))?;
        Some(format!(
            "this data may be that of a copy of the cluster: after its backup {}, another timeline was still recorded, up \
             to revision {last} ({}). For that one, {}",
            self.stored(backup).name,
            format_rfc3339(recording.last.last_arrival),
            self.adviser()
                .address_history(way, last)
                .unwrap_or_else(|| self.adviser().address(way, last))
                .advice_with(verb)
        ))
    }

    /// Plans a backup together with the last recording to which it fits.
    pub fn plan_end(&self, backup: usize) -> Plan {
        let revision = self.stored(backup).revision;
        let mut recordings = self.recordings.iter().filter(|one| one.last.last_revision > revision);
        match recordings.rfind(|recording| self.fit(backup, recording) >= Fit::Equal) {
            Some(recording) => self.plan(Way { backup, recording: Some(recording) }, recording.last.last_revision),
            None => Plan { backup, revision: None, changes: None, warnings: Problems::default() },
        }
    }

    /// Returns the time at which the cluster had the revision, or at which its backup was taken.
    pub(super) fn time_of(&self, way: Way<'_>, revision: i64) -> u64 {
        let stored = self.stored(way.backup);
        let recording = way.recording.filter(|_| stored.revision < revision);
        recording.map_or(stored.created_at, |recording| self.arrival_second(recording, revision))
    }

    pub(super) fn way_of(&self, plan: &Plan) -> Way<'_> {
        let id = plan.changes.as_ref().map(|changes| changes.recording);
        Way { backup: plan.backup, recording: self.recordings.iter().find(|recording| Some(recording.last.id) == id) }
    }

    /// Returns the time that chooses the history of a plan, together with its revision.
    pub fn fixed_time(&self, plan: &Plan) -> u64 {
        self.time_of(self.way_of(plan), plan.revision.unwrap_or_default())
    }

    /// Returns a time at which the cluster had the data of a plan, if one is known.
    pub fn data_time(&self, plan: &Plan) -> Option<u64> {
        let stored = self.stored(plan.backup);
        let is_whole = plan.revision.is_none_or(|revision| revision == stored.revision);
        let is_dated = stored.time_source == TimeSource::Name && !stored.without_quorum;
        (plan.changes.is_some() || (is_whole && is_dated)).then(|| self.fixed_time(plan))
    }
}
