//! One repository: its files as they are, and all calls of the commands that read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use dcos_etcd::base::error::Error;
use dcos_etcd::base::problem::{ProblemId, Severity};
use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::commands::check::{MaxAges, check};
use dcos_etcd::commands::drill;
use dcos_etcd::commands::list::ListOptions;
use dcos_etcd::commands::prune::KeepRules;
use dcos_etcd::commands::restore::{ExportOptions, NoMoveHooks, RestoreOptions, export_snapshot, restore};
use dcos_etcd::commands::risks::{self, Changes, Effect};
use dcos_etcd::commands::verify::{StoredOptions, verify_stored};
use dcos_etcd::repository::{Policy, Repository, Request, Selection, read};
use dcos_etcd::snapshot::raft::BootstrapConfig;
use dcos_etcd::storage::Location;
use dcos_etcd::storage::encryption::Identities;
use tempfile::NamedTempFile;

use super::life::{SERIAL_KEY, Serial};

/// The data that a command has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) serial: Serial,
    /// The name of its backup.
    pub(super) backup: String,
    pub(super) has_changes: bool,
}

/// The result of `check`.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The id and the message of each problem that fails it.
    pub(super) problems: Vec<(&'static str, String)>,
    /// The name of the newest good backup.
    pub(super) newest: Option<String>,
}

pub(super) struct Site {
    pub(super) path: PathBuf,
    /// True if a backup was written here since an operator has last called this the copy.
    pub(super) has_job: bool,
    /// True if a file was harmed that no `verify --all` has read since.
    pub(super) is_unverified: bool,
    /// In a copy, the policies of its original.
    pub(super) carried: Vec<KeepRules>,
    /// The policies that have pruned this repository, and that nobody has given up.
    pub(super) policies: Vec<KeepRules>,
}

impl Site {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, has_job: false, is_unverified: false, carried: Vec::new(), policies: Vec::new() }
    }

    pub(super) fn name(&self) -> String {
        self.path.file_name().unwrap().to_string_lossy().into_owned()
    }

    pub(super) fn open(&self) -> Repository {
        Repository::open(&Location::local(&self.path))
    }

    /// Returns the content of each file by its path in the repository.
    pub(super) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let list = |folder: &'static str| {
            let entries = fs::read_dir(self.path.join(folder)).into_iter().flatten().map(Result::unwrap);
            entries.map(move |it| (format!("{folder}/{}", it.file_name().display()), fs::read(it.path()).unwrap()))
        };
        ["snapshots", "changes", "drills"].into_iter().flat_map(list).collect()
    }

    /// Returns the names of the backups, oldest first.
    pub(super) fn backups(&self) -> Vec<String> {
        self.open().backup_times().unwrap().into_iter().map(|(name, _)| name).collect()
    }

    pub(super) fn archive(&self, name: &str) -> PathBuf {
        self.path.join(format!("snapshots/{name}.tar.zst"))
    }

    pub(super) fn manifest(&self, name: &str) -> PathBuf {
        self.path.join(format!("snapshots/{name}.json"))
    }

    /// No recorder runs all the time, so the alert about that is left out.
    pub(super) fn check(&self, now: u64) -> Verdict {
        let checked = check(&self.open(), &ListOptions::default(), MaxAges::default(), now, &NoProgress).unwrap();
        let alarms = checked.alarms.into_iter().map(|it| (it.id.name(), it.message));
        let states = checked.warnings.into_iter().filter(|it| it.fails).map(|it| (it.id.name(), it.message));
        let problems = alarms.chain(states).filter(|(id, _)| *id != "changes-not-recorded").collect();
        Verdict { problems, newest: checked.newest.map(|it| it.name) }
    }

    /// Reads the newest data as the command with this policy does.
    pub(super) fn choose(&self, policy: Policy<'_>) -> Result<Choice, String> {
        let (location, identities) = (&Location::local(&self.path), &Identities::default());
        let request = Request { location, selection: Selection::default(), identities, policy, salvage: None };
        let data = read(request, false, &NoProgress).map_err(|error| error.to_string())?;
        let entry = data.reader.get_key(SERIAL_KEY.as_bytes(), data.revision, &NoProgress).unwrap().unwrap();
        let serial = String::from_utf8(entry.value).unwrap().parse().unwrap();
        Ok(Choice { serial, backup: data.backup.unwrap().name, has_changes: data.has_changes })
    }

    pub(super) fn restore(&self) -> Result<Choice, String> {
        self.choose(Policy::Member { raises_revision: false, verb: "pass", peers: None })
    }

    /// Returns the risks of `restore` into a new directory, or `None` after another error.
    pub(super) fn restore_risks(&self) -> Option<BTreeSet<ProblemId>> {
        let bootstrap = BootstrapConfig {
            name: "m1".to_owned(),
            initial_cluster: "m1=http://127.0.0.1:1".to_owned(),
            initial_advertise_peer_urls: "http://127.0.0.1:1".to_owned(),
            initial_cluster_token: "token".to_owned(),
        };
        let options =
            RestoreOptions { dry_run: true, ..RestoreOptions::new(self.path.with_extension("etcd"), bootstrap) };
        match restore(&Location::local(&self.path), &options, &NoProgress, &NoMoveHooks) {
            Ok(_) => Some(BTreeSet::new()),
            Err(Error::Risks { risks }) => Some(risks.iter().map(|it| it.id).collect()),
            Err(_) => None,
        }
    }

    /// The same for `recover` onto empty machines.
    pub(super) fn recover_risks(&self) -> Option<BTreeSet<ProblemId>> {
        let (location, archive) = (Location::local(&self.path), NamedTempFile::new().unwrap());
        let chosen = export_snapshot(&location, archive.path(), &ExportOptions::default(), &|_, _| (), &NoProgress);
        let export = chosen.ok()?.export;
        let problems = risks::find(export.warnings, &export.new_data, &[], &Effect::Cluster(Changes::default()));
        Some(problems.iter().filter(|it| it.severity == Severity::Risk).map(|it| it.id).collect())
    }

    /// Returns the names of the verified backups, if nothing has failed.
    pub(super) fn verify(&self, all: bool) -> Option<Vec<String>> {
        let options = StoredOptions { all, dry_run: !all, ..StoredOptions::default() };
        let report = verify_stored(&self.open(), &options, &NoProgress).ok()?;
        let has_passed = report.failures.is_empty() && report.backups.iter().all(|it| it.failure.is_none());
        has_passed.then(|| report.backups.into_iter().map(|it| it.backup.name).collect())
    }

    /// Returns the backup or the revision that a drill would test.
    pub(super) fn plan_drill(&self) -> Option<(Option<String>, Option<i64>)> {
        let plan = drill::plan(&self.open(), Selection::default(), false, &Identities::default(), &NoProgress).ok()?;
        plan.failure.is_none().then_some((plan.backup, plan.revision))
    }
}
