//! Chooses the files that give the data of a revision.
//!
//! Several recordings and backups can claim a revision. The newest claim decides which history is meant. Older claims
//! with the same data join it, and the oldest cluster among them supplies the files. So a member that is restored after
//! the others have started, and were backed up, still gets the same files and the same cluster id.

use std::cmp::Reverse;

use super::bases::{Fit, ROUNDING};
use super::histories::Same;
use super::recording::Recording;
use super::{Holder, Plan, PlannedChanges, Timeline};
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::repository::history::HistoryId;
use crate::repository::tail::Tail;

/// A recording or a backup that contains a revision.
#[derive(Debug, Clone, Copy)]
pub(super) enum Claim<'a> {
    Recording(&'a Recording),
    Backup(usize),
}

impl From<usize> for Claim<'_> {
    fn from(backup: usize) -> Self {
        Self::Backup(backup)
    }
}

impl<'a> From<&'a Recording> for Claim<'a> {
    fn from(recording: &'a Recording) -> Self {
        Self::Recording(recording)
    }
}

/// A backup that has the revision, or to which a recording adds it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Way<'a> {
    pub(super) backup: usize,
    pub(super) recording: Option<&'a Recording>,
}

/// A revision, and which of its histories is meant.
#[derive(Debug, Clone, Copy)]
pub(super) struct Query {
    pub(super) revision: i64,
    /// Only data up to this time counts.
    pub(super) at: Option<u64>,
    /// Only the history of this backup counts.
    pub(super) base: Option<usize>,
    /// Only the files of this stored history count.
    pub(super) history: Option<HistoryId>,
}

/// The claims to a revision that have the same data, newest first.
pub(super) type History<'a> = Vec<Claim<'a>>;

impl Query {
    pub(super) fn new(revision: i64, at: Option<u64>) -> Self {
        Self { revision, at, base: None, history: None }
    }

    pub(super) fn includes(&self, time: u64) -> bool {
        self.at.is_none_or(|at| time <= at)
    }
}

impl Timeline {
    /// Plans a revision of the newest history that had it at the time `at`, or of the history of the backup `base`.
    ///
    /// # Errors
    /// [`Error::RevisionNotRestorable`] with the nearest revisions that can be restored, and those of
    /// [`Self::plan_backup`].
    pub fn plan_revision(&self, revision: i64, at: Option<u64>, base: Option<usize>) -> Result<Plan> {
        if base.is_none() && !self.locate(revision, at)? {
            return self.plan_backup(at);
        }
        self.plan_query(Query { base, ..Query::new(revision, at) })
    }

    pub(super) fn plan_query(&self, query: Query) -> Result<Plan> {
        let histories = self.histories(query, None);
        let chosen = histories.split_first().filter(|(newest, _)| !self.is_abandoned(newest, query));
        let Some((way, others)) = chosen.and_then(|(newest, others)| Some((self.way(newest, query)?, others))) else {
            return Err(self.adviser().refuse_revision(query, &histories));
        };
        let mut plan = self.plan(way, query.revision);
        if query.base.is_none() {
            plan.warnings.extend(self.adviser().warn_about_histories(way, others, query));
            plan.warnings.push_each(ProblemId::OtherData, self.adviser().warn_about_unread_history(way, query));
        }
        Ok(plan)
    }

    /// Returns the way that [`Self::plan_revision`] takes, and whether another history has the revision too.
    pub(super) fn resolve(&self, query: Query) -> Option<(Way<'_>, bool)> {
        let histories = self.histories(query, None);
        let newest = histories.first().filter(|newest| !self.is_abandoned(newest, query))?;
        let way = self.way(newest, query)?;
        Some((way, histories.len() > 1 || self.adviser().find_reuse(way, query).is_some()))
    }

    pub(super) fn plan(&self, way: Way<'_>, revision: i64) -> Plan {
        let changes = way.recording.filter(|_| self.stored(way.backup).revision < revision).map(|recording| {
            let files = recording.files_with(0, revision).to_vec();
            let is_stored = self.same_history(way.backup, recording) == Same::Yes;
            let doubt = if is_stored { None } else { self.describe_doubt(way.backup, recording) };
            PlannedChanges { recording: recording.last.id, files, doubt }
        });
        Plan { backup: way.backup, revision: Some(revision), changes, warnings: Problems::default() }
    }

    /// Groups the claims to a revision by their data. The newest history is the first, or else that of `head`.
    pub(super) fn histories<'a>(&'a self, query: Query, head: Option<&'a Recording>) -> Vec<History<'a>> {
        let mut claims = self.claims(query);
        if let Some(head) = head {
            let is_other = |claim: &Claim<'_>| !matches!(claim, Claim::Recording(one) if one.last == head.last);
            claims.retain(is_other);
            claims.retain(|claim| !self.are_apart(*claim, head));
            claims.insert(0, Claim::Recording(head));
        }
        let mut histories: Vec<History<'_>> = Vec::new();
        for claim in claims {
            let continues = |history: &&mut History<'_>| {
                history.last().is_some_and(|newer| self.has_same_data(*newer, claim, query.revision))
                    && (history.len() == 1 || !history.iter().any(|one| self.contradict(*one, claim, query.revision)))
            };
            match histories.iter_mut().find(continues) {
                Some(history) => history.push(claim),
                None => histories.push(vec![claim]),
            }
        }
        histories
    }

    /// Returns all claims to a revision, newest first.
    fn claims(&self, query: Query) -> Vec<Claim<'_>> {
        let is_chosen = |claim: Claim<'_>| query.history.is_none_or(|id| self.history_of(claim) == Some(id));
        let is_claim = |recording: &&Recording| {
            recording.file_with(query.revision).is_some_and(|file| query.includes(file.first_arrival))
                && query.base.is_none_or(|base| self.fit(base, recording) != Fit::No)
                && is_chosen(Claim::Recording(recording))
        };
        let recordings: Vec<_> = self.recordings.iter().filter(is_claim).collect();
        let mut claims: Vec<_> = recordings.iter().copied().map(Claim::Recording).collect();
        if query.base.is_none() {
            // A later backup of a recording adds nothing, so it is not opened.
            let is_redundant = |backup| {
                recordings.iter().any(|recording| {
                    self.base(recording, query, None).is_some_and(|base| {
                        base != backup && !self.is_suspect(Way { backup: base, recording: Some(recording) })
                    }) && self.guess(|| self.fit(backup, recording)) == Fit::Timely
                        && self.fit(backup, recording) == Fit::Timely
                })
            };
            for run in self.runs(query, &recordings).iter().filter(|run| is_chosen(Claim::Backup(run[0]))) {
                let first = self.first_with_revision(run, query.revision, &is_redundant);
                claims.extend(first.map(Claim::Backup));
            }
        }
        claims.sort_by_key(|claim| match claim {
            Claim::Recording(recording) => Reverse((recording.first.first_arrival, false, recording.last.last_arrival)),
            Claim::Backup(backup) => Reverse((self.stored(*backup).created_at, true, *backup as u64)),
        });
        // Stored histories have an order that needs no clock. An undo changes it, but not for the times before.
        let is_ordered = |claim: &Claim<'_>| {
            let mut files = self.history_files.iter().filter(|file| Some(file.id) == self.history_of(*claim));
            self.number(*claim).is_some() && files.all(|file| query.includes(file.place.0))
        };
        if claims.len() > 1 && claims.iter().all(is_ordered) {
            claims.sort_by_key(|claim| Reverse(self.number(*claim)));
        }
        if let Some(base) = query.base {
            // Two restores with the same command give the same id. A backup belongs to the first recording after it.
            claims.reverse();
            claims.sort_by_key(|claim| matches!(claim, Claim::Recording(one) if self.fit(base, one) != Fit::Timely));
        }
        claims
    }

    /// Returns the backups that have reached the revision. They are split wherever the cluster may have been restored:
    /// the revision falls, the history changes, or one of `recordings` begins.
    fn runs(&self, query: Query, recordings: &[&Recording]) -> Vec<Vec<usize>> {
        let all: Vec<_> = self
            .positions()
            .filter(|backup| self.has_revision(*backup) && query.includes(self.stored(*backup).created_at))
            .collect();
        let mut runs = Vec::new();
        if self.newest_number() > 1 {
            let _wanted = self.landmarks();
        }
        let continues = |a: &usize, b: &usize| {
            if self.guess(|| self.are_apart(*a, *b)) {
                return false;
            }
            let (a, b) = (self.stored(*a), self.stored(*b));
            let is_between = |start: u64| a.created_at + 1 < start && start <= b.created_at + 1;
            a.revision <= b.revision && !recordings.iter().any(|recording| is_between(recording.first.first_arrival))
        };
        for rising in all.chunk_by(continues) {
            let start = rising.partition_point(|backup| self.stored(*backup).revision < query.revision);
            let is_close = |before: &usize| {
                let backup = rising[*before];
                self.may_reach(backup, query.revision)
                    && recordings.iter().all(|recording| self.fit(backup, recording) < Fit::Equal)
            };
            let mut rest = rising.get(start.checked_sub(1).filter(is_close).unwrap_or(start)..).unwrap_or_default();
            while let Some(first) = rest.first().copied() {
                // A search by halves reads few manifests.
                let is_same = |backup: &usize| match self.same_history(first, *backup) {
                    Same::Unknown => !self.has_log_begun(first, *backup),
                    same => same == Same::Yes,
                };
                let len = if rest.len() == 1 || rest.last().is_some_and(is_same) {
                    rest.len()
                } else {
                    rest.partition_point(is_same).max(1)
                };
                let (run, later) = rest.split_at(len);
                runs.push(run.to_vec());
                rest = later;
            }
        }
        runs
    }

    /// Returns whether a backup may have a higher revision than its name, because of writes while it started.
    fn may_reach(&self, backup: usize, revision: i64) -> bool {
        let stored = self.stored(backup);
        stored.tool.is_none()
            && self.manifest(backup).is_some()
            && revision <= self.entry(backup).map_or(stored.revision + 1, |entry| entry.revision)
    }

    /// Returns the oldest backup of a run that has the revision. Later ones may have compacted it.
    fn first_with_revision(&self, run: &[usize], revision: i64, is_redundant: &dyn Fn(usize) -> bool) -> Option<usize> {
        for &backup in run.iter().filter(|backup| self.backups[**backup].flaw.is_none()) {
            if is_redundant(backup) {
                return None;
            }
            match self.tail(Holder::Backup(backup), revision) {
                None | Some(Ok(_)) => return Some(backup),
                // The server had lost writes.
                Some(Err(Error::FutureRevision { .. })) => {}
                Some(Err(_)) => return None,
            }
        }
        None
    }

    pub(super) fn claim_cluster<'a>(&'a self, claim: Claim<'_>) -> Option<&'a str> {
        match claim {
            Claim::Recording(recording) => self.cluster(recording),
            Claim::Backup(backup) => self.backup_cluster(backup),
        }
    }

    /// Returns whether two claims have the same data, apart from keys and leases that a restore has dropped.
    fn has_same_data(&self, newer: Claim<'_>, older: Claim<'_>, revision: i64) -> bool {
        if self.are_apart(newer, older) {
            // A restored cluster has inherited only revisions up to its first backup.
            let origin = if let Claim::Recording(recording) = newer { Some(recording.origin()) } else { None };
            let stored = self.first_seen(newer).filter(|_| self.is_newer(newer, older) == Some(true));
            if stored.or(origin).is_some_and(|last| revision > last) && !self.have_begun_at_once(newer, older) {
                return false;
            }
            let tails = self.claim_tail(newer, revision).zip(self.claim_tail(older, revision));
            if tails.is_some_and(|(newer, older)| !newer.may_be_copy_of(older)) {
                return false;
            }
        } else if let (Claim::Recording(a), Claim::Recording(b)) = (newer, older)
            && self.arrival_second(a, revision) == self.arrival_second(b, revision)
            && revision > a.origin().max(b.origin())
        {
            // Two recorders have received the same change.
            return true;
        }
        !self.contradict(newer, older, revision)
    }

    pub(super) fn contradict(&self, a: Claim<'_>, b: Claim<'_>, revision: i64) -> bool {
        self.claim_tail(a, revision).zip(self.claim_tail(b, revision)).is_some_and(|(a, b)| a.contradicts(b))
    }

    /// Returns whether only old backups have the revision, and the cluster has not reached it since it was restored.
    /// Such a revision is more likely a mistake than a choice, so it needs `--at`.
    fn is_abandoned(&self, history: &History<'_>, query: Query) -> bool {
        let is_behind = |newest: usize| {
            let is_older = |claim: &Claim<'_>| matches!(*claim, Claim::Backup(one) if one != newest && self.same_history(one, newest) != Same::Yes);
            let stored = self.stored(newest);
            self.has_revision(newest)
                && stored.revision < query.revision
                && !self.is_future(stored.created_at)
                && history.iter().all(is_older)
        };
        query.history.is_none() && self.backup_at(query.at).is_some_and(is_behind)
    }

    /// Returns the best way to the revision in a history. Drills don't change it, because their results can appear
    /// between the restores of two members.
    pub(super) fn way<'a>(&'a self, history: &History<'a>, query: Query) -> Option<Way<'a>> {
        let arrivals = history.iter().filter_map(|claim| match claim {
            Claim::Recording(recording) => Some(self.arrival_second(recording, query.revision)),
            Claim::Backup(_) => None,
        });
        self.way_after(history, query, arrivals.min())
    }

    /// Does the work of [`Self::way`]. A backup of the revision itself is avoided if it is later than `recorded_at`,
    /// because it too can appear between two restores.
    pub(super) fn way_after<'a>(
        &'a self,
        history: &History<'a>,
        query: Query,
        recorded_at: Option<u64>,
    ) -> Option<Way<'a>> {
        let find_way = |claim: &Claim<'a>| match *claim {
            Claim::Backup(backup) => Some(Way { backup, recording: None }),
            Claim::Recording(recording) => {
                Some(Way { backup: self.base(recording, query, recorded_at)?, recording: Some(recording) })
            }
        };
        let mut ways: Vec<_> = history.iter().rev().filter_map(|claim| Some((*claim, find_way(claim)?))).collect();
        if let [first, _, ..] = ways[..] {
            let origin = ways.iter().fold(first, |origin, other| {
                let is_older = self.is_newer(origin.0, other.0).unwrap_or_else(|| {
                    self.are_apart(other.0, origin.0) && self.is_source_of(other.0, origin.0, query.revision)
                });
                if is_older { *other } else { origin }
            });
            ways.retain(|(_, way)| !self.are_apart(way.backup, origin.1.backup));
        }
        ways.into_iter().map(|(_, way)| way).min_by_key(|way| {
            let is_bad = self.is_incomplete(way.backup) || self.is_skipped(way.backup);
            (is_bad, self.is_suspect(*way), self.rank(way.backup, query, recorded_at))
        })
    }

    pub(super) fn claim_tail(&self, claim: Claim<'_>, revision: i64) -> Option<&Tail> {
        let holder = match claim {
            Claim::Recording(recording) => recording.holder(revision),
            Claim::Backup(backup) => Holder::Backup(backup),
        };
        self.tail(holder, revision)?.as_ref().ok()
    }

    /// Returns a lower value for a backup that is preferred.
    fn rank(&self, backup: usize, query: Query, recorded_at: Option<u64>) -> (bool, bool, u64, i64) {
        let stored = self.stored(backup);
        let is_late = !query.includes(stored.created_at)
            || (stored.revision == query.revision && recorded_at.is_some_and(|time| stored.created_at > time));
        // A backup after the revision can have compacted it, and has later users and roles.
        let is_ahead = stored.revision > query.revision;
        let is_first_best = is_late || is_ahead || (stored.revision == query.revision && query.at.is_none());
        let position = i64::try_from(backup).unwrap_or_default();
        (is_ahead, is_late, stored.revision.abs_diff(query.revision), if is_first_best { position } else { -position })
    }

    /// Returns the best base of a recording that is not after the revision.
    fn base(&self, recording: &Recording, query: Query, recorded_at: Option<u64>) -> Option<usize> {
        let mut backups = self.backups_within(recording);
        backups.retain(|backup| {
            self.stored(*backup).revision <= query.revision
                && self.backups[*backup].flaw.is_none()
                && query.base.is_none_or(|base| base == *backup)
        });
        // The data of a backup with a wrong time is compared only if no timely backup is left.
        backups.sort_by_cached_key(|&backup| {
            let is_suspect = self.is_suspect(Way { backup, recording: Some(recording) });
            (is_suspect, !self.is_timely(backup, recording, ROUNDING), self.rank(backup, query, recorded_at))
        });
        let mut fallback = None;
        for backup in backups {
            let fit = self.fit(backup, recording);
            let lacks_revision = || {
                self.stored(backup).revision == query.revision
                    && matches!(self.tail(Holder::Backup(backup), query.revision), Some(Err(_)))
            };
            // The time of any later backup fits the end of a recording, also if the cluster was reset in between.
            let has_other_data = || {
                self.stored(backup).revision == query.revision
                    && self.stored(backup).created_at > recording.last.last_arrival + ROUNDING
                    && self.contradict(Claim::Backup(backup), Claim::Recording(recording), query.revision)
            };
            if fit == Fit::No || lacks_revision() || has_other_data() {
                continue;
            }
            if fit > Fit::Doubtful && !self.is_incomplete(backup) && !self.is_skipped(backup) {
                return Some(backup);
            }
            fallback = fallback.or(Some(backup));
        }
        fallback
    }
}
