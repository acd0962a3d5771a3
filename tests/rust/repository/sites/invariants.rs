//! What must hold after each operation. A warning is no excuse: a command gives the right data, or it stops.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use dcos_etcd::base::clock::format_rfc3339;
use dcos_etcd::commands::prune::KeepRules;
use dcos_etcd::repository::Policy;

use super::life::{COPY, HOUR, Life, ORIGINAL, Serial};

const GREEN_IS_NEWEST: &str = "if check is green, restore gives the newest saved data";
const ONE_CHOICE: &str = "all commands choose the same data, or stop";
const WRITE_IS_NEWEST: &str = "a write without --accept gives the newest saved data, or stops";
const SAME_RISKS: &str = "the same facts give restore and recover the same risks";
const GREEN_COPY_IS_NEWEST: &str = "a green copy restores the newest data of both sides";
pub(super) const ORIGINAL_STAYS: &str = "copy prunes no repository into which a job writes";
pub(super) const OTHER_CLUSTER_STAYS: &str = "copy changes no repository of another cluster";
const POLICY_HOLDS: &str = "no unattended run deletes what an earlier policy keeps";
const COPY_IS_REPAIRED: &str = "after verify and copy, each kept backup is as intact as in the original";
const HEALTHY_IS_GREEN: &str = "a healthy life stays green";
pub(super) const TORN_LISTING_IS_QUIET: &str = "a torn listing changes no result";
pub(super) const ADVICE_ENDS_ALERT: &str = "each printed command ends its alert";

impl Life {
    fn is_intact(&self, site: usize, name: &str) -> bool {
        let (site, saved) = (&self.sites[site], &self.saved[name]);
        let files = [(site.archive(name), &saved.archive), (site.manifest(name), &saved.manifest)];
        files.iter().all(|(path, content)| fs::read(path).is_ok_and(|found| found == **content))
    }

    /// Returns the newest data in the intact backups and in the change files of a repository.
    fn newest_saved(&self, site: usize) -> Option<Serial> {
        let backups = self.sites[site].backups().into_iter().filter(|name| self.is_intact(site, name));
        let backups = backups.map(|name| &self.saved[&name]).filter(|it| it.has_quorum).map(|it| it.serial);
        let changes =
            self.recorded.iter().filter(|(name, _)| self.sites[site].path.join("changes").join(name).exists());
        backups.chain(changes.map(|(_, serial)| *serial)).max()
    }

    /// Asks all commands about a repository. Returns whether `check` is green.
    pub(super) fn check_site(&mut self, number: usize) -> bool {
        let site = &self.sites[number];
        if site.backups().is_empty() {
            return false;
        }
        let (verdict, restored, place) = (site.check(self.seconds()), site.restore(), site.name());
        let (is_green, newest) = (verdict.problems.is_empty(), self.newest_saved(number));
        // `check` reads no archive, and says so.
        let is_newest = restored.as_ref().map_or(site.is_unverified, |it| Some(it.serial) >= newest);
        // The backup of a new recording may still be running, so the alert about its lack comes later.
        let awaits_backup = |error: &String| {
            error.contains("their backup or earlier changes are missing")
                && !site.check(self.seconds() + 2 * HOUR / 1000).problems.is_empty()
        };
        let is_newest = is_newest || restored.as_ref().is_err_and(awaits_backup);
        let disagreement = restored.as_ref().ok().and_then(|restored| {
            let own = (!restored.has_changes).then(|| restored.backup.clone());
            let revision = restored.has_changes.then(|| self.states[&restored.serial].revision);
            let differs = |policy| site.choose(policy).is_ok_and(|it| it.serial != restored.serial);
            let checked = verdict.newest.as_ref().filter(|_| is_green).map(|name| &self.saved[name]);
            let is_comparable = !restored.has_changes && self.saved[&restored.backup].has_quorum;
            [
                ("export", differs(Policy::Read)),
                ("recover", differs(Policy::Cluster)),
                ("verify", site.verify(false).is_some_and(|it| !site.is_unverified && !it.contains(&restored.backup))),
                ("drill", site.plan_drill().is_some_and(|it| it != (own, revision))),
                ("check", is_comparable && checked.is_some_and(|it| it.serial != restored.serial)),
            ]
            .into_iter()
            .find_map(|(command, differs)| differs.then(|| format!("{command} differs from {restored:?} in {place}")))
        });
        let (of_restore, of_recover) = (site.restore_risks(), site.recover_risks());
        let is_written = of_restore.as_ref().is_some_and(BTreeSet::is_empty);
        // After an error of `restore`, `recover` can go on with an older backup.
        let has_same_risks = of_restore.is_none() || of_restore == of_recover;
        if !is_green {
            self.tell(&format!("{place} has {:?}", Vec::from_iter(verdict.problems.iter().map(|(id, _)| id))));
        }
        self.expect(is_newest || !is_green, GREEN_IS_NEWEST, || format!("{place} has #{newest:?}: {restored:?}"));
        self.expect(is_newest || !is_written, WRITE_IS_NEWEST, || format!("{place} has #{newest:?}: {restored:?}"));
        self.expect(has_same_risks, SAME_RISKS, || format!("{place}: {of_restore:?} and {of_recover:?}"));
        self.expect(disagreement.is_none(), ONE_CHOICE, || disagreement.unwrap_or_default());
        self.expect(is_green || !self.is_healthy, HEALTHY_IS_GREEN, || format!("{:?}", verdict.problems));
        is_green
    }

    pub(super) fn check_green_copy(&mut self, from: usize, to: usize) {
        let (newest, restored) = (self.newest_saved(from).max(self.newest_saved(to)), self.sites[to].restore());
        let is_newest = restored.as_ref().map_or(self.sites[to].is_unverified, |it| Some(it.serial) >= newest);
        self.expect(is_newest, GREEN_COPY_IS_NEWEST, || format!("#{newest:?}: {restored:?}"));
    }

    pub(super) fn check_deletions(&mut self, site: usize, before: &[String], deleted: &[String]) {
        let kept = self.sites[site].policies.iter().flat_map(|policy| self.kept_by(*policy, before));
        let lost: Vec<_> = kept.filter(|name| deleted.contains(name) && !self.harmed.contains(name)).collect();
        self.expect(lost.is_empty(), POLICY_HOLDS, || format!("{lost:?}"));
    }

    pub(super) fn check_repair(&mut self) {
        let (theirs, own) = (self.sites[ORIGINAL].backups(), self.sites[COPY].backups());
        let mut wanted = self.kept_by(self.policies[COPY], &[theirs, own.clone()].concat());
        wanted.extend(own);
        wanted.retain(|name| self.is_intact(ORIGINAL, name) && !self.is_intact(COPY, name));
        // An operator can do without a backup.
        wanted.retain(|name| !self.given_up.contains(name));
        self.expect(wanted.is_empty(), COPY_IS_REPAIRED, || format!("{wanted:?}"));
    }

    /// Returns the last backup of each day and month that a policy counts. One from the future counts for none.
    fn kept_by(&self, policy: KeepRules, names: &[String]) -> Vec<String> {
        let mut names: Vec<_> = names.iter().filter(|name| self.saved[*name].has_quorum).collect();
        names.sort_by_key(|name| (self.saved[*name].stamp, self.saved[*name].serial, *name));
        let last_of = |(prefix_len, count): (usize, usize)| {
            let period = |name: &String| format_rfc3339(self.saved[name].stamp)[..prefix_len].to_owned();
            let last: BTreeMap<_, _> = names.iter().map(|name| (period(name), (*name).clone())).collect();
            last.into_values().rev().take(count).filter(|name| self.saved[name].stamp <= self.seconds())
        };
        [("2020-01-06".len(), policy.daily), ("2020-01".len(), policy.monthly)].into_iter().flat_map(last_of).collect()
    }
}
