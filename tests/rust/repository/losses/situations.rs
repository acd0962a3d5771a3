//! A table of named situations, each with what the job must do about it.

use dcos_etcd::repository::marks::HoldReason;

use self::Event::{Backup, Busy, Create, Delete, Put, Queue, Restart, Restore, RestoreOlder, RollBack, Wipe};
use self::Verdict::{Alert, Hold, Note, Quiet};
use super::BUMP;
use super::cluster::Cluster;
use super::job::{Job, Outcome};
use crate::dice::Dice;

#[derive(Clone, Copy)]
enum Event {
    /// Writes a number of keys below a prefix, with the same names each time.
    Put(&'static str, u64),
    /// Writes one key.
    Create(&'static str),
    Delete(&'static str),
    /// Adds jobs, and leaves a backlog.
    Queue(u64, usize),
    Busy,
    Restart,
    /// Restores the newest data with a cluster id and a bump.
    Restore(u64, i64),
    /// Restores the first backups with a cluster id and a bump.
    RestoreOlder(u64, i64),
    /// Puts back the disk from the time of the first backups.
    RollBack,
    Wipe,
    Backup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Quiet,
    /// A hold whose warning fails no job.
    Note,
    Hold,
    Alert,
}

type Events = &'static [Event];

const APP: Events = &[Put("/retired/", 20), Put("/app/", 300)];
const TEST_KEY: Events = &[Create("foo")];
const OLD_KEY: Events = &[Create("foo"), Put("/app/", 300)];
const PATRONI: Events = &[Put("/service/", 5), Put("lease/", 4)];
const KUBERNETES: Events = &[
    Create("/bootstrap/1"),
    Create("k3s/apiaddresses"),
    Put("/registry/roles/", 60),
    Create("compact_rev_key"),
    Put("/registry/user/pods/", 40),
    Put("/registry/user/secrets/", 150),
];
const MIXED: Events = &[Put("/calico/", 200), Put("/registry/", 100), Create("compact_rev_key")];
const LOOKALIKE: Events = &[Create("/registry/service"), Put("/app/", 60), Put("/more/", 40)];
const CI: Events = &[Put("/registry/ci/", 400), Backup, Delete("/registry/ci/")];

/// A name, the keys that two backups have seen, what happens then, and the verdict of the next backup.
#[rustfmt::skip]
const SITUATIONS: &[(&str, Events, Events, Verdict)] = &[
    // Legitimate work
    ("idle, or defragmented", APP, &[], Quiet),
    ("upgrade, new members, or a forced new cluster", APP, &[Restart, Restart], Quiet),
    ("restore by etcdutl", KUBERNETES, &[Restore(1, 0)], Quiet),
    ("restore with a new id", MIXED, &[Restore(2, BUMP)], Quiet),
    ("rollout", KUBERNETES, &[Delete("/registry/user/pods/"), Put("/registry/user/new/", 40)], Quiet),
    ("Secrets encrypted again", KUBERNETES, &[Put("/registry/user/secrets/", 150)], Quiet),
    ("CI namespace", KUBERNETES, CI, Note),
    ("expired tokens", APP, &[Put("/tokens/", 200), Backup, Delete("/tokens/")], Quiet),
    ("expired leases", &[Put("/app/", 5), Put("lease/", 200)], &[Delete("lease/")], Quiet),
    ("queue beside other keys", APP, &[Queue(500, 400), Backup, Queue(0, 0)], Note),
    ("only a queue", &[], &[Queue(90, 30), Backup, Queue(90, 30), Backup, Queue(90, 30)], Quiet),
    ("only a queue, drained", &[], &[Queue(90, 30), Backup, Queue(25, 30), Backup, Queue(0, 0)], Hold),
    ("small clean-up", APP, &[Delete("/retired/")], Quiet),
    ("the only key below /registry/ deleted", LOOKALIKE, &[Delete("/registry/")], Quiet),
    ("test key deleted during growth", TEST_KEY, &[Delete("foo"), Put("/app/", 167)], Hold),
    ("test key below /registry/ deleted", &[Create("/registry/a")], &[Delete("/"), Put("/app/", 167)], Hold),
    ("test key deleted beside leases", &[Create("foo"), Put("lease/", 60)], &[Delete("foo")], Hold),
    ("major upgrade of Patroni", PATRONI, &[Delete(""), Put("/service/", 4), Put("lease/", 2)], Hold),
    ("60 settings published again", &[Put("/app/", 60)], &[Delete(""), Put("/app/", 60)], Quiet),
    ("huge namespace deleted", &[Put("/app/", 60), Put("/team/", 4000)], &[Delete("/team/")], Hold),
    ("a few young keys deleted", &[Put("/app/", 5)], &[Put("/tmp/", 9), Backup, Delete("/tmp/")], Quiet),
    // Losses
    ("only an old test key left", &[Create("foo"), Put("/app/", 517)], &[Delete("/")], Alert),
    ("an old test key left of 41", &[Create("foo"), Put("/app/", 40)], &[Delete("/")], Hold),
    ("an old test key left, and refilled", OLD_KEY, &[Delete("/"), Put("/new/", 300)], Hold),
    ("import deleted", &[Put("/app/", 50)], &[Put("/import/", 400), Backup, Delete("/import/")], Note),
    ("restore drops one key", APP, &[Create("/order"), Backup, RestoreOlder(1, BUMP)], Hold),
    ("restore drops one key beside Kubernetes", MIXED, &[Create("/order"), Backup, RestoreOlder(2, BUMP)], Hold),
    ("only an old test key left of young keys", TEST_KEY, &[Put("/app/", 517), Backup, Delete("/")], Hold),
    ("most keys of the first backup deleted", &[], &[Put("/a/", 20), Put("/b/", 30), Backup, Delete("/b/")], Hold),
    ("user namespaces deleted", KUBERNETES, &[Delete("/registry/user/")], Hold),
    ("Calico deleted beside Kubernetes", MIXED, &[Delete("/calico/")], Hold),
    ("keys deleted beside one below /registry/", LOOKALIKE, &[Delete("/more/")], Hold),
    ("emptied, and half as many written", APP, &[Delete(""), Put("/new/", 160)], Hold),
    ("mostly young keys replaced", APP, &[Put("/more/", 400), Backup, Delete(""), Put("/new/", 400)], Hold),
    ("emptied, and fewer written", APP, &[Delete(""), Put("/new/", 159)], Alert),
    ("emptied", APP, &[Delete("")], Alert),
    ("emptied except for bookkeeping", &[Create("compact_rev_key"), Put("/app/", 30)], &[Delete("/")], Alert),
    ("emptied after a small clean-up", APP, &[Delete("/retired/"), Backup, Busy, Delete("")], Alert),
    ("emptied after the test key", TEST_KEY, &[Delete(""), Put("/app/", 167), Backup, Delete("")], Alert),
    ("emptied after growth", APP, &[Put("/new/", 900), Backup, Busy, Delete("")], Alert),
    ("Kubernetes emptied", KUBERNETES, &[Delete("/registry/")], Alert),
    ("Kubernetes emptied, with new defaults", KUBERNETES, &[Delete("/registry/"), Put("/registry/roles/", 200)], Alert),
    ("Kubernetes emptied beside Calico", MIXED, &[Delete("/registry/")], Alert),
    ("wiped", PATRONI, &[Wipe], Alert),
    ("wiped and refilled", APP, &[Wipe, Put("/new/", 400)], Alert),
    ("rolled back", MIXED, &[Put("/calico/new/", 5), Backup, RollBack], Alert),
    // Documented limits
    ("values overwritten", APP, &[Put("/app/", 300)], Quiet),
    ("less than a tenth deleted", APP, &[Delete("/app/29")], Quiet),
    ("a stalled queue drained", &[Queue(90, 30)], &[Queue(0, 0)], Alert),
    ("a stalled queue turned over", &[Queue(90, 30)], &[Queue(90, 30)], Hold),
    ("60 settings published as 61", &[Put("/app/", 60)], &[Delete(""), Put("/app/", 61)], Quiet),
    ("young cluster wiped, with the same first keys", PATRONI, &[Wipe, Put("/service/", 5), Busy], Quiet),
];

struct Site {
    cluster: Cluster,
    image: Cluster,
    job: Job,
    backups: Vec<Outcome>,
}

impl Site {
    fn install(keys: Events) -> Self {
        let cluster = Cluster::install(1, 0);
        let mut site = Self { image: cluster.clone(), cluster, job: Job::new(1), backups: Vec::new() };
        site.run(keys);
        site.run(&[]);
        Self { image: site.cluster.clone(), ..site }
    }

    /// Runs the job after some events. Returns the name of the previous backup, and the outcome.
    fn run(&mut self, events: &[Event]) -> (String, &Outcome) {
        for event in events.iter().chain(&[Backup]) {
            let cluster = &mut self.cluster;
            match *event {
                Put(prefix, count) => (0..count).for_each(|number| cluster.put(&[format!("{prefix}{number}")])),
                Create(name) => cluster.put(&[name.to_owned()]),
                Delete(prefix) => cluster.delete(prefix),
                Queue(jobs, backlog) => cluster.work(jobs, backlog, &mut Dice(0)),
                Busy => cluster.advance(10_000),
                Restart => cluster.restart(),
                Restore(id, bump) => *cluster = cluster.restore(id, bump),
                RestoreOlder(id, bump) => *cluster = self.image.restore(id, bump),
                RollBack => cluster.clone_from(&self.image),
                Wipe => *cluster = Cluster::install(1, 0),
                Backup => self.backups.push(self.job.run(cluster)),
            }
        }
        (self.backups[self.backups.len().saturating_sub(2)].name.clone(), self.backups.last().unwrap())
    }
}

#[test]
fn each_situation_has_its_verdict() {
    let mut faults = Vec::new();
    for (name, keys, events, wanted) in SITUATIONS {
        let mut site = Site::install(keys);
        let (before, outcome) = site.run(events);
        let found = match (outcome.alarms.as_slice(), outcome.kept.contains(&before)) {
            ([], _) if outcome.new_holds.is_empty() => Some(Quiet),
            ([], true) if outcome.new_holds == [HoldReason::YoungKeysDeleted] => Some(Note),
            ([], true) => Some(Hold),
            (["cluster-reset"], true) => Some(Alert),
            _ => None,
        };
        let is_early = site.backups.iter().rev().skip(1).any(|earlier| !earlier.alarms.is_empty());
        faults.extend((found != Some(*wanted) || is_early).then_some((name, found)));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn holds_rank_by_their_lost_keys_and_not_by_size_or_age() {
    let mut site = Site::install(&[Put("/app/", 60)]);

    let held = [20, 150, 30, 100, 40, 20, 20, 20].map(|count| {
        site.run(&[Delete("lease/"), Put("lease/", 600 - 4 * count), Put("/team/", count), Backup]);
        site.run(&[Delete("/team/")]).0
    });

    let kept = &site.run(&[]).1.kept;
    assert_eq!(held.map(|name| kept.contains(&name)), [false, true, false, true, false, true, true, true]);
}

#[test]
fn an_old_key_that_has_stayed_does_not_end_the_alert() {
    let mut site = Site::install(OLD_KEY);
    site.run(&[Put("/young/", 400), Backup, Delete("/")]);

    assert_eq!(site.run(&[Put("/new/", 700)]).1.alarms, ["cluster-reset"]);
    assert!(site.run(&[Delete("/"), Put("/app/", 300), Put("/young/", 400)]).1.alarms.is_empty());
}

#[test]
fn the_alert_names_the_first_loss_and_the_newest_one() {
    let mut site = Site::install(TEST_KEY);
    let (first, outcome) = site.run(&[Delete("foo")]);
    assert!(outcome.message.contains(&first) && !outcome.message.contains("newest loss"));

    let (newest, Outcome { message, .. }) = site.run(&[Put("/app/", 167), Backup, Wipe]);

    assert!(message.contains(&format!("1 in {first}, and 167 in {newest}")), "{message}");
    assert!([first, newest].iter().all(|name| message.contains(&format!("snapshots/{name}.tar"))), "{message}");
}
