//! The truth of one life: the cluster, its clock, and all that was ever saved.

use std::collections::{BTreeMap, BTreeSet};

use dcos_etcd::base::clock::format_rfc3339;
use dcos_etcd::commands::prune::KeepRules;
use dcos_etcd::repository::history::HistoryId;
use tempfile::TempDir;

use super::site::Site;
use crate::Faults;
use crate::dice::Dice;
use crate::history::{History, Millis};

/// 2020-01-06T12:00:00Z.
const START: Millis = 1_578_312_000_000;

pub(super) const HOUR: Millis = 3_600_000;
pub(super) const DAY: Millis = 24 * HOUR;

/// The positions in [`Life::sites`].
pub(super) const ORIGINAL: usize = 0;
pub(super) const COPY: usize = 1;
pub(super) const OTHER_CLUSTER: usize = 2;

/// Number of the keys below `/routes/`, which an application publishes as a whole.
const ROUTES: u64 = 12;

/// The position of some data in the life of the cluster. It grows with each write and each restore, whatever the clock says.
pub(super) type Serial = u64;

/// The key that has the [`Serial`] of the data.
pub(super) const SERIAL_KEY: &str = "/serial";

/// A backup as it was written.
pub(super) struct Saved {
    pub(super) serial: Serial,
    /// The time in its name, in seconds.
    pub(super) stamp: u64,
    pub(super) has_quorum: bool,
    pub(super) archive: Vec<u8>,
    pub(super) manifest: Vec<u8>,
}

pub(super) struct Life {
    pub(super) dice: Dice,
    pub(super) dir: TempDir,
    pub(super) sites: [Site; 3],
    pub(super) cluster: History,
    /// The state of the cluster after each write.
    pub(super) states: BTreeMap<Serial, History>,
    /// The clock of all machines. It can be set back.
    pub(super) now: Millis,
    /// Each backup by its name.
    pub(super) saved: BTreeMap<String, Saved>,
    /// The timeline of the last backup.
    pub(super) last_history: Option<HistoryId>,
    /// The last data in each change file, by its name.
    pub(super) recorded: BTreeMap<String, Serial>,
    /// The names of the backups that were corrupt in some repository.
    pub(super) harmed: BTreeSet<String>,
    /// The names of the corrupt backups that an operator has given up.
    pub(super) given_up: BTreeSet<String>,
    /// The flags of the backup job, and those of the job that copies.
    pub(super) policies: [KeepRules; 2],
    pub(super) is_healthy: bool,
    pub(super) story: Vec<String>,
    pub(super) faults: Faults,
    first_route: u64,
}

impl Life {
    pub(super) fn begin(seed: u64, is_healthy: bool) -> Self {
        let (mut dice, dir) = (Dice(seed), tempfile::tempdir().unwrap());
        let mut policy = |monthly| KeepRules { daily: 1 + dice.index(3), monthly, ..KeepRules::default() };
        let policies = [policy(6), policy(12)];
        let mut life = Self {
            sites: ["original", "copy", "other"].map(|name| Site::new(dir.path().join(name))),
            dice,
            dir,
            cluster: History::new(0xc0, START),
            states: BTreeMap::new(),
            now: START,
            saved: BTreeMap::new(),
            last_history: None,
            recorded: BTreeMap::new(),
            harmed: BTreeSet::new(),
            given_up: BTreeSet::new(),
            policies,
            is_healthy,
            story: Vec::new(),
            faults: Faults::new(),
            first_route: 0,
        };
        life.publish_routes();
        life.run_job(ORIGINAL);
        life
    }

    pub(super) fn seconds(&self) -> u64 {
        self.now / 1000
    }

    pub(super) fn serial(&self) -> Serial {
        self.states.len() as Serial
    }

    pub(super) fn tell(&mut self, event: &str) {
        self.story.push(format!("{} {event}", format_rfc3339(self.seconds())));
    }

    pub(super) fn expect(&mut self, holds: bool, invariant: &'static str, example: impl FnOnce() -> String) {
        if !holds && !self.faults.contains_key(invariant) {
            let example = example();
            self.story.push(format!("BROKEN: {invariant}: {example}"));
            self.faults.insert(invariant, example);
        }
    }

    pub(super) fn write(&mut self) {
        let serial = self.serial() + 1;
        self.cluster.write(vec![(SERIAL_KEY.to_owned(), Some((serial.to_string(), 0)))], self.now);
        self.states.insert(serial, self.cluster.clone());
    }

    /// Deletes all keys, and writes them again with one other name.
    pub(super) fn publish_routes(&mut self) {
        let old = self.cluster.data(self.cluster.revision).into_keys().map(|key| (key, None));
        let old: Vec<_> = old.collect();
        if !old.is_empty() {
            self.cluster.write(old, self.now);
        }
        self.first_route += 1;
        let routes = (self.first_route..).take(usize::try_from(ROUTES).unwrap());
        let routes = routes.map(|number| (format!("/routes/{number:03}"), Some((String::new(), 0))));
        self.cluster.write(routes.collect(), self.now);
        self.write();
    }
}
