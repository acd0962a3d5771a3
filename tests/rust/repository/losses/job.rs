//! An encrypted job without the private key. The product decides, prunes and checks; only the archives are stand-ins.

use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;

use dcos_etcd::base::facts::Member;
use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::commands::accept::{Acceptances, accept};
use dcos_etcd::commands::check::{MaxAges, check};
use dcos_etcd::commands::list::ListOptions;
use dcos_etcd::commands::prune::{KeepRules, PruneOptions, prune};
use dcos_etcd::repository::continuity::{NewBackup, Observation, Past, Review};
use dcos_etcd::repository::history::{Lineage, Live};
use dcos_etcd::repository::marks::HoldReason;
use dcos_etcd::repository::{NewManifest, Repository, backup_name};
use dcos_etcd::snapshot::file::Manifest;
use dcos_etcd::storage::Location;
use dcos_etcd::storage::encryption::{MaybeEncrypted, Recipients};
use tempfile::TempDir;

use super::cluster::Cluster;
use crate::files::PUBLIC_KEY;

static ENCRYPTED: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut writer = MaybeEncrypted::new(Vec::new(), &Recipients::parse(&[PUBLIC_KEY.to_owned()]).unwrap()).unwrap();
    writer.write_all(b"archive").unwrap();
    writer.finish().unwrap()
});

pub(super) struct Job {
    _dir: TempDir,
    repository: Repository,
    now: u64,
    rules: KeepRules,
    pub(super) recipient: String,
}

pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) keys: usize,
    pub(super) is_same_cluster: bool,
    pub(super) has_replaced_keys: bool,
    pub(super) new_holds: Vec<HoldReason>,
    pub(super) kept: Vec<String>,
    pub(super) alarms: Vec<&'static str>,
    /// The texts of the alerts.
    pub(super) message: String,
}

impl Job {
    pub(super) fn new(keep_last: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&Location::local(dir.path()));
        let rules = KeepRules { last: keep_last, ..KeepRules::default() };
        Self { _dir: dir, repository, now: 1_700_000_000, rules, recipient: "first".to_owned() }
    }

    pub(super) fn run(&mut self, cluster: &Cluster) -> Outcome {
        self.now += 3600;
        let (name, review) = self.back_up(cluster);
        let (is_same_cluster, new_holds) = (review.is_same_cluster, review.holds.iter().map(|hold| hold.1).collect());
        let options = PruneOptions { rules: self.rules, confirmed: Some(name.clone()), ..PruneOptions::default() };
        let decisions = prune(&self.repository, &options, self.now, &NoProgress).unwrap().decisions;
        let kept = decisions.into_iter().filter(|it| !it.keep.is_empty()).map(|it| it.backup.name).collect();
        let checked = check(&self.repository, &ListOptions::default(), MaxAges::default(), self.now, &NoProgress);
        let alarms = checked.unwrap().alarms;
        let message = alarms.iter().map(|it| it.message.as_str()).collect();
        Outcome {
            name,
            keys: cluster.live_keys().len(),
            is_same_cluster,
            has_replaced_keys: review.replaced.is_some(),
            new_holds,
            kept,
            message,
            alarms: alarms.iter().map(|it| it.id.name()).collect(),
        }
    }

    /// Leaves an archive without a manifest: as a killed backup does, or as an incomplete copy does.
    pub(super) fn leave_archive(&self, cluster: &Cluster, is_killed: bool) -> PathBuf {
        let path =
            self.repository.prepare_archive((self.now + 1) * 1000, cluster.revision, "tar.zst.age").unwrap().to_path();
        if is_killed {
            self.repository.begin_upload(&backup_name(&path));
        }
        std::fs::write(&path, &*ENCRYPTED).unwrap();
        path
    }

    pub(super) fn skip_a_day(&mut self) {
        self.now += 24 * 3600;
    }

    pub(super) fn accept(&self, name: &str) {
        let acceptances = Acceptances { names: vec![name.to_owned()], ..Acceptances::default() };
        accept(&self.repository, &acceptances, &ListOptions::default(), self.now, &NoProgress).unwrap();
    }

    fn back_up(&self, cluster: &Cluster) -> (String, Review) {
        let (repository, &Cluster { revision, raft_index, raft_term, .. }) = (&self.repository, cluster);
        let member = Member { client_urls: vec!["http://localhost:2379".to_owned()], ..Member::default() };
        let made = Manifest::made(String::new(), revision, vec![member], 0, String::new());
        let manifest = &Manifest { cluster_id: format!("{:x}", cluster.id), raft_index, raft_term, ..made };
        let lineage = &Lineage::read(repository, &manifest.cluster_id, Some(revision), None).unwrap();
        let live = &Live { revision, index_before: raft_index, index_after: raft_index, ..Live::default() };
        let (decision, keys, recipients) =
            (lineage.decide(live, true), &cluster.live_keys(), std::slice::from_ref(&self.recipient));
        let observation = Some(Observation { lineage, live, entry: &decision.entry });
        let past = Past::read(repository, self.now).unwrap();
        let review = past.review(Some(NewBackup { manifest, revision, keys, observation }), recipients);

        let path = repository.prepare_archive(self.now * 1000, revision, "tar.zst.age").unwrap().to_path();
        let (name, archive) = (backup_name(&path), [&ENCRYPTED[..], &vec![0; keys.len()]].concat());
        repository.begin_upload(&name);
        std::fs::write(&path, &archive).unwrap();
        repository.add_history(&decision, self.now).unwrap();
        review.protect(repository, &name).unwrap();
        let file = NewManifest {
            archive_size: archive.len() as u64,
            corrupt_member: false,
            archive_blake3: &blake3::hash(&archive).to_string(),
            without_quorum: false,
            manifest,
            history: Some(&decision.entry),
            recipients,
            continuity: review.continuity.as_ref(),
            inventory: None,
        };
        repository.add_manifest(&path, &file).unwrap();
        repository.end_upload(&name);
        review.release(repository, &name).unwrap();
        (name, review)
    }
}
