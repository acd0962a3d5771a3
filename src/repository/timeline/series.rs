//! Finds out whether the backups of other tools are of one cluster.
//!
//! A series is the backups of one job, such as those of one node of k3s. Few names contain a cluster, and a database does
//! not contain its id. So the members in the newest backup of each series are compared.

use std::collections::BTreeSet;

use super::Health;
use crate::base::error::{Error, Result};
use crate::repository::foreign::{TimeSource, Tool};

/// Number of other series of which a backup is read.
const MAX_READ: usize = 6;

/// Size in bytes up to which a backup is also compared with the one before it in its series.
const MAX_SMALL_LEN: u64 = 16 << 20;

/// Seconds between the last backup of one cluster and the first of another, from which the second may have replaced it.
const MIN_PAUSE: u64 = 24 * 3600;

/// How the other series relate to a backup. Each is represented by one of its backups.
#[derive(Default)]
struct Neighbors {
    /// Other clusters that are backed up at the same time.
    rivals: Vec<usize>,
    /// Other clusters that may have been replaced.
    strangers: Vec<usize>,
    unknown: Vec<usize>,
}

impl Health<'_> {
    fn neighbors(&self, backup: usize, at: Option<u64>) -> Neighbors {
        let mut found = Neighbors::default();
        if !self.is_foreign() {
            return found;
        }
        let mut reads = 0..MAX_READ;
        for other in self.other_series(backup, at) {
            if self.names_differ(backup, other) {
                found.rivals.push(other);
            } else if !self.is_own_node(backup, other) {
                match reads.next().and_then(|_| self.members_differ(backup, other)) {
                    Some(true) if self.series_overlap(backup, other) => found.rivals.push(other),
                    Some(true) => found.strangers.push(other),
                    Some(false) => {}
                    None => found.unknown.push(other),
                }
            }
        }
        // Two clusters can also use the same names.
        let stored = self.stored(backup);
        let earlier = (0..backup).rev().filter(|other| self.stored(*other).series == stored.series);
        let mut small = earlier.take_while(|other| stored.size.max(self.stored(*other).size) <= MAX_SMALL_LEN);
        if let Some(previous) = small.next().filter(|other| self.members_differ(backup, *other) == Some(true)) {
            // A cluster that was replaced does not come back.
            let take_turns = small.next().is_some_and(|other| self.members_differ(backup, other) == Some(false));
            if take_turns { &mut found.rivals } else { &mut found.strangers }.push(previous);
        }
        found
    }

    /// Returns the newest backup up to `at` of each other series, newest first. A series that begins later has its first.
    fn other_series(&self, backup: usize, at: Option<u64>) -> Vec<usize> {
        let mut seen = BTreeSet::from([&self.stored(backup).series]);
        let count = self.backups.partition_point(|one| at.is_none_or(|at| one.stored.created_at <= at));
        let all = (0..count).rev().chain(count..self.backups.len());
        let usable = all.filter(|other| self.backups[*other].flaw.is_none());
        usable.filter(|other| seen.insert(&self.stored(*other).series)).collect()
    }

    /// Returns whether the names of two backups contain the names of different clusters.
    fn names_differ(&self, a: usize, b: usize) -> bool {
        let (a, b) = (self.stored(a), self.stored(b));
        let is_named = matches!(a.tool, Some(Tool::Talos | Tool::Rke1)) && !a.series.is_empty() && !b.series.is_empty();
        is_named && a.tool == b.tool && a.series != b.series
    }

    /// Returns whether `other` is from a node of k3s that is a member in `backup`. Such a member has the name of its
    /// node, with a random ending.
    fn is_own_node(&self, backup: usize, other: usize) -> bool {
        let stored = self.stored(other);
        let node = stored.series.strip_prefix("etcd-snapshot-").or(stored.series.strip_prefix("on-demand-"));
        let Some(node) = node.filter(|_| stored.tool == Some(Tool::K3s)) else { return false };
        let Some(Ok(contents)) = self.contents(backup) else { return false };
        contents.members.iter().any(|member| member.name.rsplit_once('-').is_some_and(|(name, _)| name == node))
    }

    /// Returns `None` if one of the backups is not read.
    fn members_differ(&self, a: usize, b: usize) -> Option<bool> {
        let differ = self.contents(a)?.as_ref().ok()?.is_other_cluster(self.contents(b)?.as_ref().ok()?);
        Some(differ && !self.has_temporary_member(a) && !self.has_temporary_member(b))
    }

    fn series_overlap(&self, a: usize, b: usize) -> bool {
        let [a, b] = [a, b].map(|backup| {
            let mut series = self.backups.iter().filter(|one| one.stored.series == self.stored(backup).series);
            let first = series.next().map_or(0, |one| one.stored.created_at);
            (first, series.next_back().map_or(first, |one| one.stored.created_at))
        });
        a.0.max(b.0) < a.1.min(b.1) + MIN_PAUSE
    }

    /// Returns whether two backups are known to be of different clusters. Wants nothing.
    pub(super) fn is_stranger(&self, a: usize, b: usize) -> bool {
        self.names_differ(a, b) || self.guess(|| self.members_differ(a, b)) == Some(true)
    }

    /// Returns whether it is known for all series whether they are of the cluster of `backup`.
    pub fn knows_clusters(&self, backup: usize) -> bool {
        self.neighbors(backup, None).unknown.is_empty()
    }

    /// Refuses a backup if other clusters use the directory at the same time.
    pub(super) fn check_series(&self, backup: usize, at: Option<u64>) -> Result<()> {
        let rivals = self.neighbors(backup, at).rivals;
        if rivals.is_empty() {
            return Ok(());
        }
        Err(Error::invalid_argument(format!(
            "{} has the backups of more than one cluster, so none is chosen: pass the path of one backup instead, such \
             as {}",
            self.repository,
            self.name_choice([backup].into_iter().chain(rivals))
        )))
    }

    /// Returns a message if other clusters use the directory together with the cluster of `backup`.
    pub fn warn_about_rivals(&self, backup: usize) -> Option<String> {
        let rivals = Some(self.neighbors(backup, None).rivals).filter(|rivals| !rivals.is_empty())?;
        Some(format!(
            "the backups are of more than one cluster, so one of them can stop unnoticed. Give each its own directory. \
             Until then, pass the path of one backup to other commands, such as {}",
            self.name_choice([backup].into_iter().chain(rivals))
        ))
    }

    /// Returns a warning if some backups are, or may be, of another cluster than `backup`.
    pub(super) fn warn_about_series(&self, backup: usize, at: Option<u64>) -> Option<String> {
        let (Neighbors { strangers, mut unknown, .. }, name) = (self.neighbors(backup, at), &self.stored(backup).name);
        if !strangers.is_empty() {
            return Some(format!(
                "{name} has no member in common with other backups here, so they are of another cluster. To use them, \
                 pass a path such as {}",
                self.name_choice(strangers)
            ));
        }
        // Each name without a time is a series of its own.
        unknown.retain(|other| self.stored(*other).time_source != TimeSource::Modified);
        (!unknown.is_empty()).then(|| {
            format!(
                "it was not checked whether {name} is of the same cluster as the backups with other names, such as {}",
                self.name_choice(unknown.into_iter().take(1))
            )
        })
    }

    fn name_choice(&self, backups: impl IntoIterator<Item = usize>) -> String {
        let paths = backups.into_iter().take(MAX_READ + 1).map(|backup| self.stored(backup).location.to_string());
        paths.collect::<Vec<_>>().join(" or ")
    }
}
