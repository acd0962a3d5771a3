//! Tests that a job tells losses from healthy churn, and keeps the last backup before each loss.

mod cluster;
mod job;
mod situations;

use self::cluster::Cluster;
use self::job::{Job, Outcome};
use crate::dice::Dice;
use crate::seeds;

/// `--keep-last`, and five backups for each reason of a hold that a healthy cluster gives.
const MAX_KEPT: usize = 3 + 3 * 5;

const BUMP: i64 = 1_000_000_000;

/// The keys that are objects in a cluster of Kubernetes. The queue, and those below `beside/`, are of other applications.
const OBJECTS: &[&str] = &["default/", "retired/", "app/", "namespace/", "new/"];

struct Life {
    dice: Dice,
    defaults: u64,
    objects: &'static [&'static str],
    has_queue: bool,
    cluster: Cluster,
    job: Job,
    story: Vec<&'static str>,
}

impl Life {
    /// Installs a cluster, and runs its job twice.
    fn begin(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let defaults = dice.pick(&[0, 0, 3, 30]);
        let objects = dice.pick(&[&[][..], &["/registry/"][..], OBJECTS]);
        let mut cluster = Cluster::install_with(1, defaults, objects);
        cluster.create("retired/", dice.pick(&[0, 10, 20]), &mut dice);
        cluster.create("/registry/", dice.number(0..=1), &mut dice);
        cluster.create("beside/", dice.pick(&[0, 0, 200]), &mut dice);
        cluster.create("app/", defaults + dice.pick(&[12, 40, 200]), &mut dice);
        let (job, has_queue) = (Job::new(1 + dice.index(3)), dice.chance(50));
        let mut life = Self { dice, defaults, objects, has_queue, cluster, job, story: Vec::new() };
        life.next_hour();
        life.next_hour();
        life
    }

    fn next_hour(&mut self) -> Outcome {
        self.cluster.churn(&mut self.dice);
        if self.objects == OBJECTS {
            self.cluster.put(&["compact_rev_key".to_owned()]);
        }
        if self.has_queue {
            self.cluster.work(self.dice.pick(&[0, 10, 100]), self.dice.pick(&[0, 5, 200]), &mut self.dice);
        }
        self.job.run(&self.cluster)
    }

    fn choose(&mut self, events: &[&'static str]) -> &'static str {
        self.story.push(self.dice.pick(events));
        self.story[self.story.len() - 1]
    }

    /// `etcdutl` can keep the cluster id, and any tool can raise the revision.
    fn restore(&mut self, backup: &Cluster) {
        let id = if self.dice.chance(50) { backup.id } else { self.dice.next() };
        self.cluster = backup.restore(id, self.dice.pick(&[0, BUMP]));
    }

    fn live_healthily(&mut self, hours: u64) -> Result<(), &'static str> {
        for _ in 0..hours {
            match self.choose(&[
                "idle",
                "upgrade",
                "leases",
                "restore",
                "new namespace",
                "deleted namespace",
                "clean-up",
            ]) {
                "upgrade" => self.cluster.restart(),
                "leases" => self.cluster.raft_index += 5000,
                "restore" => self.restore(&self.cluster.clone()),
                "new namespace" => self.cluster.create("namespace/", 700, &mut self.dice),
                "deleted namespace" => self.cluster.delete("namespace/"),
                "clean-up" => self.cluster.delete(self.dice.pick(&["retired/", "retired/", "/registry/"])),
                _ => {}
            }
            let outcome = self.next_hour();
            require(outcome.alarms.is_empty(), "a healthy cluster has no alert")?;
            require(outcome.is_same_cluster, "a restored cluster is the same one")?;
            require(outcome.kept.len() <= MAX_KEPT, "the number of held backups has a bound")?;
        }
        Ok(())
    }

    /// `image` is an earlier state of the disk.
    fn lose_data(&mut self, image: Cluster) {
        let (id, revision) = (self.dice.pick(&[self.cluster.id, 1, 2]), self.cluster.revision);
        match self.choose(&["wiped", "emptied", "another cluster's backup", "rolled back"]) {
            "wiped" => self.cluster = Cluster::install_with(id, self.defaults, self.objects),
            "emptied" if self.objects == OBJECTS => OBJECTS.iter().for_each(|prefix| self.cluster.delete(prefix)),
            "emptied" => self.cluster.delete(""),
            "rolled back" => {
                self.cluster = image;
                self.cluster.restart();
            }
            _ => {
                let mut other = Cluster::install_with(3, self.defaults, self.objects);
                other.create("app/", self.dice.pick(&[40, 300]), &mut self.dice);
                self.cluster = other.restore(id, self.dice.pick(&[0, BUMP]));
            }
        }
        // Without any write that stays, a cluster that has caught up has only deleted keys, for all that anybody can see.
        self.cluster.create("new/", self.dice.pick(&[3, 50]), &mut self.dice);
        if self.choose(&["stays behind", "catches up"]) == "catches up" {
            self.cluster.advance(revision.abs_diff(self.cluster.revision) + 2000);
        }
    }
}

fn require(holds: bool, property: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(property)
}

fn for_each_life(test: impl Fn(&mut Life) -> Result<(), &'static str>) {
    let run = |seed| {
        let mut life = Life::begin(seed);
        test(&mut life).err().map(|property| format!("seed {seed} breaks \"{property}\": {:?}", life.story))
    };
    let faults: Vec<_> = seeds().into_iter().filter_map(run).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_loss_alerts_and_keeps_its_data_until_it_has_ended() {
    for_each_life(survive_loss);
}

#[test]
fn a_wiped_cluster_with_its_first_id_and_defaults_is_no_second_cluster() {
    assert_eq!([300_215, 301_275].map(|seed| survive_loss(&mut Life::begin(seed))), [Ok(()); 2]);
}

fn survive_loss(life: &mut Life) -> Result<(), &'static str> {
    let hours = life.dice.number(0..=6);
    life.live_healthily(hours)?;
    let image = life.cluster.clone();
    life.cluster.create("app/", life.dice.pick(&[5, 150]), &mut life.dice);
    let (before, saved) = (life.next_hour(), life.cluster.clone());
    let was_mostly_old = saved.count_lasting(image.revision) * 2 > saved.count_lasting(saved.revision);

    life.lose_data(image);

    let after = [(); 4].map(|()| life.next_hour());
    require(after.iter().all(|it| it.kept.contains(&before.name)), "the backup before a loss stays")?;
    let is_refilled = life.story.contains(&"emptied") && after[0].keys * 2 >= before.keys;
    if is_refilled && life.objects != OBJECTS {
        let failed_runs = after.iter().filter(|it| it.has_replaced_keys).count();
        require(failed_runs == usize::from(was_mostly_old), "replaced long-lived keys fail one run")?;
        return require(after.iter().all(|it| it.alarms.is_empty()), "replaced keys have a hold, and no alert");
    }
    require(after.iter().all(|it| it.alarms.contains(&"cluster-reset")), "a loss has an alert")?;
    let mut all = before.kept.iter().chain(after.iter().map(|it| &it.name));
    require(all.all(|name| after[3].kept.contains(name)), "an open reset keeps all backups")?;
    match life.choose(&["accepted", "repaired"]) {
        "accepted" => life.job.accept(&after[0].name),
        _ => life.restore(&saved),
    }
    require(life.next_hour().alarms.is_empty(), "the alert ends")?;
    life.live_healthily(4)
}

#[test]
fn short_lived_keys_never_push_out_the_backup_before_a_deletion() {
    for_each_life(|life| {
        let prefix = life.choose(&["beside/team/", "namespace/team/"]);
        life.cluster.create(prefix, 800, &mut life.dice);
        let [_, before] = [(); 2].map(|()| life.next_hour());
        life.cluster.delete(prefix);
        for _ in 0..4 {
            life.cluster.create("namespace/", life.dice.pick(&[40, 900]), &mut life.dice);
            life.next_hour();
            life.cluster.delete("namespace/");
            let outcome = life.next_hour();
            require(outcome.alarms.is_empty(), "a partial deletion has no alert")?;
            require(outcome.kept.contains(&before.name), "the backup before a deletion stays")?;
        }
        Ok(())
    });
}

#[test]
fn a_cluster_that_is_only_a_queue_has_no_alert() {
    for seed in seeds() {
        let (mut dice, mut cluster, mut job) = (Dice(seed), Cluster::install(1, 0), Job::new(1));
        for _ in 0..8 {
            cluster.work(dice.number(80..=120), dice.pick(&[0, 1, 5, 30]), &mut dice);

            let outcome = job.run(&cluster);

            assert!(outcome.alarms.is_empty() && outcome.kept.len() <= 6, "seed {seed}");
        }
    }
}

#[test]
fn only_the_archive_of_a_killed_backup_expires() {
    for_each_life(|life| {
        let is_killed = life.choose(&["killed", "manifest lost"]) == "killed";
        let archive = life.job.leave_archive(&life.cluster, is_killed);
        let hours = life.dice.number(0..=3);
        life.live_healthily(hours)?;
        require(archive.exists(), "a backup may run for a day")?;
        life.job.skip_a_day();
        life.live_healthily(3)?;
        require(archive.exists() != is_killed, "only an unfinished backup is deleted")
    });
}

#[test]
fn each_recipient_keeps_a_backup() {
    for_each_life(|life| {
        let mut backups = Vec::new();
        for _ in 0..6 {
            life.job.recipient = life.choose(&["first", "second", "third"]).to_owned();
            let outcome = life.next_hour();
            backups.retain(|(recipient, _)| *recipient != life.job.recipient);
            backups.push((life.job.recipient.clone(), outcome.name));
            require(backups.iter().all(|(_, name)| outcome.kept.contains(name)), "the last backup for a key stays")?;
        }
        Ok(())
    });
}
