//! What jobs, operators and faults do to the repositories.

use std::fs;

use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::commands::accept::{Acceptances, accept};
use dcos_etcd::commands::copy::{CopyOptions, copy};
use dcos_etcd::commands::list::ListOptions;
use dcos_etcd::commands::prune::{KeepRules, PruneOptions, prune};
use dcos_etcd::repository::IS_COPY;
use dcos_etcd::repository::history::HistoryId;

use super::invariants::{ADVICE_ENDS_ALERT, ORIGINAL_STAYS, OTHER_CLUSTER_STAYS, TORN_LISTING_IS_QUIET};
use super::life::{COPY, DAY, HOUR, Life, ORIGINAL, OTHER_CLUSTER};
use super::site::Site;
use super::torn;
use super::writer::Sight;
use crate::history::{FOREIGN_ID, History, Rewrite};

type Operation = fn(&mut Life);

/// Each operation with its weight. A healthy life has only these.
const ORDINARY: [(usize, Operation); 6] = [
    (9, |life| _ = life.run_job(ORIGINAL)),
    (9, |life| _ = life.run_copy(ORIGINAL, COPY, life.policies[COPY])),
    (2, Life::run_recorder),
    (2, Life::restore_cluster),
    (1, Life::tear_listing),
    (1, |life| {
        // Only new keys in the first backup after a restore are the sign of a wrong restore, which must raise an alert.
        if life.is_healthy {
            life.run_job(ORIGINAL);
        }
        life.publish_routes();
        life.tell("the application publishes its keys again");
    }),
];

const TROUBLES: [(usize, Operation); 14] = [
    (3, Life::lose_repository),
    (3, Life::copy_back),
    (1, Life::merge_by_hand),
    (1, |life| _ = life.run_job(COPY)),
    (1, Life::shorten_policy),
    (1, Life::adopt_policy),
    (1, Life::mark_copy),
    (2, Life::set_clock_back),
    (1, Life::back_up_corrupt_member),
    (3, Life::corrupt_file),
    (2, Life::repair_copy),
    (4, Life::accept_as_printed),
    (1, Life::back_up_without_listing),
    (1, Life::copy_into_other_cluster),
];

impl Life {
    pub(super) fn step(&mut self) {
        let troubles = if self.is_healthy { &[][..] } else { &TROUBLES };
        let operations = ORDINARY.iter().chain(troubles).flat_map(|(weight, operation)| vec![*operation; *weight]);
        let operation = self.dice.pick(&Vec::from_iter(operations));
        self.now += 1000 + self.dice.number(0..=999);
        operation(self);
    }

    fn pick_site(&mut self) -> usize {
        self.dice.pick(&[ORIGINAL, COPY])
    }

    /// Lets time pass, backs up, and prunes. Returns the timeline of the backup.
    pub(super) fn run_job(&mut self, site: usize) -> Option<HistoryId> {
        self.now += self.dice.pick(&[HOUR / 4, HOUR / 4, DAY, 35 * DAY]);
        (0..self.dice.number(0..=2)).for_each(|_| self.write());
        let (name, history) = self.back_up(site, &self.cluster.clone(), Sight::Full)?;
        self.prune(site, &PruneOptions { rules: self.policies[ORIGINAL], confirmed: Some(name), ..Default::default() });
        self.check_site(site);
        history
    }

    fn run_recorder(&mut self) {
        if let Some(history) = self.run_job(ORIGINAL) {
            self.record(ORIGINAL, history);
            self.check_site(ORIGINAL);
        }
    }

    /// Prunes without a person. Returns whether a backup was deleted.
    fn prune(&mut self, site: usize, options: &PruneOptions) -> bool {
        let before = self.sites[site].backups();
        let result = prune(&self.sites[site].open(), options, self.seconds(), &NoProgress);
        let after = self.sites[site].backups();
        let deleted: Vec<_> = before.iter().filter(|name| !after.contains(name)).cloned().collect();
        if !deleted.is_empty() || result.is_err() {
            self.tell(&format!(
                "prune of {} deletes {deleted:?}: {:?}",
                self.sites[site].name(),
                result.as_ref().err()
            ));
        }
        self.check_deletions(site, &before, &deleted);
        if result.is_ok() {
            self.sites[site].policies.push(options.rules);
        }
        !deleted.is_empty()
    }

    /// Runs the command that a job with shorter flags prints.
    fn adopt_policy(&mut self) {
        let site = self.pick_site();
        let (repository, rules, now) = (self.sites[site].open(), self.policies[site], self.seconds());
        let run = |adopts, dry_run| {
            prune(&repository, &PruneOptions { rules, adopts, dry_run, ..Default::default() }, now, &NoProgress)
        };
        if run(true, false).is_ok() {
            let warnings = run(false, true).unwrap().warnings;
            self.expect(warnings.iter().all(|it| it.id.name() != "shorter-policy"), ADVICE_ENDS_ALERT, String::new);
            self.sites[site].policies = vec![rules];
            self.sites[COPY].carried.clear();
            self.tell(&format!("{} adopts {}", self.sites[site].name(), describe(rules)));
            self.check_site(site);
        }
    }

    /// Runs the command that `copy` prints for a target without a mark.
    fn mark_copy(&mut self) {
        let (repository, names) = (self.sites[COPY].open(), vec![IS_COPY.to_owned()]);
        let acceptances = Acceptances { names, ..Acceptances::default() };
        if accept(&repository, &acceptances, &ListOptions::default(), self.seconds(), &NoProgress).is_ok() {
            self.sites[COPY].has_job = false;
            self.tell("the copy is marked");
            let options = CopyOptions { dry_run: true, allow_other_cluster: true, ..CopyOptions::default() };
            let plan = copy(&self.sites[ORIGINAL].open(), &repository, options, self.seconds(), &NoProgress);
            self.expect(plan.map_or(true, |it| it.follows_original), ADVICE_ENDS_ALERT, String::new);
        }
    }

    /// Runs the job that copies. Returns whether the transfer has succeeded.
    fn run_copy(&mut self, from: usize, to: usize, rules: KeepRules) -> bool {
        let options = CopyOptions { rules, ..CopyOptions::default() };
        let (source, target) = (self.sites[from].open(), self.sites[to].open());
        let result = copy(&source, &target, options, self.seconds(), &NoProgress);
        let outcome = result.as_ref().map(|it| (&it.backups, &it.repaired, &it.missed)).map_err(ToString::to_string);
        self.tell(&format!("copy to {} with {}: {outcome:?}", self.sites[to].name(), describe(rules)));
        let Ok(report) = result else { return false };
        self.sites[to].is_unverified |= self.sites[from].is_unverified;
        match (from, to, report.follows_original) {
            (ORIGINAL, COPY, true) if self.sites[from].has_job => {
                self.sites[to].carried = self.sites[from].policies.clone();
            }
            (COPY, ORIGINAL, false) => self.sites[to].policies.extend(self.sites[from].carried.clone()),
            _ => {}
        }
        if report.follows_original && report.missed.is_empty() && rules != KeepRules::default() {
            let has_deleted = self.prune(to, &PruneOptions { rules, ..PruneOptions::default() });
            self.expect(!(has_deleted && self.sites[to].has_job), ORIGINAL_STAYS, String::new);
        }
        if to != OTHER_CLUSTER && self.check_site(to) && report.missed.is_empty() {
            self.check_green_copy(from, to);
        }
        report.missed.is_empty()
    }

    /// Fills the original from the copy. With a policy, this is the mistake of swapped paths.
    fn copy_back(&mut self) {
        let rules = self.dice.pick(&[KeepRules::default(), KeepRules { last: 1, ..KeepRules::default() }]);
        self.run_copy(COPY, ORIGINAL, rules);
    }

    fn repair_copy(&mut self) {
        if self.sites[COPY].backups().is_empty() {
            return;
        }
        self.verify_all(COPY);
        if self.dice.chance(30) {
            self.prune(COPY, &PruneOptions { rules: self.policies[COPY], ..PruneOptions::default() });
        }
        if self.run_copy(ORIGINAL, COPY, self.policies[COPY]) {
            self.check_repair();
        }
    }

    fn verify_all(&mut self, site: usize) {
        let has_passed = self.sites[site].verify(true).is_some();
        self.sites[site].is_unverified = false;
        self.tell(&format!("verify --all of {}: {has_passed}", self.sites[site].name()));
        self.check_site(site);
    }

    fn copy_into_other_cluster(&mut self) {
        let mut other = History::new(FOREIGN_ID, self.now);
        other.write(vec![("/other".to_owned(), Some((String::new(), 0)))], self.now);
        if self.sites[OTHER_CLUSTER].backups().is_empty() || self.dice.chance(50) {
            self.back_up(OTHER_CLUSTER, &other, Sight::Full);
        }
        let before = self.sites[OTHER_CLUSTER].files();
        self.run_copy(ORIGINAL, OTHER_CLUSTER, KeepRules::default());
        self.expect(self.sites[OTHER_CLUSTER].files() == before, OTHER_CLUSTER_STAYS, String::new);
    }

    /// Restores the newest data of a repository, if that is not refused.
    fn restore_cluster(&mut self) {
        let site = if self.is_healthy { ORIGINAL } else { self.pick_site() };
        let Ok(choice) = self.sites[site].restore() else { return };
        let (source, rewrite) = (&self.states[&choice.serial], Rewrite { bump: true, ..Rewrite::default() });
        let mut restored = source.restore(source.revision, rewrite, 0xc00 + self.serial(), self.now);
        // The default bump exceeds all revisions that a cluster has had.
        while restored.revision <= self.cluster.revision {
            restored = restored.restore(restored.revision, rewrite, restored.cluster_id, self.now);
        }
        self.cluster = restored;
        self.write();
        self.tell(&format!("the cluster is restored from {choice:?}"));
    }

    fn lose_repository(&mut self) {
        let site = self.dice.pick(&[ORIGINAL, ORIGINAL, COPY]);
        let path = self.sites[site].path.clone();
        if fs::remove_dir_all(&path).is_ok() {
            self.sites[site] = Site::new(path);
            self.tell(&format!("{} is lost", self.sites[site].name()));
        }
    }

    /// Adds the files of one repository to the other, as rclone does.
    fn merge_by_hand(&mut self) {
        let to = self.pick_site();
        let files = self.sites[1 - to].files();
        if files.is_empty() {
            return;
        }
        for (name, content) in files {
            let path = self.sites[to].path.join(name);
            if !path.exists() {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, content).unwrap();
            }
        }
        // The marks have moved too, so the operator has declared both to be the same.
        self.sites[to].has_job = false;
        self.sites[to].is_unverified |= self.sites[1 - to].is_unverified;
        self.tell(&format!("all files are merged into {}", self.sites[to].name()));
        self.check_site(to);
    }

    fn shorten_policy(&mut self) {
        let site = self.pick_site();
        self.policies[site] = KeepRules { daily: 1, ..KeepRules::default() };
        self.tell(&format!("the job of {} gets {}", self.sites[site].name(), describe(self.policies[site])));
    }

    fn set_clock_back(&mut self) {
        self.now -= self.dice.pick(&[HOUR / 3, HOUR]);
        self.tell("the clock was set back");
    }

    /// The member has the data of an earlier write of this cluster.
    fn back_up_corrupt_member(&mut self) {
        let own = self.states.values().filter(|it| it.cluster_id == self.cluster.cluster_id);
        let member = self.dice.pick(&Vec::from_iter(own)).clone();
        self.back_up(ORIGINAL, &member, Sight::WithoutQuorum);
        self.check_site(ORIGINAL);
    }

    fn back_up_without_listing(&mut self) {
        let site = self.pick_site();
        self.write();
        self.back_up(site, &self.cluster.clone(), Sight::WriteOnly);
        self.check_site(site);
    }

    fn corrupt_file(&mut self) {
        let site = self.dice.pick(&[ORIGINAL, COPY, COPY]);
        let Some(name) = self.dice.sample(self.sites[site].backups(), 1).pop() else { return };
        let (saved, fault) = (&self.saved[&name], self.dice.pick(&["archive", "manifest", "hash in the manifest"]));
        let mut content = if fault == "archive" { saved.archive.clone() } else { saved.manifest.clone() };
        let path = if fault == "archive" { self.sites[site].archive(&name) } else { self.sites[site].manifest(&name) };
        match (fault, content.len() / 2) {
            ("archive", middle) => content[middle..].iter_mut().take(8).for_each(|byte| *byte ^= 0xff),
            ("manifest", _) => content.fill(0),
            _ => {
                let digit = str::from_utf8(&content).unwrap().find("\"sha256\": \"").unwrap() + 11;
                content[digit] = if content[digit] == b'0' { b'1' } else { b'0' };
            }
        }
        fs::write(path, content).unwrap();
        self.sites[site].is_unverified = true;
        self.harmed.insert(name.clone());
        self.tell(&format!("the {fault} of {name} in {} is corrupt", self.sites[site].name()));
        if self.dice.chance(60) {
            self.verify_all(site);
        } else {
            self.check_site(site);
        }
    }

    /// Runs the `check --accept` of each problem.
    fn accept_as_printed(&mut self) {
        let site = self.pick_site();
        if self.sites[site].backups().is_empty() {
            return;
        }
        let problems = self.sites[site].check(self.seconds()).problems;
        for (id, message) in problems {
            let words: Vec<_> = message.split_whitespace().collect();
            let names: Vec<_> = words.windows(2).filter(|it| it[0] == "--accept").map(|it| it[1].to_owned()).collect();
            if names.is_empty() {
                continue;
            }
            let (repository, acceptances) = (self.sites[site].open(), Acceptances { names, ..Acceptances::default() });
            let result = accept(&repository, &acceptances, &ListOptions::default(), self.seconds(), &NoProgress);
            self.tell(&format!("{id} is accepted in {}: {result:?}", self.sites[site].name()));
            self.given_up.extend(
                self.harmed.iter().filter(|name| id.starts_with("backup-") && message.contains(*name)).cloned(),
            );
            let left = self.sites[site].check(self.seconds()).problems;
            self.expect(left.iter().all(|(_, it)| *it != message), ADVICE_ENDS_ALERT, || message.clone());
        }
        self.check_site(site);
    }

    fn tear_listing(&mut self) {
        self.run_recorder();
        let (site, now) = (&self.sites[ORIGINAL], self.seconds());
        let own = self.recorded.iter().find(|(_, serial)| **serial + 1 == self.serial());
        let Some(file) = own.map(|(name, _)| site.path.join("changes").join(name)).filter(|it| it.exists()) else {
            return;
        };
        let ask = || (site.check(now).problems, site.verify(false), site.plan_drill(), site.restore().ok());
        let whole = ask();
        let torn = (
            torn::without(&file, || site.check(now).problems),
            whole.1.as_ref().and_then(|_| torn::without(&file, || site.verify(false))),
            torn::without(&file, || site.plan_drill()),
            torn::without(&file, || site.restore().ok()),
        );
        self.tell("a listing is torn");
        self.expect(torn == whole, TORN_LISTING_IS_QUIET, || format!("{torn:?} instead of {whole:?}"));
    }
}

fn describe(KeepRules { last, daily, monthly, .. }: KeepRules) -> String {
    format!("last {last}, daily {daily}, monthly {monthly}")
}
