//! Warns whoever chooses a backup that a second cluster has written to the repository.
//!
//! A clone has the keys of its original, so nothing shows which of the two is wanted. Until the original writes again, a
//! clone also looks like a cluster that was rebuilt on other hosts. That doubt raises no alert, and ends by itself.

use super::{COMPARED_BACKUPS, Health, Rivals, differ};
use crate::base::facts::Member;
use crate::member::Identity;

/// Seconds for which a new cluster must have written alone until it counts as a replacement. The pauses between earlier
/// backups are no measure, because one backup by hand shortens them.
const TAKEOVER_TIME: u64 = 24 * 60 * 60;

/// Number of backups among which the last one of a cluster is searched. Each costs a read.
const MAX_SEARCHED: usize = 128;

const TAKEOVER: &str = "a cluster with other members has begun to write to this repository: either a replacement, or a \
                        copy such as a rehearsal";

impl Health<'_> {
    /// Returns a warning if the backup `chosen` may be of the wrong cluster. It names the newest backup of each cluster.
    pub fn warn_about_sharing(&self, chosen: usize) -> Option<String> {
        // The user has chosen the cluster with the path of a backup. The backups of other tools have their own rule.
        if self.wording.names_repository || self.is_foreign() {
            return None;
        }
        let newest = self.positions().next_back()?;
        let shared = "two clusters have written to this repository";
        let (fact, scope, mut backups) = if self.has_rivals(newest) {
            (shared, "", [self.newest_of_rivals(), self.last_of_displaced(newest)].concat())
        } else if let Some(other) = self.former_rival(chosen, newest) {
            let last = self.last_of(other, chosen).or_else(|| self.last_of(other, newest));
            (shared, " around that time", last.into_iter().chain([chosen]).collect())
        } else {
            (TAKEOVER, "", Some(self.last_of_displaced(chosen)).filter(|backups| !backups.is_empty())?)
        };
        let own = self.backup_cluster(chosen);
        if backups.iter().all(|backup| self.backup_cluster(*backup) != own) {
            backups.extend(own.and_then(|own| self.last_of(own, newest)));
        }
        backups.sort_unstable();
        backups.dedup();
        let names: Vec<_> = backups.into_iter().filter_map(|backup| self.name_with_cluster(backup)).collect();
        let changes =
            if self.recordings.is_empty() { "" } else { ", with a revision for the changes recorded after it" };
        Some(format!(
            "{fact}. The backup {} is of the cluster {}. To choose a cluster, pass the path of its newest \
             backup{scope}{changes}: {}",
            self.stored(chosen).name,
            own.unwrap_or("with an unknown id"),
            names.join(", or ")
        ))
    }

    /// Returns [`Self::warn_about_sharing`] for the newest backup.
    pub fn sharing_warning(&self) -> Option<String> {
        self.warn_about_sharing(self.positions().next_back()?)
    }

    /// Returns the last good backup of each cluster with other members that wrote just before the cluster of `backup`,
    /// until a day has passed or the second cluster was accepted.
    pub fn last_of_displaced(&self, backup: usize) -> Vec<usize> {
        let Some(continuity) = (!self.is_foreign()).then(|| self.continuity(backup)).flatten() else {
            return Vec::new();
        };
        let began = continuity.turn_began_at;
        let mut own = self.positions().rev().take(COMPARED_BACKUPS);
        let last =
            own.find(|other| !differ(self.backup_cluster(*other), self.backup_cluster(backup))).unwrap_or(backup);
        let age = self.stored(last).created_at.saturating_sub(began);
        if age > TAKEOVER_TIME {
            return Vec::new();
        }
        let before = self.positions().rfind(|other| self.stored(*other).created_at <= began).unwrap_or(backup);
        let own = self.backup_cluster(backup).unwrap_or_default();
        let is_open = |cluster: &&str| !self.has_accepted(&Rivals::new(cluster, own, began).sighting());
        let displaced = continuity.displaced().filter(is_open).filter_map(|cluster| self.last_of(cluster, before));
        displaced.filter(|other| !self.share_member(*other, backup)).collect()
    }

    /// A recorder takes backups too, so no change file is read while the manifests show only one cluster.
    fn has_rivals(&self, newest: usize) -> bool {
        let mut recent = self.positions().rev().take(COMPARED_BACKUPS);
        let is_mixed = recent.any(|backup| differ(self.backup_cluster(backup), self.backup_cluster(newest)));
        (is_mixed || self.continuity(newest).is_some_and(|own| own.twin.is_some())) && self.rivals().is_some()
    }

    /// Returns the cluster that wrote both before and after that of an older backup. This outlasts the alert.
    fn former_rival(&self, backup: usize, newest: usize) -> Option<&str> {
        let cluster = self.backup_cluster(backup).filter(|own| differ(Some(own), self.backup_cluster(newest)))?;
        self.continuity(newest)?.surrounding(cluster)
    }

    /// Returns the last good backup of a cluster, up to `last`.
    fn last_of(&self, cluster: &str, last: usize) -> Option<usize> {
        // The search stops at an unread manifest, so that the older ones are not read.
        let is_match = |backup: &usize| {
            self.manifest(*backup).is_none()
                || (self.backup_cluster(*backup) == Some(cluster) && self.problem(*backup).is_none())
        };
        (0..=last).rev().take(MAX_SEARCHED).find(is_match)
    }

    /// Returns whether two backups have a member with the same name and address, as after a recovery in place.
    fn share_member(&self, first: usize, second: usize) -> bool {
        let [first, second] = [first, second].map(|backup| Identity::new(None, self.members_of(backup)));
        first.shares_place(&second)
    }

    fn members_of(&self, backup: usize) -> &[Member] {
        self.manifest_file(backup).map_or(&[], |manifest| &manifest.members)
    }

    fn name_with_cluster(&self, backup: usize) -> Option<String> {
        let describe = |member: &Member| format!("{}={}", member.name, member.peer_urls.join(","));
        let members: Vec<_> = self.members_of(backup).iter().map(describe).collect();
        let path = self.stored(backup).location.quoted();
        Some(format!("{path} for {} ({})", self.backup_cluster(backup)?, members.join(", ")))
    }
}
