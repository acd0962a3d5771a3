//! What the files of a world prove, and which answers are true. No code of the product is used.

use std::collections::BTreeSet;

use crate::files::{Backup, Changes, Stored};
use crate::history::{Data, FOREIGN_ID, History, Millis, Version};
use crate::product::Query;
use crate::world::World;

/// A recording stores the arrival of at most one revision in this time.
const PRECISION: Millis = 100;

/// Clocks that differ by less count as right.
const MAX_CLOCK_DIFFERENCE: Millis = 600_000;

impl World {
    pub(crate) fn history(&self, number: usize) -> &History {
        &self.scene.histories[number]
    }

    pub(crate) fn has_right_clocks(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns whether all clocks were right, and all files are intact.
    pub(crate) fn is_unharmed(&self) -> bool {
        let files = &self.scene.files;
        let mut all = files.backups.iter().map(|it| &it.file).chain(files.changes.iter().map(|it| &it.file));
        self.has_right_clocks() && all.all(Stored::is_intact)
    }

    /// Returns the histories that had this data at this revision.
    pub(crate) fn histories_with(&self, revision: i64, data: &Data) -> Vec<usize> {
        (0..self.scene.histories.len()).filter(|number| self.history(*number).has(revision, data)).collect()
    }

    /// Adds the histories that were bumped to this revision, and leave the same files as a restore of a `found` one
    /// that has dropped keys or leases.
    pub(crate) fn with_bumped_copies(&self, revision: i64, mut found: Vec<usize>) -> Vec<usize> {
        let is_bumped = |it: &History| it.inherited == revision && it.parent.is_some_and(|(_, at)| at < revision);
        let is_copy = |number: &usize, source: &usize| {
            let (copy, all) = (self.history(*number), self.history(*source).data(revision));
            let is_kept = |(key, own): (&String, &Version)| {
                all.get(key).is_some_and(|it| it == own || Version { lease: 0, ..it.clone() } == *own)
            };
            source < number && is_bumped(copy) && copy.data(revision).iter().all(is_kept)
        };
        let copies = (0..self.scene.histories.len()).filter(|it| found.iter().any(|source| is_copy(it, source)));
        found.extend(copies.collect::<Vec<_>>());
        found
    }

    /// Returns the history that has written a revision of this one. A restored cluster inherits its first revisions.
    pub(crate) fn author(&self, number: usize, revision: i64) -> usize {
        match self.history(number).parent {
            Some((parent, restored)) if revision <= restored => self.author(parent, revision),
            _ => number,
        }
    }

    pub(crate) fn owns(&self, number: usize, revision: i64) -> bool {
        self.author(number, revision) == number
    }

    /// Returns the intact change files that follow a backup without a gap.
    pub(crate) fn chain(&self, backup: &Backup) -> Vec<&Changes> {
        let files = || self.scene.files.good_changes(backup.file.history);
        // With a wrong clock, only a common revision shows that the changes belong to the backup.
        let is_first = |file: &&Changes| {
            file.contains(backup.named_revision)
                || (self.has_right_clocks() && file.contains(backup.named_revision + 1))
        };
        let mut chain: Vec<_> = files().filter(is_first).collect();
        for file in files() {
            if chain.iter().any(|earlier| earlier.id == file.previous_id) {
                chain.push(file);
            }
        }
        chain
    }

    /// Returns the last revision that can be built from a backup.
    pub(crate) fn reach(&self, backup: &Backup) -> i64 {
        self.chain(backup).iter().map(|file| file.last).fold(backup.revision, i64::max)
    }

    /// Returns the good backups from which a revision can be built.
    pub(crate) fn bases(&self, revision: i64) -> Vec<&Backup> {
        self.scene.files.good_backups().filter(|it| (it.revision..=self.reach(it)).contains(&revision)).collect()
    }

    /// Returns the histories that have written a revision, and whose files suffice to restore it.
    pub(crate) fn owners(&self, revision: i64) -> BTreeSet<usize> {
        self.bases(revision).iter().map(|it| it.file.history).filter(|number| self.owns(*number, revision)).collect()
    }

    /// Returns whether no name or manifest shows that a history has a revision: it came while a backup was starting.
    pub(crate) fn hides(&self, history: usize, revision: i64) -> bool {
        let is_hidden = |it: &Backup| it.entry.is_none() && (it.named_revision + 1..=it.revision).contains(&revision);
        let mut changes = self.scene.files.changes.iter().filter(|it| it.file.history == history);
        self.bases(revision).into_iter().filter(|it| it.file.history == history).all(is_hidden)
            && !changes.any(|it| (it.first..=it.last).contains(&revision))
    }

    /// Returns the seconds that a connected recorder has seen, in a chain after a good backup.
    pub(crate) fn recorded_seconds(&self) -> BTreeSet<u64> {
        let mut seconds = BTreeSet::new();
        for backup in self.scene.files.good_backups().filter(|_| self.has_right_clocks()) {
            let history = self.history(backup.file.history);
            let arrivals: Vec<_> = self.chain(backup).into_iter().flat_map(Changes::arrivals).collect();
            for &(revision, arrival, is_late) in &arrivals {
                let second = arrival / 1000;
                // A recorder that connects within a second has not seen its start.
                let is_catching_up = |&(earlier, at, is_late): &(i64, Millis, bool)| {
                    is_late && earlier < revision && at + PRECISION > second * 1000
                };
                let is_late = is_late || arrivals.iter().any(is_catching_up);
                let is_next = history.revision_at(second * 1000 - PRECISION) + 1 == revision && arrival % 1000 > 0;
                if is_next && !is_late && second > backup.stamp && revision > backup.revision {
                    seconds.insert(second);
                }
            }
        }
        seconds
    }

    /// Returns the revisions and seconds from each of the named backups to the next good backup of its history.
    pub(crate) fn queries_of_backups(&self, names: &[String]) -> BTreeSet<Query> {
        let (files, seconds) = (&self.scene.files, self.recorded_seconds());
        let mut queries = BTreeSet::new();
        for backup in files.good_backups().filter(|it| names.iter().any(|name| name == it.name())) {
            let (number, time) = (backup.file.history, backup.file.written_at);
            let history = self.history(number);
            let next = files.good_backups().find(|it| it.file.history == number && it.file.written_at > time);
            let (last, end) = next.map_or((history.revision, history.ended_at), |it| (it.revision, it.file.written_at));
            let name = || Some(backup.file.name.clone());
            queries.extend((backup.revision..=last).map(|it| Query { backup: name(), ..Query::revision(it) }));
            if self.foreign.is_none() {
                let is_between = |second: &u64| (time..end).contains(&(second * 1000));
                queries.extend(seconds.iter().copied().filter(is_between).map(Query::at));
            }
        }
        queries
    }

    /// Returns whether a cluster had this data at the start of a second, or at a backup in this second.
    pub(crate) fn is_data_at(&self, second: u64, revision: i64, data: &Data) -> bool {
        let time = second * 1000;
        let was_live = self.scene.histories.iter().any(|history| {
            (history.started_at..=history.ended_at).contains(&time)
                && (history.revision_at(time - PRECISION)..=history.revision_at(time + PRECISION)).contains(&revision)
                && history.has(revision, data)
        });
        let is_backup = |it: &Backup| {
            [it.stamp, it.file.written_at / 1000].contains(&second)
                && it.revision == revision
                && self.history(it.file.history).has(revision, data)
        };
        was_live || self.scene.files.backups.iter().chain(&self.scene.files.cut_off).any(is_backup)
    }

    /// Returns the last backup before each start without data after which the first backup has far fewer revisions.
    pub(crate) fn backups_before_loss(&self) -> Vec<&Backup> {
        let backups = &self.scene.files.backups;
        let is_loss = |(before, after): &(&Backup, &Backup)| {
            [before, after].iter().all(|it| it.file.is_intact())
                && self.history(after.file.history).parent.is_none()
                && after.revision < before.named_revision / 2
        };
        let is_plain = self.has_right_clocks() && self.foreign.is_none();
        backups.iter().zip(&backups[1..]).filter(|pair| is_plain && is_loss(pair)).map(|(before, _)| before).collect()
    }

    /// Returns whether two histories have the same cluster id.
    pub(crate) fn reuses_an_id(&self) -> bool {
        let ids: BTreeSet<_> = self.scene.histories.iter().map(|it| it.cluster_id).collect();
        ids.len() < self.scene.histories.len()
    }

    /// Returns whether intact files of two clusters were recorded both before and after a second.
    pub(crate) fn are_two_clusters_recorded(&self, second: u64) -> bool {
        let is_recorded = |number: &usize| {
            let arrivals = || self.scene.files.good_changes(*number).flat_map(Changes::arrivals);
            // A merged file can begin before a restore that the recorder could not see.
            let before = self.history(*number).started_at..second * 1000;
            arrivals().any(|(_, at, _)| before.contains(&at)) && arrivals().any(|(_, at, _)| at / 1000 > second)
        };
        self.has_right_clocks() && (0..self.scene.histories.len()).filter(is_recorded).count() > 1
    }

    /// Returns whether two clusters were recorded by turns. A cluster that comes back once looks like an undo.
    pub(crate) fn are_clusters_mixed(&self) -> bool {
        let seconds = |number| -> BTreeSet<_> {
            self.scene.files.good_changes(number).flat_map(Changes::arrivals).map(|(_, at, _)| at / 1000).collect()
        };
        let alternate = |a: &BTreeSet<u64>, b: &BTreeSet<u64>| {
            [a, b, a, b].into_iter().try_fold(0, |time, next| next.range(time + 1..).next().copied()).is_some()
        };
        self.foreign.filter(|_| self.has_right_clocks()).is_some_and(|foreign| {
            let (other, mut own) =
                (seconds(foreign), (0..self.scene.histories.len()).filter(|it| *it != foreign).map(seconds));
            own.any(|own| alternate(&own, &other) || alternate(&other, &own))
        })
    }

    /// Returns the revision to which a restore with the old id has gone back, if no file has a later one of the cluster
    /// that ran at this second. Such a restore leaves the same files as a cluster that was idle.
    pub(crate) fn hidden_rollback(&self, second: u64) -> Option<i64> {
        let is_running =
            |it: &History| (it.started_at..=it.ended_at).contains(&(second * 1000)) && it.cluster_id != FOREIGN_ID;
        self.hidden_rollback_of(self.scene.histories.iter().position(is_running)?)
    }

    pub(crate) fn hidden_rollback_of(&self, number: usize) -> Option<i64> {
        let (files, histories) = (&self.scene.files, &self.scene.histories);
        let backups = files.backups.iter().filter(|it| it.file.history == number).map(|it| it.revision);
        let last = backups.chain(files.changes.iter().filter(|it| it.file.history == number).map(|it| it.last)).max();
        let mut later = histories.iter().skip(number + 1).filter(|it| it.cluster_id == histories[number].cluster_id);
        later.find_map(|it| it.parent.map(|(_, revision)| revision).filter(|revision| last <= Some(*revision)))
    }

    /// Returns whether the files of a history show that a wrong clock affects the answer `revision` for a second.
    pub(crate) fn shows_wrong_clock(&self, number: usize, second: u64, revision: i64) -> bool {
        let files = &self.scene.files;
        let arrivals = files.good_changes(number).flat_map(Changes::arrivals);
        let backups = files.good_backups().filter(|it| it.file.history == number);
        // Each stamp says that the cluster had a revision by a time. An exact one also says that it had no later one.
        let stamps: Vec<_> = arrivals
            .map(|(revision, at, is_late)| (revision, at, !is_late))
            .chain(backups.map(|it| (it.named_revision, it.stamp * 1000, true)))
            .collect();
        let contradict = |(early, early_at, is_exact): (i64, Millis, bool), (late, late_at, _): (i64, Millis, bool)| {
            is_exact && early < late && early_at > late_at + MAX_CLOCK_DIFFERENCE
        };
        let before = stamps.iter().map(|stamp| stamp.0).filter(|it| *it <= revision).max();
        let after = stamps.iter().map(|stamp| stamp.0).filter(|it| *it > revision).min();
        let neighbours = stamps.iter().copied().filter(|stamp| [before, after].contains(&Some(stamp.0)));
        let mut claims = neighbours.chain([(revision, second * 1000, true)]);
        claims.any(|claim| stamps.iter().any(|stamp| contradict(claim, *stamp) || contradict(*stamp, claim)))
    }
}
