//! Finds the newest data that can be restored, and the changes that the newest backup lacks.

use super::bases::ROUNDING;
use super::histories::Same;
use super::recording::Recording;
use super::revision::{Claim, Query, Way};
use super::{Plan, Timeline};
use crate::base::clock::format_rfc3339;
use crate::base::error::Result;

/// Begins the advice of `restore`, which is never `--at now`: that can give each member other data, and it means the new
/// timeline once the restored cluster is recorded.
pub(crate) const RESTORE_VERB: &str = "restore every member with";

impl Timeline {
    /// Plans the newest data: the end of a recording, or the newest backup.
    ///
    /// # Errors
    /// Those of [`Self::plan_backup`], and the error of a change file for which no private key fits.
    pub fn plan_latest(&self) -> Result<Plan> {
        let newest = self.plan_backup(None)?;
        let created_at = self.current_at(newest.backup);
        let found = self.newer_changes(newest.backup, None);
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

    /// Returns the revision of [`Self::plan_latest`] if it needs recorded changes, and the time that chooses its history.
    pub fn newest_recorded(&self) -> Option<(i64, Option<u64>)> {
        let plan = self.plan_latest().ok()?;
        let (revision, at) = (plan.revision?, self.fixed_time(&plan));
        Some((revision, Some(at).filter(|at| !self.is_future(*at))))
    }

    /// Returns whether a plan has recorded changes, or the newest backup up to a time.
    pub fn is_newest(&self, plan: &Plan, at: Option<u64>) -> bool {
        plan.revision.is_some() || self.backup_at(at) == Some(plan.backup)
    }

    /// Returns the end of the newest recording if it is in the future.
    pub fn future_end(&self) -> Option<u64> {
        self.recordings.last().map(|recording| recording.last.last_arrival).filter(|end| self.is_future(*end))
    }

    /// Returns the recording with the highest revision that goes beyond a backup, and the way to its end.
    fn newer_changes(&self, backup: usize, at: Option<u64>) -> Option<(&Recording, Way<'_>)> {
        let mut recordings: Vec<_> = self.recordings_beyond(backup, at).collect();
        // The newest recording decides which history is meant.
        let newest = recordings.last().copied()?;
        recordings.retain(|recording| {
            recording.last == newest.last
                || recording.last.last_arrival >= self.current_at(backup) && !self.are_apart(*recording, newest)
        });
        // Two recorders can continue the same file with the same changes. The one that ends later can have fewer.
        let goes_further = |other: &&Recording| {
            let end = newest.last.last_revision;
            other.first == newest.first
                && other.last.is_incr()
                && other.last.last_revision > end
                && !self.contradict(Claim::Recording(other), Claim::Recording(newest), end)
        };
        recordings.extend(recordings.iter().copied().filter(goes_further).max_by_key(|one| one.last.last_revision));
        recordings.into_iter().rev().find_map(|recording| {
            let query = Query::new(recording.last.last_revision, None);
            Some((recording, self.way(self.histories(query, Some(recording)).first()?, query)?))
        })
    }

    /// Returns the recordings that reach a higher revision than a backup, and can be of its history.
    fn recordings_beyond(&self, backup: usize, at: Option<u64>) -> impl DoubleEndedIterator<Item = &Recording> {
        let (stored, since, at) = (self.stored(backup), self.current_at(backup), at.or(self.gardener.emptied_at()));
        let begun = move |recording: &&Recording| at.is_none_or(|at| recording.first.first_arrival < at);
        let last = self.recordings.iter().rfind(begun).map(|recording| recording.last);
        self.recordings.iter().filter(begun).filter(move |recording| {
            // The last recording counts even if it is older than the backup. The server of the backup may have lost
            // writes, or a clock may be wrong.
            recording.last.last_revision > stored.revision
                && (recording.last.last_arrival >= since || Some(recording.last) == last)
        })
    }

    /// Returns warnings about the recorded changes that the data up to `revision` lacks. `backup` is the newest backup
    /// up to `at`. `verb` begins the advice, as in `restore every member with`.
    pub fn warn_about_newer_changes(&self, revision: i64, at: Option<u64>, verb: &str) -> Vec<String> {
        let Some(backup) = self.backup_at(at) else { return Vec::new() };
        let created_at = self.current_at(backup);
        let newer = self.newer_changes(backup, at);
        let other_history = newer.and_then(|(recording, _)| self.warn_about_newest_incr(recording));
        let newer =
            newer.filter(|(recording, way)| recording.last.last_revision > revision && !self.is_incomplete(way.backup));
        let mut warnings = Vec::from_iter(newer.map(|(recording, way)| {
            let (last, time) = (recording.last.last_revision, recording.last.last_arrival);
            let (order, condition) = if self.are_apart(recording, backup) {
                (", from another cluster or from before a restore", "To use them instead")
            } else if time < created_at {
                (", before this backup", "Unless the cluster was restored in between")
            } else {
                ("", "These newer writes are left out. To add them")
            };
            let named = self.are_apart(recording, backup).then(|| self.address_history(way, last)).flatten();
            // `address` also has the change files checked, so that `now` is not advised for corrupt ones.
            let address = named.unwrap_or_else(|| self.address(way, last));
            let continues_backup = time >= created_at && !self.are_apart(recording, backup);
            let advice = if verb != RESTORE_VERB && continues_backup && at.is_none() && self.is_latest(way, last) {
                format!("pass {}", self.choice.at.text("now"))
            } else {
                address.advice_with(verb)
            };
            format!(
                "this backup ends at revision {revision}, but changes were recorded up to revision {last} ({}){order}. \
                 {condition}, {advice}",
                format_rfc3339(time),
            )
        }));
        let reached = newer.map_or(revision, |(recording, _)| recording.last.last_revision);
        let is_lost = |time: u64, last: i64| time >= created_at && last > reached && at.is_none_or(|at| time <= at);
        let mut flaws = self.flawed_files().filter(|(file, _)| is_lost(file.last_arrival, file.last_revision));
        let lost = self.recordings.iter().rfind(|one| is_lost(one.last.last_arrival, one.last.last_revision));
        if let Some((file, flaw)) = flaws.next() {
            warnings
                .push(format!("the revisions from {} on are left out: {flaw}", file.first_revision.max(reached + 1)));
        } else if let Some(Recording { first, last, .. }) = lost {
            let mismatch = self.mismatches.iter().find(|((_, recording), _)| *recording == last.id);
            let cause = mismatch.map_or_else(
                || "their backup or earlier changes are missing".to_owned(),
                |(_, error)| format!("they do not continue the backup: {error}"),
            );
            warnings.push(format!(
                "the revisions {} to {} ({}) were recorded, but are left out, because {cause}; see 'dcos-etcdctl list'",
                first.first_revision,
                last.last_revision,
                format_rfc3339(last.last_arrival)
            ));
        }
        warnings.extend(other_history);
        if at.is_none() {
            warnings.extend(self.warn_about_later_history(backup, revision, verb));
            warnings.extend(self.lost_end().into_iter().chain(self.lost_backup()));
        }
        warnings
    }

    /// Returns whether `--at now`, added to the path that the user gave, selects this revision of a way.
    fn is_latest(&self, way: Way<'_>, revision: i64) -> bool {
        !self.names_repository
            && self.plan_latest().is_ok_and(|plan| plan.backup == way.backup && plan.revision == Some(revision))
    }

    /// Returns a warning if an older history with lower revisions was still recorded after the newest backup.
    fn warn_about_later_history(&self, backup: usize, revision: i64, verb: &str) -> Option<String> {
        let is_later = |one: &&Recording| self.stored(backup).created_at + ROUNDING < one.last.last_arrival;
        let mut later = self.recordings.iter().filter(is_later);
        let recording = later.rfind(|one| one.last.last_revision < revision && self.are_apart(*one, backup))?;
        let (last, query) = (recording.last.last_revision, Query::new(recording.last.last_revision, None));
        let way = self.way(self.histories(query, Some(recording)).first()?, query);
        let way = way.filter(|way| !self.is_incomplete(way.backup))?;
        Some(format!(
            "this data may be that of a copy of the cluster: after its backup {}, another timeline was still recorded, up \
             to revision {last} ({}). For that one, {}",
            self.stored(backup).name,
            format_rfc3339(recording.last.last_arrival),
            self.address_history(way, last).unwrap_or_else(|| self.address(way, last)).advice_with(verb)
        ))
    }
}
