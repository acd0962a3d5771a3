//! Writes advice and refusals. Each flag that they name was tried on the timeline, so it gives the data that they name.

use super::bases::Fit;
use super::histories::Same;
use super::recording::Recording;
use super::revision::{Claim, History, Query, Way};
use super::{Adviser, BackupProblem, Holder, Plan};
use crate::base::clock::format_rfc3339;
use crate::base::error::Error;
use crate::base::option::join;
use crate::base::problem::{Problem, ProblemId};
use crate::repository::changes::{ChangeFileName, GapReason};
use crate::repository::foreign::TimeSource;

/// Number of revisions on each side of a refused one that are tried for advice.
const MAX_TRIED: usize = 8;

/// What a user types to get certain data, now and after any later restore of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// Flags for the repository.
    Flags(String),
    /// The path of a backup, and the flags for it.
    Backup(String),
}

impl Address {
    pub(super) fn advice(&self) -> String {
        self.advice_with("pass")
    }

    /// Adds an option.
    pub(super) fn and(self, option: &str) -> Self {
        match self {
            Self::Flags(flags) => Self::Flags(join(&[&flags, &option])),
            Self::Backup(path) => Self::Backup(join(&[&path, &option])),
        }
    }

    pub(super) fn advice_with(&self, verb: &str) -> String {
        match self {
            Self::Flags(flags) => format!("{verb} {flags}"),
            Self::Backup(path) => format!("{verb} {path} instead of the repository"),
        }
    }
}

impl Adviser<'_> {
    /// Wants the change files of a way, so that no damaged one is recommended.
    fn vouch_for(&self, way: Way<'_>, revision: i64) {
        let files = way.recording.map(|recording| recording.files_with(self.stored(way.backup).revision + 1, revision));
        let mut budget = self.wording.budget;
        for file in files.unwrap_or_default().iter().rev() {
            if !budget.spend(self.files.get(file).map_or(0, |entry| entry.listed.size)) {
                break;
            }
            self.header(file);
        }
    }

    fn revision_flag(&self, revision: i64) -> String {
        let option = self.wording.choice.revision.number(revision);
        if self.wording.names_repository { join(&[&self.repository, &option]) } else { option }
    }

    pub(super) fn address(&self, way: Way<'_>, revision: i64) -> Address {
        self.vouch_for(way, revision);
        let time = self.time_of(way, revision);
        let found = self.resolve(Query::new(revision, Some(time))).filter(|_| !self.is_future(time));
        // Two histories with the same id can have the same base.
        let is_same = |(found, _): (Way<'_>, bool)| {
            let differs = |(a, b): (&Recording, &Recording)| {
                a.last != b.last && self.contradict(Claim::Recording(a), Claim::Recording(b), revision)
            };
            found.backup == way.backup && !found.recording.zip(way.recording).is_some_and(differs)
        };
        if found.is_some_and(is_same) {
            Address::Flags(join(&[&self.revision_flag(revision), &self.wording.choice.at.text(&format_rfc3339(time))]))
        } else {
            Address::Backup(join(&[&self.quoted_path(way.backup), &self.wording.choice.revision.number(revision)]))
        }
    }

    /// Returns the flags that choose a revision by the name of its stored history.
    pub(super) fn address_history(&self, way: Way<'_>, revision: i64) -> Option<Address> {
        let id = self.history_of(way.backup.into())?;
        self.vouch_for(way, revision);
        let (found, is_ambiguous) = self.resolve(Query { history: Some(id), ..Query::new(revision, None) })?;
        let flags = join(&[&self.revision_flag(revision), &self.wording.choice.at.text(&id.to_string())]);
        (found.backup == way.backup && !is_ambiguous).then_some(Address::Flags(flags))
    }

    fn quoted_path(&self, backup: usize) -> String {
        self.stored(backup).location.quoted()
    }

    /// Returns how to get the data of a plan again at any later time. `verb` begins the text.
    pub fn advise_fixed(&self, plan: &Plan, verb: &str) -> String {
        self.address_plan(plan).advice_with(verb)
    }

    pub(super) fn address_plan(&self, plan: &Plan) -> Address {
        plan.revision.map_or_else(
            || Address::Backup(self.quoted_path(plan.backup)),
            |revision| self.address(self.way_of(plan), revision),
        )
    }

    /// Returns the value of `--at` that gives the changes of a plan together with its revision, if there is one.
    pub fn history_time(&self, plan: &Plan) -> Option<u64> {
        let revision = plan.revision.filter(|_| plan.changes.is_some() && !self.wording.names_repository)?;
        matches!(self.address(self.way_of(plan), revision), Address::Flags(_)).then(|| self.fixed_time(plan))
    }

    /// Returns the flags for a revision of the history at `at`, and the time of the revision if the flags lack it.
    fn suggest(&self, revision: i64, at: Option<u64>) -> Option<(String, Option<u64>)> {
        let (way, _) = self.resolve(Query::new(revision, at))?;
        if self.is_incomplete(way.backup) {
            return None;
        }
        self.vouch_for(way, revision);
        let is_plain = |(plain, is_ambiguous): (Way<'_>, bool)| plain.backup == way.backup && !is_ambiguous;
        if self.resolve(Query::new(revision, None)).is_some_and(is_plain) {
            return Some((self.revision_flag(revision), Some(self.time_of(way, revision))));
        }
        let (Address::Flags(text) | Address::Backup(text)) = self.address(way, revision);
        Some((text, None))
    }

    /// Names the nearest revisions before and after `revision` that can be restored. `more` is a further candidate.
    fn nearest(&self, revision: i64, more: Option<i64>) -> String {
        let good = self
            .positions()
            .filter(|backup| self.has_revision(*backup) && self.guess(|| self.problem(*backup)).is_none());
        let mut candidates: Vec<_> =
            good.map(|backup| (self.stored(backup).revision, Some(self.stored(backup).created_at))).collect();
        for recording in self.recordings.iter().filter(|recording| self.guess(|| self.first_base(recording)).is_some())
        {
            candidates.push((recording.last.last_revision, Some(recording.last.last_arrival)));
        }
        candidates.extend(more.map(|revision| (revision, None)));
        candidates.sort_unstable();
        let describe = |&(candidate, at): &(i64, Option<u64>)| {
            let (flags, time) = self.suggest(candidate, at)?;
            let (way, _) = self.resolve(Query::new(candidate, at))?;
            let time = time.filter(|_| at.is_some()).map(|time| format!(" ({})", format_rfc3339(time)));
            self.is_good(way.backup).then(|| format!("{flags}{}", time.unwrap_or_default()))
        };
        let before = candidates.iter().rev().filter(|(one, _)| *one < revision).take(MAX_TRIED).find_map(describe);
        let after = candidates.iter().filter(|(one, _)| *one > revision).take(MAX_TRIED).find_map(describe);
        let nearest: Vec<_> = before.into_iter().chain(after).collect();
        if nearest.is_empty() {
            "there is no other good backup".to_owned()
        } else {
            format!("use {}", nearest.join(" or "))
        }
    }

    fn describe(&self, way: Way<'_>, revision: i64) -> String {
        let cluster = self.backup_cluster(way.backup).map_or_default(|id| format!(" (cluster {id})"));
        let is_recorded = way.recording.is_some() || self.stored(way.backup).revision == revision;
        let time = format_rfc3339(self.time_of(way, revision));
        if is_recorded { format!("of {time}{cluster}") } else { format!("in the backup of {time}{cluster}") }
    }

    /// Returns how to choose each of these histories.
    fn offer(&self, histories: &[History<'_>], query: Query) -> Vec<String> {
        let offer = |history| {
            let way = self.way(history, query).filter(|way| !self.is_incomplete(way.backup))?;
            let address =
                self.address_history(way, query.revision).unwrap_or_else(|| self.address(way, query.revision));
            let advice = address.advice();
            Some(format!("For the one {}, {advice}", self.describe(way, query.revision)))
        };
        histories.iter().filter_map(offer).collect()
    }

    /// Returns a warning if the cluster had this revision more than once.
    pub(super) fn warn_about_histories(&self, way: Way<'_>, others: &[History<'_>], query: Query) -> Option<Problem> {
        let (revision, taken) = (query.revision, self.describe(way, query.revision));
        if let Some(backup) = self.find_reuse(way, query).filter(|_| others.is_empty()) {
            // No other data can be chosen.
            return Some(Problem::new(
                ProblemId::OtherTimeline,
                format!(
                    "this is the revision {revision} {taken}. The cluster was restored before the backup {}, and has used \
                 this revision again, but that data can't be restored; see 'dcos-etcdctl list'",
                    self.stored(backup).name
                ),
            ));
        }
        // With `--at`, the user has chosen the history.
        let is_chosen = |other: &History<'_>| {
            query.at.is_some() && other.iter().all(|claim| self.end_of(*claim) <= self.start_of(way))
        };
        if others.iter().all(is_chosen) {
            return None;
        }
        let offers = self.offer(others, query);
        let (id, offers) = if offers.is_empty() {
            (ProblemId::OtherTimeline, "The other data can't be restored".to_owned())
        } else {
            (ProblemId::OtherData, offers.join(". "))
        };
        let own = self.address_history(way, revision).map(|own| format!(". To choose this one, {}", own.advice()));
        let message = format!(
            "revision {revision} exists in {} timelines, because the cluster was restored or two clusters share the \
             repository. This is the one {taken}. {offers}{}",
            others.len() + 1,
            own.filter(|_| self.wording.choice.is_written).unwrap_or_default()
        );
        Some(Problem::new(id, message))
    }

    /// Returns a warning if a change file that can't be used may have other data with this revision.
    pub(super) fn warn_about_unread_history(&self, way: Way<'_>, query: Query) -> Option<String> {
        let file = self.flawed_files().rfind(|(file, flaw)| {
            let is_newer = file.last_arrival >= self.time_of(way, query.revision).min(self.start_of(way));
            file.contains(query.revision)
                && query.includes(file.first_arrival)
                && (is_newer || !flaw.is_damage())
                && !way.recording.is_some_and(|recording| recording.has_copy_of(file))
        });
        let flaw = file.map(|(_, flaw)| flaw).or_else(|| self.unread_tail(query.revision))?;
        Some(format!(
            "this is the revision {} {}. A file that can't be used has this revision too, perhaps with other data: \
             {flaw}",
            query.revision,
            self.describe(way, query.revision)
        ))
    }

    /// Names the damaged files that a plan has replaced by good ones.
    pub fn warn_about_avoided_files(&self, plan: &Plan) -> Vec<String> {
        let (Some(revision), base) = (plan.revision, self.stored(plan.backup).revision) else { return Vec::new() };
        let recording = self.way_of(plan).recording;
        let files = self.flawed_files().filter(|(file, _)| {
            file.first_revision <= revision
                && file.last_revision > base
                && recording.is_some_and(|recording| recording.has_copy_of(file))
        });
        let replaced = self.positions().filter(|backup| !self.is_left_out(*backup, plan));
        let flaws = replaced.filter_map(|backup| self.backups[backup].flaw.as_ref()).chain(files.map(|(_, flaw)| flaw));
        let damage = flaws.filter(|flaw| flaw.is_damage());
        damage.take(MAX_TRIED).map(|flaw| format!("{flaw}; other files were used")).collect()
    }

    fn start_of(&self, way: Way<'_>) -> u64 {
        way.recording.map_or(self.stored(way.backup).created_at, |recording| recording.first.first_arrival)
    }

    fn end_of(&self, claim: Claim<'_>) -> u64 {
        match claim {
            Claim::Recording(recording) => recording.last.last_arrival,
            Claim::Backup(backup) => self.stored(backup).created_at,
        }
    }

    /// Returns a later backup with a lower revision, if the cluster has reached the revision again since then.
    pub(super) fn find_reuse(&self, way: Way<'_>, query: Query) -> Option<usize> {
        // A copy changes the modification times, so they are no sign of a restore.
        let is_dated = |backup| self.stored(backup).time_source != TimeSource::Modified;
        if query.history.is_some() || !is_dated(way.backup) {
            return None;
        }
        let end = way.recording.map_or(self.stored(way.backup).created_at, |recording| recording.last.last_arrival);
        let mut later = (0..=self.backup_at(query.at)?).filter(|backup| self.stored(*backup).created_at >= end);
        let restored = later.find(|backup| {
            is_dated(*backup)
                && self.has_revision(*backup)
                && self.stored(*backup).revision < query.revision
                && *backup != way.backup
                && self.same_history(*backup, way.backup) != Same::Yes
                && way.recording.is_none_or(|recording| self.fit(*backup, recording) == Fit::No)
        })?;
        let period = self.stored(restored).created_at..=query.at.unwrap_or(u64::MAX);
        let own = way.recording.map(|recording| recording.last);
        let files = self.files.keys().filter(|file| Some(**file) != own && file.last_arrival > end);
        let backups =
            self.backups.iter().skip(restored).map(|backup| (backup.stored.created_at, backup.stored.revision));
        let mut reached = files.map(|file| (file.first_arrival, file.last_revision)).chain(backups);
        reached.any(|(time, revision)| period.contains(&time) && revision >= query.revision).then_some(restored)
    }

    /// Returns why a file that may have the revision could not be read.
    fn unread_tail(&self, revision: i64) -> Option<&Error> {
        let mut errors =
            self.tails.iter().filter(|((_, of), _)| *of == revision).filter_map(|(_, tail)| tail.as_ref().err());
        errors.find(|error| {
            !matches!(error, Error::Compacted { .. } | Error::FutureRevision { .. }) && !error.is_damage()
        })
    }

    /// Returns the flaw that keeps a revision from being restored.
    fn find_flaw(&self, revision: i64) -> Option<&Error> {
        // A file counts if it has the revision, or if a recording with the revision lacks the changes in it.
        let is_continued = |file: &ChangeFileName| {
            let mut recordings = self.recordings.iter();
            recordings.any(|one| one.first.previous_id == file.id && revision <= one.last.last_revision)
        };
        let file = self
            .flawed_files()
            .rfind(|(file, _)| file.contains(revision) || (file.last_revision < revision && is_continued(file)));
        let backup = || self.backups.iter().find_map(|backup| backup.flaw.as_ref());
        file.map(|(_, flaw)| flaw)
            .or_else(backup)
            .or_else(|| self.mismatches.values().next())
            .or_else(|| self.unread_tail(revision))
    }

    /// Names the change file whose loss keeps a revision from being restored.
    pub(super) fn describe_missing_file(&self, revision: i64) -> Option<String> {
        let is_cut = |recording: &&Recording| {
            recording.reason == GapReason::FilesDeleted
                && revision <= recording.last.last_revision
                && self.first_base(recording).is_none_or(|base| self.stored(base).revision > revision)
        };
        let first = self.recordings.iter().filter(is_cut).min_by_key(|recording| recording.first.first_revision)?.first;
        Some(format!(" (the change file {} is missing)", first.previous_pattern()))
    }

    pub(super) fn refuse_revision(&self, query: Query, histories: &[History<'_>]) -> Error {
        let revision = query.revision;
        let flaw = self.find_flaw(revision);
        if let Some(flaw) = flaw.filter(|flaw| !flaw.is_damage() && !matches!(flaw, Error::Compacted { .. })) {
            return flaw.duplicate();
        }
        let known = |last| (0..=last).rfind(|backup| self.has_revision(*backup));
        let newest = self.backup_at(query.at).and_then(known).map(|backup| self.stored(backup).revision);
        let begun = self.recordings.iter().rfind(|one| query.at.is_none_or(|at| one.first.first_arrival <= at));
        let recorded = begun.and_then(|recording| {
            query.at.map_or(Some(recording.last.last_revision), |at| self.revision_at(recording, at))
        });
        let future =
            Error::FutureRevision { revision, current_revision: newest.max(recorded).unwrap_or(0).min(revision - 1) };
        if let Some(at) = query.at.filter(|_| histories.is_empty() && newest.max(recorded) < Some(revision))
            && self.resolve(Query::new(revision, None)).is_some()
                | self.files.keys().any(|file| file.first_arrival > at && file.contains(revision))
        {
            let message = format!(
                "revision {revision} is later than {}: pass only one of them",
                self.wording.choice.at.text(&format_rfc3339(at))
            );
            return Error::RevisionNotRestorable { reason: message.clone(), message, cause: Box::new(future) };
        }
        if let (None, Err(error)) = (newest, self.plan_backup(query.at)) {
            return error;
        }
        let compacted = self.tails.iter().find_map(|(key, tail)| match (key, tail) {
            ((Holder::Backup(_), of), Err(Error::Compacted { compact_revision, .. })) if *of == revision => {
                Some(*compact_revision)
            }
            _ => None,
        });
        let unrecorded = || {
            if self.is_foreign() && self.files.is_empty() {
                return "no backup has it".to_owned();
            }
            let ends =
                self.files.keys().map(|file| file.last_revision).chain(self.status.map(|status| status.last_revision));
            let highest = ends.chain(self.positions().map(|backup| self.stored(backup).revision)).max();
            if let Some(highest) = highest.filter(|highest| *highest < revision) {
                return format!("the latest saved revision is {highest}");
            }
            format!(
                "not all changes up to it were recorded{}",
                self.describe_missing_file(revision).unwrap_or_default()
            )
        };
        let (reason, cause) = match (flaw, compacted) {
            (Some(flaw), _) => (flaw.to_string(), flaw.duplicate()),
            (None, Some(compact_revision)) => (unrecorded(), Error::Compacted { revision, compact_revision }),
            (None, None) if histories.first().is_some_and(|history| self.way(history, query).is_some()) => {
                ("the cluster was restored, and has not reached it since then".to_owned(), future)
            }
            (None, None) if !histories.is_empty() && self.describe_missing_file(revision).is_none() => (
                "it was recorded, but there is no backup of the same cluster and timeline before it".to_owned(),
                future,
            ),
            (None, None) => (unrecorded(), future),
        };
        let nearest = format!("{reason}; {}", self.nearest(revision, compacted));
        let reason = [vec![nearest], self.offer(histories, query)].concat().join(". ");
        let message = format!("revision {revision} can't be restored: {reason}");
        Error::RevisionNotRestorable { message, reason, cause: Box::new(cause) }
    }

    /// Refuses a time for which the recording has no base.
    pub(super) fn refuse_baseless(&self, revision: i64, at: u64) -> Error {
        let flag = self.wording.choice.at;
        if self.find_flaw(revision).is_some() {
            return self.refuse_revision(Query::new(revision, Some(at)), &[]);
        }
        Error::invalid_argument(format!(
            "{flag}: the cluster was at revision {revision}, but not all changes since the last backup were recorded{}; \
             {}",
            self.describe_missing_file(revision).unwrap_or_else(|| ", or their backup was deleted".to_owned()),
            self.nearest(revision, None)
        ))
    }

    fn advise_last_known(&self, revision: i64, at: u64, meaning: &str) -> String {
        self.suggest(revision, Some(at))
            .map_or_else(|| self.nearest(revision, None), |(flags, _)| format!("pass {flags} {meaning}"))
    }

    /// Refuses a time at which the cluster may have had a later revision than `known`.
    pub(super) fn refuse_time(&self, known: i64, at: u64, flaw: Option<&Error>) -> Error {
        let argument = self.wording.choice.at;
        let time = format_rfc3339(at);
        let advice = self.advise_last_known(known, at, "for the last known data before this time, or a later time");
        match flaw {
            Some(flaw) if flaw.is_damage() => Error::RevisionNotRestorable {
                message: format!("{argument}: the data of {time} is not known, because {flaw}; {advice}"),
                reason: format!("{flaw}; {advice}"),
                cause: Box::new(flaw.duplicate()),
            },
            Some(flaw) => flaw.duplicate(),
            None => Error::invalid_argument(format!(
                "{argument}: changes were not recorded at {time}{}, so the data of this time is not known: {advice}",
                self.describe_missing_file(known + 1).unwrap_or_default()
            )),
        }
    }

    /// Refuses a time around which the clock of the recorder was set back.
    pub(super) fn refuse_clock(&self, known: i64, at: u64) -> Error {
        let argument = self.wording.choice.at;
        Error::invalid_argument(format!(
            "{argument}: the clock was set back while the changes were recorded, so it is not certain which revision the \
             cluster had at {}: {}",
            format_rfc3339(at),
            self.advise_last_known(known, at, "for the last known data before this, or a higher revision")
        ))
    }

    /// Names the data that can be restored instead of a bad backup.
    pub fn advise_instead_of(&self, bad: usize, at: Option<u64>) -> String {
        let is_candidate =
            |backup: &usize| self.is_good(*backup) || self.problem(*backup) == Some(BackupProblem::Unreadable);
        let Some(good) = (0..bad).rfind(is_candidate) else {
            return match self.stale.iter().rfind(|stale| stale.problem.is_none()) {
                Some(stale) => format!("Only backups without a quorum are left, such as {}", stale.location.quoted()),
                None => "There is no older good backup".to_owned(),
            };
        };
        if let Some(error) = self.read_error(good) {
            return format!("The next older backup can't be read: {error}");
        }
        let path = &self.stored(good).location;
        let begun = self.recordings.iter().rfind(|one| at.is_none_or(|at| one.first.first_arrival < at));
        let newer =
            begun.filter(|one| one.last.last_revision > self.stored(good).revision && self.first_base(one).is_some());
        let facts = format!("An older backup is good ({})", self.describe_backup(good));
        match newer.and_then(|one| self.suggest(one.last.last_revision, Some(one.last.last_arrival))) {
            Some((flags, _)) => {
                format!("{facts}. To restore all recorded changes, pass {flags}. The newest good backup is {path}")
            }
            None => format!("{facts}. Pass the path of the newest good backup instead: {path}"),
        }
    }
}
