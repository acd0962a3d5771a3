//! Plays `backup` and `record`. The product decides all that is stored beside the data.

use std::fs;

use dcos_etcd::repository::changes::{ChangeFile, ChangeFileId};
use dcos_etcd::repository::continuity::{NewBackup, Observation, Past, Review};
use dcos_etcd::repository::history::{HistoryId, Lineage, Live};
use dcos_etcd::repository::marks::MarkKind;
use dcos_etcd::repository::{ClusterIdentity, NewManifest};
use dcos_etcd::snapshot::file::hash_key;
use dcos_etcd::snapshot::verify::HashedEntry;

use super::life::{HOUR, Life, SERIAL_KEY, Saved};
use crate::files::{Backup, Changes, Machine, Part, encode};
use crate::history::History;

/// What a writer can see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sight {
    Full,
    /// Its key can't list the repository.
    WriteOnly,
    /// Its member has no quorum, or has the alarm CORRUPT.
    WithoutQuorum,
}

impl Life {
    /// Returns the name of the new backup and its timeline, or `None` if the repository refuses the cluster.
    pub(super) fn back_up(
        &mut self,
        site: usize,
        cluster: &History,
        sight: Sight,
    ) -> Option<(String, Option<HistoryId>)> {
        let (repository, revision) = (self.sites[site].open(), cluster.revision);
        let lineage = &Lineage::read(&repository, &format!("{:x}", cluster.cluster_id), Some(revision), None).unwrap();
        let live = &watch(cluster, lineage);
        let decision = (sight == Sight::Full).then(|| lineage.decide(live, false));
        let history = decision.as_ref().map(|it| it.entry.history.name);
        self.order_timelines(history);
        let backup = Backup::new(0, cluster, revision, Machine::default(), self.now, None);
        let (name, manifest, keys) = (backup.name().to_owned(), &backup.inner_manifest(), &hash_keys(cluster));
        let review = decision.as_ref().map_or_else(Review::default, |decision| {
            let observation = Some(Observation { lineage, live, entry: &decision.entry });
            let new = NewBackup { manifest, revision, keys, observation };
            Past::read(&repository, self.seconds()).unwrap().review(Some(new), &[])
        });
        if sight != Sight::WriteOnly {
            repository
                .admission(false)
                .check_cluster(&ClusterIdentity::from(manifest), || review.is_same_cluster)
                .ok()?;
        }

        let (path, archive) = (self.sites[site].archive(&name), backup.file.content().to_vec());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, &archive).unwrap();
        if let Some(decision) = decision.as_ref().filter(|it| it.entry.history.number > 1) {
            repository.add_history(decision, self.seconds()).unwrap();
        }
        review.protect(&repository, &name).unwrap();
        let past = (sight != Sight::WriteOnly).then(|| Past::read(&repository, self.seconds()).unwrap());
        repository.mark_as_original(&name, past.as_ref()).unwrap();
        if sight == Sight::WithoutQuorum {
            repository.add_mark(&name, MarkKind::NoQuorum).unwrap();
        }
        let file = NewManifest {
            archive_size: archive.len() as u64,
            corrupt_member: false,
            archive_blake3: &blake3::hash(&archive).to_string(),
            without_quorum: sight == Sight::WithoutQuorum,
            manifest,
            history: decision.as_ref().map(|it| &it.entry),
            recipients: &[],
            continuity: review.continuity.as_ref(),
            inventory: None,
        };
        repository.add_manifest(&path, &file).unwrap();
        review.release(&repository, &name).unwrap();

        let serial = cluster.data(revision).get(SERIAL_KEY).map_or(0, |it| it.value.parse().unwrap());
        let (manifest, has_quorum) =
            (fs::read(self.sites[site].manifest(&name)).unwrap(), sight != Sight::WithoutQuorum);
        self.saved.insert(name.clone(), Saved { serial, stamp: self.seconds(), has_quorum, archive, manifest });
        self.sites[site].has_job = true;
        let timeline = decision.map(|it| format!(" in {}-{}", it.entry.history.name, it.entry.history.number));
        let (course, place) = (review.continuity.map(|it| it.course), self.sites[site].name());
        self.tell(&format!(
            "{place} gets {name} with #{serial}{}: {sight:?}, {course:?}",
            timeline.unwrap_or_default()
        ));
        Some((name, history))
    }

    /// Corrects a clock that is behind before another timeline gets a backup. Only times can order two timelines that have
    /// never been in one repository, and backups without one.
    fn order_timelines(&mut self, history: Option<HistoryId>) {
        let last = self.saved.values().map(|it| it.stamp * 1000).max().unwrap_or_default();
        if (history.is_none() || history != self.last_history) && self.now < last + HOUR / 2 {
            self.now = last + HOUR / 2;
        }
        self.last_history = history;
    }

    /// Records a write in each of three files. The cluster has not changed since its last backup.
    pub(super) fn record(&mut self, site: usize, history: HistoryId) {
        let (dir, mut previous_id) = (self.sites[site].path.join("changes"), 0);
        fs::create_dir_all(&dir).unwrap();
        for _ in 0..3 {
            self.now += 2000;
            self.write();
            let revision = self.cluster.revision;
            let mut content = ChangeFile::new(format!("{:x}", self.cluster.cluster_id), revision);
            content.append(&encode(&self.cluster.changes[&revision]));
            content.header.arrivals.push((revision, self.now));
            let id = ChangeFileId::within(history, revision).into();
            let part = Part { id, stored: Some(history), content, last_arrival: self.now };
            let file = Changes::new(0, previous_id, vec![part], Machine::default(), self.now).file;
            fs::write(dir.join(&file.name), file.content()).unwrap();
            self.recorded.insert(file.name, self.serial());
            previous_id = id;
        }
        self.tell(&format!("the changes up to #{} are recorded", self.serial()));
    }
}

fn watch(cluster: &History, lineage: &Lineage) -> Live {
    let (revision, index) = (cluster.revision, cluster.raft_index);
    let mut live = Live { revision, index_before: index, index_after: index, ..Live::default() };
    let watched = cluster.changes.range(lineage.first_wanted(&live)..).filter(|(it, _)| cluster.can_watch(**it));
    watched.for_each(|(revision, changes)| live.add(*revision, &encode(changes)));
    live
}

fn hash_keys(cluster: &History) -> Vec<HashedEntry> {
    let describe = |(key, version): (String, crate::history::Version)| HashedEntry {
        key_hash: hash_key(key.as_bytes()),
        created: version.created,
        modified: version.modified,
        sub: cluster.changes[&version.modified].iter().find(|it| it.key == key).unwrap().sub.try_into().unwrap(),
        value_tag: 0,
        is_put: true,
        is_leased: false,
        is_of_kubernetes: false,
    };
    let mut keys: Vec<_> = cluster.data(cluster.revision).into_iter().map(describe).collect();
    keys.sort_by_key(|key| (key.modified, key.sub));
    keys
}
