//! Finds two clusters that use the repository at the same time, and a restored cluster that is not complete yet.
//!
//! A restored cluster has a new id too, but it begins after the old one has ended. The old id comes back once if the
//! administrator returns to the old data directories.

use std::collections::BTreeSet;

use super::{Health, Plan, differ};
use crate::base::clock::format_rfc3339;
use crate::base::problem::ProblemId;
use crate::repository::Sighting;
use crate::repository::continuity::Continuity;

/// Number of the newest backups whose clusters are compared. Older data is ignored, so that the alarm ends.
pub(in crate::repository) const COMPARED_BACKUPS: usize = 16;

/// Seconds for which an old and a restored cluster may seem to overlap.
const MAX_OVERLAP: u64 = 1;

/// Seconds for which a restored cluster counts as waiting for its last members.
const MAX_WAIT: u64 = 24 * 60 * 60;

/// Seconds for which a backup that a simultaneous one has overlooked shows a second cluster.
const MAX_OVERLOOKED_AGE: u64 = 24 * 60 * 60;

/// Two clusters in one repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rivals {
    /// Id of one cluster.
    pub first: String,
    /// Id of the other cluster.
    pub second: String,
    /// Time at which both were there.
    pub at: u64,
    /// The last time at which both were there.
    until: u64,
}

impl Rivals {
    pub(super) fn new(first: &str, second: &str, at: u64) -> Self {
        Self { first: first.to_owned(), second: second.to_owned(), at, until: at }
    }

    /// Returns what an operator accepts after removing one of the clusters.
    pub fn sighting(&self) -> Sighting {
        Sighting::new(ProblemId::SecondCluster.name(), &self.pair().join(" "), self.until)
    }

    fn pair(&self) -> [&str; 2] {
        let mut pair = [self.first.as_str(), &self.second];
        pair.sort_unstable();
        pair
    }
}

/// The backup from which a new cluster may have been restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Position of the backup.
    pub backup: usize,
    /// Id of the new cluster.
    pub cluster_id: String,
}

impl Health<'_> {
    /// Returns the last backup before the newest cluster, if this cluster is new and still waits for a member with one
    /// of these peer URLs.
    pub fn waiting_origin(&self, peer_urls: &[String]) -> Option<Origin> {
        let newest = self.backups.len().checked_sub(1)?;
        let manifest = self.manifest_file(newest)?;
        // A member announces its client URLs when it starts.
        let mut waiting = manifest.members.iter().filter(|member| member.client_urls.is_empty());
        waiting.find(|member| member.peer_urls.iter().any(|url| peer_urls.contains(url)))?;
        let is_recent = |backup: &usize| self.stored(*backup + 1).created_at + MAX_WAIT >= self.now;
        let mut earlier = (0..newest).rev().take(COMPARED_BACKUPS).take_while(is_recent);
        let backup = earlier.find(|backup| self.backup_cluster(*backup) != self.backup_cluster(newest))?;
        Some(Origin { backup, cluster_id: manifest.cluster_id.clone() })
    }

    /// Returns a warning if the data of a plan is of another cluster than the backups shortly before it. The user may
    /// want to repeat the restore that has created this cluster.
    pub fn warn_about_restore(&self, plan: &Plan) -> Option<String> {
        let (cluster, time) = (self.backup_cluster(plan.backup)?, self.fixed_time(plan));
        let is_recent = |backup: &usize| self.stored(*backup + 1).created_at + MAX_WAIT >= time;
        let mut earlier = (0..plan.backup).rev().take(COMPARED_BACKUPS).take_while(is_recent);
        let backup = earlier.find(|backup| differ(self.backup_cluster(*backup), Some(cluster)))?;
        let other = self.plan_end(backup);
        Some(format!(
            "this data is of the cluster {cluster}, but the backups up to {} are of the cluster {}. So it was saved \
             after a restore, or two clusters share the repository. For the last data of the other cluster, {}",
            format_rfc3339(self.stored(backup).created_at),
            self.backup_cluster(backup)?,
            self.adviser().advise_fixed(&other, "pass")
        ))
    }

    /// Returns the newest good backup of each of the [`Self::rivals`].
    pub fn newest_of_rivals(&self) -> Vec<usize> {
        let clusters = self.rivals().into_iter().flat_map(|rivals| [rivals.first, rivals.second]);
        let is_of = |backup: usize, cluster: &str| {
            self.backup_cluster(backup).is_none_or(|id| id == cluster) && self.problem(backup).is_none()
        };
        clusters.filter_map(|cluster| self.positions().rfind(|backup| is_of(*backup, &cluster))).collect()
    }

    /// Returns the ids of the clusters that may be clones: both [`Self::rivals`], and each cluster that has written between
    /// two backups of another one. The latter outlasts the alert.
    pub fn possible_clones(&self) -> BTreeSet<String> {
        let newest = self.positions().rfind(|backup| !self.stored(*backup).without_quorum);
        let interlopers =
            newest.and_then(|backup| self.continuity(backup)).into_iter().flat_map(Continuity::interlopers);
        let rivals = self.rivals().into_iter().flat_map(|rivals| [rivals.first, rivals.second]);
        rivals.chain(interlopers.map(str::to_owned)).collect()
    }

    /// Returns two clusters that were recently recorded or backed up at the same time, unless that was accepted.
    ///
    /// If a restore brings back an earlier cluster id and is then undone, the two ids look like clusters that ran at
    /// the same time.
    pub fn rivals(&self) -> Option<Rivals> {
        let mut open = self.overlaps().into_iter().filter(|rivals| !self.has_accepted(&rivals.sighting()));
        let first = open.next()?;
        // One acceptance must cover all that these two clusters have done so far.
        let until = open.filter(|later| later.pair() == first.pair()).map(|later| later.until).max();
        Some(Rivals { until: first.until.max(until.unwrap_or_default()), ..first })
    }

    /// Returns each sign of two clusters, the most certain one first.
    fn overlaps(&self) -> Vec<Rivals> {
        let oldest = self.backups.len().saturating_sub(COMPARED_BACKUPS);
        let since = if oldest == 0 { 0 } else { self.stored(oldest).created_at };
        let recent = (oldest..self.backups.len()).filter(|backup| !self.is_future(self.stored(*backup).created_at));
        let backups: Vec<_> =
            recent.filter_map(|backup| Some((self.stored(backup).created_at, self.backup_cluster(backup)?))).collect();
        let recordings = self.recordings.iter().filter(|recording| recording.last.last_arrival >= since);
        let recordings: Vec<_> = recordings
            .filter_map(|one| Some((one.first.first_arrival, one.last.last_arrival, self.cluster(one)?)))
            .collect();
        let mut overlaps = Vec::new();
        let moments = backups.iter().map(|(at, cluster)| (*at, *at, *cluster));
        for (at, last, cluster) in moments.chain(recordings.iter().copied()) {
            // A restored cluster can begin in the second in which the old one has ended.
            let is_running = |(start, end, other): &&(u64, u64, &str)| {
                differ(Some(cluster), Some(other)) && *start <= at && *start < last && at + MAX_OVERLAP < *end
            };
            for (_, end, first) in recordings.iter().filter(is_running) {
                overlaps.push(Rivals { until: last.min(*end), ..Rivals::new(first, cluster, at) });
            }
        }
        overlaps.extend(self.twins());
        // A wiped cluster gets its first id back, so the restore after that can look like a turn too.
        let is_restored = |backup: &usize| self.is_new_timeline_of_old_id(*backup);
        let begin = (oldest..self.backups.len()).rfind(is_restored).map_or(0, |backup| self.stored(backup).created_at);
        let mut turns = backups;
        turns.retain(|(at, _)| *at >= begin);
        turns.dedup_by_key(|(_, cluster)| *cluster);
        overlaps.extend(turns.windows(4).filter_map(|turns| match *turns {
            [(_, a), (_, b), (_, c), (at, d)] if a == c && b == d => Some(Rivals::new(a, b, at)),
            _ => None,
        }));
        overlaps
    }

    /// Returns whether a backup has a cluster id that was there before, but does not continue that cluster's timeline.
    fn is_new_timeline_of_old_id(&self, backup: usize) -> bool {
        let mut earlier = (self.backups.len().saturating_sub(COMPARED_BACKUPS)..backup).rev();
        let same = earlier.find(|other| self.backup_cluster(*other) == self.backup_cluster(backup));
        let number = |backup| self.continuity(backup).and(self.entry(backup)).map(|entry| entry.history.number);
        same.and_then(number).zip(number(backup)).is_some_and(|(old, new)| old < new)
    }

    /// Returns the rivals that the manifests show, even if `prune` has deleted the backups of their earlier turns.
    fn twins(&self) -> Option<Rivals> {
        let mut recent = self.positions().rev().filter(|backup| !self.stored(*backup).without_quorum);
        let newest = recent.next()?;
        let (own, second) = (self.continuity(newest)?, self.backup_cluster(newest)?);
        if let Some(twin) = &own.twin {
            return Some(Rivals::new(&twin.cluster_id, second, twin.at));
        }
        let other = recent
            .take(COMPARED_BACKUPS - 1)
            .take_while(|backup| self.stored(*backup).created_at + MAX_OVERLOOKED_AGE >= self.stored(newest).created_at)
            .find(|backup| self.continuity(*backup).is_some_and(|other| own.has_overlooked(other)))?;
        Some(Rivals::new(self.backup_cluster(other)?, second, self.stored(other).created_at))
    }
}
