//! All calls of the commands that are tested.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use dcos_etcd::base::clock::format_rfc3339;
use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::base::risk::Accepted;
use dcos_etcd::commands::check::{Check, MaxAges, check};
use dcos_etcd::commands::list::{ListOptions, list};
use dcos_etcd::commands::open::{Input, Opened};
pub(crate) use dcos_etcd::commands::prune::KeepRules;
use dcos_etcd::commands::prune::{PruneOptions, prune};
use dcos_etcd::commands::restore::{Bump, NoMoveHooks, RestoreOptions, restore};
use dcos_etcd::commands::verify::{StoredOptions, verify_stored};
use dcos_etcd::repository::{LATEST, Repository, Selection};
use dcos_etcd::snapshot::raft::BootstrapConfig;
use dcos_etcd::storage::Location;
use dcos_etcd::storage::encryption::Identities;
use tempfile::TempDir;

use crate::files::PRIVATE_KEY;
use crate::history::{Data, Rewrite, Version};
use crate::world::KEYS;
use dcos_etcd::base::option::Choice;

/// 2021-01-01T00:00:00Z, when all stories have ended on every clock.
const TODAY: u64 = 1_609_459_200;

/// The arguments that choose data.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    /// The file name of a backup whose path is passed instead of the repository.
    pub(crate) backup: Option<String>,
    pub(crate) at: Option<u64>,
    pub(crate) revision: Option<i64>,
    pub(crate) without_key: bool,
}

impl Query {
    pub(crate) const NOW: u64 = LATEST;

    pub(crate) fn at(second: u64) -> Self {
        Self { at: Some(second), ..Self::default() }
    }

    pub(crate) fn revision(revision: i64) -> Self {
        Self { revision: Some(revision), ..Self::default() }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let history = Selection { at: self.at, ..Selection::default() }.history().map(|id| id.to_string());
        let time = |at| history.unwrap_or_else(|| if at == Self::NOW { "now".into() } else { format_rfc3339(at) });
        let at = self.at.map(|at| format!(" --at {}", time(at)));
        let revision = self.revision.map(|revision| format!(" --revision {revision}"));
        let flags: String =
            [at, revision, self.without_key.then(|| " without the key".into())].into_iter().flatten().collect();
        write!(f, "{}{flags}", self.backup.as_deref().unwrap_or("REPO"))
    }
}

pub(crate) struct Answer {
    pub(crate) revision: i64,
    pub(crate) data: Data,
    pub(crate) warnings: Vec<String>,
}

pub(crate) struct Restorable {
    pub(crate) revisions: RangeInclusive<i64>,
    pub(crate) seconds: RangeInclusive<u64>,
    pub(crate) cluster_id: Option<u64>,
}

impl fmt::Debug for Restorable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [start, end] = [*self.seconds.start(), *self.seconds.end()].map(format_rfc3339);
        write!(f, "r{:?} from {start} to {end}", self.revisions)
    }
}

#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) restorable: Vec<Restorable>,
    /// The names of the damaged files.
    pub(crate) damaged: Vec<String>,
}

impl Listing {
    pub(crate) fn has_revision(&self, revision: i64) -> bool {
        self.restorable.iter().any(|range| range.revisions.contains(&revision))
    }

    pub(crate) fn has_second(&self, second: u64) -> bool {
        self.restorable.iter().any(|range| range.seconds.contains(&second))
    }
}

/// A repository in a temporary directory, and its key.
pub(crate) struct Product {
    dir: TempDir,
    identities: Identities,
}

impl Product {
    /// Ids of alarms.
    pub(crate) const SECOND_CLUSTER: &str = "second-cluster";
    pub(crate) const RESET: &str = "cluster-reset";
    pub(crate) const DAMAGED: &str = "changes-damaged";
    /// The risks that are only warnings for a reader, with which a restore is compared.
    const DOUBTS: [&str; 4] = ["emptied-cluster", "other-data", "prefix-unmatched", "second-cluster"];

    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key.txt");
        fs::write(&key, PRIVATE_KEY).unwrap();
        Self { identities: Identities::read_file(&key).unwrap(), dir }
    }

    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.path().join("repository")
    }

    pub(crate) fn keep(self) -> PathBuf {
        self.dir.keep()
    }

    fn open(&self) -> Repository {
        Repository::open(&Location::local(self.repository()))
    }

    fn list_options(&self) -> ListOptions {
        ListOptions { identities: self.identities.clone(), read_all: false }
    }

    fn location(&self, query: &Query) -> Location {
        let repository = Location::local(self.repository());
        query.backup.as_ref().map_or(repository.clone(), |name| repository.join("snapshots").join(name))
    }

    pub(crate) fn read(&self, query: &Query) -> Result<Answer, String> {
        let identities = if query.without_key { Identities::default() } else { self.identities.clone() };
        let input = Input::Stored { location: self.location(query), at: query.at, keep_history: false, identities };
        let Opened { reader, revision, warnings, .. } = text(input.open(query.revision, Choice::ONLY, &NoProgress))?;
        let revision = text(reader.resolve_revision(revision))?;
        text(reader.ensure_index(&NoProgress))?;
        let mut data = Data::new();
        for key in KEYS {
            let Some(entry) = text(reader.get_key(key.as_bytes(), Some(revision), &NoProgress))? else { continue };
            let (created, modified, number) = (entry.create_revision, entry.mod_revision, entry.version);
            let value = String::from_utf8(entry.value).unwrap();
            data.insert(key.to_owned(), Version { value, created, modified, number, lease: entry.lease });
        }
        Ok(Answer { revision, data, warnings: warnings.messages() })
    }

    /// Returns the cluster token of a dry run. It contains the SHA-256 of the backup.
    pub(crate) fn plan_restore(&self, query: &Query, rewrite: Rewrite) -> Result<String, String> {
        let bootstrap = BootstrapConfig {
            name: "m1".to_owned(),
            initial_cluster: "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2,m3=http://127.0.0.1:3".to_owned(),
            initial_advertise_peer_urls: "http://127.0.0.1:1".to_owned(),
            initial_cluster_token: "token".to_owned(),
        };
        let mut options = RestoreOptions {
            dry_run: true,
            at: query.at,
            // No cluster of a world waits for a member, so a bump below its revisions would be refused.
            bump: Bump::Off,
            accepted: Accepted::parse(Self::DOUBTS.map(str::to_owned)).unwrap(),
            identities: self.identities.clone(),
            ..RestoreOptions::new(self.dir.path().join("member"), bootstrap)
        };
        options.rewrite.revision = query.revision;
        options.rewrite.exclude_prefixes.extend(rewrite.exclude.map(Vec::from));
        options.rewrite.removals.drop_leases = rewrite.drop_leases;
        let report = restore(&self.location(query), &options, &NoProgress, &NoMoveHooks);
        Ok(text(report)?.initial_cluster_token)
    }

    pub(crate) fn list(&self) -> Result<Listing, String> {
        let listing = text(list(&self.open(), &self.list_options(), TODAY, &NoProgress))?;
        let restorable = listing.restorable.into_iter().map(|range| Restorable {
            revisions: range.first_revision..=range.last_revision,
            seconds: range.started_at..=range.ended_at,
            cluster_id: range.cluster_id.and_then(|id| u64::from_str_radix(&id, 16).ok()),
        });
        Ok(Listing {
            restorable: restorable.collect(),
            damaged: listing.damaged.into_iter().map(|it| it.name).collect(),
        })
    }

    /// Returns the id and the message of each alarm of `check`, except the one that the recorder has stopped.
    pub(crate) fn alarms(&self) -> Result<BTreeMap<&'static str, String>, String> {
        let alarms = text(check(&self.open(), &self.list_options(), MaxAges::default(), TODAY, &NoProgress))?.alarms;
        let alarms = alarms.into_iter().map(|it| (it.id.name(), it.message));
        Ok(alarms.filter(|(id, _)| *id != "changes-not-recorded").collect())
    }

    pub(crate) fn check(&self, now: u64, max_age: u64) -> Check {
        let max_ages = MaxAges { data: Some(max_age), ..MaxAges::default() };
        check(&self.open(), &self.list_options(), max_ages, now, &NoProgress).unwrap()
    }

    /// Runs `verify --all` without the key. Returns whether it has read the backups.
    pub(crate) fn verify_all(&self) -> bool {
        let options = StoredOptions { all: true, ..StoredOptions::default() };
        verify_stored(&self.open(), &options, &NoProgress).is_ok()
    }

    /// Prunes with the key, and keeps all backups. Returns the number of change files that would go.
    pub(crate) fn count_pruned_files(&self, is_copy: bool) -> Option<usize> {
        let (rules, identities) = (KeepRules { last: 1000, ..KeepRules::default() }, self.identities.clone());
        if is_copy {
            self.open().mark_as_copy(TODAY).unwrap();
        }
        let options = PruneOptions { rules, identities, dry_run: true, ..PruneOptions::default() };
        // A merged file must be some minutes old by the clock of the file system.
        let later = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
        prune(&self.open(), &options, later, &NoProgress).ok().map(|report| report.change_files)
    }

    /// Returns the names of the kept backups.
    pub(crate) fn prune(&self, rules: KeepRules, has_key: bool, dry_run: bool) -> Result<Vec<String>, String> {
        let identities = if has_key { self.identities.clone() } else { Identities::default() };
        let report = text(prune(
            &self.open(),
            &PruneOptions { rules, identities, dry_run, ..PruneOptions::default() },
            TODAY,
            &NoProgress,
        ))?;
        Ok(report.decisions.into_iter().filter(|it| !it.keep.is_empty()).map(|it| it.backup.name).collect())
    }
}

fn text<T>(result: dcos_etcd::Result<T>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}
